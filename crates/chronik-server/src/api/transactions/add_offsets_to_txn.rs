//! AddOffsetsToTxn: v0-v4. Adds a group's partition of `__consumer_offsets` to a transaction.
//!
//! Version notes: v2 can return PRODUCER_FENCED.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_protocol::generated::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use chronik_types::{CONSUMER_OFFSETS, ErrorCode, TopicPartition, TransactionVersion};

use super::super::{Access, Context, Handled, Handler};
use super::{admit, producer, wire_code};

pub(in crate::api) struct AddOffsetsToTxn;

impl Handler for AddOffsetsToTxn {
    type Request = AddOffsetsToTxnRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=4;
    const ACCESS: Access<AddOffsetsToTxnRequest> = Access::groups(AclOperation::Read);

    async fn handle(
        context: Context,
        request: AddOffsetsToTxnRequest,
    ) -> Handled<AddOffsetsToTxnResponse> {
        let code = context
            .await_coordinator(add(&context, &request))
            .await
            .err();
        AddOffsetsToTxnResponse {
            error_code: wire_code(&context, code.unwrap_or(ErrorCode::None), 2),
            ..AddOffsetsToTxnResponse::default()
        }
        .into()
    }
}

async fn add(context: &Context, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let node = &context.node;
    let id = &request.transactional_id;
    admit(context, id)?;
    context.authorize_group(&request.group_id)?;
    // Create `__consumer_offsets` if it is missing. FindCoordinator normally creates it, but clients look up the
    // group's coordinator only after this request.
    if node.image().topic(CONSUMER_OFFSETS).is_none() {
        node.auto_create(None, &[CONSUMER_OFFSETS]).await;
    }
    let image = node.image();
    let topic = image.topic(CONSUMER_OFFSETS);
    let topic = topic.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let partition = TopicPartition {
        topic: topic.name.clone(),
        partition: node.groups.partition_for(&image, &request.group_id)?,
    };
    let producer = producer(request.producer_id, request.producer_epoch);
    node.transactions
        .add_partitions(
            &image,
            id,
            producer,
            vec![partition],
            TransactionVersion::V1,
        )
        .await
}
