//! Scans a log before it is rewritten, to find the superseded records.
//!
//! ```text
//! keys of the dirty part ─(all shards done)─► rewrite
//!     ▲         └─(the map dropped shards)─► mark the clean part ─┐
//!     └──────────────────── next shards ──────────────────────────┘
//! ```
//! If the keys do not fit into memory, the log is scanned in several rounds, but still rewritten only once. The dirty
//! part
//! is cut short where it would need more than [`ROUNDS_MAX`] rounds, so that other logs get their turn.

use std::sync::Arc;

use chronik_io::fs::Disk;
use chronik_types::Offset;

use super::key_map::SHARDS;
use super::source::{CleanError, ScannedBatch, Source, Walk};
use super::superseded::Superseded;
use super::transactions::Aborted;
use crate::codec_pool::CodecPool;

const ROUNDS_MAX: usize = 16;

/// The segments to scan, and the resources and limits of the scans.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) codecs: CodecPool,
    /// The segments with clean batches. A segment can be in both `clean` and `dirty`.
    pub(super) clean: Vec<Source>,
    pub(super) dirty: Vec<Source>,
    pub(super) aborted: Aborted,
    /// The memory limit of the key map. The bitmap of superseded dirty records may use additional memory, up to a
    /// quarter of this limit.
    pub(super) bytes_max: usize,
    /// The estimated number of clean records. If the scan takes more than one round, it needs one bit of memory per
    /// clean record.
    pub(super) clean_records: u64,
}

#[derive(Debug)]
pub(super) struct Build {
    pub(super) input: Input,
    pub(super) superseded: Superseded,
    /// Where the dirty part of this run ends (exclusive).
    pub(super) upto: Offset,
    walk: Walk,
    is_marking_clean: bool,
    /// The end of the last dirty batch of this round.
    reached: Option<Offset>,
}

/// How a step ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// The scan continues. Holds the number of bytes that this step read.
    More(u64),
    /// The keys did not fit into the map, so more rounds follow. Holds the estimated number of remaining rounds.
    Rounds(u64),
    Done,
}

impl Build {
    pub(super) fn new(input: Input, superseded: Superseded, upto: Offset) -> Self {
        Self {
            walk: Walk::new(&input.disk, input.dirty.clone()),
            input,
            superseded,
            upto,
            is_marking_clean: false,
            reached: None,
        }
    }

    /// Scans about one chunk of batches.
    pub(super) fn step(&mut self) -> Result<Step, CleanError> {
        let batches = self.walk.next()?;
        if batches.is_empty() || !batches.iter().all(|scanned| self.take(scanned)) {
            return Ok(self.next_scan());
        }
        Ok(Step::More(
            batches
                .iter()
                .map(|scanned| scanned.batch.len() as u64)
                .sum(),
        ))
    }

    /// Processes one batch. Returns false if the scan ends before this batch.
    fn take(&mut self, ScannedBatch { header, batch, .. }: &ScannedBatch) -> bool {
        let first = self.superseded.number(header);
        let has_keys = !header.is_control() && !self.input.aborted.contains(header);
        if !first.is_dirty {
            if self.is_marking_clean && has_keys {
                self.superseded
                    .mark_clean(&self.input.codecs, batch, first.number);
            }
            return true;
        }
        if self.is_marking_clean || header.base_offset >= self.upto {
            return false;
        }
        if let Some(reached) = self.reached
            && !self.shrink_key_map(first.number)
        {
            self.upto = reached;
            return false;
        }
        if has_keys {
            self.superseded
                .add_dirty(&self.input.codecs, batch, first.number);
        }
        self.reached = Some(header.next_offset());
        true
    }

    /// Drops shards until the key map is within its memory limit. The next batch can then exceed the limit again.
    /// Returns false if the dirty part must be cut short here.
    fn shrink_key_map(&mut self, records: usize) -> bool {
        let keys = &mut self.superseded.keys;
        let bytes_max = self.input.bytes_max;
        // The first round keeps enough shards to limit the number of rounds. Later rounds may drop all but one shard.
        // Their shards can have somewhat more keys than those of the first round, and every round should still scan as
        // far as the first round did.
        let shards_min = if self.input.clean_records / 8 > bytes_max as u64 {
            SHARDS
        } else if keys.shards().start == 0 {
            SHARDS / ROUNDS_MAX
        } else {
            1
        };
        while keys.bytes() > bytes_max && keys.shards().len() > shards_min {
            keys.drop_last_shard();
        }
        keys.bytes() <= bytes_max && records < bytes_max.saturating_mul(2).min(i32::MAX as usize)
    }

    fn next_scan(&mut self) -> Step {
        self.superseded.rewind();
        self.reached = None;
        let shards = self.superseded.keys.shards();
        if shards.end == SHARDS {
            return Step::Done;
        }
        self.is_marking_clean = !self.is_marking_clean;
        if self.is_marking_clean {
            self.walk = Walk::new(&self.input.disk, self.input.clean.clone());
            return Step::Rounds((SHARDS - shards.end).div_ceil(shards.len()) as u64);
        }
        self.superseded.keys.advance();
        self.walk = Walk::new(&self.input.disk, self.input.dirty.clone());
        Step::More(0)
    }
}
