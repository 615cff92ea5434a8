//! What the backup's task has done so far, for the status and the metrics.
//!
//! The task may wait for the store without a limit, so readers compare these facts with the present.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_remote::{Counters, Place};
use chronik_types::{Offset, Timestamp, TopicId, Uuid};

#[derive(Default)]
pub(crate) struct BackupProgress {
    pub(crate) requests: Arc<Counters>,
    pub(crate) facts: Mutex<BackupFacts>,
}

#[derive(Default)]
pub(crate) struct BackupFacts {
    /// Since when the task has been running.
    pub(crate) started: Option<Timestamp>,
    /// When it last looked for new partitions.
    pub(crate) scanned: Option<Timestamp>,
    /// The beginning of the last round whose group offsets, catalog and index are stored.
    pub(crate) round: Option<Timestamp>,
    pub(crate) store_id: Option<Uuid>,
    /// Why the last attempt at any object has failed.
    pub(crate) error: Option<String>,
    /// Why the last two sweeps have failed.
    pub(crate) sweep_error: Option<String>,
    /// Why tiered records that are due cannot be evicted.
    pub(crate) eviction_error: Option<String>,
    /// The partition counts in the newest catalog that this node has written.
    pub(crate) cataloged: BTreeMap<TopicId, usize>,
    pub(crate) partitions: BTreeMap<Place, Coverage>,
}

/// What the store has of a partition that this node leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Coverage {
    /// It has the committed records below this offset.
    pub(crate) end: Offset,
    /// When it last had all of them, or else when this node became the leader.
    pub(crate) whole_at: Timestamp,
    /// False until it has had all of them once.
    pub(crate) is_complete: bool,
    /// Whether it has records that the log has lately lost.
    pub(crate) is_shortened: bool,
}
