//! Reads where a dead letter came from, and turns it back into the original record.

use std::collections::BTreeSet;
use std::fmt;

use chronik_client::{Client, FetchedRecord};
use chronik_protocol::RecordHeader;
use chronik_types::PartitionId;
use chronik_types::words::{shell_word, some_of};

/// How often a record may return from a dead-letter topic, unless the user chooses another limit.
pub const REDRIVES_MAX_DEFAULT: u32 = 3;
/// The header that counts a record's returns. Connect, Spring and Chronik's share groups keep it in a dead letter.
const COUNT_HEADER: &str = "chronik.redrive.count";

/// The headers that one kind of producer adds to a dead letter.
struct Format {
    topic: &'static str,
    partition: &'static str,
    /// The header that names the failed consumer, and the prefix that makes a group id of its value.
    group: Option<(&'static str, &'static str)>,
    /// The prefixes of all headers that describe the failure.
    prefixes: &'static [&'static str],
    /// Spring writes numbers as binary. It also adds its headers again for each retry topic, so the first ones count.
    is_spring: bool,
}

const SPRING_PREFIXES: &[&str] = &[
    "kafka_dlt-",
    "kafka_original-",
    "kafka_exception-",
    "kafka_key-exception-",
    "retry_topic-",
];

const FORMATS: [Format; 7] = [
    Format {
        topic: "__dlq.errors.topic",
        partition: "__dlq.errors.partition",
        group: Some(("__dlq.errors.group", "")),
        prefixes: &["__dlq.errors."],
        is_spring: false,
    },
    Format {
        topic: "__connect.errors.topic",
        partition: "__connect.errors.partition",
        group: Some(("__connect.errors.connector.name", "connect-")),
        prefixes: &["__connect.errors."],
        is_spring: false,
    },
    Format {
        topic: "kafka_dlt-original-topic",
        partition: "kafka_dlt-original-partition",
        group: Some(("kafka_dlt-original-consumer-group", "")),
        prefixes: SPRING_PREFIXES,
        is_spring: true,
    },
    // Spring's retry topics.
    Format {
        topic: "kafka_original-topic",
        partition: "kafka_original-partition",
        group: Some(("kafka_dlt-original-consumer-group", "")),
        prefixes: SPRING_PREFIXES,
        is_spring: true,
    },
    // Spring Cloud Stream.
    Format {
        topic: "x-original-topic",
        partition: "x-original-partition",
        group: None,
        prefixes: &[
            "x-original-topic",
            "x-original-partition",
            "x-original-offset",
            "x-original-timestamp",
            "x-exception-",
        ],
        is_spring: true,
    },
    // Quarkus, and other users of SmallRye Reactive Messaging.
    Format {
        topic: "dead-letter-topic",
        partition: "dead-letter-partition",
        group: None,
        prefixes: &["dead-letter-"],
        is_spring: false,
    },
    Format {
        topic: "__streams.errors.topic",
        partition: "__streams.errors.partition",
        group: None,
        prefixes: &["__streams.errors."],
        is_spring: false,
    },
];

/// Why a record of a dead-letter topic is not sent back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Skip {
    /// The letter has neither a key nor a value.
    NoPayload,
    /// The record has returned as often as it may.
    RedriveLimit,
    /// No header names a topic.
    NoOrigin,
    /// The compacted topic has another value for the letter's key, or none.
    Superseded,
}

impl Skip {
    /// The reason as a phrase that follows a number.
    pub const fn phrase(self) -> &'static str {
        match self {
            Self::NoPayload => "without a payload",
            Self::RedriveLimit => "at the redrive limit",
            Self::NoOrigin => "without a header that names a topic",
            Self::Superseded => "whose key has changed since",
        }
    }
}

/// A dead letter that may be sent back.
pub(crate) struct DeadLetter<'a> {
    record: &'a FetchedRecord,
    format: &'static Format,
    pub(crate) topic: &'a str,
    returns: u32,
}

impl<'a> DeadLetter<'a> {
    pub(crate) fn read(record: &'a FetchedRecord, returns_max: u32) -> Result<Self, Skip> {
        // A record may have failed in several systems. The last of them wrote this letter.
        let mut headers = record.headers.iter().rev();
        let format =
            headers.find_map(|header| FORMATS.iter().find(|format| header.key == format.topic));
        let format = format.ok_or(Skip::NoOrigin)?;
        let topic = format
            .text(record, format.topic)
            .filter(|topic| !topic.is_empty());
        let topic = topic.ok_or(Skip::NoOrigin)?;
        if record.key.is_none() && record.value.is_none() {
            return Err(Skip::NoPayload);
        }
        let counts = record
            .headers
            .iter()
            .filter(|header| header.key == COUNT_HEADER);
        let counts =
            counts.filter_map(|header| str::from_utf8(header.value.as_ref()?).ok()?.parse().ok());
        let returns = counts.max().unwrap_or(0);
        if returns >= returns_max {
            return Err(Skip::RedriveLimit);
        }
        Ok(Self {
            record,
            format,
            topic,
            returns,
        })
    }

    /// The partition of the original record, or else that of the letter.
    pub(crate) fn partition(&self) -> PartitionId {
        let Self { record, format, .. } = self;
        let number = if format.is_spring {
            format
                .bytes(record, format.partition)
                .and_then(|bytes| bytes.try_into().ok())
                .map(i32::from_be_bytes)
        } else {
            format
                .text(record, format.partition)
                .and_then(|text| text.parse().ok())
        };
        number.map_or(record.partition, PartitionId::new)
    }

    /// Advice on how to leave out the letters for this topic.
    pub(crate) fn filter_advice(&self) -> String {
        let filter = format!(
            "$headers.\"{}\" != \"{}\"",
            self.format.topic,
            self.topic.escape_default()
        );
        format!(
            "leave out such letters with --filter {}",
            shell_word(filter)
        )
    }

    /// The group that failed to process the record.
    pub(crate) fn group(&self) -> Option<String> {
        let (header, prefix) = self.format.group?;
        Some(format!(
            "{prefix}{}",
            self.format.text(self.record, header)?
        ))
    }

    /// The letter's headers without those about the failure, and with one more return counted.
    pub(crate) fn headers(&self) -> Vec<RecordHeader> {
        let mut headers = self.record.headers.clone();
        headers.retain(|header| {
            let mut prefixes = self.format.prefixes.iter();
            header.key != COUNT_HEADER
                && !prefixes.any(|prefix| header.key.starts_with(prefix.as_bytes()))
        });
        headers.push(RecordHeader {
            key: COUNT_HEADER.into(),
            value: Some((self.returns + 1).to_string().into()),
        });
        headers
    }
}

impl Format {
    fn bytes<'a>(&self, record: &'a FetchedRecord, name: &str) -> Option<&'a [u8]> {
        let mut named = record.headers.iter().filter(|header| header.key == name);
        let header = if self.is_spring {
            named.next()
        } else {
            named.next_back()
        };
        header?.value.as_deref()
    }

    fn text<'a>(&self, record: &'a FetchedRecord, name: &str) -> Option<&'a str> {
        str::from_utf8(self.bytes(record, name)?).ok()
    }
}

/// The groups that will read a topic's returning records although they did not fail on them.
#[derive(Clone, Debug)]
pub struct OtherReaders {
    /// The topic.
    pub topic: String,
    /// The groups that have offsets in the topic.
    pub groups: Vec<String>,
    /// False if some groups could not be checked.
    pub is_complete: bool,
}

impl OtherReaders {
    /// Lists all groups of a topic.
    pub(crate) async fn of(client: &Client, topic: &str) -> Self {
        let listed = client.list_groups().await;
        let topics = BTreeSet::from([topic]);
        let commits = client
            .commits_of(listed.as_deref().unwrap_or_default(), &topics, false)
            .await;
        let is_complete = listed.is_ok()
            && commits.values().all(Result::is_ok)
            && client.may_describe_any_group().await.unwrap_or(false);
        let readers = commits
            .into_iter()
            .filter(|(_, commits)| commits.as_ref().is_ok_and(|all| !all.is_empty()));
        Self {
            topic: topic.to_owned(),
            groups: readers.map(|(group, _)| group).collect(),
            is_complete,
        }
    }
}

impl fmt::Display for OtherReaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = &self.topic;
        if self.groups.is_empty() {
            write!(f, "no other group has offsets in {topic}")?;
        } else {
            write!(
                f,
                "other groups will read the records in {topic} again: {}",
                some_of(&self.groups)
            )?;
        }
        if !self.is_complete {
            f.write_str("; some groups could not be checked")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_types::{Offset, Timestamp};

    use super::*;

    fn record(
        value: Option<&'static str>,
        headers: &[(&'static str, &'static str)],
    ) -> FetchedRecord {
        let header = |&(key, value): &(&'static str, &'static str)| RecordHeader {
            key: key.into(),
            value: Some(value.into()),
        };
        FetchedRecord {
            topic: "dlq".into(),
            partition: PartitionId::new(0),
            offset: Offset::ZERO,
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: value.map(Bytes::from),
            headers: headers.iter().map(header).collect(),
        }
    }

    #[test]
    fn a_letter_of_each_producer_names_its_origin_and_loses_only_the_headers_of_its_failure() {
        let share = [
            ("__dlq.errors.topic", "jobs"),
            ("__dlq.errors.partition", "2"),
            ("__dlq.errors.group", "connect-x"),
        ];
        let connect = [
            ("__connect.errors.topic", "jobs"),
            ("__connect.errors.partition", "2"),
            ("__connect.errors.connector.name", "x"),
        ];
        let spring = [
            ("kafka_dlt-original-topic", "jobs"),
            ("kafka_dlt-original-partition", "\0\0\0\x02"),
            ("kafka_dlt-original-consumer-group", "connect-x"),
            ("kafka_dlt-original-topic", "jobs-retry"),
            ("retry_topic-attempts", "\x03"),
        ];
        let cloud_stream = [
            ("x-original-topic", "jobs"),
            ("x-original-partition", "\0\0\0\x02"),
            ("x-exception-fqcn", "E"),
        ];
        let quarkus = [
            ("dead-letter-topic", "jobs"),
            ("dead-letter-partition", "2"),
            ("dead-letter-reason", "no"),
        ];
        let streams = [
            ("__streams.errors.topic", "jobs"),
            ("__streams.errors.partition", "2"),
        ];
        for failure in [
            &share[..],
            &connect,
            &spring,
            &cloud_stream,
            &quarkus,
            &streams,
        ] {
            let letter = record(
                Some("job"),
                &[&[("trace", "1"), (COUNT_HEADER, "1")], failure].concat(),
            );
            let letter = DeadLetter::read(&letter, 2).unwrap();
            assert_eq!((letter.topic, letter.partition().get()), ("jobs", 2));
            assert_eq!(
                letter.group().as_deref(),
                letter.format.group.map(|_| "connect-x")
            );
            assert_eq!(
                letter.headers(),
                record(None, &[("trace", "1"), (COUNT_HEADER, "2")]).headers
            );
        }
    }

    #[test]
    fn a_letter_is_skipped_without_an_origin_or_a_payload_or_at_the_limit() {
        let origin = ("__dlq.errors.topic", "jobs");
        let skip = |value, headers: &[_]| DeadLetter::read(&record(value, headers), 3).err();
        assert_eq!(skip(Some("job"), &[]), Some(Skip::NoOrigin));
        assert_eq!(skip(None, &[origin]), Some(Skip::NoPayload));
        assert_eq!(
            skip(Some("job"), &[origin, (COUNT_HEADER, "3")]),
            Some(Skip::RedriveLimit)
        );
    }
}
