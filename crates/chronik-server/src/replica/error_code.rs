//! The only mapping from Chronik's errors to Kafka's error codes.
//!
//! Exhaustive matches give every error a code, no error maps to `NONE`, and a test prints the whole table. Out of
//! scope: the code for success.

#![deny(clippy::wildcard_enum_match_arm)]

use chronik_log::{AppendError, LogError, ReadError};
use chronik_protocol::BatchError;
use chronik_replication::{AppendRefused, EpochRefused};
use chronik_types::ErrorCode;

use crate::replica::partition::{PartitionError, ProduceError};
use crate::replica::validator::{RecordError, Rejected};

/// An error code with an optional message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: ErrorCode,
    pub(crate) text: Option<String>,
}

impl Failure {
    pub(crate) fn bare(code: ErrorCode) -> Self {
        Self { code, text: None }
    }

    pub(crate) fn with(code: ErrorCode, text: impl ToString) -> Self {
        Self {
            code,
            text: Some(text.to_string()),
        }
    }
}

/// The error code for a partition that cannot serve a request.
pub(crate) fn of_partition(error: &PartitionError) -> ErrorCode {
    match error {
        PartitionError::Unknown => ErrorCode::UnknownTopicOrPartition,
        PartitionError::NotLeader(_) => ErrorCode::NotLeaderOrFollower,
        PartitionError::Epoch(EpochRefused::Fenced, _) => ErrorCode::FencedLeaderEpoch,
        PartitionError::Epoch(EpochRefused::Unknown, _) => ErrorCode::UnknownLeaderEpoch,
        PartitionError::Offline => ErrorCode::KafkaStorageError,
    }
}

/// Whether the error could be caused by outdated metadata on this node, when the client has newer metadata.
/// OUT_OF_ORDER_SEQUENCE_NUMBER is such a code: another node may have become the leader, and the producer may have
/// written its earlier records to that node.
pub(crate) fn may_be_outdated(code: i16) -> bool {
    let outdated = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicId,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownLeaderEpoch,
        ErrorCode::OutOfOrderSequenceNumber,
    ];
    outdated.iter().any(|outdated| outdated.code() == code)
}

/// The error code for a failed append.
pub(crate) fn of_produce(error: &ProduceError) -> ErrorCode {
    Failure::from(error).code
}

/// The error code for a failed read.
pub(crate) fn of_read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt { .. } | ReadError::UnknownOutcomes { .. } | ReadError::File(_) => {
            ErrorCode::KafkaStorageError
        }
        ReadError::Closed => ErrorCode::NotLeaderOrFollower,
    }
}

/// The error code for a failed change to a log.
pub(crate) fn of_log(error: &LogError) -> ErrorCode {
    match error {
        LogError::Exists(_) | LogError::NameTaken(_) | LogError::CaseConflict(..) => {
            ErrorCode::UnknownServerError
        }
        LogError::Offline(_) | LogError::File(_) | LogError::Corrupt(_) => {
            ErrorCode::KafkaStorageError
        }
        LogError::NotFound | LogError::Closed => ErrorCode::NotLeaderOrFollower,
        LogError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        LogError::Busy => ErrorCode::RequestTimedOut,
    }
}

impl From<&Rejected> for Failure {
    fn from(rejected: &Rejected) -> Self {
        match rejected {
            Rejected::Produce(error) => error.into(),
            Rejected::Empty => Self::with(
                ErrorCode::InvalidRecord,
                "a produce request must have exactly one record batch per partition",
            ),
            Rejected::Batch(error) => Self::with(of_batch(error), error),
            Rejected::TooLarge { size, max } => Self::with(
                ErrorCode::MessageTooLarge,
                format!("a batch of {size} bytes exceeds max.message.bytes, which is {max}"),
            ),
            Rejected::LargerThanSegment { size, max } => Self::with(
                ErrorCode::RecordListTooLarge,
                format!("a batch of {size} bytes exceeds segment.bytes, which is {max}"),
            ),
            Rejected::BaseOffset(found) => Self::with(
                ErrorCode::InvalidRecord,
                format!("the base offset of a produced batch must be 0, not {found}"),
            ),
            Rejected::ZstdTooEarly => Self::with(
                ErrorCode::UnsupportedCompressionType,
                "zstd needs Produce version 7 or newer",
            ),
            Rejected::Control => Self::with(
                ErrorCode::InvalidRecord,
                "clients are not allowed to write control batches",
            ),
            Rejected::TransactionalIdMissing => Self::with(
                ErrorCode::TransactionalIdAuthorizationFailed,
                "a request with a transactional batch must have a transactional id",
            ),
            Rejected::ProducerIdMissing => Self::with(
                ErrorCode::InvalidRecord,
                "a transactional batch must have a producer id",
            ),
            Rejected::Verification(failure) => failure.clone(),
            Rejected::InvalidRecords { listed, total } => {
                Self::with(ErrorCode::InvalidRecord, summarize(listed, *total))
            }
            Rejected::Timestamp(_) => Self::with(
                ErrorCode::InvalidTimestamp,
                "One or more records have been rejected due to invalid timestamp",
            ),
            Rejected::DiskReserve => Self::with(
                ErrorCode::KafkaStorageError,
                "disk full: free space is below the reserve",
            ),
            Rejected::FollowerDiskReserve => Self::with(
                ErrorCode::KafkaStorageError,
                "disk full on a follower: fewer than min.insync.replicas in-sync replicas have free space",
            ),
            Rejected::EarlierBatchRefused(code) => Self::with(
                *code,
                "an earlier batch of this producer may be missing, and must be retried first",
            ),
            Rejected::CodecPoolBusy => Self::with(
                ErrorCode::RequestTimedOut,
                "other batches are using the memory for decompression",
            ),
            // NOT_ENOUGH_REPLICAS is used because every client retries this error, and because the error tells the
            // client that nothing was appended.
            Rejected::SchemasUnchecked(reason) => Self::with(
                ErrorCode::NotEnoughReplicas,
                format!("cannot validate the records' schemas: {reason}"),
            ),
        }
    }
}

/// Summarizes the record errors of a batch in Kafka's wording.
fn summarize(errors: &[RecordError], total: usize) -> String {
    let first: Vec<String> = errors
        .iter()
        .take(3)
        .map(|RecordError { index, message }| {
            format!("RecordError(batchIndex={index}, message='{message}')")
        })
        .collect();
    format!(
        "One or more records have been rejected due to {total} record errors in total, and only \
         showing the first three errors at most: [{}]",
        first.join(", ")
    )
}

fn of_batch(error: &BatchError) -> ErrorCode {
    match error {
        // A truncated batch gives INVALID_RECORD, as in Kafka. Kafka requires exactly one complete batch, and a
        // truncated batch fails that check.
        BatchError::Truncated { .. }
        | BatchError::MoreThanOneBatch { .. }
        | BatchError::OldMagic(_)
        | BatchError::Count { .. }
        | BatchError::BaseSequence { .. }
        | BatchError::Record { .. }
        | BatchError::TrailingBytes(_)
        // The following errors occur with a correct CRC, so a retry cannot help. They therefore give INVALID_RECORD
        // instead of the retriable CORRUPT_MESSAGE.
        | BatchError::Codec(_)
        | BatchError::Compression { .. }
        | BatchError::Empty => ErrorCode::InvalidRecord,
        BatchError::TooLarge { .. } | BatchError::OverBudget => ErrorCode::MessageTooLarge,
        BatchError::UnknownMagic(_)
        | BatchError::Length(_)
        | BatchError::Crc { .. } => ErrorCode::CorruptMessage,
    }
}

impl From<&ProduceError> for Failure {
    fn from(error: &ProduceError) -> Self {
        match error {
            ProduceError::Partition(error) => Self::bare(of_partition(error)),
            ProduceError::Refused(AppendRefused::NotEnoughReplicas { in_sync, required }) => {
                Self::with(
                    ErrorCode::NotEnoughReplicas,
                    format!(
                        "the ISR has {in_sync} replica(s), but min.insync.replicas is {}",
                        required.0
                    ),
                )
            }
            ProduceError::Importing => Self::with(
                ErrorCode::PolicyViolation,
                "the topic is being imported, and is read-only until `chronik migrate promote` or the end of \
                 `chronik backup restore`",
            ),
            ProduceError::Closed => Self::bare(ErrorCode::NotLeaderOrFollower),
            ProduceError::NotImporting => Self::bare(ErrorCode::PolicyViolation),
            ProduceError::Log(error) => Self::with(of_append(error), error),
        }
    }
}

fn of_append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Malformed | AppendError::NotContiguous { .. } => ErrorCode::CorruptMessage,
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::StaleLeaderEpoch { .. } | AppendError::Closed | AppendError::Busy => {
            ErrorCode::NotLeaderOrFollower
        }
        AppendError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        AppendError::Storage(_) | AppendError::Fatal => ErrorCode::KafkaStorageError,
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::BatchError;
    use chronik_types::ErrorCode;
    use expect_test::expect;

    use super::*;
    use crate::replica::partition::CurrentLeader;

    #[test]
    fn only_errors_that_newer_metadata_can_fix_count_as_outdated() {
        let leader = CurrentLeader {
            node: None,
            epoch: chronik_types::LeaderEpoch::new(3),
        };
        let may_help = |error| may_be_outdated(of_partition(&error).code());
        assert!(may_help(PartitionError::Unknown));
        assert!(may_help(PartitionError::NotLeader(leader)));
        assert!(may_help(PartitionError::Epoch(
            EpochRefused::Unknown,
            leader
        )));
        assert!(!may_help(PartitionError::Epoch(
            EpochRefused::Fenced,
            leader
        )));
        assert!(
            !may_help(PartitionError::Offline),
            "newer metadata cannot repair a damaged log"
        );
        assert!(!may_be_outdated(ErrorCode::None.code()));
    }

    #[test]
    fn every_rejection_has_a_code_and_none_is_success() {
        let leader = CurrentLeader {
            node: None,
            epoch: chronik_types::LeaderEpoch::new(3),
        };
        let rejections = [
            Rejected::from(PartitionError::Unknown),
            Rejected::from(PartitionError::NotLeader(leader)),
            Rejected::from(PartitionError::Epoch(EpochRefused::Fenced, leader)),
            Rejected::from(PartitionError::Epoch(EpochRefused::Unknown, leader)),
            Rejected::from(PartitionError::Offline),
            Rejected::Produce(ProduceError::Refused(AppendRefused::NotEnoughReplicas {
                in_sync: 1,
                required: chronik_replication::MinIsr(2),
            })),
            Rejected::Produce(ProduceError::Log(AppendError::Fatal)),
            Rejected::Produce(ProduceError::Log(AppendError::Busy)),
            Rejected::Produce(ProduceError::Log(AppendError::Closed)),
            Rejected::Produce(ProduceError::Log(AppendError::LargerThanSegment {
                bytes: 9,
                max: 8,
            })),
            Rejected::Empty,
            Rejected::Batch(BatchError::Crc {
                stored: 1,
                computed: 2,
            }),
            Rejected::Batch(BatchError::OldMagic(1)),
            Rejected::TooLarge { size: 2, max: 1 },
            Rejected::BaseOffset(9),
            Rejected::ZstdTooEarly,
            Rejected::Control,
            Rejected::TransactionalIdMissing,
            Rejected::ProducerIdMissing,
            Rejected::Produce(ProduceError::Log(AppendError::InvalidTxnState {
                producer_id: chronik_types::ProducerId::new(7),
                is_transactional: true,
            })),
            Rejected::LargerThanSegment { size: 2, max: 1 },
            Rejected::InvalidRecords {
                listed: vec![RecordError {
                    index: 3,
                    message: "no key".into(),
                }],
                total: 1,
            },
            Rejected::Timestamp(Vec::new()),
            Rejected::DiskReserve,
            Rejected::EarlierBatchRefused(ErrorCode::NotEnoughReplicas),
            Rejected::CodecPoolBusy,
            Rejected::SchemasUnchecked("no registry"),
        ];
        let mut table = String::new();
        for rejected in &rejections {
            let failure = Failure::from(rejected);
            assert_ne!(failure.code, ErrorCode::None);
            table += &format!("{} {}\n", failure.code, failure.text.unwrap_or_default());
        }
        expect![[r#"
            UNKNOWN_TOPIC_OR_PARTITION 
            NOT_LEADER_OR_FOLLOWER 
            FENCED_LEADER_EPOCH 
            UNKNOWN_LEADER_EPOCH 
            KAFKA_STORAGE_ERROR 
            NOT_ENOUGH_REPLICAS the ISR has 1 replica(s), but min.insync.replicas is 2
            KAFKA_STORAGE_ERROR the node is exiting because its disk failed
            NOT_LEADER_OR_FOLLOWER the log is being truncated or deleted, or its durability is changing
            NOT_LEADER_OR_FOLLOWER the log is closed
            RECORD_LIST_TOO_LARGE a batch of 9 bytes exceeds segment.bytes, which is 8
            INVALID_RECORD a produce request must have exactly one record batch per partition
            CORRUPT_MESSAGE batch is corrupt: stored CRC 00000001, computed CRC 00000002
            INVALID_RECORD batch has the unsupported old magic 1
            MESSAGE_TOO_LARGE a batch of 2 bytes exceeds max.message.bytes, which is 1
            INVALID_RECORD the base offset of a produced batch must be 0, not 9
            UNSUPPORTED_COMPRESSION_TYPE zstd needs Produce version 7 or newer
            INVALID_RECORD clients are not allowed to write control batches
            TRANSACTIONAL_ID_AUTHORIZATION_FAILED a request with a transactional batch must have a transactional id
            INVALID_RECORD a transactional batch must have a producer id
            INVALID_TXN_STATE producer 7 has no ongoing transaction with this partition
            RECORD_LIST_TOO_LARGE a batch of 2 bytes exceeds segment.bytes, which is 1
            INVALID_RECORD One or more records have been rejected due to 1 record errors in total, and only showing the first three errors at most: [RecordError(batchIndex=3, message='no key')]
            INVALID_TIMESTAMP One or more records have been rejected due to invalid timestamp
            KAFKA_STORAGE_ERROR disk full: free space is below the reserve
            NOT_ENOUGH_REPLICAS an earlier batch of this producer may be missing, and must be retried first
            REQUEST_TIMED_OUT other batches are using the memory for decompression
            NOT_ENOUGH_REPLICAS cannot validate the records' schemas: no registry
        "#]]
        .assert_eq(&table);
    }
}
