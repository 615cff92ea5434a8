//! `chronik topic salvage`: drops corrupt batches of which no replica has an intact version, and reports what they
//! contained.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_client::{DamageReport, IfMissing};
use chronik_protocol::generated::salvage_logs_response::DamagedRange;
use chronik_protocol::{BatchIter, RecordIter};
use chronik_records::time::rfc3339;
use chronik_types::NodeId;
use chronik_types::words::{counted, shell_word};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use crate::args::{args_of, parsed};
use crate::cluster::{self, explain};
use crate::confirm::YesFlag;
use crate::confirm::{confirm, yes_flag};
use crate::output::{self, printable};
use crate::{Outcome, failure};

const KEYS_SHOWN: usize = 20;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

#[derive(clap::Args)]
struct Options {
    /// Topics to verify in full [default: only the partitions with known damage]
    #[arg(value_name = "NAME")]
    name: Vec<String>,
    /// Show what is corrupt, and drop nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    let command = Command::new("salvage")
        .about("Drop the corrupt batches and missing segments that no replica has intact, and keep all other records")
        .after_help("The nodes keep running, and keep a copy of the dropped bytes. Needs Alter on the cluster. Exits \
                     with code 1 if a corrupt range remains, or a replica could not be checked.")
        .args(args_of::<Options>())
        .args([ yes_flag()]);
    cluster::with_json_and_bootstrap(command)
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let topics: Vec<String> = options.name.clone();
    let client = cluster::connect(args).await?;
    let mut replicas = BTreeSet::new();
    for name in &topics {
        match client.topic(name, IfMissing::Fail).await {
            Ok(topic) => replicas.extend(
                topic
                    .partitions
                    .into_values()
                    .flat_map(|partition| partition.replicas),
            ),
            Err(error) => return Err(cluster::explain_existing(&client, &error).await),
        }
    }
    let now = rfc3339(client.clock().wall().as_millis());
    let mut report = client.find_damage(&topics, true).await.map_err(explain)?;
    let plan: Vec<_> = report
        .lost()
        .into_iter()
        .map(|(node, range)| describe(*node, range, &now))
        .collect();
    if !plan.is_empty() && !options.dry_run {
        if !parsed::<YesFlag>(args).yes {
            confirm(&plan.join("\n"), "drop them")?;
        }
        let done = client
            .drop_damage(&topics, &report)
            .await
            .map_err(explain)?;
        report.ranges = done.ranges;
        report.failures.extend(done.failures);
    }
    let absent = replicas
        .iter()
        .filter(|node| !client.cluster().brokers.contains_key(node));
    report.failures.extend(
        absent.map(|node| format!("node {node} is not running, so its replicas were not checked")),
    );
    print(args, &report, &now)?;
    let left = report
        .ranges
        .iter()
        .filter(|(_, range)| !range.is_dropped)
        .count();
    let mut problems = BTreeSet::from_iter(report.failures);
    problems.extend((left > 0).then(|| format!("{} not dropped", counted(left, "corrupt range"))));
    if problems.is_empty() {
        return Ok(());
    }
    Err(failure(
        printable(&Vec::from_iter(problems).join("; ")).into_owned(),
    ))
}

fn print(args: &ArgMatches, report: &DamageReport, now: &str) -> Outcome {
    let options: Options = parsed(args);
    let lines: Vec<_> = report
        .ranges
        .iter()
        .map(|(node, range)| describe(*node, range, now))
        .collect();
    let text = match (lines.is_empty(), !options.name.is_empty()) {
        (true, true) => "found no corrupt batch".to_owned(),
        (true, false) => {
            "no running node knows of a corrupt batch; name a topic to have it verified".to_owned()
        }
        (false, _) => lines.join("\n"),
    };
    let ranges: Value = report
        .ranges
        .iter()
        .map(|(node, range)| to_json(*node, range))
        .collect();
    output::result(
        args,
        &json!({ "dry_run": options.dry_run, "ranges": ranges, "failures": report.failures }),
        &text,
    )
}

fn to_json(node: NodeId, range: &DamagedRange) -> Value {
    let known = |number: i64| (number >= 0).then_some(number);
    let doubtful = range
        .doubtful_transactions
        .iter()
        .map(|transaction| json!({ "first_offset": transaction.first_offset, "last_offset": transaction.last_offset }));
    json!({
        "node": node.get(),
        "topic": &*range.topic,
        "partition": range.partition,
        "start_offset": range.start_offset,
        "end_offset": range.end_offset,
        "bytes": range.corrupt_bytes,
        "after_ms": known(range.after_ms),
        "before_ms": known(range.before_ms),
        "keys": keys(&range.sample),
        "aborted_transactions": doubtful.collect::<Value>(),
        "offsets_in_backup": known(range.backed_up_offsets),
        "absent_replicas": range.absent_replicas,
        "lost": range.is_lost,
        "dropped": range.is_dropped,
        "copy": range.copy_path.as_deref(),
    })
}

fn describe(node: NodeId, range: &DamagedRange, now: &str) -> String {
    let DamagedRange {
        topic,
        partition,
        start_offset,
        end_offset,
        ..
    } = range;
    let head = format!(
        "{topic}-{partition} on node {node}: offsets {start_offset} to {}",
        end_offset - 1
    );
    let damage = if range.corrupt_bytes == 0 {
        "missing"
    } else {
        "corrupt"
    };
    let mut lines = vec![match (range.is_dropped, range.is_lost) {
        (true, _) => format!("{head} were {damage}, and are dropped"),
        (false, true) => format!("{head} are {damage}, and no replica in sync has them"),
        (false, false) => {
            return format!(
                "{head} are {damage}, but another replica or the backup may have them; start all replicas, and see \
                 `segment_not_repaired` in the node's log"
            );
        }
    }];
    let time = |word, millis| {
        if millis < 0 {
            String::new()
        } else {
            format!(", {word} {}", rfc3339(millis))
        }
    };
    let offsets = end_offset - start_offset;
    lines.push(format!(
        "lost: at most {}{}{}",
        counted(usize::try_from(offsets).unwrap_or(0), "record"),
        time("from", range.after_ms),
        time("until", range.before_ms)
    ));
    let keys = keys(&range.sample);
    if !keys.is_empty() {
        let more = if keys.len() > KEYS_SHOWN {
            ", and more with --json"
        } else {
            ""
        };
        lines.push(format!(
            "keys, as far as they are readable: {}{more}",
            keys[..keys.len().min(KEYS_SHOWN)].join(", ")
        ));
    }
    lines.extend(consequence(range).map(str::to_owned));
    lines.extend(range.doubtful_transactions.iter().map(|transaction| format!(
        "the outcome of the transaction at offsets {} to {} is lost, so dropping the range aborts it",
        transaction.first_offset,
        transaction.last_offset
    )));
    lines.push(match range.backed_up_offsets {
        ..0 => "the backup's store has nothing of this partition, or does not respond; check that chronik.remote.url \
                is the right store and is mounted".to_owned(),
        0 => "no backup has them".to_owned(),
        stored => format!(
            "the backup lists {} of them, but its copy is damaged or does not fit this log; try `chronik backup \
             restore {} --at {now} --as {} --no-groups`",
            if stored == offsets { "all" } else { "some" },
            shell_word(topic),
            shell_word(format!("{topic}-restored"))
        ),
    });
    lines.extend(
        range
            .absent_replicas
            .iter()
            .map(|node| format!("node {node} is down, and its replica may have them")),
    );
    lines.extend(
        range
            .copy_path
            .iter()
            .map(|path| format!("a copy of the corrupt bytes is in {path}")),
    );
    lines
        .iter()
        .map(|line| printable(line))
        .collect::<Vec<_>>()
        .join("\n  ")
}

fn consequence(range: &DamagedRange) -> Option<&'static str> {
    match range.topic.as_str() {
        "__consumer_offsets" => Some(
            "a group whose last commit was among them falls back to an earlier one, or to auto.offset.reset",
        ),
        "__transaction_state" => {
            Some("a transaction may be left open; check with `chronik txn find-hanging`")
        }
        "_schemas" => Some(
            "records that use one of their schemas cannot be decoded until it is imported again under its id; new \
             schemas skip those ids",
        ),
        _ => range
            .is_compacted
            .then_some("a key whose newest record was among them has an older value, or none"),
    }
}

/// Returns the keys that can still be read from corrupt batches. Any of these keys may be wrong.
fn keys(sample: &Bytes) -> Vec<String> {
    let batches = BatchIter::new(sample)
        .map_while(Result::ok)
        .filter(|(_, header)| !header.is_control());
    let batches = batches
        .filter_map(|(at, _)| RecordIter::new(&sample.slice(at..), DECOMPRESSED_BYTES_MAX).ok());
    let keys = batches
        .flat_map(|records| records.map_while(Result::ok))
        .filter_map(|record| record.key);
    keys.map(|key| String::from_utf8_lossy(&key).into_owned())
        .collect()
}
