//! Decides whether a commit may start while the previous one is still being written. No I/O.
//!
//! An append that arrives during a write otherwise waits for that write and then for its own. Overlapping removes the
//! first wait, but makes more commits. It is therefore used only on a disk with latency, under a light load, and below
//! the rate of writes that a cloud volume allows.

use std::time::Duration;

use chronik_types::Instant;

/// The most commits in flight. A third one gains nothing on a volume that takes 1 ms.
pub(in crate::manager) const IN_FLIGHT_MAX: usize = 2;
/// With more pending bytes than this, larger commits gain more than earlier ones.
pub(in crate::manager) const PENDING_BYTES_MAX: u64 = 64 << 10;
/// Commits overlap only while they start at most this often on average, and usually take at least this long. That
/// leaves a third of a volume's 3,000 writes a second to other work.
const INTERVAL: Duration = Duration::from_micros(500);
/// How far the commits may be ahead of that rate.
const BURST: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(in crate::manager) struct Overlap {
    /// When the next commit would start if the commits so far had kept to [`INTERVAL`].
    next_due: Instant,
}

impl Overlap {
    pub(in crate::manager) fn on_started(&mut self, now: Instant) {
        self.next_due = self.next_due.clamp(now, now + BURST) + INTERVAL;
    }

    pub(super) fn is_useful(&self, now: Instant, commit_time: Duration) -> bool {
        commit_time >= INTERVAL && self.next_due <= now + BURST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_overlap_only_on_a_slow_disk_and_at_a_limited_rate() {
        let mut overlap = Overlap::default();
        assert!(!overlap.is_useful(Instant::default(), Duration::from_micros(160)));
        let mut started = 0;
        for now in (0..10_000).map(|step| Instant::from_nanos(step * 100_000)) {
            if overlap.is_useful(now, Duration::from_millis(1)) {
                overlap.on_started(now);
                started += 1;
            }
        }
        assert!((2_000..2_020).contains(&started), "{started} in a second");
    }
}
