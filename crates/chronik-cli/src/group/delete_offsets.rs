//! `chronik group delete-offsets`: deletes a group's committed offsets for one topic. It sends OffsetDelete for a
//! consumer group, and DeleteShareGroupOffsets for a share group.
//!
//! The command prints the deleted offsets, so that `reset-offsets` can restore them.

use chronik_client::lag::Positions;
use chronik_types::ErrorCode;
use chronik_types::words::shell_word;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::super::output::{self, table};
use super::super::{Outcome, cluster};
use super::{json_flag, parse_scope};
use crate::args::{args_of, parsed};
use crate::failure;
use crate::guard::{self, Loss};

#[derive(clap::Args)]
struct Options {
    /// Group ID; no member may be subscribed to the topic
    #[arg(value_name = "NAME")]
    name: String,
    /// Topic whose offsets to delete, optionally only those of the listed partitions
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    topic: String,
    /// Show the offsets, and delete nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    Command::new("delete-offsets")
        .about("Delete a group's committed offsets for one topic")
        .after_help("Example: chronik group delete-offsets billing --topic old-orders")
        .args(args_of::<Options>())
        .arg(crate::confirm::yes_flag())
        .arg(json_flag())
        .arg(cluster::bootstrap())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let group = options.name.clone();
    let scope = options.topic.clone();
    let (topic, chosen) = parse_scope(&scope)?;
    let client = cluster::connect(args).await?;
    let described = client.describe_group(&group).await;
    let described = described.map_err(cluster::explain)?;
    let is_shared = described.is_share_group();
    if is_shared && chosen.is_some() {
        return Err(failure(format!(
            "group {group} is a share group, whose offsets can be deleted only for a whole topic: pass --topic {topic}"
        )));
    }
    let positions = client.group_positions(&described).await;
    let Positions {
        mut offsets,
        failed_jobs,
        ..
    } = positions.map_err(cluster::explain)?;
    offsets
        .retain(|(of, id), _| *of == topic && chosen.as_ref().is_none_or(|ids| ids.contains(id)));
    if offsets.is_empty() {
        return Err(failure(format!(
            "group {group} has no committed offsets for {scope}: `chronik group describe {}` lists its offsets",
            shell_word(&group)
        )));
    }
    let is_dry_run = options.dry_run;
    if !is_dry_run {
        let mut effects = vec![format!(
            "this deletes the offsets of group {group} for {scope}"
        )];
        let mut undo = chronik_deletions::Undo::of_offsets(&client).await;
        undo.add_failed_jobs(
            &mut effects,
            &group,
            offsets
                .keys()
                .filter_map(|partition| failed_jobs.get(partition))
                .map(|jobs| jobs.failed + jobs.retrying)
                .sum(),
        );
        guard::before_loss(args, &effects, (Loss::Intended, Some(&undo)), "delete them")?;
        let ids: Vec<_> = offsets.keys().map(|(_, id)| *id).collect();
        let deleted = if is_shared {
            client.delete_share_group_offsets(&group, &topic).await
        } else {
            client.delete_group_offsets(&group, &topic, &ids).await
        };
        deleted.map_err(|error| match error.code() {
            Some(ErrorCode::NonEmptyGroup) if is_shared => {
                failure(format!("group {group} has active members: stop them first"))
            }
            Some(ErrorCode::GroupSubscribedToTopic | ErrorCode::NonEmptyGroup) => failure(format!(
                "group {group} has active members that may read {topic}: stop them, or remove the topic from their \
                 subscription"
            )),
            _ => cluster::explain(error),
        })?;
        guard::note_undo(args, &undo, "group", &group);
    }
    let rows = offsets.iter().map(|((topic, id), offset)| {
        json!({ "topic": topic, "partition": id.get(), "offset": offset.get() })
    });
    let json =
        json!({ "group": group, "deleted": !is_dry_run, "offsets": rows.collect::<Vec<_>>() });
    let rows = offsets
        .iter()
        .map(|((topic, id), offset)| vec![topic.clone(), id.to_string(), offset.to_string()]);
    let table = table(&["TOPIC", "PARTITION", "OFFSET"], &[1, 2], rows);
    let outcome = if is_dry_run {
        "dry run, nothing was deleted"
    } else {
        "deleted these offsets"
    };
    output::result(args, &json, &format!("{table}\n{outcome}"))
}
