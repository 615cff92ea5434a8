//! Checks that a node's background work does not delay its clients. The same steady load runs on two nodes in turn: a
//! quiet node with nothing else to do, and a busy node that constantly checkpoints, rolls segments, applies retention
//! and compacts.
//!
//! The quiet node needs no checkpoint, because its journal is preallocated and large enough for the whole run. The node
//! that is not being measured is paused, and dirty pages are written back before each measurement.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_bench::Load;
use chronik_client::{Client, NewTopic, OffsetSpec};
use chronik_testkit::stats::median;
use chronik_testkit::{Node, Reserved};
use chronik_types::PartitionId;

use super::{baseline, interleaved, is_within, millis, times};
use crate::disk::write_back;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench};

const TIMES_MAX: u32 = 2;

/// One topic for retention and one for compaction, each with its name, partition count and producer count.
const TOPICS: [(&str, i32, u32); 2] = [("deleted", 6, 3), ("overwritten", 2, 1)];

/// The node's histogram of the time that a journal group commit takes to write and sync.
const SYNCS: &str = "chronik_journal_sync_seconds";

/// The timeout for preallocating the journal, and for the first background work to occur.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(background(setup, size))
}

async fn background(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let pairs = size.pick(4, 1);
    // A measurement lasts longer than a segment takes to fill (4.2 s in the short form). Otherwise it would include
    // background work only by luck.
    let time = size.pick(Duration::from_secs(15), Duration::from_secs(6));
    let folders = (setup.folder("quiet")?, setup.folder("busy")?);
    let at = Reserved::new()?;
    let at_busy = Reserved::new()?;
    let quiet = start_quiet(setup, size, folders.0.path(), &at).await?;
    quiet.pause()?;
    let busy = start_busy(setup, size, folders.1.path(), &at_busy).await?;
    busy.pause()?;
    let mut latencies = [Vec::new(), Vec::new()];
    let mut work = [BackgroundWork::default(); 2];
    let mut windows = [Vec::new(), Vec::new()];
    for kind in interleaved(2, pairs) {
        let node = [&quiet, &busy][kind];
        write_back()?;
        node.resume()?;
        bench::run(connect(node, size, time / 10).await?).await?;
        let load = connect(node, size, time).await?;
        let before = BackgroundWork::of(node).await?;
        let metrics = node.metrics()?;
        let measured = bench::run(load).await?.produce;
        let done = BackgroundWork::of(node).await?.since(before);
        let window = node.metrics()?.quantile_since(&metrics, SYNCS, 0.99)?;
        node.pause()?;
        latencies[kind].push(bench::percentile(&measured, size.percentile()));
        windows[kind].push(window);
        work[kind] = work[kind].and(done);
        progress(format_args!(
            "background: {}, p50 {}, p99 {}, journal window p99 {}, {}",
            ["quiet", "busy"][kind],
            millis(bench::percentile(&measured, 50)),
            millis(bench::percentile(&measured, 99)),
            millis(window),
            done.summary(),
        ));
    }
    let quiet = baseline(&latencies[0]);
    let busy = median(&mut latencies[1]);
    let ratio = times(busy, quiet);
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "produce latency p{} at {} MB/s beside background work, median of {pairs}",
            size.percentile(),
            bench::steady_rate(size) / 1_000_000
        ),
        "at most 2 times that without",
        format!(
            "{ratio:.2} times: {}, {} without",
            millis(busy),
            millis(quiet)
        ),
        is_within(size, busy, TIMES_MAX, quiet),
    );
    outcome.check_target(
        "background work during that",
        "all kinds; without: none",
        format!("{}; without: {}", work[1].summary(), work[0].summary()),
        work[1].has_every_kind() && work[0].is_empty(),
    );
    let [quiet_window, busy_window] = windows.map(|mut all| median(&mut all));
    outcome.figure(
        "p99 of a journal window, which waits for the disk alone",
        format!("{}, {} without", millis(busy_window), millis(quiet_window)),
    );
    Ok(outcome)
}

/// Connects the clients of the steady load to both topics.
async fn connect(node: &Node, size: Size, time: Duration) -> Result<Load, Failure> {
    let to =
        TOPICS.map(|(name, partitions, producers)| bench::destination(name, partitions, producers));
    bench::connect(&node.kafka, &to, &bench::steady(size, time)).await
}

/// Starts a node whose journal is large enough for the whole run, and whose segments never fill up.
async fn start_quiet(
    setup: &Setup,
    size: Size,
    data: &std::path::Path,
    at: &Reserved,
) -> Result<Node, Failure> {
    let journal: u64 = size.pick(2 << 30, 64 << 20);
    let environment = [
        ("CHRONIK_JOURNAL_FILE_BYTES", &*journal.to_string()),
        ("CHRONIK_CHECKPOINT_MAX_BYTES", "1099511627776"),
        // With the bypass, large batches would skip the journal and never fill it.
        ("CHRONIK_JOURNAL_BYPASS_BYTES", "0"),
    ];
    let node = setup.node(data, at, &environment).start()?;
    create(&node, |_| Vec::new()).await?;
    // Fills the first, small journal file. The node then has one full-size file in use and preallocates the next.
    bench::fill(&node.kafka, "first", 1, 20_000).await?;
    until("the journal is not filled", async || {
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(node.metrics()?.sum("chronik_journal_files_bytes")? > 2 * journal)
    })
    .await?;
    Ok(node)
}

/// Starts a node that rolls segments, deletes, compacts and checkpoints at least every few seconds.
async fn start_busy(
    setup: &Setup,
    size: Size,
    data: &std::path::Path,
    at: &Reserved,
) -> Result<Node, Failure> {
    let segment: u64 = size.pick(8 << 20, 1 << 20);
    let mut environment = vec![("CHRONIK_LOG_RETENTION_CHECK_INTERVAL_MS", "500")];
    if size == Size::Short {
        environment.push(("CHRONIK_CHECKPOINT_MAX_BYTES", "2097152"));
    }
    let node = setup.node(data, at, &environment).start()?;
    create(&node, |topic| {
        let own = match topic {
            "deleted" => ("retention.bytes", segment.to_string()),
            _ => ("cleanup.policy", "compact".to_owned()),
        };
        vec![("segment.bytes", segment.to_string()), own]
    })
    .await?;
    until("there is no background work", async || {
        bench::run(connect(&node, size, Duration::from_millis(500)).await?).await?;
        Ok(BackgroundWork::of(&node).await?.has_every_kind())
    })
    .await?;
    Ok(node)
}

async fn create(
    node: &Node,
    configs: impl Fn(&str) -> Vec<(&'static str, String)>,
) -> Result<(), Failure> {
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await?;
    for (name, partitions, _) in TOPICS {
        let configs = configs(name).into_iter();
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            configs: configs.map(|(k, v)| (k.to_owned(), v)).collect(),
            ..NewTopic::default()
        };
        client.create_topic(&topic).await?;
    }
    Ok(())
}

async fn until(
    what: &str,
    reached: impl AsyncFn() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let begun = std::time::Instant::now();
    while !reached().await? {
        if begun.elapsed() > WAIT_LIMIT {
            return Err(Failure::new(format!("{what} after {WAIT_LIMIT:?}")));
        }
    }
    Ok(())
}

/// Counts of a node's background work since it started.
#[derive(Clone, Copy, Debug, Default)]
struct BackgroundWork {
    checkpoints: u64,
    compactions: u64,
    /// The number of records in the segments that retention has deleted.
    deleted: u64,
}

impl BackgroundWork {
    async fn of(node: &Node) -> Result<Self, Failure> {
        let (topic, partitions, _) = TOPICS[0];
        let earliest = (0..partitions).map(|p| (PartitionId::new(p), OffsetSpec::Earliest));
        let client = Client::connect(std::slice::from_ref(&node.kafka)).await?;
        let starts: BTreeMap<_, _> = client
            .list_offsets(topic, &earliest.collect::<Vec<_>>())
            .await?;
        let metrics = node.metrics()?;
        Ok(Self {
            checkpoints: metrics.sum("chronik_checkpoints_completed_total")?,
            compactions: metrics.sum("chronik_cleaner_compactions_total")?,
            deleted: starts
                .values()
                .flatten()
                .map(|start| start.offset.get().unsigned_abs())
                .sum(),
        })
    }

    fn since(self, earlier: Self) -> Self {
        Self {
            checkpoints: self.checkpoints - earlier.checkpoints,
            compactions: self.compactions - earlier.compactions,
            deleted: self.deleted - earlier.deleted,
        }
    }

    fn and(self, more: Self) -> Self {
        Self {
            checkpoints: self.checkpoints + more.checkpoints,
            compactions: self.compactions + more.compactions,
            deleted: self.deleted + more.deleted,
        }
    }

    fn has_every_kind(self) -> bool {
        self.checkpoints > 0 && self.compactions > 0 && self.deleted > 0
    }

    fn is_empty(self) -> bool {
        self.checkpoints + self.compactions + self.deleted == 0
    }

    fn summary(self) -> String {
        let Self {
            checkpoints,
            compactions,
            deleted,
        } = self;
        format!(
            "{checkpoints} checkpoints, {compactions} compactions, {deleted} records deleted with their segments"
        )
    }
}
