//! A group of the consumer protocol (KIP-848): the coordinator assigns, and members reconcile one by one.
//!
//! ```text
//!        a member joins               the target is computed          all members have their target
//! Empty ───────────────► Assigning ─────────────────────► Reconciling ─────────────────────► Stable
//!   ▲                      ▲   │                               │                               │
//!   └── the last leaves ───┼───┘                               │                               │
//!                          └── members, subscriptions or subscribed topics change ◄────────────┘
//! ```
//!
//! Keeps I10: a member gets a partition only when no other member has it or is still revoking it.
//! Everything but timers is stored ([`state`]). A request works on a [`draft`], which is rolled back;
//! the state changes when the appended records are replayed (I9).
//! The members of a share group run on the same code, with their own assignor and records. They share
//! partitions, so they take their target at once.
//! Absent: regular expressions, which the shell matches with the member's ACLs.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::{EncodeError, Str};
use chronik_types::{GroupProtocol, Instant, Timestamp};

use self::state::State;
use crate::clock::Now;
use crate::deadlines::{Kind, Timer};
use crate::decision::{AppendFailed, Ticket};
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::reply::Reply;
use crate::group::shared::Shared;
use crate::group::view::GroupState;

mod classic_members;
mod commit;
mod draft;
mod heartbeat;
mod member;
mod migration;
mod reconcile;
mod record;
mod request;
mod share_record;
mod state;
mod target;
mod view;

pub(crate) use record::read as read_record;
pub use request::{ConsumerHeartbeat, PatternMatch};
pub(crate) use share_record::read as read_share_record;
pub(crate) use state::Change;

/// The wait after the records of a timer could not be appended.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    id: Str,
    /// That of consumer groups or of share groups.
    protocol: GroupProtocol,
    state: State,
    /// The version of the metadata that the stored hash of the subscribed topics is known to match.
    topics_checked: Option<u64>,
    /// For stored regular expressions: when each was last matched, and with which metadata version.
    matched: BTreeMap<Str, (Instant, u64)>,
    /// Whether its events tell of a rebalance that has not ended.
    is_rebalancing: bool,
    pub(crate) events: Events,
}

/// What follows once the records of a request or timer are appended.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) group: Str,
    pub(crate) response: Option<(Ticket, Reply)>,
    /// Whether the records change the group's protocol.
    pub(crate) is_conversion: bool,
    pub(crate) has_records: bool,
    pub(crate) events: Vec<String>,
    /// The member whose session starts again.
    member: Option<Str>,
    rebalance_timer: RebalanceTimer,
    is_rebalancing: Option<bool>,
    topics_checked: Option<u64>,
    /// A regular expression that was matched, with the metadata version.
    matched: Option<(Str, u64)>,
    /// The timer to arm again if the append fails.
    retry: Option<Kind>,
}

/// What happens to the member's [`Kind::Rebalance`] timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum RebalanceTimer {
    #[default]
    Keep,
    Restart,
    Stop,
}

impl ConsumerGroup {
    pub(crate) fn new(id: &Str, protocol: GroupProtocol, events: Events) -> Self {
        Self {
            id: id.clone(),
            protocol,
            state: State::default(),
            topics_checked: None,
            matched: BTreeMap::new(),
            is_rebalancing: false,
            events,
        }
    }

    /// Applies a record of the log.
    pub(crate) fn replay(&mut self, sh: &mut Shared, change: Change) {
        match &change {
            Change::Member(id, None) => {
                sh.disarm(&self.id, Kind::Session(id.clone()));
                sh.disarm(&self.id, Kind::Rebalance(id.clone()));
            }
            Change::Pattern(pattern, None) => {
                self.matched.remove(pattern);
            }
            _ => {}
        }
        let before = self.state.bytes();
        self.state.apply(change);
        sh.hold(before, self.state.bytes());
    }

    /// Drops all members, with their memory and timers.
    pub(crate) fn clear(&mut self, sh: &mut Shared) {
        for tombstone in self.state.tombstones() {
            self.replay(sh, tombstone);
        }
    }

    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        let tombstones = self.state.tombstones().into_iter();
        tombstones
            .map(|it| encode(self.protocol, &self.id, &it))
            .collect()
    }

    /// Gives every member a whole session, after a load or a conversion.
    pub(crate) fn start_timers(&self, sh: &mut Shared, now: Now) {
        // A log with a corrupt range may have an assignment without its member. It times out too.
        for id in self.state.member_ids() {
            self.restart_session(sh, now, id);
            let is_classic = self.state.is_classic(id);
            if !is_classic && !self.state.current(id).revoking.is_empty() {
                self.start_rebalance_timer(sh, now, id);
            }
        }
        self.schedule_downgrade(sh, now);
    }

    fn restart_session(&self, sh: &mut Shared, now: Now, id: &Str) {
        let classic = self.state.members.get(id).and_then(|m| m.classic.as_ref());
        let timeout = match classic {
            Some(classic) => classic.session_timeout,
            None => sh.cluster.timing(self.protocol, &self.id).session_timeout,
        };
        sh.rearm(&self.id, Kind::Session(id.clone()), now.instant + timeout);
    }

    /// A timer that already runs is not postponed.
    fn start_rebalance_timer(&self, sh: &mut Shared, now: Now, id: &Str) {
        if let Some((id, member)) = self.state.members.get_key_value(id) {
            let ends = now.instant + member.rebalance_timeout;
            sh.arm(&self.id, Kind::Rebalance(id.clone()), ends);
        }
    }

    pub(crate) fn timer_is_due(
        &mut self,
        sh: &mut Shared,
        now: Now,
        kind: Kind,
    ) -> Option<Outcome> {
        let (id, reason) = match &kind {
            Kind::Session(id) => (id, "timed out"),
            Kind::Rebalance(id) if self.state.is_classic(id) => {
                (id, "did not rejoin within the rebalance timeout")
            }
            Kind::Rebalance(id) => (
                id,
                "did not revoke its partitions within the rebalance timeout",
            ),
            Kind::Downgrade => return self.downgrade(sh, now),
            Kind::Join | Kind::Sync | Kind::Pending(_) | Kind::Assign | Kind::Expiry => {
                return None;
            }
        };
        let (_, mut outcome) = self.draft(sh, now, |draft| {
            draft.remove_member(id, reason);
            draft.advance_epoch();
            Ok(())
        });
        outcome.retry = Some(kind);
        Some(outcome)
    }

    /// Sets the timers and logs the events of a decision whose records were appended, or were not.
    pub(crate) fn finish(
        &mut self,
        sh: &mut Shared,
        now: Now,
        outcome: Outcome,
        appended: Result<(), AppendFailed>,
    ) {
        let member = outcome.member.as_ref();
        let member = member.and_then(|id| self.state.members.get_key_value(id));
        let member = member.map(|(id, _)| id.clone());
        if let Some(id) = &member {
            self.restart_session(sh, now, id);
        }
        if let Err(failed) = appended {
            // A group that is too large to convert serves its classic members as it is.
            let is_final = outcome.is_conversion && failed == AppendFailed::TooLarge;
            if let Some(kind) = outcome.retry.filter(|_| !is_final) {
                sh.arm(&self.id, kind, now.instant + RETRY);
            }
            return;
        }
        if outcome.is_conversion {
            self.start_timers(sh, now);
        }
        if let Some(id) = &member {
            if outcome.rebalance_timer != RebalanceTimer::Keep {
                sh.disarm(&self.id, Kind::Rebalance(id.clone()));
            }
            if outcome.rebalance_timer == RebalanceTimer::Restart {
                self.start_rebalance_timer(sh, now, id);
            }
        }
        self.topics_checked = outcome.topics_checked.or(self.topics_checked);
        self.is_rebalancing = outcome.is_rebalancing.unwrap_or(self.is_rebalancing);
        if let Some((pattern, version)) = outcome.matched
            && let Some((pattern, _)) = self.state.patterns.get_key_value(&pattern)
        {
            self.matched.insert(pattern.clone(), (now.instant, version));
        }
        for event in outcome.events {
            self.events.push(sh, now, self.state.epoch(), event);
        }
        if outcome.has_records {
            sh.schedule_retention_check(&self.id, now);
            self.schedule_downgrade(sh, now);
        }
    }

    pub(crate) fn is_stored(&self) -> bool {
        !self.state.is_empty()
    }

    pub(crate) fn members(&self) -> usize {
        self.state.members.len()
    }

    pub(crate) fn state(&self) -> GroupState {
        match self.state.group_state() {
            // Its members never wait for each other.
            _ if self.protocol == GroupProtocol::Share && self.members() > 0 => GroupState::Stable,
            state => state,
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.is_subscribed_to(topic)
    }

    /// When the last member left, if the group has none.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        let target = self.state.target_epoch.filter(|_| self.members() == 0);
        target.map(|target| target.at)
    }

    /// The bytes that its members, assignments and subscriptions hold.
    pub(crate) fn weight(&self) -> usize {
        self.state.bytes()
    }

    /// Panics if an invariant does not hold. Returns [`Self::weight`].
    pub(crate) fn check_invariants(&self, sh: &Shared) -> usize {
        self.state.check_invariants();
        for id in self.state.members.keys() {
            let session = Timer {
                group: self.id.clone(),
                kind: Kind::Session(id.clone()),
            };
            let has_session = sh.deadlines.is_armed(&session);
            assert!(has_session, "{}: {id} has no session", self.id);
        }
        let mut matched = self.matched.keys();
        assert!(matched.all(|pattern| self.state.patterns.contains_key(pattern)));
        self.weight()
    }
}

fn encode(protocol: GroupProtocol, group: &Str, change: &Change) -> Result<Record, EncodeError> {
    match protocol == GroupProtocol::Share {
        true => share_record::write(group, change),
        false => record::write(group, change),
    }
}
