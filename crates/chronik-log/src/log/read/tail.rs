//! Serves consumers and followers at the end of a log from the node's tail cache, without a system call.
//!
//! A log caches its batches only while it is being read. Cached batches have never left memory, so they need no
//! verification. Any unusual case falls back to the read from the file, which reports the errors.

use std::collections::VecDeque;

use chronik_types::Offset;

use super::region::REGION_BYTES_MIN;
use super::{LogRead, Mark};
use crate::batch::Header;
use crate::log::PartitionLog;
use crate::shared::tail_cache::{Slot, TailCache};

/// The most batches that one log caches. After this many appends without a read, the log stops caching.
const BATCHES_MAX: usize = 16;
/// The size of the largest batch that is cached. For a larger batch, copying it into and out of the cache costs more
/// than the system calls of a file read.
const BATCH_BYTES_MAX: usize = 32 << 10;

/// The cached batches of a segment. They are consecutive, and the last one is the segment's last batch.
#[derive(Debug, Default)]
pub(in crate::log) struct Tail {
    batches: VecDeque<CachedBatch>,
    /// How many more batches will be cached without another read.
    credit: usize,
}

#[derive(Clone, Copy, Debug)]
struct CachedBatch {
    base_offset: Offset,
    next_offset: Offset,
    slot: Slot,
}

impl Tail {
    /// Called for every batch that is appended to the segment.
    pub(in crate::log) fn push(&mut self, cache: &TailCache, header: &Header, pieces: [&[u8]; 2]) {
        let is_wanted = self.credit > 0 && header.size <= BATCH_BYTES_MAX && header.count > 0;
        let Some(slot) = is_wanted.then(|| cache.store(pieces)).flatten() else {
            *self = Self::default();
            return;
        };
        self.credit -= 1;
        if self.batches.len() == BATCHES_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(CachedBatch {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            slot,
        });
    }
}

impl PartitionLog {
    /// Returns the same batches as [`Self::read`], but from the tail cache. Returns `None` if they are not cached, if
    /// there are none, or if they are large enough for [`Self::read_zero_copy`].
    #[must_use]
    pub fn read_cached(&self, from: Offset, bytes_max: usize, upto: Offset) -> Option<LogRead> {
        let mut state = self.lock();
        state.check_readable(from).ok()?;
        let generations = state.generations();
        let active = state
            .segments
            .back_mut()
            .filter(|active| active.base <= from)?;
        active.tail.credit = BATCHES_MAX;
        let first = active
            .tail
            .batches
            .iter()
            .rposition(|batch| batch.base_offset == from)?;
        let backlog = active.tail.batches.range(first..);
        let backlog_bytes: usize = backlog.clone().map(|batch| batch.slot.len).sum();
        let mut count = 0;
        let mut bytes = 0;
        let mut next_offset = from;
        for batch in backlog.clone() {
            if batch.next_offset > upto || bytes + batch.slot.len > bytes_max {
                break;
            }
            count += 1;
            bytes += batch.slot.len;
            next_offset = batch.next_offset;
        }
        if !(1..REGION_BYTES_MIN).contains(&bytes) {
            return None;
        }
        let batches = self
            .shared
            .tail_cache
            .load(backlog.take(count).map(|batch| batch.slot))?;
        let mark = Mark {
            next: next_offset,
            base: active.base,
            position: active.size - (backlog_bytes - bytes) as u64,
            generations,
        };
        state.mark(from, mark);
        Some(LogRead {
            batches: batches.into(),
            next_offset,
        })
    }
}
