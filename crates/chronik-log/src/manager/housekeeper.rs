//! The housekeeper task has three jobs. It runs the checkpoints that the journal needs, prepares journal files, and
//! closes segment files when file descriptors are scarce.
//!
//! The housekeeper is woken by events. It uses a timer only while work is postponed because of a full disk. A failed
//! sync ends the process.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_io::ExitCode;
use chronik_io::sync::Mutex;
use chronik_io::task::spawn_owner;
use chronik_variants::BrokenVariant;
use tokio::sync::{oneshot, watch};

use super::Logs;
use super::checkpoint_pace::{Pace, STEP_LOGS_MAX};
use crate::error::{FileError, LogError};
use crate::log::{PartitionLog, Scope, Shared, sync};
use crate::shared::backoff::Backoff;

/// The delay before work that failed on a full disk is retried.
const FULL_DISK_RETRY: Duration = Duration::from_secs(5);

/// How often a paced checkpoint checks its schedule.
const PACE_TICK: Duration = Duration::from_millis(10);

/// After this long without an append, a checkpoint runs at full speed, because there are no commits for it to delay.
const IDLE: Duration = Duration::from_secs(1);

/// The most logs that are synced together.
const CHECKPOINT_LOGS: usize = 256;

/// Splits the logs into groups that are synced together. The size of a group is limited, because each log opens up to
/// five more files for its sync.
pub(super) fn in_parts<'a>(
    shared: &Shared,
    logs: &'a [Arc<PartitionLog>],
) -> std::slice::Chunks<'a, Arc<PartitionLog>> {
    logs.chunks((shared.options.open_files_max / 8).clamp(1, CHECKPOINT_LOGS))
}

/// Runs until `closed` is set.
pub(super) async fn run(
    shared: Arc<Shared>,
    logs: Arc<Mutex<Logs>>,
    mut closed: watch::Receiver<bool>,
) {
    loop {
        let again = async {
            if shared.housekeeper.is_put_off() {
                tokio::time::sleep(FULL_DISK_RETRY).await;
            } else {
                std::future::pending().await
            }
        };
        let again = tokio::select! {
            biased;
            // Check for closing first. A closed manager must not begin new work, because another manager may have
            // opened the directory since.
            _ = closed.wait_for(|closed| *closed) => return,
            () = again => true,
            () = shared.housekeeper.woken() => false,
        };
        shared.housekeeper.set_busy(true);
        let result = work(&shared, &logs, again).await;
        shared.housekeeper.set_busy(false);
        if let Err(error) = result {
            if error.is_full() {
                // A full disk is not fatal here, because no acknowledgement depends on this work yet. Preparing journal
                // files and writing indexes are retried later.
                tracing::warn!(event = "housekeeping_put_off", %error, "log housekeeping failed; retrying later");
                shared.housekeeper.put_off();
                continue;
            }
            shared
                .env
                .exit
                .fatal(ExitCode::Storage, &error.to_string())
                .await;
        }
    }
}

async fn work(shared: &Arc<Shared>, logs: &Mutex<Logs>, again: bool) -> Result<(), FileError> {
    match prepare_journal_files(shared).await {
        // Continue on a full disk, because a checkpoint may free an existing journal file for reuse.
        Err(error) if error.is_full() => {
            tracing::warn!(event = "journal_file_missing", %error, "cannot preallocate the next journal file");
        }
        done => done?,
    }
    let due = shared.is_checkpoint_due();
    // Take these flags outside the conditions below. Taking a flag also clears it, and short-circuit evaluation could
    // leave a flag set.
    let is_requested = shared.housekeeper.take_request();
    let is_retried = again && shared.housekeeper.take_put_off();
    if shared.housekeeper.take_urgent() || shared.journal.files.wants_checkpoint() || is_retried {
        checkpoint(shared, Scope::Journaled).await?;
    } else if due || is_requested {
        paced_checkpoint(shared).await?;
    }
    if shared.descriptors.is_near_limit() {
        close_files(shared, logs).await?;
    }
    shared.descriptors.end_wait();
    Ok(())
}

/// Preallocates journal files. If commits are slow and the journal still has space, the preallocation pauses between
/// its steps.
async fn prepare_journal_files(shared: &Shared) -> Result<(), FileError> {
    let mut backoff = Backoff::new(shared);
    let pause = || {
        let now = shared.env.clock.now();
        let due = if is_awaited(shared) || shared.is_checkpoint_due() {
            now
        } else {
            backoff.next_step(shared, now)
        };
        backoff.resume(due);
        due.since(now)
    };
    shared.journal.files.prepare_ahead(pause).await
}

/// Closes the files that are synced. If too many files stay open, the `quorum-fsync` logs are synced. If that is not
/// enough, the `quorum-memory` logs are synced too.
async fn close_files(shared: &Arc<Shared>, logs: &Mutex<Logs>) -> Result<(), FileError> {
    let logs: Vec<_> = logs.lock().by_id.values().cloned().collect();
    for log in logs {
        log.close_clean_files();
    }
    for scope in [Scope::Journaled, Scope::Everything] {
        if shared.descriptors.is_over_half_of_limit() {
            checkpoint(shared, scope).await?;
        }
    }
    Ok(())
}

/// Runs [`checkpoint`] on its own task, so that it is not interrupted if the caller is cancelled. A checkpoint that has
/// marked files as clean must go on to sync those files.
pub(super) async fn checkpoint_detached(
    shared: &Arc<Shared>,
    scope: Scope,
) -> Result<(), LogError> {
    let (sender, done) = tokio::sync::oneshot::channel();
    let own = Arc::clone(shared);
    shared.journal.flush().await;
    spawn_owner(&shared.env.exit, "checkpoint", async move {
        let _ = sender.send(checkpoint(&own, scope).await);
    });
    done.await
        .map_err(|_| LogError::Closed)?
        .map_err(LogError::File)
}

/// Syncs only `logs`, a few at a time, and backs off between the steps while commits are slow.
pub(super) async fn checkpoint_only(
    shared: &Arc<Shared>,
    logs: Vec<Arc<PartitionLog>>,
) -> Result<(), LogError> {
    let (sender, done) = oneshot::channel();
    let own = Arc::clone(shared);
    shared.journal.flush().await;
    spawn_owner(&shared.env.exit, "checkpoint", async move {
        let mut backoff = Backoff::new(&own);
        for step in logs.chunks(STEP_LOGS_MAX as usize) {
            let alone = own.housekeeper.checkpointing.lock().await;
            if own.is_closing.load(Ordering::Relaxed) {
                return;
            }
            checkpoint_logs(&own, step, Scope::Journaled).await;
            drop(alone);
            backoff.pause(&own).await;
        }
        own.cleaner.wake();
        let _ = sender.send(());
    });
    done.await.map_err(|_| LogError::Closed)
}

/// Syncs every dirty log, and records the syncs in the journal. Then frees the journal files that recovery does not
/// need.
async fn checkpoint(shared: &Arc<Shared>, scope: Scope) -> Result<(), FileError> {
    let _alone = shared.housekeeper.checkpointing.lock().await;
    let needed_from = begin_checkpoint(shared).await?;
    checkpoint_logs(shared, &shared.housekeeper.dirty(), scope).await;
    end_checkpoint(shared, needed_from).await
}

/// A checkpoint that is spread over time, because nothing waits for it. Other checkpoints may run between its steps.
async fn paced_checkpoint(shared: &Arc<Shared>) -> Result<(), FileError> {
    let state = &shared.housekeeper;
    let clock = &shared.env.clock;
    let mut alone = state.checkpointing.lock().await;
    let needed_from = begin_checkpoint(shared).await?;
    let logs = state.dirty();
    let began = clock.now();
    let pace = Pace::new(logs.len(), shared.options.checkpoint_bytes);
    let mut done = 0;
    let mut appended = (shared.appended.load(Ordering::Relaxed), began);
    loop {
        let bytes = shared.appended.load(Ordering::Relaxed);
        let now = clock.now();
        if bytes != appended.0 {
            appended = (bytes, now);
        }
        let due = if is_awaited(shared) || now.since(appended.1) >= IDLE {
            logs.len()
        } else {
            pace.due(now.since(began), state.since_checkpoint())
                .max(done)
        };
        checkpoint_logs(shared, &logs[done..due], Scope::Journaled).await;
        if due == logs.len() {
            return end_checkpoint(shared, needed_from).await;
        }
        drop(alone);
        if due == done {
            tokio::time::sleep(PACE_TICK).await;
        }
        done = due;
        alone = state.checkpointing.lock().await;
    }
}

/// Whether other work is waiting for the housekeeper, or for a checkpoint to free journal files. If so, the housekeeper
/// works without pauses.
fn is_awaited(shared: &Shared) -> bool {
    let files = &shared.journal.files;
    files.is_writer_blocked()
        || files.is_low_on_space()
        || shared.descriptors.is_near_limit()
        || shared.housekeeper.is_urgent()
        || shared.is_closing.load(Ordering::Relaxed)
}

/// Returns the sequence of the oldest journal file that the checkpoint does not cover.
async fn begin_checkpoint(shared: &Shared) -> Result<u64, FileError> {
    shared.housekeeper.start_checkpoint_count();
    // The journal switches files, so that recovery need not read the operations that this checkpoint covers. Without a
    // free file, the journal stays in its current file until the next checkpoint.
    let _ = shared.journal.queue.request_next_file().await;
    // A concurrent append goes into the current journal file or a later file, so the current file must be kept.
    let needed_from = shared.journal.files.current_sequence();
    if BrokenVariant::JournalRecycledEarly.is_active() {
        shared.journal.files.recycle(needed_from).await?;
    }
    Ok(needed_from)
}

/// Frees the journal files that no operation needs.
async fn end_checkpoint(shared: &Shared, mut needed_from: u64) -> Result<(), FileError> {
    for log in shared.housekeeper.dirty() {
        if let Some(oldest) = log.settle() {
            needed_from = needed_from.min(oldest);
        }
    }
    let freed = shared.journal.files.recycle(needed_from).await?;
    shared
        .stats
        .files_recycled
        .fetch_add(freed as u64, Ordering::Relaxed);
    shared.stats.checkpoints.fetch_add(1, Ordering::Relaxed);
    shared.cleaner.wake();
    Ok(())
}

/// Syncs the logs that have requested a flush, and waits until the journal has recorded the syncs.
pub(super) async fn checkpoint_requested(shared: &Arc<Shared>) {
    let _alone = shared.housekeeper.checkpointing.lock().await;
    let mut requested = std::mem::take(&mut *shared.housekeeper.flush_requests.lock());
    // Remove duplicate requests, because checkpointing a log twice in one group would rename its epoch file twice.
    requested.sort_by_key(|log| log.id());
    requested.dedup_by(|a, b| Arc::ptr_eq(a, b));
    checkpoint_logs(shared, &requested, Scope::Everything).await;
}

/// Syncs `logs`, and waits until the journal has recorded the syncs. The caller holds
/// `HousekeeperState::checkpointing`.
pub(super) async fn checkpoint_logs(
    shared: &Arc<Shared>,
    logs: &[Arc<PartitionLog>],
    scope: Scope,
) {
    let mut waits = Vec::new();
    for logs in in_parts(shared, logs) {
        waits.extend(checkpoint_some(shared, logs, scope).await);
    }
    for wait in waits {
        // A dropped sender means that the journal writer has ended, in which case the process ends too.
        let _ = wait.await;
    }
}

/// Syncs one group of logs. Returns receivers that complete once the journal has recorded the syncs.
async fn checkpoint_some(
    shared: &Arc<Shared>,
    logs: &[Arc<PartitionLog>],
    scope: Scope,
) -> Vec<oneshot::Receiver<()>> {
    let mut works = Vec::with_capacity(logs.len());
    let mut put_off = None;
    for log in logs {
        match log.begin_checkpoint(scope) {
            Ok(Some(work)) => {
                if work.is_partial {
                    let full = std::io::ErrorKind::StorageFull.into();
                    let dir = shared.layout.partition(log.dir_name());
                    put_off = Some((log.dir_name(), FileError::new("write to", &dir, full)));
                }
                works.push(work);
            }
            Ok(None) => {}
            Err(error) if error.is_full() => put_off = Some((log.dir_name(), error)),
            Err(error) => {
                shared
                    .env
                    .exit
                    .fatal(ExitCode::Storage, &error.to_string())
                    .await
            }
        }
    }
    // Only one warning is logged, because a full disk affects all logs alike.
    if let Some((log, error)) = put_off {
        tracing::warn!(event = "checkpoint_put_off", log, %error, "checkpoint failed; retrying later");
        shared.housekeeper.put_off();
    }
    sync(shared, &mut works).await;
    let mut waits = Vec::with_capacity(works.len());
    for work in &works {
        let log = &work.log;
        let wait = log.finish_checkpoint(work);
        if wait.is_none() && !log.is_deleted() {
            // The log changed during the checkpoint, so wake the housekeeper for another checkpoint. The log's
            // operations may still occupy a journal file that the writer needs.
            shared.housekeeper.wake();
        }
        waits.extend(wait);
        if shared.descriptors.is_over_half_of_limit() {
            log.close_clean_files();
        }
    }
    waits
}
