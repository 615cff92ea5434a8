//! Imports the chunks of each partition from where the target's log ends.
//!
//! Keeps: a chunk that cannot be read stops its partition, so that no offset is skipped.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_client::{ActiveProducer, Connection};
use chronik_protocol::{BatchIter, empty_batch, marker_batch, rewrite_base_offset_and_epoch};
use chronik_remote::{ArchiveError, Cause, Manifest, Place};
use chronik_types::{
    CollectBTree, Offset, ProducerId, TransactionMarker, TransactionResult, TransactionVersion,
};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{PARTITIONS_AT_ONCE, PlannedTopic, Restore};
use crate::endpoint::{Fault, Partition, Results, with_nothing};
use crate::requests::{self, Import, Imported};
use crate::{CopyProgress, Error, TopicCopy};

/// Small chunks are joined into requests of this size.
const REQUEST_BYTES: usize = 512 << 10;
/// With a slow store they are sent after this time, so that the restore makes progress and its connection stays open.
const JOIN_TIME_MAX: Duration = Duration::from_millis(500);
/// Of one partition.
const REQUESTS_IN_FLIGHT: usize = 3;
/// The reads of the store that the partitions share, and the most of one. Each holds up to about 1 MiB.
const READS_AT_ONCE: usize = 48;
const PARTITION_READS_MAX: usize = 16;
const RETRY_WAIT: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Topics<'a> = [(&'a PlannedTopic, Arc<TopicCopy>)];

/// A partition of the target, and what it gets.
struct Job<'a> {
    partition: Partition,
    place: Place,
    manifest: &'a Manifest,
    /// Where the target's log is known to end.
    end: Cell<i64>,
}

impl Job<'_> {
    fn offsets_left(&self) -> i64 {
        let from = self.end.get().max(self.manifest.log_start.get());
        (self.manifest.end().get() - from).max(0)
    }

    fn bytes_left(&self) -> u64 {
        let left = self
            .manifest
            .entries()
            .filter(|it| it.end.get() > self.end.get());
        left.map(|entry| entry.bytes).sum()
    }
}

fn jobs<'a>(topics: &Topics<'a>) -> Vec<Job<'a>> {
    let of_topic = |(planned, copy): &(&'a PlannedTopic, Arc<TopicCopy>)| {
        let partitions = Partition::all_of(std::slice::from_ref(copy)).into_iter();
        partitions
            .zip(planned.partitions())
            .map(|(partition, (place, point))| Job {
                partition,
                place,
                manifest: &point.manifest,
                end: Cell::new(0),
            })
    };
    topics.iter().flat_map(of_topic).collect()
}

impl From<ArchiveError> for Fault {
    fn from(error: ArchiveError) -> Self {
        match error.cause {
            Cause::Store(_) => Self::Transient(error.to_string()),
            Cause::Missing | Cause::Corrupt(_) | Cause::Newer(_) => {
                Self::Permanent(error.to_string())
            }
        }
    }
}

/// The imports of one partition that await their responses.
struct Pipeline<'a> {
    job: &'a Job<'a>,
    connection: Connection,
    bytes: &'a Cell<u64>,
    sent_end: i64,
    sent: VecDeque<(
        usize,
        chronik_io::task::BoxFuture<'static, Results<Imported>>,
    )>,
}

impl Pipeline<'_> {
    /// `end` is the offset after the batches.
    async fn send(&mut self, batches: Bytes, end: i64) -> Result<(), Fault> {
        let (bytes, log_start) = (batches.len(), self.job.manifest.log_start.get());
        let import = Import {
            expected_end: std::mem::replace(&mut self.sent_end, end),
            log_start,
            batches,
        };
        let imports = std::iter::once((self.job.partition.clone(), import));
        (self.sent).push_back((bytes, Box::pin(requests::import(&self.connection, imports))));
        self.settle(REQUESTS_IN_FLIGHT - 1).await
    }

    async fn settle(&mut self, in_flight: usize) -> Result<(), Fault> {
        while self.sent.len() > in_flight
            && let Some((bytes, response)) = self.sent.pop_front()
        {
            for imported in response.await {
                self.job.end.set(imported?.end);
            }
            self.bytes.set(self.bytes.get() + bytes as u64);
        }
        Ok(())
    }
}

impl Restore<'_> {
    /// Returns the bytes imported, and the first failure of each topic that is incomplete.
    pub(super) async fn import_records(
        &self,
        topics: &Topics<'_>,
    ) -> (u64, BTreeMap<String, String>) {
        let (jobs, bytes) = (jobs(topics), Cell::new(0));
        let waiting = Cell::new(None);
        tokio::select! {
            failed = self.import_all(&jobs, &bytes, &waiting) => (bytes.get(), failed),
            () = self.show_progress(&jobs, &bytes, &waiting) => unreachable!("it never returns"),
        }
    }

    async fn show_progress(
        &self,
        jobs: &[Job<'_>],
        bytes: &Cell<u64>,
        waiting: &Cell<Option<(usize, String)>>,
    ) {
        let began = self.target.clock.now();
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let rate = bytes.get() as f64 / self.target.clock.now().since(began).as_secs_f64();
            let left: u64 = jobs.iter().map(Job::bytes_left).sum();
            self.observer.copying(&CopyProgress {
                bytes: bytes.get(),
                bytes_per_second: rate as u64,
                lag: jobs
                    .iter()
                    .map(|job| job.offsets_left().unsigned_abs())
                    .sum(),
                time_left: Duration::try_from_secs_f64(left as f64 / rate).ok(),
                waiting: waiting.take(),
                stopped: 0,
                ..CopyProgress::default()
            });
        }
    }

    /// Repeats the partitions whose faults may pass, for as long as any makes progress within the client's patience.
    async fn import_all(
        &self,
        jobs: &[Job<'_>],
        bytes: &Cell<u64>,
        waiting: &Cell<Option<(usize, String)>>,
    ) -> BTreeMap<String, String> {
        let (target, mut pending) = (&self.target, jobs.iter().collect::<Vec<_>>());
        let (mut failed, mut progressed) = (BTreeMap::new(), target.clock.now());
        while !pending.is_empty() {
            let before = bytes.get();
            let partitions: Vec<_> = pending.iter().map(|job| job.partition.clone()).collect();
            let routes = with_nothing(&target.routes(&partitions).await);
            let probed = target.ask_leaders(routes, requests::probe).await;
            for (job, probed) in pending.iter().zip(&probed) {
                probed
                    .iter()
                    .for_each(|(imported, _)| job.end.set(imported.end));
            }
            let reads =
                (READS_AT_ONCE / pending.len().min(PARTITIONS_AT_ONCE)).min(PARTITION_READS_MAX);
            let attempts = pending
                .into_iter()
                .zip(probed)
                .map(|(job, probed)| async move {
                    let imported =
                        async { self.import_partition(job, probed?, bytes, reads).await };
                    imported.await.err().map(|fault| (job, fault))
                });
            let faults: Vec<_> = stream::iter(attempts)
                .buffer_unordered(PARTITIONS_AT_ONCE)
                .collect()
                .await;
            if bytes.get() > before {
                progressed = target.clock.now();
            }
            let is_patient = target.clock.now() < progressed + target.client.options().patience;
            pending = Vec::new();
            for (job, fault) in faults.into_iter().flatten() {
                let text = format!("{}: {fault}", job.partition);
                if is_patient && matches!(fault, Fault::Transient(_) | Fault::Missing(_)) {
                    pending.push(job);
                    waiting.set(Some((pending.len(), text)));
                } else {
                    failed
                        .entry(job.partition.topic.name.clone())
                        .or_insert(text);
                }
            }
            if !pending.is_empty() {
                target.client.prefer_another_node();
                tokio::time::sleep(RETRY_WAIT).await;
            }
        }
        failed
    }

    async fn import_partition(
        &self,
        job: &Job<'_>,
        (found, connection): (Imported, Connection),
        bytes: &Cell<u64>,
        reads_at_once: usize,
    ) -> Result<(), Fault> {
        let (archive, manifest) = (&self.backup.archive, job.manifest);
        let mut pipeline = Pipeline {
            job,
            connection,
            bytes,
            sent_end: found.end,
            sent: VecDeque::new(),
        };
        let from = Offset::new(found.end).max(manifest.log_start);
        let (mut joined, mut end) = (Vec::<Bytes>::new(), found.end);
        let chunks = archive.chunks(job.place, manifest, from).await?;
        let mut sent_at = self.target.clock.now();
        let mut parts = archive.read_chunks(job.place, chunks, from, reads_at_once);
        while let Some(batches) = parts.try_next().await? {
            let headers = BatchIter::new(&batches).map_while(Result::ok);
            let mut new = headers.filter(|(_, it)| it.next_offset() > from.get());
            let Some(first) = new.next() else { continue };
            end = new.last().unwrap_or(first).1.next_offset();
            joined.push(batches.slice(first.0..));
            let is_due = self.target.clock.now().since(sent_at) >= JOIN_TIME_MAX;
            if is_due || joined.iter().map(Bytes::len).sum::<usize>() >= REQUEST_BYTES {
                sent_at = self.target.clock.now();
                pipeline.send(concatenated(&mut joined), end).await?;
            }
        }
        if end < manifest.end().get() {
            // Retention has deleted all records, and only the offsets remain.
            end = manifest.end().get();
            joined.push(empty_batch(end - 1));
        }
        if !joined.is_empty()
            || (pipeline.sent.is_empty() && found.start < manifest.log_start.get())
        {
            pipeline.send(concatenated(&mut joined), end).await?;
        }
        pipeline.settle(0).await?;
        match job.end.get() >= manifest.end().get() {
            true => Ok(()),
            false => Err(Fault::Transient("the target stored only a part".to_owned())),
        }
    }

    /// A manifest can end inside a transaction whose outcome was known. Its marker follows the last record.
    pub(super) async fn end_transactions(&self, topics: &Topics<'_>) -> Result<(), Error> {
        let (jobs, target) = (jobs(topics), &self.target);
        let partitions: Vec<_> = jobs.iter().map(|job| job.partition.clone()).collect();
        let bounds = target.bounds(&partitions).await?;
        let open: Vec<_> = (jobs.iter().zip(bounds).filter(|(_, it)| it.stable < it.end)).collect();
        if open.is_empty() {
            return Ok(());
        }
        let key = |job: &Job<'_>| (job.partition.topic.name.clone(), job.partition.id);
        let keys: BTreeSet<_> = open.iter().map(|(job, _)| key(job)).collect_btree();
        let mut producers =
            (target.client.describe_producers(&keys).await).map_err(Error::Target)?;
        let mut imports = Vec::new();
        for (job, bounds) in &open {
            let producers = producers.remove(&key(job)).unwrap_or_default();
            let mut aborted = BTreeSet::new();
            for producer in &producers {
                if self.is_aborted(job, producer).await? {
                    aborted.insert(producer.identity.id);
                }
            }
            imports.push(Import {
                expected_end: bounds.end,
                log_start: -1,
                batches: self.markers(&producers, &aborted, bounds.end),
            });
        }
        let partitions: Vec<_> = open.iter().map(|(job, _)| job.partition.clone()).collect();
        self.append_once(&partitions, &imports).await?;
        let bounds = target.bounds(&partitions).await?;
        match partitions
            .iter()
            .zip(bounds)
            .find(|(_, it)| it.stable < it.end)
        {
            Some((partition, _)) => Err(Error::Failed(format!(
                "{partition} still has an open transaction; run the command again"
            ))),
            None => Ok(()),
        }
    }

    /// Imports into each partition, unless its log no longer ends where the import expects.
    pub(super) async fn append_once(
        &self,
        partitions: &[Partition],
        imports: &[Import],
    ) -> Result<(), Error> {
        let target = &self.target;
        let attempt = || async {
            let routes = with_nothing(&target.routes(partitions).await);
            let probed = target.ask_leaders(routes, requests::probe).await;
            let mut results = Vec::new();
            for ((partition, import), probed) in partitions.iter().zip(imports).zip(probed) {
                match probed {
                    Ok((found, connection)) if found.end == import.expected_end => {
                        let import = std::iter::once((partition.clone(), import.clone()));
                        results.extend(requests::import(&connection, import).await);
                    }
                    other => results.push(other.map(|(found, _)| found)),
                }
            }
            results
        };
        target
            .until_all_succeed(partitions, attempt)
            .await
            .map(drop)
    }

    /// Whether a producer's open transaction was aborted. The chunk with its first record says so; a later one may be
    /// from a leader whose log began after its last record.
    async fn is_aborted(
        &self,
        job: &Job<'_>,
        producer: &ActiveProducer,
    ) -> Result<bool, ArchiveError> {
        let (archive, Some(start)) = (&self.backup.archive, producer.transaction_start) else {
            return Ok(false);
        };
        let start = start.max(job.manifest.log_start);
        let Some(chunk) = archive.chunk_at(job.place, job.manifest, start).await? else {
            return Ok(false);
        };
        let index = archive.chunk_index(job.place, &chunk).await?;
        Ok(index.aborted().entries().iter().any(|entry| {
            entry.producer_id.get() | ProducerId::IMPORTED_BIT == producer.identity.id.get()
                && (entry.first_offset..entry.last_offset).contains(&start)
        }))
    }

    fn markers(
        &self,
        producers: &[ActiveProducer],
        aborted: &BTreeSet<ProducerId>,
        first_offset: i64,
    ) -> Bytes {
        let mut batches = BytesMut::new();
        let open = producers.iter().filter(|it| it.transaction_start.is_some());
        for (producer, offset) in open.zip(first_offset..) {
            let id = producer.identity.id;
            let marker = TransactionMarker {
                producer_id: id,
                producer_epoch: producer.identity.epoch,
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
                result: match aborted.contains(&id) {
                    true => TransactionResult::Abort,
                    false => TransactionResult::Commit,
                },
                version: TransactionVersion::V1,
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

fn concatenated(parts: &mut Vec<Bytes>) -> Bytes {
    match &std::mem::take(parts)[..] {
        [only] => only.clone(),
        several => several.concat().into(),
    }
}
