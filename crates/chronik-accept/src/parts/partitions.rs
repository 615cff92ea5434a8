//! Many partitions on one node: how fast they are made, what they cost at rest, and what it costs
//! that a load is spread over all of them.
//!
//! The load is the same twice: ten batches of 4 KiB in each request, to ten partitions. On one node
//! these are always the same ten, and there are no others; on the other they go through all. The
//! node that is not measured stands still.

use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated::ProduceRequest;
use chronik_testkit::stats::median;
use chronik_testkit::{Node, Reserved};

use super::{interleaved, mib, millis};
use crate::batches::{PRODUCE, batch, create_topic, produce_to};
use crate::disk::write_back;
use crate::paced::{Pace, Paced};
use crate::process::{Cpu, resident_bytes};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, SLACK, Setup, Size, tools};

const CREATE_MAX: Duration = Duration::from_millis(400);
const IDLE_BYTES_MAX: u64 = 10_000_000;
const TIMES_MAX: f64 = 3.0;

/// Partitions of a topic, which is made by one request.
const THOUSAND: i32 = 1000;
/// Batches of a request.
const SPREAD: i32 = 10;
const CONNECTIONS: usize = 4;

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
    let batch = batch(0..4, 1000, false)?;
    let mut costs = [Vec::new(), Vec::new()];
    for kind in interleaved(2, pairs) {
        let (node, topics) = [(&few, 0), (&many, topics)][kind];
        write_back()?;
        node.resume()?;
        let cost = cost(node, size, topics, &batch).await?;
        node.pause()?;
        costs[kind].push(cost);
        progress(format_args!(
            "partitions: {} of them, {} of CPU per GB",
            (topics * THOUSAND).max(SPREAD),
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

/// CPU that a node uses for a GB of a load over all partitions of so many topics, or the few.
async fn cost(node: &Node, size: Size, topics: i32, batch: &Bytes) -> Result<Duration, Failure> {
    let time = size.pick(Duration::from_secs(10), Duration::from_secs(2));
    let request_bytes = batch.len() * SPREAD.unsigned_abs() as usize;
    let pace = Pace::of_bytes(rate(size), request_bytes, CONNECTIONS);
    let load = |batch: Bytes| move |number| spread(number, topics, &batch);
    // Each partition has its files before counting begins.
    let warm = Paced::start(&node.kafka, PRODUCE, pace, load(batch.clone())).await?;
    let round = pace.every * (topics * THOUSAND / SPREAD).unsigned_abs();
    warm.finish_after(round + AFTERWARDS).await?;
    let before = Cpu::of(node.pid())?;
    let running = Paced::start(&node.kafka, PRODUCE, pace, load(batch.clone())).await?;
    let written = running.finish_after(time).await?.count() * request_bytes;
    tokio::time::sleep(AFTERWARDS).await;
    let used = Cpu::of(node.pid())?.since(&before);
    Ok(used.mul_f64(1e9 / written as f64))
}

/// Ten partitions of one topic after the other, then the next ten of each.
fn spread(number: u64, topics: i32, batch: &Bytes) -> ProduceRequest {
    let of_ten = |first: i32| (first..first + SPREAD).map(|at| (at, batch.clone()));
    if topics == 0 {
        return produce_to("few", of_ten(0));
    }
    let tens = u64::from((THOUSAND / SPREAD).unsigned_abs());
    let (round, topic) = (
        number / u64::from(topics.unsigned_abs()),
        number % u64::from(topics.unsigned_abs()),
    );
    produce_to(&name(topic as i32), of_ten((round % tens) as i32 * SPREAD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_over_many_partitions_leaves_none_out() {
        let mut written: Vec<_> = (0..300)
            .flat_map(|number| spread(number, 3, &Bytes::new()).topic_data)
            .flat_map(|topic| {
                let name = topic.name.to_string();
                let partitions = topic.partition_data.into_iter();
                partitions.map(move |partition| (name.clone(), partition.index))
            })
            .collect();
        written.sort();
        written.dedup();
        assert_eq!(written.len(), 3000);
    }
}
