//! The metrics that clients push (KIP-714): the list of client instances, and the latest metrics of one instance.

mod otlp;
mod points;

use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_types::{ErrorCode, NodeId, Uuid};
use serde_json::{Value, json};

use self::points::Points;
use super::{Call, Outcome, why};
use crate::cluster::Unavailable;
use crate::error::ApiError;
use crate::node::{NodeRequest, Report};

pub(super) async fn list(call: &Call) -> Outcome {
    let cluster = &call.cluster;
    let mut unavailable = Unavailable::default();
    let reports = cluster.reports(Report::ClientInstances, &mut unavailable);
    let reports = reports.await?;
    let count = |key: &str| reports.values().filter_map(|r| r[key].as_u64()).max();
    let counts = ["subscriptions", "invalid_subscriptions"].map(|key| (key, count(key)));
    let mut list = why::merge(reports, &unavailable);
    for (key, count) in counts {
        list[key] = count.into();
    }
    Ok(list)
}

/// Returns the latest metrics of one client instance. The request must name the node, because each node tracks
/// instances separately, and the same instance id can belong to a different client on each node.
pub(super) async fn describe(call: &Call) -> Outcome {
    let id: Uuid = call
        .name()?
        .parse()
        .map_err(|_| ApiError::invalid("`name` is not a client instance id"))?;
    let node = call.parameter("node").and_then(|text| text.parse().ok());
    let node: i32 = node.ok_or_else(|| ApiError::invalid("`node` is not a node id"))?;
    let request = NodeRequest::Report(Report::ClientMetrics(id));
    let failed = |why: String| ApiError::unavailable(format!("node {node} did not respond: {why}"));
    let response = call.user.send(NodeId::new(node), request).await;
    let mut report: Value =
        serde_json::from_slice(&response.map_err(|error| failed(error.to_string()))?)
            .map_err(|error| failed(error.to_string()))?;
    if report.is_null() {
        return Err(ApiError::cluster_denied());
    }
    let Some(Value::Object(mut instance)) = report.pointer_mut("/items/0").map(Value::take) else {
        let code = ErrorCode::ResourceNotFound.name();
        let text = format!("node {node} has no client instance {id}; it may have expired");
        return Err(ApiError::new(StatusCode::NOT_FOUND, code, text));
    };
    let payload = instance.remove("payload").unwrap_or_default();
    instance.insert("node".to_owned(), node.into());
    let decoded = chronik_io::task::blocking(move || decode(&payload)).await;
    let error = decoded.as_ref().err().copied();
    let points = decoded.unwrap_or_default();
    Ok(json!({
        "instance": instance,
        "items": points.items,
        "left_out": points.left_out,
        "error": error,
    }))
}

fn decode(payload: &Value) -> Result<Points, &'static str> {
    let text = payload
        .as_str()
        .ok_or("the metrics are too large to show")?;
    let bytes = STANDARD.decode(text).map(Bytes::from).ok();
    let points = bytes.and_then(|bytes| Points::decode(bytes).ok());
    points.ok_or("the metrics are not valid OpenTelemetry data")
}
