//! What a leader knows about one of its followers, and since when that one lags.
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
    /// `None` until it has fetched in this leader epoch; so are the positions.
    pub(super) broker_epoch: Option<BrokerEpoch>,
    pub(super) log_start: Option<Offset>,
    fetch_offset: Option<Offset>,
    durable_offset: Option<Offset>,
    progress: Progress,
    /// It has deleted what the leader has. What it holds below the leader's start may be of another
    /// history: there are no epochs left to compare it with.
    pub(super) is_comparable: bool,
    /// Outside the ISR and about to join: the high watermark waits for it, else it would run ahead
    /// of a follower that is always a round trip behind.
    pub(super) is_awaited: bool,
    pub(super) cleanup: CleanupReport,
    /// When it was last in the ISR or the ELR, or its log end moved; at first, when this record was made.
    pub(super) active_at: Instant,
    /// Whether the last review of the removal offset has left it out.
    pub(super) is_given_up: bool,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// It holds the leader's whole log.
    Complete,
    Behind {
        /// When it last held everything that the leader had at that moment.
        caught_up_at: Option<Instant>,
        /// The leader's log end at `target_at`. It stays until it is reached: a follower whose
        /// syncs take longer than its fetches would never reach a target that each fetch moves.
        target: Offset,
        target_at: Instant,
    },
}

impl Replica {
    /// A follower that has not fetched yet; one that is in sync gets the whole time to do so.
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

    /// Exclusive: what counts as held in this class. In `quorum-fsync` a follower that does not say
    /// what is durable holds nothing.
    pub(super) fn position(&self, durability: Durability) -> Option<Offset> {
        match durability {
            Durability::QuorumFsync => self.durable_offset,
            Durability::QuorumMemory => self.fetch_offset,
        }
    }

    /// Whether it has yet to sync the backlog that it replicated ([`crate::BacklogSync`]).
    pub(super) fn is_syncing_backlog(&self, durability: Durability) -> bool {
        durability == Durability::QuorumMemory
            && self.durable_offset == Some(Offset::ZERO)
            && !self.is_empty()
    }

    /// Whether it has no records. Its log may begin before the leader's then, if that begins inside a
    /// batch: batches are copied whole.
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
        // What lies above the fetch offset is not known to be the leader's.
        self.durable_offset = fetch.durable_offset.map(|end| end.min(fetch.fetch_offset));
        if self.complete_if_at(log_end, durability) {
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

    /// Takes note if it holds the leader's whole log, and tells whether it does.
    pub(super) fn complete_if_at(&mut self, log_end: Offset, durability: Durability) -> bool {
        let is_complete = self.position(durability) >= Some(log_end);
        if is_complete {
            self.progress = Progress::Complete;
        }
        is_complete
    }

    /// The leader's log has grown to `log_end`: whoever held everything did so until now, however
    /// long ago it fetched.
    pub(super) fn on_append(&mut self, now: Instant, log_end: Offset) {
        if let Progress::Complete = self.progress {
            self.progress = Progress::Behind {
                caught_up_at: Some(now),
                target: log_end,
                target_at: now,
            };
        }
    }

    /// When it last held everything, if it is behind.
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
        // The first target is the leader's log end when this follower became known.
        let records = log_end.get() - self.position(durability).unwrap_or(target).get();
        (records > 0).then_some((records, caught_up_at.unwrap_or(target_at)))
    }

    /// Whether it held everything at some moment within `limit` before `now`.
    pub(super) fn is_within(&self, limit: Duration, now: Instant) -> bool {
        match self.progress {
            Progress::Complete => true,
            Progress::Behind { caught_up_at, .. } => {
                caught_up_at.is_some_and(|at| now.since(at) <= limit)
            }
        }
    }

    /// The first moment at which [`Self::is_within`] no longer holds, if nothing is heard.
    pub(super) fn expires(&self, limit: Duration) -> Option<Instant> {
        match self.progress {
            Progress::Complete => None,
            Progress::Behind { caught_up_at, .. } => {
                caught_up_at.map(|at| at + limit + Duration::from_nanos(1))
            }
        }
    }
}
