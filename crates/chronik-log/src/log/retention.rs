//! Deletes segments because of their age or the log's size, if `cleanup.policy` includes `delete`. With any policy, it
//! also deletes the segments below the log start offset.
//!
//! Segments are deleted oldest first, stopping at the first that is retained. Deletion never passes `upto` (the high
//! watermark), the recovery point or the producer snapshot. If all closed segments and the active one have expired, the
//! active segment is rolled, and deleted after the next checkpoint. The new log start offset is durable in the journal
//! before any file is removed.

use std::sync::Arc;

use chronik_config::name;
use chronik_io::task::blocking;
use chronik_types::{Offset, Timestamp};
use chronik_variants::BrokenVariant;

use super::segment::Segment;
use super::{Gate, PartitionLog, State};
use crate::error::LogError;

/// An arrival time that is further ahead than this stems from a wrong clock.
const FUTURE_MS_MAX: i64 = 3_600_000;

/// The result of applying retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Retained {
    /// The bytes that were freed.
    pub freed: u64,
    /// Whether more segments can be deleted once a checkpoint has covered them.
    pub wants_checkpoint: bool,
    /// The last segment that was deleted.
    pub last: Option<DeletedSegment>,
}

/// Why a segment was deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletedSegment {
    /// `retention.ms`, `retention.bytes` or `log start offset`.
    pub reason: &'static str,
    /// The offset after its last record.
    pub end: Offset,
    /// The timestamp from which its age is measured.
    pub newest: Timestamp,
}

/// The segment that retention will delete next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NextDeletion {
    /// The log start offset after the deletion.
    pub upto: Offset,
    /// Bytes of the segment.
    pub bytes: u64,
    /// When its records expire, which may be in the past. `None` without `retention.ms`.
    pub due: Option<Timestamp>,
    /// How many more bytes the log may grow before the segment is deleted. `None` without `retention.bytes`.
    pub after_bytes: Option<u64>,
}

impl PartitionLog {
    /// Applies `retention.ms` and `retention.bytes` by advancing the log start offset past the expired segments. Also
    /// deletes segments that are already below the log start offset and were waiting for a checkpoint. `upto` is the
    /// high watermark (exclusive).
    pub async fn apply_retention(
        self: &Arc<Self>,
        now: Timestamp,
        upto: Offset,
    ) -> Result<Retained, LogError> {
        let (retained, done) = {
            let mut state = self.lock();
            if state.gate != Gate::Open {
                return Ok(Retained::default());
            }
            state.snapshots.note_committed(upto);
            self.correct_future_arrivals(&mut state);
            let expired = state.expired(now, upto);
            let mut retained = Retained {
                freed: expired.freed,
                last: expired.last,
                wants_checkpoint: expired.wants_checkpoint,
            };
            if expired.with_active {
                let end = state.log_end;
                match self.roll(
                    &mut state,
                    end,
                    now.max(self.shared.env.clock.latest_wall()),
                ) {
                    Ok(()) => {
                        state.snapshots.require_to_cover(end);
                        retained.wants_checkpoint = true;
                    }
                    // A full disk may prevent the roll. The closed segments are still deleted, because deleting them
                    // needs no space.
                    Err(error) if expired.count > 0 => {
                        tracing::warn!(
                            event = "segment_not_closed",
                            log = self.dir_name,
                            %error,
                            "cannot roll the active segment; retrying later"
                        );
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if retained.wants_checkpoint {
                self.list_dirty(&mut state);
            }
            if expired.count == 0 {
                return Ok(retained);
            }
            let start = state.segments[expired.count].base.max(state.log_start);
            (retained, self.move_log_start(&mut state, start)?)
        };
        done.await.map_err(|_| LogError::Closed)?;
        let log = Arc::clone(self);
        blocking(move || log.remove_snapshots_of_deleted_segments()).await?;
        Ok(retained)
    }

    /// A segment that was written while the clock was far ahead would hold up retention until that time comes.
    fn correct_future_arrivals(&self, state: &mut State) {
        let Some(now) = self
            .shared
            .env
            .clock
            .trusted_wall()
            .map(Timestamp::as_millis)
        else {
            return;
        };
        for segment in &mut state.segments {
            if segment.arrived_at > now.saturating_add(FUTURE_MS_MAX) {
                segment.arrived_at = now;
                segment.begun = segment.begun.min(now);
                if segment.size > 0 {
                    segment.store_arrival(&self.shared);
                }
            }
        }
    }

    /// Rolls the active segment of a compacted log once it exceeds `bytes_max`, because compaction skips the active
    /// segment. Returns whether it rolled; the segment can then be compacted after a checkpoint.
    pub fn roll_for_compaction(
        self: &Arc<Self>,
        now: Timestamp,
        bytes_max: u64,
    ) -> Result<bool, LogError> {
        let mut state = self.lock();
        let is_large = state.segments.back().is_some_and(|s| s.size > bytes_max);
        if state.gate != Gate::Open || !state.config.cleanup_compact || !is_large {
            return Ok(false);
        }
        let end = state.log_end;
        self.roll(&mut state, end, now)?;
        self.list_dirty(&mut state);
        self.shared.cleaner.add_candidate(self.id(), self);
        Ok(true)
    }

    /// Returns the greatest timestamp up to the end of the segment that holds `offset`, and the bytes of all later
    /// segments.
    #[must_use]
    pub fn age_at(&self, offset: Offset) -> Option<(Timestamp, u64)> {
        let state = self.lock();
        let count = state
            .segments
            .partition_point(|segment| segment.base <= offset);
        let newest = state.segments.range(..count).map(newest).max()?;
        Some((
            Timestamp::from_millis(newest),
            state
                .segments
                .range(count..)
                .map(|segment| segment.size)
                .sum(),
        ))
    }

    /// The total size of the oldest segments, up to the first segment that has a record at or after `time`.
    #[must_use]
    pub fn bytes_older_than(&self, time: Timestamp) -> u64 {
        let state = self.lock();
        state
            .segments
            .iter()
            .take_while(|segment| newest(segment) < time.as_millis())
            .map(|segment| segment.size)
            .sum()
    }

    /// For each segment, the time after which `retention.ms` deletes it, the offset after it, and its size. A segment
    /// is never deleted before those in front of it.
    #[must_use]
    pub fn expiries(&self) -> Vec<(Timestamp, Offset, u64)> {
        let state = self.lock();
        let Some(retention_ms) = state
            .config
            .retention_ms
            .filter(|_| state.config.cleanup_delete)
        else {
            return Vec::new();
        };
        let ends = state.segments.iter().skip(1).map(|next| next.base);
        let segments = state.segments.iter().zip(ends.chain([state.log_end]));
        let expiries = segments.scan(i64::MIN, |due, (segment, end)| {
            *due = newest(segment)
                .saturating_add_unsigned(retention_ms)
                .max(*due);
            Some((Timestamp::from_millis(*due), end, segment.size))
        });
        expiries.collect()
    }

    /// The segment that [`Self::apply_retention`] will delete next. Returns `None` if retention never deletes it.
    #[must_use]
    pub fn next_deletion(&self) -> Option<NextDeletion> {
        let mut state = self.lock();
        let total = state.size_bytes();
        let config = &state.config;
        let oldest = state.segments.front().filter(|oldest| oldest.size > 0)?;
        let age_max = config
            .retention_ms
            .and_then(|most| i64::try_from(most).ok());
        let due = age_max.map(|most| Timestamp::from_millis(newest(oldest).saturating_add(most)));
        let after_bytes = config
            .retention_bytes
            .map(|most| most.saturating_add(oldest.size).saturating_sub(total));
        let is_deletable = config.cleanup_delete && (due.is_some() || after_bytes.is_some());
        is_deletable.then(|| NextDeletion {
            upto: state
                .segments
                .get(1)
                .map_or(state.log_end, |next| next.base),
            bytes: oldest.size,
            due,
            after_bytes,
        })
    }
}

/// The segments of a log that retention may delete.
#[derive(Default)]
struct Expired {
    /// The number of segments to delete, starting with the oldest.
    count: usize,
    /// The total size of these segments.
    freed: u64,
    /// Whether the next expired segment must wait for a checkpoint to cover it.
    wants_checkpoint: bool,
    /// Whether all closed segments are deleted, and the active one has expired too.
    with_active: bool,
    last: Option<DeletedSegment>,
}

/// The time from which a segment's age counts: the timestamp of its newest record, or its arrival if that is later.
pub(super) fn newest(segment: &Segment) -> i64 {
    if BrokenVariant::ArrivalIgnored.is_active() {
        return newest_timestamp(segment);
    }
    newest_timestamp(segment).max(segment.arrived_at)
}

/// The timestamp of a segment's newest record, or its arrival if the records have no timestamps.
pub(super) fn newest_timestamp(segment: &Segment) -> i64 {
    let max_timestamp = segment.max_timestamp.filter(|max| max.0 >= 0);
    max_timestamp.map_or(segment.arrived_at, |max| max.0)
}

impl State {
    /// Finds the expired segments. If an expired segment cannot be deleted until a producer snapshot covers it, this
    /// also requests that snapshot.
    fn expired(&mut self, now: Timestamp, upto: Offset) -> Expired {
        let mut total = self.size_bytes();
        let mut expired = Expired::default();
        let by_policy = self.config.cleanup_delete;
        for (at, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(at + 1).map(|next| next.base);
            let end = next.unwrap_or(self.log_end);
            let age = now.as_millis().saturating_sub(newest(segment));
            let too_old = self
                .config
                .retention_ms
                .is_some_and(|most| u64::try_from(age).is_ok_and(|age| age > most));
            let too_much = self
                .config
                .retention_bytes
                .is_some_and(|most| total.saturating_sub(segment.size) >= most);
            let below_start = end <= self.log_start;
            let is_deletable = below_start || (by_policy && (too_old || too_much));
            if end > upto || !is_deletable {
                break;
            }
            let Some(next) = next else {
                expired.with_active = segment.size > 0;
                break;
            };
            if !self.is_below_recovery_point(next) {
                self.snapshots.require_to_cover(next);
                expired.wants_checkpoint = true;
                break;
            }
            total -= segment.size;
            expired.freed += segment.size;
            expired.count += 1;
            let reason = match (below_start, too_old) {
                (true, _) => "log start offset",
                (false, true) => name::RETENTION_MS,
                (false, false) => name::RETENTION_BYTES,
            };
            expired.last = Some(DeletedSegment {
                reason,
                end,
                newest: Timestamp::from_millis(newest(segment)),
            });
        }
        expired
    }
}
