//! Measures the total CPU time that three nodes use per GB produced with acks=all, compared with three Apache Kafka
//! nodes.
//!
//! Both clusters run the whole time, because a JVM needs many records to warm up. The idle cluster uses almost no CPU
//! time, and that time is not charged to the measured cluster. The page cache is filled before each run, because the
//! first access to a free page costs more than all the other work of a produce request. A figure counts only after the
//! written records have been read back.

use std::ops::RangeInclusive;
use std::path::Path;

use serde::Deserialize;

use crate::check::Check;
use crate::cluster::{Cluster, System};
use crate::librdkafka::Librdkafka;
use crate::load::connect;
use crate::page_cache::PageCache;
use crate::parts::compare::ratios::Pairs;
use crate::parts::compare::turns::{Disturbed, Turns};
use crate::parts::compare::warmup::have_settled;
use crate::process::Cpu;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, kafka, tools};

/// Chronik's CPU time as a ratio of Kafka's.
const CPU: Check = Check::at_most(0.52, 0.33);
/// Chronik's throughput as a ratio of Kafka's.
const SPEED: Check = Check::at_least(1.2, 2.0);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(cost(setup, size))
}

async fn cost(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let has_kcat = tools::is_installed("kcat", "-V");
    let (Some(client), Some(kafka), true) = (Librdkafka::of(setup), &setup.kafka, has_kcat) else {
        outcome.skip(setup, "cost", "librdkafka, kcat or Kafka is missing")?;
        return Ok(outcome);
    };
    let producers = [Producer::Librdkafka(&client), Producer::Java(kafka)];
    let mut clusters = [
        Cluster::of(setup, System::Chronik, "cost")?,
        Cluster::of(setup, System::Kafka, "cost")?,
    ];
    let (warmups, records, pairs) =
        size.pick(([2..=2, 10..=40], 500_000, 5), ([1..=1, 1..=1], 20_000, 1));
    let pairs = if setup.quick { pairs.min(3) } else { pairs };
    let mut is_level = false;
    for (cluster, rounds) in clusters.iter_mut().zip(warmups) {
        cluster.start_all()?;
        cluster.wait_until_in_sync().await?;
        is_level = warm(cluster, producers[0], rounds, records).await?;
    }
    if !is_level {
        outcome.disclaim(&["Kafka's CPU per GB was not level after its warm-up"]);
    }
    if setup.quick {
        outcome.disclaim(&["too few pairs", "free memory, not a full page cache"]);
    }
    let mut page_cache = PageCache::new(&setup.work);
    let mut disturbed = Disturbed::default();
    let mut run = 0;
    for producer in producers {
        let name = producer.name();
        let mut costs = [Vec::new(), Vec::new()];
        let mut turns = Turns::new(pairs, &mut disturbed);
        while let Some((_, kind)) = turns.next(&mut costs) {
            run += 1;
            if size == Size::Long && !setup.quick {
                page_cache.fill()?;
            }
            let topic = format!("{name}-{run}");
            let produced = produce(&clusters[kind], producer, &topic, records).await?;
            let system = ["chronik", "kafka"][kind];
            progress(format_args!("cost: {name}: {system}: {produced:?}"));
            costs[kind].push(produced);
        }
        let pairs = |figure: fn(&Cost) -> f64| {
            let [chronik, kafka] = costs
                .each_ref()
                .map(|runs| runs.iter().map(figure).collect());
            Pairs { chronik, kafka }
        };
        pairs(|cost| cost.cpu_per_gb).report(
            &mut outcome,
            format!("{name}: CPU-s/GB of three nodes"),
            Some(CPU),
        );
        pairs(|cost| cost.mb_per_s).report(&mut outcome, format!("{name}: MB/s"), Some(SPEED));
    }
    disturbed.report(&mut outcome);
    Ok(outcome.without_verdicts_if_short(size))
}

/// Writes warm-up rounds until the CPU per GB stops changing. Returns whether it did so within `rounds`.
async fn warm(
    cluster: &Cluster,
    producer: Producer<'_>,
    rounds: RangeInclusive<usize>,
    records: u32,
) -> Result<bool, Failure> {
    let mut costs = Vec::new();
    for round in 1..=*rounds.end() {
        let cost = produce(cluster, producer, &format!("warm-up-{round}"), records).await?;
        progress(format_args!("cost: warming {}: {cost:?}", cluster.name()));
        costs.push(cost.cpu_per_gb);
        if rounds.contains(&round) && have_settled(&costs) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    cpu_per_gb: f64,
    mb_per_s: f64,
}

#[derive(Deserialize)]
struct ClientReport {
    bytes: f64,
    mb_per_s: f64,
}

/// An idempotent producer of 1 KiB records.
#[derive(Clone, Copy)]
enum Producer<'a> {
    Librdkafka(&'a Librdkafka),
    /// `kafka-producer-perf-test` with its defaults. The path is that of the task runner, which starts it.
    Java(&'a Path),
}

impl Producer<'_> {
    const fn name(self) -> &'static str {
        match self {
            Self::Librdkafka(_) => "librdkafka",
            Self::Java(_) => "java",
        }
    }

    fn write(self, at: &str, topic: &str, records: u32) -> Result<ClientReport, Failure> {
        let count = records.to_string();
        let runner = match self {
            Self::Librdkafka(client) => {
                let shape = ["produce", "--partitions", "16", "--idempotent", "true"];
                let place = ["--bootstrap", at, "--topic", topic, "--records", &count];
                return client.run(&[&shape[..], &place].concat());
            }
            Self::Java(runner) => runner,
        };
        Ok(ClientReport {
            bytes: f64::from(records) * 1024.0,
            mb_per_s: kafka::perf_test(runner, at, topic, records.into())?,
        })
    }

    fn read_back(self, at: &str, topic: &str, records: u32) -> Result<(), Failure> {
        if let Self::Librdkafka(client) = self {
            let place = ["--bootstrap", at, "--topic", topic];
            let count = records.to_string();
            let words = [&["consume", "--records", &count][..], &place].concat();
            return client.run::<ClientReport>(&words).map(drop);
        }
        kafka::read_back_perf_test(at, topic, records.into())
    }
}

/// Writes a topic, reads it back and deletes it.
async fn produce(
    cluster: &Cluster,
    producer: Producer<'_>,
    topic: &str,
    records: u32,
) -> Result<Cost, Failure> {
    cluster.create(topic, 16).await?;
    cluster.wait_until_in_sync().await?;
    let used = || cluster.pids().map(Cpu::of).collect::<Result<Vec<_>, _>>();
    let at = cluster.bootstrap();
    let before = used()?;
    let client_report = producer.write(&at, topic, records)?;
    let after = used()?;
    let cpu = after.iter().zip(&before).map(|(now, then)| now.since(then));
    let cpu: std::time::Duration = cpu.sum();
    producer.read_back(&at, topic, records)?;
    connect(&at).await?.delete_topic(topic).await?;
    Ok(Cost {
        cpu_per_gb: cpu.as_secs_f64() / (client_report.bytes / 1e9),
        mb_per_s: client_report.mb_per_s,
    })
}
