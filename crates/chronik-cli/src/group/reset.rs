//! `chronik group reset-offsets`: resets the committed offsets of an empty group.
//!
//! Shows what it would do; `--execute` does it. A position outside of a partition is moved to its
//! nearest end, as Kafka's tool does, and a line says so. Of all that a group has committed, partitions
//! that are no longer there are left out, and named on standard error.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use chronik_client::{Client, GroupOffsets, IfMissing, OffsetSpec, Topic};
use chronik_io::{Clock, ExitCode};
use chronik_types::{CollectBTree, ErrorCode, Offset, PartitionId, Timestamp};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::output::{Output, note, table};
use super::super::time::parse_time;
use super::super::{Failure, Outcome, cluster};
use super::{json_flag, name};
use cluster::explain;

pub(super) fn command() -> Command {
    Command::new("reset-offsets")
        .about("Reset committed offsets (dry run by default)")
        .after_help(
            "Example: chronik group reset-offsets billing --topic orders --to earliest --execute",
        )
        .arg(Arg::new("NAME").required(true).help("Group ID; the group must have no active members"))
        .arg(
            Arg::new("topic")
                .long("topic")
                .value_name("TOPIC[:PARTITION,...]")
                .action(ArgAction::Append)
                .help("Topic to reset, optionally only the listed partitions; repeatable"),
        )
        .arg(
            Arg::new("all-topics")
                .long("all-topics")
                .action(ArgAction::SetTrue)
                .help("Reset all partitions for which the group has a committed offset"),
        )
        .group(
            ArgGroup::new("which")
                .args(["topic", "all-topics"])
                .required(true),
        )
        .arg(
            Arg::new("to")
                .long("to")
                .value_name("WHERE")
                .allow_hyphen_values(true)
                .help("New position: earliest, latest, an offset, or a time (2026-11-21T16:00:00Z, -15m)"),
        )
        .arg(
            Arg::new("shift-by")
                .long("shift-by")
                .value_name("N")
                .allow_hyphen_values(true)
                .value_parser(value_parser!(i64))
                .help("Shift the committed offsets by N; a negative N rewinds"),
        )
        .group(
            ArgGroup::new("where")
                .args(["to", "shift-by"])
                .required(true),
        )
        .arg(
            Arg::new("execute")
                .long("execute")
                .action(ArgAction::SetTrue)
                .help("Commit the new offsets; without this flag they are only shown"),
        )
        .arg(json_flag())
        .arg(cluster::bootstrap())
}

/// Where a group is to go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Earliest,
    Latest,
    At(Offset),
    Since(Timestamp),
    By(i64),
}

impl Target {
    fn of(args: &ArgMatches, now: i64) -> Result<Self, String> {
        if let Some(by) = args.get_one::<i64>("shift-by") {
            return Ok(Self::By(*by));
        }
        let to: &String = args.get_one("to").expect("clap requires one of the two");
        Self::parse(to, now)
    }

    fn parse(text: &str, now: i64) -> Result<Self, String> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Ok(offset) = text.parse::<i64>()
            && offset >= 0
        {
            return Ok(Self::At(Offset::new(offset)));
        }
        let millis = parse_time(text, now).map_err(|error| {
            format!("--to: expected earliest, latest, an offset or a time; {error}")
        })?;
        Ok(Self::Since(Timestamp::from_millis(millis)))
    }
}

type Wanted = BTreeMap<String, Vec<PartitionId>>;

/// Where a group goes on in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    /// What was asked for; a shift may lead to before any offset.
    asked: i64,
    /// The nearest offset that the partition has.
    nearest: Offset,
}

impl Position {
    /// In a partition that holds offsets from `low`, and goes on at `high`.
    fn new(asked: i64, low: Offset, high: Offset) -> Self {
        Self {
            asked,
            nearest: Offset::new(asked.clamp(low.get(), high.get())),
        }
    }

    /// A line for the user if the requested offset was out of range.
    fn remark(self, topic: &str, partition: PartitionId) -> Option<String> {
        let Self { asked, nearest } = self;
        let end = match asked.cmp(&nearest.get()) {
            Ordering::Less => "earliest",
            Ordering::Equal => return None,
            Ordering::Greater => "latest",
        };
        Some(format!(
            "{topic}-{partition}: offset {asked} is out of range; using the {end} offset, {nearest}"
        ))
    }
}

type Positions = BTreeMap<(String, PartitionId), Position>;

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let usage = |text: String| Failure::new(ExitCode::Usage, text);
    let group = name(args);
    let now = Clock::real().wall().as_millis();
    let target = Target::of(args, now).map_err(usage)?;
    let client = cluster::connect(args).await?;
    let before = client.group_offsets(&group).await.map_err(explain)?;
    let wanted = if args.get_flag("all-topics") {
        let topics = client.all_topics().await.map_err(explain)?;
        let (wanted, gone) = committed(&before, &topics);
        if !gone.is_empty() {
            note(&format!(
                "skipped partitions that no longer exist: {}",
                gone.join(", ")
            ));
        }
        wanted
    } else {
        named(&client, args).await?
    };
    let mut after = Positions::new();
    for (topic, partitions) in &wanted {
        resolve(&client, topic, partitions, target, &before, &mut after).await?;
    }
    if args.get_flag("execute") {
        execute(&client, &group, &after).await?;
    }
    show(args, &before, &after)
}

async fn execute(client: &Client, group: &str, after: &Positions) -> Outcome {
    let has_members = || {
        let text = format!("group {group} has active members: stop them before resetting offsets");
        Failure::new(ExitCode::Failure, text)
    };
    if after.is_empty() {
        // Its members may have read without a commit so far.
        let described = client.describe_group(group).await.map_err(explain)?;
        return match described.members.is_empty() {
            true => Ok(()),
            false => Err(has_members()),
        };
    }
    let offsets = after.iter();
    let offsets: GroupOffsets = offsets
        .map(|(place, position)| (place.clone(), position.nearest))
        .collect_btree();
    let done = client.set_group_offsets(group, &offsets).await;
    done.map_err(|error| match error.code() {
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => has_members(),
        _ => explain(error),
    })
}

/// The partitions that a group has committed, and the names of those that are no longer there: offsets may
/// outlive a topic, or be of more partitions than it has since it was made anew.
fn committed(before: &GroupOffsets, topics: &BTreeMap<String, Topic>) -> (Wanted, Vec<String>) {
    let (mut wanted, mut gone) = (Wanted::new(), Vec::new());
    for (topic, partition) in before.keys() {
        let found = topics.get(topic);
        match found.is_some_and(|found| found.partitions.contains_key(partition)) {
            true => wanted.entry(topic.clone()).or_default().push(*partition),
            false => gone.push(format!("{topic}-{partition}")),
        }
    }
    (wanted, gone)
}

/// The partitions that `--topic` names; all of a topic where it names none.
async fn named(client: &Client, args: &ArgMatches) -> Result<Wanted, Failure> {
    let mut wanted = Wanted::new();
    for text in args.get_many::<String>("topic").into_iter().flatten() {
        let (topic, numbers) = match text.rsplit_once(':') {
            Some((topic, numbers)) => (topic, Some(numbers)),
            None => (text.as_str(), None),
        };
        let found = match client.topic(topic, IfMissing::Fail).await {
            Ok(found) => found,
            Err(error) => return Err(cluster::explain_existing(client, &error).await),
        };
        let partitions = match numbers {
            Some(numbers) => parse_numbers(numbers).ok_or_else(|| {
                let text = format!("--topic {text}: expected TOPIC or TOPIC:0,2");
                Failure::new(ExitCode::Usage, text)
            })?,
            None => found.partitions.keys().copied().collect(),
        };
        let of_topic = wanted.entry(topic.to_owned()).or_default();
        of_topic.extend(partitions);
        of_topic.sort_unstable();
        of_topic.dedup();
    }
    Ok(wanted)
}

fn parse_numbers(text: &str) -> Option<Vec<PartitionId>> {
    let numbers = text.split(',').map(|number| number.parse::<u16>().ok());
    numbers
        .map(|number| number.map(|number| PartitionId::new(i32::from(number))))
        .collect()
}

async fn resolve(
    client: &Client,
    topic: &str,
    partitions: &[PartitionId],
    target: Target,
    before: &GroupOffsets,
    after: &mut Positions,
) -> Result<(), Failure> {
    let list = |spec| async move {
        let asked: Vec<_> = partitions.iter().map(|id| (*id, spec)).collect();
        client.list_offsets(topic, &asked).await.map_err(explain)
    };
    let (first, last) = (
        list(OffsetSpec::Earliest).await?,
        list(OffsetSpec::Latest).await?,
    );
    let since = match target {
        Target::Since(time) => list(OffsetSpec::At(time)).await?,
        _ => BTreeMap::new(),
    };
    for partition in partitions {
        let at = |found: &BTreeMap<PartitionId, Option<chronik_client::ListedOffset>>| {
            found
                .get(partition)
                .copied()
                .flatten()
                .map(|found| found.offset)
        };
        let (Some(low), Some(high)) = (at(&first), at(&last)) else {
            continue;
        };
        let key = (topic.to_owned(), *partition);
        let asked = match target {
            Target::Earliest => low.get(),
            Target::Latest => high.get(),
            Target::At(offset) => offset.get(),
            // No record is that new: go on with what comes.
            Target::Since(_) => at(&since).unwrap_or(high).get(),
            Target::By(by) => match before.get(&key) {
                Some(committed) => committed.get().saturating_add(by),
                None => continue,
            },
        };
        after.insert(key, Position::new(asked, low, high));
    }
    Ok(())
}

fn show(args: &ArgMatches, before: &GroupOffsets, after: &Positions) -> Outcome {
    let executed = args.get_flag("execute");
    let mut out = Output::new();
    if args.get_flag("json") {
        let rows = after.iter().map(|((topic, partition), position)| {
            let old = before.get(&(topic.clone(), *partition));
            json!({
                "topic": topic,
                "partition": partition.get(),
                "before": old.map(|offset| offset.get()),
                "asked": position.asked,
                "after": position.nearest.get(),
            })
        });
        out.json(&json!({"executed": executed, "offsets": rows.collect::<Vec<_>>()}))?;
        return out.flush();
    }
    if after.is_empty() {
        out.line("nothing to reset: the group has no committed offsets for these partitions")?;
        return out.flush();
    }
    let rows = after.iter().map(|((topic, partition), position)| {
        let old = before.get(&(topic.clone(), *partition));
        vec![
            topic.clone(),
            partition.to_string(),
            old.map_or_else(|| "-".to_owned(), ToString::to_string),
            position.nearest.to_string(),
        ]
    });
    let header = ["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET"];
    out.line(&table(&header, &[1, 2, 3], rows))?;
    for ((topic, partition), position) in after {
        if let Some(remark) = position.remark(topic, *partition) {
            out.line(&remark)?;
        }
    }
    if !executed {
        out.line("dry run, nothing was changed; add --execute to commit these offsets")?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use chronik_client::Partition;

    use super::*;

    #[test]
    fn what_was_committed_of_partitions_that_are_no_longer_there_is_left_out_and_named() {
        let partition = Partition {
            leader: None,
            leader_epoch: None,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline: Vec::new(),
        };
        let smaller = Topic {
            id: None,
            internal: false,
            partitions: BTreeMap::from([(PartitionId::new(0), partition)]),
        };
        let topics = BTreeMap::from([("smaller".to_owned(), smaller)]);
        let places = [("gone", 0), ("smaller", 0), ("smaller", 1)];
        let before = places.map(|(topic, id)| {
            let place = (topic.to_owned(), PartitionId::new(id));
            (place, Offset::new(5))
        });
        let (wanted, gone) = committed(&GroupOffsets::from(before), &topics);
        let first = vec![PartitionId::new(0)];
        assert_eq!(wanted, Wanted::from([("smaller".to_owned(), first)]));
        assert_eq!(gone, ["gone-0", "smaller-1"]);
    }

    #[test]
    fn a_target_is_an_end_an_offset_or_a_time() {
        assert_eq!(Target::parse("earliest", 0), Ok(Target::Earliest));
        assert_eq!(Target::parse("17", 0), Ok(Target::At(Offset::new(17))));
        let minute_ago = Target::Since(Timestamp::from_millis(40_000));
        assert_eq!(Target::parse("-1m", 100_000), Ok(minute_ago));
        assert!(Target::parse("yesterday", 0).is_err());
    }

    #[test]
    fn a_position_that_a_partition_does_not_have_becomes_its_nearest_and_that_is_said() {
        let moved = |asked| {
            let position = Position::new(asked, Offset::new(2), Offset::new(5));
            position.remark("read", PartitionId::new(0))
        };
        let below = "read-0: offset -99996 is out of range; using the earliest offset, 2";
        assert_eq!(moved(-99_996).as_deref(), Some(below));
        assert_eq!([moved(2), moved(5)], [None, None]);
        let above = "read-0: offset 99999 is out of range; using the latest offset, 5";
        assert_eq!(moved(99_999).as_deref(), Some(above));
    }

    #[test]
    fn which_partitions_and_where_to_must_be_said() {
        let parse = |args: &[&str]| command().try_get_matches_from(args);
        assert!(parse(&["reset-offsets", "g", "--to", "latest"]).is_err());
        assert!(parse(&["reset-offsets", "g", "--topic", "t"]).is_err());
        assert!(parse(&["reset-offsets", "g", "--topic", "t", "--shift-by", "-5"]).is_ok());
        assert!(parse(&["reset-offsets", "g", "--all-topics", "--to", "-15m"]).is_ok());
        assert_eq!(parse_numbers("0,2").map(|n| n.len()), Some(2));
        assert_eq!(parse_numbers("0,x"), None);
    }
}
