//! Verifies the partitions of a transactional Produce request with the transaction coordinator (KIP-890).
//!
//! Before v12, the coordinator verifies that the client has added the partitions to the transaction. From v12, the
//! coordinator adds the partitions itself. One call to the coordinator covers the whole request. The call leaves out
//! partitions in which the transaction is already open. The handler waits for the call before it appends anything, so
//! that no later batch on the connection can overtake this request.

use std::collections::BTreeMap;

use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_log::{TransactionalWrite, VerificationGuard};
use chronik_protocol::BatchHeader;
use chronik_protocol::generated::produce_request::{PartitionProduceData, ProduceRequest};
use chronik_types::{
    ErrorCode, PartitionId, ProducerEpoch, ProducerId, TopicId, TopicPartition, TransactionVersion,
};
use chronik_variants::BrokenVariant;

use super::RequestIndex;
use crate::api::Context;
use crate::replica::error_code::Failure;
use crate::replica::validator::Rejected;

/// A batch for a topic that the client may write to.
pub(super) type Batch<'a> = (RequestIndex, TopicId, &'a PartitionProduceData);

/// For each batch, its verification guard or the reason why it is rejected. Batches that need no verification have no
/// entry.
pub(super) type Verified = BTreeMap<RequestIndex, Result<VerificationGuard, Rejected>>;

/// Returns the transactional id if the request has one and contains a transactional batch. The client needs WRITE on
/// that id.
pub(super) fn authorized_id<'r>(
    context: &Context,
    request: &'r ProduceRequest,
) -> Result<Option<&'r str>, ErrorCode> {
    let Some(id) = request.transactional_id.as_deref() else {
        return Ok(None);
    };
    let mut batches = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data);
    if !batches.any(|data| write_of(data, context.version).is_some()) {
        return Ok(None);
    }
    let resource = Resource::new(ResourceType::TransactionalId, id);
    context.authorize(AclOperation::Write, resource)?;
    Ok(Some(id))
}

/// Takes a verification guard for each batch that would open a transaction on its partition, then verifies those
/// partitions with the coordinator.
pub(super) async fn verify(
    context: &Context,
    transactional_id: &str,
    batches: Vec<Batch<'_>>,
) -> Verified {
    let node = &context.node;
    let mut verified = Verified::new();
    let mut producer = None;
    let mut places = Vec::new();
    let mut partitions = Vec::new();
    for (place, topic, data) in batches {
        let Some(write) = write_of(data, context.version) else {
            continue;
        };
        let begun = if *producer.get_or_insert(write) == write {
            begin(context, topic, PartitionId::new(data.index), write)
        } else {
            Err(two_producers())
        };
        match begun {
            Ok(None) => {}
            Ok(Some((guard, partition))) => {
                verified.insert(place, Ok(guard));
                places.push(place);
                partitions.push(partition);
            }
            Err(rejected) => drop(verified.insert(place, Err(rejected))),
        }
    }
    let Some(write) = producer.filter(|_| !partitions.is_empty()) else {
        return verified;
    };
    if write.version == TransactionVersion::V1 && BrokenVariant::NoPartitionVerification.is_active()
    {
        return verified;
    }
    let id = write.producer_id;
    let epoch = write.producer_epoch;
    let check =
        node.check_transaction_partitions(transactional_id, id, epoch, &partitions, write.version);
    let codes = check.await;
    assert_eq!(codes.len(), places.len(), "I8: a partition is unverified");
    for (place, code) in places.into_iter().zip(codes) {
        if code != ErrorCode::None {
            node.metrics.verification_failed(code);
            let failure = to_produce_error(code, context.version);
            verified.insert(place, Err(Rejected::Verification(failure)));
        }
    }
    verified
}

/// Reads the producer id and epoch from the header of a transactional batch; returns `None` for any other batch. The
/// validator checks the rest of the batch later.
fn write_of(data: &PartitionProduceData, version: i16) -> Option<TransactionalWrite> {
    let header = BatchHeader::parse(data.records.as_deref()?).ok()?;
    (header.is_transactional() && header.has_producer()).then(|| TransactionalWrite {
        producer_id: ProducerId::new(header.producer_id),
        producer_epoch: ProducerEpoch::new(header.producer_epoch),
        version: match version {
            ..=11 => TransactionVersion::V1,
            _ => TransactionVersion::V2,
        },
    })
}

fn begin(
    context: &Context,
    topic: TopicId,
    number: PartitionId,
    write: TransactionalWrite,
) -> Result<Option<(VerificationGuard, TopicPartition)>, Rejected> {
    let partition = context.node.partition(topic, number)?;
    let guard = partition.begin_verification(write);
    let guard = guard.map_err(Rejected::Produce)?;
    Ok(guard.map(|guard| (guard, partition.topic_partition())))
}

fn refusal(code: ErrorCode, text: Option<String>) -> Rejected {
    Rejected::Verification(Failure { code, text })
}

fn two_producers() -> Rejected {
    let text = "the transactional batches of one request must have the same producer id and epoch";
    refusal(ErrorCode::InvalidProducerIdMapping, Some(text.to_owned()))
}

/// Translates the coordinator's error into an error that clients of this Produce version can handle.
fn to_produce_error(code: ErrorCode, version: i16) -> Failure {
    let not_added = "the partition was not added to the transaction";
    match code {
        ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => match version {
            ..=10 => Failure::with(ErrorCode::InvalidTxnState, not_added),
            _ => Failure::with(ErrorCode::TransactionAbortable, not_added),
        },
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => Failure::with(
            ErrorCode::InvalidProducerEpoch,
            "the producer is fenced, or its transaction has ended or timed out",
        ),
        ErrorCode::ConcurrentTransactions if version >= 12 => Failure::bare(code),
        // These errors are temporary, so report them as NOT_ENOUGH_REPLICAS, which every client retries.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::NetworkException
        | ErrorCode::OperationNotAttempted => Failure::with(
            ErrorCode::NotEnoughReplicas,
            format!("cannot verify that the partition is in the transaction: {code}"),
        ),
        _ => Failure::bare(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_gets_an_error_that_its_clients_know() {
        let codes = |code| [10, 11, 12].map(|version| to_produce_error(code, version).code.code());
        assert_eq!(codes(ErrorCode::InvalidTxnState), [48, 120, 120]);
        assert_eq!(codes(ErrorCode::TransactionAbortable), [48, 120, 120]);
        assert_eq!(codes(ErrorCode::ConcurrentTransactions), [19, 19, 51]);
        assert_eq!(codes(ErrorCode::CoordinatorNotAvailable), [19; 3]);
        assert_eq!(codes(ErrorCode::ProducerFenced), [47; 3]);
        assert_eq!(codes(ErrorCode::InvalidProducerIdMapping), [49; 3]);
    }
}
