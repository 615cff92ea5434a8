//! Consumer groups: the list with each group's lag, and changes to one group.

mod detail;
mod reset;

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ClientError, GroupOffsets};
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, NodeId, Offset, PartitionId};
use m::offset_fetch_request::OffsetFetchRequestGroup;
use m::offset_fetch_response::OffsetFetchResponseGroup;
use serde_json::{Value, json};

pub(super) use self::detail::describe;
pub(super) use self::reset::{preview_reset, set_offsets};
use super::{Call, Outcome};
use crate::cluster::{Place, Position, Topics, Unavailable};
use crate::error::ApiError;

/// The most groups in one request to a coordinator, which bounds its response.
const GROUPS_PER_REQUEST: usize = 500;

/// How a coordinator begins the event of a rebalance; the reason follows.
const REBALANCE_STARTED: &str = "rebalance started: ";

/// A row of the list.
struct Listed {
    coordinator: NodeId,
    state: String,
    protocol_type: String,
    members: Option<usize>,
    offsets: Option<GroupOffsets>,
    last_rebalance: Option<Value>,
}

/// The bounds of partitions.
struct Bounds {
    topics: Topics,
    starts: BTreeMap<Place, i64>,
    ends: BTreeMap<Place, i64>,
}

impl Bounds {
    async fn of(
        call: &Call,
        names: &BTreeSet<String>,
        unavailable: &mut Unavailable,
    ) -> Result<Self, ApiError> {
        let topics = call.cluster.topics(names).await?;
        let starts = call
            .cluster
            .offsets(&topics, Position::Start, unavailable)
            .await;
        let ends = call
            .cluster
            .offsets(&topics, Position::End, unavailable)
            .await;
        Ok(Self {
            topics,
            starts,
            ends,
        })
    }

    /// The records after a committed offset that still exist.
    fn lag(&self, place: &Place, committed: Offset) -> Option<i64> {
        let first = committed.get().max(*self.starts.get(place)?);
        Some((self.ends.get(place)? - first).max(0))
    }
}

/// All groups, or those with offsets for the topic in the query.
pub(super) async fn list(call: &Call) -> Outcome {
    let mut unavailable = Unavailable::default();
    let mut groups = listed(call, &mut unavailable).await;
    if let Some(topic) = call.parameter("topic")? {
        groups.retain(|_, group| {
            let offsets = group.offsets.get_or_insert_default();
            offsets.retain(|(name, _), _| *name == topic);
            !offsets.is_empty()
        });
    }
    let names = topic_names(groups.values().filter_map(|group| group.offsets.as_ref()));
    let bounds = Bounds::of(call, &names, &mut unavailable).await?;
    let items = groups.iter().map(|(name, group)| {
        let lag = |offsets: &GroupOffsets| -> Option<i64> {
            offsets
                .iter()
                .map(|(place, at)| bounds.lag(place, *at))
                .sum()
        };
        json!({
            "name": name,
            "state": group.state,
            "protocol_type": group.protocol_type,
            "coordinator": group.coordinator.get(),
            "members": group.members,
            "last_rebalance": group.last_rebalance,
            "topics": topic_names(&group.offsets),
            "lag": group.offsets.as_ref().and_then(lag),
        })
    });
    Ok(json!({ "items": items.collect::<Value>(), "unavailable": unavailable.json() }))
}

pub(super) async fn delete(call: &Call) -> Outcome {
    call.cluster.client.delete_group(&call.name()?).await?;
    Ok(json!({}))
}

async fn listed(call: &Call, unavailable: &mut Unavailable) -> BTreeMap<String, Listed> {
    let cluster = &call.cluster;
    let mut lists = Vec::new();
    for node in cluster.nodes() {
        lists.push((node, m::ListGroupsRequest::default()));
    }
    let (mut groups, mut describes, mut fetches) = (BTreeMap::new(), Vec::new(), Vec::new());
    for (node, response) in cluster.ask_each(lists, 4, unavailable).await {
        if let Err(error) = ClientError::check(ApiKey::ListGroups, "", response.error_code, None) {
            unavailable.add(node, &error);
        }
        for chunk in response.groups.chunks(GROUPS_PER_REQUEST) {
            let (describe, fetch) = requests(chunk.iter().map(|g| g.group_id.clone()).collect());
            describes.push((node, describe));
            fetches.push((node, fetch));
        }
        for group in response.groups {
            let listed = Listed {
                coordinator: node,
                state: group.group_state.to_string(),
                protocol_type: group.protocol_type.to_string(),
                members: None,
                offsets: None,
                last_rebalance: None,
            };
            groups.insert(group.group_id.to_string(), listed);
        }
    }
    for (_, response) in cluster.ask_each(describes, 5, unavailable).await {
        for described in response.groups.iter().filter(|g| g.error_code == 0) {
            if let Some(group) = groups.get_mut(described.group_id.as_str()) {
                group.members = Some(described.members.len());
                let mut events = described.events.iter().flatten().rev();
                group.last_rebalance = events.find_map(|event| {
                    let reason = event.what.strip_prefix(REBALANCE_STARTED)?;
                    Some(json!({ "at_ms": event.at_ms, "what": reason }))
                });
            }
        }
    }
    for (_, response) in cluster.ask_each(fetches, 9, unavailable).await {
        for fetched in response.groups.iter().filter(|g| g.error_code == 0) {
            if let Some(group) = groups.get_mut(fetched.group_id.as_str()) {
                group.offsets = Some(committed(fetched));
            }
        }
    }
    groups
}

fn requests(groups: Vec<Str>) -> (m::DescribeGroupsRequest, m::OffsetFetchRequest) {
    let fetched = groups.iter().map(|group| OffsetFetchRequestGroup {
        group_id: group.clone(),
        member_epoch: -1,
        topics: None,
        ..Default::default()
    });
    let fetch = m::OffsetFetchRequest {
        groups: fetched.collect(),
        ..Default::default()
    };
    let describe = m::DescribeGroupsRequest {
        groups,
        include_events: true,
        ..Default::default()
    };
    (describe, fetch)
}

fn committed(group: &OffsetFetchResponseGroup) -> GroupOffsets {
    let mut offsets = GroupOffsets::new();
    for topic in &group.topics {
        for partition in topic.partitions.iter().filter(|p| p.committed_offset >= 0) {
            let place = (
                topic.name.to_string(),
                PartitionId::new(partition.partition_index),
            );
            offsets.insert(place, Offset::new(partition.committed_offset));
        }
    }
    offsets
}

fn topic_names<'a>(offsets: impl IntoIterator<Item = &'a GroupOffsets>) -> BTreeSet<String> {
    let places = offsets.into_iter().flat_map(BTreeMap::keys);
    places.map(|(topic, _)| topic.clone()).collect_btree()
}
