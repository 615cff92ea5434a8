//! Parses a record in the format that the console's API returns. The console of release 0.1.0 exported this format.

use bytes::Bytes;
use chronik_protocol::RecordHeader;
use serde::Deserialize;

use super::{InputRecord, Text, bytes};

#[derive(Deserialize)]
struct ApiRecord {
    partition: i32,
    timestamp_ms: i64,
    key: Option<Part>,
    value: Option<Part>,
    headers: Vec<Header>,
    #[serde(default)]
    truncated: bool,
    transaction: Option<String>,
}

#[derive(Deserialize)]
struct Header {
    key: Part,
    value: Option<Part>,
}

#[derive(Deserialize)]
struct Part {
    size: usize,
    text: Option<String>,
    base64: Option<String>,
}

const TRUNCATED_ERROR: &str =
    "the record is truncated; export it in the console, or scan with `full`";

/// Parses one line. Returns `None` if the line is not in this format.
pub(super) fn read(line: &[u8]) -> Option<Result<InputRecord, String>> {
    serde_json::from_slice(line)
        .ok()
        .map(ApiRecord::into_input_record)
}

impl ApiRecord {
    fn into_input_record(self) -> Result<InputRecord, String> {
        if self.truncated {
            return Err(TRUNCATED_ERROR.to_owned());
        }
        let mut headers = Vec::new();
        for header in self.headers {
            headers.push(RecordHeader {
                key: header.key.into_bytes()?,
                value: header.value.map(Part::into_bytes).transpose()?,
            });
        }
        Ok(InputRecord {
            partition: Some(self.partition),
            is_consumed: true,
            topic: None,
            is_uncommitted: self.transaction.is_some_and(|state| state != "committed"),
            timestamp: Some(self.timestamp_ms),
            key: self.key.map(Part::into_bytes).transpose()?,
            value: self.value.map(Part::into_bytes).transpose()?,
            headers,
        })
    }
}

impl Part {
    fn into_bytes(self) -> Result<Bytes, String> {
        let bytes = bytes("text", self.text.map(Text), self.base64)?;
        let whole = bytes.filter(|bytes| bytes.len() >= self.size);
        whole.ok_or_else(|| TRUNCATED_ERROR.to_owned())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_export_of_release_0_1_0_is_read_unless_it_is_truncated() {
        let line = r#"{"topic":"t","headers":[{"key":{"size":1,"text":"h"},"value":null}],"key":{"base64":"/wA=","size":2},"offset":7,"partition":3,"timestamp_ms":1000,"value":{"size":1,"text":"v"}}"#;
        let plain = r#"{"offset":7,"partition":3,"timestamp":1000,"key_base64":"/wA=","value":"v","headers":{"h":null}}"#;
        let read = |line: &str| super::super::read(line.as_bytes(), 0);
        assert_eq!(read(line).unwrap(), read(plain).unwrap());
        assert_eq!(
            read(&line.replace(":2}", ":3}")).unwrap_err(),
            super::TRUNCATED_ERROR
        );
    }
}
