//! Measures what transaction support costs clients that do not use it, by comparison with an older binary that lacks
//! transactions.
//!
//! Each round writes a new topic in batches of 16 KiB and reads it back. The first pair is discarded.

use std::time::Duration;

use chronik_testkit::stats::median;

use super::{PARTITIONS, load, pick, start};
use crate::cluster::{Cluster, System};
use crate::load::connect;
use crate::parts::{interleaved, times};
use crate::process::Cpu;
use crate::setup::block_on;
use crate::{Failure, Outcome, Setup, Size, tools};

/// The operations of a round, and how often each is repeated. A single fetch is too short to time.
const OPERATIONS: [(&str, usize); 2] = [("produce", 1), ("fetch", 4)];
const THROUGHPUT_RATIO_MIN: f64 = 0.97;

/// The elapsed time and CPU time of one operation of a round.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    elapsed: Duration,
    /// The total CPU time of all three nodes.
    cpu: Duration,
}

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(measure(setup, size))
}

async fn measure(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let Some(chronik) = setup.old_chronik.clone() else {
        outcome.figure("without transactions", "not measured: needs --old-binary");
        return Ok(outcome);
    };
    let old_setup = Setup {
        chronik,
        ..setup.clone()
    };
    let clusters = [
        start(setup, System::Chronik, "plain").await?,
        start(&old_setup, System::Chronik, "plain-old").await?,
    ];
    let (pairs, records) = pick(setup, size, [(21, 300_000), (7, 100_000), (1, 5000)]);
    let mut costs = [Vec::new(), Vec::new()];
    for (number, at) in interleaved(clusters.len(), 1 + pairs).enumerate() {
        let topic = format!("plain-{number}");
        costs[at].push(round(setup, &clusters[at], &topic, records).await?);
    }
    for (at, (operation, _)) in OPERATIONS.into_iter().enumerate() {
        let pairs_of = || costs[0].iter().zip(&costs[1]).skip(1);
        let ratios = |ratio: fn(Cost, Cost) -> f64| {
            let ratios = pairs_of().map(|(new, old)| ratio(new[at], old[at]));
            let mut ratios: Vec<f64> = ratios.collect();
            let middle = median(&mut ratios);
            let lowest = ratios[0];
            let highest = ratios[pairs - 1];
            (middle, format!("{middle:.3} ({lowest:.2} to {highest:.2})"))
        };
        let (throughput, text) = ratios(|new, old| times(old.elapsed, new.elapsed));
        outcome.check_target(
            format!(
                "{operation}: throughput relative to the older binary, median of {pairs} pairs"
            ),
            format!("at least {THROUGHPUT_RATIO_MIN}"),
            text,
            throughput >= THROUGHPUT_RATIO_MIN,
        );
        let (_, text) = ratios(|new, old| times(new.cpu, old.cpu));
        outcome.figure(format!("{operation}: relative CPU time of the nodes"), text);
    }
    Ok(outcome)
}

async fn round(
    setup: &Setup,
    cluster: &Cluster,
    topic: &str,
    records: usize,
) -> Result<[Cost; 2], Failure> {
    cluster.create(topic, PARTITIONS).await?;
    let cpu = || cluster.pids().map(Cpu::of).collect::<Result<Vec<_>, _>>();
    let mut costs = [Cost::default(); 2];
    for (cost, (operation, repetitions)) in costs.iter_mut().zip(OPERATIONS) {
        let arguments = format!("plain {operation} {topic} {PARTITIONS} {records}");
        let before = cpu()?;
        for _ in 0..repetitions {
            let output = tools::run(&mut load(setup, cluster, &arguments)?)?;
            let micros = output.trim().parse().map_err(|_| Failure::new(&output))?;
            cost.elapsed += Duration::from_micros(micros);
        }
        let nodes = cpu()?.into_iter().zip(before);
        cost.cpu = nodes.map(|(after, before)| after.since(&before)).sum();
    }
    let admin = connect(&cluster.bootstrap()).await?;
    admin.delete_topic(topic).await?;
    Ok(costs)
}
