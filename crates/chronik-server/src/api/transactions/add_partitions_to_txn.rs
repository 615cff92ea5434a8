//! AddPartitionsToTxn: v0-v5. Adds partitions to a transaction before its producer writes to them.
//!
//! Behaviour: either all partitions are added or none. If one partition is unknown or denied, the other partitions get
//! OPERATION_NOT_ATTEMPTED. The response is sent once the change is committed to the transaction log.
//!
//! Version notes: v2 can return PRODUCER_FENCED. From v4 the request is meant for brokers: it can cover several
//! transactions, can verify partitions without adding them, and needs ClusterAction instead of the producer's
//! permissions. Chronik's own nodes use the peer protocol instead of this request.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use chronik_protocol::generated::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use chronik_protocol::generated::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use chronik_types::{ErrorCode, PartitionId, TopicPartition, TransactionVersion};

use super::super::access::TopicKey;
use super::super::{Access, Context, Handled, Handler};
use super::{admit, producer, wire_code};

/// The first version that only brokers send.
const FOR_BROKERS: i16 = 4;

pub(in crate::api) struct AddPartitionsToTxn;

impl Handler for AddPartitionsToTxn {
    type Request = AddPartitionsToTxnRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<AddPartitionsToTxnRequest> = Access::topics(AclOperation::Write);

    async fn handle(
        context: Context,
        request: AddPartitionsToTxnRequest,
    ) -> Handled<AddPartitionsToTxnResponse> {
        let mut response = AddPartitionsToTxnResponse::default();
        if context.version < FOR_BROKERS {
            let transaction = AddPartitionsToTxnTransaction {
                transactional_id: request.v3_and_below_transactional_id,
                producer_id: request.v3_and_below_producer_id,
                producer_epoch: request.v3_and_below_producer_epoch,
                verify_only: false,
                topics: request.v3_and_below_topics,
            };
            let codes = match admit(&context, &transaction.transactional_id) {
                Ok(()) => add(&context, &transaction).await,
                Err(code) => vec![code; partition_count(&transaction.topics)],
            };
            response.results_by_topic_v3_and_below = results(&context, transaction.topics, codes);
            return response.into();
        }
        if let Err(code) = admit_broker(&context) {
            response.error_code = code.code();
            return response.into();
        }
        for transaction in request.transactions {
            let codes = add(&context, &transaction).await;
            response
                .results_by_transaction
                .push(AddPartitionsToTxnResult {
                    transactional_id: transaction.transactional_id,
                    topic_results: results(&context, transaction.topics, codes),
                });
        }
        response.into()
    }
}

fn admit_broker(context: &Context) -> Result<(), ErrorCode> {
    context.authorize(AclOperation::ClusterAction, Resource::CLUSTER)?;
    Ok(())
}

/// Adds or verifies the partitions of one transaction. Returns a code for each, in the request's order.
async fn add(context: &Context, transaction: &AddPartitionsToTxnTransaction) -> Vec<ErrorCode> {
    let node = &context.node;
    let mut resolved = resolve(context, &transaction.topics);
    if resolved.contains(&Err(ErrorCode::UnknownTopicOrPartition)) {
        // Catch up with the metadata log and try again, because the client may have learned of a new topic from another
        // node before this node did.
        node.wait_for_read_barrier().await;
        resolved = resolve(context, &transaction.topics);
    }
    if resolved.iter().any(Result::is_err) {
        let errors = resolved.into_iter().map(Result::err);
        return errors
            .map(|code| code.unwrap_or(ErrorCode::OperationNotAttempted))
            .collect();
    }
    let partitions: Vec<_> = resolved.into_iter().flatten().collect();
    let image = node.image();
    let id = &transaction.transactional_id;
    let producer = producer(transaction.producer_id, transaction.producer_epoch);
    let coordinator = &node.transactions;
    let version = TransactionVersion::V1;
    if transaction.verify_only {
        return coordinator
            .check_partitions(
                &image,
                id,
                producer.id,
                producer.epoch,
                &partitions,
                version,
            )
            .await;
    }
    let count = partitions.len();
    let added = coordinator.add_partitions(&image, id, producer, partitions, version);
    let added = context.await_coordinator(added).await;
    vec![added.err().unwrap_or(ErrorCode::None); count]
}

fn resolve(
    context: &Context,
    topics: &[AddPartitionsToTxnTopic],
) -> Vec<Result<TopicPartition, ErrorCode>> {
    let image = context.node.image();
    let mut resolved = Vec::new();
    for topic in topics {
        let found = context.resolve_topic(&image, TopicKey::Name(&topic.name));
        resolved.extend(topic.partitions.iter().map(|index| {
            let found = found?;
            let partition = PartitionId::new(*index);
            let is_internal = found.name.is_internal() && context.version < FOR_BROKERS;
            if is_internal || image.is_registry_topic(found) {
                return Err(ErrorCode::TopicAuthorizationFailed);
            }
            let known = found.partition(partition).map(|_| TopicPartition {
                topic: found.name.clone(),
                partition,
            });
            known.ok_or(ErrorCode::UnknownTopicOrPartition)
        }));
    }
    resolved
}

fn partition_count(topics: &[AddPartitionsToTxnTopic]) -> usize {
    topics.iter().map(|topic| topic.partitions.len()).sum()
}

fn results(
    context: &Context,
    topics: Vec<AddPartitionsToTxnTopic>,
    codes: Vec<ErrorCode>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut codes = codes.into_iter();
    let results = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().zip(&mut codes);
        let partitions = partitions.map(|(index, code)| AddPartitionsToTxnPartitionResult {
            partition_index: index,
            partition_error_code: wire_code(context, code, 2),
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: partitions.collect(),
        }
    });
    results.collect()
}
