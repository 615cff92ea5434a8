//! InitProducerId: v0-v5. Gives a producer its id and epoch.
//!
//! Behaviour: every request without a transactional id gets a new producer id with epoch 0. The id comes from a block
//! that the controller granted. If the request has a transactional id, the coordinator aborts the open transaction and
//! fences the previous producer. A cluster without transactions refuses such a request with
//! TRANSACTIONAL_ID_AUTHORIZATION_FAILED, because every client reports that error at once instead of retrying. Version
//! notes: in v3 a running producer can send its current id and epoch (KIP-360); v4 can return PRODUCER_FENCED.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::transaction::{Operation, Producer};
use chronik_protocol::Str;
use chronik_protocol::generated::init_producer_id_request::InitProducerIdRequest;
use chronik_protocol::generated::init_producer_id_response::InitProducerIdResponse;
use chronik_types::ErrorCode;

use super::transactions::{producer, resource, update_producer, wire_code};
use super::{Access, Context, Handled, Handler};

pub(super) struct InitProducerId;

impl Handler for InitProducerId {
    type Request = InitProducerIdRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<InitProducerIdRequest> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: InitProducerIdRequest,
    ) -> Handled<InitProducerIdResponse> {
        let initialized = match &request.transactional_id {
            Some(id) => init_transactional(&context, id, &request).await,
            None => init_idempotent(&context).await,
        };
        match initialized {
            Ok(producer) => InitProducerIdResponse {
                producer_id: producer.id.get(),
                producer_epoch: producer.epoch.get(),
                ..InitProducerIdResponse::default()
            },
            Err(code) => InitProducerIdResponse {
                error_code: wire_code(&context, code, 4),
                producer_id: -1,
                producer_epoch: -1,
                ..InitProducerIdResponse::default()
            },
        }
        .into()
    }
}

async fn init_idempotent(context: &Context) -> Result<Producer, ErrorCode> {
    authorize_idempotence(context)?;
    let id = tokio::select! {
        biased;
        id = context.node.producer_ids.next(&context.node) => id?,
        () = context.until_stranded() => return Err(ErrorCode::CoordinatorLoadInProgress),
    };
    Ok(producer(id.get(), 0))
}

async fn init_transactional(
    context: &Context,
    id: &Str,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    context.authorize(AclOperation::Write, resource(id))?;
    let expected = match (request.producer_id, request.producer_epoch) {
        _ if id.is_empty() => return Err(ErrorCode::InvalidRequest),
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(producer(id, epoch)),
    };
    let init = Operation::Init {
        timeout_ms: request.transaction_timeout_ms,
        expected,
    };
    update_producer(context, id.clone(), init).await
}

/// Requires WRITE on any topic, or IDEMPOTENT_WRITE on the cluster (KIP-679).
fn authorize_idempotence(context: &Context) -> Result<(), ErrorCode> {
    if context.node.may_write_any_topic(context.caller()) {
        return Ok(());
    }
    context.authorize(AclOperation::IdempotentWrite, Resource::CLUSTER)
}
