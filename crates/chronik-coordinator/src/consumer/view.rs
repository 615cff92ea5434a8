//! A consumer group as ConsumerGroupDescribe shows it.

use chronik_protocol::generated::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use chronik_types::{CollectBTree, GroupProtocol};

use super::ConsumerGroup;
use crate::assignor::{Partitions, by_topic};
use crate::cluster::ClusterMetadata;
use crate::group::shared::Shared;

impl ConsumerGroup {
    pub(crate) fn describe(&self, shared: &Shared) -> DescribedGroup {
        let members = self.state.members.iter().map(|(id, member)| {
            let current = self.state.current(id);
            // Include the partitions that the member is revoking, because it still reads them (KAFKA-20431).
            let held: Partitions = current
                .held()
                .map(|(partition, _)| *partition)
                .collect_btree();
            Member {
                member_id: id.clone(),
                instance_id: member.instance.clone(),
                rack_id: member.rack.clone(),
                member_epoch: current.epoch,
                client_id: member.client.id.clone(),
                client_host: member.client.host.clone(),
                subscribed_topic_names: member.topics.to_vec(),
                subscribed_topic_regex: Some(member.pattern.clone().unwrap_or_default()),
                assignment: assignment(&*shared.cluster, &held),
                target_assignment: assignment(&*shared.cluster, self.state.target(id)),
                member_type: i8::from(member.classic.is_none()),
            }
        });
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().as_str().into(),
            group_epoch: self.state.epoch(),
            assignment_epoch: self.state.assignment_epoch(),
            assignor_name: if self.protocol == GroupProtocol::Share {
                "simple".into()
            } else {
                self.state
                    .assignor(&shared.settings.assignors)
                    .name()
                    .into()
            },
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }
}

/// Converts partitions to the response's format, leaving out deleted topics.
fn assignment(cluster: &dyn ClusterMetadata, partitions: &Partitions) -> Assignment {
    let topics = by_topic(partitions).into_iter();
    let topics = topics.filter_map(|(topic, partitions)| {
        Some(TopicPartitions {
            topic_id: topic.get(),
            topic_name: cluster.topic_name(topic)?.into(),
            partitions,
        })
    });
    Assignment {
        topic_partitions: topics.collect(),
    }
}
