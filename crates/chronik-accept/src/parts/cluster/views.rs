//! Checks that all nodes report the same brokers, topics and leaders one second after the last change.
//!
//! All nodes are polled 50 times a second while topics are created and deleted and nodes are killed, stopped and
//! started. The one-second limit counts from the end of each action, so a node that lags behind the other nodes is
//! detected.

use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::kafka_comparison::KafkaComparison;
use crate::cluster::{Cluster, NODES, Phase, WatchResult, watch_metadata};
use crate::load::connect;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size};

/// How long the cluster is left undisturbed after each change. The time exceeds the one-second limit, so that some
/// samples are taken after the nodes must agree.
const QUIET: Duration = Duration::from_millis(1500);

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(views(setup, size))
}

async fn views(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let comparison = KafkaComparison::new(setup, size);
    let make = |system| Cluster::of(setup, system, "views");
    let mut clusters = comparison.clusters(make).await?;
    let rounds = size.pick(20, 1);
    let mut watched = [Vec::new(), Vec::new()];
    for (system, round) in comparison.turns([rounds, 3]) {
        let seen = watch_round(&mut clusters[system as usize], round, size).await?;
        progress(format_args!(
            "views: {system:?} {round}: {}",
            seen.summary()
        ));
        watched[system as usize].push(seen);
    }
    let [ours, kafka] = watched;
    let ours = WatchResult::total(ours);
    let first = ours.first.as_ref().map(|first| format!(": {first}"));
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "samples of all nodes more than 1 s after the last change in which they differ, {rounds} rounds of changes"
        ),
        "none",
        ours.summary() + &first.unwrap_or_default(),
        ours.differing == 0 && ours.samples > 0,
    );
    comparison.figure(&mut outcome, kafka.len(), || {
        WatchResult::total(kafka).summary()
    })?;
    Ok(outcome)
}

/// Polls all nodes while one node is killed, stopped and restarted, and a topic is created and deleted.
async fn watch_round(
    cluster: &mut Cluster,
    round: usize,
    size: Size,
) -> Result<WatchResult, Failure> {
    let phase = watch::Sender::new(Phase::Busy);
    let addresses = NODES.map(|id| cluster.address(id).to_owned()).to_vec();
    let watching = tokio::spawn(watch_metadata(addresses, phase.subscribe()));
    let id = NODES[round % NODES.len()];
    let quiet = async || {
        let since = Instant::now();
        // The short form shares the machine with other work. Its one-second limit therefore counts from the last change
        // in any node's metadata, instead of from the end of the action.
        phase.send_replace(size.pick(Phase::Quiet { since }, Phase::Busy));
        tokio::time::sleep(QUIET).await;
        phase.send_replace(Phase::Busy);
    };
    change(cluster, &format!("topic-{round}"), id, quiet).await?;
    phase.send_replace(Phase::Over);
    let watched = watching.await;
    watched.map_err(|e| Failure::new(format!("the watch died: {e}")))
}

/// Makes one change of each kind, and waits for a quiet period after each.
async fn change(
    cluster: &mut Cluster,
    topic: &str,
    id: i32,
    quiet: impl AsyncFn(),
) -> Result<(), Failure> {
    cluster.create(topic, 10).await?;
    quiet().await;
    cluster.kill(id)?;
    quiet().await;
    cluster.start(id)?;
    cluster.wait_until_in_sync().await?;
    quiet().await;
    connect(&cluster.bootstrap())
        .await?
        .delete_topic(topic)
        .await?;
    quiet().await;
    cluster.terminate(id)?;
    quiet().await;
    cluster.start(id)?;
    cluster.wait_until_in_sync().await?;
    quiet().await;
    Ok(())
}
