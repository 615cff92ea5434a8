//! Watches openraft: publishes the leadership, tracks the members' progress, triggers snapshots, and detects a stopped
//! core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_io::sync::Mutex;
use chronik_io::{Clock, ExitCode, task};
use chronik_types::Instant;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;

use super::Raft;
use super::contact::{Contact, MemberSample};
use crate::leadership::Leadership;
use crate::log::Progress;
use crate::options::RaftOptions;
use crate::types::{Runtime, TypeConfig};

/// Starts the watcher tasks, and returns a receiver of the leadership.
pub(super) fn spawn(
    options: &RaftOptions,
    raft: &Raft,
    progress: &Progress,
    contact: Arc<Mutex<Contact>>,
    stopping: Arc<AtomicBool>,
    other_watcher: impl Future<Output = ()> + Send + 'static,
) -> watch::Receiver<Leadership> {
    let (sender, receiver) = watch::channel(Leadership::default());
    let exit = options.env.exit.clone();
    let watched = watch_core(options.clone(), raft.clone(), sender, contact, stopping);
    // Run both watchers in one task. Every openraft tick wakes both, and with two tasks it would wake a second thread
    // as well.
    task::spawn_owner(&exit, "raft watcher", async {
        futures_util::future::join(watched, other_watcher).await;
    });
    let seed = options.env.rng.next_u64();
    let triggered = trigger_snapshots(options.clone(), raft.clone(), progress.bytes.subscribe());
    task::spawn_owner(&exit, "raft snapshots", Runtime::scope(seed, triggered));
    receiver
}

async fn watch_core(
    options: RaftOptions,
    raft: Raft,
    leadership: watch::Sender<Leadership>,
    contact: Arc<Mutex<Contact>>,
    stopping: Arc<AtomicBool>,
) {
    let mut metrics = raft.metrics();
    // Only the metrics receiver is kept, because a `Raft` handle would keep the core's channels open after the core has
    // stopped.
    drop(raft);
    let reason = loop {
        let (now, running) = {
            let metrics = metrics.borrow_watched();
            let leader = metrics.current_leader;
            let now = Leadership {
                term: metrics.current_term,
                leader,
                is_local: leader == Some(options.member) && metrics.state == ServerState::Leader,
            };
            note_contact(&contact, &options.env.clock, &metrics);
            (now, metrics.running_state.clone())
        };
        leadership.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
        if let Err(fatal) = running {
            break fatal;
        }
        if metrics.changed().await.is_err() {
            break Fatal::Panicked;
        }
    };
    leadership.send_modify(|leadership| leadership.is_local = false);
    if stopping.load(Ordering::Acquire) {
        return;
    }
    let code = match reason {
        Fatal::StorageError(_) => ExitCode::Storage,
        Fatal::Panicked | Fatal::Stopped => ExitCode::Internal,
    };
    let reason = format!("the Raft core stopped: {reason}");
    options.env.exit.fatal(code, &reason).await;
}

/// On the leader, records each member's last response and progress.
fn note_contact(
    contact: &Mutex<Contact>,
    clock: &Clock,
    metrics: &openraft::RaftMetrics<TypeConfig>,
) {
    let now = clock.now();
    let mut contact = contact.lock();
    let (Some(replication), Some(heard)) = (&metrics.replication, &metrics.heartbeat) else {
        contact.lost_leadership();
        return;
    };
    if let Some(quorum) = &metrics.last_quorum_acked {
        contact.heard_quorum(before(now, quorum.elapsed()));
    }
    let members = replication.iter().map(|(member, matched)| {
        let heard = heard.get(member).and_then(Option::as_ref);
        let sample = MemberSample {
            matched: matched.as_ref().map(|id| id.index),
            heard: heard.map(|at| before(now, at.elapsed())),
        };
        (*member, sample)
    });
    contact.update(now, metrics.last_log_index, members);
}

/// Returns the instant that lies `elapsed` before `now`.
fn before(now: Instant, elapsed: Duration) -> Instant {
    let elapsed = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos(now.as_nanos().saturating_sub(elapsed))
}

/// Triggers a snapshot once enough bytes were appended or enough time has passed. openraft's own trigger is not used,
/// because it counts entries, and metadata entries differ in size by five orders of magnitude. Runs until the log is
/// closed.
async fn trigger_snapshots(options: RaftOptions, raft: Raft, mut written: watch::Receiver<u64>) {
    let clock = options.env.clock.clone();
    let limits = options.snapshots;
    let mut covered = 0;
    while written.wait_for(|bytes| *bytes > covered).await.is_ok() {
        let oldest = clock.now();
        let many = covered + limits.log_bytes;
        tokio::select! {
            enough = written.wait_for(|bytes| *bytes >= many) => {
                if enough.is_err() {
                    return;
                }
            }
            () = clock.sleep_until(oldest + limits.interval) => {}
        }
        covered = *written.borrow();
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}
