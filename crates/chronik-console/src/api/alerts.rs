//! The findings with the state of their alerts, and the mutes and the test of `chronik alerts`.

use chronik_controller::acl::{AclOperation, Resource};
use chronik_findings::ledger::{MUTE_MS_MAX, is_mutable};
use chronik_findings::report::{Change, Delivery};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Call, Outcome, overview};
use crate::cluster::Unavailable;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewMute {
    code: String,
    subject: Option<String>,
    duration_ms: i64,
}

pub(super) async fn list(call: &Call) -> Outcome {
    let status = Box::pin(overview::status(call)).await?;
    let reported = &status.overview.reported;
    let items = status
        .health
        .findings
        .iter()
        .map(|finding| json!({ "finding": finding, "alert": reported.alert_state(finding) }));
    let nodes = |wanted| {
        reported
            .has_url
            .iter()
            .filter(move |(_, has_url)| **has_url == wanted)
            .map(|(node, _)| node.get())
    };
    Ok(json!({
        "items": items.collect::<Value>(),
        "mutes": reported.mutes,
        "nodes_with_url": nodes(true).collect::<Value>(),
        "nodes_without_url": nodes(false).collect::<Value>(),
        "unavailable": reported.unavailable.json(),
    }))
}

pub(super) async fn test(call: &Call) -> Outcome {
    change(call, &Change::Test).await
}

pub(super) async fn mute(call: &Call) -> Outcome {
    let NewMute {
        code,
        subject,
        duration_ms,
    } = call.body()?;
    if !is_mutable(&code) {
        return Err(ApiError::invalid(format!("no finding has the code {code}")));
    }
    if !(0..=MUTE_MS_MAX).contains(&duration_ms) {
        return Err(ApiError::invalid("a mute lasts for at most 90 days"));
    }
    change(
        call,
        &Change::Mute {
            code,
            subject,
            duration_ms,
        },
    )
    .await
}

/// Sends a change to every node, and returns their deliveries. Fails if no node accepts it.
async fn change(call: &Call, change: &Change) -> Outcome {
    if !call.user.may(AclOperation::Alter, Resource::CLUSTER) {
        return Err(ApiError::cluster_denied());
    }
    let mut unavailable = Unavailable::default();
    let results = Box::pin(call.cluster.client.alter_alerts(change, &mut unavailable)).await;
    if let Some((_, reason)) = unavailable.reasons().next().filter(|_| results.is_empty()) {
        return Err(ApiError::unavailable(reason));
    }
    let items = results.iter().flat_map(|(node, deliveries)| {
        let node = node.get();
        deliveries.iter().map(move |Delivery { setting, error }| {
 json!({ "node": node, "setting": setting, "error": error })
 })
    });
    Ok(json!({ "items": items.collect::<Value>(), "unavailable": unavailable.json() }))
}
