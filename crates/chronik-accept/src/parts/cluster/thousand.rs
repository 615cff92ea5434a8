//! Measures the creation of a thousand partitions with three replicas each by a single request.

use std::time::{Duration, Instant};

use chronik_client::Connection;

use super::kafka_comparison::KafkaComparison;
use crate::cluster::{Cluster, NODES, View};
use crate::latencies::Latencies;
use crate::load::connect;
use crate::parts::millis;
use crate::requests::create_replicated;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

const CREATED_MAX: Duration = Duration::from_secs(1);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(thousand(setup, size))
}

async fn thousand(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let (partitions, times) = size.pick((1000, 20), (100, 2));
    let comparison = KafkaComparison::new(setup, size);
    let make = |system| Cluster::of(setup, system, "thousand");
    let clusters = comparison.clusters(make).await?;
    let mut created = [Vec::new(), Vec::new()];
    let mut whole = [Vec::new(), Vec::new()];
    for (system, time) in comparison.turns([times, 5]) {
        let at = system as usize;
        let taken = time_creation(&clusters[at], &format!("many-{time}"), partitions).await?;
        progress(format_args!("thousand: {system:?}: {}", millis(taken.0)));
        created[at].push(taken.0);
        whole[at].push(taken.1);
    }
    let [created, kafka_created] = created;
    let [whole, kafka_whole] = whole;
    let created = Latencies::new(created)?;
    let whole = Latencies::new(whole)?;
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!("{partitions} partitions with 3 replicas made by one request, median of {times}"),
        "below 1 s",
        created.summary(50),
        created.percentile(50) < size.bound(CREATED_MAX),
    );
    comparison.compare_times(&mut outcome, 50, &created, kafka_created)?;
    outcome.figure(
        "until every node reports that all of their replicas are in sync",
        whole.summary(50),
    );
    comparison.compare_times(&mut outcome, 50, &whole, kafka_whole)?;
    Ok(outcome)
}

/// Creates a topic and deletes it. Returns the time until the creation succeeded, and the time until all replicas were
/// in sync.
async fn time_creation(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
) -> Result<(Duration, Duration), Failure> {
    let connection = Connection::connect(cluster.address(NODES[0])).await?;
    let begun = Instant::now();
    create_replicated(&connection, topic, partitions).await?;
    let created = begun.elapsed();
    cluster.wait_until_in_sync().await?;
    let whole = begun.elapsed();
    let client = connect(&cluster.bootstrap()).await?;
    client.delete_topic(topic).await?;
    let is_gone = |views: &[View]| views.iter().all(|view| view.partitions.is_empty());
    cluster.until("the topic is gone", is_gone).await?;
    Ok((created, whole))
}
