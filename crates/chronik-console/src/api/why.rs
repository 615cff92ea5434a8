//! Diagnostics that only the nodes have: lagging followers, open transactions, denials, clients and events.

use std::collections::BTreeMap;

use chronik_types::NodeId;
use serde_json::{Value, json};

use super::{Call, Outcome};
use crate::cluster::Unavailable;
use crate::node::Report;

/// The maximum number of transactions in a response. The oldest are listed first.
const TRANSACTIONS_MAX: usize = 1000;

pub(super) async fn replicas(call: &Call) -> Outcome {
    gather(call, Report::Followers).await
}

pub(super) async fn denials(call: &Call) -> Outcome {
    gather(call, Report::Denials).await
}

pub(super) async fn clients(call: &Call) -> Outcome {
    gather(call, Report::Clients).await
}

pub(super) async fn client_usage(call: &Call) -> Outcome {
    let topic = call.parameter("topic");
    super::respond(
        call.cluster
            .client
            .client_list(topic.as_ref().map(std::slice::from_ref))
            .await,
    )
}

pub(super) async fn events(call: &Call) -> Outcome {
    if call.cluster.operations().await?.is_empty() {
        return Err(crate::error::ApiError::cluster_denied());
    }
    let hours = call.number::<u32>("hours")?.unwrap_or(12);
    super::respond(
        call.cluster
            .client
            .event_list(call.clock.wall().as_millis() - i64::from(hours) * 3_600_000)
            .await,
    )
}

pub(super) async fn transactions(call: &Call) -> Outcome {
    let topic = call.parameter("topic");
    let client = &call.cluster.client;
    let mut found = Box::pin(client.open_transactions(topic.as_deref())).await?;
    found.open.sort_by_key(|open| open.started);
    let items = found.open.iter().take(TRANSACTIONS_MAX).map(|open| {
        json!({
            "topic": open.topic,
            "partition": open.partition.get(),
            "start_offset": open.start_offset.get(),
            "holds_last_stable_offset": open.holds_last_stable_offset,
            "transactional_id": open.transactional_id,
            "producer_id": open.producer.identity.id.get(),
            "producer_epoch": open.producer.identity.epoch.get(),
            "started_ms": open.started.map(|at| at.as_millis()),
            "hanging": open.hanging.map(|reason| reason.to_string()),
        })
    });
    Ok(json!({
        "items": items.collect::<Value>(),
        "left_out": found.open.len().saturating_sub(TRANSACTIONS_MAX),
        "unchecked_partitions": found.unchecked.len(),
        "unchecked_reason": found.unchecked_reason,
    }))
}

async fn gather(call: &Call, report: Report) -> Outcome {
    let mut unavailable = Unavailable::default();
    let reports = call.cluster.reports(report, &mut unavailable).await?;
    Ok(merge(reports, &unavailable))
}

/// Merges the items of all nodes' reports, and adds the node id to each item.
pub(super) fn merge(reports: BTreeMap<NodeId, Value>, unavailable: &Unavailable) -> Value {
    let mut items = Vec::new();
    let mut left_out = 0_u64;
    for (node, mut report) in reports {
        left_out = left_out.saturating_add(report["left_out"].as_u64().unwrap_or(0));
        let listed = report.get_mut("items").and_then(Value::as_array_mut);
        for mut item in listed.map(std::mem::take).unwrap_or_default() {
            if let Some(fields) = item.as_object_mut() {
                fields.insert("node".to_owned(), node.get().into());
                items.push(item);
            }
        }
    }
    json!({ "items": items, "left_out": left_out, "unavailable": unavailable.json() })
}
