//! `chronik topic trim`: deletes the oldest records of a topic with DeleteRecords.
//!
//! The new log start offset of every partition is validated before the first partition is trimmed.

use chronik_client::trash::{TrashEntry, TrashKind};
use chronik_client::{Client, PlannedTrim, TrimTarget};
use chronik_deletions::Undo;
use chronik_io::Clock;
use chronik_types::{Offset, Timestamp};
use clap::{ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::cluster::{self, explain};
use super::super::output::{self, table};
use super::super::timestamps::parse_time_option;
use super::super::{Failure, Outcome, partitions};
use super::PermanentlyFlag;
use crate::args::{args_of, parsed};
use crate::confirm::yes_flag;
use crate::guard::Loss;
use crate::{failure, guard, usage};

#[derive(clap::Args)]
struct Options {
    /// Topic name
    #[arg(value_name = "NAME")]
    name: String,
    /// Delete the records before this offset
    #[arg(long, value_name = "N", short = 'o', value_parser = value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// Delete up to the first record at or after TIME: 2026-11-21 (UTC), 2026-11-21T16:00:00Z, -7d
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    before: Option<String>,
    /// Delete all records; the topic and its offsets continue
    #[arg(long)]
    all: bool,
    /// Show the new start offsets, and delete nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    let command = Command::new("trim")
        .about("Delete the records of a topic before an offset or a time")
        .after_help(
            "`chronik undo topic NAME` brings the records back for a day. Examples:\n  \
             chronik topic trim orders --before -7d --dry-run\n  \
             chronik topic trim orders --partition 2 --offset 1500",
        )
        .args(args_of::<Options>())
        .args([
            partitions::option("Trim only these partitions; repeatable"),
            super::permanently_flag(),
            super::backup::wait_option(),
            yes_flag(),
        ])
        .group(
            ArgGroup::new("limit")
                .args(["offset", "before", "all"])
                .required(true),
        );
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let now = Clock::real().wall().as_millis();
    let before = options.before.as_ref();
    let before = before.map(|text| parse_time_option("before", text, now));
    let before = before.transpose().map_err(usage)?;
    cluster::run(trim(args, before.map(Timestamp::from_millis)))
}

async fn trim(args: &ArgMatches, before: Option<Timestamp>) -> Outcome {
    let options: Options = parsed(args);
    let topic = options.name;
    let client = cluster::connect(args).await?;
    let offset = options.offset.map(Offset::new);
    let target = offset
        .map(TrimTarget::Offset)
        .or_else(|| before.map(TrimTarget::Time))
        .unwrap_or(TrimTarget::End);
    let mut trims = plan(&client, &topic, args, target).await?;
    let now = client.clock().wall();
    let mut warnings = Vec::from_iter(chronik_deletions::describe_trim(
        &topic,
        &trims,
        target,
        now.as_millis(),
    ));
    if !warnings.is_empty() && before > Some(now) {
        warnings.push(
            "a time without a zone is UTC; give the zone as in 2026-11-21T16:00:00+01:00"
                .to_owned(),
        );
    }
    if !warnings.is_empty() {
        // An error of this check is ignored, because the user may lack DescribeConfigs.
        if let Ok(Some(obstacle)) = chronik_deletions::trim_rejection_reason(&client, &topic).await
        {
            return Err(failure(format!(
                "cannot trim {topic}: {obstacle} (POLICY_VIOLATION)"
            )));
        }
        warnings
            .extend(chronik_deletions::lagging_tables(&client, std::slice::from_ref(&topic)).await);
    }
    let is_dry_run = options.dry_run;
    let due = trims.iter().filter(|t| !is_dry_run && t.to > t.from);
    let due: Vec<_> = due.map(|trim| (trim.partition, trim.to)).collect();
    let undo = if topic.ends_with("-repartition") {
        Undo::impossible("the trash keeps no records of a repartition topic")
    } else {
        super::undo_unless_permanent(args, Undo::of_records(&client).await)
    };
    let is_permanent = parsed::<PermanentlyFlag>(args).permanently && !is_dry_run;
    let hides_records =
        |entry: &TrashEntry| entry.is_of_topic(&topic) && entry.kind != TrashKind::Topic;
    let mut earlier = Vec::new();
    if is_permanent && let Ok(trash) = client.trash().await {
        earlier.extend(trash.entries.into_iter().filter(hides_records));
        warnings.extend(
            earlier
                .iter()
                .map(|entry| format!("this also purges an earlier change: {}", entry.change)),
        );
    }
    if !due.is_empty() || !earlier.is_empty() {
        guard::before_loss(
            args,
            &warnings,
            (Loss::Intended, Some(&undo)),
            "delete them",
        )?;
        super::backup::await_upload(args, &client, std::slice::from_ref(&topic)).await;
    }
    let starts = client
        .trim(&topic, &due)
        .await
        .map_err(|failed| failure(failed.describe(&topic, &cluster::words(&failed.error))))?;
    if is_permanent {
        crate::undo::purge_matching(&client, hides_records).await?;
        if trims.iter().any(|trim| trim.to < trim.end) {
            output::note(
                "the deleted records of a segment stay in its file, unreadable, until it has no others",
            );
        }
    } else if !due.is_empty() {
        guard::note_undo(args, &undo, "topic", &topic);
    }
    for trim in &mut trims {
        trim.to = starts.get(&trim.partition).copied().unwrap_or(trim.to);
    }
    let cells = |t: &PlannedTrim| {
        [
            t.partition.get().into(),
            t.from.get(),
            t.to.get(),
            t.end.get(),
        ]
    };
    let rows = trims.iter().map(cells).map(|[partition, from, to, end]| {
        json!({ "partition": partition, "previous_start_offset": from, "start_offset": to, "end_offset": end })
    });
    let rows: Vec<_> = rows.collect();
    let json = json!({
        "topic": topic,
        "dry_run": is_dry_run,
        "partitions": rows,
        "warnings": guard::warnings(&warnings)
    });
    let rows = trims
        .iter()
        .map(|t| cells(t).map(|n| n.to_string()).to_vec());
    let header = ["PARTITION", "PREVIOUS START", "NEW START", "END"];
    let mut text = table(&header, &[0, 1, 2, 3], rows);
    if is_dry_run {
        let undo = Some(&undo.text).filter(|_| !warnings.is_empty());
        warnings
            .iter()
            .chain(undo)
            .for_each(|line| output::note(line));
        text += "\ndry run: nothing was deleted";
    }
    output::result(args, &json, &text)
}

async fn plan(
    client: &Client,
    topic: &str,
    args: &ArgMatches,
    target: TrimTarget,
) -> Result<Vec<PlannedTrim>, Failure> {
    let ids = partitions::select(client, topic, &partitions::chosen(args)).await?;
    let trims = client
        .plan_trim(topic, &ids, target)
        .await
        .map_err(explain)?;
    if let TrimTarget::Offset(offset) = target
        && let Some(PlannedTrim { partition, end, .. }) = trims.iter().find(|t| offset > t.end)
    {
        return Err(failure(format!(
            "offset {offset} is beyond the end of {topic}-{partition}, which is {end}; nothing was deleted. Choose \
             partitions with --partition, or pass --all"
        )));
    }
    Ok(trims)
}
