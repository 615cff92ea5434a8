//! Consumer groups: the list with each group's lag, and changes to one group.

mod detail;
mod reset;
mod share;

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::ListedGroup;
use chronik_client::lag::{self, LogBounds, NamedPartition, Progress};
use chronik_protocol::generated as m;
use chronik_types::group_event::REBALANCE_STARTED;
use chronik_types::{CollectBTree, Offset};
use serde_json::{Value, json};

pub(super) use self::detail::describe;
pub(super) use self::reset::{preview_reset, set_offsets};
pub(super) use self::share::configs as share_configs;
use super::{Call, Outcome};
use crate::cluster::{NODE_TIMEOUT, Position, Topics, Unavailable};

/// Lists all groups, or only the groups that consume the topic named in the query.
pub(super) async fn list(call: &Call) -> Outcome {
    let mut unavailable = Unavailable::default();
    let groups = listed(call, &mut unavailable).await;
    let states = call
        .cluster
        .client
        .group_states(&groups, NODE_TIMEOUT)
        .await;
    for (node, error) in &states.failures {
        unavailable.add(*node, error);
    }
    let mut rows: Vec<_> = groups
        .iter()
        .map(|group| (group, states.partitions(&group.group)))
        .collect();
    if let Some(topic) = call.parameter("topic") {
        rows.retain_mut(|(_, partitions)| {
            let partitions = partitions.get_or_insert_default();
            partitions.retain(|progress| progress.partition_key.0 == topic);
            !partitions.is_empty()
        });
    }
    let names = topic_names(rows.iter().flat_map(|(_, read)| read.iter().flatten()));
    let topics = call.cluster.topics(&names).await?;
    let bounds = log_bounds(call, &topics, &mut unavailable).await;
    let reported = Box::pin(call.cluster.client.findings(None)).await;
    let items = rows.into_iter().map(|(group, mut partitions)| {
        if let Some(partitions) = &mut partitions {
            keep_existing(partitions, &bounds);
        }
        let known = partitions.iter().flatten().filter_map(Progress::unread);
        let described = states.described.get(&group.group);
        let events = described.and_then(|group| group.events.as_deref());
        let last_rebalance = events.unwrap_or_default().iter().rev().find_map(|event| {
            let reason = event.what.strip_prefix(REBALANCE_STARTED)?;
            Some(json!({ "at_ms": event.at.as_millis(), "what": reason }))
        });
        let findings = reported
            .findings
            .iter()
            .filter(|finding| finding.subject.parts() == ("group", &group.group));
        json!({
            "name": group.group,
            "findings": findings.collect::<Vec<_>>(),
            "state": group.state,
            "protocol_type": group.protocol_type,
            "coordinator": group.coordinator.get(),
            "members": described.map(|group| group.members.len()),
            "last_rebalance": last_rebalance,
            "recent_rebalances": described.map(|group| super::rebalances::recent(call, group)),
            "topics": topic_names(partitions.iter().flatten()),
            "lag": partitions.as_deref().and_then(lag::total),
            "known_lag": known.fold(0, i64::saturating_add),
        })
    });
    Ok(json!({ "items": items.collect::<Value>(), "unavailable": unavailable.json() }))
}

pub(super) async fn delete(call: &Call) -> Outcome {
    call.cluster.client.delete_group(&call.name()?).await?;
    Ok(json!({}))
}

/// Lists the groups of all nodes that respond, sorted by name.
async fn listed(call: &Call, unavailable: &mut Unavailable) -> Vec<ListedGroup> {
    let nodes = call.cluster.nodes().into_iter();
    let lists = nodes.map(|node| (node, m::ListGroupsRequest::default()));
    let lists = lists.collect();
    let mut groups = BTreeMap::new();
    for (node, response) in call
        .cluster
        .client
        .request_from_each(lists, 5, unavailable)
        .await
    {
        match ListedGroup::all_in(response, node) {
            Ok(own) => groups.extend(own.into_iter().map(|group| (group.group.clone(), group))),
            Err(error) => unavailable.add(node, &error),
        }
    }
    groups.into_values().collect()
}

/// Fetches the start and end offset of every partition of `topics`.
async fn log_bounds(
    call: &Call,
    topics: &Topics,
    unavailable: &mut Unavailable,
) -> BTreeMap<NamedPartition, LogBounds> {
    let cluster = &call.cluster;
    let starts = cluster
        .client
        .offsets_of_all(topics, Position::Start, unavailable)
        .await;
    let ends = cluster
        .client
        .offsets_of_all(topics, Position::End, unavailable)
        .await;
    let mut bounds = BTreeMap::new();
    for (name, topic) in topics {
        for id in topic.partitions.keys() {
            let partition_key = (name.clone(), *id);
            let [start, end] =
                [&starts, &ends].map(|all| all.get(&partition_key).copied().map(Offset::new));
            bounds.insert(partition_key, LogBounds { start, end });
        }
    }
    bounds
}

/// Adds the log bounds to each partition and drops the partitions that have none. An assignment may name topics that
/// were deleted, or that the user may not describe.
fn keep_existing(partitions: &mut Vec<Progress<'_>>, bounds: &BTreeMap<NamedPartition, LogBounds>) {
    lag::set_bounds(partitions, bounds);
    partitions.retain(|partition| partition.bounds.is_some());
}

fn topic_names<'a>(partitions: impl Iterator<Item = &'a Progress<'a>>) -> BTreeSet<String> {
    partitions
        .map(|progress| progress.partition_key.0.clone())
        .collect_btree()
}
