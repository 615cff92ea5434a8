//! The tasks and the topology of a Streams group, and the indexes over its stored state.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use chronik_protocol::Str;
pub(super) use chronik_protocol::generated::StreamsGroupMemberMetadataValue as Member;
use chronik_protocol::generated::StreamsGroupTopologyValue;
use chronik_types::CollectBTree;

use super::Streams;
use crate::group::names::Seeded;
use crate::membership::current::{self, Grant};
use crate::membership::state;

pub(super) type State = state::State<Streams>;
pub(crate) type Change = state::Change<Streams>;

/// A Streams task, which processes one partition of a subtopology's source topics.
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
pub(super) type Current = current::Current<Task, (Role, i32)>;

impl Grant for (Role, i32) {
    fn backdated(self) -> Self {
        (self.0, 0)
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
        let readers = value.subtopologies.iter().flat_map(|subtopology| {
            let sources = super::layout::sources(subtopology);
            sources.map(|topic| (topic.clone(), subtopology.subtopology_id.clone()))
        });
        let readers = readers.collect_btree();
        Self { value, readers }
    }

    /// An estimate of the memory that the topology and its layout use, in bytes.
    pub(super) fn weight(&self) -> usize {
        let weights = self.value.subtopologies.iter().map(|subtopology| {
            let internal = subtopology
                .state_changelog_topics
                .iter()
                .chain(&subtopology.repartition_source_topics);
            let configs = internal.clone().flat_map(|topic| &topic.topic_configs);
            let names = subtopology
                .source_topics
                .iter()
                .chain(&subtopology.repartition_sink_topics);
            let names = names.chain(internal.map(|topic| &topic.name));
            let texts = names.chain(configs.flat_map(|config| [&config.key, &config.value]));
            let groups = subtopology.copartition_groups.iter();
            let indexes = groups.map(|group| {
                128 + 2 * (group.source_topics.len() + group.repartition_source_topics.len())
            });
            512 + indexes.sum::<usize>() + texts.map(|text| 160 + text.len()).sum::<usize>()
        });
        256 + weights.sum::<usize>()
    }
}

/// The inputs of the assignment apart from the members. A change of any of them starts a new group epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Inputs {
    /// A hash of the tasks and of the assignor's configuration.
    pub(super) hash: i64,
    /// The topology's epoch, if all its topics exist with the required partition counts.
    pub(super) validated: Option<i32>,
}

#[derive(PartialEq, Debug, Default)]
pub(crate) struct Index {
    /// Each task with the members that have it or are revoking it.
    holders: BTreeSet<(Task, Str, Role)>,
    /// The sum of [`endpoint_hash`] of all members.
    endpoints: u64,
}

impl State {
    pub(super) fn reindex(&mut self, old: &Change) {
        let (id, before) = match old {
            Change::Member(id, old) => (id, endpoint_hash(id, old.as_deref(), self.current(id))),
            Change::Current(id, old) => {
                let old = old.as_ref().unwrap_or(Current::NONE);
                let holders = &mut self.index.holders;
                for (task, (role, _)) in old.held() {
                    holders.remove(&(task.clone(), id.clone(), *role));
                }
                let held = self.currents.get(id).unwrap_or(Current::NONE).held();
                holders.extend(held.map(|(task, (role, _))| (task.clone(), id.clone(), *role)));
                (id, endpoint_hash(id, self.members.get(id), old))
            }
            _ => return,
        };
        let after = endpoint_hash(id, self.members.get(id), self.current(id));
        self.index.endpoints = self
            .index
            .endpoints
            .wrapping_sub(before)
            .wrapping_add(after);
    }

    pub(super) fn topology(&self) -> Option<&Topology> {
        self.extras.get(&()).map(Arc::as_ref)
    }

    /// The endpoint information epoch. It changes whenever a member with an endpoint gets a different endpoint or
    /// different tasks, and is 0 if no member has an endpoint. It is derived from the stored state, so it survives a
    /// coordinator failover.
    pub(super) fn endpoints_epoch(&self) -> i32 {
        let hash = self.inputs().map_or(0, |inputs| inputs.hash.unsigned_abs());
        match self.index.endpoints {
            0 => 0,
            sum => i32::try_from((sum ^ hash) >> 33).unwrap_or(0).max(1),
        }
    }

    /// The members that have a task or are revoking it.
    pub(super) fn holders(&self, task: &Task) -> impl Iterator<Item = (&Str, Role)> {
        let from = self
            .index
            .holders
            .range((task.clone(), Str::EMPTY, Role::Active)..);
        let holders = from.take_while(move |(held, ..)| held == task);
        holders.map(|(_, id, role)| (id, *role))
    }
}

fn endpoint_hash(id: &Str, member: Option<&Member>, current: &Current) -> u64 {
    let endpoint = member.and_then(|member| member.user_endpoint.as_ref());
    endpoint.map_or(0, |endpoint| {
        Seeded(0).hash_one((id, &endpoint.host, endpoint.port, &current.assigned))
    })
}

pub(super) fn member_weight(id: &Str, member: &Member) -> usize {
    let texts = [
        id,
        &member.client_id,
        &member.client_host,
        &member.process_id,
    ]
    .into_iter();
    let texts = texts.chain(&member.instance_id).chain(&member.rack_id);
    let texts = texts.chain(member.user_endpoint.as_ref().map(|endpoint| &endpoint.host));
    let texts = texts.chain(
        member
            .client_tags
            .iter()
            .flat_map(|tag| [&tag.key, &tag.value]),
    );
    1024 + texts.map(|text| 32 + text.len()).sum::<usize>()
}
