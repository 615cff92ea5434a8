//! Limits the backlog that followers have appended and not yet synced. A backlog is the committed records that a
//! replica lacks.
//!
//! All logs share one disk, so a journal commit can wait behind the unsynced backlog. The limit therefore grows while
//! commits are prompt, and is halved by each slow one. It is never below the pending bytes of other appends, so that a
//! catch-up gets half of a saturated disk.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use tokio::sync::Notify;

const LIMIT_MIN: u64 = 512 << 10;
const LIMIT_MAX: u64 = 16 << 20;
/// After this long without a backlog, the limit starts low again.
const FORGET: Duration = Duration::from_secs(10);

/// The unsynced backlog of a node.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// Held by the caller that is admitted next. Tokio's mutex is fair, so the leaders take turns.
    turn: tokio::sync::Mutex<()>,
    limit: Mutex<Limit>,
    synced: Notify,
}

/// The right to append a part of a backlog. The part counts as unsynced until all clones are dropped.
#[derive(Clone, Debug)]
pub struct BacklogPermit(#[expect(dead_code, reason = "it acts when it is dropped")] Arc<Admitted>);

#[derive(Debug)]
struct Admitted {
    backlog: Arc<Backlog>,
    clock: Clock,
    bytes: u64,
}

impl Backlog {
    /// A backlog takes at most half of `pending_bytes_max`, the limit for all appends.
    pub(crate) fn new(pending_bytes_max: u64) -> Self {
        Self {
            turn: tokio::sync::Mutex::default(),
            limit: Mutex::new(Limit::new(pending_bytes_max / 2)),
            synced: Notify::new(),
        }
    }

    pub(super) fn on_slow_commit(&self) {
        self.limit.lock().on_slow_commit();
    }

    /// Waits until `bytes` may be appended. `pending_bytes` returns the unsynced bytes of all appends.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        clock: &Clock,
        bytes: u64,
        pending_bytes: impl Fn() -> u64,
    ) -> BacklogPermit {
        let _turn = self.turn.lock().await;
        loop {
            let pending_bytes = pending_bytes();
            if self.limit.lock().admit(clock.now(), bytes, pending_bytes) {
                break;
            }
            self.synced.notified().await;
        }
        BacklogPermit(Arc::new(Admitted {
            backlog: Arc::clone(self),
            clock: clock.clone(),
            bytes,
        }))
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.backlog
            .limit
            .lock()
            .on_synced(self.clock.now(), self.bytes);
        self.backlog.synced.notify_one();
    }
}

/// The limit on unsynced bytes, and its measurements. No I/O.
#[derive(Debug)]
struct Limit {
    bytes: u64,
    bytes_max: u64,
    unsynced: u64,
    last_synced: Instant,
}

impl Limit {
    fn new(bytes_max: u64) -> Self {
        Self {
            bytes: LIMIT_MIN,
            bytes_max: bytes_max.clamp(LIMIT_MIN, LIMIT_MAX),
            unsynced: 0,
            last_synced: Instant::default(),
        }
    }

    /// A part of any size is admitted if nothing is unsynced.
    fn admit(&mut self, now: Instant, bytes: u64, pending_bytes: u64) -> bool {
        if self.unsynced == 0 && now.since(self.last_synced) > FORGET {
            *self = Self::new(self.bytes_max);
        }
        let others = pending_bytes.saturating_sub(self.unsynced);
        let limit = self.bytes.max(others).min(self.bytes_max);
        let fits = self.unsynced == 0 || self.unsynced + bytes <= limit;
        if fits {
            self.unsynced += bytes;
        }
        fits
    }

    fn on_slow_commit(&mut self) {
        self.bytes = (self.bytes / 2).max(LIMIT_MIN);
    }

    fn on_synced(&mut self, now: Instant, bytes: u64) {
        self.unsynced -= bytes;
        self.last_synced = now;
        self.bytes = (self.bytes + bytes / 16).min(self.bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: u64 = 512 << 10;

    /// Catches up on a disk on which each commit waits for all unsynced bytes. Returns the backlog's bytes and the
    /// commit's duration for each round, after the first 200.
    fn rounds(latency_ms: u64, mib_per_second: u64, other_bytes: u64) -> Vec<(u64, Duration)> {
        let mut limit = Limit::new(u64::MAX);
        let mut now = Instant::default();
        let mut load = crate::journal::disk_load::DiskLoad::default();
        let round = || {
            let mut bytes = 0;
            while limit.admit(now, PART, other_bytes + bytes) {
                bytes += PART;
            }
            let took = Duration::from_millis(
                latency_ms + (other_bytes + bytes) * 1000 / (mib_per_second << 20),
            );
            now = now + took;
            if load.on_commit(now, took) {
                limit.on_slow_commit();
            }
            limit.on_synced(now, bytes);
            (bytes, took)
        };
        std::iter::repeat_with(round)
            .take(400)
            .collect::<Vec<_>>()
            .split_off(200)
    }

    #[test]
    fn a_backlog_delays_a_slow_disk_briefly_and_keeps_a_fast_or_distant_one_busy() {
        assert!(
            rounds(3, 40, 0)
                .iter()
                .all(|(_, took)| *took < Duration::from_millis(45))
        );
        assert!(
            rounds(1, 1000, 0)
                .iter()
                .all(|(bytes, _)| *bytes >= 5 << 20)
        );
        assert!(
            rounds(60, 125, 0)
                .iter()
                .all(|(bytes, _)| *bytes >= 4 << 20)
        );
    }

    #[test]
    fn a_backlog_gets_half_of_a_disk_that_other_appends_saturate() {
        assert!(
            rounds(3, 40, 4 << 20)
                .iter()
                .all(|(bytes, _)| *bytes >= 4 << 20)
        );
    }
}
