//! CPU that three nodes take together for a GB of produce with acks=all, beside three of a real Kafka.
//!
//! Both clusters run all the time, since a virtual machine needs many records to become itself; the
//! one that is not written to takes next to nothing, and what it takes is its own. The page cache is
//! full before each run: the first touch of free memory costs more than the rest of a produce. What
//! was written is read back before its figure counts.

use chronik_testkit::stats::median;
use serde::Deserialize;

use crate::cluster::{Cluster, System};
use crate::librdkafka::Librdkafka;
use crate::load::connect;
use crate::page_cache::PageCache;
use crate::parts::interleaved;
use crate::process::Cpu;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

/// Of Kafka's CPU.
const SHARE_MAX: f64 = 0.35;
/// Of Kafka's throughput.
const SPEED_MIN: f64 = 2.0;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(cost(setup, size))
}

async fn cost(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let client = Librdkafka::of(setup).filter(|_| setup.kafka.is_some());
    let Some(client) = client else {
        outcome.skip(setup, "cost", "librdkafka or Kafka is missing")?;
        return Ok(outcome);
    };
    let mut clusters = [
        Cluster::of(setup, System::Chronik, "cost")?,
        Cluster::of(setup, System::Kafka, "cost")?,
    ];
    let (warmup, records, pairs) = size.pick((5_000_000, 1_000_000, 5), (20_000, 20_000, 1));
    for cluster in &mut clusters {
        cluster.start_all()?;
        cluster.whole().await?;
        produce(cluster, &client, "warm-up", warmup).await?;
    }
    let mut page_cache = PageCache::new(&setup.work);
    let mut costs = [Vec::new(), Vec::new()];
    for (run, kind) in interleaved(2, pairs).enumerate() {
        if size == Size::Long {
            page_cache.fill()?;
        }
        let produced = produce(&clusters[kind], &client, &format!("run-{run}"), records).await?;
        let system = ["chronik", "kafka"][kind];
        progress(format_args!("cost: {system}: {produced:?}"));
        costs[kind].push(produced);
    }
    let [ours, kafka] = costs;
    let shares = ours
        .iter()
        .zip(&kafka)
        .map(|(a, b)| a.cpu_per_gb / b.cpu_per_gb);
    let mut shares: Vec<f64> = shares.collect();
    let share = median(&mut shares);
    let middle =
        |runs: &[Cost], of: fn(&Cost) -> f64| median(&mut runs.iter().map(of).collect::<Vec<_>>());
    outcome.judge(
        format!(
            "CPU of three nodes per GB of produce with acks=all, median of {pairs} pairs after {warmup} records of warm-up each"
        ),
        "at most 0.35 of Kafka's",
        format!(
            "{share:.2} [{:.2}, {:.2}]: {:.2} s, Kafka {:.2} s",
            shares[0],
            shares[shares.len() - 1],
            middle(&ours, |cost| cost.cpu_per_gb),
            middle(&kafka, |cost| cost.cpu_per_gb),
        ),
        // Without warm-up and optimisation the figure says nothing.
        size == Size::Short || share <= SHARE_MAX,
    );
    let speeds = ours
        .iter()
        .zip(&kafka)
        .map(|(a, b)| a.mb_per_s / b.mb_per_s);
    let speed = median(&mut speeds.collect::<Vec<_>>());
    outcome.judge(
        "the same, MB/s",
        "at least twice Kafka's",
        format!(
            "{speed:.2} times: {:.0}, Kafka {:.0}",
            middle(&ours, |cost| cost.mb_per_s),
            middle(&kafka, |cost| cost.mb_per_s)
        ),
        size == Size::Short || speed >= SPEED_MIN,
    );
    Ok(outcome)
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    cpu_per_gb: f64,
    mb_per_s: f64,
}

#[derive(Deserialize)]
struct Said {
    bytes: f64,
    mb_per_s: f64,
}

/// Writes a topic, reads it back and deletes it.
async fn produce(
    cluster: &Cluster,
    client: &Librdkafka,
    topic: &str,
    records: u32,
) -> Result<Cost, Failure> {
    cluster.create(topic, 16).await?;
    cluster.whole().await?;
    let used = || cluster.pids().map(Cpu::of).collect::<Result<Vec<_>, _>>();
    let (at, records) = (cluster.bootstrap(), records.to_string());
    let before = used()?;
    let place = ["--bootstrap", &at, "--topic", topic, "--records", &records];
    let said: Said = client.run(&[&["produce", "--partitions", "16"][..], &place].concat())?;
    let after = used()?;
    let cpu = after.iter().zip(&before).map(|(now, then)| now.since(then));
    let cpu: std::time::Duration = cpu.sum();
    let _: Said = client.run(&[&["consume"][..], &place].concat())?;
    connect(&at).await?.delete_topic(topic).await?;
    Ok(Cost {
        cpu_per_gb: cpu.as_secs_f64() / (said.bytes / 1e9),
        mb_per_s: said.mb_per_s,
    })
}
