//! TxnOffsetCommit: v0-v6. Commits a group's offsets as part of a transaction.
//!
//! Behaviour: the offsets are written to `__consumer_offsets` as a transactional batch. That batch is verified with the
//! transaction coordinator like any other transactional batch (invariant I8). The response waits until the offsets are
//! replicated (invariant I9). Version notes: v2 adds leader epochs; v3 adds the consumer's generation and member id
//! (KIP-447); v4 can return TRANSACTION_ABORTABLE; v5 adds the partition to the transaction implicitly (KIP-890); v6
//! uses topic ids, and can return the error codes for member epochs.
//!
//! The offsets stay pending until `broker/transactions/markers.rs` passes the transaction marker to the group's shard
//! (decision 0027).

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{OffsetCommit, Reply};
use chronik_log::TransactionalWrite;
use chronik_protocol::generated::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use chronik_protocol::generated::offset_commit_response::OffsetCommitResponseTopic;
use chronik_protocol::generated::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use chronik_protocol::generated::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use chronik_protocol::generated::{
    OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use chronik_types::{
    CONSUMER_OFFSETS, ErrorCode, ProducerEpoch, ProducerId, TopicName, TopicPartition,
    TransactionVersion,
};

use super::super::{Access, Completed, Context, Handled, Handler, transactions};
use super::expect_reply;
use super::offset_commit::{failed, resolve};
use crate::broker::late_requests::Sender;

pub(in crate::api) struct TxnOffsetCommit;

/// Maps a TxnOffsetCommit version to the OffsetCommit version that uses the same error codes.
const fn like_offset_commit(version: i16) -> i16 {
    if version < 6 { 8 } else { 10 }
}

impl Handler for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=6;
    const ACCESS: Access<TxnOffsetCommitRequest> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(
        context: Context,
        mut request: TxnOffsetCommitRequest,
    ) -> Handled<TxnOffsetCommitResponse> {
        let transaction = transactions::resource(&request.transactional_id);
        let allowed = context.authorize(AclOperation::Write, transaction);
        let allowed = allowed.and_then(|()| context.authorize_group(&request.group_id));
        let requested = std::mem::take(&mut request.topics).into_iter();
        let (known, mut topics) = resolve(
            &context,
            allowed,
            context.version >= 6,
            requested.map(read_topic).collect(),
        );
        let sender = Sender::TxnOffsetCommit(request.producer_id, request.producer_epoch);
        let repeatable = transactions::Repeatable::new(&context, sender);
        let is_late = !known.is_empty() && repeatable.is_late();
        if is_late {
            topics.extend(
                known
                    .iter()
                    .map(|topic| failed(topic, ErrorCode::NetworkException)),
            );
        } else if !known.is_empty() {
            match commit(&context, request, known.clone())
                .await
                .inspect(|_| repeatable.note_served())
            {
                Ok(reply) => topics.extend(expect_reply!(reply, OffsetCommit).topics),
                Err(code) => {
                    let code = for_version(code, context.version);
                    topics.extend(known.iter().map(|topic| failed(topic, code)));
                }
            }
        }
        let response = TxnOffsetCommitResponse {
            topics: topics.into_iter().map(write_topic).collect(),
            ..TxnOffsetCommitResponse::default()
        };
        Handled::Now(Completed {
            is_sent: !is_late,
            ..response.into()
        })
    }
}

async fn commit(
    context: &Context,
    request: TxnOffsetCommitRequest,
    topics: Vec<OffsetCommitRequestTopic>,
) -> Result<Reply, ErrorCode> {
    let node = &context.node;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let producer_id = ProducerId::new(request.producer_id);
    let producer_epoch = ProducerEpoch::new(request.producer_epoch);
    let version = match context.version {
        ..5 => TransactionVersion::V1,
        _ => TransactionVersion::V2,
    };
    let write = TransactionalWrite {
        producer_id,
        producer_epoch,
        version,
    };
    let image = node.image();
    let shard = node.groups.partition_for(&image, &request.group_id)?;
    let guard = node.groups.begin_verification(&image, shard, write)?;
    if guard.is_some() {
        let partitions = [TopicPartition {
            topic: TopicName::new(CONSUMER_OFFSETS).expect("the name is valid"),
            partition: shard,
        }];
        let id = &request.transactional_id;
        let checked = node.check_transaction_partitions(
            id,
            producer_id,
            producer_epoch,
            &partitions,
            version,
        );
        match checked.await[0] {
            ErrorCode::None => {}
            // The transaction coordinator is unavailable or busy. Return COORDINATOR_LOAD_IN_PROGRESS, because every
            // client retries that error without looking up its group coordinator again.
            ErrorCode::CoordinatorNotAvailable | ErrorCode::ConcurrentTransactions => {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            ErrorCode::InvalidTxnState => return Err(ErrorCode::TransactionAbortable),
            code => return Err(code),
        }
    }
    let offsets = OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        retention_time_ms: -1,
        topics,
    };
    let commit = chronik_coordinator::TxnOffsetCommit {
        producer_id,
        producer_epoch,
        commit: OffsetCommit::from_wire(offsets, like_offset_commit(context.version)),
    };
    node.groups
        .commit_in_transaction(shard, commit, guard)
        .await
}

/// Replaces codes that clients of an older version treat as fatal or do not know.
const fn for_version(code: ErrorCode, version: i16) -> ErrorCode {
    match (code, version) {
        // Older clients do not handle COORDINATOR_LOAD_IN_PROGRESS here (KAFKA-7296).
        (ErrorCode::CoordinatorLoadInProgress, ..2) => ErrorCode::CoordinatorNotAvailable,
        (ErrorCode::TransactionAbortable, ..4) => ErrorCode::InvalidTxnState,
        _ => code,
    }
}

fn read_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter();
    let partitions = partitions.map(|partition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    });
    OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}

fn write_topic(topic: OffsetCommitResponseTopic) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.into_iter();
    let partitions = partitions.map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
