//! `chronik undo`: lists, undoes and purges the changes in the trash.

use std::time::Duration;

use chronik_client::trash::{MergeProgress, TrashEntry, TrashKind};
use chronik_client::{Client, ClientError};
use chronik_deletions::Undo;
use chronik_types::ErrorCode;
use chronik_types::words::{counted, shell_word, some_of, span};
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::json;

use crate::args::{arg_of, args_of, parsed};
use crate::confirm::yes_flag;
use crate::guard::{self, Loss};
use crate::output::{self, note, printable, table};
use crate::{Failure, Outcome, cluster, failure, rfc3339};

const POLL: Duration = Duration::from_millis(200);
/// If a step of a merge takes this long, the command says where to look for the cause.
const STEP_MAX: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
struct Options {
    /// Topics or groups whose changes to purge
    #[arg(value_name = "NAME", num_args = 1..)]
    name: Vec<String>,
    /// Everything that the list shows
    #[arg(long)]
    all: bool,
}

#[derive(clap::Args)]
struct NameArg {
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(clap::Args)]
struct IdFlag {
    /// The change from the list [default: the newest]
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    id: Option<String>,
}

pub(crate) fn command() -> Command {
    let id = || arg_of::<IdFlag>();
    let name = |help| arg_of::<NameArg>().help(help);
    let subcommands = [
        Command::new("topic")
            .about("Undo the deletion of a topic, a trim, or a shorter retention")
            .args([name("Topic name"), id(), yes_flag()]),
        Command::new("group")
            .about("Undo an offset reset, or the deletion of a group or of its offsets")
            .args([name("Group ID; its members rejoin"), id()]),
        Command::new("defaults")
            .about("Undo a shorter default retention of the cluster or a node")
            .arg(id()),
        Command::new("purge")
            .about("Delete what the trash keeps, for good")
            .args(args_of::<Options>())
            .args([id().help("One change from the list"), yes_flag()])
            .group(
                ArgGroup::new("what")
                    .args(["name", "id", "all"])
                    .required(true),
            ),
    ];
    let command = Command::new("undo")
        .about("List and undo recent deletions and offset resets")
        .after_help("Example: chronik undo topic orders")
        .args_conflicts_with_subcommands(true)
        .subcommands(subcommands.map(cluster::with_json_and_bootstrap));
    cluster::with_json_and_bootstrap(command)
}

pub(crate) async fn run(args: &ArgMatches) -> Outcome {
    let (what, args) = args.subcommand().unwrap_or(("", args));
    let client = cluster::connect(args).await?;
    let trash = client.trash().await.map_err(cluster::explain)?;
    if what.is_empty() {
        trash
            .obstacle
            .iter()
            .for_each(|why| note(&format!("deletions are not kept: {why}")));
        let json = json!({ "kept_ms": trash.kept_ms, "obstacle": trash.obstacle, "changes": trash.entries });
        return output::result(args, &json, &list(&trash.entries));
    }
    let id = parsed::<IdFlag>(args).id;
    let id = id.as_ref();
    let names = match what {
        "defaults" => Vec::new(),
        "purge" => parsed::<Options>(args).name,
        _ => vec![parsed::<NameArg>(args).name],
    };
    let mut entries = trash.entries;
    entries.retain(|entry| {
        let is_kind = match what {
            "topic" => entry.is_of_topic(&entry.name),
            "group" => entry.kind == TrashKind::Group,
            "defaults" => entry.kind == TrashKind::Defaults,
            _ => true,
        };
        is_kind
            && id.is_none_or(|id| entry.id == *id)
            && (names.is_empty() || names.contains(&entry.name))
    });
    let missing = names
        .iter()
        .filter(|name| entries.iter().all(|entry| entry.name != **name));
    let missing = some_of(missing.map(|name| printable(name)));
    if !missing.is_empty() || (entries.is_empty() && (what != "purge" || id.is_some())) {
        let of = if missing.is_empty() {
            "such change".to_owned()
        } else {
            format!("change of {missing}")
        };
        return Err(failure(format!(
            "the trash has no {of} that this user may undo. It keeps changes for {}, except empty topics and \
             what a disk had no room for. `chronik undo` lists them, and `chronik backup list` shows what a backup has",
            span(Duration::from_millis(trash.kept_ms))
        )));
    }
    if what == "purge" {
        return purge(args, &client, &entries).await;
    }
    // A merge in progress is resumed before anything else.
    let entry = entries
        .iter()
        .find(|entry| entry.merge.is_some())
        .unwrap_or(&entries[0]);
    undo(args, &client, entry).await?;
    if entries.len() > 1 {
        note(&format!(
            "`chronik undo` lists {} of {}",
            counted(entries.len() - 1, "more change"),
            printable(&entry.name)
        ));
    }
    Ok(())
}

fn list(entries: &[TrashEntry]) -> String {
    if entries.is_empty() {
        return "nothing to undo".to_owned();
    }
    let time = |millis: i64| rfc3339(millis - millis.rem_euclid(1000));
    let rows = entries.iter().map(|entry| {
        let subject = match entry.kind {
            TrashKind::Group => format!("group {}", entry.name),
            TrashKind::Defaults => format!("defaults of {}", entry.name),
            _ => format!("topic {}", entry.name),
        };
        let until = entry
            .merge
            .as_ref()
            .map_or_else(|| time(entry.expires_ms), |merge| merge.step.clone());
        vec![
            subject,
            entry.change.clone(),
            entry.user.clone(),
            time(entry.at_ms),
            until,
            entry.id.clone(),
        ]
    });
    table(&["WHAT", "CHANGE", "BY", "AT", "UNTIL", "ID"], &[], rows)
}

async fn undo(args: &ArgMatches, client: &Client, entry: &TrashEntry) -> Outcome {
    let name = printable(&entry.name);
    if let Some(warning) = entry.warning.as_ref().filter(|_| entry.merge.is_none()) {
        let undo = Undo::impossible("compaction deletes for good");
        let loss = (Loss::SideEffect, Some(&undo));
        guard::before_loss(
            args,
            std::slice::from_ref(warning),
            loss,
            "merge the topics",
        )?;
    }
    client
        .undo(entry)
        .await
        .map_err(|error| match error.code() {
            Some(ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId) => {
                failure(format!("group {name} has active members: stop them first"))
            }
            _ => cluster::explain(error),
        })?;
    let merge = match entry.kind {
        TrashKind::Topic => await_merge(client, entry).await?,
        _ => None,
    };
    let mut warnings = Vec::new();
    let text = match (entry.kind, &merge) {
        (TrashKind::Topic, Some(merge)) => {
            warnings = merge_warnings(merge);
            format!("topic {name} is back, followed by the records of the newer topic of that name")
        }
        (TrashKind::Topic, None) => {
            format!("topic {name} is back, with its records, settings and groups' offsets")
        }
        (TrashKind::Group, _) => format!("group {name} has its former offsets again"),
        (TrashKind::Trim | TrashKind::TopicSettings | TrashKind::Defaults, _) => {
            warnings.push(
                "if a group has skipped these records, move it back with \
                 `chronik group reset-offsets`"
                    .to_owned(),
            );
            format!("undone for {name}: {}", entry.change)
        }
    };
    let json = json!({ "undone": entry, "merge": merge });
    output::result_with_warnings(args, json, &text, &guard::warnings(&warnings))
}

fn merge_warnings(merge: &MergeProgress) -> Vec<String> {
    let starts = merge.newer_from.iter().enumerate();
    let starts = starts.map(|(partition, offset)| format!("{offset} in partition {partition}"));
    let starts = starts.collect::<Vec<_>>().join(", ");
    let mut warnings = vec![format!(
        "restart the consumers that assign their own partitions or store their own offsets. An offset from before the \
         deletion is still right. Replace a later one by the offset at which the newer records begin: {starts}"
    )];
    if !merge.lagging_groups.is_empty() {
        warnings.push(format!(
            "these groups had unread older records, and so get some newer ones again: {}",
            merge
                .lagging_groups
                .iter()
                .map(shell_word)
                .collect::<Vec<_>>()
                .join(", ")
        ));
    }
    warnings
}

/// Waits while the cluster merges a topic with a newer one of its name, and returns the last progress.
async fn await_merge(
    client: &Client,
    entry: &TrashEntry,
) -> Result<Option<MergeProgress>, Failure> {
    let mut last: Option<MergeProgress> = None;
    let mut since = Some(client.clock().now());
    loop {
        let entries = client.trash().await.map_err(cluster::explain)?.entries;
        let Some(merge) = entries
            .into_iter()
            .find(|listed| listed.id == entry.id)
            .and_then(|listed| listed.merge)
        else {
            break;
        };
        if last.is_none() {
            note(
                "the name is in use again, so the cluster merges the topics; that goes on without this command",
            );
        }
        if last.as_ref().is_none_or(|last| last.step != merge.step) {
            note(&merge.step);
            since = Some(client.clock().now());
        }
        if since
            .take_if(|since| client.clock().now().since(*since) > STEP_MAX)
            .is_some()
        {
            note(
                "this is taking a long time; `chronik cluster events` shows an error as undo_delayed",
            );
        }
        last = Some(merge);
        tokio::time::sleep(POLL).await;
    }
    let topics = client.all_topics().await.map_err(cluster::explain)?;
    let id = topics
        .get(&entry.name)
        .map(|topic| topic.id.map(|id| id.to_string()));
    if last.is_some() && id.flatten().as_ref() != Some(&entry.id) {
        return Err(failure(
            "the deleted topic was purged before the merge had ended",
        ));
    }
    Ok(last)
}

async fn purge(args: &ArgMatches, client: &Client, entries: &[TrashEntry]) -> Outcome {
    if !entries.is_empty() {
        let lines = entries
            .iter()
            .map(|entry| format!("{} ({})", printable(&entry.name), entry.change));
        let effect = format!("this purges {}", some_of(lines));
        let undo = Undo::impossible("the data is deleted for good");
        guard::before_loss(args, &[effect], (Loss::Intended, Some(&undo)), "purge them")?;
        client.purge(entries).await.map_err(cluster::explain)?;
    }
    let text = format!("purged {}", counted(entries.len(), "change"));
    output::result(args, &json!({ "purged": entries }), &text)
}

/// Purges what a command with `--permanently` has put into the trash.
pub(crate) async fn purge_matching(
    client: &Client,
    is_wanted: impl Fn(&TrashEntry) -> bool,
) -> Outcome {
    let purged = async {
        let mut entries = client.trash().await?.entries;
        entries.retain(is_wanted);
        client.purge(&entries).await
    };
    match purged.await {
        Ok(()) | Err(ClientError::Version { .. }) => Ok(()),
        Err(error) => Err(failure(format!(
            "the data is deleted, but still in the trash: {}; run `chronik undo purge`",
            cluster::words(&error)
        ))),
    }
}
