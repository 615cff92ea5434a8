//! `chronik group list|describe|reset-offsets|delete-offsets|delete|jobs|retry|discard`.
//!
//! Out of scope: joining a group, which `chronik consume --group` does.

mod delete_offsets;
mod describe;
mod jobs;
mod list;
mod offsets_file;
mod reset;

use std::time::Duration;

use chronik_client::{JobAction, ResetScope};
use chronik_types::words::{shell_word, some_of};
use chronik_types::{ErrorCode, PartitionId};
use clap::{Arg, ArgMatches, Command};

use super::{Failure, Outcome, cluster, output};
use crate::args::{args_of, parsed};
use crate::confirm::yes_flag;
use crate::group::jobs::RetryOptions;
use crate::{guard, usage};

/// How long to wait for the group coordinator, and for the partition leaders, when calculating consumer lag.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
struct Options {
    /// Groups to delete
    #[arg(value_name = "NAME", num_args = 1.., required = true)]
    name: Vec<String>,
}

pub(crate) fn command() -> Command {
    Command::new("group")
        .about("List, describe, reset and delete groups, and retry the failed jobs of share groups")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(list::command())
        .subcommand(describe::command())
        .subcommand(reset::command())
        .subcommand(delete_offsets::command())
        .subcommand(
            Command::new("delete")
                .about("Delete empty groups and their committed offsets")
                .args(args_of::<Options>())
                .arg(yes_flag())
                .arg(output::json_flag())
                .arg(cluster::bootstrap()),
        )
        .subcommands(jobs::commands())
}

fn json_flag() -> Arg {
    output::json_flag().help("Print one line of JSON instead of a table")
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("list", args)) => cluster::run(list::run(args)),
        Some(("describe", args)) => cluster::run(describe::run(args)),
        Some(("reset-offsets", args)) => cluster::run(reset::run(args)),
        Some(("delete-offsets", args)) => cluster::run(delete_offsets::run(args)),
        Some(("delete", args)) => cluster::run(delete(args)),
        Some(("jobs", args)) => cluster::run(jobs::list(args)),
        Some(("retry", args)) if parsed::<RetryOptions>(args).cancel => {
            cluster::run(jobs::change(args, JobAction::CancelRetry))
        }
        Some(("retry", args)) => cluster::run(jobs::change(args, JobAction::Retry)),
        Some(("discard", args)) => cluster::run(jobs::change(args, JobAction::Discard)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

/// Reads `TOPIC` or `TOPIC:0,2`.
fn parse_scope(text: &str) -> Result<ResetScope, Failure> {
    let Some((topic, numbers)) = text.rsplit_once(':') else {
        return Ok((text.to_owned(), None));
    };
    let id = |number: &str| Some(PartitionId::new(number.parse::<u16>().ok()?.into()));
    match numbers.split(',').map(id).collect() {
        Some(ids) => Ok((topic.to_owned(), Some(ids))),
        None => Err(usage(format!(
            "--topic {text}: expected TOPIC or TOPIC:0,2"
        ))),
    }
}

async fn delete(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let names = options.name.iter();
    let client = cluster::connect(args).await?;
    let mut effects = vec![format!(
        "this deletes the committed offsets of {}",
        some_of(names.clone().cloned())
    )];
    let mut undo = chronik_deletions::Undo::of_offsets(&client).await;
    for name in names.clone() {
        // The deletion itself reports a group that cannot be described.
        if let Ok(described) = client.describe_group(name).await
            && described.is_share_group()
            && let Ok(positions) = client.group_positions(&described).await
        {
            undo.add_failed_jobs(
                &mut effects,
                name,
                positions
                    .failed_jobs
                    .values()
                    .map(|jobs| jobs.failed + jobs.retrying)
                    .sum(),
            );
        }
    }
    guard::before_loss(
        args,
        &effects,
        (guard::Loss::Intended, Some(&undo)),
        "delete them",
    )?;
    let mut results = Vec::new();
    for name in names {
        let result = client.delete_group(name).await.map_err(|error| match error.code() {
            Some(ErrorCode::NonEmptyGroup) => format!(
                "group {name} has active members: stop them first (`chronik group describe {}` lists \
                 them)", shell_word(name)
            ),
            Some(ErrorCode::GroupIdNotFound) => missing(name),
            _ => cluster::words(&error),
        });
        if result.is_ok() {
            guard::note_undo(args, &undo, "group", name);
        }
        results.push((name, result.map(|()| true)));
    }
    output::deletions(args, "group", &results)
}

fn missing(group: &str) -> String {
    format!("group {group} does not exist: `chronik group list` lists the groups")
}
