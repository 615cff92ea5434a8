//! The cleaner: compacts the logs that are dirty enough in turn, one at a time.
//!
//! Woken by a closed segment, a finished checkpoint or changed settings, and by one timer only
//! while something dirty is held back (by its age, by the recovery point, by a high watermark, or
//! because the disk was full) or tombstones wait for their delete horizon. Any other log that nothing happens to costs nothing. It slows down while
//! commits are slow, and waits while the journal has no room: clients come first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::task::spawn_owner;
use chronik_types::Instant;
use tokio::sync::{oneshot, watch};

use super::callbacks::Callbacks;
use crate::error::LogError;
use crate::log::{CleanError, Cleanability, CompactionRun, Pace, PartitionLog, Shared};

/// Runs until told to stop.
pub(super) async fn run(
    shared: Arc<Shared>,
    callbacks: Arc<Callbacks>,
    mut stopped: watch::Receiver<bool>,
) {
    let clock = &shared.env.clock;
    // Since when something is held back: the backoff counts from there, however often others wake
    // the cleaner meanwhile, and however often it changes.
    let mut since: Option<Instant> = None;
    loop {
        let due = since.map(|since| since + shared.upkeep().cleaner_backoff);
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
        since = match round(&shared, &callbacks, &stopped, timed).await {
            true => before.or_else(|| Some(clock.now())),
            false => None,
        };
    }
}

/// Compacts until nothing is dirty enough; whether something is held back.
async fn round(
    shared: &Arc<Shared>,
    callbacks: &Callbacks,
    stopped: &watch::Receiver<bool>,
    timed: bool,
) -> bool {
    let mut failed: Vec<Arc<PartitionLog>> = Vec::new();
    loop {
        let found = consider(shared, callbacks);
        let waiting = found.waiting.iter().chain(&found.dirty);
        for log in waiting.chain(&failed) {
            shared.cleaner.put_back(log.id(), log);
        }
        let is_new = |log: &&Arc<PartitionLog>| !failed.iter().any(|old| Arc::ptr_eq(old, log));
        let Some(log) = found.dirty.iter().find(is_new) else {
            if timed && found.wants_checkpoint {
                // Nothing else would raise the recovery point of a log that is hardly written to.
                shared.housekeeper.request_checkpoint();
            }
            return !found.waiting.is_empty() || !failed.is_empty();
        };
        if *stopped.borrow() {
            return false;
        }
        match clean(shared, callbacks, log, stopped.clone()).await {
            Ok(Some(_)) => {}
            // It is being truncated, switched or deleted, or the node stops.
            Ok(None) | Err(CleanError::Changed) => failed.push(Arc::clone(log)),
            Err(error) => {
                tracing::warn!(event = "compaction_put_off", log = log.dir_name(), %error, "compaction failed; retrying later");
                failed.push(Arc::clone(log));
            }
        }
    }
}

/// What there is to do.
#[derive(Default)]
struct Found {
    /// The log whose last turn is longest ago comes first, and among new ones the dirtiest.
    dirty: Vec<Arc<PartitionLog>>,
    waiting: Vec<Arc<PartitionLog>>,
    wants_checkpoint: bool,
}

fn consider(shared: &Shared, callbacks: &Callbacks) -> Found {
    let mut found = Found::default();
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
        (log.last_cleaner_turn(), std::cmp::Reverse(*millionths))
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
    let (standing, mut pace) = (callbacks.standing(log), Pace::new(shared, stopped));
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

/// [`clean`] on a task of its own: a swap that has begun must end even if the caller goes away.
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
