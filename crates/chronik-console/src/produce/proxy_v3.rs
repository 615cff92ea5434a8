//! The produce requests of version 3 of Confluent's REST Proxy: JSON objects in a row, each of them one record.
//!
//! Out of scope: a stream that stays open. The records are written once the body has ended.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chronik_protocol::RecordHeader;
use chronik_records::time::{parse_time, rfc3339};
use chronik_types::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::proxy::{self, Data, DataFormat, Draft, Drafts, Failure, Results};
use super::schemas::{SchemaChoice, Selector};
use super::{Allowance, Call, json_response};
use crate::cluster::Cluster;
use crate::error::ApiError;
use crate::node::User;

const JSON: &str = "application/json";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    partition_id: Option<i32>,
    headers: Option<Vec<Header>>,
    #[serde(borrow, default)]
    key: Option<Part<'a>>,
    #[serde(borrow, default)]
    value: Option<Part<'a>>,
    timestamp: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    name: String,
    /// Base64.
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Part<'a> {
    #[serde(rename = "type")]
    format: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
    #[serde(borrow, default)]
    data: Option<&'a RawValue>,
}

/// How a key or value was converted.
#[derive(Clone, Copy)]
enum Conversion {
    Plain(DataFormat),
    /// The position of the schema in [`Drafts::schemas`].
    Schema(usize),
}

/// What the response repeats of a record.
struct Described {
    timestamp: Timestamp,
    /// The conversions of the key and the value.
    conversions: [Option<Conversion>; 2],
}

#[derive(Serialize)]
struct Success<'a> {
    error_code: u16,
    cluster_id: &'a str,
    topic_name: &'a str,
    partition_id: i32,
    offset: Option<i64>,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<WrittenPart<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<WrittenPart<'a>>,
}

#[derive(Serialize)]
struct WrittenPart<'a> {
    #[serde(rename = "type")]
    format: &'static str,
    size: Option<usize>,
    #[serde(flatten)]
    schema: Option<UsedSchema<'a>>,
}

#[derive(Serialize)]
struct UsedSchema<'a> {
    subject: &'a str,
    schema_id: i32,
    schema_version: i32,
}

pub(super) async fn list_clusters(user: Arc<dyn User>) -> Result<Response, ApiError> {
    let id = Cluster::connect(user).await?.client.cluster().id.clone();
    let cluster = json!({ "kind": "KafkaCluster", "cluster_id": id });
    let list = json!({ "kind": "KafkaClusterList", "data": [cluster] });
    Ok(json_response(StatusCode::OK, JSON, &list))
}

pub(super) async fn serve(mut call: Call<'_>, cluster_id: &str) -> Result<Response, ApiError> {
    let topic_name = call.topic;
    let body = call.body.clone();
    let topic = topic_name.to_owned();
    let now = call.now;
    let (drafts, described) = call.compute(move || parse(&body, &topic, now)).await?;
    let results = proxy::write(call, drafts).await?;
    let mut body = Vec::new();
    for (index, (written, record)) in results.written.iter().zip(described).enumerate() {
        let [key, value] = [0, 1].map(|part| {
            let size = results.sizes[index][part];
            Some(written_part(&results, record.conversions[part]?, size))
        });
        let serialized = match written {
            Ok(delivered) => {
                let timestamp = delivered.log_append_time.unwrap_or(record.timestamp);
                let success = Success {
                    error_code: StatusCode::OK.as_u16(),
                    cluster_id,
                    topic_name,
                    partition_id: delivered.partition.get(),
                    offset: delivered.offset.map(|offset| offset.get()),
                    timestamp: rfc3339(timestamp.as_millis()),
                    key,
                    value,
                };
                serde_json::to_writer(&mut body, &success)
            }
            Err(error) => serde_json::to_writer(&mut body, &Failure::of(error)),
        };
        serialized.expect("a response has only strings as keys");
        body.extend(b"\r\n");
    }
    Ok(([(CONTENT_TYPE, JSON)], body).into_response())
}

fn written_part(results: &Results, conversion: Conversion, size: Option<usize>) -> WrittenPart<'_> {
    let (format, schema) = match conversion {
        Conversion::Plain(format) => (format, None),
        Conversion::Schema(position) => {
            let encoder = &results.encoders[position];
            let version = encoder.version();
            let schema = UsedSchema {
                subject: &version.subject,
                schema_id: version.id,
                schema_version: version.version,
            };
            (DataFormat::Schema(encoder.format()), Some(schema))
        }
    };
    WrittenPart {
        format: format.name(),
        size,
        schema,
    }
}

fn parse(body: &[u8], topic: &str, now: Timestamp) -> Result<(Drafts, Vec<Described>), ApiError> {
    let mut drafts = Drafts::default();
    let mut described = Vec::new();
    let mut allowance = Allowance::of_body(body);
    let requests = serde_json::Deserializer::from_slice(proxy::json_of(body));
    for (number, request) in (1..).zip(requests.into_iter::<Request<'_>>()) {
        let request = request.map_err(|error| proxy::invalid_json(&error))?;
        let invalid = |what: &str, cause: &str| {
            ApiError::invalid(format!("the {what} of record {number} {cause}"))
        };
        let given_headers = request.headers.unwrap_or_default();
        allowance.take_record(given_headers.len())?;
        let mut headers = Vec::new();
        for Header { name, value } in given_headers {
            let value = value.as_deref().map(proxy::base64).transpose();
            headers.push(RecordHeader {
                key: name.into(),
                value: value.map_err(|cause| invalid("value of a header", &cause))?,
            });
        }
        let millis = request
            .timestamp
            .map(|text| parse_time(&text, now.as_millis()));
        let millis = millis.transpose();
        let millis =
            millis.map_err(|cause| invalid("timestamp", &format!("is invalid: {cause}")))?;
        let timestamp = millis.map_or(now, Timestamp::from_millis);
        let mut convert = |name, part: Option<Part<'_>>| match part {
            Some(part) => part
                .convert(&format!("{topic}-{name}"), &mut drafts)
                .map_err(|cause| invalid(name, &cause)),
            None => Ok((Data::Null, None)),
        };
        let (key, key_conversion) = convert("key", request.key)?;
        let (value, value_conversion) = convert("value", request.value)?;
        drafts.records.push(Draft {
            partition: request.partition_id,
            timestamp,
            key,
            value,
            headers,
        });
        described.push(Described {
            timestamp,
            conversions: [key_conversion, value_conversion],
        });
    }
    Ok((drafts, described))
}

impl Part<'_> {
    /// The error completes a sentence whose subject is the key or value.
    fn convert(
        self,
        default_subject: &str,
        drafts: &mut Drafts,
    ) -> Result<(Data, Option<Conversion>), String> {
        let invalid = |error: ApiError| format!("is invalid: {}", error.message);
        let format = self.format.as_deref().map(DataFormat::parse);
        let format = format.transpose().map_err(invalid)?;
        let Some(json) = self.data else {
            return Ok((Data::Null, format.map(Conversion::Plain)));
        };
        let selector = match (format, self.schema_id, self.schema_version, self.schema) {
            (Some(DataFormat::Schema(format)), None, None, Some(text)) => {
                Selector::Text(format.name(), text)
            }
            (None | Some(DataFormat::Schema(_)), id, number, None)
                if id.is_none() || number.is_none() =>
            {
                let chosen = id
                    .map(Selector::Id)
                    .or_else(|| number.map(Selector::Number));
                chosen.unwrap_or(Selector::Latest)
            }
            (Some(format), None, None, None) if self.subject.is_none() => {
                return Ok((proxy::plain(format, json)?, Some(Conversion::Plain(format))));
            }
            _ => {
                return Err("may have only one of schema_id, schema_version and schema; schema requires type; \
                     BINARY, JSON and STRING take no schema or subject"
                    .to_owned());
            }
        };
        let strategy = self.subject_name_strategy;
        if strategy.is_some_and(|strategy| strategy != "TOPIC_NAME") {
            return Err(
                "has an unsupported subject_name_strategy; pass subject instead".to_owned(),
            );
        }
        let subject = self.subject.unwrap_or_else(|| default_subject.to_owned());
        let position = drafts.add_schema(SchemaChoice { subject, selector });
        let position = position.map_err(invalid)?;
        let data = Data::Unencoded(json.get().to_owned(), position);
        Ok((data, Some(Conversion::Schema(position))))
    }
}
