//! What may go because of its age or the log's size, where `cleanup.policy` has `delete`; and with
//! every policy what lies below the log's start.
//!
//! Oldest segments first, stopping at the first that stays; never beyond `upto` (the high
//! watermark), the recovery point or the producer snapshot. The active segment is closed once all before it go and it
//! has to go too, and goes itself after the next checkpoint. The new start is durable in the
//! journal before a file is touched.

use std::sync::Arc;

use chronik_io::task::blocking;
use chronik_types::{Offset, Timestamp};

use super::segment::Segment;
use super::{Gate, PartitionLog, State};
use crate::error::LogError;

/// What applying retention did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Retained {
    /// Bytes that are gone.
    pub freed: u64,
    /// More is to go once a checkpoint has covered it.
    pub wants_checkpoint: bool,
    /// Of the last segment that was deleted.
    pub last: Option<DeletedSegment>,
}

/// Why a segment was deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletedSegment {
    /// `retention.ms`, `retention.bytes` or `log start offset`.
    pub reason: &'static str,
    /// The offset after its last record.
    pub end: Offset,
    /// The timestamp by which its age counts.
    pub newest: Timestamp,
}

/// The segment that retention takes next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NextDeletion {
    /// Where the log begins then.
    pub upto: Offset,
    /// Bytes of the segment.
    pub bytes: u64,
    /// When its records are too old; may be past. `None` if age does not matter.
    pub due: Option<Timestamp>,
    /// After how many further bytes the log is too large; `None` if size does not matter.
    pub after_bytes: Option<u64>,
}

impl PartitionLog {
    /// Applies `retention.ms` and `retention.bytes`: moves the log's start over segments that may
    /// go, and frees those below it that had to wait for a checkpoint. `upto` is the high watermark
    /// (exclusive).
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
            let expired = state.expired(now, upto);
            let mut retained = Retained {
                freed: expired.freed,
                last: expired.last,
                wants_checkpoint: expired.wants_checkpoint,
            };
            if expired.with_active {
                let end = state.log_end;
                match self.roll(&mut state, end, now) {
                    Ok(()) => {
                        state.snapshots.require_to_cover(end);
                        retained.wants_checkpoint = true;
                    }
                    // A full disk is no reason to keep what needs no room to go.
                    Err(error) if expired.count > 0 => {
                        tracing::warn!(event = "segment_not_closed", log = self.dir_name, %error, "cannot roll the active segment; retrying later");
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

    /// Closes the active segment of a compacted log once it has more than `bytes_max`, because compaction
    /// skips it. Returns whether it did; the segment can then be compacted after a checkpoint.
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

    /// For the segment with this offset: the greatest timestamp up to its end, and the bytes of all later segments.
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

    /// The bytes of the first segments whose records are all older than `time`.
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

    /// The records that [`Self::apply_retention`] will take next; `None` if they never go by
    /// themselves.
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
        let goes = config.cleanup_delete && (due.is_some() || after_bytes.is_some());
        goes.then(|| NextDeletion {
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

/// What may go of a log.
#[derive(Default)]
struct Expired {
    /// So many of the oldest segments.
    count: usize,
    /// Their bytes.
    freed: u64,
    /// The next one is not covered by a checkpoint yet.
    wants_checkpoint: bool,
    /// All closed segments go, and the active one has to.
    with_active: bool,
    last: Option<DeletedSegment>,
}

/// The time of the newest record; that of the last append where records without a timestamp say
/// nothing about their age.
pub(super) fn newest(segment: &Segment) -> i64 {
    let told = segment.max_timestamp.filter(|max| max.0 >= 0);
    told.map_or(segment.written_at, |max| max.0)
}

impl State {
    /// Requires the producer snapshot that the next segment waits for, if it does.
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
            let goes = below_start || (by_policy && (too_old || too_much));
            if end > upto || !goes {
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
                (false, true) => "retention.ms",
                (false, false) => "retention.bytes",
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
