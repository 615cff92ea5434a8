//! A group of the consumer protocol (KIP-848): the coordinator assigns, and members reconcile one by one.
//!
//! Upholds invariant I10: a member gets a partition only when no other member has it or is still revoking it. Share
//! groups use the same code, with their own assignor and records. Their members share partitions, so they adopt their
//! target assignment immediately. Out of scope: matching regular expressions, which the server does with the member's
//! ACLs.
//!
//! A heartbeat passes through these modules: `heartbeat` updates the member in a draft of the group's state, and
//! `draft` decides whether a new group epoch is needed. `target` runs the assignor, and `reconcile` moves the member
//! one step towards its target assignment. The members of share groups take the same path (decision 0035).

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::group_event::{DID_NOT, REBALANCE_TIMEOUT, TIMED_OUT};
use chronik_types::{GroupProtocol, Instant};

use self::member::{Current, Member};
use self::state::{Index, Matches, State};
use crate::assignor::{Partition, Partitions};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::{AppendFailed, Ticket};
use crate::group::events::Events;
use crate::group::reply::Reply;
use crate::group::request::CommitTopic;
use crate::group::shared::Shared;
use crate::membership::{self, GroupType, Membership};

mod classic_members;
mod draft;
mod heartbeat;
pub(crate) mod member;
mod migration;
mod reconcile;
mod record;
mod request;
mod state;
mod target;
mod view;

pub(crate) use record::read as read_record;
pub use request::{ConsumerHeartbeat, PatternMatch};
pub(crate) use state::Change;

pub(crate) type ConsumerGroup = Membership<Consumers>;
pub(crate) type Outcome = membership::Outcome<ConsumerOutcome>;

/// The state of a consumer or share group that is not stored in its records.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    /// The metadata version at which the stored hash of the subscribed topics was last verified.
    topics_checked: Option<u64>,
    /// For stored regular expressions: when each was last matched, and with which metadata version.
    matched: BTreeMap<Str, (Instant, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerOutcome {
    pub(crate) response: Option<(Ticket, Reply)>,
    /// Whether the records change the group's protocol.
    pub(crate) is_conversion: bool,
    topics_checked: Option<u64>,
    /// The regular expression that was matched against the topics, with the metadata version used for the match.
    matched: Option<(Str, u64)>,
}

impl GroupType for Consumers {
    type Member = Member;
    type Unit = Partition;
    type Grant = i32;
    type Target = Partitions;
    /// The hash of the ids and partition counts of the subscribed topics.
    type Inputs = i64;
    /// A regular expression.
    type ExtraKey = Str;
    type Extra = Matches;
    type Index = Index;
    type Outcome = ConsumerOutcome;

    const UNITS: &'static str = "partitions";
    const NO_TARGET: &'static Partitions = &Partitions::new();
    const IS_EXTRA_DELETED_LAST: bool = false;

    fn instance(member: &Member) -> Option<&Str> {
        member.instance.as_ref()
    }

    fn rebalance_timeout(member: &Member) -> Duration {
        member.rebalance_timeout
    }

    fn classic_session(member: &Member) -> Option<Duration> {
        Some(member.classic.as_ref()?.session_timeout)
    }

    fn weight(change: &Change) -> usize {
        match change {
            Change::Member(id, Some(member)) => id.len() + member.weight(),
            Change::Current(id, Some(current)) => 512 + id.len() + 96 * current.held().count(),
            Change::Target(id, Some(target)) => 384 + id.len() + 40 * target.len(),
            Change::Extra(pattern, Some(_)) => pattern.len(),
            _ => 0,
        }
    }

    fn reindex(state: &mut State, old: &Change) {
        state.reindex(old);
    }

    fn consumed_since(
        _: &State,
        current: &Current,
        topic: &CommitTopic,
        index: i32,
    ) -> Option<i32> {
        let topic = topic.topic_id?;
        current.held_since(&Partition { topic, index })
    }

    fn forget(&mut self, _: &mut Shared, change: &Change) {
        if let Change::Extra(pattern, None) = change {
            self.matched.remove(pattern);
        }
    }

    fn schedule(group: &ConsumerGroup, shared: &mut Shared, now: Now) {
        group.schedule_downgrade(shared, now);
    }

    fn check_invariants(&self, state: &State) {
        let mut matched = self.matched.keys();
        assert!(matched.all(|pattern| state.patterns().contains_key(pattern)));
    }
}

impl ConsumerGroup {
    pub(crate) fn new(id: &Str, events: Events) -> Self {
        Self::with_format(id, GroupProtocol::Consumer, record::write, events)
    }

    pub(crate) fn timer_is_due(
        &mut self,
        shared: &mut Shared,
        now: Now,
        kind: Kind,
    ) -> Option<Outcome> {
        let (id, reason) = match &kind {
            Kind::Session(id) => (id, TIMED_OUT.to_owned()),
            Kind::Rebalance(id) if self.state.is_classic(id) => (
                id,
                format!("{DID_NOT} rejoin within the {REBALANCE_TIMEOUT}"),
            ),
            Kind::Rebalance(id) => (
                id,
                format!("{DID_NOT} revoke its partitions within the {REBALANCE_TIMEOUT}"),
            ),
            Kind::Downgrade => return self.downgrade(shared, now),
            Kind::Join | Kind::Sync | Kind::Pending(_) | Kind::Assign | Kind::Expiry => {
                return None;
            }
        };
        let (_, mut outcome) = self.draft(shared, now, |draft| {
            draft.remove_member(id, &reason);
            draft.advance_epoch();
            Ok(())
        });
        outcome.retry = Some(kind);
        Some(outcome)
    }

    /// Completes a decision after its append has succeeded or failed.
    pub(crate) fn finish(
        &mut self,
        shared: &mut Shared,
        now: Now,
        mut outcome: Outcome,
        appended: Result<(), AppendFailed>,
    ) {
        match appended {
            Ok(()) if outcome.extra.is_conversion => self.start_timers(shared, now),
            // A group that is too large to convert stays a consumer group, and keeps serving its classic members.
            Err(AppendFailed::TooLarge) if outcome.extra.is_conversion => outcome.retry = None,
            Ok(()) | Err(_) => {}
        }
        self.conclude(shared, now, &outcome, appended.is_ok());
        if appended.is_err() {
            return;
        }
        let soft = &mut self.soft;
        soft.topics_checked = outcome.extra.topics_checked.or(soft.topics_checked);
        if let Some((pattern, version)) = outcome.extra.matched
            && let Some((pattern, _)) = self.state.patterns().get_key_value(&pattern)
        {
            soft.matched.insert(pattern.clone(), (now.instant, version));
        }
        if outcome.has_records {
            shared.schedule_retention_check(&self.id, now);
            self.schedule_downgrade(shared, now);
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.is_subscribed_to(topic)
    }

    /// The memory used by the group's members, assignments and subscriptions, in bytes.
    pub(crate) const fn weight(&self) -> usize {
        self.state.bytes
    }
}
