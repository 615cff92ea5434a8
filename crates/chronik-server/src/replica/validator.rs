//! Validates a produced batch before it is appended.
//!
//! Header, CRC, counts and timestamps are always checked, and uncompressed records are checked in
//! the same pass. A compressed batch is decompressed only if the topic's configuration depends on
//! its records or names another codec, or if its max timestamp is missing.
//! Keeps I14: nothing is allocated by a size that a batch claims.

mod allowance;
mod decompression_budget;
mod record_errors;

use bytes::Bytes;
use chronik_protocol::{
    BatchError, BatchInfo, BatchLimits, Codec, Compression, RecordFacts, TimestampType,
    inspect_records, recompress, set_max_timestamp, validate,
};
use chronik_replication::Acks;
use chronik_types::{ErrorCode, PartitionId, TopicId};

pub(crate) use allowance::Allowance;
pub(crate) use decompression_budget::DecompressionBudget;

use crate::replica::partition::{CurrentLeader, PartitionError, PartitionName, ProduceError};
use crate::settings::topic::ProduceConfig;

/// A batch on its way into the log.
pub(crate) struct AppendRequest {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) acks: Acks,
    /// The version of the Produce request: old ones may not carry zstd.
    pub(crate) version: i16,
    pub(crate) records: Bytes,
}

/// Why a batch was not appended.
#[derive(Debug)]
pub(crate) enum Rejected {
    Produce(ProduceError),
    /// There is no batch at all.
    Empty,
    /// It is not one valid batch of the current format.
    Batch(BatchError),
    /// Larger than `max.message.bytes`.
    TooLarge {
        size: usize,
        max: usize,
    },
    /// Larger than `segment.bytes`.
    LargerThanSegment {
        size: usize,
        max: usize,
    },
    /// Offsets that the client chose itself: giving them is the leader's.
    BaseOffset(i64),
    /// zstd before Produce v7.
    ZstdTooEarly,
    /// A client wrote a control batch.
    Control,
    /// A transactional batch, which nothing can commit yet.
    Transactional,
    /// Records without a key for a compacted topic.
    KeyMissing(Vec<RecordError>),
    /// Too old or too far in the future.
    Timestamp(Vec<RecordError>),
    /// The disk's reserve is used up.
    DiskReserve,
    /// An earlier batch of its producer was refused with this error and has not been retried.
    EarlierBatchRefused(ErrorCode),
    /// It must be opened, and its request's other batches took all that may be opened for one.
    DecompressionLimitExceeded,
}

/// What is wrong with one record of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecordError {
    /// Its place in the batch, from 0.
    pub(crate) index: i32,
    /// For people.
    pub(crate) why: String,
}

impl Rejected {
    /// The records that are to blame, as far as they are known.
    pub(crate) fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::KeyMissing(errors) | Self::Timestamp(errors) => errors,
            Self::Produce(_)
            | Self::Empty
            | Self::Batch(_)
            | Self::TooLarge { .. }
            | Self::LargerThanSegment { .. }
            | Self::BaseOffset(_)
            | Self::ZstdTooEarly
            | Self::Control
            | Self::Transactional
            | Self::DiskReserve
            | Self::EarlierBatchRefused(_)
            | Self::DecompressionLimitExceeded => &[],
        }
    }

    /// Who leads, where the answer is that this node does not.
    pub(crate) fn current_leader(&self) -> Option<CurrentLeader> {
        match self {
            Self::Produce(ProduceError::Partition(error)) => error.current_leader(),
            _ => None,
        }
    }
}

impl From<PartitionError> for Rejected {
    fn from(error: PartitionError) -> Self {
        Self::Produce(ProduceError::Partition(error))
    }
}

/// Validates the batches of one partition, as Kafka's `LogValidator` does.
pub(crate) struct BatchValidator<'a> {
    pub(crate) rules: &'a ProduceConfig,
    pub(crate) budget: &'a DecompressionBudget,
    pub(crate) allowance: &'a Allowance,
    pub(crate) partition: PartitionName<'a>,
    /// Milliseconds since 1970.
    pub(crate) now: i64,
}

impl BatchValidator<'_> {
    /// Validates a batch against its topic's configuration and returns the bytes to store.
    pub(crate) fn check(&self, request: &AppendRequest) -> Result<Bytes, Rejected> {
        let rules = self.rules;
        check_size(request.records.len(), rules)?;
        let info = validate(&request.records, &BatchLimits::default()).map_err(Rejected::Batch)?;
        check_header(request, &info)?;
        let (batch, facts) = self.decompress(request, &info)?;
        let blame = || record_errors::find(&request.records, &info, facts, self);
        // A batch that is wrong in both ways is refused for its timestamps.
        if !rules.log_append_time {
            let newest = facts.map_or(info.header.max_timestamp, |facts| facts.max_timestamp);
            let oldest = facts.map_or(info.header.base_timestamp, |facts| facts.min_timestamp);
            let is_out = |found| found >= 0 && !rules.timestamps.contains(found, self.now);
            if is_out(newest) || is_out(oldest) {
                return Err(Rejected::Timestamp(blame()));
            }
        }
        if let Some(facts) = facts
            && rules.keys_required
            && facts.first_null_key.is_some()
        {
            return Err(Rejected::KeyMissing(blame()));
        }
        // It may have grown.
        check_size(batch.len(), rules)?;
        Ok(batch)
    }

    /// The batch in its topic's codec, and what was seen of its records where they were looked at.
    fn decompress(
        &self,
        request: &AppendRequest,
        info: &BatchInfo,
    ) -> Result<(Bytes, Option<RecordFacts>), Rejected> {
        let records = &request.records;
        let other = |how: &Compression| info.header.codec() != Ok(how.codec);
        if let Some(how) = self.rules.compression.filter(other) {
            let packed = self.within(|budget| {
                let (batch, facts) = recompress(records, how, budget)?;
                Ok((facts, batch))
            });
            return packed.map(|(facts, batch)| (batch, Some(facts)));
        }
        // sarama before 1.45.1 leaves the max timestamp at -1.
        let lacks_max_timestamp = info.header.max_timestamp < info.header.base_timestamp;
        let must_decompress =
            self.rules.keys_required || self.rules.limits_timestamps() || lacks_max_timestamp;
        let facts = match info.records {
            None if must_decompress => {
                let seen = self.within(|budget| Ok((inspect_records(records, budget)?, ())))?;
                Some(seen.0)
            }
            seen => seen,
        };
        // Retention, compaction and lookup by time trust the header, so correct it as Kafka does.
        let batch = match facts {
            Some(facts) if facts.max_timestamp != info.header.max_timestamp => {
                let mut corrected = records.to_vec();
                set_max_timestamp(
                    &mut corrected,
                    TimestampType::CreateTime,
                    facts.max_timestamp,
                );
                corrected.into()
            }
            _ => records.clone(),
        };
        Ok((batch, facts))
    }

    /// Opens a batch in the node's room, at its request's expense: a failure costs all that it
    /// was allowed.
    fn within<T>(
        &self,
        open: impl Fn(usize) -> Result<(RecordFacts, T), BatchError>,
    ) -> Result<(RecordFacts, T), Rejected> {
        if !self.allowance.may_open() {
            return Err(Rejected::DecompressionLimitExceeded);
        }
        let open = |budget| open(budget).inspect_err(|_| self.allowance.opened(budget));
        let (facts, made) = self.budget.with(open).map_err(Rejected::Batch)?;
        self.allowance.opened(facts.opened_bytes);
        Ok((facts, made))
    }
}

fn check_size(size: usize, rules: &ProduceConfig) -> Result<(), Rejected> {
    if size == 0 {
        return Err(Rejected::Empty);
    }
    if size > rules.max_message_bytes {
        let max = rules.max_message_bytes;
        return Err(Rejected::TooLarge { size, max });
    }
    if size > rules.segment_bytes {
        let max = rules.segment_bytes;
        return Err(Rejected::LargerThanSegment { size, max });
    }
    Ok(())
}

fn check_header(request: &AppendRequest, info: &BatchInfo) -> Result<(), Rejected> {
    if info.header.base_offset != 0 {
        return Err(Rejected::BaseOffset(info.header.base_offset));
    }
    if info.header.is_control() {
        return Err(Rejected::Control);
    }
    if info.header.is_transactional() {
        return Err(Rejected::Transactional);
    }
    if info.header.codec() == Ok(Codec::Zstd) && request.version < 7 {
        return Err(Rejected::ZstdTooEarly);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
