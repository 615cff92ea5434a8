//! Measures the time from starting the nodes until a majority has the first record on disk: once on three empty
//! directories, and once when the nodes of an existing cluster restart.
//!
//! The client starts before the nodes are up, tries to connect every millisecond, creates a topic with three replicas
//! as soon as it can, and writes 1 KiB to the topic's leader with acks=all. For the restart two nodes are enough, so
//! the third stays down.

use std::time::{Duration, Instant};

use chronik_client::Connection;

use super::kafka_comparison::KafkaComparison;
use crate::cluster::{Cluster, NODES, System, View};
use crate::latencies::Latencies;
use crate::parts::millis;
use crate::requests::{
    GIVE_UP, PAUSE, PRODUCE, batch_of_one, check_produced, connect_early, create_replicated,
    produce_request,
};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const MEDIAN_MAX: Duration = Duration::from_secs(2);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(form(setup, size))
}

async fn form(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let comparison = KafkaComparison::new(setup, size);
    let times = size.pick(20, 2);
    let mut formed = [Vec::new(), Vec::new()];
    let mut again = [Vec::new(), Vec::new()];
    for (system, time) in comparison.turns([times, 5]) {
        let [first, later] = once(setup, system).await?;
        let first_text = millis(first);
        let later_text = millis(later);
        progress(format_args!(
            "form: {system:?} {time}: {first_text}, again {later_text}"
        ));
        formed[system as usize].push(first);
        again[system as usize].push(later);
    }
    let mut outcome = Outcome::default();
    for (from, [ours, kafka]) in [
        (
            "three empty directories (Kafka's: formatted before)",
            formed,
        ),
        ("all three killed, start of the second", again),
    ] {
        let ours = Latencies::new(ours)?;
        outcome.check_target(
            format!("{from} to the first produce with acks=all, median of {times}"),
            "below 2 s",
            ours.summary(50),
            ours.percentile(50) < size.bound(MEDIAN_MAX),
        );
        comparison.compare_times(&mut outcome, 50, &ours, kafka)?;
    }
    Ok(outcome)
}

/// Returns two times until the first record is acknowledged. The first counts from the initial start of all nodes. The
/// second counts from the restart of the second node, after all nodes were killed.
async fn once(setup: &Setup, system: System) -> Result<[Duration; 2], Failure> {
    let mut cluster = Cluster::of(setup, system, "form")?;
    let begun = Instant::now();
    cluster.start_all()?;
    let formed = first_record(&cluster, "first", begun).await?;

    cluster.wait_until_in_sync().await?;
    NODES.into_iter().try_for_each(|id| cluster.kill(id))?;
    cluster.start(NODES[0])?;
    let begun = Instant::now();
    cluster.start(NODES[1])?;
    let again = first_record(&cluster, "again", begun).await?;
    Ok([formed, again])
}

/// How long after `begun` a record of a new topic is acknowledged.
async fn first_record(cluster: &Cluster, topic: &str, begun: Instant) -> Result<Duration, Failure> {
    let request = produce_request(topic, 0, batch_of_one(0, 1024)?);
    let first = connect_early(cluster.address(NODES[0]), begun).await?;
    create_replicated(&first, topic, 1).await?;
    // The produce is retried, because a node may briefly not know the new leader yet.
    loop {
        let produced = match leader(cluster, topic).await {
            Ok(leader) => leader.call(&request, PRODUCE).await.map_err(Failure::from),
            Err(failure) => Err(failure),
        };
        match produced.and_then(|response| check_produced(&response)) {
            Ok(()) => return Ok(begun.elapsed()),
            Err(failure) if begun.elapsed() > GIVE_UP => return Err(failure),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Connects to the leader of the topic, according to the first node's metadata.
async fn leader(cluster: &Cluster, topic: &str) -> Result<Connection, Failure> {
    let view = View::request(cluster.address(NODES[0])).await?;
    let leader = view.leader(topic, 0);
    let leader = leader.ok_or_else(|| Failure::new("the topic has no leader"))?;
    Ok(Connection::connect(cluster.address(leader)).await?)
}
