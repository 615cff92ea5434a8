//! The APIs of the transaction coordinator, one per file, and their shared helpers.
//!
//! Out of scope: InitProducerId and FindCoordinator, because non-transactional clients use them too. The transactional
//! APIs of partition leaders and of the group coordinator are also implemented elsewhere.

pub(super) mod add_offsets_to_txn;
pub(super) mod add_partitions_to_txn;
pub(super) mod describe_transactions;
pub(super) mod end_txn;
pub(super) mod import_transactions;
pub(super) mod list_transactions;

use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_coordinator::transaction::{Operation, Owner, Producer, ProducerRequest};
use chronik_protocol::Str;
use chronik_types::{ErrorCode, Instant, ProducerEpoch, ProducerId};

use super::Context;
use crate::broker::late_requests::Sender;

pub(super) fn resource(transactional_id: &str) -> Resource<'_> {
    Resource::new(ResourceType::TransactionalId, transactional_id)
}

/// Checks that the client may write with a transactional id.
fn admit(context: &Context, transactional_id: &str) -> Result<(), ErrorCode> {
    context.authorize(AclOperation::Write, resource(transactional_id))
}

/// A request of the first transaction protocol, which may be [late](crate::broker::late_requests).
pub(super) struct Repeatable<'a> {
    context: &'a Context,
    /// The sender, and when its connection was opened. `None` if the request cannot be late.
    origin: Option<(Sender, Instant)>,
}

impl<'a> Repeatable<'a> {
    /// From version 5 on, EndTxn and TxnOffsetCommit belong to the second protocol, whose epochs reveal a late request.
    pub(super) fn new(context: &'a Context, sender: Sender) -> Self {
        let activity = context
            .connection
            .activity
            .as_ref()
            .filter(|_| context.version < 5);
        let origin = activity.map(|activity| (sender, activity.connected_at()));
        Self { context, origin }
    }

    /// If this returns true, the handler must close the connection. No client waits for the response, and one that does
    /// after all repeats the request on a new connection.
    pub(super) fn is_late(&self) -> bool {
        let late = &self.context.node.refusals.late;
        self.origin
            .is_some_and(|(sender, connected_at)| late.is_late(sender, connected_at))
    }

    pub(super) fn note_served(&self) {
        if let Some((sender, connected_at)) = self.origin {
            self.context
                .node
                .refusals
                .late
                .note_served(sender, connected_at);
        }
    }
}

pub(super) const fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
    }
}

/// Runs InitProducerId or EndTxn. A new producer id is allocated only if the coordinator needs one.
pub(super) async fn update_producer(
    context: &Context,
    transactional_id: Str,
    operation: Operation,
) -> Result<Producer, ErrorCode> {
    let node = &context.node;
    let owner = Owner::of(&context.principal);
    let mut request = ProducerRequest {
        transactional_id,
        operation,
        unused_id: None,
        owner,
    };
    loop {
        let image = node.image();
        let updated = node.transactions.update_producer(&image, request.clone());
        match context.await_coordinator(updated).await? {
            Some(producer) => return Ok(producer),
            None => {
                // If no id can be allocated, return COORDINATOR_LOAD_IN_PROGRESS, which the client retries. The client
                // would not understand the controller's error codes.
                let id = async {
                    node.producer_ids
                        .next(node)
                        .await
                        .map_err(|_| ErrorCode::CoordinatorLoadInProgress)
                };
                request.unused_id = Some(context.await_coordinator(id).await?);
            }
        }
    }
}

/// Adapts an error code to the request's version. `fenced_since` is the first version that has PRODUCER_FENCED.
pub(super) fn wire_code(context: &Context, code: ErrorCode, fenced_since: i16) -> i16 {
    match code {
        // If this node is cut off from the controller, another node may have become the coordinator. The errors below
        // may then come from outdated state, and they would not make the client look up the coordinator again. Return
        // NOT_COORDINATOR instead, which triggers a new lookup.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::ProducerFenced
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidTxnState
        | ErrorCode::InvalidProducerIdMapping
            if context.is_cut_off() =>
        {
            ErrorCode::NotCoordinator.code()
        }
        ErrorCode::ProducerFenced if context.version < fenced_since => {
            ErrorCode::InvalidProducerEpoch.code()
        }
        code => code.code(),
    }
}
