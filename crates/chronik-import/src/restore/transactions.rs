//! Ends the transactions whose markers are missing from a restore. Those that are open at the end are aborted. Those
//! whose markers were in a damaged object get the outcomes in the chunks' footers.
//!
//! Invariant: an aborted transaction whose marker was lost with a damaged object is ended within the range of lost
//! offsets, so a later commit by its producer cannot make its records visible. Out of scope: a lost range with fewer
//! offsets than there are open transactions. Not all markers fit then, so a committed transaction may stay open. If its
//! producer's next transaction aborts, the committed records are hidden too.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use chronik_client::ActiveProducer;
use chronik_protocol::{marker_batch, rewrite_base_offset_and_epoch};
use chronik_remote::ArchiveError;
use chronik_types::{
    CollectBTree, Offset, PartitionId, ProducerId, TransactionMarker, TransactionResult,
    TransactionVersion,
};

use super::Restore;
use super::records::{Job, Topics, jobs};
use crate::error::Error;
use crate::requests::Import;
use crate::route::{Fault, Side};

/// A transaction that is open at the target.
struct OpenTransaction {
    producer: ActiveProducer,
    /// The offset of the transaction's abort marker, if it was aborted.
    aborted_at: Option<Offset>,
}

fn key(job: &Job<'_>) -> (String, PartitionId) {
    (job.partition.topic.name.clone(), job.partition.id)
}

impl Restore<'_> {
    /// Aborts the transactions that are still open after the last record. They were decided after the cut.
    pub(super) async fn end_transactions(&self, topics: &Topics<'_>) -> Result<(), Error> {
        let jobs = jobs(topics);
        let target = &self.target;
        let partitions: Vec<_> = jobs.iter().map(|job| job.partition.clone()).collect();
        let bounds = target.bounds(&partitions).await?;
        let open: Vec<_> = jobs
            .iter()
            .zip(bounds)
            .filter(|(_, bounds)| bounds.stable < bounds.end)
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        let keys: BTreeSet<_> = open.iter().map(|(job, _)| key(job)).collect_btree();
        let mut producers = target
            .client
            .describe_producers(&keys)
            .await
            .map_err(Error::Target)?;
        let mut imports = Vec::new();
        for (job, bounds) in &open {
            let producers = producers.remove(&key(job)).unwrap_or_default();
            let open = producers
                .into_iter()
                .filter(|producer| producer.transaction_start.is_some());
            let aborted_at = Some(Offset::new(bounds.end));
            let open: Vec<_> = open
                .map(|producer| OpenTransaction {
                    producer,
                    aborted_at,
                })
                .collect();
            imports.push(Import {
                expected_end: bounds.end,
                log_start: -1,
                batches: self.markers(&open, bounds.end),
            });
        }
        let partitions: Vec<_> = open.iter().map(|(job, _)| job.partition.clone()).collect();
        self.append_once(&partitions, &imports).await?;
        let bounds = target.bounds(&partitions).await?;
        match partitions
            .iter()
            .zip(bounds)
            .find(|(_, bounds)| bounds.stable < bounds.end)
        {
            Some((partition, _)) => Err(Error::Failed(format!(
                "{partition} still has an open transaction; run the command again"
            ))),
            None => Ok(()),
        }
    }

    /// Builds markers for the open transactions at the start of `gap`, a range of lost offsets. Returns the markers and
    /// their number. The target's log must end before the gap.
    pub(super) async fn markers_in_gap(
        &self,
        job: &Job<'_>,
        gap: Range<i64>,
    ) -> Result<(Bytes, i64), Fault> {
        let keys = BTreeSet::from([key(job)]);
        let described = self.target.client.describe_producers(&keys).await;
        let mut described = described.map_err(|error| Fault::of(Side::Target, &error))?;
        let producers = described.remove(&key(job)).unwrap_or_default();
        let mut open = self.outcomes(job, producers).await?;
        // The gap may be too small for all markers, so sort them by priority. A transaction that is aborted after the
        // gap comes last, because its original marker will still be restored.
        open.sort_by_key(|transaction| match transaction.aborted_at {
            Some(at) if at.get() <= gap.end => (0, at),
            None => (1, Offset::ZERO),
            Some(at) => (2, at),
        });
        open.truncate(usize::try_from(gap.end - gap.start).unwrap_or(0));
        let count = i64::try_from(open.len()).expect("they fit into the gap");
        Ok((self.markers(&open, gap.start), count))
    }

    async fn outcomes(
        &self,
        job: &Job<'_>,
        producers: Vec<ActiveProducer>,
    ) -> Result<Vec<OpenTransaction>, ArchiveError> {
        let mut open = Vec::new();
        for producer in producers {
            if let Some(start) = producer.transaction_start {
                let aborted_at = self.aborted_at(job, producer.identity.id, start).await?;
                open.push(OpenTransaction {
                    producer,
                    aborted_at,
                });
            }
        }
        Ok(open)
    }

    /// Returns the offset of the transaction's abort marker, if it was aborted. The outcome is read from the chunk that
    /// holds the transaction's first record. A later chunk may lack it, because that chunk may come from a leader whose
    /// log began after the transaction's last record.
    async fn aborted_at(
        &self,
        job: &Job<'_>,
        producer: ProducerId,
        start: Offset,
    ) -> Result<Option<Offset>, ArchiveError> {
        let archive = &self.backup.archive;
        let start = start.max(job.manifest.log_start);
        let Some(chunk) = archive
            .find_chunk_at(job.partition_key, job.manifest, start)
            .await?
        else {
            return Ok(None);
        };
        let index = archive.chunk_index(job.partition_key, &chunk).await?;
        let aborted = index.aborted().entries().iter().find(|entry| {
            entry.producer_id.get() | ProducerId::IMPORTED_BIT == producer.get()
                && (entry.first_offset..entry.last_offset).contains(&start)
        });
        Ok(aborted.map(|entry| entry.last_offset))
    }

    fn markers(&self, open: &[OpenTransaction], first_offset: i64) -> Bytes {
        let mut batches = BytesMut::new();
        for (
            OpenTransaction {
                producer,
                aborted_at,
            },
            offset,
        ) in open.iter().zip(first_offset..)
        {
            let marker = TransactionMarker {
                producer_id: producer.identity.id,
                producer_epoch: producer.identity.epoch,
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
                result: if aborted_at.is_some() {
                    TransactionResult::Abort
                } else {
                    TransactionResult::Commit
                },
                version: TransactionVersion::V1,
                decided_at: None,
            };
            let time = producer
                .last_timestamp
                .unwrap_or_else(|| self.target.clock.wall());
            let at = batches.len();
            batches.extend_from_slice(&marker_batch(&marker, time));
            rewrite_base_offset_and_epoch(&mut batches[at..], offset, -1);
        }
        batches.freeze()
    }
}
