//! Builds the response to a heartbeat from the group's state after the heartbeat's records are replayed.

use std::collections::BTreeMap;

use chronik_protocol::Str;
use chronik_protocol::generated::StreamsGroupHeartbeatResponse as Response;
use chronik_protocol::generated::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use chronik_types::{CollectBTree, GroupProtocol};

use super::layout::{Layout, Problem, sources};
use super::record::by_subtopology;
use super::request::StreamsHeartbeat;
use super::state::{Held, Role};
use super::{Outcome, StreamsGroup};
use crate::clock::Now;
use crate::group::refusal::Refusal;
use crate::group::reply::InternalTopic;
use crate::group::request::{as_millis, truncated};
use crate::group::shared::Shared;

/// Kafka's status codes.
const STALE_TOPOLOGY: i8 = 0;
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// Kafka's default values for these response fields. They would matter only to an assignor with warm-up tasks.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        Self {
            error_code: refusal.code.code(),
            error_message: refusal.text(),
            status: Some(Vec::new()),
            ..Self::default()
        }
    }
}

impl StreamsGroup {
    /// Returns the response, and the missing internal topics that the server should create. If topics are missing, the
    /// last status in the response reports them.
    pub(crate) fn respond(
        &mut self,
        shared: &Shared,
        now: Now,
        beat: &StreamsHeartbeat,
        outcome: &Outcome,
    ) -> (Response, Vec<InternalTopic>) {
        let id = beat.member();
        let sent_epoch = beat.request.member_epoch;
        let mut response = Response {
            member_id: id.clone(),
            member_epoch: sent_epoch,
            status: Some(Vec::new()),
            ..Response::default()
        };
        if sent_epoch < 0 {
            return (response, Vec::new());
        }
        let layout = self.layout(shared);
        let current = self.state.current(id);
        let timing = shared.cluster.timing(GroupProtocol::Streams, &self.id);
        response.member_epoch = current.epoch;
        response.heartbeat_interval_ms = as_millis(timing.heartbeat_interval);
        response.task_offset_interval_ms = TASK_OFFSET_INTERVAL_MS;
        response.acceptable_recovery_lag = ACCEPTABLE_RECOVERY_LAG;
        response.status = Some(self.statuses(shared, now, beat, &layout));
        // Resend the assignment if the member reports different tasks. It may have missed a response that changed its
        // assignment but not its epoch.
        let owns_others = beat.owned.as_ref().is_some_and(|owned| {
            let assigned = current
                .assigned
                .iter()
                .map(|(task, (role, _))| (task, role));
            !owned.iter().eq(assigned)
        });
        if outcome.has_new_assignment || sent_epoch != current.epoch || owns_others {
            response.active_tasks = Some(task_ids(&current.assigned, Role::Active));
            response.standby_tasks = Some(task_ids(&current.assigned, Role::Standby));
            response.warmup_tasks = Some(Vec::new());
        }
        response.endpoint_information_epoch = self.state.endpoints_epoch();
        if response.endpoint_information_epoch != beat.request.endpoint_information_epoch {
            response.partitions_by_user_endpoint = Some(self.endpoints(&layout));
        }
        (response, layout.missing.clone())
    }

    fn statuses(
        &self,
        shared: &Shared,
        now: Now,
        beat: &StreamsHeartbeat,
        layout: &Layout,
    ) -> Vec<Status> {
        let mut all: Vec<(i8, String)> = Vec::new();
        let member = self.state.members.get(beat.member());
        let epochs = member
            .map(|member| member.topology_epoch)
            .zip(self.state.topology());
        if let Some((own, topology)) = epochs.filter(|(own, topology)| *own < topology.value.epoch)
        {
            let group = topology.value.epoch;
            let text = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {group}."
            );
            all.push((STALE_TOPOLOGY, text));
        }
        if self.state.is_target_stale() && self.assignment_time(shared, now) > now.instant {
            let cause = if self.soft.initial_delay_end > now.instant {
                "initial rebalance delay"
            } else {
                "assignment interval"
            };
            all.push((
                ASSIGNMENT_DELAYED,
                format!("Assignment delayed due to the configured {cause}."),
            ));
        }
        if let Some(id) = &self.soft.shutdown_requested_by {
            let text = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            all.push((SHUTDOWN_APPLICATION, text));
        }
        let mut tags = shared.cluster.streams_config(&self.id).rack_tags;
        tags.retain(|key| {
            member.is_some_and(|member| member.client_tags.iter().all(|tag| tag.key != *key))
        });
        if beat.version >= 1 && !tags.is_empty() {
            let tags = tags.iter().map(Str::as_str).collect::<Vec<_>>().join(", ");
            let text = format!(
                "Missing required client tags for rack-aware standby assignment: {tags}. Configure them via \
                 'client.tag.<tagKey>' in your Streams config."
            );
            all.push((MISSING_CLIENT_TAGS, text));
        }
        all.extend(layout.problem.clone().map(|problem| match problem {
            Problem::MissingSourceTopics(text) => (MISSING_SOURCE_TOPICS, text),
            Problem::MissingInternalTopics(text) => (MISSING_INTERNAL_TOPICS, text),
            Problem::IncorrectlyPartitioned(text) | Problem::Invalid(text) => {
                (INCORRECTLY_PARTITIONED_TOPICS, text)
            }
        }));
        let all = all.into_iter().map(|(status_code, text)| Status {
            status_code,
            status_detail: truncated(&text, 4096).into(),
        });
        all.collect()
    }

    /// For interactive queries: the partitions that each member with an endpoint serves.
    fn endpoints(&self, layout: &Layout) -> Vec<EndpointToPartitions> {
        let readers = self.sources_by_subtopology();
        let members = self.state.members.iter().filter_map(|(id, member)| {
            let endpoint = member.user_endpoint.clone()?;
            let partitions = |role| -> Vec<TopicPartition> {
                let assigned = &self.state.current(id).assigned;
                let topics = source_partitions(&readers, assigned, role, |topic| {
                    layout.counts.get(topic).copied()
                });
                topics
                    .into_iter()
                    .map(|(topic, partitions)| TopicPartition { topic, partitions })
                    .collect()
            };
            Some(EndpointToPartitions {
                user_endpoint: Endpoint {
                    host: endpoint.host,
                    port: endpoint.port,
                },
                active_partitions: partitions(Role::Active),
                standby_partitions: partitions(Role::Standby),
            })
        });
        members.collect()
    }

    pub(super) fn sources_by_subtopology(&self) -> BTreeMap<&Str, Vec<&Str>> {
        let all = self
            .state
            .topology()
            .into_iter()
            .flat_map(|topology| &topology.value.subtopologies);
        all.map(|subtopology| (&subtopology.subtopology_id, sources(subtopology).collect()))
            .collect_btree()
    }
}

/// Returns the source partitions of the tasks with the given role, by topic. `count` gives a topic's partition count.
pub(super) fn source_partitions(
    sources: &BTreeMap<&Str, Vec<&Str>>,
    held: &Held,
    role: Role,
    count: impl Fn(&Str) -> Option<usize>,
) -> Vec<(Str, Vec<i32>)> {
    let mut topics = Vec::new();
    for (id, tasks) in by_subtopology(held.iter().map(|(task, grant)| (task, grant.0)), role) {
        for topic in sources.get(&id).into_iter().flatten() {
            let count = count(topic).unwrap_or(0);
            let exists =
                |partition: &i32| usize::try_from(*partition).is_ok_and(|index| index < count);
            let partitions: Vec<i32> = tasks.iter().copied().filter(exists).collect();
            topics.extend((!partitions.is_empty()).then(|| ((*topic).clone(), partitions)));
        }
    }
    topics
}

fn task_ids(held: &Held, role: Role) -> Vec<TaskIds> {
    let groups = by_subtopology(held.iter().map(|(task, grant)| (task, grant.0)), role).into_iter();
    groups
        .map(|(subtopology_id, partitions)| TaskIds {
            subtopology_id,
            partitions,
        })
        .collect()
}
