//! Resetting a group's offsets in two steps, so that exactly the previewed offsets are committed.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use chronik_client::{GroupOffsets, IfMissing};
use chronik_types::{ErrorCode, Offset, PartitionId};
use serde::Deserialize;
use serde_json::json;

use super::{Bounds, topic_names};
use crate::api::{Call, Outcome};
use crate::cluster::{Position, Unavailable};
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    /// `None` is every partition that the group has an offset for.
    topic: Option<String>,
    partition: Option<i32>,
    to: Target,
    /// The time in milliseconds, the offset, or the shift.
    value: Option<i64>,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
}

/// Computes new offsets. One outside its partition is moved to the nearest end, as Kafka's tool does.
pub(in crate::api) async fn preview_reset(call: &Call) -> Outcome {
    let (reset, cluster): (Reset, _) = (call.body()?, &call.cluster);
    let value = match (reset.to, reset.value) {
        (Target::Earliest | Target::Latest, _) => 0,
        (_, Some(value)) => value,
        (_, None) => return Err(ApiError::invalid("this target needs a `value`")),
    };
    let committed = cluster.client.group_offsets(&call.name()?).await?;
    let (mut places, mut names) = (Vec::new(), BTreeSet::new());
    if let Some(name) = &reset.topic {
        let topic = cluster.client.topic(name, IfMissing::Fail).await?;
        places.extend(topic.partitions.keys().map(|id| (name.clone(), *id)));
        names.insert(name.clone());
    } else {
        places.extend(committed.keys().cloned());
        names = topic_names([&committed]);
    }
    places.retain(|(_, id)| reset.partition.is_none_or(|only| only == id.get()));
    if places.is_empty() {
        return Err(ApiError::invalid(
            "no partition matches; name a topic and one of its partitions",
        ));
    }
    let unavailable = &mut Unavailable::default();
    let bounds = Bounds::of(call, &names, unavailable).await?;
    let times = match reset.to {
        Target::Time => {
            cluster
                .offsets(&bounds.topics, Position::Time(value), unavailable)
                .await
        }
        _ => Default::default(),
    };
    let mut items = Vec::new();
    for place in places {
        let name = format!("{}-{}", place.0, place.1);
        let offline = || ApiError::unavailable(format!("{name} has no leader that responds"));
        let start = *bounds.starts.get(&place).ok_or_else(offline)?;
        let end = *bounds.ends.get(&place).ok_or_else(offline)?;
        let current = committed.get(&place).copied();
        let wanted = match reset.to {
            Target::Earliest => start,
            Target::Latest => end,
            Target::Time => Some(*times.get(&place).ok_or_else(offline)?)
                .filter(|at| *at >= 0)
                .unwrap_or(end),
            Target::Offset => value,
            Target::Shift => {
                let missing = || ApiError::invalid(format!("{name} has no offset to shift"));
                current.ok_or_else(missing)?.get().saturating_add(value)
            }
        };
        let offset = wanted.max(start).min(end);
        items.push(json!({
            "topic": place.0,
            "partition": place.1.get(),
            "committed_offset": current.map(Offset::get),
            "offset": offset,
            "lag": end - offset,
            "clamped": offset != wanted,
        }));
    }
    Ok(json!({ "items": items }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOffsets {
    items: Vec<NewOffset>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(in crate::api) async fn set_offsets(call: &Call) -> Outcome {
    let (name, new): (_, NewOffsets) = (call.name()?, call.body()?);
    let mut offsets = GroupOffsets::new();
    for item in new.items {
        if item.offset < 0 {
            return Err(ApiError::invalid("an offset cannot be negative"));
        }
        let place = (item.topic, PartitionId::new(item.partition));
        offsets.insert(place, Offset::new(item.offset));
    }
    match call.cluster.client.set_group_offsets(&name, &offsets).await {
        Ok(()) => Ok(json!({})),
        Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::NonEmptyGroup.name(),
            "the group has members; stop its consumers first",
        )),
        Err(error) => Err(error.into()),
    }
}
