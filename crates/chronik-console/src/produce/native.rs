//! Chronik's own produce request: the body is one value, or JSON lines as `chronik produce --json` reads them.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use chronik_client::ProducerRecord;
use chronik_client::partitioners::Partitioner;
use chronik_io::text;
use chronik_protocol::RecordHeader;
use chronik_records::json_line::{self, Encode, Encoders};
use chronik_registry_client::Encoder;
use chronik_types::Timestamp;
use serde::Serialize;

use super::schemas::SchemaChoice;
use super::target::BodyFormat;
use super::{Allowance, Call, NewRecord, Written, json_response};
use crate::error::ApiError;

const JSON: &str = "application/json";

/// The query parameters.
#[derive(Default)]
pub(super) struct Query {
    key: Option<String>,
    partition: Option<i32>,
    headers: Vec<RecordHeader>,
    partitioner: Option<Partitioner>,
}

impl Query {
    pub(super) fn parse(text: &str, format: BodyFormat) -> Result<Self, ApiError> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            let invalid = |rule: &str| ApiError::invalid(format!("the parameter `{name}` {rule}"));
            // The decoder replaces invalid bytes, which would change a key.
            if value.contains(char::REPLACEMENT_CHARACTER) {
                return Err(invalid("is not UTF-8; send bytes as base64 in JSON lines"));
            }
            match &*name {
                "partitioner" => {
                    let named = Partitioner::named(&value);
                    let rule = "must be java, librdkafka or sarama";
                    query.partitioner = Some(named.ok_or_else(|| invalid(rule))?);
                }
                "key" | "partition" | "header" if format == BodyFormat::JsonLines => {
                    return Err(invalid("is for a single record; put it into each line"));
                }
                "key" => query.key = Some(value.to_string()),
                "partition" => {
                    query.partition = Some(value.parse().map_err(|_| invalid("must be a number"))?);
                }
                "header" => {
                    let pair = value.split_once('=');
                    let (key, value) = pair.ok_or_else(|| invalid("must be NAME=VALUE"))?;
                    query.headers.push(RecordHeader {
                        key: key.to_owned().into(),
                        value: Some(value.to_owned().into()),
                    });
                }
                _ => {
                    return Err(invalid(
                        "is unknown; use key, partition, header or partitioner",
                    ));
                }
            }
        }
        Ok(query)
    }
}

/// The result of one record, or the error of a request.
#[derive(Serialize)]
#[serde(untagged)]
enum Outcome<'a> {
    Written { partition: i32, offset: Option<i64> },
    Failed { error: &'a str, message: &'a str },
}

#[derive(Serialize)]
struct Batch<'a> {
    /// The first failure.
    #[serde(flatten)]
    failure: Option<Outcome<'a>>,
    records: Vec<Outcome<'a>>,
}

impl<'a> Outcome<'a> {
    fn of(written: &'a Written) -> Self {
        match written {
            Ok(delivered) => Self::Written {
                partition: delivered.partition.get(),
                offset: delivered.offset.map(|offset| offset.get()),
            },
            Err(error) => Self::failed(error),
        }
    }

    fn failed(error: &'a ApiError) -> Self {
        Self::Failed {
            error: error.code,
            message: &error.message,
        }
    }
}

pub(super) fn refusal(error: &ApiError) -> Response {
    json_response(error.status, JSON, &Outcome::failed(error))
}

pub(super) async fn serve(
    mut call: Call<'_>,
    format: BodyFormat,
    query: Query,
) -> Result<Response, ApiError> {
    let is_batch = format == BodyFormat::JsonLines;
    let schemas = &call.produce.schemas;
    let choices = [
        (is_batch || query.key.is_some(), "key"),
        (format != BodyFormat::Bytes, "value"),
    ]
    .map(|(is_encoded, part)| is_encoded.then(|| SchemaChoice::latest(call.topic, part)));
    let mut encoders = [None, None];
    for (encoder, choice) in encoders.iter_mut().zip(&choices) {
        if let Some(choice) = choice {
            *encoder = schemas.find(&call.user, choice).await?;
        }
    }
    let partitioner = query.partitioner;
    let body = call.body.clone();
    let now = call.now;
    let parsed = call.compute(move || {
        let [key, value] = encoders.map(|encoder| encoder.map(as_function));
        let encoders = Encoders {
            key: key.as_deref(),
            value: value.as_deref(),
        };
        if is_batch {
            lines(&body, now, encoders)
        } else {
            Ok(vec![single(body, query, now, encoders)?])
        }
    });
    let records = parsed.await.inspect_err(|_| {
        // The records may be meant for a version that was registered a moment ago.
        for choice in choices.iter().flatten() {
            schemas.expire(&*call.user, choice);
        }
    })?;
    let written = call.write(records, partitioner).await?;
    let failure = written.iter().find_map(|written| written.as_ref().err());
    let status = failure.map_or(StatusCode::OK, |error| error.status);
    Ok(match &written[..] {
        [only] if !is_batch => json_response(status, JSON, &Outcome::of(only)),
        all => {
            let batch = Batch {
                failure: failure.map(Outcome::failed),
                records: all.iter().map(Outcome::of).collect(),
            };
            json_response(status, JSON, &batch)
        }
    })
}

fn as_function(encoder: Arc<Encoder>) -> Box<Encode<'static>> {
    Box::new(move |json: &str| encoder.encode(json))
}

fn single(
    body: Bytes,
    query: Query,
    timestamp: Timestamp,
    encoders: Encoders<'_>,
) -> Result<NewRecord, ApiError> {
    let key = match (query.key, encoders.key) {
        (Some(key), Some(encode)) => {
            let encoded = json_line::encode_key(encode, &key);
            Some(
                encoded
                    .map_err(|cause| ApiError::mismatch("key", &cause))?
                    .into(),
            )
        }
        (key, _) => key.map(Bytes::from),
    };
    let value = match encoders.value {
        Some(encode) => {
            let json = text::decode(&body).map_err(|error| error.to_string());
            let encoded = json.and_then(|json| encode(&json));
            encoded
                .map_err(|cause| ApiError::mismatch("value", &cause))?
                .into()
        }
        None => body,
    };
    Ok(NewRecord {
        partition: query.partition,
        record: ProducerRecord {
            timestamp,
            key,
            value: Some(value),
            headers: query.headers,
        },
    })
}

fn lines(body: &[u8], now: Timestamp, encoders: Encoders<'_>) -> Result<Vec<NewRecord>, ApiError> {
    let body = text::decode(body).map_err(|error| ApiError::invalid(error.to_string()))?;
    let mut records = Vec::new();
    let mut allowance = Allowance::of_body(body.as_bytes());
    for (number, line) in (1..).zip(body.lines()) {
        if line.trim().is_empty() {
            continue;
        }
        let invalid = |cause: &str| ApiError::invalid(format!("line {number}: {cause}"));
        let given = json_line::read_with(line.as_bytes(), now.as_millis(), encoders);
        let given = given.map_err(|cause| invalid(&cause))?;
        if given.is_uncommitted {
            return Err(invalid("the record's transaction was not committed"));
        }
        allowance.take_record(given.headers.len())?;
        let record = ProducerRecord {
            timestamp: given.timestamp.map_or(now, Timestamp::from_millis),
            key: given.key,
            value: given.value,
            headers: given.headers,
        };
        allowance.take_bytes(&record)?;
        // The partition of a consumed record is that of another topic.
        let partition = given.partition.filter(|_| !given.is_consumed);
        records.push(NewRecord { partition, record });
    }
    Ok(records)
}
