//! Runs the commands that the nodes recommend in their log messages and in the cluster status.

use std::ops::Range;
use std::time::Duration;

use chronik_client::ClientError;
use chronik_client::health::Severity;
use chronik_client::health::{Health, Overview};
use chronik_io::{Clock, Env, Exit, Rng, Waits};
use chronik_log::{LogManager, LogManagerOptions};
use chronik_types::{NodeId, Timestamp};

use super::records::connect;
use crate::machine::{DATA_DIR, node_at, wall_millis};
use crate::steered::Nodes;
use crate::world::Stuck;

/// Runs the equivalent of `chronik log salvage` on a stopped node.
pub(super) fn salvage_logs(nodes: &mut Nodes<'_, '_>, node: NodeId) -> Result<(), Stuck> {
    let disk = nodes.disk(node).incarnation();
    let salvaged = nodes.run_client("I12: a salvage does not end", async move {
        let env = Env {
            disk,
            clock: Clock::simulated(Timestamp::from_millis(wall_millis())),
            rng: Rng::seeded(1),
            exit: Exit::with(|_, reason| panic!("a salvage fails: {reason}")),
            waits: Waits::default(),
        };
        let options = LogManagerOptions {
            salvages: true,
            cleaner_enable: false,
            journal_file_bytes: 1 << 20,
            ..LogManagerOptions::default()
        };
        let (logs, _) = LogManager::open(&env, DATA_DIR.as_ref(), options)
            .await
            .map_err(|error| error.to_string())?;
        logs.close().await.map_err(|error| error.to_string())
    })?;
    salvaged.map_err(|error| Stuck(format!("a salvage fails: {error}")))
}

/// Stops, salvages and restarts each node that has an offline log according to the cluster status, one node at a time.
pub(super) fn salvage_offline_logs(nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
    for node in (0..nodes.world.plan.machines).map(node_at) {
        let addresses = nodes.addresses();
        let notes = nodes.run_client("I12: the status does not end", async move {
            let client = connect(&addresses).await;
            let overview = Box::pin(Overview::take(&client, &[], ToString::to_string)).await;
            overview.map(|overview| Health::of(&overview).lines(Severity::Note))
        })?;
        let notes = notes.map_err(|error| Stuck(format!("the status fails: {error}")))?;
        let is_named = |note: &String| {
            let named = note
                .split_once("are offline on ")
                .and_then(|(_, rest)| rest.split(';').next());
            named.is_some_and(|named| named.contains(&format!("node {node}")))
        };
        if notes.iter().any(is_named) {
            nodes.stop(node)?;
            salvage_logs(nodes, node)?;
            nodes.start(node);
            nodes.until_ready()?;
            nodes.run_for(Duration::from_secs(4))?;
        }
    }
    Ok(())
}

/// Runs the equivalent of `chronik cluster elect-leaders --unclean` if a partition has no leader. Returns whether the
/// election was needed.
pub(super) fn elect_uncleanly(nodes: &mut Nodes<'_, '_>) -> Result<bool, Stuck> {
    let image = nodes.until_all_show("I4: the nodes show different metadata", |_| true)?;
    if image
        .topics()
        .all(|topic| topic.partitions().all(|(_, state)| state.leader.is_some()))
    {
        return Ok(false);
    }
    let addresses = nodes.addresses();
    let elected = nodes.run_client("I12: an election does not end", async move {
        connect(&addresses).await.elect_leaders(true, None).await
    })?;
    elected.map_err(|error| Stuck(format!("an unclean election fails: {error}")))?;
    nodes.run_for(Duration::from_secs(1))?;
    Ok(true)
}

/// Repeats the equivalent of `chronik topic salvage --yes` until it finds no more damage. Returns the dropped offset
/// ranges with their topics.
pub(super) fn salvage_topics(
    nodes: &mut Nodes<'_, '_>,
) -> Result<Vec<(String, Range<i64>)>, Stuck> {
    let addresses = nodes.addresses();
    let dropped = nodes.run_client("I12: corrupt ranges remain", async move {
        let client = connect(&addresses).await;
        let mut dropped = Vec::new();
        loop {
            let found = client.find_damage(&[], false).await?;
            if found.ranges.is_empty() && found.failures.is_empty() {
                return Ok::<_, ClientError>(dropped);
            }
            let done = client.drop_damage(&[], &found).await?;
            let done = done
                .ranges
                .into_iter()
                .filter(|(_, range)| range.is_dropped);
            dropped.extend(done.map(|(_, range)| {
                (
                    range.topic.to_string(),
                    range.start_offset..range.end_offset,
                )
            }));
        }
    })?;
    dropped.map_err(|error| Stuck(format!("a salvage fails: {error}")))
}
