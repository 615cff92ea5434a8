//! Throttles a compaction to its configured I/O rate, and slows it down further when journal commits are slow. Also
//! stops the compaction when the log manager closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::CleanError;
use crate::config::MaintenanceOptions;
use crate::log::Shared;
use crate::shared::backoff::Backoff;

/// The throttle and the stop signal of a compaction.
#[derive(Debug)]
pub(crate) struct Pace {
    shared: Arc<Shared>,
    /// Signals that the configured rate may have changed.
    options: watch::Receiver<MaintenanceOptions>,
    stopped: watch::Receiver<bool>,
    backoff: Backoff,
}

impl Pace {
    pub(crate) fn new(shared: &Arc<Shared>, stopped: watch::Receiver<bool>) -> Self {
        Self {
            shared: Arc::clone(shared),
            options: shared.maintenance_changes(),
            backoff: Backoff::new(shared),
            stopped,
        }
    }

    /// Counts the bytes read and written, and waits as long as the rate limit requires for them. Fails once the log
    /// manager closes.
    pub(crate) async fn spend(&mut self, read: u64, written: u64) -> Result<(), CleanError> {
        let Self {
            shared,
            options,
            stopped,
            ..
        } = self;
        let stats = &shared.stats;
        stats.cleaner_read_bytes.fetch_add(read, Ordering::Relaxed);
        stats
            .cleaner_written_bytes
            .fetch_add(written, Ordering::Relaxed);
        let clock = &shared.env.clock;
        let now = clock.now();
        let due = shared.cleaner.bandwidth.lock().spend(now, read + written);
        let due = due.max(self.backoff.next_step(shared, now));
        let wait = async {
            if now < due {
                tokio::select! {
                    () = clock.sleep_until(due) => {}
                    // A change of the settings cancels the delay that was computed at the old rate.
                    _ = options.changed() => {}
                }
            }
            shared.journal.queue.wait_for_journal_space().await;
        };
        let mut stop = stopped.clone();
        tokio::select! {
            () = wait => {}
            _ = stop.wait_for(|stopped| *stopped) => {}
        }
        self.backoff.resume(clock.now());
        if *stopped.borrow() {
            return Err(CleanError::Changed);
        }
        Ok(())
    }

    /// Counts the records that compaction has removed.
    pub(crate) fn dropped(&self, records: u64) {
        let stats = &self.shared.stats;
        stats
            .cleaner_records_dropped
            .fetch_add(records, Ordering::Relaxed);
    }
}
