//! Room on the disk: below a reserve produce is refused and nothing is copied, while reads and metadata
//! go on. Others lead what they can meanwhile, which `lifecycle` sees to.
//!
//! The metadata log must never meet a full disk (it would be fatal), so clients stop before. The
//! filesystem is asked by those who write, at most once a second; a node at rest asks now and then.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use chronik_io::Env;
use chronik_io::fs::Space;
use chronik_io::sync::Mutex;
use tokio::sync::Notify;

/// How old the answer may be that an append relies on, in milliseconds.
const AGE_MAX_MS: i64 = 1000;
/// How often a node asks to which nobody writes.
const INTERVAL: Duration = Duration::from_secs(5);
const GIB: u64 = 1 << 30;

/// The bytes below which produce is refused.
pub(crate) fn reserve_of(set: Option<u64>, space: Space) -> u64 {
    set.unwrap_or_else(|| GIB.min(space.total / 20))
}

/// Once the reserve was used there has to be a little more: else leaders would change with every segment
/// that retention takes.
fn is_used(available: u64, reserve: u64, was_used: bool) -> bool {
    let more = if was_used { reserve / 8 } else { 0 };
    available < reserve.saturating_add(more)
}

/// See the module's documentation.
pub(crate) struct DiskSpace {
    env: Env,
    path: PathBuf,
    reserve: Option<u64>,
    latest: Mutex<Option<Space>>,
    reserve_used: AtomicBool,
    changed: Notify,
    /// When the filesystem was last asked, in wall-clock milliseconds.
    asked: AtomicI64,
}

impl DiskSpace {
    pub(crate) fn new(env: Env, path: PathBuf, reserve: Option<u64>) -> Self {
        Self {
            env,
            path,
            reserve,
            latest: Mutex::new(None),
            reserve_used: AtomicBool::new(false),
            changed: Notify::new(),
            asked: AtomicI64::new(i64::MIN),
        }
    }

    /// Whether nothing may be written for clients at `now`, in wall-clock milliseconds.
    pub(crate) fn is_reserve_used(&self, now: i64) -> bool {
        let asked = self.asked.load(Ordering::Relaxed);
        // A clock that was set back asks at once, and one caller asks for all.
        let is_due = now.saturating_sub(asked) >= AGE_MAX_MS || now < asked;
        let order = Ordering::Relaxed;
        if is_due
            && self
                .asked
                .compare_exchange(asked, now, order, order)
                .is_ok()
        {
            self.refresh();
        }
        self.reserve_used.load(Ordering::Relaxed)
    }

    /// Whether nothing could be written for clients when the filesystem was last asked.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve_used.load(Ordering::Relaxed)
    }

    /// Returns once that is otherwise than at the last call. For one caller.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// What the filesystem said last.
    pub(crate) fn latest(&self) -> Option<Space> {
        *self.latest.lock()
    }

    /// What records may take of this space: nothing while produce is refused.
    pub(crate) fn usable(&self, space: Space) -> u64 {
        let reserve = reserve_of(self.reserve, space);
        match self.is_full() {
            true => 0,
            false => space.available.saturating_sub(reserve),
        }
    }

    /// Asks the filesystem once.
    pub(crate) fn refresh(&self) {
        let Ok(space) = self.env.disk.space(&self.path) else {
            return;
        };
        let reserve = reserve_of(self.reserve, space);
        let used = is_used(space.available, reserve, self.is_full());
        if self.reserve_used.swap(used, Ordering::Relaxed) != used {
            self.changed.notify_one();
            if used {
                tracing::error!(
                    event = "disk_full",
                    available = space.available,
                    reserve,
                    "disk full: free space is below the reserve; rejecting produce requests until space is freed"
                );
            } else {
                tracing::info!(
                    event = "disk_freed",
                    available = space.available,
                    reserve,
                    "disk space is available again; accepting produce requests"
                );
            }
        }
        *self.latest.lock() = Some(space);
    }

    /// Keeps asking.
    pub(crate) async fn watch(&self) {
        let mut ticks = tokio::time::interval(INTERVAL);
        loop {
            ticks.tick().await;
            self.refresh();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_io::fs::RealDisk;
    use chronik_io::{Clock, Exit, Rng};

    use super::*;

    #[test]
    fn nothing_is_usable_where_produce_is_refused() {
        let env = Env {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::from_entropy(),
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let space = Space {
            available: 5,
            total: 100,
        };
        let usable = |reserve| {
            let disk = DiskSpace::new(env.clone(), PathBuf::new(), Some(reserve));
            disk.usable(space)
        };
        assert_eq!([2, 5, 9].map(usable), [3, 0, 0]);
    }

    #[test]
    fn a_disk_that_was_full_has_room_again_when_there_is_a_little_more() {
        let full = |was_used| [79, 80, 89, 90].map(|left| is_used(left, 80, was_used));
        assert_eq!(full(false), [true, false, false, false]);
        assert_eq!(full(true), [true, true, true, false]);
    }
}
