//! `chronik cluster upgrade`: finalises the highest level of `chronik.version` that all registered
//! nodes support, and the highest `transaction.version` and `group.version` that this level allows.

use chronik_client::ClientOptions;
use chronik_client::health::Levels;
use chronik_io::ExitCode;
use chronik_types::{ChronikVersion, GroupVersion, TransactionVersion};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::super::connection::Target;
use super::super::output::Output;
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

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let client = connect_to(target, ClientOptions::default()).await?;
    let operations = client.describe_operations(false).await;
    let levels = Levels::of(&operations.map_err(operate::explain)?);
    let (before, after) = (levels.finalised, levels.possible);
    let dry_run = args.get_flag("dry-run");
    let transactions_before = client.finalised_level(TransactionVersion::NAME).await;
    let transactions_before = transactions_before.map_err(operate::explain)?;
    let transactions = match after >= ChronikVersion::Transactions as i16 {
        true => TransactionVersion::V2 as i16,
        false => 0,
    };
    let groups_before = client.finalised_level(GroupVersion::NAME).await;
    let groups_before = groups_before.map_err(operate::explain)?;
    let groups = match after >= GroupVersion::NEEDS as i16 {
        true => GroupVersion::Consumer as i16,
        false => 0,
    };
    let changes = [
        (FEATURE, before, after),
        (TransactionVersion::NAME, transactions_before, transactions),
        (GroupVersion::NAME, groups_before, groups),
    ];
    let raised: Vec<_> = changes
        .into_iter()
        .filter(|(_, from, to)| to > from)
        .collect();
    if !raised.is_empty() {
        let updates: Vec<_> = raised.iter().map(|&(name, _, to)| (name, to)).collect();
        let finalised = client.finalise_levels(&updates, dry_run).await;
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
            "transaction_version_before": transactions_before,
            "transaction_version": transactions,
            "group_version_before": groups_before,
            "group_version": groups,
        }))?;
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
