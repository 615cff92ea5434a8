//! Readers of data that is not in memory may not make those wait who read what is being written.
//!
//! A steady load is written to one topic and read at once, each partition by a consumer of its own.
//! Beside it nobody reads, or eight clients read another topic again and again, out of the page cache
//! before each time: as fast as they can, which is the target, or at 25 MB/s each. Where the disk is
//! fast the first takes all processors, and only the second tells what cold reads do by themselves.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::{Client, Connection, OffsetSpec};
use chronik_protocol::BatchIter;
use chronik_testkit::Reserved;
use chronik_testkit::stats::median;
use chronik_types::PartitionId;
use tokio::task::JoinSet;

use super::{baseline, interleaved, is_within, mib, millis, times};
use crate::batches::{FETCH, create_topic, fetch_from};
use crate::disk::{make_cold, write_back};
use crate::fill::Fill;
use crate::paced::{Latencies, expect_no_errors};
use crate::process::BytesRead;
use crate::setup::{block_on, progress};
use crate::steady::{RECORDS, Steady};
use crate::{Failure, Outcome, Setup, Size};

const TIMES_MAX: u32 = 2;
const READERS: i32 = 8;
const TAILS: i32 = 4;

/// Whether there are readers, and the bytes per second at which each of them stops for a while.
const KINDS: [Option<u64>; 3] = [None, Some(u64::MAX), Some(25_000_000)];

/// How long a fetch at the end of the log waits.
const MAX_WAIT_MS: i32 = 200;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(cold(setup, size))
}

async fn cold(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let pairs = size.pick(4, 1);
    let time = size.pick(Duration::from_secs(12), Duration::from_secs(2));
    let folder = setup.folder("cold")?;
    let at = Reserved::new()?;
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let old = Fill::new("cold", READERS, size.pick(4_000_000, 40_000));
    old.create(&node.kafka).await?;
    old.write(&node.kafka).await?;
    progress(format_args!("cold: {} written", mib(old.bytes())));
    let first = Connection::connect(&node.kafka).await?;
    create_topic(&first, "tail", TAILS).await?;
    let load = Steady::new(size, &[("tail", TAILS)])?;
    load.warm(&node.kafka, time / 4).await?;
    let mut latencies = [const { Vec::new() }; KINDS.len()];
    let mut produced = [const { Vec::new() }; KINDS.len()];
    let mut read = [(0, 0); KINDS.len()];
    for kind in interleaved(KINDS.len(), pairs) {
        write_back()?;
        let readers = match KINDS[kind] {
            Some(rate) => Some(Readers::start(&node.kafka, &old, folder.path(), rate).await?),
            None => None,
        };
        let before = BytesRead::of(node.pid())?.from_disk;
        let (written, measured) = measure_tails(&node.kafka, &load, time).await?;
        if let Some(readers) = readers {
            read[kind].0 += readers.finish()?;
            read[kind].1 += BytesRead::of(node.pid())?.from_disk - before;
        }
        latencies[kind].push(measured.percentile(size.percentile()));
        produced[kind].push(written.percentile(size.percentile()));
        progress(format_args!(
            "cold: {}, p50 {}, p99 {}; produce alone p50 {}, p99 {}",
            [
                "nobody reads",
                "readers at full speed",
                "readers at 25 MB/s"
            ][kind],
            millis(measured.percentile(50)),
            millis(measured.percentile(99)),
            millis(written.percentile(50)),
            millis(written.percentile(99)),
        ));
    }
    let alone = baseline(&latencies[0]);
    let [_, fast, slow] = latencies.map(|mut all| median(&mut all));
    let [_, fast_produced, slow_produced] = produced.map(|mut all| median(&mut all));
    let said = |latency, produced| {
        format!(
            "{:.2} times: {}, {} without; until it is acknowledged {}",
            times(latency, alone),
            millis(latency),
            millis(alone),
            millis(produced)
        )
    };
    let mut outcome = Outcome::default();
    outcome.judge(
        format!(
            "end to end latency p{} at {} MB/s beside {READERS} readers of cold data, median of {pairs}",
            size.percentile(),
            Steady::rate(size) / 1_000_000
        ),
        "at most 2 times that without",
        said(fast, fast_produced),
        // On a busy machine readers at full speed leave nobody a processor.
        is_within(size, size.pick(fast, slow), TIMES_MAX, alone),
    );
    outcome.figure(
        "the same beside readers at 25 MB/s each",
        said(slow, slow_produced),
    );
    let seconds = time.as_secs_f64() * pairs as f64;
    let rate = |bytes: u64| bytes as f64 / 1e6 / seconds;
    outcome.figure(
        "what these readers got, and how much of it from the disk",
        format!(
            "{:.0} and {:.0} MB/s; the slow ones {:.0} and {:.0} MB/s",
            rate(read[1].0),
            rate(read[1].1),
            rate(read[2].0),
            rate(read[2].1)
        ),
    );
    Ok(outcome)
}

/// Runs the load with a consumer at the end of each partition. From when a batch was due: until it
/// was acknowledged, and until a consumer had it.
async fn measure_tails(
    kafka: &str,
    load: &Steady,
    time: Duration,
) -> Result<(Latencies, Latencies), Failure> {
    let client = Client::connect(&[kafka.to_owned()]).await?;
    let ends = (0..TAILS).map(|p| (PartitionId::new(p), OffsetSpec::Latest));
    let ends = client
        .list_offsets("tail", &ends.collect::<Vec<_>>())
        .await?;
    let mut tails = Vec::new();
    for (partition, end) in ends {
        let end = end.ok_or_else(|| Failure::new("a partition has no end"))?;
        let connection = Connection::connect(kafka).await?;
        tails.push((connection, partition.get(), end.offset.get()));
    }
    let running = load.start(kafka).await?;
    let (begun, stop) = (running.begun, Arc::new(AtomicBool::new(false)));
    let mut consumers = JoinSet::new();
    for (connection, partition, end) in tails {
        let (load, stop) = (load.clone(), Arc::clone(&stop));
        consumers.spawn(async move {
            let mut latencies = Vec::new();
            let mut at = end;
            loop {
                let was_over = stop.load(Ordering::Relaxed);
                let records = fetch(&connection, "tail", partition, at, MAX_WAIT_MS).await?;
                let now = Instant::now();
                for (from, next) in batches(&records)? {
                    let number = (from - end).unsigned_abs() / RECORDS;
                    let due = load.due(begun, partition.unsigned_abs() as usize, number);
                    latencies.push(now.saturating_duration_since(due));
                    at = next;
                }
                if was_over && records.is_empty() {
                    return Ok::<_, Failure>(latencies);
                }
            }
        });
    }
    let written = running.finish_after(time).await?;
    stop.store(true, Ordering::Relaxed);
    let mut all = Vec::new();
    while let Some(ended) = consumers.join_next().await {
        all.extend(ended.map_err(|e| Failure::new(format!("a consumer died: {e}")))??);
    }
    match all.len() == written.count() {
        true => Ok((written, Latencies::new(all)?)),
        false => Err(Failure::new(format!(
            "{} batches written, {} consumed",
            written.count(),
            all.len()
        ))),
    }
}

/// Clients that read everything, again and again. They end when this is dropped.
struct Readers {
    read: Arc<AtomicU64>,
    tasks: JoinSet<Result<(), Failure>>,
}

impl Readers {
    async fn start(kafka: &str, old: &Fill, data: &Path, rate: u64) -> Result<Self, Failure> {
        let read = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for partition in 0..old.partitions {
            let connection = Connection::connect(kafka).await?;
            let files = data.join(format!("{}-{partition}", old.topic));
            make_cold(&files)?;
            tasks.spawn(read_again(
                connection,
                old.clone(),
                partition,
                files,
                Arc::clone(&read),
                rate,
            ));
        }
        Ok(Self { read, tasks })
    }

    /// Bytes that they have read; an error if one of them has ended.
    fn finish(mut self) -> Result<u64, Failure> {
        match self.tasks.try_join_next() {
            Some(ended) => Err(Failure::new(format!("a reader ended: {ended:?}"))),
            None => Ok(self.read.load(Ordering::Relaxed)),
        }
    }
}

async fn read_again(
    connection: Connection,
    old: Fill,
    partition: i32,
    files: PathBuf,
    read: Arc<AtomicU64>,
    rate: u64,
) -> Result<(), Failure> {
    let end = i64::try_from(old.per_partition).unwrap_or(i64::MAX);
    let mut next = tokio::time::Instant::now();
    loop {
        let mut at = 0;
        while at < end {
            let records = fetch(&connection, &old.topic, partition, at, 0).await?;
            read.fetch_add(records.len() as u64, Ordering::Relaxed);
            next += Duration::from_secs_f64(records.len() as f64 / rate as f64);
            tokio::time::sleep_until(next).await;
            let last = batches(&records)?.last().map(|(_, next)| *next);
            at = last.ok_or_else(|| Failure::new(format!("nothing at offset {at}")))?;
        }
        make_cold(&files)?;
    }
}

async fn fetch(
    connection: &Connection,
    topic: &str,
    partition: i32,
    at: i64,
    max_wait_ms: i32,
) -> Result<Bytes, Failure> {
    let request = fetch_from(topic, partition, at, max_wait_ms);
    let response = connection.call(&request, FETCH).await?;
    expect_no_errors(&response)?;
    let mut partitions = response.responses.into_iter().flat_map(|t| t.partitions);
    Ok(partitions
        .next()
        .and_then(|p| p.records)
        .unwrap_or_default())
}

/// First offset and next offset of each batch.
fn batches(records: &Bytes) -> Result<Vec<(i64, i64)>, Failure> {
    let headers = BatchIter::new(records);
    let offsets = headers.map(|batch| batch.map(|(_, h)| (h.base_offset, h.next_offset())));
    offsets
        .collect::<Result<_, _>>()
        .map_err(|e| Failure::new(format!("a batch is damaged: {e}")))
}
