//! Many partitions on one node: how fast they are made, what they cost at rest, and what it costs
//! that a load is spread over all of them.
//!
//! The load is the same twice: ten batches of 4 KiB in each request, to ten partitions. On one node
//! these are always the same ten, and there are no others; on the other they go through all. The
//! node that is not measured stands still.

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

/// Partitions of a topic, which is made by one request.
const THOUSAND: i32 = 1000;
/// Batches of a request.
const SPREAD: i32 = 10;
/// Records of a batch.
const BATCH_RECORDS: usize = 4;

/// What a node does a moment after a load belongs to it.
const AFTERWARDS: Duration = Duration::from_millis(500);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(partitions(setup, size))
}

async fn partitions(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let topics = size.pick(10, 2);
    tools::raise_open_files()?;
    let mut outcome = Outcome::default();
    let folders = (setup.folder("few")?, setup.folder("many")?);
    let (at, at_many) = (Reserved::new()?, Reserved::new()?);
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
    // Both loads have as many producers as there are large topics.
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
    outcome.judge(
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

/// A node with topics of a thousand partitions each, started again since they were made.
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
    // The first topic of a node waits for its controller.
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
    outcome.judge(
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
    outcome.judge(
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

/// The CPU time that a node uses for a GB of a load over all partitions of some topics.
async fn cost(node: &Node, size: Size, to: &[Destination]) -> Result<Duration, Failure> {
    let time = size.pick(Duration::from_secs(10), Duration::from_secs(2));
    let batches = SPREAD.unsigned_abs() as usize;
    let options = |limit| bench::fixed_rate(rate(size), batches, BATCH_RECORDS, limit);
    // Each partition has its files before counting begins.
    let two_rounds = Limit::Records(2 * partition_count(to) * BATCH_RECORDS as u64);
    bench::write(&node.kafka, to, &options(two_rounds)).await?;
    check_all_written(node, to).await?;
    let load = bench::connect(&node.kafka, to, &options(Limit::Duration(time))).await?;
    tokio::time::sleep(AFTERWARDS).await;
    let before = Cpu::of(node.pid())?;
    let written = bench::value_bytes(bench::run(load).await?.produce.records);
    tokio::time::sleep(AFTERWARDS).await;
    let used = Cpu::of(node.pid())?.since(&before);
    Ok(used.mul_f64(1e9 / written as f64))
}

/// A load that left partitions out would cost too little.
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
