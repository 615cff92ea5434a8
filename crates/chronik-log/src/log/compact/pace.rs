//! Throttles a compaction, and stops it when the manager closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::CleanError;
use crate::config::MaintenanceOptions;
use crate::log::Shared;

/// How fast a compaction may go, and whether it may go on.
#[derive(Debug)]
pub(crate) struct Pace {
    shared: Arc<Shared>,
    /// Tells that there may be another rate.
    upkeep: watch::Receiver<MaintenanceOptions>,
    stopped: watch::Receiver<bool>,
}

impl Pace {
    pub(crate) fn new(shared: &Arc<Shared>, stopped: watch::Receiver<bool>) -> Self {
        Self {
            shared: Arc::clone(shared),
            upkeep: shared.maintenance_changes(),
            stopped,
        }
    }

    /// Counts bytes read and written, and waits as long as they should have taken. An error once
    /// the manager closes.
    pub(crate) async fn spend(&mut self, read: u64, written: u64) -> Result<(), CleanError> {
        let Self {
            shared,
            upkeep,
            stopped,
        } = self;
        let stats = &shared.stats;
        stats.cleaner_read_bytes.fetch_add(read, Ordering::Relaxed);
        stats
            .cleaner_written_bytes
            .fetch_add(written, Ordering::Relaxed);
        let clock = &shared.env.clock;
        let due = shared
            .cleaner
            .bandwidth
            .lock()
            .spend(clock.now(), read + written);
        let wait = async {
            tokio::select! {
                () = clock.sleep_until(due) => {}
                // What was to be waited for at the old rate is forgotten.
                _ = upkeep.changed() => {}
            }
            shared.journal.queue.wait_for_journal_space().await;
        };
        let mut stop = stopped.clone();
        tokio::select! {
            () = wait => {}
            _ = stop.wait_for(|stopped| *stopped) => {}
        }
        if *stopped.borrow() {
            return Err(CleanError::Changed);
        }
        Ok(())
    }

    /// Counts records that are gone.
    pub(crate) fn dropped(&self, records: u64) {
        let stats = &self.shared.stats;
        stats
            .cleaner_records_dropped
            .fetch_add(records, Ordering::Relaxed);
    }
}
