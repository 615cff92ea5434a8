//! Streams groups (KIP-1071): the coordinator derives tasks from an application's topology, and assigns
//! each to one active member and its standby replicas to others.
//!
//! A heartbeat changes one member and the group epoch, and its response is built after its records are replayed. A
//! timer computes the target assignment, and members reconcile towards it with later heartbeats. Upholds invariant I10:
//! a task is active on at most one member, and no process holds the same task twice. Warm-up tasks and regular
//! expressions for source topics are not supported, as in Kafka 4.4.

mod assignor;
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

use chronik_protocol::Str;
use chronik_types::group_event::{DID_NOT, REBALANCE_TIMEOUT, TIMED_OUT};
use chronik_types::{GroupProtocol, Instant};

use self::layout::Layout;
use self::offsets::Reports;
pub(crate) use self::record::read as read_record;
pub use self::request::StreamsHeartbeat;
pub(crate) use self::state::Change;
use self::state::{Current, Index, Inputs, Member, Role, State, Task, Tasks, Topology};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::Ticket;
use crate::group::events::Events;
use crate::group::request::{CommitTopic, millis};
use crate::group::shared::Shared;
use crate::membership::{self, GroupType, Membership, RETRY};

pub(crate) type StreamsGroup = Membership<Streams>;
pub(crate) type Outcome = membership::Outcome<StreamsOutcome>;
type Draft<'a> = membership::draft::Draft<'a, Streams>;

/// The in-memory state of a Streams group that is not stored in its records.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    reports: Reports,
    /// The cached layout of the stored topology, with the metadata version that it was computed from.
    layout: Option<(u64, Arc<Layout>)>,
    /// The end of `streams.initial.rebalance.delay.ms`.
    initial_delay_end: Instant,
    /// The member that requested the application's shutdown. It is cleared once all members have stopped.
    shutdown_requested_by: Option<Str>,
}

#[derive(Debug, Default)]
pub(crate) struct StreamsOutcome {
    pub(crate) heartbeat: Option<(Ticket, StreamsHeartbeat)>,
    /// Whether the heartbeat adds the group's first member.
    is_first: bool,
}

impl GroupType for Streams {
    type Member = Member;
    type Unit = Task;
    type Grant = (Role, i32);
    type Target = Tasks;
    type Inputs = Inputs;
    type ExtraKey = ();
    type Extra = Arc<Topology>;
    type Index = Index;
    type Outcome = StreamsOutcome;

    const UNITS: &'static str = "tasks";
    const NO_TARGET: &'static Tasks = &Tasks::new();
    const IS_EXTRA_DELETED_LAST: bool = true;

    fn instance(member: &Member) -> Option<&Str> {
        member.instance_id.as_ref()
    }

    fn rebalance_timeout(member: &Member) -> Duration {
        millis(member.rebalance_timeout_ms)
    }

    fn is_ready(inputs: Option<Inputs>) -> bool {
        inputs.is_some_and(|inputs| inputs.validated.is_some())
    }

    fn weight(change: &Change) -> usize {
        match change {
            Change::Member(id, Some(member)) => state::member_weight(id, member),
            Change::Current(id, Some(current)) => 512 + id.len() + 256 * current.held().count(),
            Change::Target(id, Some(target)) => 384 + id.len() + 96 * target.len(),
            Change::Extra((), Some(topology)) => topology.weight(),
            _ => 0,
        }
    }

    fn reindex(state: &mut State, old: &Change) {
        state.reindex(old);
    }

    fn consumed_since(
        state: &State,
        current: &Current,
        topic: &CommitTopic,
        partition: i32,
    ) -> Option<i32> {
        let subtopology = state.topology()?.readers.get(&topic.name)?.clone();
        let task = Task {
            subtopology,
            partition,
        };
        let held = current.revoking.get(&task);
        let (role, since) = held.or_else(|| current.assigned.get(&task))?;
        (*role == Role::Active).then_some(*since)
    }

    fn forget(&mut self, shared: &mut Shared, change: &Change) {
        match change {
            Change::Member(id, None) => drop(self.reports.remove(shared, id)),
            Change::Extra(..) => self.layout = None,
            _ => {}
        }
    }

    fn schedule(group: &StreamsGroup, shared: &mut Shared, now: Now) {
        if group.state.is_target_stale() {
            shared.arm(&group.id, Kind::Assign, group.assignment_time(shared, now));
        }
    }

    fn check_invariants(&self, state: &State) {
        self.reports
            .check_invariants(|id| state.members.contains_key(id));
    }
}

impl StreamsGroup {
    pub(crate) fn new(id: &Str, events: Events) -> Self {
        Self::with_format(id, GroupProtocol::Streams, record::write, events)
    }

    /// The layout of the stored topology with the current metadata.
    fn layout(&mut self, shared: &Shared) -> Arc<Layout> {
        let version = shared.cluster.version();
        let cached = self.soft.layout.take().filter(|(of, _)| *of == version);
        let compute = || Arc::new(Layout::of(self.state.topology(), &*shared.cluster));
        let layout = cached.map_or_else(compute, |(_, layout)| layout);
        self.soft.layout = Some((version, Arc::clone(&layout)));
        layout
    }

    pub(crate) fn timer_is_due(&mut self, shared: &mut Shared, now: Now, kind: Kind) -> Outcome {
        let layout = self.layout(shared);
        let (result, mut outcome) = self.draft(shared, now, |draft| {
            match &kind {
                Kind::Session(id) => draft.remove_member(id, TIMED_OUT, &layout),
                Kind::Rebalance(id) => {
                    let what =
                        &format!("{DID_NOT} revoke its tasks within the {REBALANCE_TIMEOUT}");
                    draft.remove_member(id, what, &layout);
                }
                Kind::Assign => draft.assign(&layout)?,
                Kind::Join | Kind::Sync | Kind::Pending(_) | Kind::Downgrade | Kind::Expiry => {}
            }
            Ok(())
        });
        match result {
            Ok(()) => outcome.retry = Some(kind),
            Err(_) => shared.arm(&self.id, kind, now.instant + RETRY),
        }
        outcome
    }

    /// Completes a heartbeat or a timer after the append of its records has succeeded or failed.
    pub(crate) fn finish(
        &mut self,
        shared: &mut Shared,
        now: Now,
        outcome: &Outcome,
        is_appended: bool,
    ) {
        let member = self.conclude(shared, now, outcome, is_appended);
        if !is_appended {
            return;
        }
        let soft = &mut self.soft;
        let beat = outcome.extra.heartbeat.as_ref().map(|(_, beat)| beat);
        if let Some((id, beat)) = member.as_ref().zip(beat) {
            soft.reports.update(shared, id, beat);
        }
        if outcome.extra.is_first {
            soft.initial_delay_end =
                now.instant + shared.cluster.streams_config(&self.id).initial_delay;
        }
        if let Some(beat) = beat.filter(|beat| beat.requests_shutdown()) {
            soft.shutdown_requested_by
                .get_or_insert_with(|| beat.member().detached());
        }
        if self
            .state
            .members
            .keys()
            .all(|id| self.state.is_stopped(id))
        {
            soft.shutdown_requested_by = None;
        }
        Streams::schedule(self, shared, now);
        shared.schedule_retention_check(&self.id, now);
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        let topology = self.state.topology().filter(|_| self.members() > 0);
        topology.is_some_and(|topology| topology.readers.contains_key(topic))
    }

    /// The memory used by the group's topology, members, assignments and task offsets, in bytes.
    pub(crate) const fn weight(&self) -> usize {
        self.state.bytes + self.soft.reports.bytes()
    }
}
