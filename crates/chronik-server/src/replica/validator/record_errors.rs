//! A topic's rules for single records, and the errors of the records that break them.
//!
//! As in Kafka, a record has at most one error, and its key is checked before its timestamp.

use chronik_protocol::{BatchHeader, Codec, RecordInfo, TimestampType};
use chronik_settings::topic::{ProduceConfig, TimestampBounds};

use super::Rejected;
use crate::replica::partition::PartitionName;

const NO_TIMESTAMP: i64 = -1;

/// What is wrong with one record of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecordError {
    /// The record's position in the batch, from 0.
    pub(crate) index: i32,
    pub(crate) message: String,
}

/// Checks the records of one batch and collects their errors.
#[derive(Clone, Debug)]
pub(super) struct RecordChecker {
    keys_required: bool,
    /// The size limit of a record, which applies only to compressed batches.
    record_bytes_max: usize,
    /// `None` if the topic has `LogAppendTime`.
    bounds: Option<TimestampBounds>,
    /// Whether the producer set the batch's timestamp type to `LogAppendTime`.
    claims_log_append_time: bool,
    /// The current time in milliseconds since 1970.
    now: i64,
    /// The first violations, at most `listed_max`.
    listed: Vec<(RecordInfo, Violation)>,
    listed_max: usize,
    total: usize,
    has_invalid_timestamp: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Violation {
    KeyMissing,
    TooLarge(usize),
    OutOfRange(TimestampBounds),
    TimestampType,
}

impl RecordChecker {
    pub(super) fn new(
        rules: &ProduceConfig,
        header: &BatchHeader,
        now: i64,
        listed_max: usize,
    ) -> Self {
        Self {
            keys_required: rules.keys_required,
            record_bytes_max: match header.codec() {
                Ok(Codec::None) => usize::MAX,
                _ => rules.max_decompressed_record_bytes,
            },
            bounds: (!rules.log_append_time).then_some(rules.timestamps),
            claims_log_append_time: header.timestamp_type() == TimestampType::LogAppendTime,
            now,
            listed: Vec::new(),
            listed_max,
            total: 0,
            has_invalid_timestamp: false,
        }
    }

    pub(super) fn check(&mut self, record: RecordInfo) {
        let Some(violation) = self.violation(&record) else {
            return;
        };
        self.total += 1;
        self.has_invalid_timestamp |=
            !matches!(violation, Violation::KeyMissing | Violation::TooLarge(_));
        if self.listed.len() < self.listed_max {
            self.listed.push((record, violation));
        }
    }

    fn violation(&self, record: &RecordInfo) -> Option<Violation> {
        if record.bytes > self.record_bytes_max {
            return Some(Violation::TooLarge(self.record_bytes_max));
        }
        if self.keys_required && !record.has_key {
            return Some(Violation::KeyMissing);
        }
        match self.bounds.filter(|_| record.timestamp != NO_TIMESTAMP) {
            Some(bounds) if bounds.contains(record.timestamp, self.now) => None,
            Some(bounds) => Some(Violation::OutOfRange(bounds)),
            None if self.claims_log_append_time => Some(Violation::TimestampType),
            None => None,
        }
    }

    /// Fails if any record broke a rule.
    pub(super) fn finish(self, partition: PartitionName<'_>) -> Result<(), Rejected> {
        if self.total == 0 {
            return Ok(());
        }
        let errors = self.listed.iter().map(|(record, violation)| RecordError {
            index: record.index,
            message: violation.message(record, partition, self.now),
        });
        Err(if self.has_invalid_timestamp {
            Rejected::Timestamp(errors.collect())
        } else {
            Rejected::InvalidRecords {
                listed: errors.collect(),
                total: self.total,
            }
        })
    }
}

impl Violation {
    /// The text that Kafka returns.
    fn message(self, record: &RecordInfo, partition: PartitionName<'_>, now: i64) -> String {
        match self {
            Self::KeyMissing => format!(
                "Compacted topic cannot accept message without key in topic partition {partition}"
            ),
            Self::TooLarge(max) => format!(
                "A record of {} bytes after decompression exceeds max.decompressed.message.bytes ({max}) in topic \
                 partition {partition}",
                record.bytes
            ),
            Self::OutOfRange(bounds) => format!(
                "Timestamp {} of message with offset {} is out of range. The timestamp should be \
                 within [{}, {}]",
                record.timestamp,
                record.offset,
                now.saturating_sub(bounds.before_ms),
                now.saturating_add(bounds.after_ms)
            ),
            Self::TimestampType => format!(
                "Invalid timestamp type in message with offset {}. Producer should not set \
                 timestamp type to LogAppendTime.",
                record.offset
            ),
        }
    }
}
