//! Recognises a produce request, and its dialect, by its path and its `Content-Type`.

use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::error::ApiError;

/// The limit of a topic's name. It also applies to the cluster id, which a response repeats for each record.
const NAME_CHARS_MAX: usize = 249;

/// What a request addresses.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Target {
    topic: String,
    pub(super) dialect: Dialect,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    Native(BodyFormat),
    /// `format` is the embedded format of the media type, such as `avro`.
    ProxyV2 {
        format: String,
        partition: Option<i32>,
    },
    /// The string is the cluster id in the path. Any id is accepted, so that only the host of a URL has to change.
    ProxyV3(String),
    /// `GET /v3/clusters`, with which clients find the cluster id.
    ProxyClusters,
}

/// How the body of a native request is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BodyFormat {
    /// One value, which is JSON if the topic has a schema.
    Value,
    /// One value that is never encoded.
    Bytes,
    /// One record in each line.
    JsonLines,
}

impl Target {
    /// Returns `None` if the path is not that of a produce request.
    pub(crate) fn of(head: &Parts) -> Option<Self> {
        let content_type = head.headers.get(CONTENT_TYPE);
        let content_type = content_type.and_then(|value| value.to_str().ok());
        Self::parse(head.uri.path(), content_type.unwrap_or_default())
    }

    fn parse(path: &str, content_type: &str) -> Option<Self> {
        let media_type = content_type.split(';').next().unwrap_or_default();
        let media_type = media_type.trim().to_ascii_lowercase();
        let path = path.strip_prefix('/')?.trim_end_matches('/');
        let segments: Vec<_> = path.splitn(8, '/').collect();
        let v3 = segments.strip_prefix(&["kafka"]).unwrap_or(&segments);
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let v2 = |format: &str, partition| Dialect::ProxyV2 {
            format: format.to_owned(),
            partition,
        };
        let (topic, dialect) = match (&segments[..], v3, embedded_format(&media_type)) {
            (["topics", topic], _, Some(format)) => (*topic, v2(format, None)),
            (["topics", topic, "partitions", id], _, Some(format)) => {
                (*topic, v2(format, Some(id.parse().ok()?)))
            }
            (["topics", topic], _, None) => (*topic, Dialect::Native(body_format(&media_type))),
            (_, ["v3", "clusters", cluster, "topics", topic, "records"], _)
                if cluster.len() <= NAME_CHARS_MAX =>
            {
                (*topic, Dialect::ProxyV3(decode(cluster)))
            }
            (_, ["v3", "clusters"], _) => ("", Dialect::ProxyClusters),
            _ => return None,
        };
        let topic = decode(topic);
        Some(Self { topic, dialect })
    }

    /// The topic's name. The cluster checks its characters.
    pub(super) fn topic(&self) -> Result<&str, ApiError> {
        if self.topic.len() > NAME_CHARS_MAX {
            let text = format!("a topic's name has at most {NAME_CHARS_MAX} characters");
            return Err(ApiError::invalid(text));
        }
        Ok(&self.topic)
    }
}

/// The embedded format in a media type of the REST Proxy. Version 1 has the same produce requests as version 2.
fn embedded_format(media_type: &str) -> Option<&str> {
    let name = media_type.strip_prefix("application/vnd.kafka")?;
    let name = name.trim_end_matches("+json");
    let name = name.trim_end_matches(".v2").trim_end_matches(".v1");
    Some(name.strip_prefix('.').unwrap_or("binary"))
}

fn body_format(media_type: &str) -> BodyFormat {
    let subtype = media_type.strip_prefix("application/").unwrap_or_default();
    match subtype.trim_start_matches("x-") {
        "ndjson" | "jsonl" | "jsonlines" => BodyFormat::JsonLines,
        "octet-stream" => BodyFormat::Bytes,
        _ => BodyFormat::Value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_and_the_content_type_select_the_dialect() {
        let v2 = |format: &str, partition| Dialect::ProxyV2 {
            format: format.to_owned(),
            partition,
        };
        for (path, content_type, dialect) in [
            ("/topics/a", "", Dialect::Native(BodyFormat::Value)),
            (
                "/topics/%61/",
                "Application/X-NDJSON; charset=utf-8",
                Dialect::Native(BodyFormat::JsonLines),
            ),
            (
                "/topics/a",
                "application/vnd.kafka.avro.v2+json",
                v2("avro", None),
            ),
            (
                "/topics/a/partitions/3",
                "application/vnd.kafka.v2+json",
                v2("binary", Some(3)),
            ),
            (
                "/kafka/v3/clusters/c/topics/a/records",
                "application/json",
                Dialect::ProxyV3("c".to_owned()),
            ),
        ] {
            let topic = "a".to_owned();
            let expected = Some(Target { topic, dialect });
            assert_eq!(Target::parse(path, content_type), expected, "{path}");
        }
        for path in [
            "/",
            "/topics",
            "//topics/a",
            "/api/v1/topics/a",
            "/kafka/topics/a",
        ] {
            assert_eq!(Target::parse(path, ""), None, "{path}");
        }
    }
}
