//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology, and assigns
//! each to one active member and its standby replicas to others.
//!
//! A heartbeat changes one member and the group epoch. A timer computes the target assignment, and members
//! reconcile towards it with later heartbeats. Decisions only read the state, which changes when their
//! records are replayed (I9); the response is built after that.
//! Keeps I10: a task is active on one member at most, and is never twice in one process.
//! Absent, as in Kafka 4.4: warm-up tasks, and source topics by regular expression.

mod assignor;
mod commit;
mod heartbeat;
mod layout;
mod offsets;
mod reconcile;
mod record;
mod request;
mod response;
mod state;
mod target;
mod view;

use std::sync::Arc;
use std::time::Duration;

use chronik_protocol::{EncodeError, Str};
use chronik_types::{GroupProtocol, Instant, Timestamp};

use self::layout::Layout;
use self::offsets::Reports;
pub(crate) use self::record::read as read_record;
pub use self::request::StreamsHeartbeat;
pub(crate) use self::state::Change;
use self::state::State;
use crate::clock::Now;
use crate::deadlines::{Kind, Timer};
use crate::decision::Ticket;
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::shared::Shared;
use crate::group::view::GroupState;

/// The wait after a timer's records could not be appended.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct StreamsGroup {
    id: Str,
    state: State,
    reports: Reports,
    /// The layout of the stored topology, with the version of the metadata that it is of.
    layout: Option<(u64, Arc<Layout>)>,
    /// The end of `streams.initial.rebalance.delay.ms`.
    assigns_from: Instant,
    /// The member that requested the application's shutdown, until all members have stopped.
    shutdown_by: Option<Str>,
    /// Whether its events tell of a rebalance that has not ended.
    is_rebalancing: bool,
    pub(crate) events: Events,
}

/// What follows once the records of a heartbeat or timer are appended.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) group: Str,
    pub(crate) heartbeat: Option<(Ticket, StreamsHeartbeat)>,
    events: Vec<String>,
    /// The reason for a new group epoch.
    rebalance: Option<String>,
    /// Whether it adds the first member.
    is_first: bool,
    /// Whether the member's epoch or tasks change.
    is_reconciled: bool,
    /// The timer to arm again if the append fails.
    retry: Option<Kind>,
}

impl StreamsGroup {
    pub(crate) fn new(id: &Str, events: Events) -> Self {
        Self {
            id: id.clone(),
            state: State::default(),
            reports: Reports::default(),
            layout: None,
            assigns_from: Instant::default(),
            shutdown_by: None,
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
                self.reports.remove(sh, id);
            }
            Change::Topology(_) => self.layout = None,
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
        sh.disarm(&self.id, Kind::Assign);
    }

    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        let tombstones = self.state.tombstones().into_iter();
        tombstones.map(|it| record::write(&self.id, &it)).collect()
    }

    fn write(&self, sh: &mut Shared, change: &Change) {
        sh.record(record::write(&self.id, change));
    }

    /// The layout of the stored topology with the current metadata.
    fn layout(&mut self, sh: &Shared) -> Arc<Layout> {
        let version = sh.cluster.version();
        let cached = self.layout.take().filter(|(of, _)| *of == version);
        let compute = || Arc::new(Layout::of(self.state.topology.as_deref(), &*sh.cluster));
        let layout = cached.map_or_else(compute, |(_, layout)| layout);
        self.layout = Some((version, Arc::clone(&layout)));
        layout
    }

    /// Gives every member a whole session, after a load.
    pub(crate) fn start_timers(&self, sh: &mut Shared, now: Now) {
        // A log with a corrupt range may have an assignment without its member. It times out too.
        for id in self.state.member_ids() {
            self.restart_session(sh, now, id);
            self.restart_rebalance_timer(sh, now, id);
        }
        self.schedule_assignment(sh, now);
    }

    fn restart_session(&self, sh: &mut Shared, now: Now, id: &Str) {
        let timeout = sh
            .cluster
            .timing(GroupProtocol::Streams, &self.id)
            .session_timeout;
        sh.rearm(&self.id, Kind::Session(id.clone()), now.instant + timeout);
    }

    fn restart_rebalance_timer(&self, sh: &mut Shared, now: Now, id: &Str) {
        sh.disarm(&self.id, Kind::Rebalance(id.clone()));
        let member = self.state.members.get(id);
        if let Some(member) = member.filter(|_| !self.state.current(id).revoking.is_empty()) {
            let ends = now.instant + crate::group::request::millis(member.rebalance_timeout_ms);
            sh.arm(&self.id, Kind::Rebalance(id.clone()), ends);
        }
    }

    pub(crate) fn timer_is_due(&mut self, sh: &mut Shared, now: Now, kind: Kind) -> Outcome {
        let mut outcome = Outcome {
            group: self.id.clone(),
            retry: Some(kind.clone()),
            ..Outcome::default()
        };
        match &kind {
            Kind::Session(id) => self.remove_member(sh, now, id, "timed out", &mut outcome),
            Kind::Rebalance(id) => {
                let what = "did not revoke its tasks within the rebalance timeout";
                self.remove_member(sh, now, id, what, &mut outcome);
            }
            Kind::Assign => self.assign(sh, now, &mut outcome),
            Kind::Join | Kind::Sync | Kind::Pending(_) | Kind::Downgrade | Kind::Expiry => {}
        }
        outcome
    }

    /// Sets the timers and logs the events of a decision whose records were appended, or were not.
    pub(crate) fn finish(
        &mut self,
        sh: &mut Shared,
        now: Now,
        outcome: &Outcome,
        is_appended: bool,
    ) {
        let beat = outcome.heartbeat.as_ref().map(|(_, beat)| beat);
        let member = beat.and_then(|beat| self.state.members.get_key_value(beat.member()));
        let member = member.map(|(id, _)| id.clone());
        if let Some(id) = &member {
            self.restart_session(sh, now, id);
        }
        if !is_appended {
            if let Some(kind) = outcome.retry.clone() {
                sh.arm(&self.id, kind, now.instant + RETRY);
            }
            return;
        }
        if let Some((id, beat)) = member.as_ref().zip(beat) {
            self.reports.update(sh, id, beat);
        }
        if let Some(id) = member.filter(|_| outcome.is_reconciled) {
            self.restart_rebalance_timer(sh, now, &id);
        }
        if outcome.is_first {
            self.assigns_from = now.instant + sh.cluster.streams_config(&self.id).initial_delay;
        }
        if let Some(beat) = beat.filter(|beat| beat.requests_shutdown()) {
            self.shutdown_by
                .get_or_insert_with(|| beat.member().detached());
        }
        if (self.state.members.keys()).all(|id| self.state.is_stopped(id)) {
            self.shutdown_by = None;
        }
        self.log_events(sh, now, outcome);
        self.schedule_assignment(sh, now);
        sh.schedule_retention_check(&self.id, now);
    }

    fn log_events(&mut self, sh: &mut Shared, now: Now, outcome: &Outcome) {
        let mut events = outcome.events.clone();
        let members = self.members();
        match &outcome.rebalance {
            Some(_) if members == 0 => {
                self.is_rebalancing = false;
                events.push("the group is empty".to_owned());
            }
            Some(reason) => {
                let was_rebalancing = std::mem::replace(&mut self.is_rebalancing, true);
                events.push(crate::group::events::rebalance(was_rebalancing, reason));
            }
            None if outcome.is_reconciled && self.state() == GroupState::Stable => {
                self.is_rebalancing = false;
                events.push(format!(
                    "stable: all {members} members have their assignment"
                ));
            }
            None => {}
        }
        for event in events {
            self.events.push(sh, now, self.state.epoch(), event);
        }
    }

    pub(crate) fn is_stored(&self) -> bool {
        !self.state.is_empty()
    }

    pub(crate) fn members(&self) -> usize {
        self.state.members.len()
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state.group_state()
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        let topology = self.state.topology.as_ref().filter(|_| self.members() > 0);
        topology.is_some_and(|topology| topology.readers.contains_key(topic))
    }

    /// When the last member left, if the group has none.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        let target = self.state.target_epoch.filter(|_| self.members() == 0);
        target.map(|target| target.at)
    }

    /// The bytes that its topology, members, assignments and task offsets hold.
    pub(crate) fn weight(&self) -> usize {
        self.state.bytes() + self.reports.bytes()
    }

    /// Panics if an invariant does not hold. Returns [`Self::weight`].
    pub(crate) fn check_invariants(&self, sh: &Shared) -> usize {
        self.state.check_invariants();
        (self.reports).check_invariants(|id| self.state.members.contains_key(id));
        for id in self.state.members.keys() {
            let (group, kind) = (self.id.clone(), Kind::Session(id.clone()));
            let has_session = sh.deadlines.is_armed(&Timer { group, kind });
            assert!(has_session, "{}: member {id} has no session", self.id);
        }
        self.weight()
    }
}
