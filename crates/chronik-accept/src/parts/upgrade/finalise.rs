//! The second half of the upgrade from the preview, under the same load: all nodes run the new binary, and the
//! feature level is still the old one.
//!
//! ```text
//! one node is rolled back and upgraded again ─► the next level ─► the old binary cannot register
//!                                            ─► `cluster upgrade` ─► a drain ─► the old binary does not start
//! ```

use std::path::Path;

use chronik_client::Connection;
use chronik_protocol::generated::UpdateFeaturesRequest;
use chronik_protocol::generated::update_features_request::FeatureUpdateKey;
use chronik_testkit::{Launcher, Node, Reserved};
use chronik_types::{ChronikVersion, NodeId};
use tempfile::TempDir;

use super::{Clients, restore_leaders};
use crate::cli::Cli;
use crate::cluster::{Cluster, NODES, index};
use crate::load::connect;
use crate::setup::NODE_TIMEOUT;
use crate::{Failure, Outcome, Setup};

/// The first level that the preview does not support.
const NEXT_LEVEL: i16 = 2;
const UPDATE_FEATURES: i16 = 2;

/// The node that is drained, and on which the old binary is tried afterwards.
const DRAINED: i32 = 1;

const OPERATIONS: [&str; 7] = [
    "cluster drain 1",
    "cluster remove-node 1",
    "cluster remove-voter 1",
    "cluster maintenance 1 on",
    "cluster rebalance",
    "cluster reassign upgrade --partition 0 --replicas 1,2",
    "topic alter upgrade --replication-factor 2",
];

/// The fourth node, which takes the replicas of the drained one.
pub(super) struct Spare {
    _node: Node,
    _internal: Reserved,
    _folder: TempDir,
}

/// Rolls the controller back to the old binary, which must read a metadata log that the new binary has written to, and
/// then upgrades it again.
pub(super) async fn roll_back_one_node(
    setup: &Setup,
    old: &Path,
    cluster: &mut Cluster,
    clients: &Clients,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let all = cli(setup, cluster);
    for operation in OPERATIONS {
        check_refused_finalisation(
            outcome,
            operation,
            &all.run_expecting_error(operation)?,
            "chronik cluster upgrade",
        );
    }
    let id = cluster.controller().await?;
    restart(setup, cluster, id, old)?;
    restore_leaders(cluster, &connect(&cluster.bootstrap()).await?).await?;
    let phase = format!("node {id} back on the old binary");
    clients.check_progress(&phase, outcome).await?;

    let upgraded = cluster.address(if id == 1 { 2 } else { 1 }).to_owned();
    check_held_back(&all, &upgraded, id, "runs the old binary", outcome).await?;
    cluster.terminate(id)?;
    check_held_back(&all, &upgraded, id, "is stopped after that", outcome).await?;
    start(setup, cluster, id, setup.chronik())
}

/// Checks that both the CLI command and the controller refuse the new level.
async fn check_held_back(
    cli: &Cli<'_>,
    upgraded: &str,
    id: i32,
    state: &str,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let what = format!("cluster upgrade while node {id} {state}");
    let held_back = format!("held back by node {id}");
    check_refused_finalisation(
        outcome,
        &what,
        &cli.run_expecting_error("cluster upgrade")?,
        &held_back,
    );
    let message = request_next_level(upgraded).await?.unwrap_or_default();
    let what = format!("UpdateFeatures while node {id} {state}");
    check_refused_finalisation(outcome, &what, &message, &format!("{id} only supports"));
    Ok(())
}

/// Requests that a node finalise [`NEXT_LEVEL`], and returns the error, if any.
async fn request_next_level(upgraded: &str) -> Result<Option<String>, Failure> {
    let request = UpdateFeaturesRequest {
        timeout_ms: 30_000,
        feature_updates: vec![FeatureUpdateKey {
            feature: ChronikVersion::NAME.into(),
            max_version_level: NEXT_LEVEL,
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = Connection::connect(upgraded).await?;
    let response = connection.call(&request, UPDATE_FEATURES).await?;
    let message = response.error_message.as_deref().unwrap_or_default();
    Ok(
        (response.error_code != 0)
            .then(|| format!("error code {}: {message}", response.error_code)),
    )
}

pub(super) async fn raise_level(
    setup: &Setup,
    cluster: &Cluster,
    clients: &Clients,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let raised = cli(setup, cluster).json("cluster upgrade")?;
    let before = &raised["level_before"];
    let after = &raised["level"];
    outcome.check_target(
        "cluster upgrade with every node on the new binary",
        "raises the level, which has not risen by itself",
        format!("from {before} to {after}"),
        *before == NEXT_LEVEL
            && after.as_i64() > before.as_i64()
            && *after == raised["level_newest"]
            && raised["transaction_version_before"] == 0
            && raised["transaction_version"] == 2
            && raised["group_version"] == 1,
    );
    clients.check_progress("the level finalised", outcome).await
}

pub(super) async fn drain(
    setup: &Setup,
    cluster: &Cluster,
    clients: &Clients,
    outcome: &mut Outcome,
) -> Result<Spare, Failure> {
    let folder = setup.folder("upgrade-spare")?;
    let internal = Reserved::new()?;
    let mut launcher = Launcher::new(setup.chronik(), folder.path());
    launcher
        .timeout(NODE_TIMEOUT)
        .log_file(setup.work.join("logs/upgrade-4.log"));
    launcher.args([
        "--node-id",
        "4",
        "--join",
        &cluster.nodes.addresses.internal[0],
    ]);
    launcher.args(["--internal-listen", &internal.address.to_string()]);
    let node = launcher.start()?;
    let cli = cli(setup, cluster);
    cli.wait_healthy(NODES.len() + 1)?;
    let plan = cli.complete(&format!("cluster drain {DRAINED}"))?;
    let moves = plan["moves"].as_array().map_or(0, Vec::len);

    let client = connect(&cluster.bootstrap()).await?;
    let controller = cluster.address(cluster.controller().await?);
    let topics = client.describe_replicas(Some(controller)).await?;
    let partitions = topics.values().flat_map(|topic| topic.partitions.values());
    let left = partitions
        .filter(|p| p.replicas.contains(&NodeId::new(DRAINED)))
        .count();
    outcome.check_target(
        format!("cluster drain {DRAINED} after the upgrade"),
        "moves every replica",
        format!("{moves} moves, {left} replicas left"),
        moves > 0 && left == 0,
    );
    clients.check_progress("a node drained", outcome).await?;
    Ok(Spare {
        _node: node,
        _internal: internal,
        _folder: folder,
    })
}

/// Finalises [`NEXT_LEVEL`], and checks that the controller then refuses to register a node with the old binary.
///
/// The old binary can start and try to register only if the metadata log has no record that requires the new level.
/// This check therefore needs a low level, because from level 21 on, every controller writes such a record.
pub(super) async fn refuse_old_registration(
    setup: &Setup,
    old: &Path,
    cluster: &mut Cluster,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    if let Some(refusal) = request_next_level(cluster.address(DRAINED)).await? {
        return Err(format!("level {NEXT_LEVEL} was refused: {refusal}").into());
    }
    let node = spawn_old(old, cluster)?;
    let line = node.wait_for_line("features_unsupported")?;
    let what = "the old binary at the next level";
    check_refused_finalisation(
        outcome,
        what,
        &line,
        "run the version that the other nodes have",
    );
    node.kill()?;
    start(setup, cluster, DRAINED, setup.chronik())
}

/// Checks that the old binary exits with an explanation, and leaves the directory usable for the new binary.
pub(super) async fn refuse_old(
    setup: &Setup,
    old: &Path,
    cluster: &mut Cluster,
    clients: &Clients,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let mut node = spawn_old(old, cluster)?;
    let status = node.wait_exit()?;
    let last = node.log.lock().ok().and_then(|log| log.last().cloned());
    let last = last.unwrap_or_default();
    outcome.check_target(
        "the old binary after the drain",
        "exits, and names its version as the reason",
        format!("{status}: {last}"),
        !status.success() && last.contains("not known to this version of Chronik"),
    );
    start(setup, cluster, DRAINED, setup.chronik())?;
    clients
        .check_progress("the old binary refused", outcome)
        .await
}

fn spawn_old(old: &Path, cluster: &mut Cluster) -> Result<Node, Failure> {
    cluster.terminate(DRAINED)?;
    cluster.nodes.launcher_mut(index(DRAINED)).binary(old);
    cluster.start(DRAINED)?;
    Ok(cluster.nodes.take(index(DRAINED))?)
}

pub(super) fn restart(
    setup: &Setup,
    cluster: &mut Cluster,
    id: i32,
    binary: &Path,
) -> Result<(), Failure> {
    cluster.terminate(id)?;
    start(setup, cluster, id, binary)
}

fn start(setup: &Setup, cluster: &mut Cluster, id: i32, binary: &Path) -> Result<(), Failure> {
    cluster.nodes.launcher_mut(index(id)).binary(binary);
    cluster.nodes.start(index(id))?;
    cli(setup, cluster).wait_healthy(NODES.len()).map(drop)
}

pub(super) fn cli<'a>(setup: &'a Setup, cluster: &Cluster) -> Cli<'a> {
    Cli {
        binary: setup.chronik(),
        bootstrap: cluster.bootstrap(),
    }
}

fn check_refused_finalisation(outcome: &mut Outcome, what: &str, message: &str, expected: &str) {
    let target = format!("refused with \"{expected}\"");
    outcome.check_target(what, target, message, message.contains(expected));
}
