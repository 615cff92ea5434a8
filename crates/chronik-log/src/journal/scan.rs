//! Reads the journal at startup, and collects every operation that may have to be replayed.
//!
//! Maintains invariant I13. Reading ends at the first invalid frame. A valid frame after it is not by itself a sign of
//! corruption, because the frames of one group commit may reach the disk in any order. The journal has a hole only if
//! the invalid frame is known to have been synced. The proof is either a later frame's "durable up to" field or the
//! header of a later file. Reading then continues after the hole, so that the missing operations can be reported for
//! each partition. Payloads stay in their files; only their positions are kept.

pub(crate) mod end;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use chronik_io::fs::read_up_to;
use chronik_types::{Durability, LeaderEpoch, Offset, TopicName};
use chronik_variants::BrokenVariant;

use super::file::{FRAMES_AT, FileHeader, JournalFile};
use super::frame::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, frame_bytes};
use super::mark::JournalMark;
use super::record::{LogId, RECORD_HEADER_BYTES, Record, RecordHeader, State};
use crate::error::{FileError, OpenError};
use crate::read_ahead::{READ_AHEAD_BYTES, ReadAhead};

/// A byte range in a journal file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalRange {
    /// Index into [`Scanned::live`].
    pub(crate) file: usize,
    pub(crate) position: u64,
    pub(crate) bytes: usize,
}

/// A numbered operation. The batches of an append stay in the journal file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    Append {
        base_offset: Offset,
        batches: JournalRange,
    },
    Truncate {
        to: Offset,
    },
    Reset {
        start: Offset,
    },
    LogStart {
        start: Offset,
    },
    Epoch {
        epoch: LeaderEpoch,
        start: Offset,
    },
}

/// The state and the operations that the journal holds for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct JournaledPartition {
    pub(crate) name: TopicName,
    pub(crate) class: Durability,
    pub(crate) state: Option<State>,
    /// The operations that `state` does not cover, by operation number.
    pub(crate) operations: BTreeMap<u64, Operation>,
    /// The greatest operation number that is known to have been journaled, according to the records that were read.
    pub(crate) journaled: u64,
    /// Whether a record of this partition follows the hole.
    pub(crate) seen_after_hole: bool,
}

/// A hole in the journal: a position at which frames are missing although they had been synced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalHole {
    /// The file's name.
    pub file: String,
    /// The position of the first invalid byte.
    pub position: u64,
    /// The sequence of the first missing frame.
    pub frame: u64,
}

/// A file's index and a byte position in it.
type FilePosition = (usize, u64);

/// The result of scanning the journal, which is the input of recovery.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    /// Files that hold operations, oldest first.
    pub(crate) live: Vec<(FileHeader, JournalFile)>,
    /// Files that are unused or superseded.
    pub(crate) dead: Vec<JournalFile>,
    pub(crate) partitions: BTreeMap<LogId, JournaledPartition>,
    pub(crate) deleted: BTreeMap<LogId, TopicName>,
    pub(crate) hole: Option<JournalHole>,
    /// Set if the journal has lost synced frames at its end. The text describes how the loss was detected.
    pub(crate) lost_end: Option<String>,
    /// Whether the newest file's header is corrupt, and was replaced by the copy in the sync mark.
    pub(crate) has_restored_header: bool,
    /// The logs whose topic name was not known when one of their operations was read. Only a create record or a state
    /// record gives the topic name.
    unnamed: BTreeSet<LogId>,
    /// The sequence after the last valid frame.
    pub(crate) next_frame: u64,
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
    /// The index of a live file, and the read-ahead state for that file.
    read_ahead: (usize, ReadAhead),
}

impl Scanned {
    /// Reads all files of a journal, counting the bytes into `progress`.
    pub(crate) fn read(
        files: Vec<JournalFile>,
        mark: Option<JournalMark>,
        progress: &AtomicU64,
    ) -> Result<Self, OpenError> {
        let mut scanned = Self::default();
        let mut by_sequence = BTreeMap::new();
        for file in files {
            match file.header()? {
                Some(header) => {
                    if let Some((_, older)) = by_sequence.insert(header.sequence, (header, file)) {
                        scanned.dead.push(older);
                    }
                }
                None => scanned.dead.push(file),
            }
        }
        let is_checked = !BrokenVariant::LostJournalEndIgnored.is_active();
        if let Some(JournalMark { slot, header, .. }) = mark.filter(|_| is_checked)
            && by_sequence.range(header.sequence..).next().is_none()
            && let Some(at) = scanned
                .dead
                .iter()
                .position(|file| u64::from(file.slot) == slot)
            && end::sequence_of_frames(&scanned.dead[at])? == Some(header.sequence)
        {
            by_sequence.insert(header.sequence, (header, scanned.dead.remove(at)));
            scanned.has_restored_header = true;
        }
        // Collect the live files from newest to oldest, and stop at the first file that is superseded or missing.
        let first_live = by_sequence
            .last_key_value()
            .map_or(0, |(_, (header, _))| header.first_live);
        let mut wanted = by_sequence.last_key_value().map(|(sequence, _)| *sequence);
        for (sequence, found) in by_sequence.into_iter().rev() {
            if wanted == Some(sequence) && sequence >= first_live {
                scanned.live.push(found);
                wanted = sequence.checked_sub(1);
            } else {
                scanned.dead.push(found.1);
            }
        }
        scanned.live.reverse();
        scanned.next_frame = scanned
            .live
            .first()
            .map_or(1, |(header, _)| header.first_frame);
        let end = scanned.walk(progress)?;
        scanned.lost_end = scanned.find_lost_end(end, mark)?.filter(|_| is_checked);
        Ok(scanned)
    }

    /// Whether the journal has a create, state or delete record for the log.
    pub(crate) fn knows(&self, id: &LogId) -> bool {
        self.partitions.contains_key(id) || self.deleted.contains_key(id)
    }

    /// Whether there are operations of a log that has no create, state or delete record.
    pub(crate) fn has_unknown_logs(&self) -> bool {
        self.unnamed.iter().any(|id| !self.knows(id))
    }

    /// The greatest file sequence seen.
    pub(crate) fn last_sequence(&self) -> u64 {
        self.live.last().map_or(0, |(header, _)| header.sequence)
    }

    /// Reads a byte range of a live file.
    pub(crate) fn fetch(&self, range: JournalRange) -> Result<Bytes, FileError> {
        let file = &self.live[range.file].1;
        read_up_to(&*file.file, range.position, range.bytes)
            .map_err(|e| FileError::new("read", &file.path, e))
    }

    /// Reads all frames, and returns the position after the last valid frame of the newest file.
    fn walk(&mut self, progress: &AtomicU64) -> Result<u64, OpenError> {
        let mut at = (0, FRAMES_AT);
        while at.0 < self.live.len() {
            progress.store(self.bytes, Ordering::Relaxed);
            if let Some((frame, payload)) = self.frame_at(at, Some(self.next_frame))? {
                self.visit(at, &payload)?;
                self.next_frame = frame.frame_sequence + 1;
                self.frames += 1;
                at.1 += frame_bytes(frame.payload_bytes);
                continue;
            }
            let next = self
                .live
                .get(at.0 + 1)
                .map(|(header, _)| header.first_frame);
            if next == Some(self.next_frame) {
                at = (at.0 + 1, FRAMES_AT);
                continue;
            }
            let Some((behind, frame)) = self.find_frame_after_hole(at)? else {
                break;
            };
            if self.hole.is_none() {
                self.hole = Some(JournalHole {
                    file: name_of(&self.live[at.0].1),
                    position: at.1,
                    frame: self.next_frame,
                });
            }
            for traced in self.partitions.values_mut() {
                traced.seen_after_hole = false;
            }
            self.next_frame = frame;
            at = behind;
        }
        Ok(at.1)
    }

    /// Searches after an invalid frame for proof that the invalid frame had been durable. Returns the position and
    /// sequence of the first frame that provides this proof.
    fn find_frame_after_hole(
        &mut self,
        at: FilePosition,
    ) -> Result<Option<(FilePosition, u64)>, OpenError> {
        let missing = self.next_frame;
        let end = self.live[at.0].1.bytes;
        let mut position = at.1 + FRAME_ALIGN;
        while position < end {
            let here = (at.0, position);
            if let Some((frame, _)) = self.frame_at(here, None)?
                && frame.frame_sequence > missing
                && frame.durable_upto > missing
            {
                return Ok(Some((here, frame.frame_sequence)));
            }
            position += FRAME_ALIGN;
        }
        // No frame in this file provides the proof. However, the existence of a next file also proves that the invalid
        // frame was durable, because the writer starts a new file only after all earlier frames are durable.
        let next = self
            .live
            .get(at.0 + 1)
            .map(|(header, _)| header.first_frame);
        Ok(next.map(|frame| ((at.0 + 1, FRAMES_AT), frame)))
    }

    fn read_ahead(&mut self, (file, position): FilePosition) {
        let journal = &self.live[file].1;
        let end = journal.bytes.min(position + READ_AHEAD_BYTES);
        if self.read_ahead.0 != file {
            self.read_ahead = (file, ReadAhead::default());
        }
        self.read_ahead.1.request(&*journal.file, position..end);
    }

    /// Reads the frame at a position, if it is valid. If `sequence` is given, the frame must have that sequence.
    fn frame_at(
        &mut self,
        (file, position): (usize, u64),
        sequence: Option<u64>,
    ) -> Result<Option<(FrameHeader, Bytes)>, OpenError> {
        self.read_ahead((file, position));
        let (header, journal) = &self.live[file];
        if position + FRAME_ALIGN > journal.bytes {
            return Ok(None);
        }
        let failed = |e| FileError::new("read", &journal.path, e);
        let first = if sequence.is_some() {
            FRAME_ALIGN as usize
        } else {
            FRAME_HEADER_BYTES
        };
        let head = read_up_to(&*journal.file, position, first).map_err(failed)?;
        self.bytes += head.len() as u64;
        let Some(frame) = FrameHeader::decode(&head) else {
            return Ok(None);
        };
        let wrong = frame.file_sequence != header.sequence
            || sequence.is_some_and(|sequence| sequence != frame.frame_sequence)
            || position + frame_bytes(frame.payload_bytes) > journal.bytes;
        if wrong {
            return Ok(None);
        }
        let end = FRAME_HEADER_BYTES + frame.payload_bytes;
        let payload = if end <= head.len() {
            head.slice(FRAME_HEADER_BYTES..end)
        } else {
            let from = position + FRAME_HEADER_BYTES as u64;
            self.bytes += frame.payload_bytes as u64;
            read_up_to(&*journal.file, from, frame.payload_bytes).map_err(failed)?
        };
        Ok(frame.fits(&head, &payload).then_some((frame, payload)))
    }

    fn visit(&mut self, at: (usize, u64), payload: &Bytes) -> Result<(), OpenError> {
        let mut from = 0;
        while from < payload.len() {
            let parsed = RecordHeader::decode(&payload[from..]).and_then(|header| {
                let body = from + RECORD_HEADER_BYTES;
                let end = body + header.body_bytes;
                let record = Record::decode(header.kind, &payload.slice(body..end))?;
                Some((header, record, body, end))
            });
            let Some((header, record, body, end)) = parsed else {
                return Err(OpenError::DamagedJournal {
                    path: self.live[at.0].1.path.clone(),
                    reason: format!("unknown record type in the valid frame at byte {}", at.1),
                });
            };
            let batches_at = at.1 + (FRAME_HEADER_BYTES + body + 8) as u64;
            self.take(at.0, &header, record, batches_at);
            from = end;
        }
        Ok(())
    }

    fn take(&mut self, file: usize, header: &RecordHeader, record: Record, batches_at: u64) {
        let id = header.id;
        let operation = match record {
            Record::Create { name, class } => {
                self.deleted.remove(&id);
                self.partitions
                    .entry(id)
                    .or_insert_with(|| JournaledPartition::new(name, class));
                return;
            }
            Record::State(state) => {
                self.deleted.remove(&id);
                let traced = self
                    .partitions
                    .entry(id)
                    .or_insert_with(|| JournaledPartition::new(state.name.clone(), state.class));
                traced.class = state.class;
                traced.journaled = traced.journaled.max(state.journaled);
                traced.operations = traced.operations.split_off(&(state.covered + 1));
                traced.seen_after_hole = true;
                traced.state = Some(state);
                return;
            }
            Record::Delete { name } => {
                self.partitions.remove(&id);
                self.deleted.insert(id, name);
                return;
            }
            Record::Append {
                base_offset,
                batches,
            } => Operation::Append {
                base_offset,
                batches: JournalRange {
                    file,
                    position: batches_at,
                    bytes: batches.len(),
                },
            },
            Record::Truncate { to } => Operation::Truncate { to },
            Record::Reset { start } => Operation::Reset { start },
            Record::LogStart { start } => Operation::LogStart { start },
            Record::Epoch { epoch, start } => Operation::Epoch { epoch, start },
        };
        let Some(traced) = self.partitions.get_mut(&id) else {
            self.unnamed.insert(id);
            return;
        };
        traced.seen_after_hole = true;
        traced.journaled = traced.journaled.max(header.operation);
        if header.operation > traced.covered() {
            traced
                .operations
                .entry(header.operation)
                .or_insert(operation);
        }
    }
}

impl JournaledPartition {
    pub(crate) fn new(name: TopicName, class: Durability) -> Self {
        Self {
            name,
            class,
            state: None,
            operations: BTreeMap::new(),
            journaled: 0,
            seen_after_hole: true,
        }
    }

    pub(crate) fn covered(&self) -> u64 {
        self.state.as_ref().map_or(0, |state| state.covered)
    }

    /// The number of the first operation that is missing from the journal.
    pub(crate) fn first_missing(&self) -> Option<u64> {
        let mut next = self.covered() + 1;
        for number in self.operations.keys() {
            if *number != next {
                return Some(next);
            }
            next += 1;
        }
        (next <= self.journaled).then_some(next)
    }
}

pub(crate) fn name_of(file: &JournalFile) -> String {
    file.path
        .file_name()
        .map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}
