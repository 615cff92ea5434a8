//! Appends a batch to a partition that this node leads, for Produce and for dead letters.

use std::sync::Arc;

use chronik_log::{AppendError, VerificationGuard};
use chronik_types::Timestamp;

use super::Broker;
use super::refused_batches::SequencedBatch;
use super::registry::ValidatedTopic;
use crate::replica::partition::{Append, Partition, ProduceError};
use crate::replica::validator::{Allowance, AppendRequest, BatchValidator, Rejected, Validated};
use crate::resources::disk_space::ReserveUse;

impl Broker {
    /// Validates a batch and appends it; the result may still wait for its acks.
    pub(crate) async fn append_batch(
        self: &Arc<Self>,
        allowance: &mut Allowance,
        request: AppendRequest,
        sequenced: Option<SequencedBatch>,
        guard: Option<VerificationGuard>,
    ) -> Result<Append, Rejected> {
        let partition = self.partition(request.topic, request.partition)?;
        let rules = partition.rules();
        let logs = self.replicas.logs();
        let mut validator = BatchValidator {
            rules: &rules,
            codecs: logs.codec_pool(),
            allowance,
            partition: partition.name(),
            now: self.env.clock.wall().as_millis(),
        };
        let Validated { batch, schemas } = validator.check(&request).await?;
        if let Some(used) = schemas {
            // Boxed, so that the state of a request to another topic stays small.
            let topic = ValidatedTopic {
                id: request.topic,
                name: &partition.topic,
                context: &rules.schema_context,
            };
            Box::pin(self.validate_schemas(topic, &batch, &used, validator.allowance)).await?;
        }
        let has_grown = batch.len() > request.records.len();
        let now = self.env.clock.latest_wall();
        let disk = &self.disk_space;
        if let Some(refusal) = self.disk_refusal(&partition, batch.len(), now) {
            // Tombstones are the only way to delete records of a compacted topic.
            let is_admitted = disk.admits_from_reserve(ReserveUse::Tombstones, batch.len())
                && Box::pin(validator.has_only_tombstones(batch.clone())).await;
            if !is_admitted {
                return Err(refusal);
            }
        }
        let instant = self.env.clock.now();
        let earlier_error = sequenced.and_then(|b| self.refusals.batches.error_before(&b, instant));
        // With state, the log checks the order: the earlier batch may have reached another leader.
        if let (Some(code), Some(batch)) = (earlier_error, sequenced)
            && !partition.has_producer(batch.producer_id())
        {
            return Err(Rejected::EarlierBatchRefused(code));
        }
        self.cold_reads.note_write(instant);
        let append = partition
            .append(request.acks, |log, leadership| {
                let append = chronik_log::AppendAsLeader {
                    now,
                    leader_epoch: leadership.epoch,
                    batch,
                };
                log.append_verified(append, guard)
            })
            .map_err(|error| match (error, earlier_error) {
                (ProduceError::Log(AppendError::OutOfOrderSequence { .. }), Some(code)) => {
                    Rejected::EarlierBatchRefused(code)
                }
                (error, _) => Rejected::Produce(error),
            })?;
        self.metrics.produced(append.appended.bytes);
        if has_grown {
            // The request's own size does not bound what its rebuilt batches queue for the journal.
            logs.wait_for_journal_space().await;
        }
        Ok(append)
    }

    /// Why the disks of the leader or of its followers cannot take so many bytes, if they cannot.
    pub(crate) fn disk_refusal(
        &self,
        partition: &Partition,
        bytes: usize,
        now: Timestamp,
    ) -> Option<Rejected> {
        match self.disk_space.admits(now.as_millis(), bytes) {
            true => (partition.needs_full_follower()).then_some(Rejected::FollowerDiskReserve),
            false => Some(Rejected::DiskReserve),
        }
    }
}
