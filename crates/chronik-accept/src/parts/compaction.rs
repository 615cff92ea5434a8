//! What compaction costs: records that overwrite each other in one partition with several segments,
//! written while nothing is compacted, then compacted as fast as the node can.
//!
//! A rate is that of the log as it was: bytes of the segments that were compacted, over the time that
//! the node says it took. They lie in the page cache.

use std::path::Path;
use std::time::{Duration, Instant};

use chronik_bench::Options;
use chronik_client::{Client, ConfigChange, NewTopic};
use chronik_testkit::stats::median;
use chronik_testkit::{Metrics, Node, Reserved};

use super::mib;
use crate::disk::files;
use crate::process::Cpu;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench};

const SEGMENT_BYTES: u64 = 100 << 20;

/// How long a compaction may take, and between two looks whether it has ended.
const PATIENCE: Duration = Duration::from_secs(300);
const LOOK: Duration = Duration::from_millis(100);

/// No bound of the rate, and nothing that is held back for long.
const UNBOUND: [(&str, &str); 2] = [
    ("CHRONIK_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND", "0"),
    ("CHRONIK_LOG_CLEANER_BACKOFF_MS", "100"),
];

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(compaction(setup, size))
}

async fn compaction(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let (records, keys) = size.pick((1_000_000, 100_000), (20_000, 2_000));
    let segment = size.pick(SEGMENT_BYTES, SEGMENT_BYTES / 25);
    let topics: Vec<String> = (0..size.pick(3, 1)).map(|n| format!("keyed-{n}")).collect();
    let folder = setup.folder("compaction")?;
    let at = Reserved::new()?;
    let node = setup.node(folder.path(), &at, &UNBOUND).start()?;
    for topic in &topics {
        write(&node.kafka, topic, segment, records, keys).await?;
        progress(format_args!("compaction: {topic} written"));
    }
    // A clean stop leaves nothing to a checkpoint, which compaction would have to wait for.
    node.terminate()?;
    let node = setup.node(folder.path(), &at, &UNBOUND).start()?;
    let mut runs = Vec::new();
    for topic in &topics {
        let run = compact(&node, topic, folder.path()).await?;
        progress(format_args!("compaction: {run:?}"));
        runs.push(run);
    }
    node.terminate()?;
    let of =
        |figure: fn(&Compacted) -> u64| median(&mut runs.iter().map(figure).collect::<Vec<_>>());
    let what = format!(
        "compaction of {} in {} segments, records of 1 KiB over {keys} keys, median of {}",
        mib(of(|run| run.bytes)),
        of(|run| run.segments),
        topics.len()
    );
    let mut outcome = Outcome::default();
    outcome.figure(
        what,
        format!(
            "{} MB/s, {:.2} CPU-s/GB; {} records dropped, {} left",
            of(|run| run.bytes / run.millis.max(1) / 1000),
            of(|run| run.cpu_millis * 1_000_000_000 / run.bytes) as f64 / 1e3,
            of(|run| run.dropped),
            mib(of(|run| run.left)),
        ),
    );
    Ok(outcome)
}

/// Writes one partition; each record has one of the keys, chosen uniformly.
async fn write(
    kafka: &str,
    topic: &str,
    segment: u64,
    records: u64,
    keys: u64,
) -> Result<(), Failure> {
    let client = Client::connect(&[kafka.to_owned()]).await?;
    let new = NewTopic {
        name: topic.to_owned(),
        partitions: Some(1),
        configs: vec![("segment.bytes".to_owned(), segment.to_string())],
        ..NewTopic::default()
    };
    client.create_topic(&new).await?;
    let options = Options {
        keys,
        batch_size: 64 << 10,
        ..bench::flat_out(records)
    };
    bench::write(kafka, &[bench::destination(topic, 1, 1)], &options)
        .await
        .map(drop)
}

/// What a compaction did.
#[derive(Clone, Copy, Debug)]
struct Compacted {
    segments: u64,
    /// In them before and after.
    bytes: u64,
    left: u64,
    millis: u64,
    cpu_millis: u64,
    dropped: u64,
}

async fn compact(node: &Node, topic: &str, data: &Path) -> Result<Compacted, Failure> {
    let log = data.join(format!("{topic}-0"));
    let (segments, bytes) = closed(&log);
    let before = node.metrics()?;
    let cpu = Cpu::of(node.pid())?;
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await?;
    let change = ConfigChange::Set("cleanup.policy".to_owned(), "compact".to_owned());
    client.alter_topic_configs(topic, &[change]).await?;
    let begun = Instant::now();
    let after = loop {
        let now = node.metrics()?;
        if now.sum("chronik_cleaner_runs")? > before.sum("chronik_cleaner_runs")? {
            break now;
        }
        if begun.elapsed() > PATIENCE {
            return Err(Failure::new(format!(
                "{topic} is not compacted after {PATIENCE:?}"
            )));
        }
        tokio::time::sleep(LOOK).await;
    };
    let used = Cpu::of(node.pid())?.since(&cpu);
    let dropped = |metrics: &Metrics| metrics.sum("chronik_cleaner_records_dropped");
    Ok(Compacted {
        segments,
        bytes,
        left: closed(&log).1,
        millis: after.sum("chronik_cleaner_last_run_milliseconds")?,
        cpu_millis: u64::try_from(used.as_millis()).unwrap_or(u64::MAX),
        dropped: dropped(&after)? - dropped(&before)?,
    })
}

/// How many segments of a partition are not written to any more, and their bytes.
fn closed(log: &Path) -> (u64, u64) {
    let is_log = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
    let mut logs = files(log);
    logs.retain(|(path, _)| is_log(path));
    // Named by their first offsets, all equally long.
    logs.sort();
    logs.pop();
    (logs.len() as u64, logs.iter().map(|(_, bytes)| bytes).sum())
}
