//! A copied partition, its leader at the source or the target, and the ways in which a request for it can fail.

use std::fmt;
use std::sync::Arc;

use chronik_client::{ClientError, Leader};
use chronik_types::{ErrorCode, PartitionId};

use crate::topic_copy::TopicCopy;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Target => "target",
        })
    }
}

/// A partition of a copied topic.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) topic: Arc<TopicCopy>,
    pub(crate) id: PartitionId,
}

impl Partition {
    /// The partitions that these topics have at the source.
    pub(crate) fn all_of(topics: &[Arc<TopicCopy>]) -> Vec<Self> {
        let of_topic = |topic: &Arc<TopicCopy>| {
            let topic = Arc::clone(topic);
            (0..topic.partitions).map(move |id| Self {
                topic: Arc::clone(&topic),
                id: PartitionId::new(id),
            })
        };
        topics.iter().flat_map(of_topic).collect()
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.id)
    }
}

/// A partition with its leader at the source or the target.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) partition: Partition,
    pub(crate) leader: Leader,
}

/// Why a partition cannot make progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// Another attempt may succeed.
    Transient(String),
    /// The topic is unknown, either because it was deleted or because a node's metadata does not have it yet.
    Missing(String),
    /// The fault persists until an operator fixes it, as with a missing permission.
    Refused(String),
    Permanent(String),
    /// TLS or authentication has failed. Every other partition will fail too once its connection ends.
    Login(String),
    /// The topic at the target is promoted, and accepts no more imports.
    Promoted,
}

impl Fault {
    pub(crate) fn of(side: Side, error: &ClientError) -> Self {
        let text = format!("{side}: {error}");
        match error {
            ClientError::UnknownTopic(_) | ClientError::UnknownPartition { .. } => {
                Self::Missing(text)
            }
            ClientError::Security { .. } => Self::Login(text),
            ClientError::Refused {
                code:
                    ErrorCode::OffsetOutOfRange
                    | ErrorCode::UnknownServerError
                    | ErrorCode::BrokerNotAvailable,
                ..
            } => Self::Transient(text),
            _ if error.is_retriable() => Self::Transient(text),
            ClientError::Refused {
                code: ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed,
                ..
            }
            | ClientError::Malformed { .. } => Self::Refused(text),
            // An unrecognized error from the source does not count as permanent. The source may be another Kafka
            // implementation with its own error codes, such as for an exceeded quota.
            ClientError::Refused { .. } if side == Side::Source => Self::Refused(text),
            _ => Self::Permanent(text),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transient(text)
            | Self::Missing(text)
            | Self::Refused(text)
            | Self::Permanent(text)
            | Self::Login(text) => f.write_str(text),
            Self::Promoted => f.write_str("the topic has been promoted"),
        }
    }
}

/// One result for each partition.
pub(crate) type Results<T> = Vec<Result<T, Fault>>;

/// The offsets of a partition. Ends are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) start: i64,
    /// The last stable offset, at most `end`.
    pub(crate) stable: i64,
    /// The high watermark.
    pub(crate) end: i64,
}

/// Pairs each route with `()`, for a request that has no other per-partition arguments.
pub(crate) fn without_arguments(routes: &Results<Route>) -> Results<(Route, ())> {
    let routes = routes.iter().cloned();
    routes.map(|route| Ok((route?, ()))).collect()
}
