//! The StreamsGroupHeartbeat request, and the validation that does not depend on the group's state.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_heartbeat_request as wire;
use chronik_protocol::generated::streams_group_member_metadata_value::{Endpoint, KeyValue};
use chronik_protocol::generated::streams_group_topology_value as stored;
use chronik_protocol::generated::{StreamsGroupHeartbeatRequest, StreamsGroupTopologyValue};
use chronik_types::ErrorCode;

use super::offsets::{self, TaskOffsets};
use super::record::of_subtopology;
use super::state::{Member, Role, Tasks, Topology};
use crate::group::refusal::Refusal;
use crate::group::request::{Client, ID_BYTES_MAX};
use crate::membership::current::STATIC_LEAVE_EPOCH;

/// A valid StreamsGroupHeartbeat, v0-1.
#[derive(Clone, PartialEq, Debug)]
pub struct StreamsHeartbeat {
    /// The request without its topology, tasks and offsets. A null field has not changed since the last heartbeat.
    pub(super) request: Box<StreamsGroupHeartbeatRequest>,
    pub(super) version: i16,
    client: Client,
    /// The topology, which is present if and only if the member is joining.
    pub(super) topology: Option<Arc<Topology>>,
    /// The tasks that the member reports as its own.
    pub(super) owned: Option<Tasks>,
    pub(super) offsets: Option<TaskOffsets>,
    pub(super) end_offsets: Option<TaskOffsets>,
}

impl StreamsHeartbeat {
    /// Validates a request.
    pub fn from_wire(
        mut request: StreamsGroupHeartbeatRequest,
        version: i16,
        client: Client,
    ) -> Result<Self, Refusal> {
        validate(&request).map_err(|why| Refusal::new(ErrorCode::InvalidRequest, why))?;
        let topology = request.topology.take().map(read_topology).transpose()?;
        let owned = request.active_tasks.take().map(|active| {
            let others = [request.warmup_tasks.take(), request.standby_tasks.take()];
            let others = others
                .into_iter()
                .flatten()
                .flatten()
                .map(|ids| (ids, Role::Standby));
            let mut owned = Tasks::new();
            for (ids, role) in others.chain(active.into_iter().map(|ids| (ids, Role::Active))) {
                let tasks = of_subtopology(&ids.subtopology_id, &ids.partitions);
                owned.extend(tasks.map(|task| (task, role)));
            }
            owned
        });
        Ok(Self {
            offsets: request.task_offsets.take().map(offsets::read).transpose()?,
            end_offsets: request
                .task_end_offsets
                .take()
                .map(offsets::read)
                .transpose()?,
            request: Box::new(request),
            version,
            client,
            topology: topology.map(Arc::new),
            owned,
        })
    }

    pub(crate) const fn group(&self) -> &Str {
        &self.request.group_id
    }

    pub(super) const fn member(&self) -> &Str {
        &self.request.member_id
    }

    pub(crate) const fn is_join(&self) -> bool {
        self.request.member_epoch == 0
    }

    pub(super) const fn requests_shutdown(&self) -> bool {
        self.request.shutdown_application
    }

    /// Returns the member's metadata after this heartbeat. `before` is its previous metadata.
    pub(super) fn declared(&self, before: Option<&Member>) -> Member {
        let request = &self.request;
        // A join request contains all fields, so a restarted instance inherits nothing from its previous metadata.
        let before = before.filter(|_| !self.is_join()).cloned();
        let mut member = before.unwrap_or_else(|| Member {
            // These fields are set explicitly because the schema's default for them is the empty string.
            instance_id: None,
            rack_id: None,
            ..Member::default()
        });
        member.instance_id = request.instance_id.clone().or(member.instance_id);
        member.rack_id = request.rack_id.clone().or(member.rack_id);
        member.client_id = self.client.id.clone();
        member.client_host = self.client.host.clone();
        if request.rebalance_timeout_ms != -1 {
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if let Some(topology) = &self.topology {
            member.topology_epoch = topology.value.epoch;
        }
        if let Some(process) = &request.process_id {
            member.process_id = process.clone();
        }
        if let Some(wire::Endpoint { host, port }) = request.user_endpoint.clone() {
            member.user_endpoint = Some(Endpoint { host, port });
        }
        if let Some(tags) = request.client_tags.clone() {
            let tags = tags
                .into_iter()
                .map(|wire::KeyValue { key, value }| KeyValue { key, value });
            member.client_tags = tags.collect();
            member.client_tags.sort_by(|a, b| a.key.cmp(&b.key));
        }
        member
    }
}

fn validate(request: &StreamsGroupHeartbeatRequest) -> Result<(), &'static str> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let epoch = request.member_epoch;
    let instance = request.instance_id.as_ref();
    let rack = request.rack_id.as_ref();
    let ids = [
        Some(&request.member_id),
        instance,
        rack,
        request.process_id.as_ref(),
    ];
    let tasks = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let is_empty = |tasks: &Option<Vec<_>>| tasks.as_ref().is_some_and(Vec::is_empty);
    Err(if is_blank(&request.member_id) {
        "MemberId can't be empty."
    } else if is_blank(&request.group_id) {
        "GroupId can't be empty."
    } else if instance.is_some_and(is_blank) {
        "InstanceId can't be empty."
    } else if rack.is_some_and(is_blank) {
        "RackId can't be empty."
    } else if ids.into_iter().flatten().any(|id| id.len() > ID_BYTES_MAX) {
        "MemberId, InstanceId, RackId and ProcessId can't be longer than 1024 bytes."
    } else if epoch == 0 && request.rebalance_timeout_ms == -1 {
        "RebalanceTimeoutMs must be provided in first request."
    } else if epoch == 0 && !tasks.into_iter().all(is_empty) {
        "ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining."
    } else if epoch == 0 && request.topology.is_none() {
        "Topology must be non-null when (re-)joining."
    } else if epoch == STATIC_LEAVE_EPOCH && instance.is_none() {
        "InstanceId can't be null."
    } else if epoch < STATIC_LEAVE_EPOCH {
        "MemberEpoch must be greater than or equal to -2."
    } else if tasks
        .iter()
        .any(|list| list.is_some() != tasks[0].is_some())
    {
        "If one task-type is non-null, all must be non-null."
    } else if epoch != 0 && request.topology.is_some() {
        "Topology can only be provided when (re-)joining."
    } else {
        return Ok(());
    })
}

fn read_topology(topology: wire::Topology) -> Result<Topology, Refusal> {
    let invalid = |message: String| Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
    if topology.epoch < 0 {
        return invalid("The topology epoch is negative.".to_owned());
    }
    let mut ids = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let id = &subtopology.subtopology_id;
        if !subtopology.source_topic_regex.is_empty() {
            let message = "Regular expressions for source topics are not supported yet.";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !ids.insert(id) || id.len() > ID_BYTES_MAX {
            return invalid(format!("The subtopology id {id} is repeated or too long."));
        }
        if subtopology.source_topics.is_empty() && subtopology.repartition_source_topics.is_empty()
        {
            return invalid(format!(
                "Subtopology {id} does not contain any source topics."
            ));
        }
        if let Some(topic) = subtopology
            .state_changelog_topics
            .iter()
            .find(|changelog| changelog.partitions != 0)
        {
            return invalid(format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name, topic.partitions
            ));
        }
    }
    let mut subtopologies: Vec<_> = topology
        .subtopologies
        .into_iter()
        .map(read_subtopology)
        .collect();
    subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    let epoch = topology.epoch;
    Ok(Topology::new(StreamsGroupTopologyValue {
        epoch,
        subtopologies,
    }))
}

fn read_subtopology(subtopology: wire::Subtopology) -> stored::Subtopology {
    let topics = |topics: Vec<wire::TopicInfo>| -> Vec<stored::TopicInfo> {
        let topics = topics.into_iter().map(|topic| {
            let configs = topic.topic_configs.into_iter();
            let configs =
                configs.map(|wire::KeyValue { key, value }| stored::TopicConfig { key, value });
            stored::TopicInfo {
                name: topic.name,
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                topic_configs: configs.collect(),
            }
        });
        topics.collect()
    };
    let groups = subtopology.copartition_groups.into_iter();
    let groups = groups.map(|group| stored::CopartitionGroup {
        source_topics: group.source_topics,
        source_topic_regex: Vec::new(),
        repartition_source_topics: group.repartition_source_topics,
    });
    stored::Subtopology {
        subtopology_id: subtopology.subtopology_id,
        source_topics: subtopology.source_topics,
        source_topic_regex: Vec::new(),
        state_changelog_topics: topics(subtopology.state_changelog_topics),
        repartition_sink_topics: subtopology.repartition_sink_topics,
        repartition_source_topics: topics(subtopology.repartition_source_topics),
        copartition_groups: groups.collect(),
    }
}
