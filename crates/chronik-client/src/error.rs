//! The errors that can occur between a client and a cluster, with their details.
//!
//! An error reports whether a retry can help ([`ClientError::is_retriable`]). It also reports whether the request may
//! have been executed despite the error ([`ClientError::outcome_unknown`]), which a correctness checker needs to know.
//! Out of scope: advice for the user, which the CLI adds.

use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_protocol::{ApiKey, BatchError, DecodeError, EncodeError};
use chronik_types::{ErrorCode, NodeId, Offset, PartitionId};

use crate::SecurityError;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientError {
    /// The options are invalid or contradict each other, as the text explains.
    Options(&'static str),
    /// No connection could be made.
    Connect {
        /// The address that the client tried to connect to.
        addr: String,
        /// The kind of the I/O error.
        kind: io::ErrorKind,
        /// The message of the I/O error.
        message: String,
    },
    /// TLS or the login failed because of the client's or the broker's security settings.
    Security {
        /// The broker's address.
        addr: String,
        /// The details of the TLS or login failure.
        error: SecurityError,
    },
    /// The address leads to a different broker than expected.
    WrongBroker {
        /// The address.
        addr: String,
        /// The node that advertises the address, if any.
        node: Option<NodeId>,
        /// The id of the client's cluster.
        cluster: String,
        /// The id of the broker's cluster, if it is known.
        found: Option<String>,
    },
    /// The connection closed before the response arrived.
    Closed {
        /// The broker's address.
        addr: String,
        /// A human-readable reason.
        reason: String,
    },
    /// The server's first response was plain text, so the port serves a protocol other than Kafka's.
    NotKafka {
        /// The address.
        addr: String,
        /// Whether that protocol is HTTP.
        is_http: bool,
    },
    /// No response arrived in time. The client has closed the connection, because a late response would have no caller
    /// waiting for it.
    TimedOut {
        /// The broker's address.
        addr: String,
        /// The API of the request.
        api: ApiKey,
        /// How long the client waited.
        after: Duration,
    },
    /// The client and the broker support no common version of an API.
    Version {
        /// The broker's address.
        addr: String,
        /// The API.
        api: ApiKey,
        /// The versions that the broker supports; `None` if it does not have the API.
        offered: Option<RangeInclusive<i16>>,
    },
    /// The request cannot be encoded in the chosen version.
    Encode {
        /// The API.
        api: ApiKey,
        /// The encoding error.
        error: EncodeError,
    },
    /// The response cannot be decoded.
    Malformed {
        /// The broker's address.
        addr: String,
        /// The API.
        api: ApiKey,
        /// The decoding error.
        error: DecodeError,
    },
    /// The response lacks an item that was requested.
    Incomplete {
        /// The API.
        api: ApiKey,
        /// The missing item.
        subject: String,
    },
    /// The server responded with an error code.
    Refused {
        /// The API.
        api: ApiKey,
        /// The item that failed, such as a topic or a partition; empty if the request as a whole failed.
        subject: String,
        /// The server's error code.
        code: ErrorCode,
        /// The server's error message.
        message: Option<String>,
    },
    /// No node knows the topic.
    UnknownTopic(String),
    /// The topic was deleted and created again since the client first saw it. See [`crate::Client::pin_topics`].
    TopicReplaced(String),
    /// The topic has no such partition.
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The partition.
        partition: PartitionId,
        /// How many partitions there are.
        count: usize,
    },
    /// The partition has no leader at the moment.
    NoLeader {
        /// The topic.
        topic: String,
        /// The partition.
        partition: PartitionId,
    },
    /// The requested offset is outside the log's range.
    OffsetOutOfRange {
        /// The topic.
        topic: String,
        /// The partition.
        partition: PartitionId,
        /// The requested offset.
        offset: Offset,
    },
    /// A batch that was read is damaged or larger than allowed.
    Batch {
        /// The topic.
        topic: String,
        /// The partition.
        partition: PartitionId,
        /// The offset at which the read failed.
        offset: Offset,
        /// The problem with the batch.
        error: BatchError,
    },
    /// The Java consumer and librdkafka would interpret a response's list of aborted transactions differently.
    AbortedList {
        /// The topic.
        topic: String,
        /// The partition.
        partition: PartitionId,
        /// The offset of the first batch that only one of the two clients would skip.
        offset: Offset,
    },
    /// The call was retried until its retry timeout expired.
    GaveUp {
        /// How long the call was retried.
        after: Duration,
        /// The last failure.
        last: Box<Self>,
    },
    /// An earlier record that this idempotent producer sent to the same partition has failed. The broker therefore
    /// cannot accept this record's sequence number.
    EarlierFailed,
    /// The producer was dropped before the record was sent.
    Stopped,
}

impl ClientError {
    /// Whether the broker has rejected a batch because of its size, or because of one of its records.
    pub fn rejects_record(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::MessageTooLarge
                    | ErrorCode::RecordListTooLarge
                    | ErrorCode::InvalidRecord
                    | ErrorCode::InvalidTimestamp
            )
        )
    }

    /// Turns an error code of a response into an error, unless it is NONE.
    pub fn check(api: ApiKey, subject: &str, code: i16, message: Option<&str>) -> Result<(), Self> {
        match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => Ok(()),
            code => Err(Self::Refused {
                api,
                subject: subject.to_owned(),
                code,
                message: message.map(str::to_owned),
            }),
        }
    }

    /// The underlying error, without any `GaveUp` wrappers.
    pub fn root(&self) -> &Self {
        match self {
            Self::GaveUp { last, .. } => last.root(),
            other => other,
        }
    }

    /// The server's error code, if the error came from the server.
    pub fn code(&self) -> Option<ErrorCode> {
        match self.root() {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the same call may succeed a moment later.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Closed { .. }
            | Self::NotKafka { .. }
            | Self::TimedOut { .. }
            | Self::Incomplete { .. }
            | Self::UnknownTopic(_)
            | Self::NoLeader { .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            // Retry if the address led to the wrong node of the same cluster, because an address can move from one node
            // to another.
            Self::WrongBroker { cluster, found, .. } => {
                found.as_ref().is_none_or(|found| found == cluster)
            }
            Self::Options(_)
            | Self::Security { .. }
            | Self::Version { .. }
            | Self::Encode { .. }
            | Self::Malformed { .. }
            | Self::UnknownPartition { .. }
            | Self::OffsetOutOfRange { .. }
            | Self::Batch { .. }
            | Self::AbortedList { .. }
            | Self::GaveUp { .. }
            | Self::TopicReplaced(_)
            | Self::EarlierFailed
            | Self::Stopped => false,
        }
    }

    /// Whether the server may have executed the request although it reported no success.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Closed { .. }
            | Self::TimedOut { .. }
            | Self::Malformed { .. }
            | Self::Incomplete { .. } => true,
            // NOT_LEADER_OR_FOLLOWER is included, because a leader that steps down after appending the records also
            // responds with that code.
            Self::Refused { code, .. } => matches!(
                code,
                ErrorCode::NotLeaderOrFollower
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicasAfterAppend
                    | ErrorCode::KafkaStorageError
                    | ErrorCode::NetworkException
                    | ErrorCode::UnknownServerError
            ),
            Self::GaveUp { last, .. } => last.outcome_unknown(),
            Self::Options(_)
            | Self::Connect { .. }
            | Self::WrongBroker { .. }
            | Self::NotKafka { .. }
            | Self::Security { .. }
            | Self::Version { .. }
            | Self::Encode { .. }
            | Self::UnknownTopic(_)
            | Self::UnknownPartition { .. }
            | Self::NoLeader { .. }
            | Self::OffsetOutOfRange { .. }
            | Self::Batch { .. }
            | Self::AbortedList { .. }
            | Self::TopicReplaced(_)
            | Self::EarlierFailed
            | Self::Stopped => false,
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Options(what) => f.write_str(what),
            Self::Connect { addr, message, .. } => write!(f, "cannot connect to {addr}: {message}"),
            Self::Security { addr, error } => write!(f, "cannot connect to {addr}: {error}"),
            Self::WrongBroker {
                addr,
                node,
                cluster,
                found,
            } => {
                let other = match found {
                    Some(found) if found == cluster => "another node of it".to_owned(),
                    Some(found) => format!("a broker of another cluster, {found}"),
                    None => "another broker".to_owned(),
                };
                match node {
                    Some(node) => write!(
                        f,
                        "node {node} of cluster {cluster} advertises {addr}, but from here that address leads to \
                         {other}, which was left alone. After the first connection, clients use each node's \
                         advertised.listeners and not the bootstrap address. Work from where that address is right, \
                         or correct it; in Chronik with `chronik config set --broker {node} \
                         advertised.listeners=HOST:PORT` and that node as --bootstrap"
                    ),
                    None => write!(
                        f,
                        "{addr} does not lead to cluster {cluster}, but to {other}, which was left alone"
                    ),
                }
            }
            Self::Closed { addr, reason } => write!(f, "connection to {addr} closed: {reason}"),
            Self::NotKafka { addr, is_http } => {
                if *is_http {
                    write!(f, "{addr} is an HTTP port, not a Kafka listener")
                } else {
                    write!(f, "{addr} is not a Kafka listener: it responds with text")
                }
            }
            Self::TimedOut { addr, api, after } => {
                write!(f, "{api} request to {addr} timed out after {after:?}")
            }
            Self::Version { addr, api, offered } => match offered {
                Some(range) => write!(
                    f,
                    "{addr} supports only {api} versions {} to {}",
                    range.start(),
                    range.end()
                ),
                None => write!(f, "{addr} does not support {api}"),
            },
            Self::Encode { api, error } => write!(f, "cannot encode the {api} request: {error}"),
            Self::Malformed { addr, api, error } => {
                write!(f, "cannot decode the {api} response from {addr}: {error}")
            }
            Self::Incomplete { api, subject } => {
                write!(f, "the {api} response does not include {subject}")
            }
            Self::Refused {
                api,
                subject,
                code,
                message,
            } => {
                write!(f, "{api}")?;
                if !subject.is_empty() {
                    write!(f, " for {subject}")?;
                }
                write!(f, " failed: {code}")?;
                message.iter().try_for_each(|text| write!(f, " ({text})"))
            }
            Self::UnknownTopic(topic) => write!(f, "topic {topic} does not exist"),
            Self::TopicReplaced(topic) => {
                write!(f, "topic {topic} was deleted and created again meanwhile")
            }
            Self::UnknownPartition {
                topic,
                partition,
                count,
            } => write!(
                f,
                "topic {topic} has no partition {partition}; it has {count} partitions, numbered from 0"
            ),
            Self::NoLeader { topic, partition } => {
                write!(f, "{topic}-{partition} currently has no leader")
            }
            Self::OffsetOutOfRange {
                topic,
                partition,
                offset,
            } => write!(f, "offset {offset} is out of range for {topic}-{partition}"),
            Self::Batch {
                topic,
                partition,
                offset,
                error,
            } => write!(
                f,
                "cannot read {topic}-{partition} at offset {offset}: {error}"
            ),
            Self::AbortedList {
                topic,
                partition,
                offset,
            } => write!(
                f,
                "Java's consumer and librdkafka disagree on whether offset {offset} of {topic}-{partition} is aborted"
            ),
            Self::GaveUp { after, last } => write!(f, "gave up after {after:.1?}: {last}"),
            Self::EarlierFailed => f.write_str("an earlier record of the partition failed"),
            Self::Stopped => f.write_str("the producer was closed before the record was sent"),
        }
    }
}

impl std::error::Error for ClientError {}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> ClientError {
        ClientError::check(ApiKey::Produce, "t-0", code.code(), None).unwrap_err()
    }

    #[test]
    fn an_unknown_error_code_becomes_unknown_server_error() {
        let error = ClientError::check(ApiKey::Fetch, "", 999, None).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::UnknownServerError));
        assert_eq!(ClientError::check(ApiKey::Fetch, "", 0, None), Ok(()));
    }

    #[test]
    fn definite_refusals_are_distinguished_from_unknown_outcomes() {
        assert!(!refused(ErrorCode::MessageTooLarge).outcome_unknown());
        assert!(!refused(ErrorCode::NotEnoughReplicas).outcome_unknown());
        assert!(refused(ErrorCode::NotEnoughReplicasAfterAppend).outcome_unknown());
        let gave_up = ClientError::GaveUp {
            after: Duration::from_secs(1),
            last: Box::new(refused(ErrorCode::RequestTimedOut)),
        };
        assert!(gave_up.outcome_unknown());
        assert!(!gave_up.is_retriable());
        assert_eq!(gave_up.code(), Some(ErrorCode::RequestTimedOut));
    }
}
