//! ShareAcknowledge: v1-v2. Acknowledges records without fetching, or closes a share session.
//!
//! Version notes: v2 renews acquisition locks, and returns their duration (KIP-1222).

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{Acknowledgement, Refusal};
use chronik_protocol::FailureReason;
use chronik_protocol::generated::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use chronik_protocol::generated::{ShareAcknowledgeRequest, ShareAcknowledgeResponse as Response};
use chronik_types::{ErrorCode, PartitionId, TopicId};

use super::super::{Access, Context, Handled, Handler};
use super::{Exchange, FINAL_EPOCH};

pub(in crate::api) struct ShareAcknowledge;

impl Handler for ShareAcknowledge {
    type Request = ShareAcknowledgeRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        let response = acknowledge(&context, request)
            .await
            .unwrap_or_else(|refusal| Response {
                error_code: refusal.code.code(),
                error_message: refusal.text(),
                ..Response::default()
            });
        response.into()
    }
}

async fn acknowledge(
    context: &Context,
    request: ShareAcknowledgeRequest,
) -> Result<Response, Refusal> {
    let mut exchange = Exchange::begin(
        context,
        request.group_id.as_ref(),
        request.member_id.as_ref(),
    )
    .await?;
    let epoch = request.share_session_epoch;
    if epoch == 0 {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    super::check_distinct(request.topics.iter().flat_map(|topic| {
        let indexes = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        indexes.map(|index| (TopicId::new(topic.topic_id), PartitionId::new(index)))
    }))?;
    exchange.use_session(epoch, &[], &[])?;
    for topic in request.topics {
        for partition in topic.partitions {
            let batches =
                partition
                    .acknowledgement_batches
                    .into_iter()
                    .map(|batch| Acknowledgement {
                        first: batch.first_offset,
                        last: batch.last_offset,
                        types: batch.acknowledge_types,
                        reason: FailureReason::from_code(batch.failure_reason),
                        is_unattempted: batch.is_unattempted,
                    });
            let key = (
                TopicId::new(topic.topic_id),
                PartitionId::new(partition.partition_index),
            );
            exchange.acknowledge(key, &batches.collect::<Vec<_>>(), request.is_renew_ack);
        }
    }
    if epoch == FINAL_EPOCH {
        exchange.release_all();
    }
    exchange.save().await;
    Ok(respond(&exchange))
}

fn respond(exchange: &Exchange<'_>) -> Response {
    let mut topics: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for ((topic, index), result) in &exchange.results {
        let (leader_id, leader_epoch) = result.leader_and_epoch();
        let data = PartitionData {
            partition_index: index.get(),
            error_code: result.acknowledge_code(),
            error_message: result.acknowledge_error.as_ref().and_then(Refusal::text),
            current_leader: LeaderIdAndEpoch {
                leader_id,
                leader_epoch,
            },
        };
        match topics
            .last_mut()
            .filter(|last| last.topic_id == topic.get())
        {
            Some(last) => last.partitions.push(data),
            None => topics.push(ShareAcknowledgeTopicResponse {
                topic_id: topic.get(),
                partitions: vec![data],
            }),
        }
    }
    let leaders = exchange.leaders().into_iter().map(|broker| NodeEndpoint {
        node_id: broker.node.get(),
        host: broker.host.into(),
        port: i32::from(broker.port),
        rack: broker.rack.map(Into::into),
    });
    Response {
        acquisition_lock_timeout_ms: exchange.lock_duration_ms(),
        responses: topics,
        node_endpoints: leaders.collect(),
        ..Response::default()
    }
}
