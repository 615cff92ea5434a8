//! The stored state of a Streams group: the latest value of each of its keys, and indexes over them.
//!
//! The state depends only on the last value of each key, so a compacted log gives the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use chronik_protocol::Str;
pub(super) use chronik_protocol::generated::StreamsGroupMemberMetadataValue as Member;
use chronik_protocol::generated::StreamsGroupTopologyValue;
use chronik_types::{CollectBTree, Timestamp};

use crate::group::names::Seeded;
use crate::group::view::GroupState;

/// The epoch of a new group and of its empty target assignment.
const FIRST_EPOCH: i32 = 1;
/// The epoch of a static member that has left and whose instance may come back.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// One partition of the inputs of a subtopology.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Task {
    pub(super) subtopology: Str,
    pub(super) partition: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Role {
    /// Processes the task's records.
    Active,
    /// Keeps a copy of the task's state.
    Standby,
}

pub(super) type Tasks = BTreeMap<Task, Role>;
/// Tasks, each with its role and the member epoch in which it was assigned.
pub(super) type Held = BTreeMap<Task, (Role, i32)>;

/// A member's epoch and current assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Current {
    pub(super) epoch: i32,
    /// The epoch before the last change. The member still has it if the response was lost.
    pub(super) previous_epoch: i32,
    /// Whether another member still holds a task of its target.
    pub(super) is_waiting: bool,
    pub(super) assigned: Held,
    /// The tasks that it must give up before its epoch advances.
    pub(super) revoking: Held,
}

static NO_ASSIGNMENT: Current = Current {
    epoch: 0,
    previous_epoch: 0,
    is_waiting: false,
    assigned: Held::new(),
    revoking: Held::new(),
};
static NO_TARGET: Tasks = Tasks::new();

impl Current {
    pub(super) fn held(&self) -> impl Iterator<Item = (&Task, Role)> {
        let held = self.assigned.iter().chain(&self.revoking);
        held.map(|(task, (role, _))| (task, *role))
    }

    pub(super) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.epoch == target_epoch && !self.is_waiting && self.revoking.is_empty()
    }

    /// The assignment of a static member between two processes.
    pub(super) fn released(&self, epoch: i32) -> Self {
        let assigned = self.assigned.iter();
        let assigned = assigned.map(|(task, (role, _))| (task.clone(), (*role, 0)));
        Self {
            epoch,
            assigned: assigned.collect_btree(),
            ..Self::default()
        }
    }
}

#[derive(PartialEq, Debug)]
pub(crate) struct Topology {
    pub(super) value: StreamsGroupTopologyValue,
    /// For each source topic, the subtopology that reads it.
    pub(super) readers: BTreeMap<Str, Str>,
}

impl Topology {
    pub(super) fn new(value: StreamsGroupTopologyValue) -> Self {
        let readers = value.subtopologies.iter().flat_map(|it| {
            let sources = super::layout::sources(it);
            sources.map(|topic| (topic.clone(), it.subtopology_id.clone()))
        });
        let readers = readers.collect_btree();
        Self { value, readers }
    }

    /// With its layout.
    fn weight(&self) -> usize {
        let weights = self.value.subtopologies.iter().map(|it| {
            let internal = it
                .state_changelog_topics
                .iter()
                .chain(&it.repartition_source_topics);
            let configs = internal.clone().flat_map(|topic| &topic.topic_configs);
            let names = it.source_topics.iter().chain(&it.repartition_sink_topics);
            let names = names.chain(internal.map(|topic| &topic.name));
            let texts = names.chain(configs.flat_map(|config| [&config.key, &config.value]));
            let groups = it.copartition_groups.iter();
            let indexes = groups
                .map(|it| 128 + 2 * (it.source_topics.len() + it.repartition_source_topics.len()));
            512 + indexes.sum::<usize>() + texts.map(|text| 160 + text.len()).sum::<usize>()
        });
        256 + weights.sum::<usize>()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GroupEpoch {
    pub(super) epoch: i32,
    /// Changes with the tasks and with the configuration of the assignor.
    pub(super) hash: i64,
    /// The topology's epoch, if all its topics are as it needs them.
    pub(super) validated: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TargetEpoch {
    /// The group epoch for which the target assignment was computed.
    pub(super) epoch: i32,
    pub(super) at: Timestamp,
}

/// The new value of one key; `None` is a tombstone.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Change {
    GroupEpoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Topology(Option<Arc<Topology>>),
    Member(Str, Option<Box<Member>>),
    Current(Str, Option<Current>),
    Target(Str, Option<Tasks>),
}

impl Change {
    pub(crate) const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::GroupEpoch(None)
                | Self::TargetEpoch(None)
                | Self::Topology(None)
                | Self::Member(_, None)
                | Self::Current(_, None)
                | Self::Target(_, None)
        )
    }
}

/// The public fields change only in [`Self::apply`].
#[derive(PartialEq, Debug, Default)]
pub(super) struct State {
    pub(super) group_epoch: Option<GroupEpoch>,
    pub(super) target_epoch: Option<TargetEpoch>,
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) members: BTreeMap<Str, Member>,
    pub(super) currents: BTreeMap<Str, Current>,
    pub(super) targets: BTreeMap<Str, Tasks>,
    /// Each task with the members that have it or are revoking it.
    holders: BTreeSet<(Task, Str, Role)>,
    /// The sum of [`Self::endpoint_hash`] of all members.
    endpoints: u64,
    bytes: usize,
}

impl State {
    pub(super) fn apply(&mut self, change: Change) {
        self.bytes = self.bytes + weight(&change) - self.replaced_weight(&change);
        let id = match &change {
            Change::Member(id, _) | Change::Current(id, _) => Some(id.clone()),
            _ => None,
        };
        let endpoint = |state: &Self| id.as_ref().map_or(0, |id| state.endpoint_hash(id));
        self.endpoints = self.endpoints.wrapping_sub(endpoint(self));
        match change {
            Change::GroupEpoch(new) => self.group_epoch = new,
            Change::TargetEpoch(new) => self.target_epoch = new,
            Change::Topology(new) => self.topology = new,
            Change::Member(id, new) => drop(set(&mut self.members, id, new.map(|it| *it))),
            Change::Target(id, new) => drop(set(&mut self.targets, id, new)),
            Change::Current(id, new) => {
                let old = set(&mut self.currents, id.clone(), new);
                for (task, role) in old.iter().flat_map(Current::held) {
                    self.holders.remove(&(task.clone(), id.clone(), role));
                }
                let held = self.currents.get(&id).into_iter().flat_map(Current::held);
                self.holders
                    .extend(held.map(|(task, role)| (task.clone(), id.clone(), role)));
            }
        }
        self.endpoints = self.endpoints.wrapping_add(endpoint(self));
    }

    /// How many bytes more it holds after these changes of different keys.
    pub(super) fn growth(&self, changes: &[Change]) -> usize {
        let after: usize = changes.iter().map(weight).sum();
        after.saturating_sub(changes.iter().map(|it| self.replaced_weight(it)).sum())
    }

    fn replaced_weight(&self, change: &Change) -> usize {
        let weight = match change {
            Change::GroupEpoch(_) | Change::TargetEpoch(_) => None,
            Change::Topology(_) => self.topology.as_deref().map(Topology::weight),
            Change::Member(id, _) => self.members.get(id).map(|it| member_weight(id, it)),
            Change::Current(id, _) => self.currents.get(id).map(|it| current_weight(id, it)),
            Change::Target(id, _) => self.targets.get(id).map(|it| target_weight(id, it)),
        };
        weight.unwrap_or(0)
    }

    fn endpoint_hash(&self, id: &Str) -> u64 {
        let endpoint = self
            .members
            .get(id)
            .and_then(|it| it.user_endpoint.as_ref());
        endpoint.map_or(0, |it| {
            Seeded(0).hash_one((id, &it.host, it.port, &self.current(id).assigned))
        })
    }

    /// Changes when the endpoint or the tasks of a member with an endpoint do; 0 if none has one. It is
    /// derived from the stored state, so it survives a change of the coordinator.
    pub(super) fn endpoints_epoch(&self) -> i32 {
        let hash = self.group_epoch.map_or(0, |it| it.hash.unsigned_abs());
        match self.endpoints {
            0 => 0,
            sum => i32::try_from((sum ^ hash) >> 33).unwrap_or(0).max(1),
        }
    }

    /// A tombstone for every key, in the order that Kafka's coordinator requires.
    pub(super) fn tombstones(&self) -> Vec<Change> {
        let mut all = Vec::new();
        all.extend((self.currents.keys()).map(|id| Change::Current(id.clone(), None)));
        all.extend((self.targets.keys()).map(|id| Change::Target(id.clone(), None)));
        all.extend(self.target_epoch.map(|_| Change::TargetEpoch(None)));
        all.extend((self.members.keys()).map(|id| Change::Member(id.clone(), None)));
        all.extend(self.group_epoch.map(|_| Change::GroupEpoch(None)));
        all.extend(self.topology.as_ref().map(|_| Change::Topology(None)));
        all
    }

    /// Whether no key has a value.
    pub(super) const fn is_empty(&self) -> bool {
        self.bytes == 0 && self.group_epoch.is_none() && self.target_epoch.is_none()
    }

    /// An estimate of the memory that it holds.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn epoch(&self) -> i32 {
        self.group_epoch.map_or(FIRST_EPOCH, |group| group.epoch)
    }

    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    pub(super) fn is_target_stale(&self) -> bool {
        self.epoch() > self.assignment_epoch()
    }

    pub(super) fn group_state(&self) -> GroupState {
        let is_reconciled = |id| self.current(id).is_reconciled(self.assignment_epoch());
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.group_epoch.is_none_or(|it| it.validated.is_none()) {
            GroupState::NotReady
        } else if self.is_target_stale() {
            GroupState::Assigning
        } else if self.members.keys().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// The member ids of all keys.
    pub(super) fn member_ids(&self) -> BTreeSet<&Str> {
        let ids = self.members.keys().chain(self.currents.keys());
        ids.chain(self.targets.keys()).collect_btree()
    }

    pub(super) fn current(&self, id: &Str) -> &Current {
        self.currents.get(id).unwrap_or(&NO_ASSIGNMENT)
    }

    /// Whether it is a static member that has left and may come back.
    pub(super) fn is_stopped(&self, id: &Str) -> bool {
        self.current(id).epoch == STATIC_LEAVE_EPOCH
    }

    pub(super) fn target(&self, id: &Str) -> &Tasks {
        self.targets.get(id).unwrap_or(&NO_TARGET)
    }

    /// The members that have a task or are revoking it.
    pub(super) fn holders(&self, task: &Task) -> impl Iterator<Item = (&Str, Role)> {
        let from = self
            .holders
            .range((task.clone(), Str::EMPTY, Role::Active)..);
        let holders = from.take_while(move |(held, ..)| held == task);
        holders.map(|(_, id, role)| (id, *role))
    }

    /// Panics unless the indexes are those that the values give.
    pub(super) fn check_invariants(&self) {
        let mut rebuilt = Self::default();
        rebuilt.apply(Change::GroupEpoch(self.group_epoch));
        rebuilt.apply(Change::TargetEpoch(self.target_epoch));
        rebuilt.apply(Change::Topology(self.topology.clone()));
        for (id, current) in &self.currents {
            rebuilt.apply(Change::Current(id.clone(), Some(current.clone())));
        }
        for (id, member) in &self.members {
            rebuilt.apply(Change::Member(id.clone(), Some(Box::new(member.clone()))));
        }
        for (id, target) in &self.targets {
            rebuilt.apply(Change::Target(id.clone(), Some(target.clone())));
        }
        assert_eq!(*self, rebuilt, "an index of a Streams group is wrong");
    }
}

fn set<V>(map: &mut BTreeMap<Str, V>, key: Str, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn weight(change: &Change) -> usize {
    match change {
        Change::Topology(Some(topology)) => topology.weight(),
        Change::Member(id, Some(member)) => member_weight(id, member),
        Change::Current(id, Some(current)) => current_weight(id, current),
        Change::Target(id, Some(target)) => target_weight(id, target),
        _ => 0,
    }
}

fn member_weight(id: &Str, member: &Member) -> usize {
    let texts = [
        id,
        &member.client_id,
        &member.client_host,
        &member.process_id,
    ]
    .into_iter();
    let texts = texts.chain(&member.instance_id).chain(&member.rack_id);
    let texts = texts.chain(member.user_endpoint.as_ref().map(|it| &it.host));
    let texts = texts.chain(
        member
            .client_tags
            .iter()
            .flat_map(|it| [&it.key, &it.value]),
    );
    1024 + texts.map(|text| 32 + text.len()).sum::<usize>()
}

fn current_weight(id: &Str, current: &Current) -> usize {
    512 + id.len() + 256 * (current.assigned.len() + current.revoking.len())
}

fn target_weight(id: &Str, target: &Tasks) -> usize {
    384 + id.len() + 96 * target.len()
}
