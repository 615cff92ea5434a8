//! The members of a group in which the coordinator computes the assignment: a consumer, share or Streams group.
//!
//! ```text
//!        a member joins               the target is computed          all members have their target
//! Empty ───────────────► Assigning ─────────────────────► Reconciling ─────────────────────► Stable
//!   ▲                      ▲   │                               │                               │
//!   └── the last leaves ───┼───┘                               │                               │
//!                          └── members, subscriptions or subscribed topics change ◄────────────┘
//! ```
//!
//! Everything except timers is stored in the log ([`state`]). A request makes its changes on a [`draft`], which
//! collects the records and is then rolled back. The real state changes only when the appended records are replayed
//! (I9). Each [`GroupType`] supplies its own requests, assignor and record formats.

mod commit;
pub(crate) mod current;
pub(crate) mod draft;
pub(crate) mod state;

use std::fmt::Debug;
use std::time::Duration;

use chronik_protocol::{EncodeError, Str};
use chronik_types::{GroupProtocol, Timestamp};

use self::current::{CurrentOf, Grant};
use self::state::{Change, State};
use crate::clock::Now;
use crate::deadlines::{Kind, Timer};
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::request::CommitTopic;
use crate::group::shared::Shared;
use crate::group::view::GroupState;

/// The backoff before a timer fires again after its records could not be appended.
pub(crate) const RETRY: Duration = Duration::from_secs(1);

/// The behaviour that differs between group types. A value of the implementing type holds the group's state that is not
/// stored in records.
pub(crate) trait GroupType: Debug + Default + Sized + 'static {
    /// A member's subscription and settings.
    type Member: Clone + Debug;
    /// What is assigned: a partition or a task.
    type Unit: Clone + Ord + Debug;
    type Grant: Grant;
    type Target: Clone + Debug;
    /// The inputs of the assignment other than the members, such as a hash of the subscribed topics. A change starts a
    /// new group epoch.
    type Inputs: Copy + PartialEq + Debug;
    /// The key (`ExtraKey`) and the value (`Extra`) of the additional kind of record that is specific to this group
    /// type.
    type ExtraKey: Clone + Ord + Debug;
    type Extra: Clone + Debug;
    type Index: Default + PartialEq + Debug;
    type Outcome: Default + Debug;

    /// The plural of [`Self::Unit`], for events.
    const UNITS: &'static str;
    const NO_TARGET: &'static Self::Target;
    /// Whether the tombstones of the [`Self::Extra`] records follow the tombstone of the group epoch when a group is
    /// deleted, to match Kafka's order.
    const IS_EXTRA_DELETED_LAST: bool;

    fn instance(member: &Self::Member) -> Option<&Str>;

    fn rebalance_timeout(member: &Self::Member) -> Duration;

    /// The session timeout of a member that uses the classic protocol.
    fn classic_session(_: &Self::Member) -> Option<Duration> {
        None
    }

    /// Whether the group's topics allow an assignment.
    fn is_ready(_: Option<Self::Inputs>) -> bool {
        true
    }

    /// The memory that a change's value uses, in bytes.
    fn weight(change: &Change<Self>) -> usize;

    /// Updates the index after a change was applied to the state. `old` has the previous value.
    fn reindex(state: &mut State<Self>, old: &Change<Self>);

    /// The member epoch since which a member has consumed a partition without interruption.
    fn consumed_since(
        state: &State<Self>,
        current: &CurrentOf<Self>,
        topic: &CommitTopic,
        partition: i32,
    ) -> Option<i32>;

    /// Drops the state that a replayed record makes obsolete.
    fn forget(&mut self, shared: &mut Shared, change: &Change<Self>);

    /// Arms the group's own timer, if the state needs it.
    fn schedule(group: &Membership<Self>, shared: &mut Shared, now: Now);

    /// Panics if this unstored state disagrees with the stored `state`.
    fn check_invariants(&self, state: &State<Self>);
}

/// Encodes a change of the group with this id.
pub(crate) type Format<T> = fn(&Str, &Change<T>) -> Result<Record, EncodeError>;

#[derive(Debug)]
pub(crate) struct Membership<T: GroupType> {
    pub(crate) id: Str,
    pub(crate) protocol: GroupProtocol,
    format: Format<T>,
    pub(crate) state: State<T>,
    /// State that is not stored.
    pub(crate) soft: T,
    /// Whether the group's events show a rebalance that has not ended.
    is_rebalancing: bool,
    pub(crate) events: Events,
}

/// The actions to take once the records of a request or timer are appended.
#[derive(Debug, Default)]
pub(crate) struct Outcome<X> {
    pub(crate) group: Str,
    pub(crate) has_records: bool,
    pub(crate) events: Vec<String>,
    /// The member whose session timer restarts.
    pub(crate) member: Option<Str>,
    /// Whether the member's epoch or assignment changes.
    pub(crate) has_new_assignment: bool,
    pub(crate) rebalance_timer: RebalanceTimer,
    pub(crate) is_rebalancing: Option<bool>,
    /// The timer to arm again if the append fails.
    pub(crate) retry: Option<Kind>,
    pub(crate) extra: X,
}

/// What happens to the member's [`Kind::Rebalance`] timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum RebalanceTimer {
    #[default]
    Keep,
    Restart,
    Stop,
}

impl<T: GroupType> Membership<T> {
    pub(crate) fn with_format(
        id: &Str,
        protocol: GroupProtocol,
        format: Format<T>,
        events: Events,
    ) -> Self {
        Self {
            id: id.clone(),
            protocol,
            format,
            state: State::new(),
            soft: T::default(),
            is_rebalancing: false,
            events,
        }
    }

    /// Applies a record of the log.
    pub(crate) fn replay(&mut self, shared: &mut Shared, change: Change<T>) {
        if let Change::Member(id, None) = &change {
            shared.disarm(&self.id, Kind::Session(id.clone()));
            shared.disarm(&self.id, Kind::Rebalance(id.clone()));
        }
        self.soft.forget(shared, &change);
        let before = self.state.bytes;
        self.state.apply(change);
        shared.hold(before, self.state.bytes);
    }

    /// Drops all members, with their memory and timers.
    pub(crate) fn clear(&mut self, shared: &mut Shared) {
        for tombstone in self.state.tombstones() {
            self.replay(shared, tombstone);
        }
        shared.disarm(&self.id, Kind::Assign);
    }

    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        let tombstones = self.state.tombstones().into_iter();
        tombstones
            .map(|change| (self.format)(&self.id, &change))
            .collect()
    }

    /// Restarts every member's session timer, after a load or a conversion.
    pub(crate) fn start_timers(&self, shared: &mut Shared, now: Now) {
        // Start a session for every id in any stored key. If a corrupt range of the log was skipped, an assignment may
        // exist without its member, and the session timeout then removes that assignment.
        for id in self.state.member_ids() {
            self.restart_session(shared, now, id);
            if !self.state.is_classic(id) && !self.state.current(id).revoking.is_empty() {
                self.start_rebalance_timer(shared, now, id);
            }
        }
        T::schedule(self, shared, now);
    }

    pub(crate) fn restart_session(&self, shared: &mut Shared, now: Now, id: &Str) {
        let own = self.state.members.get(id).and_then(T::classic_session);
        let of_group = || {
            shared
                .cluster
                .timing(self.protocol, &self.id)
                .session_timeout
        };
        let ends = now.instant + own.unwrap_or_else(of_group);
        shared.rearm(&self.id, Kind::Session(id.clone()), ends);
    }

    /// Starts the member's rebalance timer. A timer that is already running is not postponed.
    pub(crate) fn start_rebalance_timer(&self, shared: &mut Shared, now: Now, id: &Str) {
        if let Some((id, member)) = self.state.members.get_key_value(id) {
            let ends = now.instant + T::rebalance_timeout(member);
            shared.arm(&self.id, Kind::Rebalance(id.clone()), ends);
        }
    }

    /// Sets the timers and logs the events of a decision, after its append has succeeded or failed. Returns the stored
    /// id of the outcome's member.
    pub(crate) fn conclude(
        &mut self,
        shared: &mut Shared,
        now: Now,
        outcome: &Outcome<T::Outcome>,
        is_appended: bool,
    ) -> Option<Str> {
        let member = outcome.member.as_ref();
        let member = member.and_then(|id| Some(self.state.members.get_key_value(id)?.0.clone()));
        if let Some(id) = &member {
            self.restart_session(shared, now, id);
        }
        if !is_appended {
            if let Some(kind) = outcome.retry.clone() {
                shared.arm(&self.id, kind, now.instant + RETRY);
            }
            return member;
        }
        if let Some(id) = &member {
            if outcome.rebalance_timer != RebalanceTimer::Keep {
                shared.disarm(&self.id, Kind::Rebalance(id.clone()));
            }
            if outcome.rebalance_timer == RebalanceTimer::Restart {
                self.start_rebalance_timer(shared, now, id);
            }
        }
        self.is_rebalancing = outcome.is_rebalancing.unwrap_or(self.is_rebalancing);
        for event in &outcome.events {
            self.events
                .push(shared, now, (&self.id, self.state.epoch()), event.clone());
        }
        member
    }

    pub(crate) fn is_stored(&self) -> bool {
        !self.state.is_empty()
    }

    pub(crate) fn members(&self) -> usize {
        self.state.members.len()
    }

    pub(crate) fn state(&self) -> GroupState {
        match self.state.group_state() {
            // A share group with members is always stable, because its members never wait for each other to revoke
            // partitions.
            _ if self.protocol == GroupProtocol::Share && self.members() > 0 => GroupState::Stable,
            state => state,
        }
    }

    /// When the last member left, if the group has none.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        let target = self.state.target_epoch.filter(|_| self.members() == 0);
        target.map(|target| target.at)
    }

    /// Panics if an invariant does not hold.
    pub(crate) fn check_invariants(&self, shared: &Shared) {
        self.state.check_invariants();
        self.soft.check_invariants(&self.state);
        for id in self.state.members.keys() {
            let group = self.id.clone();
            let kind = Kind::Session(id.clone());
            let has_session = shared.deadlines.is_armed(&Timer { group, kind });
            assert!(has_session, "{}: member {id} has no session", self.id);
        }
    }
}
