//! DescribeTopicPartitions: v0. Describes topics page by page, including their eligible leader replicas (KIP-966).
//!
//! Behaviour: topics are returned in name order, starting at the cursor. When the partition limit is reached, the
//! response ends with a cursor for the next page. Authorised operations are always included. A Chronik client may also
//! request the number of replicas that an acks=all write needs.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_protocol::generated::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use chronik_protocol::generated::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use chronik_types::{ErrorCode, NodeId, TopicName};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};

/// Kafka's `max.request.partition.size.limit`.
const PARTITIONS_MAX: usize = 2000;

pub(super) struct DescribeTopicPartitions;

impl Handler for DescribeTopicPartitions {
    type Request = DescribeTopicPartitionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<DescribeTopicPartitionsRequest> = Access::topics(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: DescribeTopicPartitionsRequest,
    ) -> Handled<DescribeTopicPartitionsResponse> {
        if request
            .cursor
            .as_ref()
            .is_some_and(|cursor| cursor.partition_index < 0)
        {
            return illegal_cursor(&request).into();
        }
        let image = context.node.image();
        let (first, mut skip) = match &request.cursor {
            Some(cursor) => (
                cursor.topic_name.as_str(),
                usize::try_from(cursor.partition_index).unwrap_or(0),
            ),
            None => ("", 0),
        };
        let mut names: Vec<&str> = if request.topics.is_empty() {
            context
                .visible_topics(&image)
                .map(|topic| topic.name.as_str())
                .collect()
        } else {
            request
                .topics
                .iter()
                .map(|topic| topic.name.as_str())
                .collect()
        };
        names.sort_unstable();
        names.dedup();
        names.retain(|name| *name >= first);
        if names.first() != Some(&first) {
            skip = 0;
        }
        let limit = usize::try_from(request.response_partition_limit)
            .unwrap_or(0)
            .clamp(1, PARTITIONS_MAX);
        let mut response = DescribeTopicPartitionsResponse::default();
        let mut left = limit;
        for name in names {
            if left == 0 {
                response.next_cursor = Some(Cursor {
                    topic_name: name.into(),
                    partition_index: 0,
                });
                break;
            }
            let topic = match context.resolve_topic(&image, TopicKey::Name(name)) {
                Ok(topic) => topic,
                Err(code) => {
                    response.topics.push(failed(&context, name, code));
                    continue;
                }
            };
            let mut page = describe(&image, topic, skip, left, request.include_min_isr);
            page.topic_authorized_operations = context.authorized_operations(Resource::topic(name));
            let reached = skip + page.partitions.len();
            left -= page.partitions.len();
            skip = 0;
            response.topics.push(page);
            if reached < topic.partition_count() {
                response.next_cursor = Some(Cursor {
                    topic_name: name.into(),
                    partition_index: i32::try_from(reached).unwrap_or(i32::MAX),
                });
                break;
            }
        }
        response.into()
    }
}

fn illegal_cursor(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let requested = request.topics.iter();
    DescribeTopicPartitionsResponse {
        topics: requested
            .map(|topic| DescribeTopicPartitionsResponseTopic {
                error_code: ErrorCode::InvalidRequest.code(),
                name: Some(topic.name.clone()),
                ..DescribeTopicPartitionsResponseTopic::default()
            })
            .collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

fn failed(context: &Context, name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    let mut topic = DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name.into()),
        ..DescribeTopicPartitionsResponseTopic::default()
    };
    if code == ErrorCode::UnknownTopicOrPartition {
        topic.topic_authorized_operations = context.authorized_operations(Resource::topic(name));
        if TopicName::new(name).is_err() {
            topic.error_code = ErrorCode::InvalidTopicException.code();
        }
    }
    topic
}

fn describe(
    image: &MetadataImage,
    topic: &TopicImage,
    skip: usize,
    limit: usize,
    with_min_isr: bool,
) -> DescribeTopicPartitionsResponseTopic {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<i32>>();
    let partitions = topic.partitions().skip(skip).take(limit);
    DescribeTopicPartitionsResponseTopic {
        name: Some(topic.name.as_str().into()),
        topic_id: topic.id.get(),
        is_internal: topic.name.is_internal(),
        partitions: partitions
            .map(|(id, state)| {
                let leader = state.leader.filter(|leader| image.is_active(*leader));
                let code = match leader {
                    Some(_) => ErrorCode::None,
                    None => ErrorCode::LeaderNotAvailable,
                };
                DescribeTopicPartitionsResponsePartition {
                    error_code: code.code(),
                    partition_index: id.get(),
                    leader_id: leader.map_or(-1, NodeId::get),
                    leader_epoch: state.leader_epoch.get(),
                    replica_nodes: ids(&state.replicas),
                    isr_nodes: ids(&state.isr),
                    eligible_leader_replicas: Some(ids(&state.elr)),
                    last_known_elr: Some(ids(state.last_leader.as_slice())),
                    offline_replicas: state
                        .replicas
                        .iter()
                        .filter(|node| !image.is_active(**node))
                        .map(|node| node.get())
                        .collect(),
                    min_isr: if with_min_isr {
                        min_isr(image, topic, state)
                    } else {
                        -1
                    },
                }
            })
            .collect(),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn min_isr(image: &MetadataImage, topic: &TopicImage, partition: &PartitionRegistration) -> i32 {
    i32::try_from(image.min_isr(&topic.name, partition)).unwrap_or(i32::MAX)
}
