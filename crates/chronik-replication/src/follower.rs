//! The follower's side of one partition, for one leader epoch.
//!
//! ```text
//! Ready ─── answer: append, truncate, reset ──► Changing ─── on_changed ──► Ready
//! Ready, Changing ─── an error, on_failed ────► Paused(until) ─── time ───► Ready
//! Ready ─── fenced ───────────────────────────► Stale: only a new leader epoch helps
//! Ready ─── committed data missing ───────────► Ahead: likewise
//! ```
//!
//! The log is read afresh at every call ([`FollowerLog`]), so nothing here can disagree with it. An
//! answer counts only if the log still ends where it did when it was asked for.
//!
//! Keeps I2: what this node knows to be committed is truncated only after an unclean election.
//! Absent: the log, the network, fetch sessions.

use std::time::Duration;

use chronik_types::{ErrorCode, Instant, LeaderEpoch, Offset};
use chronik_variants::BrokenVariant;

/// The pause after an answer that cannot be used. Short (Kafka's `replica.fetch.backoff.ms` is a
/// second): after an election the leader may learn of it last, and commits nothing while we pause.
const PAUSE: Duration = Duration::from_millis(25);
/// The first pause in a leader epoch, which doubles from there: the leader usually applies the same
/// metadata a moment later.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The follower's own log at one moment.
#[derive(Clone, Copy)]
pub struct FollowerLog<'a> {
    /// The first offset that may be read.
    pub log_start: Offset,
    /// Exclusive: what is really synced; `None` where the log does not know.
    pub durable_end: Option<Offset>,
    /// Exclusive: where the next record goes.
    pub log_end: Offset,
    /// The epoch of the last record, not of an epoch that began without one.
    pub last_epoch: Option<LeaderEpoch>,
    /// The largest epoch not above the one asked for, and its end, as OffsetForLeaderEpoch answers.
    pub epoch_end: &'a dyn Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
}

/// What to ask the leader for: the fields of a follower's Fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPosition {
    /// The epoch in which it is followed.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end.
    pub fetch_offset: Offset,
    /// The epoch of the record before; `None` if there is none.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Where the follower's log starts.
    pub log_start: Offset,
    /// Exclusive end of what is synced.
    pub durable_offset: Option<Offset>,
    /// What the follower knows to be committed: a leader that knows more answers at once, so that
    /// an answer that was lost or ignored is made up for.
    pub high_watermark: Offset,
}

/// Where the leader's log parts from ours (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Diverging {
    /// The leader's largest epoch not above the last fetched one.
    pub epoch: LeaderEpoch,
    /// Exclusive end of that epoch at the leader.
    pub end_offset: Offset,
}

/// What the leader answered, without the records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchAnswer {
    /// `ErrorCode::None` if there is no error.
    pub error: ErrorCode,
    /// Set if the logs part below the fetch offset.
    pub diverging: Option<Diverging>,
    /// The leader's, where the answer has it.
    pub high_watermark: Option<Offset>,
    /// The leader's, where the answer has it: needed with OFFSET_OUT_OF_RANGE too.
    pub log_start: Option<Offset>,
    /// Whether it carries records.
    pub has_records: bool,
}

/// Positions that moved because the leader's did. The log's start moves first: what lies below it
/// must not be served as committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// What may be served here and is kept in the checkpoint.
    pub high_watermark: Offset,
    /// Move the log's start here if it is lower.
    pub log_start: Offset,
}

/// The one thing to do after an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum FollowerEffect {
    /// Nothing; ask [`Follower::next_fetch`] again.
    None,
    /// The positions moved; nothing is to be appended.
    Advance(Progress),
    /// Append the records up to the first batch with a leader epoch above this one (a leader that
    /// lost its place while it answered may have sent its successor's), then
    /// [`Follower::on_changed`].
    Append {
        /// The epoch in which they were fetched.
        epoch_max: LeaderEpoch,
    },
    /// Truncate the log to here, then [`Follower::on_changed`].
    TruncateTo(Offset),
    /// Remove the whole log and go on here, then [`Follower::on_changed`].
    ResetTo(Offset),
    /// Ask again at this time.
    Pause(Instant),
    /// This epoch is over: follow or lead as the next registration says.
    AwaitMetadata,
    /// The leader lacks what this node knows to be committed, and no unclean election explains it.
    /// Nothing was changed: report it, and leave the log as it is for people to look at.
    CommittedDataMissing {
        /// Where the log would have been cut.
        truncate_to: Offset,
        /// What is committed here.
        high_watermark: Offset,
    },
}

/// A follower of one partition in one leader epoch.
#[derive(Clone, Debug)]
pub struct Follower {
    leader_epoch: LeaderEpoch,
    unclean_epoch: Option<LeaderEpoch>,
    /// Exclusive. Never decreases but by a truncation that an unclean election explains.
    high_watermark: Offset,
    /// The leader's positions in its newest answer.
    leader_high_watermark: Offset,
    leader_log_start: Offset,
    activity: Activity,
    /// The pause after the next answer that cannot be used.
    backoff: Duration,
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
    /// Follows: call it when the metadata names another node as leader, or nobody, under a leader
    /// epoch that is not followed yet; a newer partition epoch alone changes nothing here. A change
    /// of the log that was asked for earlier must be finished.
    ///
    /// `unclean_epoch` is the newest leader epoch that began with an unclean election, if there was
    /// one; `known` is what this node knows to be committed, as for [`crate::Leader::new`]. It is zero for a
    /// replica that has not been in sync since it was added: what it has may be of an earlier time.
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
            backoff: FIRST_PAUSE,
        }
    }

    /// The epoch followed.
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Exclusive end of what this node knows to be committed.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Whether the leader lacks what this node knows to be committed: see
    /// [`FollowerEffect::CommittedDataMissing`]. Nothing changes the log meanwhile.
    pub fn is_ahead(&self) -> bool {
        self.activity == Activity::Ahead
    }

    /// Whether the log had everything committed at the leader's last response.
    pub fn is_caught_up(&self) -> bool {
        self.leader_high_watermark > Offset::ZERO
            && self.high_watermark >= self.leader_high_watermark
    }

    /// The caller changes the log for a [`crate::CleanupStep`]; [`Self::on_changed`] follows.
    pub const fn begin_change(&mut self) {
        self.activity = Activity::Changing;
    }

    /// The log is about to be rebuilt from `log_start`.
    pub fn forget_committed(&mut self, log_start: Offset) {
        self.high_watermark = self.high_watermark.min(log_start);
        // If the log stays as it is, it must be compared again before anything counts as committed.
        self.leader_high_watermark = Offset::ZERO;
    }

    /// What to fetch next; `None` while the log is being changed, during a pause, and when only
    /// newer metadata helps. Ask after every effect, after a pause, and when something has become
    /// durable: the leader commits by that, so a fetch that is parked there is no reason to wait.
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

    /// The leader answered what was `asked`. No answer is one too: say NETWORK_EXCEPTION.
    pub fn on_answer(
        &mut self,
        now: Instant,
        asked: &FetchPosition,
        answer: &FetchAnswer,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        let is_current = asked.leader_epoch == self.leader_epoch
            && asked.fetch_offset == log.log_end
            && asked.last_fetched_epoch == log.last_epoch;
        let is_awaited = matches!(self.activity, Activity::Ready | Activity::Paused(_));
        if !is_current || !is_awaited {
            return FollowerEffect::None;
        }
        let committed = self.high_watermark;
        let effect = self.handle_answer(now, answer, log);
        self.check_effect(effect, committed, log);
        effect
    }

    /// Holds for every response, because a leader's offsets are compared with the log before they are
    /// used. `committed` is the high watermark before the response.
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

    fn handle_answer(
        &mut self,
        now: Instant,
        answer: &FetchAnswer,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        self.activity = Activity::Ready;
        match (answer.error, answer.diverging) {
            (ErrorCode::None, Some(diverging)) => self.part(now, diverging, log),
            (ErrorCode::None, None) => {
                let high_watermark = answer.high_watermark.unwrap_or(Offset::ZERO);
                self.leader_high_watermark = self.leader_high_watermark.max(high_watermark);
                self.leader_log_start = answer.log_start.unwrap_or(Offset::ZERO);
                if answer.has_records {
                    self.activity = Activity::Changing;
                    return FollowerEffect::Append {
                        epoch_max: self.leader_epoch,
                    };
                }
                self.advance(log)
                    .map_or(FollowerEffect::None, FollowerEffect::Advance)
            }
            (ErrorCode::OffsetOutOfRange, _) => self.leave_range(now, answer.log_start, log),
            (ErrorCode::FencedLeaderEpoch, _) => {
                self.activity = Activity::Stale;
                FollowerEffect::AwaitMetadata
            }
            _ => self.pause(now),
        }
    }

    /// What was asked for is done: the records are in the log, or it is truncated or reset. Also to be
    /// told before [`Self::on_failed`] if records cannot be appended: where the leader's log starts and
    /// what is committed holds without them.
    pub fn on_changed(&mut self, log: &FollowerLog<'_>) -> Option<Progress> {
        self.activity = Activity::Ready;
        self.advance(log)
    }

    /// The log could not be changed. Returns when to go on.
    pub fn on_failed(&mut self, now: Instant) -> Instant {
        self.activity = Activity::Paused(now + PAUSE);
        now + PAUSE
    }

    fn pause(&mut self, now: Instant) -> FollowerEffect {
        let until = now + self.backoff;
        self.backoff = (self.backoff * 2).min(PAUSE);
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

    /// Cuts off what the leader does not have. An epoch that is not known here ends where the
    /// largest smaller one does; the next fetch then finds out whether that was enough.
    fn part(
        &mut self,
        now: Instant,
        diverging: Diverging,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        let own_end = (log.epoch_end)(diverging.epoch).map_or(log.log_end, |(_, end)| end);
        let to = diverging.end_offset.min(own_end);
        if to >= log.log_end {
            // No leader says so; taking it for an answer would ask the same for ever.
            return self.pause(now);
        }
        if to < log.log_start {
            return self.change(FollowerEffect::ResetTo(to), to, log);
        }
        self.change(FollowerEffect::TruncateTo(to), to, log)
    }

    /// Our log end is not in the leader's log: with records, it is below the leader's start (above
    /// its end the logs diverge); without, nothing is lost by starting where the leader does.
    fn leave_range(
        &mut self,
        now: Instant,
        leader_start: Option<Offset>,
        log: &FollowerLog<'_>,
    ) -> FollowerEffect {
        match leader_start {
            Some(start) if start > log.log_end => {
                // Only what is committed is ever deleted. That counts once the log has begun anew: what
                // it holds until then was never compared.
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
            // Nothing is cut: all of it was deleted. After an unclean election other records may come to
            // lie where the committed ones were.
            if self.unclean_epoch.is_some() {
                self.high_watermark = self.high_watermark.min(to);
            }
            self.activity = Activity::Changing;
            return effect;
        }
        if to < self.high_watermark && !self.is_explained(log) {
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

    /// Whether everything committed here is older than an unclean election, which may have lost it.
    fn is_explained(&self, log: &FollowerLog<'_>) -> bool {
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
