//! The timers of a shard, which abort transactions that time out and remove idle ids.

use std::ops::Bound;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_variants::BrokenVariant;

use super::{FollowUp, TransactionShard};
use crate::clock::Now;
use crate::decision::Decision;
use crate::transaction::metadata::elapsed;
use crate::transaction::request::EndCause;
use crate::transaction::transitions;

/// The longest delay before the first check for expired ids after loading. Without this limit, the check might never
/// run if the coordinator moved more often than the check interval.
const FIRST_EXPIRY_CHECK: Duration = Duration::from_secs(60);
/// The maximum number of ids that one step of the expiry check reads.
pub(super) const EXPIRY_IDS_MAX: usize = 1024;
/// A batch of tombstones ends once its ids reach this many bytes.
pub(super) const EXPIRY_BYTES_MAX: usize = 64 << 10;

/// A deadline of the shard.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// The timeout of an ongoing transaction.
    Timeout(Str),
    /// The next attempt to append the record that completes a transaction.
    Complete(Str),
    /// The first waiting request of an id can be decided, or has waited too long.
    Resume(Str),
    /// The next step of the check for expired ids.
    Expiry,
}

impl TransactionShard {
    pub(super) fn fire(&mut self, now: Now, timer: Timer) -> Decision<FollowUp> {
        match timer {
            Timer::Timeout(id) => self.time_out(now, id).into_decision(),
            Timer::Complete(id) => self.complete(now, id).into_decision(),
            Timer::Resume(id) => self.resume(now, &id),
            Timer::Expiry => self.expire_ids(now).into_decision(),
        }
    }

    pub(super) fn arm_first_expiry_check(&mut self, now: Now) {
        let interval = self.settings.id_expiration_check_interval;
        let delay = FIRST_EXPIRY_CHECK.min(interval).max(now.grace(interval));
        self.deadlines.arm(Timer::Expiry, now.instant + delay);
    }

    fn time_out(&self, now: Now, id: Str) -> FollowUp {
        if BrokenVariant::NoTransactionTimeout.is_active() {
            return FollowUp::default();
        }
        let current = &self.entries[&id];
        let metadata = transitions::abort(current, Some(current.producer), now.wall);
        let retry_at = now.instant + self.settings.abort_retry_interval;
        FollowUp {
            changes: vec![(id.clone(), Some(metadata))],
            cause: Some(EndCause::TimedOut),
            retry: Some((Timer::Timeout(id), retry_at)),
            ..FollowUp::default()
        }
    }

    /// Runs one step of the check for expired ids. If the tombstones cannot be appended, the next check writes them
    /// again.
    fn expire_ids(&mut self, now: Now) -> FollowUp {
        let start = self.expiry_cursor.take();
        let start = start.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.entries.range::<Str, _>((start, Bound::Unbounded));
        let mut changes = Vec::new();
        let mut bytes = 0;
        for (index, (id, metadata)) in entries.enumerate() {
            let idle = elapsed(metadata.updated, now.wall);
            let is_expired = idle >= self.settings.id_expiration && !now.is_expiry_suspended;
            if is_expired && !metadata.state.is_open() {
                changes.push((id.clone(), None));
                bytes += id.len();
            }
            if index + 1 == EXPIRY_IDS_MAX || bytes >= EXPIRY_BYTES_MAX {
                self.expiry_cursor = Some(id.clone());
                break;
            }
        }
        let delay = match self.expiry_cursor {
            Some(_) => Duration::ZERO,
            None => self.settings.id_expiration_check_interval,
        };
        self.deadlines.arm(Timer::Expiry, now.instant + delay);
        FollowUp {
            changes,
            ..FollowUp::default()
        }
    }
}
