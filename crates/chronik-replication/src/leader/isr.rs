//! Shrinks and expands the ISR, by proposals to the controller (AlterPartition).
//!
//! ```text
//!            a follower reached the high watermark, or lags too long;
//!            this replica is damaged: a proposal without it
//! none ──────────────────────────────────────────────────────────────► sent
//!  ▲  ▲          written: the registration; or a newer one arrives      │ │ │
//!  │  └─────────────────────────────────────────────────────────────────┘ │ │
//!  │             certainly not written, after a pause                     │ │
//!  └──────────────────────────────────────────────────────────────────────┘ │
//!    unknown: the same proposal again, after a pause ◄──────────────────────┘
//! ```
//!
//! While the outcome is unknown, the high watermark waits for both the old and the proposed members (the maximal ISR).
//! It is then correct whether or not the controller has committed the change (I6).

use std::time::Duration;

use chronik_types::{BrokerEpoch, ErrorCode, Instant, LeaderEpoch, NodeId, PartitionEpoch};
use chronik_variants::BrokenVariant;

use super::replica::Replica;
use super::{Leader, LeaderEffects};
use crate::registration::{Brokers, Registration};

/// The high watermark waits for a follower outside the ISR that was caught up this recently. A healthy follower needs
/// only a round trip and a sync.
const JOIN_WAIT: Duration = Duration::from_secs(1);

/// The backoff after a failed proposal.
const RETRY: Duration = Duration::from_millis(200);

/// The ISR that a leader requests with AlterPartition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The members, each with the broker epoch of its fetches; `None` for the leader and for members that have not
    /// fetched. If the leader is not in the list, the controller elects one of the members.
    pub isr: Vec<(NodeId, Option<BrokerEpoch>)>,
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    proposal: IsrProposal,
    /// Whether the proposal must be sent again, because its outcome is unknown.
    is_unsent: bool,
}

impl Leader {
    /// Proposes to remove lagging followers and to add caught-up ones, or repeats a proposal. Call it at
    /// [`Self::next_check`], and when a replica's broker is registered, fenced or unfenced.
    pub fn check(&mut self, now: Instant, brokers: Brokers<'_>) -> LeaderEffects {
        self.yields_until.take_if(|until| *until <= now);
        let durability = self.settings.durability;
        let awaited = |f: &Replica| {
            f.broker_epoch.is_some()
                && f.broker_epoch == brokers(f.node)
                && f.is_within(JOIN_WAIT, now)
                && !f.is_syncing_backlog(durability)
        };
        for at in 0..self.followers.len() {
            let follower = &self.followers[at];
            let is_awaited = !self.may_be_in_sync(follower.node) && awaited(follower);
            self.followers[at].is_awaited = is_awaited;
        }
        // Propose first, so that the high watermark cannot pass a follower that has just reached it.
        let proposal = self.propose(now, brokers);
        LeaderEffects {
            high_watermark: self.advance(),
            proposal,
        }
    }

    /// The deadline of the next [`Self::check`], which every event can change. An idle partition usually has none.
    pub fn next_check(&self) -> Option<Instant> {
        let proposes = self.pending.is_none();
        let expiries = self.followers.iter().filter_map(|f| {
            if f.is_awaited {
                f.expires(JOIN_WAIT)
            } else if proposes && self.isr.contains(&f.node) {
                f.expires(self.settings.lag_max).max(self.backoff_until)
            } else {
                None
            }
        });
        expiries
            .chain(self.backoff_until)
            .chain(self.yields_until)
            .min()
    }

    /// Proposes an ISR without this damaged replica, so that another member is elected. Does nothing while there is no
    /// other member or a proposal is pending, so repeat the call while this node leads.
    pub fn resign(&mut self) -> LeaderEffects {
        let others = self.followers.iter().filter(|f| self.isr.contains(&f.node));
        let isr: Vec<_> = others.map(|f| (f.node, f.broker_epoch)).collect();
        let may_propose = self.pending.is_none() && !isr.is_empty();
        LeaderEffects {
            high_watermark: None,
            proposal: may_propose.then(|| self.propose_members(isr)),
        }
    }

    /// Whether a proposal of [`Self::resign`] is pending or accepted. An accepted one ends this leader epoch.
    pub fn has_resigned(&self) -> bool {
        let mut proposals = self.pending.iter().map(|pending| &pending.proposal);
        proposals.any(|proposal| proposal.isr.iter().all(|(node, _)| *node != self.node))
    }

    /// Handles the AlterPartition response. Pass REQUEST_TIMED_OUT if there was none. The caller may send the next
    /// attempt only once the previous one can no longer take effect.
    pub fn on_response(
        &mut self,
        now: Instant,
        proposal: &IsrProposal,
        response: Result<&Registration, ErrorCode>,
        brokers: Brokers<'_>,
    ) -> LeaderEffects {
        let code = match response {
            Ok(registration) => return self.on_registration(now, registration, brokers),
            Err(code) => code,
        };
        let Some(pending) = self.pending.as_mut().filter(|p| p.proposal == *proposal) else {
            return LeaderEffects::default();
        };
        match code {
            // The controller has rejected the proposal in this partition epoch, so it will never be committed.
            ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                self.pending = None;
                self.backoff_until = Some(now + RETRY);
            }
            // The controller has a newer registration, perhaps the proposed one. It arrives with the metadata.
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::InvalidUpdateVersion
            | ErrorCode::InvalidRequest
            | ErrorCode::NewLeaderElected
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition => {}
            _ => {
                pending.is_unsent = true;
                self.backoff_until = Some(now + RETRY);
            }
        }
        self.check(now, brokers)
    }

    /// Whether the controller may have `node` in the ISR, as far as this leader can know.
    pub(super) fn may_be_in_sync(&self, node: NodeId) -> bool {
        let proposed = self.pending.iter().flat_map(|p| &p.proposal.isr);
        self.isr.contains(&node) || proposed.into_iter().any(|(member, _)| *member == node)
    }

    fn propose(&mut self, now: Instant, brokers: Brokers<'_>) -> Option<IsrProposal> {
        if self.backoff_until.is_some_and(|until| now < until) {
            return None;
        }
        self.backoff_until = None;
        if let Some(pending) = &mut self.pending {
            let again = std::mem::take(&mut pending.is_unsent);
            return again.then(|| pending.proposal.clone());
        }
        // A joining follower must pass the lag check too. A follower that was just removed for its lag is still at the
        // high watermark, because the high watermark waited for it, and would otherwise rejoin at once.
        let belongs = |f: &&Replica| {
            f.is_within(self.settings.lag_max, now)
                && (self.isr.contains(&f.node) || self.may_join(f, brokers))
        };
        let joins_early = |f: &Replica| {
            BrokenVariant::IsrExpandsEarly.is_active()
                && f.is_within(self.settings.lag_max, now)
                && f.broker_epoch.is_some()
                && f.broker_epoch == brokers(f.node)
        };
        let members = self
            .followers
            .iter()
            .filter(|f| belongs(f) || joins_early(f));
        let isr: Vec<_> = std::iter::once((self.node, None))
            .chain(members.map(|f| (f.node, f.broker_epoch)))
            .collect();
        let is_same = isr.len() == self.isr.len() && isr.iter().all(|m| self.isr.contains(&m.0));
        (!is_same).then(|| self.propose_members(isr))
    }

    pub(super) fn propose_members(
        &mut self,
        isr: Vec<(NodeId, Option<BrokerEpoch>)>,
    ) -> IsrProposal {
        let proposal = IsrProposal {
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            isr,
        };
        self.pending = Some(Pending {
            proposal: proposal.clone(),
            is_unsent: false,
        });
        proposal
    }

    /// Whether the follower may join the ISR. It must have all committed records, even if this leader's high watermark
    /// is still behind the previous leader's, and must have fetched with its current broker epoch.
    fn may_join(&self, follower: &Replica, brokers: Brokers<'_>) -> bool {
        let needed = self.high_watermark.max(self.epoch_start);
        follower.position(self.settings.durability) >= Some(needed)
            && follower.is_comparable
            && follower.cleanup.cleaned >= self.removal
            && !follower.cleanup.is_rebuilding
            && !follower.is_syncing_backlog(self.settings.durability)
            && follower.broker_epoch.is_some()
            && follower.broker_epoch == brokers(follower.node)
    }
}
