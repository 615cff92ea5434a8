//! The follower's side of one partition, for one leader epoch.
//!
//! ```text
//! Ready ─── answer: append, truncate, reset ──► Changing ─── on_changed ──► Ready
//! Ready, Changing ─── an error, on_failed ────► Paused(until) ─── time ───► Ready
//! Ready ─── fenced ───────────────────────────► Stale: only a new leader epoch helps
//! Ready ─── committed data missing ───────────► Ahead: likewise
//! ```
//!
//! Every call gets the log's current offsets ([`FollowerLog`]), so this state cannot disagree with the log. A response
//! is ignored unless the log still ends at the request's fetch offset.
//!
//! Upholds invariant I2: records below the high watermark are truncated only after an unclean election. Out of scope:
//! the log, the network, fetch sessions.

mod response_check;

use std::time::Duration;

use chronik_types::{ErrorCode, Instant, LeaderEpoch, Offset};
use chronik_variants::BrokenVariant;

use self::response_check::ResponseCheck;
pub use self::response_check::{Checked, FetchedBatches};

/// The longest backoff after an error. It is much shorter than Kafka's `replica.fetch.backoff.ms` of one second. A new
/// leader may learn of its election after its followers do, and reject their first fetches. It then cannot commit
/// anything until their backoff ends.
const BACKOFF_MAX: Duration = Duration::from_millis(25);
/// The backoff after the first error in a leader epoch. It doubles with each further error. It starts short because the
/// usual cause is that the leader has not applied the new metadata yet, which takes only a moment.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

/// The follower's own log at one moment.
#[derive(Clone, Copy)]
pub struct FollowerLog<'a> {
    /// The log start offset.
    pub log_start: Offset,
    /// The exclusive end of the synced records; `None` in `quorum-memory`.
    pub durable_end: Option<Offset>,
    /// The log end offset.
    pub log_end: Offset,
    /// The leader epoch of the last record. A later epoch without records does not count.
    pub last_epoch: Option<LeaderEpoch>,
    /// Returns the largest epoch not above the given one, and its end offset, as OffsetForLeaderEpoch does.
    pub epoch_end: &'a dyn Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
}

/// The fields of a follower's fetch for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPosition {
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end.
    pub fetch_offset: Offset,
    /// The epoch of the follower's last record, if it has any.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Where the follower's log starts.
    pub log_start: Offset,
    /// The exclusive end of the synced records.
    pub durable_offset: Option<Offset>,
    /// The follower's high watermark. The leader responds whenever its own high watermark is higher, so the follower
    /// gets the update even if an earlier response was lost or ignored.
    pub high_watermark: Offset,
}

/// Where the leader's log diverges from the follower's (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Diverging {
    /// The leader's largest epoch not above the last fetched one.
    pub epoch: LeaderEpoch,
    /// The exclusive end of that epoch in the leader's log.
    pub end_offset: Offset,
}

/// The leader's response for one partition, without the records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderFetchResponse {
    /// `ErrorCode::None` if there is no error.
    pub error: ErrorCode,
    /// Set if the logs diverge below the fetch offset.
    pub diverging: Option<Diverging>,
    /// The leader's high watermark.
    pub high_watermark: Option<Offset>,
    /// The leader's log start offset. It is also set with OFFSET_OUT_OF_RANGE, so that the follower knows where to
    /// restart its log.
    pub log_start: Option<Offset>,
    /// Whether the response carries records.
    pub has_records: bool,
}

/// The follower's new offsets, taken from the leader's. Apply the log start offset first, because records below it must
/// not be served as committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The new high watermark, for consumers and the checkpoint.
    pub high_watermark: Offset,
    /// The new log start offset.
    pub log_start: Offset,
}

/// What the caller must do after a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum FollowerEffect {
    /// Call [`Follower::next_fetch`] again.
    None,
    /// Apply these offsets. There are no records.
    Advance(Progress),
    /// Append the records, then call [`Follower::on_changed`]. Stop at the first batch of an epoch after `epoch_max`,
    /// because a leader that was replaced during its read may have sent its successor's batches.
    Append {
        /// The leader epoch in which the records were fetched.
        epoch_max: LeaderEpoch,
    },
    /// Truncate the log to this offset, then call [`Follower::on_changed`].
    TruncateTo(Offset),
    /// Delete the whole log and restart it at this offset, then call [`Follower::on_changed`].
    ResetTo(Offset),
    /// Fetch again at this time.
    Pause(Instant),
    /// The follower's leader epoch is fenced. Wait for metadata with a newer leader epoch.
    AwaitMetadata,
    /// The leader lacks committed records, and there was no unclean election. Log an error, and keep the log for the
    /// operator.
    CommittedDataMissing {
        /// Where the log would have been truncated.
        truncate_to: Offset,
        /// The follower's high watermark.
        high_watermark: Offset,
    },
}

/// A follower of one partition in one leader epoch.
#[derive(Clone, Debug)]
pub struct Follower {
    leader_epoch: LeaderEpoch,
    unclean_epoch: Option<LeaderEpoch>,
    /// Decreases only by a truncation after an unclean election, or by a rebuild.
    high_watermark: Offset,
    /// The leader's offsets in its latest response.
    leader_high_watermark: Offset,
    leader_log_start: Offset,
    activity: Activity,
    /// The backoff after the next error.
    backoff: Duration,
    response_check: ResponseCheck,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Activity {
    Ready,
    Changing,
    Paused(Instant),
    Stale,
    Ahead,
}

impl Follower {
    /// Becomes a follower in a new leader epoch, which may have no leader. Do not call it if only the partition epoch
    /// has changed. Any earlier change of the log must have finished.
    ///
    /// `unclean_epoch` is the latest leader epoch that began with an unclean election. `known` is the high watermark,
    /// as for [`crate::Leader::new`]. Pass zero for a replica that a reassignment is adding: its log may be left from
    /// an earlier assignment.
    pub fn new(
        leader_epoch: LeaderEpoch,
        unclean_epoch: Option<LeaderEpoch>,
        known: Offset,
    ) -> Self {
        Self {
            leader_epoch,
            unclean_epoch,
            high_watermark: known,
            leader_high_watermark: Offset::ZERO,
            leader_log_start: Offset::ZERO,
            activity: Activity::Ready,
            backoff: FIRST_BACKOFF,
            response_check: ResponseCheck::default(),
        }
    }

    /// The leader epoch.
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The exclusive end of the records that this node knows to be committed.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether the log is frozen after [`FollowerEffect::CommittedDataMissing`].
    pub fn is_ahead(&self) -> bool {
        self.activity == Activity::Ahead
    }

    /// Whether the log had all committed records as of the leader's last response.
    pub fn is_caught_up(&self) -> bool {
        self.leader_high_watermark > Offset::ZERO
            && self.high_watermark >= self.leader_high_watermark
    }

    /// Suspends fetching while the caller changes the log for a [`crate::CleanupStep`]. Call [`Self::on_changed`]
    /// afterwards.
    pub const fn begin_change(&mut self) {
        self.activity = Activity::Changing;
    }

    /// Lowers the high watermark to `log_start`, because the log is about to be rebuilt from there.
    pub fn forget_committed(&mut self, log_start: Offset) {
        self.high_watermark = self.high_watermark.min(log_start);
        // Forget the leader's high watermark too. If the rebuild is called off, the log must be compared with the
        // leader's again before any record counts as committed.
        self.leader_high_watermark = Offset::ZERO;
    }

    /// Returns the next fetch. Returns `None` while the log is changing, during a backoff, and while new metadata is
    /// needed. Call this after every effect, backoff and sync. Send the fetch even if an earlier one is still waiting
    /// at the leader, because the leader needs the new synced offset to commit.
    pub fn next_fetch(&self, now: Instant, log: &FollowerLog<'_>) -> Option<FetchPosition> {
        let may_fetch = match self.activity {
            Activity::Ready => true,
            Activity::Paused(until) => now >= until,
            Activity::Changing | Activity::Stale | Activity::Ahead => false,
        };
        let unsynced_end = BrokenVariant::FollowerReportsBeforeSync
            .is_active()
            .then_some(log.log_end);
        may_fetch.then_some(FetchPosition {
            leader_epoch: self.leader_epoch,
            fetch_offset: log.log_end,
            last_fetched_epoch: log.last_epoch,
            log_start: log.log_start,
            durable_offset: unsynced_end.or(log.durable_end),
            high_watermark: self.high_watermark,
        })
    }

    /// Decides whether a response is passed to [`Self::on_response`].
    pub fn check_response(
        &mut self,
        response: &LeaderFetchResponse,
        batches: Option<&FetchedBatches>,
        log_end: Offset,
    ) -> Checked {
        self.response_check.check(response, batches, log_end)
    }

    /// Handles the leader's response to `request`. Pass NETWORK_EXCEPTION if there was none.
    pub fn on_response(
        &mut self,
        now: Instant,
        request: &FetchPosition,
        response: &LeaderFetchResponse,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        let is_current = request.leader_epoch == self.leader_epoch
            && request.fetch_offset == log.log_end
            && request.last_fetched_epoch == log.last_epoch;
        let is_awaited = matches!(self.activity, Activity::Ready | Activity::Paused(_));
        if !is_current || !is_awaited {
            return FollowerEffect::None;
        }
        let committed = self.high_watermark;
        let effect = self.handle_response(now, response, log);
        self.check_effect(effect, committed, log);
        effect
    }

    /// Asserts the invariants of an effect. They hold for any response, because the leader's offsets are validated
    /// against the log before they are used. `committed` is the high watermark before the response.
    fn check_effect(&self, effect: FollowerEffect, committed: Offset, log: &FollowerLog<'_>) {
        let cut = match effect {
            FollowerEffect::TruncateTo(to) | FollowerEffect::ResetTo(to) => Some(to),
            _ => None,
        };
        assert_eq!(
            self.activity == Activity::Changing,
            cut.is_some() || matches!(effect, FollowerEffect::Append { .. }),
            "a follower stops fetching exactly while its log changes"
        );
        if let FollowerEffect::TruncateTo(to) = effect {
            assert!(
                (log.log_start..log.log_end).contains(&to),
                "a truncation to {to} is outside {log:?}"
            );
        }
        let removes_committed = log.last_epoch.is_some() && cut.is_some_and(|to| to < committed);
        assert!(
            self.unclean_epoch.is_some()
                || (!removes_committed && self.high_watermark >= committed),
            "{effect:?} gives up records below {committed} without an unclean election"
        );
        assert!(
            self.high_watermark <= committed.max(log.log_end),
            "the high watermark has advanced beyond {log:?}"
        );
    }

    fn handle_response(
        &mut self,
        now: Instant,
        response: &LeaderFetchResponse,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        self.activity = Activity::Ready;
        match (response.error, response.diverging) {
            (ErrorCode::None, Some(diverging)) => self.truncate_diverging(now, diverging, log),
            (ErrorCode::None, None) => {
                let high_watermark = response.high_watermark.unwrap_or(Offset::ZERO);
                self.leader_high_watermark = self.leader_high_watermark.max(high_watermark);
                self.leader_log_start = response.log_start.unwrap_or(Offset::ZERO);
                if response.has_records {
                    self.activity = Activity::Changing;
                    return FollowerEffect::Append {
                        epoch_max: self.leader_epoch,
                    };
                }
                self.advance(log)
                    .map_or(FollowerEffect::None, FollowerEffect::Advance)
            }
            (ErrorCode::OffsetOutOfRange, _) => self.on_out_of_range(now, response.log_start, log),
            (ErrorCode::FencedLeaderEpoch, _) => {
                self.activity = Activity::Stale;
                FollowerEffect::AwaitMetadata
            }
            _ => self.pause(now),
        }
    }

    /// Called when the append, truncation or reset has finished. After a failed append, call it before
    /// [`Self::on_failed`], because the leader's log start offset and high watermark still apply.
    pub fn on_changed(&mut self, log: &FollowerLog<'_>) -> Option<Progress> {
        self.activity = Activity::Ready;
        self.advance(log)
    }

    /// Called when the log could not be changed. Returns when to fetch again.
    pub fn on_failed(&mut self, now: Instant) -> Instant {
        self.activity = Activity::Paused(now + BACKOFF_MAX);
        now + BACKOFF_MAX
    }

    fn pause(&mut self, now: Instant) -> FollowerEffect {
        let until = now + self.backoff;
        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        self.activity = Activity::Paused(until);
        FollowerEffect::Pause(until)
    }

    fn advance(&mut self, log: &FollowerLog<'_>) -> Option<Progress> {
        let committed = self.leader_high_watermark.min(log.log_end);
        let log_start = self.leader_log_start.min(committed);
        if committed <= self.high_watermark && log_start <= log.log_start {
            return None;
        }
        self.high_watermark = self.high_watermark.max(committed);
        assert!(
            log_start <= self.high_watermark,
            "the log start offset would pass records that are not committed"
        );
        Some(Progress {
            high_watermark: self.high_watermark,
            log_start: log_start.max(log.log_start),
        })
    }

    /// Truncates the records that diverge from the leader's log. If this log lacks the epoch that the leader reported,
    /// the end of the next smaller epoch is used. The next fetch then shows whether more must be truncated.
    fn truncate_diverging(
        &mut self,
        now: Instant,
        diverging: Diverging,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        let own_end = (log.epoch_end)(diverging.epoch).map_or(log.log_end, |(_, end)| end);
        let to = diverging.end_offset.min(own_end);
        if to >= log.log_end {
            // A correct leader never reports a divergence that leaves nothing to truncate. Pause, because the same
            // fetch would otherwise repeat in a busy loop.
            return self.pause(now);
        }
        if to < log.log_start {
            return self.change(FollowerEffect::ResetTo(to), to, log);
        }
        self.change(FollowerEffect::TruncateTo(to), to, log)
    }

    /// Handles OFFSET_OUT_OF_RANGE by restarting the log at the leader's log start offset. A log with records is reset
    /// only if it ends below that offset, because a correct leader reports a log that is too long as diverging instead.
    /// An empty log can be reset without losing anything.
    fn on_out_of_range(
        &mut self,
        now: Instant,
        leader_start: Option<Offset>,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        match leader_start {
            Some(start) if start > log.log_end => {
                // Everything below `start` is committed, because the leader deletes only committed records. The
                // follower's own high watermark advances only after the reset, because its old records were never
                // compared with the leader's.
                self.leader_high_watermark = self.leader_high_watermark.max(start);
                self.change(FollowerEffect::ResetTo(start), start, log)
            }
            Some(start) if log.last_epoch.is_none() && start < log.log_end => {
                self.change(FollowerEffect::ResetTo(start), start, log)
            }
            _ => self.pause(now),
        }
    }

    fn change(
        &mut self,
        effect: FollowerEffect,
        to: Offset,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        if log.last_epoch.is_none() {
            // The log is empty, so the change loses nothing. After an unclean election, lower the high watermark,
            // because new records may reuse offsets that were committed.
            if self.unclean_epoch.is_some() {
                self.high_watermark = self.high_watermark.min(to);
            }
            self.activity = Activity::Changing;
            return effect;
        }
        if to < self.high_watermark && !self.predates_unclean_election(log) {
            self.activity = Activity::Ahead;
            return FollowerEffect::CommittedDataMissing {
                truncate_to: to,
                high_watermark: self.high_watermark,
            };
        }
        self.high_watermark = self.high_watermark.min(to);
        self.activity = Activity::Changing;
        effect
    }

    /// Whether all committed records in this log are older than an unclean election, which may have lost them.
    fn predates_unclean_election(&self, log: &FollowerLog<'_>) -> bool {
        let Some(unclean) = self.unclean_epoch else {
            return false;
        };
        let before = LeaderEpoch::new(unclean.get() - 1);
        (log.epoch_end)(before).is_none_or(|(_, end)| end >= self.high_watermark)
    }
}

impl std::fmt::Debug for FollowerLog<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FollowerLog")
            .field("log_start", &self.log_start)
            .field("durable_end", &self.durable_end)
            .field("log_end", &self.log_end)
            .field("last_epoch", &self.last_epoch)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
