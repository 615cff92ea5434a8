//! Imports each partition's chunks, starting at the target's log end offset.
//!
//! Invariant: a chunk that cannot be read stops its partition, unless damage is to be skipped. Each offset that is
//! skipped is reported.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::{BatchIter, empty_batch};
use chronik_remote::{ArchiveError, Cause, Damage, Manifest, PartitionKey, Piece, Reading};
use chronik_types::{Offset, Timestamp};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::request_limit::RequestLimit;
use super::{PlannedTopic, Restore, cut, damage, explained};
use crate::error::Error;
use crate::observer::CopyProgress;
use crate::requests::{self, Import, Imported};
use crate::route::{Fault, Partition, Results, without_arguments};
use crate::topic_copy::TopicCopy;

/// The number of partitions that are read concurrently.
const PARTITIONS_AT_ONCE: usize = 16;
/// Batches read from the store are combined into requests of at least this size.
const REQUEST_BYTES_MIN: usize = 512 << 10;
/// A partition's request size is this many bytes per concurrent store read. Larger requests let the target sync less
/// often. There is enough memory for them, because a partition gets many concurrent reads only when it is restored
/// alone.
const REQUEST_BYTES_PER_READ: usize = 64 << 10;
/// The time after which the batches read so far are sent, even if they do not fill a request. With a slow store, this
/// keeps the restore progressing and its connection open.
const JOIN_TIME_MAX: Duration = Duration::from_millis(500);
/// A partition may have a quarter as many requests in flight as it has concurrent reads, but is always allowed at least
/// this many.
const REQUESTS_IN_FLIGHT_MIN: usize = 3;
/// The number of concurrent store reads for all partitions together, and the maximum for one partition. Each read holds
/// up to about 1 MiB.
const READS_AT_ONCE: usize = 48;
const PARTITION_READS_MAX: usize = 32;
const RETRY_WAIT: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Topics<'a> = [(&'a PlannedTopic, Arc<TopicCopy>)];

/// A partition of the target, and the manifest to import into it.
pub(super) struct Job<'a> {
    pub(super) partition: Partition,
    pub(super) partition_key: PartitionKey,
    pub(super) manifest: &'a Manifest,
    cut: Timestamp,
    /// When the manifest was written.
    written: Timestamp,
    /// The topic's name in the backup.
    original: &'a str,
    /// The damage that is not reported yet, because the next piece may extend it.
    damage: RefCell<Vec<Damage>>,
    /// Damage that begins below this offset has already been recorded, so a retry does not report it again.
    damage_end: Cell<Option<Offset>>,
    /// The last known log end offset at the target.
    end: Cell<i64>,
    request_limit: Cell<RequestLimit>,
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
            .filter(|entry| entry.end.get() > self.end.get());
        left.map(|entry| entry.bytes).sum()
    }
}

/// Returns a function that maps a partition's size to its number of concurrent store reads. `sizes` are the sizes of
/// all partitions, and `at_once` is the number of partitions that are read at the same time.
pub(super) fn reads_ahead(
    sizes: impl Iterator<Item = u64>,
    at_once: usize,
) -> impl Fn(u64) -> usize + Copy + 'static {
    let mut sizes: Vec<_> = sizes.collect();
    sizes.sort_unstable();
    let largest: u64 = sizes.iter().rev().take(at_once).sum();
    let per_read = largest.div_ceil(READS_AT_ONCE as u64).max(1);
    move |bytes| {
        usize::try_from(bytes / per_read)
            .unwrap_or(usize::MAX)
            .clamp(2, PARTITION_READS_MAX)
    }
}

/// The offset after the last batch.
pub(super) fn end_of(batches: &Bytes) -> Offset {
    let last = BatchIter::new(batches).map_while(Result::ok).last();
    last.map_or(Offset::ZERO, |(_, header)| {
        Offset::new(header.next_offset())
    })
}

pub(super) fn jobs<'a>(topics: &Topics<'a>) -> Vec<Job<'a>> {
    let of_topic = |(planned, copy): &(&'a PlannedTopic, Arc<TopicCopy>)| {
        let partitions = Partition::all_of(std::slice::from_ref(copy)).into_iter();
        let original = planned.original.name.as_str();
        let cut = planned.cut;
        partitions
            .zip(planned.partitions())
            .map(move |(partition, (partition_key, point))| Job {
                original,
                damage: RefCell::default(),
                damage_end: Cell::new(None),
                partition,
                partition_key,
                manifest: &point.manifest,
                cut,
                written: point.newest.map(|version| version.time).unwrap_or_default(),
                end: Cell::new(0),
                request_limit: Cell::new(RequestLimit::NONE),
            })
    };
    topics.iter().flat_map(of_topic).collect()
}

impl From<ArchiveError> for Fault {
    fn from(error: ArchiveError) -> Self {
        match error.cause {
            Cause::Store(_) => Self::Transient(error.to_string()),
            Cause::Missing | Cause::Corrupt(_) | Cause::Newer(_) => {
                Self::Permanent(explained(&error))
            }
        }
    }
}

/// The imports of one partition that await their responses.
struct Pipeline<'a> {
    job: &'a Job<'a>,
    connection: Connection,
    bytes: &'a Cell<u64>,
    /// Where the target's log ended when this attempt began; `None` if the connection had already closed then.
    first_end: Option<i64>,
    sent_end: i64,
    in_flight_max: usize,
    sent: VecDeque<(
        usize,
        chronik_io::task::BoxFuture<'static, Results<Imported>>,
    )>,
}

impl Pipeline<'_> {
    /// Sends the batches in as many requests as the job's limit needs. `end` is the offset after them.
    async fn send(&mut self, mut batches: Bytes, end: i64) -> Result<(), Fault> {
        while let Some(first) = split_to_limit(&mut batches, self.job.request_limit.get().bytes()) {
            let end = end_of(&first).get();
            self.send_request(first, end).await?;
        }
        self.send_request(batches, end).await
    }

    async fn send_request(&mut self, batches: Bytes, end: i64) -> Result<(), Fault> {
        assert!(
            end >= self.sent_end,
            "I18: the restore of {} went back from offset {} to {end}",
            self.job.partition,
            self.sent_end
        );
        assert_eq!(
            batches.is_empty(),
            end == self.sent_end,
            "I18: a restore advances only by batches"
        );
        let bytes = batches.len();
        let log_start = self.job.manifest.log_start.get();
        let import = Import {
            expected_end: std::mem::replace(&mut self.sent_end, end),
            log_start,
            batches,
        };
        let imports = std::iter::once((self.job.partition.clone(), import));
        self.sent
            .push_back((bytes, Box::pin(requests::import(&self.connection, imports))));
        self.await_responses(self.in_flight_max - 1).await
    }

    async fn await_responses(&mut self, in_flight: usize) -> Result<(), Fault> {
        while self.sent.len() > in_flight
            && let Some((bytes, response)) = self.sent.pop_front()
        {
            for imported in response.await {
                let imported = imported.inspect_err(|_| self.note_failure(bytes))?;
                self.job.end.set(imported.end);
                self.job
                    .request_limit
                    .update(|limit| limit.after_success(bytes));
            }
            self.bytes.set(self.bytes.get() + bytes as u64);
        }
        Ok(())
    }

    /// Updates the request limit if the connection has closed. Uses the largest request in flight, because any of them
    /// may have caused the close.
    fn note_failure(&self, failed_bytes: usize) {
        if self.connection.is_closed() {
            let largest = self
                .sent
                .iter()
                .map(|(bytes, _)| *bytes)
                .fold(failed_bytes, usize::max);
            let has_stored_any = Some(self.job.end.get()) != self.first_end;
            self.job
                .request_limit
                .update(|limit| limit.after_close(largest, has_stored_any));
        }
    }
}

impl Restore<'_> {
    /// Imports the records of all topics. Returns the number of bytes imported, and the first failure of each
    /// incomplete topic.
    pub(super) async fn import_records(
        &self,
        topics: &Topics<'_>,
    ) -> (u64, BTreeMap<String, String>) {
        let jobs = jobs(topics);
        let bytes = Cell::new(0);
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

    /// Imports all partitions. Retries those with transient faults until no partition has made progress for the
    /// client's `patience`.
    async fn import_all(
        &self,
        jobs: &[Job<'_>],
        bytes: &Cell<u64>,
        waiting: &Cell<Option<(usize, String)>>,
    ) -> BTreeMap<String, String> {
        let target = &self.target;
        let mut pending = jobs.iter().collect::<Vec<_>>();
        let mut failed = BTreeMap::new();
        let mut progressed = target.clock.now();
        while !pending.is_empty() {
            let before = bytes.get();
            let partitions: Vec<_> = pending.iter().map(|job| job.partition.clone()).collect();
            let routes = without_arguments(&target.routes(&partitions).await);
            let probed = target.request_from_leaders(routes, requests::probe).await;
            for (job, probed) in pending.iter().zip(&probed) {
                probed
                    .iter()
                    .for_each(|(imported, _)| job.end.set(imported.end));
            }
            let reads = reads_ahead(
                pending.iter().map(|job| job.bytes_left()),
                PARTITIONS_AT_ONCE,
            );
            let attempts = pending
                .into_iter()
                .zip(probed)
                .map(|(job, probed)| async move {
                    let imported = async {
                        let (found, connection) = probed?;
                        self.import_partition(
                            job,
                            found,
                            connection,
                            bytes,
                            reads(job.bytes_left()),
                        )
                        .await
                    };
                    let fault = imported.await.err();
                    self.report_damage(job);
                    fault.map(|fault| (job, fault))
                });
            let faults: Vec<_> = stream::iter(attempts)
                .buffer_unordered(PARTITIONS_AT_ONCE)
                .collect()
                .await;
            if bytes.get() > before {
                progressed = target.clock.now();
            }
            let may_retry = target.clock.now() < progressed + target.client.options().patience;
            pending = Vec::new();
            for (job, fault) in faults.into_iter().flatten() {
                let text = format!("{}: {fault}", job.partition);
                if may_retry && matches!(fault, Fault::Transient(_) | Fault::Missing(_)) {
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

    fn report_damage(&self, job: &Job<'_>) {
        let found = job.damage.take().into_iter();
        self.report(
            found.map(|damaged| damage::of_records(job.original, job.partition_key.1, damaged)),
        );
    }

    async fn import_partition(
        &self,
        job: &Job<'_>,
        found: Imported,
        connection: Connection,
        bytes: &Cell<u64>,
        reads_at_once: usize,
    ) -> Result<(), Fault> {
        let archive = &self.backup.archive;
        let manifest = job.manifest;
        let mut pipeline = Pipeline {
            job,
            first_end: (!connection.is_closed()).then_some(found.end),
            connection,
            bytes,
            sent_end: found.end,
            in_flight_max: (reads_at_once / 4).max(REQUESTS_IN_FLIGHT_MIN),
            sent: VecDeque::new(),
        };
        let from = Offset::new(found.end).max(manifest.log_start);
        let mut joined = Vec::<Bytes>::new();
        let mut end = found.end;
        let reading = Reading {
            from,
            ahead: reads_at_once,
            on_damage: self.backup.on_damage,
        };
        let request_bytes = (reads_at_once * REQUEST_BYTES_PER_READ).max(REQUEST_BYTES_MIN);
        let mut sent_at = self.target.clock.now();
        let mut pieces = archive.read_records(job.partition_key, manifest, reading);
        while let Some(piece) = pieces.try_next().await? {
            let batches = match piece {
                Piece::Batches(batches) => cut::abort_later(batches, job.cut, job.written),
                Piece::Damaged(damage) => {
                    let lost = damage.lost.clone();
                    if job.damage_end.get() <= Some(lost.start) {
                        job.damage_end.set(Some(lost.end));
                        damage.add_to(&mut job.damage.borrow_mut());
                    }
                    if end > manifest.log_start.get() && !lost.is_empty() {
                        if !joined.is_empty() {
                            pipeline.send(concatenated(&mut joined), end).await?;
                        }
                        pipeline.await_responses(0).await?;
                        let (markers, count) =
                            self.markers_in_gap(job, end..lost.end.get()).await?;
                        joined.extend((count > 0).then_some(markers));
                        end += count;
                    }
                    continue;
                }
            };
            self.report_damage(job);
            let headers = BatchIter::new(&batches).map_while(Result::ok);
            let mut new = headers.filter(|(_, header)| header.next_offset() > end.max(from.get()));
            let Some(first) = new.next() else { continue };
            end = new.last().unwrap_or(first).1.next_offset();
            joined.push(batches.slice(first.0..));
            let is_due = self.target.clock.now().since(sent_at) >= JOIN_TIME_MAX;
            if is_due || joined.iter().map(Bytes::len).sum::<usize>() >= request_bytes {
                sent_at = self.target.clock.now();
                pipeline.send(concatenated(&mut joined), end).await?;
            }
        }
        if end < manifest.end().get() {
            // The last records were deleted or lost, so an empty batch advances the log past their offsets.
            end = manifest.end().get();
            joined.push(empty_batch(end - 1));
        }
        if !joined.is_empty()
            || (pipeline.sent.is_empty() && found.start < manifest.log_start.get())
        {
            pipeline.send(concatenated(&mut joined), end).await?;
        }
        pipeline.await_responses(0).await?;
        if job.end.get() >= manifest.end().get() {
            Ok(())
        } else {
            Err(Fault::Transient("the target stored only a part".to_owned()))
        }
    }

    /// Sends each import to its partition, unless the partition's log end offset differs from the expected one. A
    /// repeated run therefore does not append twice.
    pub(super) async fn append_once(
        &self,
        partitions: &[Partition],
        imports: &[Import],
    ) -> Result<(), Error> {
        let target = &self.target;
        let attempt = || async {
            let routes = without_arguments(&target.routes(partitions).await);
            let probed = target.request_from_leaders(routes, requests::probe).await;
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
}

/// Splits off the leading batches that fit into the limit, and at least one batch. Returns `None` if no batch would
/// remain.
fn split_to_limit(batches: &mut Bytes, bytes_max: usize) -> Option<Bytes> {
    if batches.len() <= bytes_max {
        return None;
    }
    let mut later = BatchIter::new(batches).map_while(Result::ok).skip(1);
    let (position, _) = later.find(|(position, header)| position + header.size() > bytes_max)?;
    Some(batches.split_to(position))
}

fn concatenated(parts: &mut Vec<Bytes>) -> Bytes {
    match &std::mem::take(parts)[..] {
        [only] => only.clone(),
        several => several.concat().into(),
    }
}
