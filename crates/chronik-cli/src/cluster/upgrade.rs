//! `chronik cluster upgrade`: finalises the highest level of `chronik.version` that all registered nodes support. It
//! also raises every other feature to the highest level that this `chronik.version` allows.

use chronik_client::health::Levels;
use chronik_client::{Client, ClientOptions};
use chronik_io::ExitCode;
use chronik_settings::features::SUPPORTED;
use chronik_types::ChronikVersion;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::super::connection::Target;
use super::super::output::{self, Output};
use super::super::{Failure, Outcome};
use super::operate::{self, json_flag};
use super::{address, connect_to};
use crate::args::{args_of, parsed};

const FEATURE: &str = ChronikVersion::NAME;

const HELP: &str = "\
Until the new level is finalised, a node can go back to the previous binary.
Afterwards it cannot.

Exit codes: 0 the cluster is at the highest level that any node supports; 1 a node
holds the upgrade back, or the cluster is unreachable.";

#[derive(clap::Args)]
struct Options {
    /// Show the level that would be finalised, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    Command::new("upgrade")
        .about("Finish a rolling upgrade: turn on the features that all nodes support")
        .after_help(HELP)
        .args(args_of::<Options>())
        .arg(json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let client = connect_to(target, ClientOptions::default()).await?;
    let dry_run = parsed::<Options>(args).dry_run;
    let (levels, changes) = finalise(&client, dry_run).await?;
    let before = levels.finalised;
    let after = levels.possible;
    let raised = changes.iter().filter(|(_, from, to)| to > from);
    let mut out = Output::new();
    if output::is_json(args) {
        let held_back_by: Vec<_> = levels.held_back_by.iter().map(|id| id.get()).collect();
        let mut result = json!({
            "feature": FEATURE,
            "dry_run": dry_run,
            "level_before": before,
            "level": after,
            "level_newest": levels.newest,
            "held_back_by": held_back_by,
        });
        for (name, from, to) in &changes[1..] {
            let key = name.replace('.', "_");
            result[format!("{key}_before")] = json!(from);
            result[key] = json!(to);
        }
        out.json(&result)?;
    } else {
        if after == before {
            out.line(&format!(
                "{FEATURE} is {before}, the highest that all nodes support"
            ))?;
        }
        let verb = if dry_run {
            "dry run: would upgrade"
        } else {
            "upgraded"
        };
        for (name, from, to) in raised {
            out.line(&format!("{verb} {name} from {from} to {to}"))?;
        }
    }
    out.flush()?;
    match levels.obstacle() {
        Some(obstacle) => Err(Failure::new(ExitCode::Failure, obstacle)),
        None => Ok(()),
    }
}

/// A feature, with its level before and after the upgrade.
type LevelChange = (&'static str, i16, i16);

/// Raises every feature as far as all nodes allow. Returns the levels from before, and a change for each feature.
pub(super) async fn finalise(
    client: &Client,
    dry_run: bool,
) -> Result<(Levels, Vec<LevelChange>), Failure> {
    let operations = client.describe_operations(false).await;
    let levels = Levels::of(&operations.map_err(operate::explain)?);
    let before = levels.finalised;
    let after = levels.possible;
    let mut changes = vec![(FEATURE, before, after)];
    for feature in SUPPORTED.iter().filter(|feature| feature.name != FEATURE) {
        let from = client.finalised_level(feature.name).await;
        changes.push((feature.name, from.map_err(operate::explain)?, feature.max));
    }
    let raised: Vec<_> = changes
        .iter()
        .copied()
        .filter(|(_, from, to)| to > from)
        .collect();
    if !raised.is_empty() {
        let updates: Vec<_> = raised.iter().map(|&(name, _, to)| (name, to)).collect();
        let finalised = client.finalise_levels(&updates, dry_run).await;
        finalised.map_err(operate::explain)?;
    }
    Ok((levels, changes))
}
