//! `chronik cluster upgrade`: finalises the highest level of `chronik.version` that all registered
//! nodes support.

use chronik_client::{ClientOptions, Operations};
use chronik_io::ExitCode;
use chronik_types::{ChronikVersion, NodeId};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::super::connection::Target;
use super::super::output::{Output, node_ids};
use super::super::{Failure, Outcome};
use super::operate::{self, flag, json_flag};
use super::{address, connect_to};

const FEATURE: &str = ChronikVersion::NAME;

const HELP: &str = "\
Until the new level is finalised, a node can go back to the previous binary.
Afterwards it cannot.

Exit codes: 0 the cluster is at the highest level that any node supports; 1 a node
holds the upgrade back, or the cluster is unreachable.";

pub(super) fn command() -> Command {
    Command::new("upgrade")
        .about(
            "Finish a rolling upgrade: finalise the highest feature level that all nodes support",
        )
        .after_help(HELP)
        .arg(flag(
            "dry-run",
            "Show the level that would be finalised, and change nothing",
        ))
        .arg(json_flag())
        .args(address::options())
}

/// The levels of `chronik.version` in a cluster.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Levels {
    pub(super) finalised: i16,
    /// The highest that all registered nodes support; never below the finalised one.
    pub(super) possible: i16,
    /// The highest that any node supports.
    newest: i16,
    /// The nodes that do not support the newest.
    held_back_by: Vec<NodeId>,
}

impl Levels {
    pub(super) fn of(operations: &Operations) -> Self {
        let finalised = operations.feature_level;
        let nodes = operations.nodes.iter();
        let nodes = nodes.filter_map(|(id, node)| Some((*id, node.feature_level_max?)));
        let levels = nodes.clone().map(|(_, level)| level);
        let newest = levels.clone().max().unwrap_or(finalised);
        let older = nodes.filter(|(_, level)| *level < newest);
        Self {
            finalised,
            possible: levels.min().unwrap_or(finalised).max(finalised),
            newest,
            held_back_by: older.map(|(id, _)| id).collect(),
        }
    }

    /// Names the nodes that keep the cluster from the newest level.
    fn obstacle(&self) -> Option<String> {
        let nodes = node_ids(self.held_back_by.iter().copied());
        let nodes = match self.held_back_by.len() {
            0 => return None,
            1 => format!("node {nodes}"),
            _ => format!("nodes {nodes}"),
        };
        Some(format!(
            "{FEATURE} {} is held back by {nodes}: restart every node with the new binary, then run `chronik cluster upgrade`",
            self.newest
        ))
    }

    /// What is left to do of a rolling upgrade.
    pub(super) fn pending(&self) -> Option<String> {
        self.obstacle().or_else(|| {
            (self.possible > self.finalised).then(|| {
                format!(
                    "all nodes support {FEATURE} {}, and the cluster is at {}: run `chronik cluster upgrade`",
                    self.possible, self.finalised
                )
            })
        })
    }
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let client = connect_to(target, ClientOptions::default()).await?;
    let operations = client.describe_operations(false).await;
    let levels = Levels::of(&operations.map_err(operate::explain)?);
    let (before, after) = (levels.finalised, levels.possible);
    let dry_run = args.get_flag("dry-run");
    if after > before {
        let finalised = client.finalise_version(after, dry_run).await;
        finalised.map_err(operate::explain)?;
    }
    let mut out = Output::new();
    if args.get_flag("json") {
        let held_back_by: Vec<_> = levels.held_back_by.iter().map(|id| id.get()).collect();
        out.json(&json!({
            "feature": FEATURE,
            "dry_run": dry_run,
            "level_before": before,
            "level": after,
            "level_newest": levels.newest,
            "held_back_by": held_back_by,
        }))?;
    } else {
        out.line(&match (after > before, dry_run) {
            (true, false) => format!("upgraded {FEATURE} from {before} to {after}"),
            (true, true) => format!("dry run: would upgrade {FEATURE} from {before} to {after}"),
            (false, _) => format!("{FEATURE} is {before}, the highest that all nodes support"),
        })?;
    }
    out.flush()?;
    match levels.obstacle() {
        Some(obstacle) => Err(Failure::new(ExitCode::Failure, obstacle)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use chronik_client::NodeState;

    use super::*;

    fn levels(feature_level: i16, supported: &[Option<i16>]) -> Levels {
        let node = |feature_level_max: &Option<i16>| NodeState {
            feature_level_max: *feature_level_max,
            ..NodeState::default()
        };
        let ids = (1..).map(NodeId::new);
        Levels::of(&Operations {
            feature_level,
            nodes: ids.zip(supported.iter().map(node)).collect(),
            ..Operations::default()
        })
    }

    #[test]
    fn the_oldest_registered_node_decides_the_level() {
        let mixed = levels(1, &[Some(3), Some(2), Some(2), None]);
        assert_eq!(mixed.possible, 2);
        let pending = mixed.pending().unwrap();
        assert!(pending.contains("3 is held back by nodes 2,3"), "{pending}");

        let ready = levels(1, &[Some(2), Some(2)]);
        assert_eq!((ready.possible, ready.obstacle()), (2, None));
        assert!(ready.pending().unwrap().starts_with("all nodes support"));
        assert_eq!(levels(2, &[Some(2), Some(2)]).pending(), None);
    }
}
