//! The registry's contents: Avro schemas that are derived from their ids, so that every response can be checked.
//!
//! Ids count from 1. Each subject has ten consecutive ids, and each version adds a field.

use bytes::Bytes;
use chronik_protocol::{BatchBuilder, Codec};
use chronik_testkit::http::Response;
use chronik_verify::content::now;

use crate::Failure;

const PER_SUBJECT: u32 = 10;
const FIRST_FIELDS: u32 = 4;
const SUBJECTS_PER_BATCH: u32 = 50;

#[derive(Clone, Copy, Debug)]
pub(super) struct Versions {
    subjects: u32,
}

impl Versions {
    /// `subjects` must be a multiple of 50.
    pub(super) fn of_subjects(subjects: u32) -> Self {
        assert!(subjects.is_multiple_of(SUBJECTS_PER_BATCH));
        Self { subjects }
    }

    /// The number of versions, which is also the highest id.
    pub(super) const fn count(self) -> u32 {
        self.subjects * PER_SUBJECT
    }

    /// The records of `_schemas`, in Confluent's format.
    pub(super) fn batches(self) -> impl Iterator<Item = Result<Bytes, Failure>> {
        let ids = SUBJECTS_PER_BATCH * PER_SUBJECT;
        (0..self.count() / ids).map(move |number| {
            let failed = |e| Failure::new(format!("cannot encode a batch: {e}"));
            let mut builder = BatchBuilder::new(Codec::None);
            let time = now().as_millis();
            for id in number * ids + 1..=(number + 1) * ids {
                let (key, value) = record(id);
                let key = Some(key.as_bytes());
                let value = Some(value.as_bytes());
                builder.push(time, key, value, &[]).map_err(failed)?;
            }
            builder.build().map_err(failed)
        })
    }
}

/// Returns the topic name of a subject and the id of the subject's latest version. `subject` counts from 0.
pub(super) fn topic_and_latest_id(subject: u32) -> (String, u32) {
    (format!("events-{subject}"), (subject + 1) * PER_SUBJECT)
}

/// Returns the JSON member `schema` for this id, as it appears in records, requests and responses.
pub(super) fn schema_member(id: u32) -> String {
    let (subject, version) = subject_and_version(id);
    let field = |n| format!(r#"{{\"name\":\"field{n}\",\"type\":\"long\",\"default\":0}}"#);
    let fields: Vec<String> = (0..FIRST_FIELDS + version).map(field).collect();
    let fields = fields.join(",");
    format!(
        r#""schema":"{{\"type\":\"record\",\"name\":\"Event{subject}\",\"fields\":[{fields}]}}""#
    )
}

/// Fails unless the response has the schema of this id.
pub(super) fn check(id: u32, response: &Response) -> Result<(), Failure> {
    if response.status() == Some(200) && response.body().contains(&schema_member(id)) {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "the lookup of id {id} returned {response:?}"
        )))
    }
}

const fn subject_and_version(id: u32) -> (u32, u32) {
    ((id - 1) / PER_SUBJECT, (id - 1) % PER_SUBJECT + 1)
}

fn record(id: u32) -> (String, String) {
    let (subject, version) = subject_and_version(id);
    let (topic, _) = topic_and_latest_id(subject);
    let both = format!(r#""subject":"{topic}-value","version":{version}"#);
    let schema = schema_member(id);
    (
        format!(r#"{{"keytype":"SCHEMA",{both},"magic":1}}"#),
        format!(r#"{{{both},"id":{id},{schema},"deleted":false}}"#),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_record_holds_the_schema_of_its_id_and_of_no_other() {
        let (topic, id) = topic_and_latest_id(2);
        let (_, body) = record(id);
        let value: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(value["subject"], format!("{topic}-value"));
        assert_eq!(value["version"], PER_SUBJECT);
        let schema: Value = serde_json::from_str(value["schema"].as_str().unwrap()).unwrap();
        assert_eq!(schema["name"], "Event2");
        let text = format!("HTTP/1.1 200 OK\r\n\r\n{body}");
        let response = Response { text };
        let matching: Vec<u32> = (1..50).filter(|id| check(*id, &response).is_ok()).collect();
        assert_eq!(matching, [id]);
    }
}
