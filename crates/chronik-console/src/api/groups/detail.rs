//! One group: its members, its lag in records and in time, its events, and why it lags.

use axum::http::StatusCode;
use chronik_client::{ShareDelivery, lag};
use chronik_findings::Finding;
use chronik_types::{ErrorCode, NodeId, Offset};
use serde_json::{Value, json};

use super::{keep_existing, log_bounds, share, topic_names};
use crate::api::{Call, Outcome};
use crate::cluster::Unavailable;
use crate::error::ApiError;

pub(in crate::api) async fn describe(call: &Call) -> Outcome {
    let name = call.name()?;
    let cluster = &call.cluster;
    let group = cluster.client.describe_group(&name).await?;
    if group.state == "Dead" {
        let code = ErrorCode::GroupIdNotFound;
        let text = format!("group {name} does not exist");
        return Err(ApiError::new(StatusCode::NOT_FOUND, code.name(), text));
    }
    let positions = cluster.client.group_positions(&group).await?;
    let mut read = lag::partitions(&positions, &group.members);
    let names = topic_names(read.iter());
    let topics = cluster.topics(&names).await?;
    let mut unavailable = Unavailable::default();
    let bounds = log_bounds(call, &topics, &mut unavailable).await;
    keep_existing(&mut read, &bounds);
    let insight = Box::pin(cluster.client.group_insight(&group, &read)).await;
    let partitions = read.iter().map(|row| {
        json!({
            "topic": row.partition_key.0,
            "partition": row.partition_key.1.get(),
            "committed_offset": row.committed.map(Offset::get),
            "log_start_offset": row.bounds.and_then(|log| log.start).map(Offset::get),
            "high_watermark": row.end().map(Offset::get),
            "lag": row.unread(),
            "lag_ms": insight.lag_ms(row),
            "lost": insight.lost(row),
            "failed_jobs": row.jobs.failed,
            "retrying_jobs": row.jobs.retrying,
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
    let delivery = if group.is_share_group() {
        cluster.client.share_delivery(&name, false).await
    } else {
        None
    };
    let of_delivery = delivery
        .as_ref()
        .and_then(ShareDelivery::finding)
        .map(|finding| Finding {
            cause: format!("The {}.", finding.cause),
            ..finding
        });
    let findings: Vec<_> = insight.findings.iter().chain(&of_delivery).collect();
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
