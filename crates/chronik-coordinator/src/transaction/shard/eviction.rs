//! Evicts the idle transactional ids of one shard before they expire. Out of scope: choosing the ids, which is in
//! `transaction/eviction`.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::Timestamp;

use super::timers::{EXPIRY_BYTES_MAX, EXPIRY_IDS_MAX};
use super::{FollowUp, TransactionShard};
use crate::clock::Now;
use crate::decision::{After, Ticket};
use crate::transaction::eviction::{EvictionPlan, Holdings};
use crate::transaction::metadata::{TransactionMetadata, elapsed};
use crate::transaction::request::Reply;

/// The minimum idle time before an id may be evicted. If `transaction.max.timeout.ms` is longer, it applies instead.
/// Recently used ids must be kept because a restarted Flink job commits the transactions of its last checkpoint again.
const IDLE_MIN: Duration = Duration::from_secs(3600);

impl TransactionShard {
    /// The memory of this shard by owner, with the ids that may be evicted at `now`.
    pub fn holdings(&self, now: Timestamp) -> Holdings {
        let mut holdings = Holdings::default();
        for (id, metadata) in &self.entries {
            let idle_since = self
                .may_evict(now, id, metadata)
                .then_some(metadata.updated);
            holdings.add(metadata.owner, metadata.memory_bytes(id), idle_since);
        }
        holdings
    }

    pub(super) fn evict(&self, now: Now, plan: &EvictionPlan, ticket: Ticket) -> FollowUp {
        let chosen = self.entries.iter().filter(|(id, metadata)| {
            plan.includes(metadata.owner, metadata.updated)
                && self.may_evict(now.wall, id, metadata)
        });
        let mut changes = Vec::new();
        let mut bytes = 0;
        for (id, _) in chosen.take(EXPIRY_IDS_MAX) {
            changes.push((id.clone(), None));
            bytes += id.len();
            if bytes >= EXPIRY_BYTES_MAX {
                break;
            }
        }
        let reply = Reply::Evicted(changes.len());
        FollowUp {
            changes,
            ..FollowUp::answering(ticket, reply, After::Now)
        }
    }

    fn may_evict(&self, now: Timestamp, id: &Str, metadata: &TransactionMetadata) -> bool {
        !metadata.state.is_open()
            && elapsed(metadata.updated, now) > IDLE_MIN.max(self.settings.timeout_max)
            && !self.waiting.contains_key(id)
    }
}
