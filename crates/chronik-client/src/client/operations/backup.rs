//! The backup status of one node, from DescribeOperations.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_response as m;
use chronik_types::Uuid;

use super::operation::count;

/// The backup progress of the partitions that a node leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeBackup {
    /// The node's `chronik.remote.url`.
    pub url: String,
    /// The store's id; `None` until the node has reached the store.
    pub store_id: Option<Uuid>,
    /// The node's `chronik.remote.upload.interval.ms`.
    pub interval: Duration,
    /// The node's `chronik.remote.restore.window.ms`; `None` if the node deletes nothing from the store.
    pub window: Option<Duration>,
    /// The number of partitions that the node leads and backs up.
    pub partitions: u64,
    /// The number of committed offsets that are not in the store yet.
    pub lag_offsets: u64,
    /// An upper bound on the age of the oldest committed record that is not in the store yet.
    pub lag: Duration,
    /// The partition with the oldest record that is not in the store yet.
    pub lagging_partition: Option<String>,
    /// The time since the node last completed a periodic upload, which includes the groups' offsets. It is `None`
    /// before the first upload.
    pub round_age: Option<Duration>,
    /// Whether `lag` or `round_age` exceeds twice the upload interval.
    pub is_behind: bool,
    /// The error of the last upload attempt, if it failed.
    pub error: Option<String>,
    /// Topics whose first backup is not finished; at most 1,000.
    pub incomplete_topics: Vec<String>,
    /// Partitions that have recently lost records, but whose backup still has those records. At most 1,000 are listed.
    pub shortened_partitions: Vec<String>,
}

impl NodeBackup {
    pub(super) fn read(status: &m::NodeBackup) -> Self {
        let texts = |names: &[Str]| names.iter().map(ToString::to_string).collect();
        let millis = |millis: i64| u64::try_from(millis).ok().map(Duration::from_millis);
        Self {
            url: status.url.to_string(),
            store_id: Some(status.store_id).filter(|id| *id != Uuid::default()),
            interval: millis(status.interval_ms).unwrap_or_default(),
            window: millis(status.window_ms),
            partitions: count(status.partitions),
            lag_offsets: count(status.lag_offsets),
            lag: millis(status.lag_ms).unwrap_or_default(),
            lagging_partition: status.lagging_partition.as_ref().map(ToString::to_string),
            round_age: millis(status.round_age_ms),
            is_behind: status.behind,
            error: status.error.as_ref().map(ToString::to_string),
            incomplete_topics: texts(&status.incomplete_topics),
            shortened_partitions: texts(&status.shortened_partitions),
        }
    }
}
