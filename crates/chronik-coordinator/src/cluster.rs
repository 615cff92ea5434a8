//! The part of the cluster's metadata that a coordinator reads.

use std::fmt;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::{ChronikVersion, GroupProtocol, TopicId};

/// An immutable view of the cluster's metadata.
pub trait ClusterMetadata: fmt::Debug + Send + Sync {
    /// The index of this view in the metadata log.
    fn version(&self) -> u64;

    /// Whether the cluster has finalised this level of `chronik.version`.
    fn has_level(&self, level: ChronikVersion) -> bool;

    /// The id and partition count of a topic.
    fn topic(&self, name: &str) -> Option<(TopicId, usize)>;

    /// The name of a topic.
    fn topic_name(&self, id: TopicId) -> Option<&str>;

    /// The timeouts of a group, from its group configuration or else from the broker's defaults.
    fn timing(&self, protocol: GroupProtocol, group: &str) -> GroupTiming;

    /// The least time for which a position in `topic` is kept, whatever this node's own setting is. Without a topic,
    /// the least time for any position.
    fn offsets_retention(&self, _topic: Option<&str>) -> Duration {
        Duration::ZERO
    }

    /// The assignor configuration of a Streams group.
    fn streams_config(&self, group: &str) -> StreamsConfig;
}

/// The configuration of a Streams group's assignor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsConfig {
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay: Duration,
    /// `streams.num.standby.replicas`.
    pub standby_replicas: usize,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_tags: Vec<Str>,
}

/// The timeouts of one group. The full setting names are prefixed with the group's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupTiming {
    /// `session.timeout.ms`.
    pub session_timeout: Duration,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `assignment.interval.ms`.
    pub assignment_interval: Duration,
}

impl Default for GroupTiming {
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

    fn has_level(&self, _level: ChronikVersion) -> bool {
        false
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, usize)> {
        None
    }

    fn topic_name(&self, _id: TopicId) -> Option<&str> {
        None
    }

    fn timing(&self, _protocol: GroupProtocol, _group: &str) -> GroupTiming {
        GroupTiming::default()
    }

    fn streams_config(&self, _group: &str) -> StreamsConfig {
        StreamsConfig::default()
    }
}
