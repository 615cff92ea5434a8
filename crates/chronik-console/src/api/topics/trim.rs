//! Deletes a topic's oldest records in two steps: a preview, and then the deletion up to exactly the previewed offsets.

use chronik_client::{ClientError, IfMissing, TrimTarget};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_deletions::Undo;
use chronik_types::{Offset, PartitionId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::api::{Call, Outcome, backup, respond};
use crate::cluster::describe_error;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Limit {
    Offset,
    Time,
    End,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PreviewRequest {
    before: Limit,
    value: Option<i64>,
    partition: Option<i32>,
}

#[derive(Serialize)]
struct Preview {
    topic_id: Option<String>,
    items: Vec<PreviewItem>,
    text: Option<String>,
    undo: Undo,
}

#[derive(Serialize)]
struct PreviewItem {
    partition: i32,
    start_offset: i64,
    offset: i64,
    end_offset: i64,
}

pub(in crate::api) async fn preview_trim(call: &Call) -> Outcome {
    let request: PreviewRequest = call.body()?;
    let name = &call.topic;
    let client = &call.cluster.client;
    let target = match (request.before, request.value) {
        (Limit::Offset, Some(offset @ 0..)) => TrimTarget::Offset(Offset::new(offset)),
        (Limit::Time, Some(millis @ 0..)) => TrimTarget::Time(Timestamp::from_millis(millis)),
        (Limit::End, None) => TrimTarget::End,
        _ => {
            let text = "`value` must be at least 0 for an offset or a time, and absent for the end";
            return Err(ApiError::invalid(text));
        }
    };
    let topic = client.topic(name, IfMissing::Fail).await?;
    let ids: Vec<_> = match request.partition.map(PartitionId::new) {
        Some(partition) if topic.partitions.contains_key(&partition) => vec![partition],
        Some(partition) => {
            let count = topic.partitions.len();
            let topic = name.clone();
            return Err(ClientError::UnknownPartition {
                topic,
                partition,
                count,
            }
            .into());
        }
        None => topic.partitions.keys().copied().collect(),
    };
    check_cleanup_policy(call).await?;
    let plan = client.plan_trim(name, &ids, target).await?;
    if let TrimTarget::Offset(offset) = target
        && let Some(short) = plan.iter().find(|trim| offset > trim.end)
    {
        return Err(ApiError::invalid(format!(
            "offset {offset} is beyond the end of partition {}, which is {}",
            short.partition, short.end
        )));
    }
    let items = plan.iter().map(|trim| PreviewItem {
        partition: trim.partition.get(),
        start_offset: trim.from.get(),
        offset: trim.to.get(),
        end_offset: trim.end.get(),
    });
    let mut text =
        chronik_deletions::describe_trim(name, &plan, target, call.clock.wall().as_millis());
    if let Some(text) = &mut text {
        for warning in chronik_deletions::lagging_tables(client, std::slice::from_ref(name)).await {
            *text += &format!("; {warning}");
        }
    }
    respond(Preview {
        text,
        undo: Undo::of_records(client).await,
        topic_id: topic.id.map(|id| id.to_string()),
        items: items.collect(),
    })
}

/// Checks the cleanup policy in advance, because DeleteRecords would refuse the topic without giving a reason.
async fn check_cleanup_policy(call: &Call) -> Result<(), ApiError> {
    let name = &call.topic;
    if !call
        .user
        .may(AclOperation::DescribeConfigs, Resource::topic(name))
    {
        return Ok(());
    }
    let obstacle = chronik_deletions::trim_rejection_reason(&call.cluster.client, name).await?;
    obstacle.map_or(Ok(()), |text| Err(ApiError::invalid(text)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TrimRequest {
    /// The topic id that the preview returned. The request fails if the id differs, so that a topic recreated since the
    /// preview is not trimmed.
    topic_id: Option<String>,
    items: Vec<NewStart>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct NewStart {
    partition: i32,
    offset: i64,
}

#[derive(Serialize)]
struct Trimmed {
    items: Vec<NewStart>,
    backup_warning: Option<String>,
}

pub(in crate::api) async fn trim(call: &Call) -> Outcome {
    let request: TrimRequest = call.body()?;
    let name = &call.topic;
    let client = &call.cluster.client;
    // Negative offsets are refused, because DeleteRecords treats -1 as "delete all records".
    if request.items.iter().any(|item| item.offset < 0) {
        return Err(ApiError::invalid("an offset must be at least 0"));
    }
    let id = client.topic(name, IfMissing::Fail).await?.id;
    if request.topic_id.is_some() && request.topic_id != id.map(|id| id.to_string()) {
        let text = "the topic was deleted and created again since the preview; nothing was deleted";
        return Err(ApiError::invalid(text));
    }
    let upload = backup::upload_before_deletion(call).await;
    let offsets = request
        .items
        .iter()
        .map(|item| (PartitionId::new(item.partition), Offset::new(item.offset)));
    let offsets: Vec<_> = offsets.collect();
    let starts = client.trim(name, &offsets).await.map_err(|failed| {
        let message = failed.describe(name, &describe_error(&failed.error));
        ApiError {
            message,
            ..failed.error.into()
        }
    })?;
    let items = starts.iter().map(|(partition, start)| NewStart {
        partition: partition.get(),
        offset: start.get(),
    });
    respond(Trimmed {
        items: items.collect(),
        backup_warning: upload.and_then(Result::err),
    })
}
