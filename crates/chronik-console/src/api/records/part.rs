//! The key or value of a record to produce: bytes, or JSON that a subject's schema encodes.

use bytes::Bytes;
use chronik_io::task::blocking;
use chronik_registry_client::Encoder;
use serde::Deserialize;

use super::content::Payload;
use crate::api::Call;
use crate::error::ApiError;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Part {
    Text(String),
    Base64(String),
    Schema(WithSchema),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WithSchema {
    subject: String,
    version: Option<i32>,
    message: Option<String>,
    /// The JSON is passed as a string, because a browser would round its numbers.
    json: String,
}

/// Converts a key or value to bytes. `name` is `key` or `value`, for error messages.
pub(super) async fn encode(
    call: &Call,
    name: &str,
    part: Option<Part>,
) -> Result<Option<Bytes>, ApiError> {
    let given = match part {
        None => return Ok(None),
        Some(Part::Text(text)) => return Payload::Text(text).into_bytes().map(Some),
        Some(Part::Base64(text)) => return Payload::Base64(text).into_bytes().map(Some),
        Some(Part::Schema(given)) => given,
    };
    let registry = call.registry()?;
    let encoder = Encoder::new(
        &registry,
        &given.subject,
        given.version,
        given.message.as_deref(),
    );
    let encoder = Box::pin(encoder).await?;
    let bytes = blocking(move || encoder.encode(&given.json))
        .await
        .map_err(|cause| ApiError::mismatch(name, &cause))?;
    Ok(Some(bytes.into()))
}
