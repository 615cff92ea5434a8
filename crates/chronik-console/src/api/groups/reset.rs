//! Resets a group's offsets with two requests. The preview computes the new offsets, and the client sends them back to
//! be committed, so that exactly the previewed offsets take effect.

use axum::http::StatusCode;
use chronik_client::{GroupOffsets, ResetTarget};
use chronik_types::{ErrorCode, Offset, PartitionId, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::{Call, Outcome};
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reset {
    /// `None` selects every topic for which the group has a committed offset.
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

/// Computes the new offsets without committing them.
pub(in crate::api) async fn preview_reset(call: &Call) -> Outcome {
    let name = call.name()?;
    let reset: Reset = call.body()?;
    let target = match (reset.to, reset.value) {
        (Target::Earliest, _) => ResetTarget::Earliest,
        (Target::Latest, _) => ResetTarget::Latest,
        (Target::Time, Some(ms)) => ResetTarget::Time(Timestamp::from_millis(ms)),
        (Target::Offset, Some(offset)) => ResetTarget::Offset(offset),
        (Target::Shift, Some(count)) => ResetTarget::Shift(count),
        (_, None) => return Err(ApiError::invalid("this target needs a `value`")),
    };
    let only = reset.partition.map(PartitionId::new);
    let client = &call.cluster.client;
    let scope: Vec<_> = match reset.topic {
        Some(topic) => vec![(topic, only.map(|id| vec![id]))],
        None => {
            let group = client.describe_group(&name).await?;
            let committed = client.group_positions(&group).await?.offsets;
            let names = committed.into_keys().map(|(topic, _)| topic).collect();
            let topics = call.cluster.topics(&names).await?;
            topics.into_keys().map(|topic| (topic, None)).collect()
        }
    };
    let mut plan = client.plan_reset(&name, Some(&scope), target).await?;
    plan.offsets
        .retain(|(_, id), _| only.is_none_or(|only| only == *id));
    if plan.offsets.is_empty() {
        return Err(ApiError::invalid(match reset.to {
            Target::Shift => "no matching partition has a committed offset to shift",
            _ => "no partition matches; name a topic and one of its partitions",
        }));
    }
    let items = plan.offsets.iter().map(|((topic, partition), planned)| {
        json!({
            "topic": topic,
            "partition": partition.get(),
            "committed_offset": planned.committed.map(Offset::get),
            "offset": planned.offset.get(),
            "lag": planned.lag,
            "clamped": planned.offset.get() != planned.requested,
        })
    });
    Ok(json!({ "items": items.collect::<Value>() }))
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
    let name = call.name()?;
    let new: NewOffsets = call.body()?;
    let mut offsets = GroupOffsets::new();
    for item in new.items {
        if item.offset < 0 {
            return Err(ApiError::invalid("an offset cannot be negative"));
        }
        let partition_key = (item.topic, PartitionId::new(item.partition));
        offsets.insert(partition_key, Offset::new(item.offset));
    }
    match call.cluster.client.set_group_offsets(&name, &offsets).await {
        Ok(()) => Ok(json!({})),
        Err(error)
            if matches!(
                error.code(),
                Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup)
            ) =>
        {
            Err(ApiError::new(
                StatusCode::CONFLICT,
                ErrorCode::NonEmptyGroup.name(),
                "the group has members; stop its consumers first",
            ))
        }
        Err(error) => Err(error.into()),
    }
}
