//! The produce requests of version 2 of Confluent's REST Proxy: a list of records in one embedded format.

use std::fmt;

use axum::http::StatusCode;
use axum::response::Response;
use chronik_types::Timestamp;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::proxy::{self, Data, DataFormat, Draft, Drafts};
use super::schemas::{SchemaChoice, Selector};
use super::{Allowance, Call, RECORDS_MAX, Written, json_response};
use crate::error::ApiError;

/// The `error_code` of a record that may succeed in another request, and of one that will not.
const RETRIABLE: u16 = 2;
const NOT_RETRIABLE: u16 = 1;

#[derive(Deserialize)]
struct Request<'a> {
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
    #[serde(borrow, deserialize_with = "limited")]
    records: Vec<Record<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

/// Reads the records, and keeps only one more than the limit.
fn limited<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Record<'de>>, D::Error> {
    struct Records;
    impl<'de> Visitor<'de> for Records {
        type Value = Vec<Record<'de>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of records")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut records = Vec::new();
            while let Some(record) = items.next_element()? {
                if records.len() <= RECORDS_MAX {
                    records.push(record);
                }
            }
            Ok(records)
        }
    }
    deserializer.deserialize_seq(Records)
}

#[derive(Serialize)]
struct Offsets<'a> {
    offsets: Vec<PartitionOffset<'a>>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Serialize)]
struct PartitionOffset<'a> {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u16>,
    error: Option<&'a str>,
}

impl<'a> PartitionOffset<'a> {
    fn of(written: &'a Written) -> Self {
        let delivered = written.as_ref().ok();
        let error = written.as_ref().err();
        Self {
            partition: delivered.map(|delivered| delivered.partition.get()),
            offset: delivered.and_then(|delivered| Some(delivered.offset?.get())),
            error_code: error.map(|error| match error.status {
                StatusCode::SERVICE_UNAVAILABLE => RETRIABLE,
                _ => NOT_RETRIABLE,
            }),
            error: error.map(|error| &*error.message),
        }
    }
}

pub(super) async fn serve(
    mut call: Call<'_>,
    format: &str,
    partition: Option<i32>,
) -> Result<Response, ApiError> {
    let format = DataFormat::parse(format)?;
    let body = call.body.clone();
    let topic = call.topic.to_owned();
    let now = call.now;
    let parsed = call.compute(move || parse(&body, &topic, format, partition, now));
    let (drafts, schemas) = parsed.await?;
    let results = proxy::write(call, drafts).await?;
    let [key_schema_id, value_schema_id] =
        schemas.map(|schema| Some(results.encoders[schema?].version().id));
    let offsets = Offsets {
        offsets: results.written.iter().map(PartitionOffset::of).collect(),
        key_schema_id,
        value_schema_id,
    };
    let content_type = "application/vnd.kafka.v2+json";
    Ok(json_response(StatusCode::OK, content_type, &offsets))
}

/// Returns the records, and the positions of the schemas of their keys and values.
fn parse(
    body: &[u8],
    topic: &str,
    format: DataFormat,
    partition: Option<i32>,
    timestamp: Timestamp,
) -> Result<(Drafts, [Option<usize>; 2]), ApiError> {
    let request = serde_json::from_slice::<Request<'_>>(proxy::json_of(body));
    let request = request.map_err(|error| proxy::invalid_json(&error))?;
    let mut drafts = Drafts::default();
    let mut add_schema = |part, id, text| {
        let selector = match (format, id, text) {
            (DataFormat::Schema(_), Some(id), _) => Selector::Id(id),
            (DataFormat::Schema(format), None, Some(text)) => Selector::Text(format.name(), text),
            _ => return Ok(None),
        };
        let subject = format!("{topic}-{part}");
        drafts
            .add_schema(SchemaChoice { subject, selector })
            .map(Some)
    };
    let key_schema = add_schema("key", request.key_schema_id, request.key_schema)?;
    let value_schema = add_schema("value", request.value_schema_id, request.value_schema)?;
    let mut allowance = Allowance::of_body(body);
    for (number, record) in (1..).zip(request.records) {
        allowance.take_record(0)?;
        let data = |part: &str, json: Option<&RawValue>, schema| {
            let data = match (json, schema, format) {
                (None, ..) => Ok(Data::Null),
                (Some(json), Some(schema), _) => Ok(Data::Unencoded(json.get().to_owned(), schema)),
                (Some(_), None, DataFormat::Schema(_)) => {
                    Err(format!("needs {part}_schema or {part}_schema_id"))
                }
                (Some(json), None, _) => proxy::plain(format, json),
            };
            data.map_err(|cause| {
                ApiError::invalid(format!("the {part} of record {number} {cause}"))
            })
        };
        drafts.records.push(Draft {
            partition: partition.or(record.partition),
            timestamp,
            key: data("key", record.key, key_schema)?,
            value: data("value", record.value, value_schema)?,
            headers: Vec::new(),
        });
    }
    Ok((drafts, [key_schema, value_schema]))
}
