//! The backup of one node, from DescribeOperations.

use std::time::Duration;

use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_response as m;
use chronik_types::Uuid;

use super::operation::count;

/// How far the store has the partitions that a node leads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeBackup {
    /// Its `chronik.remote.url`.
    pub url: String,
    /// `None` until it has reached the store.
    pub store_id: Option<Uuid>,
    /// Its `chronik.remote.upload.interval.ms`.
    pub interval: Duration,
    /// Its `chronik.remote.restore.window.ms`; `None` if it deletes nothing.
    pub window: Option<Duration>,
    /// Those that it leads and backs up.
    pub partitions: u64,
    /// The committed offsets that the store lacks.
    pub lag_offsets: u64,
    /// The oldest of their records is at most this old.
    pub lag: Duration,
    /// The partition that has that record.
    pub lagging_partition: Option<String>,
    /// Since its last stored round, which has the groups' offsets; `None` before the first.
    pub round_age: Option<Duration>,
    /// Whether `lag` or `round_age` exceeds two intervals.
    pub is_behind: bool,
    /// Why its last attempt has failed.
    pub error: Option<String>,
    /// Topics whose first backup is not finished; at most 1,000.
    pub incomplete_topics: Vec<String>,
    /// Partitions that have lately lost records which the store still has; at most 1,000.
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
