//! Lists and undoes the changes in the trash.

use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::{Call, Outcome};
use crate::error::ApiError;

pub(super) async fn list(call: &Call) -> Outcome {
    let trash = call.cluster.client.trash().await?;
    let items = trash.entries.iter().map(|entry| {
        json!({
            "id": entry.id,
            "kind": entry.kind,
            "name": entry.name,
            "change": entry.change,
            "user": entry.user,
            "at_ms": entry.at_ms,
            "expires_ms": entry.expires_ms,
            "is_name_in_use": entry.is_name_in_use,
            "warning": entry.warning,
            "merge": entry.merge,
        })
    });
    Ok(
        json!({ "kept_ms": trash.kept_ms, "obstacle": trash.obstacle, "items": Vec::from_iter(items) }),
    )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Chosen {
    id: String,
}

pub(super) async fn undo(call: &Call) -> Outcome {
    let Chosen { id } = call.body()?;
    let client = &call.cluster.client;
    let entries = client.trash().await?.entries;
    let entry = entries.iter().find(|entry| entry.id == id).ok_or_else(|| {
        let text = "the trash has no such change that this user may undo";
        ApiError::new(StatusCode::NOT_FOUND, "NO_SUCH_CHANGE", text)
    })?;
    client.undo(entry).await?;
    Ok(json!({}))
}
