//! DescribeTransactions: v0. The state of transactional ids that this node coordinates.
//!
//! Behaviour: topics that the client may not describe are left out, and a repeated id is described once.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_protocol::Str;
use chronik_protocol::generated::describe_transactions_response::{TopicData, TransactionState};
use chronik_protocol::generated::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use chronik_types::{ErrorCode, Timestamp};

use super::super::{Access, Context, Handled, Handler};
use super::resource;

pub(in crate::api) struct DescribeTransactions;

impl Handler for DescribeTransactions {
    type Request = DescribeTransactionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<DescribeTransactionsRequest> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: DescribeTransactionsRequest,
    ) -> Handled<DescribeTransactionsResponse> {
        let mut response = DescribeTransactionsResponse::default();
        let mut seen = BTreeSet::new();
        for id in request.transactional_ids {
            if !seen.insert(id.clone()) {
                continue;
            }
            let state = describe(&context, &id).await;
            let state = state.unwrap_or_else(|code| TransactionState {
                error_code: code.code(),
                transactional_id: id,
                ..TransactionState::default()
            });
            response.transaction_states.push(state);
        }
        response.into()
    }
}

async fn describe(context: &Context, id: &Str) -> Result<TransactionState, ErrorCode> {
    context.authorize(AclOperation::Describe, resource(id))?;
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let coordinator = &context.node.transactions;
    let image = context.node.image();
    let metadata = coordinator.describe(&image, id.clone()).await?;
    let partitions = Vec::from_iter(metadata.partitions);
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.map(|partitions| TopicData {
        topic: partitions[0].topic.as_str().into(),
        partitions: partitions.iter().map(|p| p.partition.get()).collect(),
    });
    let visible = topics.filter(|data| context.may_describe_topic(&data.topic));
    Ok(TransactionState {
        error_code: ErrorCode::None.code(),
        transactional_id: id.clone(),
        transaction_state: metadata.state.as_str().into(),
        transaction_timeout_ms: i32::try_from(metadata.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_start_time_ms: metadata.started.map_or(-1, Timestamp::as_millis),
        producer_id: metadata.producer.id.get(),
        producer_epoch: metadata.producer.epoch.get(),
        topics: visible.collect(),
    })
}
