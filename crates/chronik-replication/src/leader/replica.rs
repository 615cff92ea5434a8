//! A leader's record of one follower: its offsets, and when it was last caught up.
//!
//! ```text
//!            appended                      fetched, at the target
//! Complete ───────────► Behind(target) ───────────────────────────► Behind(log end now)
//!     ▲                       │ fetched, at the log's end
//!     └───────────────────────┘
//! ```

use std::time::Duration;

use chronik_types::{BrokerEpoch, Durability, Instant, NodeId, Offset};

use super::FollowerFetch;
use crate::cleanup::CleanupReport;

/// One follower, as its fetches describe it.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) node: NodeId,
    /// The follower's broker epoch. This field and the offsets are `None` until the follower has fetched in this leader
    /// epoch.
    pub(super) broker_epoch: Option<BrokerEpoch>,
    pub(super) log_start: Option<Offset>,
    fetch_offset: Option<Offset>,
    durable_offset: Option<Offset>,
    progress: Progress,
    /// Whether the follower's log start offset has reached the leader's. If not, the follower's older records cannot be
    /// checked for divergence, because the leader has no epochs for offsets below its own log start.
    pub(super) is_comparable: bool,
    /// Whether the high watermark waits for this follower although it is not in the ISR. Under load, a follower is
    /// always a round trip behind, so it could never reach a high watermark that does not wait for it.
    pub(super) is_awaited: bool,
    pub(super) cleanup: CleanupReport,
    /// When the follower was last in the ISR or the ELR, or its log end offset last changed. Initially, when this
    /// struct was created.
    pub(super) active_at: Instant,
    /// Whether the leader has stopped waiting for this follower to compact, as decided by the last review of the
    /// removal offset.
    pub(super) is_given_up: bool,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// The follower has the leader's whole log.
    Complete,
    Behind {
        /// When the follower was last caught up (Kafka's `lastCaughtUpTimeMs`).
        caught_up_at: Option<Instant>,
        /// The leader's log end offset at `target_at`. Once the follower reaches this offset, it counts as having been
        /// caught up at `target_at`. The target stays fixed until then. If it moved with each fetch, a follower whose
        /// syncs take longer than its fetches would never reach it.
        target: Offset,
        target_at: Instant,
    },
}

impl Replica {
    /// Creates a follower that has not fetched yet. If it is in the ISR, it gets the full `replica.lag.time.max.ms` for
    /// its first fetch.
    pub(super) fn new(node: NodeId, now: Instant, log_end: Offset, in_sync: bool) -> Self {
        Self {
            node,
            broker_epoch: None,
            log_start: None,
            fetch_offset: None,
            durable_offset: None,
            progress: Progress::Behind {
                caught_up_at: in_sync.then_some(now),
                target: log_end,
                target_at: now,
            },
            is_comparable: false,
            is_awaited: false,
            cleanup: CleanupReport::default(),
            active_at: now,
            is_given_up: false,
        }
    }

    /// Returns the follower's offset that limits the high watermark. In `quorum-fsync`, returns `None` until the
    /// follower reports a synced offset.
    pub(super) fn position(&self, durability: Durability) -> Option<Offset> {
        match durability {
            Durability::QuorumFsync => self.durable_offset,
            Durability::QuorumMemory => self.fetch_offset,
        }
    }

    /// Whether the follower has yet to sync the backlog that it replicated ([`crate::BacklogSync`]).
    pub(super) fn is_syncing_backlog(&self, durability: Durability) -> bool {
        durability == Durability::QuorumMemory
            && self.durable_offset == Some(Offset::ZERO)
            && !self.is_empty()
    }

    /// Whether the follower's log is empty. An empty log may start below the leader's log start offset if that offset
    /// is inside a batch, because batches are replicated whole.
    pub(super) fn is_empty(&self) -> bool {
        self.fetch_offset.is_some() && self.fetch_offset == self.log_start
    }

    pub(super) fn on_fetch(
        &mut self,
        now: Instant,
        fetch: &FollowerFetch,
        log_end: Offset,
        durability: Durability,
    ) {
        self.broker_epoch = Some(fetch.broker_epoch);
        self.log_start = Some(fetch.log_start);
        self.cleanup = fetch.cleanup;
        if self.fetch_offset.replace(fetch.fetch_offset) != Some(fetch.fetch_offset) {
            self.active_at = now;
        }
        // Cap the synced offset at the fetch offset, because records above the fetch offset may diverge from the
        // leader's.
        self.durable_offset = fetch.durable_offset.map(|end| end.min(fetch.fetch_offset));
        if self.mark_if_caught_up(log_end, durability) {
            return;
        }
        let position = self.position(durability);
        let caught_up_at = match self.progress {
            Progress::Complete => Some(now),
            Progress::Behind {
                target, target_at, ..
            } if position >= Some(target) => Some(target_at),
            Progress::Behind { .. } => return,
        };
        self.progress = Progress::Behind {
            caught_up_at,
            target: log_end,
            target_at: now,
        };
    }

    /// Marks the follower as caught up if it has reached `log_end`, and returns whether it has.
    pub(super) fn mark_if_caught_up(&mut self, log_end: Offset, durability: Durability) -> bool {
        let is_complete = self.position(durability) >= Some(log_end);
        if is_complete {
            self.progress = Progress::Complete;
        }
        is_complete
    }

    /// Notes an append to the leader's log. A follower that had the whole log counts as caught up until now, however
    /// long ago it last fetched.
    pub(super) fn on_append(&mut self, now: Instant, log_end: Offset) {
        if let Progress::Complete = self.progress {
            self.progress = Progress::Behind {
                caught_up_at: Some(now),
                target: log_end,
                target_at: now,
            };
        }
    }

    /// When the follower was last caught up, if it is behind now.
    pub(super) const fn caught_up_at(&self) -> Option<Instant> {
        match self.progress {
            Progress::Complete => None,
            Progress::Behind { caught_up_at, .. } => caught_up_at,
        }
    }

    /// See [`super::FollowerProgress::lag`].
    pub(super) fn lag(&self, log_end: Offset, durability: Durability) -> Option<(i64, Instant)> {
        let Progress::Behind {
            caught_up_at,
            target,
            target_at,
        } = self.progress
        else {
            return None;
        };
        // If the follower has not reported an offset, use the initial target, which is the leader's log end offset when
        // it began to track this follower.
        let records = log_end.get() - self.position(durability).unwrap_or(target).get();
        (records > 0).then_some((records, caught_up_at.unwrap_or(target_at)))
    }

    /// Whether the follower was caught up within `limit` before `now`.
    pub(super) fn is_within(&self, limit: Duration, now: Instant) -> bool {
        match self.progress {
            Progress::Complete => true,
            Progress::Behind { caught_up_at, .. } => {
                caught_up_at.is_some_and(|at| now.since(at) <= limit)
            }
        }
    }

    /// When [`Self::is_within`] becomes false, unless the follower fetches again.
    pub(super) fn expires(&self, limit: Duration) -> Option<Instant> {
        match self.progress {
            Progress::Complete => None,
            Progress::Behind { caught_up_at, .. } => {
                caught_up_at.map(|at| at + limit + Duration::from_nanos(1))
            }
        }
    }
}
