//! The journal writer's commits, from the start of their write until their entries are applied.
//!
//! A small commit of appends is written without a change of thread. On a disk with latency, the next such commit may
//! start meanwhile. The writes can then reach the disk in any order, but the commits always finish in the order in
//! which they started. Recovery stops at the first missing frame, so a commit counts as durable only once all earlier
//! ones are (I1). The empty frame that an idle journal writes counts as such a commit. Every other write begins only
//! when no commit is in flight.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_io::fs::{File, IoFuture, OpenMode, open_waiting_for_descriptor};
use chronik_io::{Wait, WaitCause};
use chronik_types::Instant;

use super::Writer;
use crate::error::FileError;
use crate::journal::frame::FRAME_ALIGN;
use crate::journal::packing::Frames;
use crate::journal::record::Record;
use crate::log::Entry;
use crate::manager::bypass::{bytes_of, large_bytes};
use crate::manager::chooser::{Commit, CommitPath, IN_FLIGHT_MAX, PENDING_BYTES_MAX};

/// The largest commit that is written without a change of thread. Its bytes are copied on a runtime worker.
const SMALL_BYTES_MAX: u64 = 256 << 10;

/// A commit whose write has been started. A [cover](Writer::cover) has no entries.
pub(super) struct InFlight {
    io: IoFuture<()>,
    write: Write,
    pub(super) entries: Vec<Entry>,
}

impl fmt::Debug for InFlight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InFlight({} entries)", self.entries.len())
    }
}

/// What must be recorded about a write once it is durable.
struct Write {
    began: Instant,
    bytes: u64,
    records: u64,
    next_sequence: u64,
    _waiting: Wait,
}

impl Writer {
    /// Starts a commit. It has finished on return, unless it is small and has only appends.
    pub(super) async fn commit(&mut self, mut entries: Vec<Entry>) -> Result<(), FileError> {
        let is_small = bytes_of(&entries) <= SMALL_BYTES_MAX
            && entries
                .iter()
                .all(|entry| matches!(entry.record, Record::Append { .. }));
        self.starting = entries.iter().map(|entry| entry.index).min();
        let in_flight_max = if is_small { IN_FLIGHT_MAX } else { 1 };
        while self.in_flight.len() >= in_flight_max {
            self.finish_oldest().await?;
        }
        let reserved = self.reserve_descriptors(&entries).await;
        let mut frames = Frames::new(&self.position, self.durable_frames, self.frame_max());
        for entry in &mut entries {
            entry.log.note_written(entry.operation, &mut entry.record);
            frames.add(entry.log.id(), entry.operation, &entry.record);
        }
        let offset = self.position.at;
        let (bufs, write) = self.begin_write(frames);
        self.chooser.overlap.on_started(write.began);
        let file = &self.position.file.file;
        if is_small && let Some(io) = file.start_durable_write(&bufs, offset) {
            self.starting = None;
            self.in_flight.push_back(InFlight { io, write, entries });
            return Ok(());
        }
        self.finish_all().await?;
        self.shared.stats.set_commit_began(Some(write.began));
        self.write_and_sync(bufs, offset).await?;
        drop(reserved);
        self.starting = None;
        self.finish_commit(write, entries)
    }

    /// Starts writing an empty frame that records the last commit as durable. Recovery can then tell whether damage in
    /// that commit is corruption or a torn write. Like a small commit, this write may overlap with the next one.
    pub(super) async fn cover(&mut self) -> Result<(), FileError> {
        self.needs_cover = false;
        if self.position.at + FRAME_ALIGN > self.position.file.bytes {
            return Ok(());
        }
        let mut frames = Frames::new(&self.position, self.durable_frames, self.frame_max());
        frames.close_frame(true);
        let offset = self.position.at;
        let (bufs, write) = self.begin_write(frames);
        let entries = Vec::new();
        if let Some(io) = self.position.file.file.start_durable_write(&bufs, offset) {
            self.in_flight.push_back(InFlight { io, write, entries });
            return Ok(());
        }
        self.write_and_sync(bufs, offset).await?;
        self.finish_commit(write, entries)
    }

    /// Finishes commits until the next one may start.
    pub(super) async fn wait_for_turn(&mut self) -> Result<(), FileError> {
        let shared = Arc::clone(&self.shared);
        let queue = &shared.journal.queue;
        loop {
            let may_overlap = self.in_flight.len() < IN_FLIGHT_MAX
                && self.chooser.may_overlap(shared.env.clock.now());
            let Some(oldest) = self.in_flight.front_mut() else {
                return Ok(());
            };
            let written = tokio::select! {
                biased;
                written = &mut oldest.io => written,
                () = queue.wait_for_entries(), if may_overlap => {
                    if queue.pending_bytes() <= PENDING_BYTES_MAX {
                        return Ok(());
                    }
                    (&mut oldest.io).await
                }
            };
            self.on_oldest_written(written)?;
        }
    }

    /// Waits for all commits in flight, and applies them.
    pub(super) async fn finish_all(&mut self) -> Result<(), FileError> {
        while !self.in_flight.is_empty() {
            self.finish_oldest().await?;
        }
        Ok(())
    }

    async fn finish_oldest(&mut self) -> Result<(), FileError> {
        let written = (&mut self.in_flight[0].io).await;
        self.on_oldest_written(written)
    }

    fn on_oldest_written(&mut self, written: std::io::Result<()>) -> Result<(), FileError> {
        written.map_err(|e| FileError::new("write and sync", &self.position.file.path, e))?;
        let oldest = self
            .in_flight
            .pop_front()
            .expect("the caller has waited for it");
        self.finish_commit(oldest.write, oldest.entries)
    }

    fn finish_commit(&mut self, write: Write, entries: Vec<Entry>) -> Result<(), FileError> {
        let began = write.began;
        self.end_write(write);
        if entries.is_empty() {
            // This was a cover, which needs no cover itself.
            self.needs_cover = false;
            return Ok(());
        }
        self.measure(CommitPath::Journal, Some(began), &entries);
        let count = entries.len();
        self.complete(entries)?;
        let overlapping: usize = self
            .in_flight
            .iter()
            .map(|commit| commit.entries.len())
            .sum();
        let time = self.shared.env.clock.now().since(began);
        self.chooser.gather.on_committed(
            time,
            count,
            overlapping + self.shared.journal.queue.len(),
        );
        let bypassed = self.bypass.take_durable();
        if bypassed.is_empty() {
            return Ok(());
        }
        let counter = &self.shared.stats.bypassed_bytes;
        counter.fetch_add(bytes_of(&bypassed), Ordering::Relaxed);
        let began = self.bypass.take_began();
        self.measure(CommitPath::Segments, began, &bypassed);
        self.complete(bypassed)
    }

    /// Reserves file descriptors for the truncations and resets among `entries`, and waits if no descriptor is free.
    /// The reservation comes before the commit, because a truncation or reset cannot be postponed once its record is
    /// durable.
    async fn reserve_descriptors(&mut self, entries: &[Entry]) -> Vec<Arc<dyn File>> {
        /// The descriptors that a truncation opens temporarily, in addition to the segment that it leaves open.
        const TRANSIENT: usize = 4;
        let opens_files =
            |entry: &&Entry| matches!(entry.record, Record::Truncate { .. } | Record::Reset { .. });
        let wanted = match entries.iter().filter(opens_files).count() {
            0 => 0,
            count => TRANSIENT + count.min(self.shared.options.open_files_max / 8),
        };
        let mut reserved = Vec::new();
        for _ in 0..wanted {
            let opened = open_waiting_for_descriptor(
                &*self.shared.env.disk,
                &self.position.file.path,
                OpenMode::Read,
            );
            reserved.extend(opened.await);
        }
        reserved
    }

    /// Reports a finished commit to the chooser.
    fn measure(&mut self, commit_path: CommitPath, began: Option<Instant>, entries: &[Entry]) {
        let now = self.shared.env.clock.now();
        let bytes = bytes_of(entries);
        let bytes_min = self.chooser.bytes_min().filter(|min| bytes >= *min);
        let commit = Commit {
            commit_path,
            began: began.unwrap_or(now),
            bytes,
            pending_bytes: self.shared.journal.queue.pending_bytes(),
            large_bytes: bytes_min.map_or(0, |min| large_bytes(entries, min)),
        };
        self.chooser.on_committed(now, commit);
    }

    /// Writes and syncs frames that have no entries. The first `before` bytes of the buffer, such as a file header, are
    /// written in front of the current position.
    pub(super) async fn write(&mut self, frames: Frames, before: u64) -> Result<(), FileError> {
        let offset = self.position.at - before;
        let (bufs, write) = self.begin_write(frames);
        self.write_and_sync(bufs, offset).await?;
        self.end_write(write);
        Ok(())
    }

    async fn write_and_sync(&mut self, bufs: Vec<Bytes>, offset: u64) -> Result<(), FileError> {
        assert!(
            self.in_flight.is_empty(),
            "a write would finish before an earlier commit"
        );
        let file = &self.position.file;
        let written = file.file.commit_uncached(bufs, offset).await;
        written.map_err(|e| FileError::new("write and sync", &file.path, e))
    }

    /// Moves the position past the frames, and returns their bytes.
    fn begin_write(&mut self, mut frames: Frames) -> (Vec<Bytes>, Write) {
        frames.close_frame(false);
        let position = &mut self.position;
        // Recovery would not find a frame that is unaligned or lies beyond the preallocated bytes.
        assert!(
            position.at.is_multiple_of(FRAME_ALIGN)
                && position.at + frames.bytes <= position.file.bytes,
            "{} bytes at {} do not fit a journal file of {}",
            frames.bytes,
            position.at,
            position.file.bytes
        );
        position.at += frames.bytes;
        position.frame_sequence = frames.next_sequence();
        let began = self.shared.env.clock.now();
        let oldest = self
            .in_flight
            .front()
            .map_or(began, |commit| commit.write.began);
        self.shared.stats.set_commit_began(Some(oldest));
        let write = Write {
            began,
            bytes: frames.bytes,
            records: frames.records,
            next_sequence: frames.next_sequence(),
            _waiting: self.shared.env.waits.begin(WaitCause::JournalWrite, began),
        };
        (frames.out, write)
    }

    /// Records that a write and all earlier ones are durable.
    fn end_write(&mut self, write: Write) {
        let shared = &*self.shared;
        assert!(
            self.durable_frames <= write.next_sequence,
            "commits finish in order"
        );
        self.durable_frames = write.next_sequence;
        if write.records > 0 {
            self.mark.next_frame = write.next_sequence;
            self.mark_file.set(self.mark.numbers());
        }
        self.needs_cover = true;
        shared
            .stats
            .set_commit_began(self.in_flight.front().map(|commit| commit.write.began));
        let now = shared.env.clock.now();
        let took = now.since(write.began);
        shared.stats.count_commit(write.bytes, write.records, took);
        shared.journal.on_commit(now, took);
        shared.housekeeper.note_journaled(write.bytes);
        let files = &shared.journal.files;
        let begins_use = files.note_use(self.position.at, self.position.file.bytes);
        let needs_next_file = !files.has_next() && self.position.at * 2 > self.position.file.bytes;
        if begins_use || needs_next_file || shared.is_checkpoint_due() {
            shared.housekeeper.wake();
        }
    }
}
