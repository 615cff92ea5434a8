//! A common interface to the requests of the three protocols with server-side assignment. A Streams group has one
//! subtopology, so its tasks are the partitions of the topic. Out of scope: member state and decisions.

use std::collections::BTreeSet;

use chronik_client::Connection;
use chronik_protocol::Str;
use chronik_protocol::generated as m;
use chronik_protocol::generated::consumer_group_heartbeat_request::TopicPartitions;
use chronik_protocol::generated::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use chronik_protocol::generated::streams_group_heartbeat_request::{
    Subtopology, TaskIds, Topology,
};
use chronik_types::{ErrorCode, Uuid};

use super::wire::{Failed, GroupWire, refused};
use crate::clients::TOPIC;

/// This is longer than a run, so that only a session timeout removes a member.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const SUBTOPOLOGY: &str = "0";

pub(super) type Partitions = BTreeSet<i32>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Protocol {
    Consumer,
    Streams,
    Share,
}

#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) member: Str,
    pub(super) epoch: i32,
    pub(super) topic: Uuid,
    pub(super) owned: Partitions,
    /// Whether the heartbeat repeats the fields that have not changed.
    pub(super) is_full: bool,
}

#[derive(Debug)]
pub(super) struct HeartbeatResponse {
    pub(super) epoch: i32,
    /// The new assignment, or `None` if it has not changed.
    pub(super) assignment: Option<Partitions>,
}

impl Protocol {
    pub(super) const fn group(self) -> &'static str {
        match self {
            Self::Consumer => "consumers",
            Self::Streams => "streams",
            Self::Share => "queue",
        }
    }

    pub(super) async fn heartbeat(
        self,
        wire: &GroupWire,
        beat: &Heartbeat,
    ) -> Result<HeartbeatResponse, Failed> {
        let (error, epoch, assignment) = match self {
            Self::Consumer => {
                let response = wire.call(&beat.of_consumer(), 1).await?;
                let topics = response
                    .assignment
                    .map(|assignment| assignment.topic_partitions);
                let all =
                    topics.map(|all| all.into_iter().flat_map(|topic| topic.partitions).collect());
                (response.error_code, response.member_epoch, all)
            }
            Self::Streams => {
                let response = wire.call(&beat.of_streams(), 0).await?;
                let tasks = response.active_tasks;
                let all = tasks.map(|all| {
                    all.into_iter()
                        .flat_map(|task_ids| task_ids.partitions)
                        .collect()
                });
                (response.error_code, response.member_epoch, all)
            }
            Self::Share => {
                let response = wire.call(&beat.of_share(), 1).await?;
                let topics = response
                    .assignment
                    .map(|assignment| assignment.topic_partitions);
                let all =
                    topics.map(|all| all.into_iter().flat_map(|topic| topic.partitions).collect());
                (response.error_code, response.member_epoch, all)
            }
        };
        refused(error)?;
        Ok(HeartbeatResponse { epoch, assignment })
    }

    /// The state of a consumer group or a Streams group, and its number of members.
    pub(super) async fn describe(self, wire: &GroupWire) -> Result<(String, usize), Failed> {
        let group_ids = vec![self.group().into()];
        let found = if self == Self::Streams {
            let request = m::StreamsGroupDescribeRequest {
                group_ids,
                ..Default::default()
            };
            let group = wire.call(&request, 0).await?.groups.pop();
            group.map(|described| {
                (
                    described.error_code,
                    described.group_state,
                    described.members.len(),
                )
            })
        } else {
            let request = m::ConsumerGroupDescribeRequest {
                group_ids,
                ..Default::default()
            };
            let group = wire.call(&request, 1).await?.groups.pop();
            group.map(|described| {
                (
                    described.error_code,
                    described.group_state,
                    described.members.len(),
                )
            })
        };
        let (error, state, members) = found.ok_or(Failed::Refused(ErrorCode::GroupIdNotFound))?;
        refused(error)?;
        Ok((state.to_string(), members))
    }
}

impl Heartbeat {
    fn subscription(&self) -> Option<Vec<Str>> {
        self.is_full.then(|| vec![TOPIC.into()])
    }

    const fn rebalance_timeout_ms(&self) -> i32 {
        if self.is_full {
            REBALANCE_TIMEOUT_MS
        } else {
            -1
        }
    }

    fn owned(&self) -> Option<Vec<i32>> {
        (!self.owned.is_empty()).then(|| self.owned.iter().copied().collect())
    }

    fn of_consumer(&self) -> m::ConsumerGroupHeartbeatRequest {
        let owned = self.owned().map(|partitions| TopicPartitions {
            topic_id: self.topic,
            partitions,
        });
        m::ConsumerGroupHeartbeatRequest {
            group_id: Protocol::Consumer.group().into(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: self.rebalance_timeout_ms(),
            subscribed_topic_names: self.subscription(),
            topic_partitions: Some(Vec::from_iter(owned)),
            ..Default::default()
        }
    }

    fn of_streams(&self) -> m::StreamsGroupHeartbeatRequest {
        let owned = self.owned().map(|partitions| TaskIds {
            subtopology_id: SUBTOPOLOGY.into(),
            partitions,
        });
        let topology = || Topology {
            epoch: 0,
            subtopologies: vec![Subtopology {
                subtopology_id: SUBTOPOLOGY.into(),
                source_topics: vec![TOPIC.into()],
                ..Default::default()
            }],
        };
        m::StreamsGroupHeartbeatRequest {
            group_id: Protocol::Streams.group().into(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: self.rebalance_timeout_ms(),
            topology: (self.epoch == 0).then(topology),
            process_id: self.is_full.then(|| self.member.clone()),
            active_tasks: Some(Vec::from_iter(owned)),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        }
    }

    fn of_share(&self) -> m::ShareGroupHeartbeatRequest {
        m::ShareGroupHeartbeatRequest {
            group_id: Protocol::Share.group().into(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: self.subscription(),
        }
    }
}

/// The topic's id, and the partitions that this node leads according to its own metadata.
pub(super) async fn describe_topic(connection: &Connection) -> Result<(Uuid, Partitions), Failed> {
    let request = m::MetadataRequest {
        topics: Some(vec![m::metadata_request::MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let mut response = connection.call(&request, 12).await.map_err(Failed::Lost)?;
    let topic = response.topics.pop();
    let topic = topic.ok_or(Failed::Refused(ErrorCode::UnknownTopicOrPartition))?;
    refused(topic.error_code)?;
    let mut brokers = response.brokers.iter();
    let own =
        brokers.find(|broker| format!("{}:{}", broker.host, broker.port) == connection.addr());
    let own = own.map(|broker| broker.node_id);
    let led = topic
        .partitions
        .iter()
        .filter(|partition| Some(partition.leader_id) == own);
    Ok((
        topic.topic_id,
        led.map(|partition| partition.partition_index).collect(),
    ))
}

/// The share group's start offset of each partition that has one.
pub(super) async fn start_offsets(wire: &GroupWire) -> Result<Vec<(i32, i64)>, Failed> {
    let request = m::DescribeShareGroupOffsetsRequest {
        include_failed_jobs: false,
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: Protocol::Share.group().into(),
            topics: None,
        }],
    };
    let mut offsets = Vec::new();
    for group in wire.call(&request, 0).await?.groups {
        refused(group.error_code)?;
        for partition in group.topics.into_iter().flat_map(|topic| topic.partitions) {
            refused(partition.error_code)?;
            offsets.push((partition.partition_index, partition.start_offset));
        }
    }
    Ok(offsets)
}
