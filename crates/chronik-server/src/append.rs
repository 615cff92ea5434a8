//! Appends a batch to a partition that this node leads. Used by Produce, and for writes to the dead-letter topics of
//! share groups.

use std::sync::Arc;

use chronik_log::{AppendError, PartitionLog, VerificationGuard};
use chronik_variants::BrokenVariant;

use crate::broker::Broker;
use crate::broker::refused_batches::{IN_FLIGHT_MAX, RETRY_FROM_OLDEST, SequencedBatch};
use crate::registry::{Registry, ValidatedTopic};
use crate::replica::partition::{Append, Leadership, ProduceError};
use crate::replica::validator::{Allowance, AppendRequest, BatchValidator, Rejected, Validated};
use crate::resources::disk_space::ReserveUse;

/// Validates a batch and appends it to the leader's log. Does not wait for the requested acks; the caller can await
/// them through the returned `Append`.
pub(crate) async fn append_batch(
    node: &Broker,
    registry: &Arc<Registry>,
    allowance: &mut Allowance,
    request: AppendRequest,
    sequenced: Option<SequencedBatch>,
    guard: Option<VerificationGuard>,
) -> Result<Append, Rejected> {
    let partition = node.partition(request.topic, request.partition)?;
    let rules = partition.rules();
    let logs = node.replicas.logs();
    let mut validator = BatchValidator {
        rules: &rules,
        codecs: logs.codec_pool(),
        allowance,
        partition: partition.name(),
        now: node.env.clock.wall().as_millis(),
    };
    let Validated { batch, schemas } = validator.check(&request).await?;
    if let Some(used) = schemas {
        // The validation is boxed, so that the future stays small for topics without schema validation.
        let topic = ValidatedTopic {
            id: request.topic,
            name: &partition.topic,
            context: &rules.schema_context,
        };
        Box::pin(registry.validate_schemas(topic, &batch, &used, validator.allowance)).await?;
    }
    let has_grown = batch.len() > request.records.len();
    let now = node.env.clock.latest_wall();
    let disk = &node.disk_space;
    if let Some(refusal) = node.disk_refusal(&partition, batch.len(), now) {
        // Tombstones may use the disk reserve, because they are the only way to delete records of a compacted topic.
        let is_admitted = disk.admits_from_reserve(ReserveUse::Tombstones, batch.len())
            && Box::pin(validator.has_only_tombstones(batch.clone())).await;
        if !is_admitted {
            return Err(refusal);
        }
    }
    let instant = node.env.clock.now();
    let mut earlier_error = sequenced.and_then(|b| node.refusals.batches.error_before(&b, instant));
    // If an earlier batch of this producer was just refused, refuse this batch too, so that it cannot overtake the
    // retry of the earlier batch. This does not apply if the log has state for the producer. Such a log checks the
    // sequence itself, and the earlier batch may have been stored through another leader.
    if let (Some(code), Some(batch)) = (earlier_error, sequenced)
        && !partition.has_producer(batch.producer_id())
    {
        return Err(Rejected::EarlierBatchRefused(code));
    }
    node.cold_reads.note_write(instant);
    // In a new log, a producer's first batch must have sequence 0. An empty log is new. A log also counts as new for
    // `IN_FLIGHT_MAX` after its first write, because another producer may have written just before this batch arrived.
    let is_first = sequenced
        .zip(partition.first_written.get())
        .is_some_and(|(batch, at)| {
            instant.since(*at) < IN_FLIGHT_MAX && !partition.has_producer(batch.producer_id())
        });
    let write = |log: &Arc<PartitionLog>, leadership: Leadership| {
        let offsets = log.offsets();
        let is_empty = offsets.log_end.get() == 0;
        if is_empty || (is_first && offsets.log_start.get() == 0) {
            sequenced.map_or(Ok(()), |batch| batch.check_first())?;
        }
        if let Some(batch) = sequenced.filter(|_| leadership.epoch.get() > 0)
            && let Some(gap) = batch.gap()
            && !log.has_producer(batch.producer_id())
            && !node.refusals.batches.is_oldest(&batch)
            && !BrokenVariant::FirstBatchOvertaken.is_active()
        {
            earlier_error = Some(RETRY_FROM_OLDEST);
            return Err(gap);
        }
        if is_empty {
            partition.first_written.get_or_init(|| instant);
        }
        let append = chronik_log::AppendAsLeader {
            now,
            leader_epoch: leadership.epoch,
            batch,
        };
        log.append_verified(append, guard)
    };
    let is_open = |batch: SequencedBatch| partition.has_open_transaction(batch.producer_id());
    let append = if rules.trash.is_closed && sequenced.is_some_and(is_open) {
        partition.append_to_open_transaction(request.acks, write)
    } else {
        partition.append(request.acks, write)
    };
    let append = append.map_err(|error| match (error, earlier_error) {
        (ProduceError::Log(AppendError::OutOfOrderSequence { .. }), Some(code)) => {
            Rejected::EarlierBatchRefused(code)
        }
        (error, _) => Rejected::Produce(error),
    })?;
    node.metrics.produced(append.appended.bytes);
    if has_grown {
        // Validation rebuilt the batch and made it larger, so the journal got more bytes than the request had. Wait for
        // journal space again to apply backpressure.
        logs.wait_for_journal_space().await;
    }
    Ok(append)
}
