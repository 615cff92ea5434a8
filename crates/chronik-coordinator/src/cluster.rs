//! What a coordinator reads of the cluster's metadata.

use std::fmt;
use std::time::Duration;

use chronik_types::TopicId;

/// An immutable view of the cluster's metadata.
pub trait ClusterMetadata: fmt::Debug + Send + Sync {
    /// Its index in the metadata log.
    fn version(&self) -> u64;

    /// The id and partition count of a topic.
    fn topic(&self, name: &str) -> Option<(TopicId, usize)>;

    /// The name of a topic.
    fn topic_name(&self, id: TopicId) -> Option<&str>;

    /// The configuration of a consumer group: its own, or else the broker's.
    fn consumer_timing(&self, group: &str) -> ConsumerTiming;
}

/// The configuration of one consumer group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsumerTiming {
    /// `consumer.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval: Duration,
}

impl Default for ConsumerTiming {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::from_secs(1),
        }
    }
}

/// The metadata of a shard that is still loading.
#[derive(Debug)]
pub(crate) struct NoMetadata;

impl ClusterMetadata for NoMetadata {
    fn version(&self) -> u64 {
        0
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, usize)> {
        None
    }

    fn topic_name(&self, _id: TopicId) -> Option<&str> {
        None
    }

    fn consumer_timing(&self, _group: &str) -> ConsumerTiming {
        ConsumerTiming::default()
    }
}
