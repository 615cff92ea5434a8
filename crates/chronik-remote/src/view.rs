//! The inputs of a partition leader's state machines: the partition's state, the clocks, and the node's settings.

use std::time::Duration;

use chronik_types::{Instant, LeaderEpoch, Offset, Timestamp};

use crate::chunk::Sizes;
use crate::draft::LogView;

/// How far a topic is tiered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TieringState {
    /// It is only backed up.
    #[default]
    Off,
    /// It has `remote.storage.enable=true`, and waits for its store's id.
    Enabled,
    /// It has the id. Only the eviction moves its log's start.
    Active,
}

/// A partition that this node leads, at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    /// By the monotonic clock.
    pub now: Instant,
    /// The latest time that the wall clock has shown.
    pub wall: Timestamp,
    /// `None` while the wall clock may be far off. No record expires then.
    pub trusted_wall: Option<Timestamp>,
    /// Whether the node deletes what has left the restore window.
    pub is_swept: bool,
    /// The leader's log.
    pub log: LogView,
    /// The present one.
    pub leader_epoch: LeaderEpoch,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Exclusive.
    pub last_stable_offset: Offset,
    /// Whether the high watermark is not below that of an earlier leader.
    pub has_caught_up: bool,
    /// That of its topic.
    pub tiering: TieringState,
    /// Clients have asked to delete the records below this offset.
    pub trim_wanted: Offset,
    /// The start that a manifest must have before a deletion can take effect, if one waits.
    pub pending_trim: Option<Offset>,
    /// `retention.ms`, if it applies.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`, if it applies.
    pub retention_bytes: Option<u64>,
    /// Retention keeps the records from this offset on, because the topic's table lacks them.
    pub table_hold: Option<Offset>,
    /// Why nothing can be uploaded now.
    pub obstacle: Option<String>,
}

impl PartitionView {
    /// Retention deletes the records from before this time.
    #[must_use]
    pub fn expired_before(&self) -> Timestamp {
        let retention = self.retention_ms.and_then(|ms| i64::try_from(ms).ok());
        match (self.trusted_wall, retention) {
            (Some(now), Some(ms)) => Timestamp::from_millis(now.as_millis().saturating_sub(ms)),
            _ => Timestamp::default(),
        }
    }

    /// The high watermark now, if it has everything that is committed.
    #[must_use]
    pub fn sample(&self) -> Option<Sample> {
        self.has_caught_up.then_some(Sample {
            time: self.wall,
            offset: self.high_watermark,
        })
    }
}

/// The high watermark at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// By the wall clock.
    pub time: Timestamp,
    /// Exclusive.
    pub offset: Offset,
}

/// The settings of a node's backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadSettings {
    /// `chronik.remote.upload.interval.ms`
    pub interval: Duration,
    /// Of chunks and pages.
    pub sizes: Sizes,
}

impl UploadSettings {
    /// The pause between two checks of the partitions.
    #[must_use]
    pub fn tick(&self) -> Duration {
        (self.interval / 4).min(Duration::from_secs(1))
    }

    /// How long after a round's beginning the high watermarks are sampled.
    #[must_use]
    pub fn margin(&self) -> Duration {
        (self.interval / 25).min(Duration::from_secs(2))
    }
}
