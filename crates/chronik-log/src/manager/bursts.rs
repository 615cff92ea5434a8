//! The task that carries out `burst_policy`: it writes deferred segments back, and lets the journal grow.
//!
//! No acknowledgement depends on this task. A failed writeback ends the process, as a failed sync does.

use std::sync::Arc;

use chronik_io::ExitCode;
use tokio::sync::watch;

use super::burst_policy::{BurstPolicy, Observed, Step};
use crate::error::FileError;
use crate::log::{PartitionLog, Shared};

/// `RANGE_BYTES_MAX` limits the bytes in one writeback call, and `RANGES_MAX` limits the calls in one step. The limits
/// are needed because other background work waits behind these calls.
const RANGE_BYTES_MAX: u64 = 4 << 20;
const RANGES_MAX: usize = 32;

/// Runs until `stopped` is set.
pub(super) async fn run(shared: Arc<Shared>, mut stopped: watch::Receiver<bool>) {
    let mut policy = BurstPolicy::new(&shared.options, shared.env.clock.now());
    let mut pass = Vec::new();
    while !*stopped.borrow() && stopped.has_changed().is_ok() {
        let step = policy.step(Observed {
            now: shared.env.clock.now(),
            load: shared.bursts.load(),
            used: shared.housekeeper.since_checkpoint(),
            free_space: shared.journal.files.available_bytes(),
        });
        publish(&shared, &policy);
        match step {
            Step::Wait(until) => {
                pass.retain(|_| policy.is_deferring());
                let timer = async {
                    match until {
                        Some(until) => shared.env.clock.sleep_until(until).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    biased;
                    _ = stopped.wait_for(|stopped| *stopped) => return,
                    () = shared.bursts.wait_for_load(policy.next_sample()) => {}
                    () = timer => {}
                }
            }
            Step::WriteBack(bytes) => {
                policy.note_written_back(write_back(&shared, &mut pass, bytes).await);
            }
            Step::Grow => match shared.journal.files.grow().await {
                Ok(true) => {}
                Err(error) if !error.is_full() => fatal(&shared, &error).await,
                Ok(false) | Err(_) => policy.note_grown(),
            },
        }
        tokio::task::coop::consume_budget().await;
    }
}

fn publish(shared: &Shared, policy: &BurstPolicy) {
    let was_deferring = shared.bursts.set_deferring(policy.is_deferring());
    if was_deferring && !policy.is_deferring() {
        shared.housekeeper.wake();
    }
}

/// Writes back up to `bytes`, one log after another, and returns the bytes written. `pass` holds the logs that remain
/// in this round.
async fn write_back(shared: &Shared, pass: &mut Vec<Arc<PartitionLog>>, bytes: u64) -> u64 {
    // Block checkpoints during the writeback. Linux reports each write error only once. If a writeback call received
    // the error, the sync of a concurrent checkpoint could wrongly succeed.
    let _alone = shared.housekeeper.checkpointing.lock().await;
    let mut writes = Vec::new();
    let mut written = 0;
    let mut is_new_pass = false;
    while written < bytes && writes.len() < RANGES_MAX {
        let Some(log) = pass.last() else {
            if std::mem::replace(&mut is_new_pass, true) {
                break;
            }
            *pass = shared.housekeeper.dirty();
            continue;
        };
        match log.write_back(RANGE_BYTES_MAX.min(bytes - written)) {
            Some(write) => {
                written += write.bytes;
                writes.push(write);
            }
            None => _ = pass.pop(),
        }
    }
    for write in writes {
        if let Err(error) = write.done.await {
            fatal(shared, &FileError::new("write back", &write.path, error)).await;
        }
    }
    written
}

async fn fatal(shared: &Shared, error: &FileError) -> ! {
    let exit = &shared.env.exit;
    exit.fatal(ExitCode::Storage, &error.to_string()).await
}
