//! Expires the producers that have not written for `producer.id.expiration.ms`.
//!
//! The time of a producer's last write is stored in the producer snapshot, so it survives a restart, and the node's
//! downtime counts towards the expiration. Upholds invariant I7: no producer expires during the first
//! `producer.id.expiration.check.interval.ms` after a start, which gives it time to retry.

use std::sync::Arc;

use chronik_types::{Durability, Instant};

use super::{Gate, PartitionLog, State};

/// A restart can delay a producer's expiry by at most the expiration time divided by this number. The delay arises
/// because recovery treats an append as recent if no snapshot includes it yet.
const DELAY_FRACTION: i64 = 8;

/// The time after a start in which no producer expires.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grace {
    /// There is no grace period, because this process created the log.
    NotNeeded,
    /// The grace period has not begun: the log was recovered, and the server has not applied its settings yet.
    NotBegun,
    Since(Instant),
}

impl Grace {
    pub(super) const fn begin(&mut self, now: Instant) {
        if let Self::NotBegun = self {
            *self = Self::Since(now);
        }
    }
}

impl PartitionLog {
    /// Runs one step of expiry, which holds the lock briefly. Returns whether it was the last step.
    pub(crate) fn expire_producers(self: &Arc<Self>, expiration_ms: u64) -> bool {
        let mut state = self.lock();
        if state.gate != Gate::Open {
            return true;
        }
        let was_large = self.has_large_producer_state(&state);
        if !self.drop_expired_producers(&mut state, expiration_ms) {
            return false;
        }
        // Only `quorum-fsync` logs need a checkpoint to keep the producers' ages accurate across a restart. A
        // `quorum-memory` log writes snapshots only at a roll or at shutdown, and recovery preserves the modification
        // times of that log's files.
        let is_journaled = state.class == Durability::QuorumFsync;
        let (now, expiration) = self.now_and_expiration(self.configured_expiration_ms());
        let oldest = now.saturating_sub(expiration / DELAY_FRACTION);
        let needs_checkpoint = if !is_journaled {
            false
        } else if !state.producers.is_empty() {
            // Request a new snapshot if the last snapshot is old. Recovery replays the journaled appends that came
            // after the snapshot, and their producers then appear to have written recently.
            state.snapshots.require_if_older(oldest)
        } else if was_large {
            // Request an empty snapshot, or every start would load the expired producers again.
            state.require_empty_snapshot();
            true
        } else {
            false
        };
        if needs_checkpoint {
            self.list_dirty(&mut state);
            self.shared.housekeeper.request_checkpoint();
        }
        true
    }

    /// Whether the log has so many producers that they may expire early.
    pub(crate) fn has_many_producers(&self) -> bool {
        self.has_large_producer_state(&self.lock())
    }

    /// Removes expired producers. Returns whether every producer was checked.
    pub(super) fn drop_expired_producers(&self, state: &mut State, expiration_ms: u64) -> bool {
        let (now, expiration) = self.now_and_expiration(expiration_ms);
        let is_in_grace = match state.grace {
            Grace::NotNeeded => false,
            Grace::NotBegun => true,
            Grace::Since(since) => {
                self.shared.env.clock.now().since(since) < self.shared.options.producer_grace
            }
        };
        if is_in_grace {
            return true;
        }
        let is_complete = state.producers.expire(now.saturating_sub(expiration));
        state.charge_producers();
        is_complete
    }

    pub(super) fn configured_expiration_ms(&self) -> u64 {
        self.shared.maintenance().producer_expiration_ms
    }

    /// Returns the current time and the expiration, both in ms. While the clock is not trusted, the time is 0, so
    /// nothing expires.
    fn now_and_expiration(&self, expiration_ms: u64) -> (i64, i64) {
        let expiration = i64::try_from(expiration_ms);
        let now = self.shared.env.clock.trusted_wall().unwrap_or_default();
        (now.as_millis(), expiration.unwrap_or(i64::MAX))
    }
}
