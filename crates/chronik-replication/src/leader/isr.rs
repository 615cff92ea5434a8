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
//! While the outcome of a proposal is unknown, the high watermark waits for both the old and the proposed members (the
//! maximal ISR). That keeps the high watermark correct whether or not the controller has committed the change (I6).

use std::time::Duration;

use chronik_types::{BrokerEpoch, ErrorCode, Instant, LeaderEpoch, NodeId, PartitionEpoch};
use chronik_variants::BrokenVariant;

use super::replica::Replica;
use super::{Leader, LeaderEffects};
use crate::registration::{Brokers, Registration};

/// The high watermark also waits for a follower outside the ISR if that follower was caught up within this time, so
/// that it can reach the high watermark and join. This is ample, because a healthy follower needs only a round trip and
/// a sync.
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
    /// The proposed members, each with the broker epoch from its fetches. The epoch is `None` for the leader and for
    /// members that have not fetched. If the leader is not in the list, the controller elects one of the members.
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
        // Propose before advancing the high watermark. Otherwise the high watermark could move past a follower that has
        // just reached it, and the follower could not join.
        let proposal = self.propose(now, brokers);
        LeaderEffects {
            high_watermark: self.advance(),
            proposal,
        }
    }

    /// Returns when [`Self::check`] must be called next. Any event can change this deadline. An idle partition usually
    /// has no deadline.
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

    /// Resigns the leadership because this replica is damaged. It proposes an ISR without this replica, so that the
    /// controller elects another member. Does nothing if there is no other member or a proposal is pending, so repeat
    /// the call for as long as this node leads.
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
            // The controller has a newer state of the partition, which may be the proposed one. Keep the proposal
            // pending until that state arrives with the metadata.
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
        // Apply the lag check to joining followers too. A follower that was just removed for lagging is still at the
        // high watermark, because the high watermark waited for it. Without the check, it would rejoin at once.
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

    /// Whether the follower may join the ISR. It must have all committed records, so it must have reached both the high
    /// watermark and the start of this epoch: a new leader's high watermark may still be behind the previous leader's.
    /// It must also have fetched with its current broker epoch. A member of the ELR need not have compacted up to the
    /// removal offset: it may lead anyway, is never rebuilt, and gets no writes to compact while the ISR is too small.
    fn may_join(&self, follower: &Replica, brokers: Brokers<'_>) -> bool {
        let needed = self.high_watermark.max(self.epoch_start);
        follower.position(self.settings.durability) >= Some(needed)
            && follower.is_comparable
            && (follower.cleanup.cleaned >= self.removal || self.counts_on(follower.node))
            && !follower.cleanup.is_rebuilding
            && !follower.is_syncing_backlog(self.settings.durability)
            && follower.broker_epoch.is_some()
            && follower.broker_epoch == brokers(follower.node)
    }
}
