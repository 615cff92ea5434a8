//! The data that is passed to a receiver, and the result of an attempt.

use std::time::Duration;

use bytes::Bytes;
use chronik_client::AcquiredJob;
use chronik_protocol::FailureReason;
use chronik_records::{Encoding, Record};

/// A job as text and bytes.
pub(super) struct Message {
    /// The same for every attempt, and different for every record.
    pub(super) id: String,
    /// Facts about the record, with names in lower case.
    pub(super) fields: Vec<(&'static str, String)>,
    /// The record's headers that have a value.
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Bytes,
}

/// The result of one attempt. Each text is for the worker's log.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Done,
    Failed(FailureReason, String),
    /// The receiver is down or overloaded.
    Unavailable {
        text: String,
        retry_after: Option<Duration>,
        /// The job's reason, in case it turns out to be at fault itself. `None` if it cannot be.
        reason_if_at_fault: Option<FailureReason>,
    },
    /// No job can succeed, so the worker stops.
    Fatal(String),
}

impl Verdict {
    pub(super) const fn unavailable(
        text: String,
        reason_if_at_fault: Option<FailureReason>,
    ) -> Self {
        Self::Unavailable {
            text,
            retry_after: None,
            reason_if_at_fault,
        }
    }
}

impl Message {
    /// `record` is the job's record, with its decodings if they are to be passed on.
    pub(super) fn of(job: &AcquiredJob, record: &Record<'_>) -> Self {
        let mut fields = vec![
            ("topic", record.topic.to_owned()),
            ("partition", record.partition.to_string()),
            ("offset", record.offset.to_string()),
            ("timestamp", record.timestamp_ms.to_string()),
            ("attempt", job.attempt.to_string()),
        ];
        fields.extend(
            record
                .decoded_key()
                .map(|key| ("key", key.text().into_owned())),
        );
        fields.extend(
            record
                .value
                .is_none()
                .then(|| ("tombstone", "true".to_owned())),
        );
        let headers = record.headers.iter().filter_map(|header| {
            let value = Encoding::Auto.decode(header.value.as_deref()?);
            let name = String::from_utf8_lossy(&header.key);
            Some((name.into_owned(), value.text().into_owned()))
        });
        let json = record
            .value_decoding()
            .and_then(|value| value.json.clone().ok());
        let body = json.map(Bytes::from).or_else(|| job.record.value.clone());
        Self {
            id: format!(
                "msg_{}_{}_{}",
                job.topic_id, record.partition, record.offset
            ),
            fields,
            headers: headers.collect(),
            body: body.unwrap_or_default(),
        }
    }
}
