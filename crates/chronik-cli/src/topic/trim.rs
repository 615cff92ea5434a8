//! `chronik topic trim`: deletes the oldest records of a topic with DeleteRecords.
//!
//! The new start of every partition is validated before the first one is trimmed.

use chronik_client::{Client, OffsetSpec};
use chronik_io::Clock;
use chronik_types::{IsolationLevel, Offset, PartitionId, Timestamp};
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::cluster::{self, explain};
use super::super::epoch::parse_time_option;
use super::super::load_test::{failure, flag, option, usage};
use super::super::output::{self, table};
use super::super::{Failure, Outcome, partitions};

pub(super) fn command() -> Command {
    let command = Command::new("trim")
        .about("Delete the records of a topic before an offset or a time")
        .after_help(
            "Only a backup can restore the records. Examples:\n  \
             chronik topic trim orders --before -7d --dry-run\n  \
             chronik topic trim orders --partition 2 --offset 1500",
        )
        .arg(Arg::new("NAME").required(true).help("Topic name"))
        .args([
            option("offset", "N", "Delete the records before this offset")
                .short('o')
                .value_parser(value_parser!(i64).range(0..)),
            option(
                "before",
                "TIME",
                "Delete up to the first record at or after TIME: 2026-11-21 (UTC), 2026-11-21T16:00:00Z, -7d",
            )
            .allow_hyphen_values(true),
            flag("all", "Delete all records; the topic and its offsets continue"),
            partitions::option("Trim only these partitions; repeatable"),
            flag("dry-run", "Show the new start offsets, and delete nothing"),
            super::backup::wait_option(),
        ])
        .group(
            ArgGroup::new("limit")
                .args(["offset", "before", "all"])
                .required(true),
        );
    cluster::with_json_and_bootstrap(command)
}

/// The change of one partition's log start offset.
struct Trim {
    partition: PartitionId,
    from: Offset,
    to: Offset,
    end: Offset,
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let now = Clock::real().wall().as_millis();
    let before = args.get_one::<String>("before");
    let before = before.map(|text| parse_time_option("before", text, now));
    let before = before.transpose().map_err(usage)?;
    cluster::run(trim(args, before.map(Timestamp::from_millis)))
}

async fn trim(args: &ArgMatches, before: Option<Timestamp>) -> Outcome {
    let topic = super::name(args);
    let client = cluster::connect(args).await?;
    let mut trims = plan(&client, &topic, args, before).await?;
    let is_dry_run = args.get_flag("dry-run");
    let mut due: Vec<_> = (trims.iter_mut().filter(|t| !is_dry_run && t.to > t.from)).collect();
    if !due.is_empty() {
        super::backup::await_upload(args, &client, std::slice::from_ref(&topic)).await;
    }
    // Together, because a tiered partition takes some seconds. Those that fail are repeated one by one.
    let wanted: Vec<_> = due.iter().map(|trim| (trim.partition, trim.to)).collect();
    let starts = client.try_delete_records(&topic, &wanted).await;
    let mut trimmed: Vec<String> = starts.keys().map(ToString::to_string).collect();
    for trim in &mut due {
        if let Some(start) = starts.get(&trim.partition) {
            trim.to = *start;
            continue;
        }
        let deleted = client.delete_records(&topic, trim.partition, Some(trim.to));
        trim.to = deleted.await.map_err(|error| {
            let done = match trimmed.is_empty() {
                true => String::new(),
                false => format!("; already trimmed: partitions {}", trimmed.join(",")),
            };
            let (partition, why) = (trim.partition, cluster::words(&error));
            failure(format!("cannot trim {topic}-{partition}: {why}{done}"))
        })?;
        trimmed.push(trim.partition.to_string());
    }
    let cells = |t: &Trim| {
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
    let json = json!({ "topic": topic, "dry_run": is_dry_run, "partitions": rows });
    let rows = trims
        .iter()
        .map(|t| cells(t).map(|n| n.to_string()).to_vec());
    let header = ["PARTITION", "PREVIOUS START", "NEW START", "END"];
    let mut text = table(&header, &[0, 1, 2, 3], rows);
    if is_dry_run {
        text += "\ndry run: nothing was deleted";
    }
    output::result(args, &json, &text)
}

async fn plan(
    client: &Client,
    topic: &str,
    args: &ArgMatches,
    before: Option<Timestamp>,
) -> Result<Vec<Trim>, Failure> {
    let isolation = IsolationLevel::ReadUncommitted;
    let ids = partitions::select(client, topic, &partitions::chosen(args)).await?;
    // The ends come first: a record that arrives after the lookup by time must not be deleted.
    let bounds = partitions::bounds(client, topic, &ids, isolation).await;
    let bounds = bounds.map_err(explain)?;
    let by_time = match before.map(OffsetSpec::At) {
        Some(spec) => partitions::offsets(client, topic, &ids, spec, isolation).await,
        None => Ok(Default::default()),
    };
    let by_time = by_time.map_err(explain)?;
    let offset = args.get_one::<i64>("offset").copied().map(Offset::new);
    let mut trims = Vec::new();
    for (partition, range) in bounds {
        if let Some(offset) = offset.filter(|offset| *offset > range.end) {
            return Err(failure(format!(
                "offset {offset} is beyond the end of {topic}-{partition}, which is {}; nothing was deleted. Choose partitions with --partition, or pass --all",
                range.end
            )));
        }
        let to = offset.or_else(|| by_time.get(&partition).copied());
        trims.push(Trim {
            partition,
            from: range.start,
            to: to.unwrap_or(range.end).clamp(range.start, range.end),
            end: range.end,
        });
    }
    Ok(trims)
}
