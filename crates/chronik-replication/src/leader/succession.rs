//! A leader whose disk has lost records hands the partition to a follower that still has them.
//!
//! Upholds invariants I1 and I2: the follower takes over only if it also has every record that this leader may have
//! committed. Out of scope: merging the two logs if each has committed records that are missing from the other. In that
//! case the follower keeps its log, and logs an error.

use std::time::Duration;

use chronik_types::{BrokerEpoch, Instant, NodeId, Offset};
use chronik_variants::BrokenVariant;

use super::{Leader, LeaderEffects};
use crate::registration::Brokers;

/// How long appends stay suspended if the follower stops fetching before it has taken over.
const YIELD_WAIT: Duration = Duration::from_secs(1);

/// A follower with records beyond the offset at which the leader's log ends or diverges.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LongerLog {
    /// The follower.
    pub node: NodeId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The offset to which the follower would have to truncate.
    pub diverges_at: Offset,
    /// The follower's high watermark.
    pub high_watermark: Offset,
}

impl Leader {
    /// Returns `Some` if the follower should take over the leadership instead of truncating. Call it again at each of
    /// the follower's fetches. `is_confirmed` says whether another replica's log has matched this log since the node
    /// started.
    pub fn yield_to(
        &mut self,
        now: Instant,
        longer: &LongerLog,
        is_confirmed: bool,
        brokers: Brokers<'_>,
    ) -> Option<LeaderEffects> {
        let LongerLog {
            node,
            broker_epoch,
            diverges_at,
            high_watermark,
        } = *longer;
        let has_all_of_ours = diverges_at >= self.high_watermark.max(self.epoch_start);
        let may_have_committed = !is_confirmed
            && self.elr.contains(&node)
            && diverges_at == self.log.log_end
            && !BrokenVariant::ElectsWithoutLogEnds.is_active();
        let is_replica = self.followers.iter().any(|follower| follower.node == node);
        let must_yield =
            is_replica && has_all_of_ours && (high_watermark > diverges_at || may_have_committed);
        if !must_yield || BrokenVariant::CommittedForgotten.is_active() {
            return None;
        }
        self.yields_until = Some(now + YIELD_WAIT);
        let may_propose = self.pending.is_none()
            && self.backoff_until.is_none_or(|until| until <= now)
            && brokers(node) == Some(broker_epoch);
        Some(LeaderEffects {
            high_watermark: None,
            proposal: may_propose.then(|| self.propose_members(vec![(node, Some(broker_epoch))])),
        })
    }
}
