//! Describes a Streams group for StreamsGroupDescribe, or as a consumer group that reads the topology's source topics.

use chronik_protocol::Str;
use chronik_protocol::generated::consumer_group_describe_response as consumers;
use chronik_protocol::generated::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology,
};
use chronik_protocol::generated::streams_group_topology_value as stored;
use chronik_types::{CollectBTree, Uuid};

use super::StreamsGroup;
use super::layout::Layout;
use super::offsets::TaskOffsets;
use super::record::by_subtopology;
use super::response::source_partitions;
use super::state::{Role, Tasks};
use crate::group::shared::Shared;

const ASSIGNOR: &str = "sticky";

impl StreamsGroup {
    pub(crate) fn describe(&mut self, shared: &Shared) -> DescribedGroup {
        let layout = self.layout(shared);
        let members = self.state.members.iter().map(|(id, member)| {
            let current = self.state.current(id);
            let held: Tasks = current
                .held()
                .map(|(task, (role, _))| (task.clone(), *role))
                .collect_btree();
            let tags = member.client_tags.iter().cloned();
            let endpoint = member.user_endpoint.clone();
            Member {
                member_id: id.clone(),
                member_epoch: current.epoch,
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topology_epoch: member.topology_epoch,
                process_id: member.process_id.clone(),
                user_endpoint: endpoint.map(|endpoint| Endpoint {
                    host: endpoint.host,
                    port: endpoint.port,
                }),
                client_tags: tags
                    .map(|tag| KeyValue {
                        key: tag.key,
                        value: tag.value,
                    })
                    .collect(),
                task_offsets: task_offsets(&self.soft.reports.of(id).offsets),
                task_end_offsets: task_offsets(&self.soft.reports.of(id).end_offsets),
                assignment: assignment(&held),
                target_assignment: assignment(self.state.target(id)),
                ..Member::default()
            }
        });
        let topology = self.state.topology().map(|topology| {
            let subtopologies = topology.value.subtopologies.iter();
            Topology {
                epoch: topology.value.epoch,
                subtopologies: Some(
                    subtopologies
                        .map(|stored| subtopology(stored, &layout))
                        .collect(),
                ),
            }
        });
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().as_str().into(),
            group_epoch: self.state.epoch(),
            assignment_epoch: self.state.assignment_epoch(),
            topology,
            members: members.collect(),
            assignor_name: Some(ASSIGNOR.into()),
            ..DescribedGroup::default()
        }
    }

    /// Describes the group as a consumer group in which each member is assigned the source partitions of its active
    /// tasks.
    pub(crate) fn describe_as_consumers(&self, shared: &Shared) -> consumers::DescribedGroup {
        let sources = self.sources_by_subtopology();
        let count = |topic: &Str| shared.cluster.topic(topic).map(|(_, count)| count);
        let members = self.state.members.iter().map(|(id, member)| {
            let current = self.state.current(id);
            let topics = source_partitions(&sources, &current.assigned, Role::Active, count);
            let topics =
                topics
                    .into_iter()
                    .map(|(topic_name, partitions)| consumers::TopicPartitions {
                        topic_id: shared
                            .cluster
                            .topic(&topic_name)
                            .map_or(Uuid::ZERO, |(id, _)| id.get()),
                        topic_name,
                        partitions,
                    });
            consumers::Member {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                member_epoch: current.epoch,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                assignment: consumers::Assignment {
                    topic_partitions: topics.collect(),
                },
                ..consumers::Member::default()
            }
        });
        consumers::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().as_str().into(),
            group_epoch: self.state.epoch(),
            assignment_epoch: self.state.assignment_epoch(),
            assignor_name: ASSIGNOR.into(),
            members: members.collect(),
            ..consumers::DescribedGroup::default()
        }
    }
}

fn task_offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let offsets = offsets.iter().map(|(task, offset)| TaskOffset {
        subtopology_id: task.subtopology.clone(),
        partition: task.partition,
        offset: *offset,
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    let ids = |role: Role| -> Vec<TaskIds> {
        let groups =
            by_subtopology(tasks.iter().map(|(task, role)| (task, *role)), role).into_iter();
        groups
            .map(|(subtopology_id, partitions)| TaskIds {
                subtopology_id,
                partitions,
            })
            .collect()
    };
    Assignment {
        active_tasks: ids(Role::Active),
        standby_tasks: ids(Role::Standby),
        warmup_tasks: Vec::new(),
    }
}

fn subtopology(stored: &stored::Subtopology, layout: &Layout) -> Subtopology {
    let topics = |topics: &[stored::TopicInfo]| -> Vec<TopicInfo> {
        let topics = topics.iter().map(|topic| {
            let count = layout
                .counts
                .get(&topic.name)
                .and_then(|count| i32::try_from(*count).ok());
            let configs = topic.topic_configs.iter().cloned();
            TopicInfo {
                name: topic.name.clone(),
                partitions: count.unwrap_or(topic.partitions),
                replication_factor: topic.replication_factor,
                topic_configs: configs
                    .map(|config| KeyValue {
                        key: config.key,
                        value: config.value,
                    })
                    .collect(),
            }
        });
        topics.collect()
    };
    Subtopology {
        subtopology_id: stored.subtopology_id.clone(),
        source_topics: stored.source_topics.clone(),
        repartition_sink_topics: stored.repartition_sink_topics.clone(),
        state_changelog_topics: topics(&stored.state_changelog_topics),
        repartition_source_topics: topics(&stored.repartition_source_topics),
    }
}
