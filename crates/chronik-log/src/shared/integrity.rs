//! Tracks the logs that have corrupt ranges, and the segments that are to be scrubbed ahead of schedule.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use chronik_io::sync::Mutex;
use chronik_types::Offset;
use tokio::sync::Notify;

use crate::journal::record::LogId;

/// The state of corruption tracking and scrubbing, shared by all logs of a data directory.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    pub(crate) damaged: Mutex<BTreeSet<LogId>>,
    pub(crate) damage_found: Notify,
    /// The segments to scrub ahead of schedule, by log and base offset.
    pub(crate) requests: Mutex<BTreeSet<(LogId, Offset)>>,
    pub(crate) scrub_requested: Notify,
    pub(crate) scrubbed_bytes: AtomicU64,
    pub(crate) indexes_rebuilt: AtomicU64,
    pub(crate) ranges_repaired: AtomicU64,
    pub(crate) ranges_found: AtomicU64,
    pub(crate) scrub_passes: AtomicU64,
    /// Whether every log with gaps is known to have written its `segment-gaps` file.
    pub(crate) requires_gaps: AtomicBool,
}

impl Integrity {
    /// Records that a log has a new corrupt range.
    pub(crate) fn add_damaged(&self, log: LogId) {
        self.damaged.lock().insert(log);
        self.ranges_found.fetch_add(1, Ordering::Relaxed);
        self.damage_found.notify_one();
    }

    /// Triggers another attempt to repair the known corrupt ranges, without the usual pause.
    pub(crate) fn request_repair(&self) {
        self.damage_found.notify_one();
    }

    pub(crate) fn remove_damaged(&self, log: LogId) {
        self.damaged.lock().remove(&log);
    }

    pub(crate) fn request_scrub(&self, log: LogId, base: Offset) {
        if self.requests.lock().insert((log, base)) {
            self.scrub_requested.notify_one();
        }
    }
}
