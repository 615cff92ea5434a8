//! Measures many partitions on one node: their creation time, their memory when idle, and the CPU cost of spreading a
//! load over all of them.
//!
//! Two nodes get the same load: each request has ten batches of 4 KiB for ten partitions. The first node has only these
//! ten partitions. On the second node, the requests cycle through all partitions. The node that is not being measured
//! is paused.

use std::time::{Duration, Instant};

use chronik_bench::{Destination, Limit};
use chronik_client::{Client, Connection, OffsetSpec};
use chronik_testkit::stats::median;
use chronik_testkit::{Node, Reserved};
use chronik_types::{Offset, PartitionId};

use super::{interleaved, mib, millis};
use crate::disk::write_back;
use crate::process::{Cpu, resident_bytes};
use crate::requests::create_topic;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, SLACK, Setup, Size, bench, tools};

const CREATE_MAX: Duration = Duration::from_millis(400);
const IDLE_BYTES_MAX: u64 = 10_000_000;
const TIMES_MAX: f64 = 3.0;

/// The number of partitions in each topic. One request creates a whole topic.
const THOUSAND: i32 = 1000;
/// The number of batches in a request.
const SPREAD: i32 = 10;
/// The number of records in a batch.
const BATCH_RECORDS: usize = 4;

/// How long CPU time is still counted after a load, because the node's deferred work is part of the load's cost.
const SETTLE_TIME: Duration = Duration::from_millis(500);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(partitions(setup, size))
}

async fn partitions(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let topics = size.pick(10, 2);
    tools::raise_open_files()?;
    let mut outcome = Outcome::default();
    let folders = (setup.folder("few")?, setup.folder("many")?);
    let at = Reserved::new()?;
    let at_many = Reserved::new()?;
    let few = setup.node(folders.0.path(), &at, &[]).start()?;
    create_topic(&Connection::connect(&few.kafka).await?, "few", SPREAD).await?;
    few.pause()?;
    let many = create_many(
        setup,
        size,
        topics,
        folders.1.path(),
        &at_many,
        &mut outcome,
    )
    .await?;
    many.pause()?;

    let pairs = size.pick(4, 1);
    // Both loads have the same number of producers: one for each topic of a thousand partitions.
    let to_few = [bench::destination("few", SPREAD, topics.unsigned_abs())];
    let to_many = (0..topics).map(|topic| bench::destination(&name(topic), THOUSAND, 1));
    let to_many: Vec<_> = to_many.collect();
    let mut costs = [Vec::new(), Vec::new()];
    for kind in interleaved(2, pairs) {
        let (node, to) = [(&few, &to_few[..]), (&many, &to_many[..])][kind];
        write_back()?;
        node.resume()?;
        let cost = cost(node, size, to).await?;
        node.pause()?;
        costs[kind].push(cost);
        progress(format_args!(
            "partitions: {} of them, {} of CPU per GB",
            partition_count(to),
            millis(cost)
        ));
    }
    let [few, many] = costs.map(|mut all| median(&mut all));
    let ratio = super::times(many, few);
    outcome.check_target(
        format!(
            "CPU of the node per GB at {} MB/s in batches of 4 KiB over {} partitions, median of {pairs}",
            rate(size) / 1_000_000,
            topics * THOUSAND
        ),
        format!("at most 3 times that over {SPREAD}"),
        format!(
            "{ratio:.2} times: {:.2} s, {:.2} s over {SPREAD}",
            many.as_secs_f64(),
            few.as_secs_f64()
        ),
        ratio <= TIMES_MAX * f64::from(size.pick(1, SLACK)),
    );
    Ok(outcome)
}

fn rate(size: Size) -> u64 {
    size.pick(50_000_000, 8_000_000)
}

/// Creates topics of a thousand partitions each on a new node, restarts the node and returns it.
async fn create_many(
    setup: &Setup,
    size: Size,
    topics: i32,
    data: &std::path::Path,
    at: &Reserved,
    outcome: &mut Outcome,
) -> Result<Node, Failure> {
    let idle = size.pick(Duration::from_secs(15), Duration::from_millis(500));
    let node = setup.node(data, at, &[]).start()?;
    let connection = Connection::connect(&node.kafka).await?;
    // The first topic is not timed, because its creation waits for the node's controller.
    create_topic(&connection, "first", 1).await?;
    tokio::time::sleep(idle).await;
    let empty = resident_bytes(node.pid())?;
    let mut taken = Vec::new();
    for topic in 0..topics {
        let begun = Instant::now();
        create_topic(&connection, &name(topic), THOUSAND).await?;
        taken.push(begun.elapsed());
    }
    let middle = median(&mut taken);
    progress(format_args!("partitions: a thousand in {}", millis(middle)));
    outcome.check_target(
        format!("{THOUSAND} partitions made by one request, median of {topics}"),
        "below 400 ms",
        format!(
            "{}, worst {}",
            millis(middle),
            millis(taken[taken.len() - 1])
        ),
        middle < size.bound(CREATE_MAX),
    );
    tokio::time::sleep(idle).await;
    let made = resident_bytes(node.pid())?;
    node.terminate()?;
    let begun = Instant::now();
    let node = setup.node(data, at, &[]).start()?;
    let started = begun.elapsed();
    tokio::time::sleep(idle).await;
    let again = resident_bytes(node.pid())?;
    let each = |bytes: u64| bytes.saturating_sub(empty) / topics.unsigned_abs() as u64;
    let most = each(made).max(each(again));
    outcome.check_target(
        format!(
            "memory of {THOUSAND} idle partitions, with {}",
            topics * THOUSAND
        ),
        "at most 10 MB",
        format!(
            "{} after they were made, {} after a restart",
            mib(each(made)),
            mib(each(again))
        ),
        most <= IDLE_BYTES_MAX * u64::from(size.pick(1, SLACK)),
    );
    outcome.figure("start with these partitions, to ready", millis(started));
    Ok(node)
}

fn name(topic: i32) -> String {
    format!("many-{topic}")
}

fn partition_count(to: &[Destination]) -> u64 {
    to.iter()
        .map(|to| u64::from(to.partitions.unsigned_abs()))
        .sum()
}

/// Returns the CPU time that a node uses per GB of a load on all partitions of these topics.
async fn cost(node: &Node, size: Size, to: &[Destination]) -> Result<Duration, Failure> {
    let time = size.pick(Duration::from_secs(10), Duration::from_secs(2));
    let batches = SPREAD.unsigned_abs() as usize;
    let options = |limit| bench::fixed_rate(rate(size), batches, BATCH_RECORDS, limit);
    // A first load creates the files of every partition before the measurement begins.
    let two_rounds = Limit::Records(2 * partition_count(to) * BATCH_RECORDS as u64);
    bench::write(&node.kafka, to, &options(two_rounds)).await?;
    check_all_written(node, to).await?;
    let load = bench::connect(&node.kafka, to, &options(Limit::Duration(time))).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let before = Cpu::of(node.pid())?;
    let written = bench::value_bytes(bench::run(load).await?.produce.records);
    tokio::time::sleep(SETTLE_TIME).await;
    let used = Cpu::of(node.pid())?.since(&before);
    Ok(used.mul_f64(1e9 / written as f64))
}

/// Checks that every partition has records, because a load that skipped partitions would understate the cost.
async fn check_all_written(node: &Node, to: &[Destination]) -> Result<(), Failure> {
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await?;
    for Destination {
        topic, partitions, ..
    } in to
    {
        let latest: Vec<_> = (0..*partitions)
            .map(|p| (PartitionId::new(p), OffsetSpec::Latest))
            .collect();
        for (partition, end) in client.list_offsets(topic, &latest).await? {
            if end.is_none_or(|end| end.offset == Offset::ZERO) {
                return Err(Failure::new(format!(
                    "the load leaves out {topic}-{partition}"
                )));
            }
        }
    }
    Ok(())
}
