//! The inputs of a partition leader's state machines: the partition's state, the clocks, and the node's settings.

use std::time::Duration;

use chronik_types::{Instant, LeaderEpoch, Offset, Timestamp};

use crate::chunk::Sizes;
use crate::draft::LogView;

/// The stage of tiering that a topic is in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TieringState {
    /// The topic is only backed up.
    #[default]
    Off,
    /// The topic has `remote.storage.enable=true`, but has not been assigned the id of its object store yet.
    Enabled,
    /// The topic has been assigned the id of its object store. Only eviction advances the start of its local log.
    Active,
}

/// A partition that this node leads, at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    /// The current time on the monotonic clock.
    pub now: Instant,
    /// The latest time that the wall clock has shown.
    pub wall: Timestamp,
    /// The wall clock time, or `None` while the clock may be far off. No record expires while it is `None`.
    pub trusted_wall: Option<Timestamp>,
    /// Whether the node deletes objects that are older than the restore window.
    pub is_swept: bool,
    /// The leader's log.
    pub log: LogView,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark (exclusive).
    pub high_watermark: Offset,
    /// The last stable offset (exclusive).
    pub last_stable_offset: Offset,
    /// Whether the high watermark has reached that of every earlier leader.
    pub has_caught_up: bool,
    /// The tiering state of the partition's topic.
    pub tiering: TieringState,
    /// Clients have requested the deletion of the records below this offset.
    pub trim_wanted: Offset,
    /// If a deletion is pending, the log start offset that a manifest must have before the deletion can take effect.
    pub pending_trim: Option<Offset>,
    /// `retention.ms`, if it applies.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`, if it applies.
    pub retention_bytes: Option<u64>,
    /// Retention keeps the records from this offset on, because they have not been written to the topic's Iceberg table
    /// yet.
    pub table_hold: Option<Offset>,
    /// Why nothing can be uploaded now.
    pub obstacle: Option<String>,
}

impl PartitionView {
    /// Returns the time before which records have expired by retention.
    #[must_use]
    pub fn expired_before(&self) -> Timestamp {
        let retention = self.retention_ms.and_then(|ms| i64::try_from(ms).ok());
        match (self.trusted_wall, retention) {
            (Some(now), Some(ms)) => Timestamp::from_millis(now.as_millis().saturating_sub(ms)),
            _ => Timestamp::default(),
        }
    }

    /// Samples the high watermark. Returns `None` while it may be below that of an earlier leader. The sample's time is
    /// the wall clock time; see [`UploadSettings::on_slowest_clock`].
    #[must_use]
    pub fn sample(&self) -> Option<Sample> {
        self.has_caught_up.then_some(Sample {
            time: self.wall,
            offset: self.high_watermark,
        })
    }
}

/// The high watermark at a point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// The wall clock time of the sample.
    pub time: Timestamp,
    /// The high watermark (exclusive).
    pub offset: Offset,
}

/// The settings of a node's backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadSettings {
    /// `chronik.remote.upload.interval.ms`
    pub interval: Duration,
    /// The sizes of chunks and pages.
    pub sizes: Sizes,
}

impl UploadSettings {
    /// The pause between two checks of the partitions.
    #[must_use]
    pub fn tick(&self) -> Duration {
        (self.interval / 4).min(Duration::from_secs(1))
    }

    /// The delay between the start of an upload round and the sampling of the high watermarks.
    #[must_use]
    pub fn margin(&self) -> Duration {
        (self.interval / 25).min(Duration::from_secs(2))
    }

    /// The earliest time that another node's clock is assumed to show when this node's shows `wall`. A transaction that
    /// any coordinator has decided before that time has all its records in a sample that is taken now.
    #[must_use]
    pub fn on_slowest_clock(&self, wall: Timestamp) -> Timestamp {
        let skew = i64::try_from(self.margin().as_millis() / 2).unwrap_or(0);
        Timestamp::from_millis(wall.as_millis().saturating_sub(skew))
    }
}
