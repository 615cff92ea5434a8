//! `chronik group reset-offsets`: resets the committed offsets of an empty group.
//!
//! The command only shows the new offsets unless `--execute` is passed. As in Kafka's tool, an offset outside a
//! partition's range is replaced by the earliest or latest offset, and the output says so. With `--all-topics`,
//! partitions that no longer exist are skipped and listed on standard error.

use std::cmp::Ordering;

use chronik_client::lag::NamedPartition;
use chronik_client::{Client, PlannedOffset, ResetPlan, ResetTarget};
use chronik_io::{Clock, ExitCode};
use chronik_types::{CollectBTree, ErrorCode, Offset, Timestamp};
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::json;

use super::super::output::{self, Output, note, table};
use super::super::time::{parse_time, rfc3339};
use super::super::{Failure, Outcome, cluster, timestamps};
use super::{json_flag, offsets_file, parse_scope};
use crate::args::{args_of, given, parsed};
use crate::usage;
use cluster::explain;

#[derive(clap::Args)]
struct Options {
    /// Group ID; the group must have no active members
    #[arg(value_name = "NAME")]
    name: String,
    /// Topic to reset, optionally only the listed partitions; repeatable
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    topic: Vec<String>,
    /// Reset all partitions for which the group has a committed offset
    #[arg(long)]
    all_topics: bool,
    /// New position: earliest, latest, current, an offset, or a time (2026-11-21T16:00:00Z, -15m)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: Option<String>,
    /// Shift the committed offsets by N; a negative N rewinds
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Commit the new offsets; without this flag they are only shown
    #[arg(long)]
    execute: bool,
    /// Set the offsets of a CSV file from --export or kafka-consumer-groups
    #[arg(long, value_name = "FILE")]
    from_file: Option<String>,
    /// Print the new offsets as CSV; with --to current, that saves the group's offsets
    #[arg(long, conflicts_with = "json")]
    export: bool,
}

pub(super) fn command() -> Command {
    Command::new("reset-offsets")
        .about("Reset committed offsets, or a share group's start offsets (dry run by default)")
        .after_help(
            "Example: chronik group reset-offsets billing --topic orders --to earliest --execute",
        )
        .args(args_of::<Options>())
        .group(
            ArgGroup::new("which")
                .args(["topic", "all_topics", "from_file"])
                .required(true),
        )
        .group(
            ArgGroup::new("where")
                .args(["to", "shift_by", "from_file"])
                .required(true),
        )
        .arg(json_flag())
        .arg(cluster::bootstrap())
}

/// Reads `--to`. A number is an offset.
fn parse_target(text: &str, now: i64) -> Result<ResetTarget, String> {
    match (text, text.parse::<i64>()) {
        ("earliest" | "start" | "beginning", _) => Ok(ResetTarget::Earliest),
        ("latest" | "end", _) => Ok(ResetTarget::Latest),
        ("current", _) => Ok(ResetTarget::Shift(0)),
        (_, Ok(offset @ 0..)) => Ok(ResetTarget::Offset(offset)),
        _ => match parse_time(text, now) {
            Ok(millis) => Ok(ResetTarget::Time(Timestamp::from_millis(millis))),
            Err(error) => Err(format!(
                "--to: expected earliest, latest, an offset or a time; {error}"
            )),
        },
    }
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let group = options.name.clone();
    if let Some(path) = &options.from_file {
        let offsets = offsets_file::read(path, &group).map_err(usage)?;
        let client = cluster::connect(args).await?;
        let plan = offsets_file::plan(&client, &group, &offsets).await?;
        return finish(args, &client, &group, &plan).await;
    }
    let target = match (options.shift_by.as_ref(), options.to.as_ref()) {
        (Some(count), _) => ResetTarget::Shift(*count),
        (None, to) => {
            let to = to.expect("clap requires one of the two");
            parse_target(to, Clock::real().wall().as_millis()).map_err(usage)?
        }
    };
    let topics = given(&options.topic);
    let scope = topics.map(|topics| topics.map(|text| parse_scope(text)).collect());
    let scope: Option<Vec<_>> = scope.transpose()?;
    let client = cluster::connect(args).await?;
    let plan = match client.plan_reset(&group, scope.as_deref(), target).await {
        Ok(plan) => plan,
        Err(error) => return Err(cluster::explain_existing(&client, &error).await),
    };
    if !plan.missing.is_empty() {
        let names = plan.missing.iter();
        let names: Vec<_> = names.map(|(topic, id)| format!("{topic}-{id}")).collect();
        note(&format!(
            "skipped partitions that no longer exist: {}",
            names.join(", ")
        ));
    }
    if let ResetTarget::Offset(number) = target
        && timestamps::is_plausible(number)
        && plan
            .offsets
            .values()
            .any(|planned| planned.offset.get() < number)
    {
        note(&format!(
            "chronik: warning: a number in --to is an offset; for that time, pass --to {}",
            rfc3339(number)
        ));
    }
    finish(args, &client, &group, &plan).await
}

async fn finish(args: &ArgMatches, client: &Client, group: &str, plan: &ResetPlan) -> Outcome {
    let options: Options = parsed(args);
    if plan
        .offsets
        .values()
        .all(|planned| planned.committed.is_none())
    {
        note_new_group(client, group).await;
    }
    if options.execute {
        execute(client, group, plan).await?;
    }
    let is_moved = |planned: &chronik_client::PlannedOffset| {
        planned
            .committed
            .is_some_and(|committed| committed != planned.offset)
    };
    if plan.offsets.values().any(is_moved) {
        let undo = chronik_deletions::Undo::of_offsets(client).await;
        if options.execute && undo.is_possible {
            crate::guard::note_undo(args, &undo, "group", group);
        } else {
            note(&undo.text);
        }
    }
    if options.export {
        return offsets_file::print(plan);
    }
    show(args, plan)
}

/// Says that the group does not exist, because its name may be mistyped. Setting the offsets of a new group is allowed.
async fn note_new_group(client: &Client, group: &str) {
    let Ok(groups) = client.list_groups().await else {
        return;
    };
    if groups.iter().all(|known| known.group != group) {
        let advice =
            chronik_settings::nearest(group, groups.iter().map(|known| known.group.as_str()))
                .map(|near| format!("; did you mean {near}?"));
        note(&format!(
            "note: group {group} does not exist yet, so --execute creates it{}",
            advice.unwrap_or_default()
        ));
    }
}

async fn execute(client: &Client, group: &str, plan: &ResetPlan) -> Outcome {
    let has_members = || {
        let text = format!("group {group} has active members: stop them before resetting offsets");
        Failure::new(ExitCode::Failure, text)
    };
    if plan.offsets.is_empty() {
        // There is nothing to commit, so the coordinator cannot reject the reset. Check for active members here,
        // because a group without committed offsets may still have members.
        let described = client.describe_group(group).await.map_err(explain)?;
        return if described.members.is_empty() {
            Ok(())
        } else {
            Err(has_members())
        };
    }
    let offsets = plan
        .offsets
        .iter()
        .map(|(partition_key, planned)| (partition_key.clone(), planned.offset))
        .collect_btree();
    let done = client.set_group_offsets(group, &offsets).await;
    done.map_err(|error| match error.code() {
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => has_members(),
        _ => explain(error),
    })
}

fn show(args: &ArgMatches, plan: &ResetPlan) -> Outcome {
    let executed = parsed::<Options>(args).execute;
    let mut out = Output::new();
    if output::is_json(args) {
        let rows = plan.offsets.iter().map(|((topic, partition), planned)| {
            json!({
                "topic": topic,
                "partition": partition.get(),
                "before": planned.committed.map(Offset::get),
                "asked": planned.requested,
                "after": planned.offset.get(),
            })
        });
        out.json(&json!({"executed": executed, "offsets": rows.collect::<Vec<_>>()}))?;
        return out.flush();
    }
    if plan.offsets.is_empty() {
        out.line("nothing to reset: the group has no committed offsets for these partitions")?;
        return out.flush();
    }
    let rows = plan.offsets.iter().map(|((topic, partition), planned)| {
        vec![
            topic.clone(),
            partition.to_string(),
            (planned.committed).map_or_else(|| "-".to_owned(), |old| old.to_string()),
            planned.offset.to_string(),
        ]
    });
    let header = ["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET"];
    out.line(&table(&header, &[1, 2, 3], rows))?;
    for (partition_key, planned) in &plan.offsets {
        if let Some(remark) = remark(partition_key, planned) {
            out.line(&remark)?;
        }
    }
    if !executed {
        out.line("dry run, nothing was changed; add --execute to commit these offsets")?;
    }
    out.flush()
}

/// Returns a line for the user if the requested offset was out of range.
fn remark((topic, partition): &NamedPartition, planned: &PlannedOffset) -> Option<String> {
    let requested = planned.requested;
    let offset = planned.offset;
    let end = match requested.cmp(&offset.get()) {
        Ordering::Less => "earliest",
        Ordering::Equal => return None,
        Ordering::Greater => "latest",
    };
    Some(format!(
        "{topic}-{partition}: offset {requested} is out of range; using the {end} offset, {offset}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_an_end_an_offset_or_a_time() {
        assert_eq!(parse_target("earliest", 0), Ok(ResetTarget::Earliest));
        assert_eq!(parse_target("17", 0), Ok(ResetTarget::Offset(17)));
        let minute_ago = ResetTarget::Time(Timestamp::from_millis(40_000));
        assert_eq!(parse_target("-1m", 100_000), Ok(minute_ago));
        assert!(parse_target("yesterday", 0).is_err());
    }

    #[test]
    fn both_the_partitions_and_the_target_are_required() {
        let parse = |args: &[&str]| command().try_get_matches_from(args);
        assert!(parse(&["reset-offsets", "g", "--to", "latest"]).is_err());
        assert!(parse(&["reset-offsets", "g", "--topic", "t"]).is_err());
        assert!(parse(&["reset-offsets", "g", "--topic", "t", "--shift-by", "-5"]).is_ok());
        assert!(parse(&["reset-offsets", "g", "--all-topics", "--to", "-15m"]).is_ok());
        assert_eq!(
            parse_scope("t:0,2").unwrap().1.map(|ids| ids.len()),
            Some(2)
        );
        assert!(parse_scope("t:0,x").is_err());
    }
}
