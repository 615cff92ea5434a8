//! Limits the backlog that followers have appended and not yet synced. A backlog is the committed records that a
//! replica lacks.
//!
//! All logs share one disk, so every commit waits behind the unsynced backlog. The limit therefore grows only as long
//! as the backlog is synced promptly. It is never below the pending bytes of other appends, so that a catch-up gets
//! half of a saturated disk.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use tokio::sync::Notify;

const LIMIT_MIN: u64 = 512 << 10;
const LIMIT_MAX: u64 = 8 << 20;
/// A sync is prompt if it takes at most this much longer than the fastest one, or at most twice as long.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// After this long without a backlog, the disk is measured again.
const FORGET: Duration = Duration::from_secs(10);

/// The unsynced backlog of a node.
#[derive(Debug, Default)]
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
    since: Instant,
}

impl Backlog {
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
            since: clock.now(),
        }))
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let now = self.clock.now();
        self.backlog
            .limit
            .lock()
            .on_synced(now, self.bytes, now.since(self.since));
        self.backlog.synced.notify_one();
    }
}

/// The limit on unsynced bytes, and its measurements. No I/O.
#[derive(Debug, Default)]
struct Limit {
    /// How far the limit is above [`LIMIT_MIN`].
    extra: u64,
    unsynced: u64,
    fastest: Option<Duration>,
    last_synced: Instant,
}

impl Limit {
    /// A part of any size is admitted if nothing is unsynced.
    fn admit(&mut self, now: Instant, bytes: u64, pending_bytes: u64) -> bool {
        if self.unsynced == 0 && now.since(self.last_synced) > FORGET {
            *self = Self::default();
        }
        let others = pending_bytes.saturating_sub(self.unsynced);
        let limit = (LIMIT_MIN + self.extra).max(others).min(LIMIT_MAX);
        let fits = self.unsynced == 0 || self.unsynced + bytes <= limit;
        if fits {
            self.unsynced += bytes;
        }
        fits
    }

    fn on_synced(&mut self, now: Instant, bytes: u64, took: Duration) {
        self.unsynced -= bytes;
        self.last_synced = now;
        // Smaller parts take a shorter path to the disk, so their time says little about that of large ones.
        if bytes >= LIMIT_MIN / 2 {
            self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
        }
        let fastest = self.fastest.unwrap_or(took);
        self.extra = if took <= fastest + fastest.max(DELAY_MAX) {
            (self.extra + bytes / 16).min(LIMIT_MAX - LIMIT_MIN)
        } else {
            self.extra.saturating_sub(bytes / 2)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: u64 = 512 << 10;

    /// Catches up on a disk that syncs all unsynced bytes together, and returns the bytes and the time of the last
    /// sync.
    fn last_sync(latency_ms: u64, mib_per_second: u64, other_bytes: u64) -> (u64, Duration) {
        let mut limit = Limit::default();
        let mut now = Instant::default();
        let mut last = (0, Duration::ZERO);
        for _ in 0..500 {
            let mut bytes = 0;
            while limit.admit(now, PART, other_bytes + bytes) {
                bytes += PART;
            }
            let took = Duration::from_millis(
                latency_ms + (other_bytes + bytes) * 1000 / (mib_per_second << 20),
            );
            now = now + took;
            (0..bytes / PART).for_each(|_| limit.on_synced(now, PART, took));
            last = (bytes, took);
        }
        last
    }

    #[test]
    fn a_backlog_delays_a_slow_disk_briefly_and_keeps_a_fast_one_busy() {
        let (_, took) = last_sync(3, 40, 0);
        assert!(took < Duration::from_millis(45), "{took:?}");
        assert_eq!(last_sync(1, 1000, 0).0, LIMIT_MAX);
        let (bytes, _) = last_sync(60, 125, 0);
        assert!(bytes >= LIMIT_MAX / 2, "{bytes}");
    }

    #[test]
    fn a_backlog_gets_half_of_a_disk_that_other_appends_saturate() {
        assert!(last_sync(3, 40, 4 << 20).0 >= 4 << 20);
    }
}
