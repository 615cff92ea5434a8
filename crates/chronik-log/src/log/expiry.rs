//! Expires the producers that have not written for `producer.id.expiration.ms`.
//!
//! The time of a producer's last write survives a restart in the snapshot, and the time during which
//! the node was down counts. Keeps I7: a producer gets time to retry after a start, whatever the
//! snapshot says, and nothing expires before the server has applied its settings.

use std::sync::Arc;
use std::time::Duration;

use chronik_types::Durability;

use super::{Gate, PartitionLog, State};

/// The fraction of the expiration by which a restart may delay an expiry, for each of two reasons: the
/// grace after the start, and appends that no snapshot has yet.
const DELAY_FRACTION: i64 = 8;
/// The default of `delivery.timeout.ms`, after which a producer stops retrying.
const GRACE_MS_MAX: i64 = 120_000;

impl PartitionLog {
    /// Expires producers, and returns whether a checkpoint is needed to store the result.
    pub(crate) fn expire_producers(self: &Arc<Self>) -> bool {
        let mut state = self.lock();
        if state.gate != Gate::Open {
            return false;
        }
        let was_large = self.has_large_producer_state(&state);
        self.drop_expired_producers(&mut state);
        if state.class != Durability::QuorumFsync {
            // Only its rolls and a stop write snapshots, and recovery keeps the times of its files.
            return false;
        }
        let (now, expiration) = self.now_and_expiration();
        let oldest = now.saturating_sub(expiration / DELAY_FRACTION);
        let needs_checkpoint = match state.producers.is_empty() {
            // Every start would load the expired producers again.
            true if was_large => {
                state.require_empty_snapshot();
                true
            }
            true => false,
            // Recovery writes journaled appends again, which makes them look new.
            false => state.snapshots.require_if_older(oldest),
        };
        if needs_checkpoint {
            self.list_dirty(&mut state);
        }
        needs_checkpoint
    }

    pub(super) fn drop_expired_producers(&self, state: &mut State) {
        let (now, expiration) = self.now_and_expiration();
        let grace = (expiration / DELAY_FRACTION).min(GRACE_MS_MAX);
        let grace = Duration::from_millis(grace.unsigned_abs());
        let since = state.configured_at;
        if since.is_some_and(|since| self.shared.env.clock.now().since(since) >= grace) {
            state.producers.expire(now.saturating_sub(expiration));
        }
    }

    /// Both in ms. While the clock is not trusted the time is 0, at which nothing is old.
    fn now_and_expiration(&self) -> (i64, i64) {
        let expiration = i64::try_from(self.shared.upkeep().producer_expiration_ms);
        let now = self.shared.env.clock.trusted_wall().unwrap_or_default();
        (now.as_millis(), expiration.unwrap_or(i64::MAX))
    }
}
