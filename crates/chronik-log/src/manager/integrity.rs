//! Hands corrupt logs and scrub requests to the server, and reports their counters.
//!
//! Out of scope: the tasks that scrub and repair, which the server runs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_types::{Instant, Offset};

use super::LogManager;
use crate::log::PartitionLog;

/// Counters of scrub and repair since the start, and what is corrupt now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IntegrityStats {
    /// Bytes of segments that the scrub has verified.
    pub scrubbed_bytes: u64,
    /// Passes of the scrub over all logs.
    pub scrub_passes: u64,
    /// Segments whose indexes were rebuilt.
    pub indexes_rebuilt: u64,
    /// Corrupt ranges found.
    pub ranges_found: u64,
    /// Corrupt ranges repaired.
    pub ranges_repaired: u64,
    /// Corrupt ranges that are not repaired.
    pub ranges_corrupt: usize,
    /// When the oldest unrepaired range was found.
    pub corrupt_since: Option<Instant>,
}

impl LogManager {
    /// The logs that have [findings](PartitionLog::findings).
    #[must_use]
    pub fn damaged_logs(&self) -> Vec<Arc<PartitionLog>> {
        let logs = self.logs.lock();
        let mut damaged = self.shared.integrity.damaged.lock();
        damaged.retain(|id| logs.by_id.contains_key(id));
        let found = damaged.iter().filter_map(|id| logs.by_id.get(id));
        found.cloned().collect()
    }

    /// Waits until a corrupt range has been found since the last call. Only one task may call this.
    pub async fn damage_found(&self) {
        self.shared.integrity.damage_found.notified().await;
    }

    /// Takes the next segment for which a scrub was requested, as its log and base offset.
    #[must_use]
    pub fn take_scrub_request(&self) -> Option<(Arc<PartitionLog>, Offset)> {
        loop {
            let (id, base) = self.shared.integrity.requests.lock().pop_first()?;
            if let Some(log) = self.get(id.topic_id, id.partition) {
                return Some((log, base));
            }
        }
    }

    /// Waits until a scrub has been requested since the last call. Only one task may call this.
    pub async fn scrub_requested(&self) {
        self.shared.integrity.scrub_requested.notified().await;
    }

    /// Makes `segment-gaps` files mandatory: if a compacted log lacks the file, its offset gaps count as corrupt
    /// ranges. Older releases created logs without the file. This call is therefore safe only after an earlier start
    /// has written the file for those logs.
    pub fn require_gap_files(&self) {
        self.shared
            .integrity
            .requires_gaps
            .store(true, Ordering::Relaxed);
    }

    /// Counts a completed pass of the scrub.
    pub fn note_scrub_pass(&self) {
        let passes = &self.shared.integrity.scrub_passes;
        passes.fetch_add(1, Ordering::Relaxed);
    }

    /// See [`IntegrityStats`].
    #[must_use]
    pub fn integrity_stats(&self) -> IntegrityStats {
        let logs = self.damaged_logs();
        let integrity = &self.shared.integrity;
        let findings: Vec<_> = logs.iter().flat_map(|log| log.findings()).collect();
        IntegrityStats {
            scrubbed_bytes: integrity.scrubbed_bytes.load(Ordering::Relaxed),
            scrub_passes: integrity.scrub_passes.load(Ordering::Relaxed),
            indexes_rebuilt: integrity.indexes_rebuilt.load(Ordering::Relaxed),
            ranges_found: integrity.ranges_found.load(Ordering::Relaxed),
            ranges_repaired: integrity.ranges_repaired.load(Ordering::Relaxed),
            ranges_corrupt: findings.len(),
            corrupt_since: findings.iter().map(|finding| finding.since).min(),
        }
    }
}
