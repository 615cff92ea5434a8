//! Readers of data that is not in memory may not make those wait who read what is being written.
//!
//! A steady load is written to one topic and read at once, each partition by a consumer of its own.
//! Beside it nobody reads, or eight clients read another topic again and again, out of the page cache
//! before each time: as fast as they can, which is the target, or at 25 MB/s each. Where the disk is
//! fast the first takes all processors, and only the second tells what cold reads do by themselves.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_bench::{Load, Options, Workload};
use chronik_client::{Client, Connection, OffsetSpec};
use chronik_protocol::BatchIter;
use chronik_testkit::Reserved;
use chronik_testkit::stats::median;
use chronik_types::PartitionId;
use tokio::task::JoinSet;

use super::{baseline, interleaved, is_within, mib, millis, times};
use crate::disk::{make_cold, write_back};
use crate::process::BytesRead;
use crate::requests::{FETCH, create_topic, expect_no_errors, fetch_from};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench};

const TIMES_MAX: u32 = 2;
const READERS: i32 = 8;
const TAILS: i32 = 4;

/// Whether there are readers, and the bytes per second at which each of them stops for a while.
const KINDS: [Option<u64>; 3] = [None, Some(u64::MAX), Some(25_000_000)];

const COLD: &str = "cold";

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(cold(setup, size))
}

async fn cold(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let pairs = size.pick(4, 1);
    let time = size.pick(Duration::from_secs(12), Duration::from_secs(2));
    let folder = setup.folder("cold")?;
    let at = Reserved::new()?;
    let node = setup.node(folder.path(), &at, &[]).start()?;
    let records = size.pick(4_000_000, 40_000);
    bench::fill(&node.kafka, COLD, READERS, records).await?;
    progress(format_args!(
        "cold: {} written",
        mib(bench::value_bytes(records))
    ));
    let first = Connection::connect(&node.kafka).await?;
    create_topic(&first, "tail", TAILS).await?;
    bench::run(connect_tails(&node.kafka, size, time / 4).await?).await?;
    let mut latencies = [const { Vec::new() }; KINDS.len()];
    let mut produced = [const { Vec::new() }; KINDS.len()];
    let mut read = [(0, 0); KINDS.len()];
    for kind in interleaved(KINDS.len(), pairs) {
        write_back()?;
        let load = connect_tails(&node.kafka, size, time).await?;
        let readers = match KINDS[kind] {
            Some(rate) => Some(Readers::start(&node.kafka, folder.path(), rate).await?),
            None => None,
        };
        let before = BytesRead::of(node.pid())?.from_disk;
        let ended = bench::run(load).await?;
        let written = ended.produce;
        let measured = ended
            .consume
            .ok_or_else(|| Failure::new("no record was consumed"))?;
        if let Some(readers) = readers {
            read[kind].0 += readers.finish()?;
            read[kind].1 += BytesRead::of(node.pid())?.from_disk - before;
        }
        latencies[kind].push(bench::percentile(&measured, size.percentile()));
        produced[kind].push(bench::percentile(&written, size.percentile()));
        progress(format_args!(
            "cold: {}, p50 {}, p99 {}; produce alone p50 {}, p99 {}",
            [
                "nobody reads",
                "readers at full speed",
                "readers at 25 MB/s"
            ][kind],
            millis(bench::percentile(&measured, 50)),
            millis(bench::percentile(&measured, 99)),
            millis(bench::percentile(&written, 50)),
            millis(bench::percentile(&written, 99)),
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
            bench::steady_rate(size) / 1_000_000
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

/// The steady load, with a consumer at the end of each partition.
async fn connect_tails(kafka: &str, size: Size, time: Duration) -> Result<Load, Failure> {
    let options = Options {
        workload: Workload::EndToEnd,
        consumers: TAILS.unsigned_abs(),
        ..bench::steady(size, time)
    };
    bench::connect(kafka, &[bench::destination("tail", TAILS, 4)], &options).await
}

/// Clients that read everything, again and again. They end when this is dropped.
struct Readers {
    read: Arc<AtomicU64>,
    tasks: JoinSet<Result<(), Failure>>,
}

impl Readers {
    async fn start(kafka: &str, data: &Path, rate: u64) -> Result<Self, Failure> {
        let read = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        let latest: Vec<_> = (0..READERS)
            .map(|p| (PartitionId::new(p), OffsetSpec::Latest))
            .collect();
        let client = Client::connect(&[kafka.to_owned()]).await?;
        for (partition, end) in client.list_offsets(COLD, &latest).await? {
            let end = end.map(|end| end.offset.get()).filter(|end| *end > 0);
            let end = end.ok_or_else(|| Failure::new(format!("{COLD}-{partition} is empty")))?;
            let connection = Connection::connect(kafka).await?;
            let files = data.join(format!("{COLD}-{partition}"));
            make_cold(&files)?;
            tasks.spawn(read_again(
                connection,
                partition.get(),
                end,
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
    partition: i32,
    end: i64,
    files: PathBuf,
    read: Arc<AtomicU64>,
    rate: u64,
) -> Result<(), Failure> {
    let mut next = tokio::time::Instant::now();
    loop {
        let mut at = 0;
        while at < end {
            let records = fetch(&connection, partition, at).await?;
            read.fetch_add(records.len() as u64, Ordering::Relaxed);
            next += Duration::from_secs_f64(records.len() as f64 / rate as f64);
            tokio::time::sleep_until(next).await;
            let last = BatchIter::new(&records).last().transpose();
            let last = last.map_err(|e| Failure::new(format!("a batch is corrupt: {e}")))?;
            let last = last.map(|(_, header)| header.next_offset());
            at = last.ok_or_else(|| Failure::new(format!("nothing at offset {at}")))?;
        }
        make_cold(&files)?;
    }
}

async fn fetch(connection: &Connection, partition: i32, at: i64) -> Result<Bytes, Failure> {
    let request = fetch_from(COLD, partition, at, 0);
    let response = connection.call(&request, FETCH).await?;
    expect_no_errors(&response)?;
    let mut partitions = response.responses.into_iter().flat_map(|t| t.partitions);
    Ok(partitions
        .next()
        .and_then(|p| p.records)
        .unwrap_or_default())
}
