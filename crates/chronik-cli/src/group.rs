//! `chronik group list|describe|reset-offsets|delete`.
//!
//! Absent: being a member, which `chronik consume --group` is.

mod describe;
mod reset;

use chronik_types::ErrorCode;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::json;

use super::output::{self, Output, table};
use super::{Outcome, cluster};
use cluster::explain;

pub(crate) fn command() -> Command {
    Command::new("group")
        .about("List, describe, reset and delete consumer groups")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("list")
                .about("List consumer groups")
                .arg(json_flag())
                .arg(cluster::bootstrap()),
        )
        .subcommand(describe::command())
        .subcommand(reset::command())
        .subcommand(
            Command::new("delete")
                .about("Delete empty groups and their committed offsets")
                .arg(
                    Arg::new("NAME")
                        .num_args(1..)
                        .required(true)
                        .help("Groups to delete"),
                )
                .arg(output::json_flag())
                .arg(cluster::bootstrap()),
        )
}

fn json_flag() -> Arg {
    Arg::new("json")
        .long("json")
        .action(ArgAction::SetTrue)
        .help("Print one line of JSON instead of a table")
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("list", args)) => cluster::run(list(args)),
        Some(("describe", args)) => cluster::run(describe::run(args)),
        Some(("reset-offsets", args)) => cluster::run(reset::run(args)),
        Some(("delete", args)) => cluster::run(delete(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

fn name(args: &ArgMatches) -> String {
    let name: &String = args.get_one("NAME").expect("clap requires the name");
    name.clone()
}

async fn list(args: &ArgMatches) -> Outcome {
    let client = cluster::connect(args).await?;
    let groups = client.list_groups().await.map_err(explain)?;
    let mut out = Output::new();
    if args.get_flag("json") {
        let groups = groups.iter().map(|group| {
            json!({
                "group": group.group,
                "state": group.state,
                "type": group.group_type,
                "protocol_type": group.protocol_type,
            })
        });
        out.json(&groups.collect::<Vec<_>>())?;
    } else if groups.is_empty() {
        cluster::note_hidden(&client);
        out.line("no groups; a group is created when a consumer with a group.id connects")?;
    } else {
        let or_dash = |text: String| {
            if text.is_empty() {
                "-".to_owned()
            } else {
                text
            }
        };
        let rows = groups.into_iter().map(|group| {
            let kind = or_dash(group.group_type);
            vec![group.group, group.state, kind, or_dash(group.protocol_type)]
        });
        let header = ["GROUP", "STATE", "TYPE", "PROTOCOL"];
        out.line(&table(&header, &[], rows))?;
    }
    out.flush()
}

async fn delete(args: &ArgMatches) -> Outcome {
    let names = args
        .get_many::<String>("NAME")
        .expect("clap requires a name");
    let client = cluster::connect(args).await?;
    let mut results = Vec::new();
    for name in names {
        let result = client.delete_group(name).await.map_err(|error| match error.code() {
            Some(ErrorCode::NonEmptyGroup) => format!(
                "group {name} has active members: stop them first (`chronik group describe {name}` lists them)"
            ),
            Some(ErrorCode::GroupIdNotFound) => missing(name),
            _ => cluster::words(&error),
        });
        results.push((name, result.map(|()| true)));
    }
    output::deletions(args, "group", &results)
}

fn missing(group: &str) -> String {
    format!("group {group} does not exist: `chronik group list` lists the groups")
}
