//! What versions 2 and 3 of Confluent's REST Proxy share: the formats of keys and values, and the errors.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_client::ProducerRecord;
use chronik_client::partitioners::Partitioner;
use chronik_io::text::BOM;
use chronik_protocol::RecordHeader;
use chronik_registry_client::{Encoder, Format};
use chronik_types::Timestamp;
use serde::Serialize;
use serde_json::value::RawValue;

use super::schemas::SchemaChoice;
use super::{Allowance, Call, NewRecord, Written, json_response};
use crate::error::ApiError;

/// The most different schemas in one request.
const SCHEMAS_MAX: usize = 16;

/// How the JSON of a key or value becomes its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DataFormat {
    Binary,
    Json,
    Text,
    Schema(Format),
}

impl DataFormat {
    const NAMED: [(&str, Self); 6] = [
        ("BINARY", Self::Binary),
        ("JSON", Self::Json),
        ("STRING", Self::Text),
        ("AVRO", Self::Schema(Format::Avro)),
        ("JSONSCHEMA", Self::Schema(Format::Json)),
        ("PROTOBUF", Self::Schema(Format::Protobuf)),
    ];

    pub(super) fn parse(name: &str) -> Result<Self, ApiError> {
        let mut all = Self::NAMED.into_iter();
        let found = all.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, format)| format).ok_or_else(|| {
            let known = Self::NAMED.map(|(known, _)| known).join(", ");
            ApiError::invalid(format!("the format must be one of {known}"))
        })
    }

    pub(super) fn name(self) -> &'static str {
        let found = Self::NAMED.into_iter().find(|(_, format)| *format == self);
        found.expect("every format has a name").0
    }
}

/// A key or value as given in the request.
pub(super) enum Data {
    Null,
    Bytes(Bytes),
    /// JSON text, and the position of its schema in [`Drafts::schemas`].
    Unencoded(String, usize),
}

/// A record whose key and value may still need their schemas.
pub(super) struct Draft {
    pub(super) partition: Option<i32>,
    pub(super) timestamp: Timestamp,
    pub(super) key: Data,
    pub(super) value: Data,
    pub(super) headers: Vec<RecordHeader>,
}

/// The records of a request.
#[derive(Default)]
pub(super) struct Drafts {
    pub(super) records: Vec<Draft>,
    pub(super) schemas: Vec<SchemaChoice>,
}

impl Drafts {
    /// Adds a schema unless the request has named it before, and returns its position.
    pub(super) fn add_schema(&mut self, choice: SchemaChoice) -> Result<usize, ApiError> {
        if let Some(position) = self.schemas.iter().position(|known| *known == choice) {
            return Ok(position);
        }
        if self.schemas.len() == SCHEMAS_MAX {
            let text = format!("a request may name at most {SCHEMAS_MAX} schemas");
            return Err(ApiError::invalid(text));
        }
        self.schemas.push(choice);
        Ok(self.schemas.len() - 1)
    }
}

/// The results of a request's records, and what the responses report about them.
pub(super) struct Results {
    pub(super) written: Vec<Written>,
    /// The sizes of each record's key and value.
    pub(super) sizes: Vec<[Option<usize>; 2]>,
    /// The encoder for each of [`Drafts::schemas`].
    pub(super) encoders: Vec<Arc<Encoder>>,
}

/// Converts the JSON of a key or value that has no schema.
pub(super) fn plain(format: DataFormat, json: &RawValue) -> Result<Data, String> {
    let text = || serde_json::from_str::<String>(json.get()).map_err(|_| "must be a string");
    Ok(Data::Bytes(match format {
        DataFormat::Binary => base64(&text()?)?,
        DataFormat::Text => text()?.into(),
        DataFormat::Json | DataFormat::Schema(_) => compact(json.get())?.into(),
    }))
}

pub(super) fn base64(text: &str) -> Result<Bytes, String> {
    let decoded = STANDARD.decode(text);
    Ok(decoded
        .map_err(|error| format!("is not base64: {error}"))?
        .into())
}

/// Removes the white space and the unnecessary escapes of valid JSON, as the REST Proxy does. Equal keys then have
/// equal bytes, whichever library wrote them. Numbers and the order of members stay as they are.
fn compact(json: &str) -> Result<String, String> {
    let mut compacted = String::with_capacity(json.len());
    let mut rest = json;
    loop {
        let (outside, from_quote) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        compacted.extend(outside.split_ascii_whitespace());
        let mut strings = serde_json::Deserializer::from_str(from_quote).into_iter::<String>();
        let Some(string) = strings.next() else {
            return Ok(compacted);
        };
        let string = string.map_err(|error| format!("has an invalid string: {error}"))?;
        compacted += &serde_json::Value::String(string).to_string();
        rest = &from_quote[strings.byte_offset()..];
    }
}

/// The body without a byte order mark.
pub(super) fn json_of(body: &[u8]) -> &[u8] {
    body.strip_prefix(BOM).unwrap_or(body)
}

pub(super) fn invalid_json(error: &serde_json::Error) -> ApiError {
    ApiError::invalid(format!("invalid request body: {error}"))
}

/// Encodes the records and writes them. Fails as a whole if none was written, so that a client that checks only the
/// status notices.
pub(super) async fn write(mut call: Call<'_>, drafts: Drafts) -> Result<Results, ApiError> {
    let schemas = &call.produce.schemas;
    let mut encoders = Vec::new();
    for choice in &drafts.schemas {
        encoders.push(schemas.require(&call.user, choice).await?);
    }
    let used = encoders.clone();
    let allowance = Allowance::of_body(&call.body);
    let encoded = call
        .compute(move || encode(drafts.records, &used, allowance))
        .await;
    let records = encoded.inspect_err(|_| {
        for choice in &drafts.schemas {
            schemas.expire(&*call.user, choice);
        }
    })?;
    let sizes = records.iter().map(|NewRecord { record, .. }| {
        [&record.key, &record.value].map(|bytes| bytes.as_ref().map(Bytes::len))
    });
    let sizes = sizes.collect();
    // The REST Proxy is a Java producer, so its keys stay in their partitions.
    let written = call.write(records, Some(Partitioner::Java)).await?;
    match written.first() {
        Some(Err(error)) if written.iter().all(Result::is_err) => Err(error.clone()),
        _ => Ok(Results {
            written,
            sizes,
            encoders,
        }),
    }
}

fn encode(
    drafts: Vec<Draft>,
    encoders: &[Arc<Encoder>],
    mut allowance: Allowance,
) -> Result<Vec<NewRecord>, ApiError> {
    let numbered = (1..).zip(drafts).map(|(number, draft): (usize, Draft)| {
        let bytes = |part, data| match data {
            Data::Null => Ok(None),
            Data::Bytes(bytes) => Ok(Some(bytes)),
            Data::Unencoded(json, schema) => match encoders[schema].encode(&json) {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(cause) => Err(ApiError::mismatch(
                    &format!("{part} of record {number}"),
                    &cause,
                )),
            },
        };
        let record = ProducerRecord {
            timestamp: draft.timestamp,
            key: bytes("key", draft.key)?,
            value: bytes("value", draft.value)?,
            headers: draft.headers,
        };
        allowance.take_bytes(&record)?;
        Ok(NewRecord {
            partition: draft.partition,
            record,
        })
    });
    numbered.collect()
}

#[derive(Serialize)]
pub(super) struct Failure<'a> {
    pub(super) error_code: u16,
    pub(super) message: &'a str,
}

impl<'a> Failure<'a> {
    pub(super) fn of(error: &'a ApiError) -> Self {
        let error_code = match error.status {
            StatusCode::UNAUTHORIZED => 40101,
            StatusCode::FORBIDDEN => 40301,
            StatusCode::NOT_FOUND => 40401,
            StatusCode::SERVICE_UNAVAILABLE => 50003,
            status => status.as_u16(),
        };
        Self {
            error_code,
            message: &error.message,
        }
    }
}

pub(super) fn refusal(error: &ApiError) -> Response {
    json_response(error.status, "application/json", &Failure::of(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_loses_its_white_space_and_needless_escapes_but_keeps_its_numbers_and_order() {
        let json = "{ \"z\" : \"caf\\u00e9 \\\"x\\\"\",\r\n \"a\": [1.10, 12345678901234567890123, null] }";
        let compacted = r#"{"z":"café \"x\"","a":[1.10,12345678901234567890123,null]}"#;
        assert_eq!(compact(json).unwrap(), compacted);
        assert!(compact(r#""\ud800""#).is_err());
    }
}
