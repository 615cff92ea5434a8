//! DescribeProducers: v0. A partition's producers and their open transactions (KIP-664).
//!
//! Followers respond too, because `kafka-transactions find-hanging --broker-id` queries one broker about all of its
//! replicas. A partition that is named twice is described once. Chronik's own clients can set a tagged field to get
//! only the producers with open transactions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_io::task;
use chronik_log::ActiveProducer;
use chronik_protocol::generated::describe_producers_request::DescribeProducersRequest;
use chronik_protocol::generated::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use chronik_types::{ErrorCode, Offset, PartitionId, Sequence};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::replica::error_code::of_partition;

pub(super) struct DescribeProducers;

impl Handler for DescribeProducers {
    type Request = DescribeProducersRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<DescribeProducersRequest> = Access::topics(AclOperation::Read);

    async fn handle(
        context: Context,
        request: DescribeProducersRequest,
    ) -> Handled<DescribeProducersResponse> {
        // Runs on a blocking thread, because a partition may have a million producers.
        task::blocking(move || describe(&context, request))
            .await
            .into()
    }
}

fn describe(context: &Context, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let image = context.node.image();
    let mut seen = BTreeSet::new();
    let topics = request.topics.into_iter().map(|mut topic| {
        let found = context.resolve_topic(&image, TopicKey::Name(&topic.name));
        let id = found.map(|topic| topic.id);
        topic
            .partition_indexes
            .retain(|index| seen.insert((topic.name.clone(), *index)));
        let partitions = topic.partition_indexes.iter().map(|index| {
            let held = id.and_then(|id| {
                let partition = context.node.partition(id, PartitionId::new(*index));
                let held = partition.and_then(|p| p.check_online().map(|()| p));
                held.map_err(|error| of_partition(&error))
            });
            let (code, producers) = match held {
                Err(code) => (code, Vec::new()),
                Ok(held) if request.only_open_transactions => {
                    (ErrorCode::None, held.producers_in_transactions())
                }
                Ok(held) => (ErrorCode::None, held.active_producers()),
            };
            PartitionResponse {
                partition_index: *index,
                error_code: code.code(),
                active_producers: producers.iter().map(producer_state).collect(),
                ..PartitionResponse::default()
            }
        });
        TopicResponse {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    DescribeProducersResponse {
        topics: topics.collect(),
        ..DescribeProducersResponse::default()
    }
}

fn producer_state(producer: &ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.id.get(),
        producer_epoch: i32::from(producer.epoch.get()),
        last_sequence: producer.last_sequence.map_or(-1, Sequence::get),
        last_timestamp: producer.last_timestamp.as_millis(),
        coordinator_epoch: producer.coordinator_epoch.unwrap_or(-1),
        current_txn_start_offset: producer.txn_first_offset.map_or(-1, Offset::get),
    }
}
