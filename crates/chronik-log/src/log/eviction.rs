//! Determines which records of a tiered log exceed its local retention.
//!
//! Out of scope: checking that the object store has these records. Once the leader has confirmed that they are stored,
//! it raises the log start offset. The `retention` module then frees the segments.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use chronik_types::{Offset, Timestamp};

use super::retention::newest_timestamp;
use super::segment::Segment;
use super::{Gate, PartitionLog};
use crate::error::LogError;

/// The active segment may be evicted only after a period without appends. That period is `local.retention.ms`, clamped
/// to this range. Without the wait, records with old timestamps would be evicted as they arrive.
const QUIET_MS: RangeInclusive<u64> = 1_000..=10_000;

/// `local.retention.ms` and `local.retention.bytes`; `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LocalRetention {
    /// The age limit. A segment's age is the age of its newest record or the time since its last append, whichever is
    /// greater.
    pub ms: Option<u64>,
    /// The size limit. A segment is evicted only if at least this many bytes remain without it.
    pub bytes: Option<u64>,
}

impl PartitionLog {
    /// Returns the end offset of the segments that exceed the retention limits in `keep`. Uncommitted records are not
    /// excluded. With `is_short_of_space`, the segments that hold the oldest quarter of the log are included too.
    #[must_use]
    pub fn evictable(
        &self,
        now: Timestamp,
        keep: LocalRetention,
        is_short_of_space: bool,
    ) -> Offset {
        let mut state = self.lock();
        let total = state.size_bytes();
        let mut end = state.log_start;
        let mut bytes = 0;
        for (at, segment) in state.segments.iter().enumerate() {
            let next = state
                .segments
                .get(at + 1)
                .map_or(state.log_end, |next| next.base);
            let since = |time| u64::try_from(now.as_millis().saturating_sub(time)).unwrap_or(0);
            let age = since(newest_timestamp(segment).min(segment.arrived_at));
            let rest = total.saturating_sub(bytes + segment.size);
            // Without a trusted clock, `now` is 0. The active segment is then treated as closed, and only the size
            // limits apply.
            let is_closed = at + 1 < state.segments.len() || now == Timestamp::default();
            let is_quiet = |ms: u64| {
                is_closed
                    || since(segment.written_at) >= ms.clamp(*QUIET_MS.start(), *QUIET_MS.end())
            };
            let is_evictable = next <= state.log_start
                || keep.ms.is_some_and(|most| age > most && is_quiet(most))
                || keep.bytes.is_some_and(|most| rest >= most && is_quiet(0))
                || (is_short_of_space && (bytes < total / 4 || end == state.log_start));
            if !is_evictable {
                break;
            }
            end = end.max(next);
            bytes += segment.size;
        }
        end
    }

    /// Estimates the size of the records with these offsets. If only some of a segment's offsets are in the range, the
    /// same fraction of the segment's bytes is counted.
    #[must_use]
    pub fn bytes_within(&self, offsets: Range<Offset>) -> u64 {
        let state = self.lock();
        let start = offsets.start.max(state.log_start);
        let end = offsets.end;
        let segments = state.segments.iter().enumerate();
        let share = |(at, segment): (usize, &Segment)| {
            let next = state
                .segments
                .get(at + 1)
                .map_or(state.log_end, |next| next.base);
            let counted = next.min(end).get() - segment.base.max(start).get();
            let all = (next.get() - segment.base.get()).max(1);
            u64::try_from(i128::from(segment.size) * i128::from(counted) / i128::from(all))
        };
        segments.map(share).map(Result::unwrap_or_default).sum()
    }

    /// Rolls the active segment if the log start offset lies inside it, so that the next eviction can free the segment.
    /// This case occurs on a follower whose segment boundaries differ from those of the leader.
    pub fn roll_if_partly_evicted(self: &Arc<Self>, now: Timestamp) -> Result<(), LogError> {
        let mut state = self.lock();
        let start = state.log_start;
        let end = state.log_end;
        let is_inside = state
            .segments
            .back()
            .is_some_and(|active| active.base < start && start < end);
        if state.gate == Gate::Open && is_inside {
            self.roll(&mut state, end, now)?;
            self.list_dirty(&mut state);
        }
        Ok(())
    }
}
