//! Packs records into the frames of one group commit, and computes in advance whether they fit into a file.

use bytes::Bytes;

use super::file::JournalFile;
use super::frame::{self, frame_bytes};
use super::record::{LogId, Record};

/// The writer's position in the journal.
#[derive(Debug)]
pub(crate) struct Position {
    pub(crate) file: JournalFile,
    pub(crate) file_sequence: u64,
    /// The file position of the next frame.
    pub(crate) at: u64,
    /// The next frame's sequence.
    pub(crate) frame_sequence: u64,
}

/// Frames being put together for one commit.
pub(crate) struct Frames {
    file_sequence: u64,
    next_sequence: u64,
    durable_upto: u64,
    frame_max: usize,
    payload: Vec<Bytes>,
    payload_bytes: usize,
    pub(crate) out: Vec<Bytes>,
    /// Bytes of the closed frames.
    pub(crate) bytes: u64,
    pub(crate) records: u64,
}

impl Frames {
    pub(crate) fn new(position: &Position, durable_upto: u64, frame_max: usize) -> Self {
        Self {
            file_sequence: position.file_sequence,
            next_sequence: position.frame_sequence,
            durable_upto,
            frame_max,
            payload: Vec::new(),
            payload_bytes: 0,
            out: Vec::new(),
            bytes: 0,
            records: 0,
        }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    pub(crate) fn add(&mut self, id: LogId, operation: u64, record: &Record) {
        let bytes = record.encoded_bytes_max();
        if self.payload_bytes > 0 && self.payload_bytes + bytes > self.frame_max {
            self.close_frame(false);
        }
        record.encode(id, operation, &mut self.payload);
        // Count the record's maximum encoded size instead of its actual size. `Fit` predicts frame boundaries from the
        // maximum size, and the actual boundaries must match that prediction.
        self.payload_bytes += bytes;
        self.records += 1;
    }

    pub(crate) fn prepend(&mut self, block: Bytes) {
        self.out.insert(0, block);
    }

    /// Closes the current frame. A frame without records is written only if `even_empty` is set.
    pub(crate) fn close_frame(&mut self, even_empty: bool) {
        if self.payload.is_empty() && !even_empty {
            return;
        }
        let payload = std::mem::take(&mut self.payload);
        self.payload_bytes = 0;
        self.bytes += frame::encode(
            self.file_sequence,
            self.next_sequence,
            self.durable_upto,
            payload,
            &mut self.out,
        );
        self.next_sequence += 1;
    }
}

/// Computes whether records still fit below a limit, by packing them in the same way as [`Frames`].
pub(crate) struct Fit {
    at: u64,
    limit: u64,
    frame_max: usize,
    payload_bytes: usize,
}

impl Fit {
    pub(crate) fn new(at: u64, limit: u64, frame_max: usize) -> Self {
        Self {
            at,
            limit,
            frame_max,
            payload_bytes: 0,
        }
    }

    pub(crate) fn add(&mut self, record: &Record) -> bool {
        let bytes = record.encoded_bytes_max();
        let mut at = self.at;
        let mut payload = self.payload_bytes;
        if payload > 0 && payload + bytes > self.frame_max {
            at += frame_bytes(payload);
            payload = 0;
        }
        payload += bytes;
        if at + frame_bytes(payload) > self.limit {
            return false;
        }
        self.at = at;
        self.payload_bytes = payload;
        true
    }
}
