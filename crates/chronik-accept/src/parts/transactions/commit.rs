//! Measures the transaction latency of one producer and the transaction rate of 16 producers, with both versions of the
//! transaction protocol.
//!
//! Latency is measured with and without a pause between transactions, because without a pause a transaction waits for
//! the markers of the previous transaction. At the end, every committed transaction is read back.

use std::time::Duration;

use super::{Committed, PARTITIONS, PROTOCOLS, Producers, load, pick, start};
use crate::cluster::{Cluster, System};
use crate::latencies::Latencies;
use crate::parts::{interleaved, millis};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, tools};

const TOPIC: &str = "commit";
const MANY_PRODUCERS: usize = 16;
const PAUSE_MS: u64 = 10;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(measure(setup, size))
}

async fn measure(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let [rounds, seconds, kafka_warmup_seconds] =
        pick(setup, size, [[4, 8, 60], [2, 3, 15], [1, 1, 0]]);
    let mut systems = vec![(System::Chronik, 1)];
    if size == Size::Long && setup.kafka.is_some() {
        systems.push((System::Kafka, kafka_warmup_seconds));
    }
    let mut clusters = Vec::new();
    for (system, warmup_seconds) in systems {
        progress(format_args!("warming up {system:?}"));
        let cluster = start(setup, system, TOPIC).await?;
        cluster.create(TOPIC, PARTITIONS).await?;
        let mut measured = Measured {
            system,
            cluster,
            transactions: 0,
        };
        for protocol in PROTOCOLS {
            let [.., many] = workloads(protocol);
            measured.transact(setup, many, warmup_seconds)?;
        }
        clusters.push(measured);
    }
    let mut outcome = Outcome::default();
    for producers in PROTOCOLS.into_iter().flat_map(workloads) {
        progress(format_args!("{producers:?}"));
        let mut committed = vec![Vec::new(); clusters.len()];
        for at in interleaved(clusters.len(), rounds) {
            committed[at].extend(clusters[at].transact(setup, producers, seconds)?);
        }
        match producers.count {
            1 => add_latencies(&mut outcome, producers, &committed)?,
            _ => add_rate(&mut outcome, producers, &committed, rounds * seconds),
        }
    }
    for measured in &clusters {
        let system = measured.system;
        let transactions = measured.transactions;
        let arguments = format!("read-back {TOPIC} {transactions}");
        tools::run(&mut load(setup, &measured.cluster, &arguments)?)?;
        let what = format!("{system:?}: transactions read back whole with read_committed");
        outcome.figure(what, format!("all {transactions}"));
    }
    Ok(outcome)
}

fn workloads(protocol: u8) -> [Producers; 3] {
    [(1, PAUSE_MS), (1, 0), (MANY_PRODUCERS, 0)].map(|(count, pause_ms)| Producers {
        protocol,
        count,
        pause_ms,
    })
}

struct Measured {
    system: System,
    cluster: Cluster,
    /// The number of transactions committed so far, including the warm-up.
    transactions: usize,
}

impl Measured {
    /// Runs the producers and returns their transactions. The cluster is healthy, so every transaction must commit.
    fn transact(
        &mut self,
        setup: &Setup,
        producers: Producers,
        seconds: usize,
    ) -> Result<Vec<Committed>, Failure> {
        let arguments = producers.arguments(TOPIC, Duration::from_secs(seconds as u64));
        let output = tools::run(&mut load(setup, &self.cluster, &arguments)?)?;
        // The program does not print the first transaction of each producer, so one transaction per producer is added
        // to the count.
        self.transactions += producers.count + output.lines().count();
        let failed = |line| Failure::new(format!("{line}; {}", self.cluster.log_hint()));
        let parse = |line| Committed::parse(line).ok_or_else(|| failed(line));
        output.lines().map(parse).collect()
    }
}

/// Adds the latency rows. `committed` has Chronik's transactions, followed by Kafka's if Kafka was measured.
fn add_latencies(
    outcome: &mut Outcome,
    producers: Producers,
    committed: &[Vec<Committed>],
) -> Result<(), Failure> {
    let since = |start: fn(&Committed) -> Duration| -> Result<Vec<Latencies>, Failure> {
        let latency =
            |transaction: &Committed| transaction.ended.saturating_sub(start(transaction));
        let latencies = |all: &Vec<Committed>| Latencies::new(all.iter().map(latency).collect());
        committed.iter().map(latencies).collect()
    };
    let whole = since(|transaction| transaction.begun)?;
    let end_txn = since(|transaction| transaction.flushed)?;
    let protocol = producers.protocol;
    let pause_ms = producers.pause_ms;
    let count = committed[0].len();
    for percent in [50, 99] {
        let what = format!(
            "protocol {protocol}, one producer, {pause_ms} ms between transactions: p{percent} of {count}"
        );
        let text = |at: usize| {
            let [whole, end_txn] = [&whole, &end_txn].map(|of| millis(of[at].percentile(percent)));
            format!("{whole} (EndTxn alone: {end_txn})")
        };
        match whole.get(1) {
            Some(kafka) => outcome.check_target(
                what,
                format!("at most Kafka's {}", text(1)),
                text(0),
                whole[0].percentile(percent) <= kafka.percentile(percent),
            ),
            None => outcome.figure(what, text(0)),
        }
    }
    Ok(())
}

fn add_rate(
    outcome: &mut Outcome,
    producers: Producers,
    committed: &[Vec<Committed>],
    seconds: usize,
) {
    let protocol = producers.protocol;
    let count = producers.count;
    let what = format!("protocol {protocol}, {count} producers: transactions per second");
    let rate = |all: &Vec<Committed>| (all.len() / seconds).to_string();
    let ours = &committed[0];
    match committed.get(1) {
        Some(kafka) => {
            let target = format!("at least Kafka's {}", rate(kafka));
            outcome.check_target(what, target, rate(ours), ours.len() >= kafka.len());
        }
        None => outcome.figure(what, rate(ours)),
    }
}
