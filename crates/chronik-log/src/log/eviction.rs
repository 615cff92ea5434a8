//! Which records of a tiered log exceed its local retention.
//!
//! Out of scope: checking that the store has these records. The leader moves the log's start once it knows that, and
//! `retention` then frees the segments.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use chronik_types::{Offset, Timestamp};

use super::retention::newest;
use super::segment::Segment;
use super::{Gate, PartitionLog};
use crate::error::LogError;

/// The bounds of the time without appends after which the active segment may be evicted. That time is
/// `local.retention.ms`, clamped to this range. Without the wait, records with old timestamps would be evicted as they
/// arrive.
const QUIET_MS: RangeInclusive<u64> = 1_000..=10_000;

/// `local.retention.ms` and `local.retention.bytes`; `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LocalRetention {
    /// The age limit. A segment's age is that of its newest record, but at least the time since its last append.
    pub ms: Option<u64>,
    /// The size limit. A segment is evicted only if at least this many bytes remain without it.
    pub bytes: Option<u64>,
}

impl PartitionLog {
    /// The end offset of the segments that exceed the retention `keep`, whether or not they are committed. With
    /// `is_short_of_space`, the segments that hold the oldest quarter of the log are included too.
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
            let age = since(newest(segment).min(segment.written_at));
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

    /// Estimates the size of the records with these offsets. Each segment counts in proportion to its offsets in the
    /// range.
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

    /// Rolls the active segment if the log start offset lies inside it, so that the next eviction can free it. This
    /// happens on a follower whose segment boundaries differ from its leader's.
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
