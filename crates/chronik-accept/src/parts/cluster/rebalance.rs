//! A thousand partitions with three replicas are rebalanced onto a fourth node under load.
//!
//! librdkafka produces records of 10 kB to the partitions in turn. A record's latency counts from the time at which the
//! record was due, so it includes the client's retries after a change of leader.
//!
//! The throttle limits the rate at which a new replica receives data until the replica is in sync. The run measures the
//! throttled bytes from outside the node: it takes the size of each new replica's log files when the replica is first
//! seen in the ISR.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use chronik_client::Client;
use chronik_types::{NodeId, PartitionId};
use serde_json::Value;

use super::{client_for_operations, spread};
use crate::cluster::Elastic;
use crate::latencies::Latencies;
use crate::librdkafka::{Deliveries, Librdkafka, Sender};
use crate::load::{connect, in_time};
use crate::parts::{is_within, times};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, disk};

const TOPIC: &str = "rebalance";
const NEW_NODE: i32 = 4;
const RECORD_BYTES: u64 = 10_000;

/// The fraction by which the measured rate may differ from the throttle.
const TOLERANCE: f64 = 0.15;
/// The interval between two checks of the ISRs.
const POLL: Duration = Duration::from_millis(250);

const THROTTLED_BYTES: &str = r#"chronik_replication_throttled_bytes_total{throttle="move_in"}"#;

#[derive(Clone, Copy, Debug)]
struct Scale {
    partitions: u64,
    /// Records written before the load starts.
    backlog: u64,
    /// The interval between two records of the load.
    every_ms: u64,
    warm_up: Duration,
    /// How long latencies are measured before the move.
    baseline: Duration,
    /// The throttle for replica moves, in bytes per second.
    throttle: u64,
}

/// The scale of the long form. The topic holds about 680 MB, and the new node receives three quarters of that data in
/// about 25 s.
const LONG: Scale = Scale {
    partitions: 1000,
    backlog: 30_000,
    every_ms: 1,
    warm_up: Duration::from_secs(5),
    baseline: Duration::from_secs(20),
    throttle: 20_000_000,
};

const SHORT: Scale = Scale {
    partitions: 100,
    backlog: 1500,
    every_ms: 20,
    warm_up: Duration::from_secs(1),
    baseline: Duration::from_secs(2),
    throttle: 2_000_000,
};

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    if let Some(client) = client_for_operations(setup, "rebalance", &mut outcome)? {
        block_on(rebalance(setup, size, &client, &mut outcome))?;
    }
    Ok(outcome)
}

async fn rebalance(
    setup: &Setup,
    size: Size,
    client: &Librdkafka,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let scale = size.pick(LONG, SHORT);
    let Scale {
        partitions,
        backlog,
        every_ms,
        ..
    } = scale;
    let cluster = prepare(setup, scale, client)?;
    let cli = cluster.cli();
    let at = cluster.bootstrap();
    let admin = connect(&at).await?;
    let load = format!(
        "paced --bootstrap {at} --topic {TOPIC} --partitions {partitions} --size {RECORD_BYTES} \
         --first {backlog} --every-ms {every_ms}"
    );
    let mut sender = Sender::spawn(client, &words(&load))?;
    sender.progress(1).await?;
    tokio::time::sleep(scale.warm_up).await;
    let baseline_start = Instant::now();
    tokio::time::sleep(scale.baseline).await;

    let begun = Instant::now();
    let moving = moving_to_new_node(&cli.json("cluster rebalance")?)?;
    let moves = moving.len();
    progress(format_args!("rebalance: {moves} replicas move"));
    let copied = bytes_replicated_until_in_sync(&cluster, &admin, moving);
    let bytes = in_time("the new replicas to join the ISR", copied).await??;
    let took = begun.elapsed();
    cli.complete("cluster moves")?;
    let ended = Instant::now();
    let deliveries = sender.finish().await?;

    evaluate_latency(
        &deliveries,
        size,
        scale,
        [baseline_start, begun, ended],
        outcome,
    )?;
    let rate = bytes as f64 / took.as_secs_f64();
    let deviation = rate / scale.throttle as f64 - 1.0;
    outcome.check_target(
        format!("the rate at which node {NEW_NODE} received its {moves} replicas, by their files"),
        format!("within 15 % of {} MB/s", scale.throttle / 1_000_000),
        format!(
            "{:.2} MB/s ({:+.1} %): {} in {took:.1?}",
            rate / 1e6,
            deviation * 100.0,
            megabytes(bytes)
        ),
        // The short form checks only the upper bound, because it runs on a busy machine, where a move may be slower
        // than the throttle allows.
        size.pick(deviation.abs(), deviation) <= TOLERANCE,
    );
    let counted = cluster.node(NEW_NODE)?.metrics()?.sum(THROTTLED_BYTES)?;
    outcome.figure(
        "the throttled bytes by that node's metric",
        megabytes(counted),
    );
    spread::evaluate(&cluster, outcome).await?;

    let records = backlog + (deliveries.acknowledged.len() + deliveries.failed.len()) as u64;
    let consume = format!("consume --bootstrap {at} --topic {TOPIC} --records {records}");
    let problem = match deliveries.failed.first() {
        Some((_, reason)) => Some(format!(
            "{} failed deliveries ({reason})",
            deliveries.failed.len()
        )),
        None => client
            .run::<Value>(&words(&consume))
            .err()
            .map(String::from),
    };
    let is_met = problem.is_none();
    outcome.check_target(
        "read back after the move",
        "every record delivered, and stored once in its partition",
        problem.unwrap_or_else(|| format!("{records} of {records}")),
        is_met,
    );
    Ok(())
}

/// Starts three voters that hold the topic and its backlog, and an empty fourth node.
fn prepare<'a>(
    setup: &'a Setup,
    scale: Scale,
    client: &Librdkafka,
) -> Result<Elastic<'a>, Failure> {
    let Scale {
        partitions,
        backlog,
        throttle,
        ..
    } = scale;
    let mut cluster = Elastic::start(setup, "rebalance")?;
    for id in [2, 3] {
        cluster.add(id)?;
        cluster.cli().wait_healthy(cluster.running().len())?;
        cluster.cli().run(&format!("cluster add-voter {id}"))?;
    }
    let cli = cluster.cli();
    let at = cluster.bootstrap();
    cli.run(&format!(
        "config set --cluster chronik.moves.bytes.per.second={throttle}"
    ))?;
    cli.run(&format!(
        "topic create {TOPIC} --partitions {partitions} --replication-factor 3 \
         --config min.insync.replicas=2"
    ))?;
    cli.wait_healthy(3)?;
    client.run::<Value>(&words(&format!(
        "produce --bootstrap {at} --topic {TOPIC} --partitions {partitions} --size {RECORD_BYTES} \
         --records {backlog}"
    )))?;
    cluster.add(NEW_NODE)?;
    cli.wait_healthy(4)?;
    // The backlog is flushed to disk here, because a later writeback would slow down the baseline measurement.
    disk::write_back()?;
    Ok(cluster)
}

/// The partitions of the topic that a plan adds to the new node.
fn moving_to_new_node(plan: &Value) -> Result<BTreeSet<i32>, Failure> {
    let moves = plan["moves"].as_array().into_iter().flatten();
    let adds = |planned: &&Value| {
        let mut to = planned["to"].as_array().into_iter().flatten();
        planned["topic"] == TOPIC && to.any(|node| *node == NEW_NODE)
    };
    let partition = |planned: &Value| i32::try_from(planned["partition"].as_i64()?).ok();
    let moving: BTreeSet<_> = moves.filter(adds).filter_map(partition).collect();
    if moving.is_empty() {
        Err(Failure::new(format!("the rebalance moves nothing: {plan}")))
    } else {
        Ok(moving)
    }
}

/// Waits until the new node is in the ISR of all partitions in `moving`. Returns the total size of its logs, each
/// measured when the node joined that partition's ISR.
async fn bytes_replicated_until_in_sync(
    cluster: &Elastic<'_>,
    client: &Client,
    mut moving: BTreeSet<i32>,
) -> Result<u64, Failure> {
    let log_bytes = |partition: i32| {
        let files = disk::files(
            &cluster
                .data_dir(NEW_NODE)
                .join(format!("{TOPIC}-{partition}")),
        );
        let segments = files
            .iter()
            .filter(|(path, _)| path.extension().is_some_and(|e| e == "log"));
        segments.map(|(_, bytes)| bytes).sum::<u64>()
    };
    let mut bytes = 0;
    while !moving.is_empty() {
        tokio::time::sleep(POLL).await;
        let topics = client.describe_replicas(None).await?;
        let has_joined = |partition: &i32| {
            let state = topics
                .get(TOPIC)
                .and_then(|t| t.partitions.get(&PartitionId::new(*partition)));
            state.is_some_and(|state| state.isr.contains(&NodeId::new(NEW_NODE)))
        };
        let (joined, rest): (BTreeSet<_>, _) = moving.into_iter().partition(has_joined);
        bytes += joined.into_iter().map(log_bytes).sum::<u64>();
        moving = rest;
    }
    Ok(bytes)
}

fn evaluate_latency(
    deliveries: &Deliveries,
    size: Size,
    scale: Scale,
    [baseline_start, begun, ended]: [Instant; 3],
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let before = Latencies::new(deliveries.latencies(baseline_start, begun))?;
    let during = Latencies::new(deliveries.latencies(begun, ended))?;
    let percent = size.percentile();
    let long = during.percentile(percent);
    let short = before.percentile(percent);
    let rate = (RECORD_BYTES / scale.every_ms) as f64 / 1e3;
    outcome.figure(
        format!(
            "produce p{percent} at {rate} MB/s to {} partitions with 3 replicas, in the {:.0?} before the move",
            scale.partitions, scale.baseline
        ),
        before.summary(percent),
    );
    outcome.check_target(
        format!(
            "produce p{percent} in the {:.1?} of the move",
            ended - begun
        ),
        "at most twice that before",
        format!(
            "{:.2} times: {}",
            times(long, short),
            during.summary(percent)
        ),
        is_within(size, long, 2, short),
    );
    Ok(())
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
