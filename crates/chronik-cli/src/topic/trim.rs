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

/// Each on its own connection, because a tiered partition takes some seconds.
const AT_ONCE: usize = 16;

pub(super) fn command() -> Command {
    let command = Command::new("trim")
        .about("Delete the records of a topic before an offset or a time")
        .after_help(
            "The records cannot be restored. Examples:\n  \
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
    if !is_dry_run {
        delete(&client, &topic, &mut trims).await?;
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

/// Sets the new starts that the leaders report. After a failure, no further partition is begun.
async fn delete(client: &Client, topic: &str, trims: &mut [Trim]) -> Outcome {
    let mut trims: Vec<_> = trims.iter_mut().filter(|it| it.to > it.from).collect();
    let mut clients = vec![client.clone()];
    clients.resize_with(trims.len().clamp(1, AT_ONCE), || {
        client.with_own_connections()
    });
    let mut trimmed: Vec<String> = Vec::new();
    for trims in trims.chunks_mut(AT_ONCE) {
        let deletions = trims.iter().zip(&clients).map(|(trim, client)| {
            let (client, topic, id, to) =
                (client.clone(), topic.to_owned(), trim.partition, trim.to);
            chronik_io::task::spawn(
                async move { client.delete_records(&topic, id, Some(to)).await },
            )
        });
        let (deletions, mut failed): (Vec<_>, _) = (deletions.collect(), None);
        for (trim, deletion) in trims.iter_mut().zip(deletions) {
            match deletion.await.expect("a request does not panic") {
                Ok(start) => {
                    trim.to = start;
                    trimmed.push(trim.partition.to_string());
                }
                Err(error) => drop(failed.get_or_insert((trim.partition, error))),
            }
        }
        if let Some((partition, error)) = failed {
            let done = match trimmed.is_empty() {
                true => String::new(),
                false => format!("; already trimmed: partitions {}", trimmed.join(",")),
            };
            let why = cluster::words(&error);
            return Err(failure(format!(
                "cannot trim {topic}-{partition}: {why}{done}"
            )));
        }
    }
    Ok(())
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
