//! One group: its members, its lag in records and in time, its events, and why it lags.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::StatusCode;
use chronik_client::lag::{self, NamedPartition, Progress};
use chronik_client::{
    DescribedGroup, Fetcher, FetcherOptions, GroupMember, PartitionRange, Start, Stop,
};
use chronik_types::words::counted;
use chronik_types::{CollectBTree, ErrorCode, NodeId, Offset, REBALANCE_STARTED};
use serde_json::{Value, json};

use super::{keep_existing, log_bounds, share, topic_names};
use crate::api::{Call, Outcome};
use crate::cluster::{BATCH_MEMORY_MAX, HEADERS_MAX, Position, Unavailable};
use crate::error::ApiError;

/// The lag in time is found for this many partitions, those with the most lag.
const TIMED_PARTITIONS_MAX: usize = 64;
const TIMING_TIMEOUT: Duration = Duration::from_secs(1);
/// The committed offset may be a transaction marker, so a few more are read.
const TIMED_OFFSETS: i64 = 8;

/// A partition that the group has committed an offset for, or that a member owns.
struct Row<'a> {
    partition_key: NamedPartition,
    committed: Option<Offset>,
    start: Option<i64>,
    end: Option<i64>,
    /// Whether the group has read up to the first record of an open transaction.
    is_held: bool,
    lag: Option<i64>,
    members: Vec<&'a GroupMember>,
}

pub(in crate::api) async fn describe(call: &Call) -> Outcome {
    let (name, cluster) = (call.name()?, &call.cluster);
    let group = cluster.client.describe_group(&name).await?;
    if group.state == "Dead" {
        let (code, text) = (
            ErrorCode::GroupIdNotFound,
            format!("group {name} does not exist"),
        );
        return Err(ApiError::new(StatusCode::NOT_FOUND, code.name(), text));
    }
    let positions = cluster.client.group_positions(&group).await?;
    let mut read = lag::partitions(&positions, &group.members);
    let names = topic_names(read.iter());
    let topics = cluster.topics(&names).await?;
    let mut unavailable = Unavailable::default();
    let bounds = log_bounds(call, &topics, &mut unavailable).await;
    keep_existing(&mut read, &bounds);
    // After the ends: a last stable offset below an earlier end is an open transaction, not a race.
    let stable = cluster
        .client
        .offsets_of_all(&topics, Position::LastStable, &mut unavailable)
        .await;
    let rows: Vec<_> = read.into_iter().map(|one| row(one, &stable)).collect();
    let times = Box::pin(oldest_unread(call, &rows)).await?;
    let now = call.clock.wall().as_millis();
    let partitions = rows.iter().map(|row| {
        let waited = times
            .get(&row.partition_key)
            .map(|time| now.saturating_sub(*time).max(0));
        json!({
            "topic": row.partition_key.0,
            "partition": row.partition_key.1.get(),
            "committed_offset": row.committed.map(Offset::get),
            "log_start_offset": row.start,
            "high_watermark": row.end,
            "lag": row.lag,
            "lag_ms": if row.lag == Some(0) { Some(0) } else { waited },
            "member_id": row.members.first().map(|member| &member.id),
            "member_ids": row.members.iter().map(|member| &*member.id).collect::<Value>(),
        })
    });
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.id,
            "instance_id": member.instance,
            "client_id": member.client_id,
            "host": member.host,
        })
    });
    let events = group.events.iter().flatten().rev().map(|event| {
        json!({ "at_ms": event.at.as_millis(), "generation": event.generation, "what": event.what })
    });
    let delivery = match group.is_share_group() {
        true => cluster.client.share_delivery(&name, false).await,
        false => None,
    };
    let mut findings = findings(&group, &rows);
    findings.extend(delivery.as_ref().and_then(share::finding));
    Ok(json!({
        "name": name,
        "state": group.state,
        "protocol_type": group.protocol_type,
        "type": group.group_type,
        "protocol": group.protocol,
        "coordinator": chronik_client::node_at(&group.coordinator).map(NodeId::get),
        "members": members.collect::<Value>(),
        "partitions": partitions.collect::<Value>(),
        "events": events.collect::<Value>(),
        "recent_rebalances": crate::api::rebalances::recent(call, &group),
        "findings": findings,
        "delivery": share::delivery_json(delivery.as_ref()),
        "unavailable": unavailable.json(),
    }))
}

fn row<'a>(progress: Progress<'a>, stable: &BTreeMap<NamedPartition, i64>) -> Row<'a> {
    let (committed, end) = (progress.committed, progress.end().map(Offset::get));
    let held_at = stable.get(&progress.partition_key).copied();
    let held_at = held_at.filter(|stable| Some(*stable) < end);
    Row {
        // The last committed record may be followed by its marker.
        is_held: (held_at.zip(committed))
            .is_some_and(|(held, at)| (held - 1..=held).contains(&at.get())),
        lag: progress.unread(),
        start: progress.bounds.and_then(|log| log.start).map(Offset::get),
        partition_key: progress.partition_key,
        committed,
        end,
        members: progress.members,
    }
}

/// The timestamp of the first unread record of lagging partitions that the user may read.
async fn oldest_unread(
    call: &Call,
    rows: &[Row<'_>],
) -> Result<BTreeMap<NamedPartition, i64>, ApiError> {
    let mut lagging: Vec<_> = rows.iter().filter(|row| row.lag > Some(0)).collect();
    lagging.sort_by_key(|row| std::cmp::Reverse(row.lag));
    lagging.truncate(TIMED_PARTITIONS_MAX);
    let names: BTreeSet<_> = lagging
        .iter()
        .map(|row| row.partition_key.0.clone())
        .collect_btree();
    let operations = call.cluster.topic_operations(&names).await?;
    let mut ranges = Vec::new();
    for row in lagging {
        let may_read =
            (operations.get(&row.partition_key.0)).is_some_and(|all| all.contains(&"READ"));
        // A share group's lag leaves out finished records, so it does not give the position.
        let next = row.committed.map(Offset::get).max(row.start);
        if let Some((next, end)) = next.zip(row.end).filter(|_| may_read) {
            ranges.push(PartitionRange {
                topic: row.partition_key.0.clone(),
                partition: row.partition_key.1,
                start: Start::Offset(Offset::new(next)),
                stop: Stop::Offset(Offset::new(end.min(next + TIMED_OFFSETS))),
            });
        }
    }
    let options = FetcherOptions {
        max_wait: Duration::from_millis(100),
        max_bytes: 1 << 20,
        partition_max_bytes: 32 << 10,
        batch_memory_max: BATCH_MEMORY_MAX,
        headers_max: Some(HEADERS_MAX),
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(call.cluster.client.clone(), &ranges, options).await?;
    let mut times = BTreeMap::new();
    let read = async {
        while let Ok(Some(record)) = fetcher.next().await {
            let partition_key = (record.topic.to_string(), record.partition);
            times
                .entry(partition_key)
                .or_insert_with(|| record.timestamp.as_millis());
        }
    };
    // The page is useful without the times that are missing.
    let _ = tokio::time::timeout(TIMING_TIMEOUT, read).await;
    Ok(times)
}

/// A cause, its text, and whether it applies to a partition.
type Check<'a> = (&'a str, &'a str, &'a dyn Fn(&Row<'_>) -> bool);

/// The causes of lag that the cluster can see, the most fundamental first.
fn findings(group: &DescribedGroup, rows: &[Row<'_>]) -> Vec<Value> {
    let mut findings = Vec::new();
    let mut find = |cause: &str, text: String, topic: Option<&String>| {
        findings.push(json!({ "cause": cause, "text": text, "topic": topic }));
    };
    let mut events = group.events.iter().flatten().rev();
    let last_event = events.find_map(|event| event.what.strip_prefix(REBALANCE_STARTED));
    let last_event = last_event.map_or_else(String::new, |why| {
        format!(" The latest rebalance began because: {why}.")
    });
    let is_stable = group.state == "Stable";
    if group.state.ends_with("Rebalance") {
        let text = format!("The group is rebalancing, which can pause its members.{last_event}");
        find("rebalancing", text, None);
    } else if matches!(group.state.as_str(), "Assigning" | "Reconciling") {
        let text =
            format!("The group is rebalancing, which pauses the partitions that move.{last_event}");
        find("rebalancing", text, None);
    } else if group.state == "NotReady" {
        let text = "The Streams group is not ready: a source topic or an internal topic is missing or has the wrong number of partitions.";
        find("not_ready", text.to_owned(), None);
    } else if group.members.is_empty() && rows.iter().any(|row| row.lag > Some(0)) {
        let text = format!(
            "The group has no members: its consumers are stopped, or assign partitions themselves.{last_event}"
        );
        find("no_members", text, None);
    }
    let offset = |row: &Row<'_>| row.committed.map(Offset::get);
    let checks: [Check<'_>; 6] = [
        (
            "offline",
            "no leader responds, so consumers cannot read",
            &|row| row.end.is_none(),
        ),
        (
            "open_transaction",
            "an open transaction holds read_committed consumers back",
            &|row| row.is_held,
        ),
        (
            "unassigned",
            "no member is assigned, so the lag grows",
            &|row| {
                is_stable
                    && matches!(&*group.protocol_type, "consumer" | "share" | "streams")
                    && row.members.is_empty()
                    && row.lag > Some(0)
            },
        ),
        (
            "records_deleted",
            "records were deleted before the group committed them",
            &|row| offset(row).is_some() && offset(row) < row.start,
        ),
        (
            "beyond_end",
            "the committed offset is beyond the end of the log",
            &|row| row.end.is_some() && offset(row) > row.end,
        ),
        (
            "no_commit",
            "the assigned member has never committed an offset, so the lag counts all records",
            &|row| !group.is_share_group() && row.committed.is_none() && row.end > row.start,
        ),
    ];
    for (cause, text, applies) in checks {
        let mut affected = rows.iter().filter(|row| applies(row));
        if let Some(Row { partition_key, .. }) = affected.next() {
            let others = match affected.count() {
                0 => String::new(),
                count => format!(" and {}", counted(count, "other partition")),
            };
            find(
                cause,
                format!("{}-{}{others}: {text}.", partition_key.0, partition_key.1),
                Some(&partition_key.0),
            );
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use chronik_types::PartitionId;

    use super::*;

    #[test]
    fn each_cause_of_lag_is_named_only_where_it_applies() {
        let member = GroupMember {
            id: "m".to_owned(),
            instance: None,
            client_id: String::new(),
            host: String::new(),
            assigned: BTreeMap::new(),
        };
        let causes = |state: &str, change: fn(&mut Row<'_>)| {
            let group = DescribedGroup {
                group: "g".to_owned(),
                state: state.to_owned(),
                protocol_type: "consumer".to_owned(),
                group_type: "classic".to_owned(),
                protocol: String::new(),
                coordinator: String::new(),
                members: Vec::from_iter((state != "Empty").then(|| member.clone())),
                events: None,
            };
            let mut row = Row {
                partition_key: ("t".to_owned(), PartitionId::new(0)),
                committed: Some(Offset::new(5)),
                start: Some(0),
                end: Some(9),
                is_held: false,
                lag: Some(4),
                members: vec![&member],
            };
            change(&mut row);
            let findings = findings(&group, &[row]);
            let causes = findings.iter().filter_map(|found| found["cause"].as_str());
            causes.collect::<Vec<_>>().join(",")
        };
        assert_eq!(causes("Stable", |_| {}), "");
        assert_eq!(causes("Empty", |row| row.members.clear()), "no_members");
        assert_eq!(causes("Empty", |row| row.lag = Some(0)), "");
        assert_eq!(
            causes("PreparingRebalance", |row| row.members.clear()),
            "rebalancing"
        );
        assert_eq!(causes("Reconciling", |_| {}), "rebalancing");
        assert_eq!(causes("Stable", |row| row.members.clear()), "unassigned");
        assert_eq!(causes("Stable", |row| row.end = None), "offline");
        assert_eq!(
            causes("Stable", |row| row.is_held = true),
            "open_transaction"
        );
        assert_eq!(
            causes("Stable", |row| row.start = Some(6)),
            "records_deleted"
        );
        assert_eq!(causes("Stable", |row| row.end = Some(4)), "beyond_end");
        assert_eq!(causes("Stable", |row| row.committed = None), "no_commit");
    }
}
