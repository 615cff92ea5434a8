//! The settings that the group coordinator's decisions depend on.

use std::sync::Arc;
use std::time::Duration;

use crate::assignor::Assignor;
use crate::memory::CoordinatorMemory;

/// Kafka's broker settings for groups, and Chronik's own limits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max: Duration,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`, in members.
    pub group_size_max: usize,
    /// `group.consumer.max.size`, in members.
    pub consumer_group_size_max: usize,
    /// `group.share.max.size`, in members.
    pub share_group_size_max: usize,
    /// `group.streams.max.size`, in members.
    pub streams_group_size_max: usize,
    /// `group.consumer.assignors`; the first is the default.
    pub assignors: Vec<Assignor>,
    /// Whether `group.consumer.migration.policy` lets a classic group with members become a consumer group.
    pub may_upgrade: bool,
    /// Whether `group.consumer.migration.policy` lets a consumer group with members become a classic group.
    pub may_downgrade: bool,
    /// `offset.metadata.max.bytes`; Kafka counts UTF-16 code units.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`: the longest delay before expired offsets are removed.
    pub offsets_retention_check_interval: Duration,
    /// The memory limit for the members of all groups of the shard, in bytes: metadata, assignments and pending ids.
    pub held_bytes_max: usize,
    /// The memory budget that all group shards of the node share. It covers members, ids, offsets with their metadata,
    /// and events.
    pub memory_budget: Arc<CoordinatorMemory>,
    /// The maximum number of members of one group that have an id but have not joined with it yet.
    pub pending_members_max: usize,
    /// The maximum number of groups in the shard.
    pub groups_max: usize,
    /// The maximum number of committed offsets in the shard.
    pub offsets_max: usize,
    /// The maximum size of the batch with one decision's records. A request that needs more is refused before its
    /// records are built.
    pub batch_bytes_max: usize,
    /// The maximum size of the OffsetFetch response for one group, measured in memory before it is encoded.
    pub response_bytes_max: usize,
    /// The seed for hashing group ids, so that clients cannot choose ids that collide. It is random on a real node, and
    /// derived from the run's seed in a simulation.
    pub hash_seed: u64,
}

impl Default for Settings {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(30 * 60),
            initial_rebalance_delay: Duration::from_secs(3),
            group_size_max: usize::MAX,
            consumer_group_size_max: usize::MAX,
            share_group_size_max: 200,
            streams_group_size_max: usize::MAX,
            assignors: Assignor::ALL.to_vec(),
            may_upgrade: true,
            may_downgrade: true,
            offset_metadata_max: 4096,
            offsets_retention: Duration::from_secs(10_080 * 60),
            offsets_retention_check_interval: Duration::from_secs(600),
            held_bytes_max: 64 << 20,
            memory_budget: Arc::new(CoordinatorMemory::new(usize::MAX)),
            pending_members_max: 10_000,
            groups_max: 200_000,
            offsets_max: 4_000_000,
            batch_bytes_max: 1_048_588,
            response_bytes_max: 64 << 20,
            hash_seed: 0,
        }
    }
}
