//! Who should be in sync, and the proposal that says so to the controller.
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
//! While the outcome is unknown, both the old and the proposed members count for the high watermark
//! (the maximal ISR), so that it is right whichever of them the controller has (I6).

use std::time::Duration;

use chronik_types::{BrokerEpoch, ErrorCode, Instant, LeaderEpoch, NodeId, PartitionEpoch};
use chronik_variants::BrokenVariant;

use super::replica::Replica;
use super::{Leader, LeaderEffects};
use crate::registration::{Brokers, Registration};

/// How long the high watermark waits for a follower outside the ISR that has stopped to follow
/// closely. A live one needs a round trip and a sync.
const JOIN_WAIT: Duration = Duration::from_secs(1);

/// The pause before a proposal that came to nothing is made again.
const RETRY: Duration = Duration::from_millis(200);

/// An ISR that the controller is to write (AlterPartition).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The state it was computed on.
    pub partition_epoch: PartitionEpoch,
    /// The members, with the incarnation that fetched; `None` for the leader itself and for members
    /// that have not fetched yet. Without the leader, one of them is to lead.
    pub isr: Vec<(NodeId, Option<BrokerEpoch>)>,
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    proposal: IsrProposal,
    /// Its outcome is unknown, and it is to be sent again.
    is_unsent: bool,
}

impl Leader {
    /// Looks at time and brokers: who lags, who may join, what is to be sent again. Call it at
    /// [`Self::next_check`], and when a broker that holds a replica was registered, fenced or
    /// unfenced.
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
        // Before the high watermark moves on: who has reached it must not lose it again.
        let proposal = self.propose(now, brokers);
        LeaderEffects {
            high_watermark: self.advance(),
            proposal,
        }
    }

    /// When to call [`Self::check`] at the latest; ask again after every event. `None` as long as
    /// only events can change anything, which is the rule for an idle partition.
    pub fn next_check(&self) -> Option<Instant> {
        let proposes = self.pending.is_none();
        let expiries = self.followers.iter().filter_map(|f| {
            if f.is_awaited {
                f.expires(JOIN_WAIT)
            } else if proposes && self.isr.contains(&f.node) {
                f.expires(self.settings.lag_max).max(self.quiet_until)
            } else {
                None
            }
        });
        expiries
            .chain(self.quiet_until)
            .chain(self.yields_until)
            .min()
    }

    /// This replica is damaged: proposes an ISR without it, so that another member leads. Nothing is
    /// proposed while there is no other member, or while another proposal is on its way: as long as
    /// this node leads, ask again.
    pub fn resign(&mut self) -> LeaderEffects {
        let others = self.followers.iter().filter(|f| self.isr.contains(&f.node));
        let isr: Vec<_> = others.map(|f| (f.node, f.broker_epoch)).collect();
        let may_propose = self.pending.is_none() && !isr.is_empty();
        LeaderEffects {
            high_watermark: None,
            proposal: may_propose.then(|| self.propose_members(isr)),
        }
    }

    /// Whether a proposal of [`Self::resign`] is on its way, or was accepted: then another node's epoch
    /// begins, and this leader is given up.
    pub fn has_resigned(&self) -> bool {
        let mut proposals = self.pending.iter().map(|pending| &pending.proposal);
        proposals.any(|proposal| proposal.isr.iter().all(|(node, _)| *node != self.node))
    }

    /// The outcome of a proposal: the registration that the controller answered, or its error code.
    /// No answer, for whatever reason, is an outcome too: say REQUEST_TIMED_OUT. The next attempt
    /// may leave only when the one before can no longer reach the controller.
    pub fn on_answer(
        &mut self,
        now: Instant,
        proposal: &IsrProposal,
        answer: Result<&Registration, ErrorCode>,
        brokers: Brokers<'_>,
    ) -> LeaderEffects {
        let code = match answer {
            Ok(registration) => return self.on_registration(now, registration, brokers),
            Err(code) => code,
        };
        let Some(pending) = self.pending.as_mut().filter(|p| p.proposal == *proposal) else {
            return LeaderEffects::default();
        };
        match code {
            // The controller has this very state and refuses: nothing was written, nor will be.
            ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                self.pending = None;
                self.quiet_until = Some(now + RETRY);
            }
            // There is a newer state, perhaps the proposed one: the metadata will bring it.
            ErrorCode::FencedLeaderEpoch
            | ErrorCode::InvalidUpdateVersion
            | ErrorCode::InvalidRequest
            | ErrorCode::NewLeaderElected
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition => {}
            _ => {
                pending.is_unsent = true;
                self.quiet_until = Some(now + RETRY);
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
        if self.quiet_until.is_some_and(|until| now < until) {
            return None;
        }
        self.quiet_until = None;
        if let Some(pending) = &mut self.pending {
            let again = std::mem::take(&mut pending.is_unsent);
            return again.then(|| pending.proposal.clone());
        }
        // Who is to join must not lag either: the high watermark has waited for a member that is
        // taken out, which therefore holds everything below it at that moment.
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

    /// It holds everything committed, also if this leader's high watermark is still behind the true
    /// one, and its data is that of the broker which the metadata knows.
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
