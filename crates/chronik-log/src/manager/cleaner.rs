//! The cleaner: compacts the logs that are dirty enough, one at a time and in turn.
//!
//! The cleaner is woken when a segment is closed, a checkpoint finishes or settings change. It also has a single timer,
//! which runs only in two cases:
//! - Dirty data cannot be compacted yet, because of its age, the recovery point, a high watermark or a full disk.
//! - Tombstones are waiting for their delete horizon.
//!
//! Apart from these cases, idle logs cause no work. Clients have priority, so the cleaner slows down while commits are
//! slow, and waits while the journal has no space.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::task::spawn_owner;
use chronik_types::Instant;
use tokio::sync::{oneshot, watch};

use super::callbacks::Callbacks;
use crate::error::LogError;
use crate::log::{CleanError, Cleanability, CompactionRun, Pace, PartitionLog, Shared};

/// Runs until `stopped` is set.
pub(super) async fn run(
    shared: Arc<Shared>,
    callbacks: Arc<Callbacks>,
    mut stopped: watch::Receiver<bool>,
) {
    let clock = &shared.env.clock;
    // When the cleaner first found a log that cannot be compacted yet. The backoff counts from this time, even if the
    // cleaner is woken or the backoff setting changes in the meantime.
    let mut since: Option<Instant> = None;
    loop {
        let due = since.map(|since| since + shared.maintenance().cleaner_backoff);
        let backoff = async {
            match due {
                Some(due) => clock.sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        let timed = tokio::select! {
            () = shared.cleaner.woken() => false,
            () = backoff => true,
            _ = stopped.wait_for(|stopped| *stopped) => return,
        };
        let before = since.filter(|_| !timed);
        since = if round(&shared, &callbacks, &stopped, timed).await {
            before.or_else(|| Some(clock.now()))
        } else {
            None
        };
    }
}

/// Compacts logs until no log is dirty enough. Returns whether any log must wait for a later round.
async fn round(
    shared: &Arc<Shared>,
    callbacks: &Callbacks,
    stopped: &watch::Receiver<bool>,
    timed: bool,
) -> bool {
    let mut failed = BTreeSet::new();
    loop {
        // The candidates are ranked once for all of them, because that takes the lock of each.
        let mut found = consider(shared, callbacks);
        for log in found.waiting.iter().chain(&found.dirty) {
            shared.cleaner.put_back(log.id(), log);
        }
        let must_wait = !found.waiting.is_empty() || !failed.is_empty();
        found.dirty.retain(|log| !failed.contains(&log.id()));
        if found.dirty.is_empty() {
            if timed && found.wants_checkpoint {
                // Request a checkpoint, because compaction stays below the recovery point, and nothing else would
                // advance that point for a log with few writes.
                shared.housekeeper.request_checkpoint();
            }
            return must_wait;
        }
        for log in found.dirty {
            if *stopped.borrow() {
                return false;
            }
            if !is_due(callbacks, &log) {
                continue;
            }
            match clean(shared, callbacks, &log, stopped.clone()).await {
                Ok(Some(_)) => continue,
                // This happens if the log is being truncated, being deleted or changing its durability. It also happens
                // if the node is stopping.
                Ok(None) | Err(CleanError::Changed) => {}
                Err(error) => tracing::warn!(
                    event = "compaction_put_off",
                    log = log.dir_name(),
                    %error,
                    "compaction failed; retrying later"
                ),
            }
            failed.insert(log.id());
        }
    }
}

/// Whether a log is still worth compacting. Its settings may have changed while it waited for its turn.
fn is_due(callbacks: &Callbacks, log: &Arc<PartitionLog>) -> bool {
    callbacks.cleanable_end(log).is_some_and(|stable| {
        matches!(
            log.cleanability(stable, callbacks.standing(log)),
            Cleanability::Now(_)
        )
    })
}

/// The logs that are ready for compaction, and those that must wait.
#[derive(Default)]
struct Candidates {
    /// The logs to compact, least recently compacted first. Among the logs that were never compacted, the dirtiest log
    /// comes first.
    dirty: Vec<Arc<PartitionLog>>,
    waiting: Vec<Arc<PartitionLog>>,
    wants_checkpoint: bool,
}

fn consider(shared: &Shared, callbacks: &Callbacks) -> Candidates {
    let mut found = Candidates::default();
    let mut dirty = Vec::new();
    for log in shared.cleaner.take_candidates() {
        let Some(stable) = callbacks.cleanable_end(&log) else {
            found.waiting.push(log);
            continue;
        };
        match log.cleanability(stable, callbacks.standing(&log)) {
            Cleanability::Now(millionths) => dirty.push((millionths, log)),
            Cleanability::Later { wants_checkpoint } => {
                found.wants_checkpoint |= wants_checkpoint;
                found.waiting.push(log);
            }
            Cleanability::Not => {}
        }
    }
    dirty.sort_by_cached_key(|(millionths, log)| {
        (log.last_cleaned_at(), std::cmp::Reverse(*millionths))
    });
    found.dirty = dirty.into_iter().map(|(_, log)| log).collect();
    found
}

async fn clean(
    shared: &Arc<Shared>,
    callbacks: &Callbacks,
    log: &Arc<PartitionLog>,
    stopped: watch::Receiver<bool>,
) -> Result<Option<CompactionRun>, CleanError> {
    let _alone = shared.cleaner.exclusive.lock().await;
    let Some(stable) = callbacks.cleanable_end(log) else {
        return Ok(None);
    };
    let began = shared.env.clock.now();
    let standing = callbacks.standing(log);
    let mut pace = Pace::new(shared, stopped);
    let run = log.clean(stable, standing, &mut pace).await?;
    if run.is_some() {
        let took = shared.env.clock.now().as_nanos() - began.as_nanos();
        let took = Duration::from_nanos(took).as_millis();
        let stats = &shared.stats;
        stats.cleaner_runs.fetch_add(1, Ordering::Relaxed);
        stats
            .cleaner_last_ms
            .store(u64::try_from(took).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
    Ok(run)
}

/// Runs [`clean`] on its own task. Once a compaction has begun to replace segments, it must finish even if the caller
/// is cancelled.
pub(super) async fn clean_detached(
    shared: &Arc<Shared>,
    callbacks: Arc<Callbacks>,
    log: Arc<PartitionLog>,
    stopped: watch::Receiver<bool>,
) -> Result<Option<CompactionRun>, LogError> {
    let (sender, done) = oneshot::channel();
    let own = Arc::clone(shared);
    spawn_owner(&shared.env.exit, "compaction", async move {
        let _ = sender.send(clean(&own, &callbacks, &log, stopped).await);
    });
    let result = done.await.map_err(|_| LogError::Closed)?;
    Ok(result?)
}
