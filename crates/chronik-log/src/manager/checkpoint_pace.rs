//! Spreads a checkpoint of many logs over time, so that commits do not queue behind thousands of writes.
//!
//! The pace depends on how fast the journal fills. The checkpoint interval is measured in journaled bytes, and all logs
//! should be synced by the time that half of the next interval has been journaled. If the disk falls behind, each step
//! syncs more logs, which lowers the cost per log. Out of scope: I/O, which is in `housekeeper`.

use std::time::Duration;

/// The most logs that are synced in one step. They share one commit of the filesystem's journal.
pub(super) const STEP_LOGS_MAX: u64 = 16;
/// The checkpoint interval in bytes is divided by this number to limit the logs in one step. A very short interval
/// therefore has smaller steps.
const INTERVAL_BYTES_PER_LOG: u64 = 64 << 10;
/// The longest pause between two steps, and the longest duration of the whole checkpoint. These limits set the pace
/// under a light load.
const PAUSE_MAX: Duration = Duration::from_millis(100);
const DURATION_MAX: Duration = Duration::from_secs(10);

/// The schedule of one checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    logs: usize,
    step_logs: usize,
    interval_bytes: u64,
}

impl Pace {
    pub(super) fn new(logs: usize, interval_bytes: u64) -> Self {
        let step_logs = (interval_bytes / INTERVAL_BYTES_PER_LOG).clamp(1, STEP_LOGS_MAX) as usize;
        Self {
            logs,
            step_logs,
            interval_bytes,
        }
    }

    /// How many logs are due, given the time and the journaled bytes since the checkpoint began.
    pub(super) fn due(self, elapsed: Duration, journaled: u64) -> usize {
        let steps = self.logs.div_ceil(self.step_logs) as f64;
        let share = (2.0 * journaled as f64 / self.interval_bytes as f64)
            .max(elapsed.div_duration_f64(DURATION_MAX));
        let passed = (share * steps)
            .max(elapsed.div_duration_f64(PAUSE_MAX))
            .min(steps);
        ((passed as usize + 1) * self.step_logs).min(self.logs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_become_due_with_the_journal_or_with_time() {
        let due = |logs, millis, mib: u64| {
            Pace::new(logs, 64 << 20).due(Duration::from_millis(millis), mib << 20)
        };
        assert_eq!([0, 16, 1024].map(|logs| due(logs, 0, 0)), [0, 16, 16]);
        assert_eq!(
            [16, 32, 9999].map(|mib| due(1024, 0, mib)),
            [528, 1024, 1024]
        );
        assert_eq!(
            [99, 250, 6400].map(|millis| due(1024, millis, 0)),
            [16, 48, 1024]
        );
        assert_eq!(due(50_000, 10_000, 0), 50_000);
    }
}
