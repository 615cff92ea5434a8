//! Validates and repairs a produced batch before it is appended, as Kafka's `LogValidator` does.
//!
//! Every record of every batch is read, whatever its codec. A wrong max timestamp or timestamp type is corrected in the
//! header. A batch with wrong offset deltas, or with a codec other than the topic's, is rebuilt. Upholds invariant I14:
//! codecs run on a stream, within the node's `CodecPool`. Out of scope: `LogAppendTime` and the producer's sequence,
//! which the log handles under its lock, and checking that the collected schema ids are registered
//! (`registry/validation`).

mod allowance;
mod imported;
mod record_errors;
pub(crate) mod schema_ids;

use bytes::Bytes;
use chronik_io::task;
use chronik_log::{CodecPool, CodecPoolBusy};
use chronik_protocol::{
    BatchError, BatchHeader, Codec, CodecDemand, CodecLimits, Compression, RecordSummary,
    TimestampType, for_each_record, inspect_contents, inspect_records, read_demand, recompress,
    rewrite_demand, set_max_timestamp, validate,
};
use chronik_replication::Acks;
use chronik_settings::topic::ProduceConfig;
use chronik_types::{ErrorCode, PartitionId, TopicId};

pub(crate) use allowance::Allowance;
pub(crate) use imported::{InvalidImport, validate_imported};
use record_errors::RecordChecker;
pub(crate) use record_errors::RecordError;
use schema_ids::{IDS, UsedSchemas};

use crate::replica::error_code::Failure;
use crate::replica::partition::{CurrentLeader, PartitionError, PartitionName, ProduceError};

/// An uncompressed batch above this size is checked on a blocking thread.
const INLINE_UNCOMPRESSED_BYTES: usize = 2 << 20;

/// A produced batch, before validation.
pub(crate) struct AppendRequest {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) acks: Acks,
    /// The version of the Produce request. Old versions may not carry zstd.
    pub(crate) version: i16,
    /// Whether the request has a transactional id, which a transactional batch requires.
    pub(crate) has_transactional_id: bool,
    /// False for the broker's own records, which have no schema.
    pub(crate) is_from_client: bool,
    pub(crate) records: Bytes,
}

/// A batch that passed validation. Its schemas have yet to be checked against the registry.
pub(crate) struct Validated {
    /// The bytes to store.
    pub(crate) batch: Bytes,
    /// `None` unless the topic validates schemas.
    pub(crate) schemas: Option<Box<UsedSchemas>>,
}

/// Why a batch was not appended.
#[derive(Debug)]
pub(crate) enum Rejected {
    Produce(ProduceError),
    /// There is no batch at all.
    Empty,
    /// The records are not exactly one valid batch of the current format.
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
    /// The base offset is not zero. Only the leader assigns offsets.
    BaseOffset(i64),
    /// The batch uses zstd in a Produce request before v7.
    ZstdTooEarly,
    /// A client wrote a control batch.
    Control,
    /// A transactional batch in a request without a transactional id.
    TransactionalIdMissing,
    /// A transactional batch without a producer id.
    ProducerIdMissing,
    /// The transaction coordinator did not confirm the batch, or could not be reached.
    Verification(Failure),
    /// Some records lack a key on a compacted topic, are too large after decompression, or have no valid schema.
    InvalidRecords {
        listed: Vec<RecordError>,
        total: usize,
    },
    /// A timestamp that is too old, too far in the future, or of the wrong type.
    Timestamp(Vec<RecordError>),
    /// The free disk space is below the reserve.
    DiskReserve,
    /// A follower is needed to commit the batch, and that follower's free disk space is below the reserve.
    FollowerDiskReserve,
    /// An earlier batch of the same producer may have been refused, here or by a previous leader, and not been retried.
    EarlierBatchRefused(ErrorCode),
    /// The memory for decompression or compression did not become free in time.
    CodecPoolBusy,
    /// The batch's schemas cannot be checked now, for this reason.
    SchemasUnchecked(&'static str),
}

impl Rejected {
    /// The first records that broke a rule.
    pub(crate) fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::InvalidRecords { listed, .. } | Self::Timestamp(listed) => listed,
            Self::Produce(_)
            | Self::Empty
            | Self::Batch(_)
            | Self::TooLarge { .. }
            | Self::LargerThanSegment { .. }
            | Self::BaseOffset(_)
            | Self::ZstdTooEarly
            | Self::Control
            | Self::TransactionalIdMissing
            | Self::ProducerIdMissing
            | Self::Verification(_)
            | Self::DiskReserve
            | Self::FollowerDiskReserve
            | Self::EarlierBatchRefused(_)
            | Self::CodecPoolBusy
            | Self::SchemasUnchecked(_) => &[],
        }
    }

    /// The leader hint that goes with this error.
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

/// Validates one batch.
pub(crate) struct BatchValidator<'a> {
    pub(crate) rules: &'a ProduceConfig,
    pub(crate) codecs: &'a CodecPool,
    pub(crate) allowance: &'a mut Allowance,
    pub(crate) partition: PartitionName<'a>,
    /// The current time in milliseconds since 1970.
    pub(crate) now: i64,
}

impl BatchValidator<'_> {
    /// Validates a batch against its topic's configuration.
    pub(crate) async fn check(&mut self, request: &AppendRequest) -> Result<Validated, Rejected> {
        check_size(request.records.len(), self.rules)?;
        let header = validate(&request.records).map_err(Rejected::Batch)?;
        let codec = header.codec().map_err(Rejected::Batch)?;
        check_header(request, &header)?;
        let batch = request.records.slice(..header.size());
        let (summary, schemas) = self.check_records(&batch, &header).await?;
        let batch = self.repair(batch, &header, codec, summary).await?;
        let schemas = schemas.filter(|_| request.is_from_client);
        Ok(Validated { batch, schemas })
    }

    async fn repair(
        &self,
        batch: Bytes,
        header: &BatchHeader,
        codec: Codec,
        summary: RecordSummary,
    ) -> Result<Bytes, Rejected> {
        let rules = self.rules;
        let how = rules.compression.unwrap_or_else(|| codec.into());
        if how.codec != codec || !summary.has_sequential_offsets {
            return self.rebuild(batch, how, summary).await;
        }
        // Correct the header's max timestamp and timestamp type if needed, because retention, compaction and lookup by
        // time rely on them. For example, sarama before 1.45.1 leaves the max timestamp at -1.
        let is_correct = header.max_timestamp == summary.max_timestamp
            && header.timestamp_type() == TimestampType::CreateTime;
        if is_correct || rules.log_append_time {
            return Ok(batch);
        }
        let mut corrected = batch.to_vec();
        set_max_timestamp(
            &mut corrected,
            TimestampType::CreateTime,
            summary.max_timestamp,
        );
        Ok(corrected.into())
    }

    /// Whether a batch holds only tombstones for a compacted topic. The batch must have passed [`Self::check`].
    pub(crate) async fn has_only_tombstones(&self, batch: Bytes) -> bool {
        if !self.rules.keys_required {
            return false;
        }
        let demand = read_demand(&batch);
        let job = move |limits| {
            let mut has_value = false;
            for_each_record(&batch, limits, |record| has_value |= record.has_value)?;
            Ok(!has_value)
        };
        matches!(self.run(demand, job).await, Ok(Ok(true)))
    }

    async fn check_records(
        &mut self,
        batch: &Bytes,
        header: &BatchHeader,
    ) -> Result<(RecordSummary, Option<Box<UsedSchemas>>), Rejected> {
        let checker = RecordChecker::new(self.rules, header, self.now, self.allowance.errors);
        let records = batch.clone();
        let rules = self.rules.schemas;
        let job = move |limits: CodecLimits| {
            let mut checker = checker.clone();
            let mut schemas = UsedSchemas::new(rules);
            let summary = match &mut schemas {
                None => inspect_records(&records, limits, |record| checker.check(record)),
                Some(schemas) => inspect_contents(&records, limits, IDS, |record, contents| {
                    checker.check(record);
                    schemas.add(record.index, contents);
                }),
            };
            Ok((summary?, checker, schemas))
        };
        let checked = if header.codec() != Ok(Codec::None) {
            let demand = read_demand(batch);
            match self.codecs.try_inline(demand, &job) {
                Some(checked) => {
                    let summary = checked.as_ref().map(|(summary, ..)| summary);
                    let bytes = summary.map_or(usize::MAX, |summary| summary.decompressed_bytes);
                    self.allowance.spend_inline(bytes).await;
                    checked
                }
                None => self.run(demand, job).await?,
            }
        } else if batch.len() > INLINE_UNCOMPRESSED_BYTES {
            task::blocking(move || job(CodecLimits::NONE)).await
        } else {
            job(CodecLimits::NONE)
        };
        let (summary, checker, schemas) = checked.map_err(Rejected::Batch)?;
        checker.finish(self.partition).inspect_err(|rejected| {
            self.allowance.errors -= rejected.record_errors().len();
        })?;
        Ok((summary, schemas))
    }

    async fn rebuild(
        &self,
        batch: Bytes,
        how: Compression,
        summary: RecordSummary,
    ) -> Result<Bytes, Rejected> {
        let size_max = self.rules.max_message_bytes;
        let demand = rewrite_demand(&batch, how, summary.decompressed_bytes, size_max);
        let job = move |limits| recompress(&batch, how, size_max, limits);
        let rebuilt = self.run(demand, job).await?.map_err(Rejected::Batch)?;
        check_size(rebuilt.len(), self.rules)?;
        Ok(rebuilt)
    }

    async fn run<T: Send + 'static>(
        &self,
        demand: CodecDemand,
        job: impl Fn(CodecLimits) -> Result<T, BatchError> + Send + Sync + 'static,
    ) -> Result<Result<T, BatchError>, Rejected> {
        // The future is boxed to keep the caller's future small, because not every request needs this step.
        let ran = Box::pin(self.codecs.run(demand, self.allowance.deadline, job)).await;
        ran.map_err(|CodecPoolBusy| Rejected::CodecPoolBusy)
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

fn check_header(request: &AppendRequest, header: &BatchHeader) -> Result<(), Rejected> {
    if header.base_offset != 0 {
        return Err(Rejected::BaseOffset(header.base_offset));
    }
    if header.is_control() {
        return Err(Rejected::Control);
    }
    if header.is_transactional() && !header.has_producer() {
        return Err(Rejected::ProducerIdMissing);
    }
    if header.is_transactional() && !request.has_transactional_id {
        return Err(Rejected::TransactionalIdMissing);
    }
    if header.codec() == Ok(Codec::Zstd) && request.version < 7 {
        return Err(Rejected::ZstdTooEarly);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
