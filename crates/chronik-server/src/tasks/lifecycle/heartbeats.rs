//! Keeps the broker's session alive, starting at its registration and for as long as the broker is healthy.
//!
//! The heartbeats stop if a write to the journal or the data directory hangs, or if the worker threads stall. Other
//! brokers then take over. The heartbeats do not wait for any other step of the lifecycle. Out of scope: sending the
//! heartbeats (`metadata/heartbeat_sender.rs`).

use std::sync::Arc;

use chronik_io::{WaitCause, task};
use chronik_raft::RaftNode;

use tokio::sync::watch;

use super::has_others;
use crate::broker::Broker;
use crate::metadata::broker_sessions::{BrokerSessions, PAUSE};
use crate::metadata::duplicate_node_id::end_as_replaced;
use crate::metadata::heartbeat_sender::{HealthCheck, HeartbeatSender};

/// Runs for ever, and reports in `disk_hangs` whether the heartbeats are paused because the disk hangs.
pub(super) async fn run(
    node: &Broker,
    raft: RaftNode,
    sessions: Arc<BrokerSessions>,
    disk_hangs: watch::Sender<bool>,
) {
    let mut registered = node.broker_epoch.subscribe();
    let broker_epoch = registered.wait_for(Option::is_some).await.map(|e| *e);
    let Ok(Some(broker_epoch)) = broker_epoch else {
        unreachable!("the broker holds the sender");
    };
    let clock = node.env.clock.clone();
    let peers = Arc::clone(&node.peers);
    let healthy_at = watch::Sender::new(Some(HealthCheck {
        at: clock.now(),
        has_slow_syncs: false,
    }));
    let sender = HeartbeatSender::new(clock, raft, Arc::clone(&sessions), peers);
    let sending = Box::pin(sender.run(broker_epoch, healthy_at.subscribe()));
    let sending: task::BoxFuture<'static, ()> = match node.addresses.internal {
        Some(_) => Box::pin(task::on_own_thread(sending)),
        None => sending,
    };
    tokio::select! {
        biased;
        () = check_health(node, &sessions, &healthy_at, &disk_hangs) => {}
        () = sending => end_as_replaced(&node.env.exit).await,
    }
}

/// Checks the broker's health on the worker threads, once per heartbeat interval. Never returns.
async fn check_health(
    node: &Broker,
    sessions: &BrokerSessions,
    healthy_at: &watch::Sender<Option<HealthCheck>>,
    disk_hangs: &watch::Sender<bool>,
) {
    let clock = &node.env.clock;
    let timing = sessions.timing();
    let mut due = clock.now();
    let mut awake_since = clock.now();
    let mut slow_until = None;
    loop {
        let now = clock.now();
        if now > due + PAUSE {
            // This check is late, so the process was paused. The paused time must not count as a disk stall.
            awake_since = now;
        }
        sessions.note_running(now);
        let causes = [WaitCause::DataDisk, WaitCause::JournalWrite].into_iter();
        let probing = causes
            .filter_map(|cause| node.env.waits.oldest(cause))
            .min();
        let probing = probing.map(|since| now.since(since));
        let writing = node.replicas.logs().writing_for().max(probing);
        let writing = writing.map(|time| time.min(now.since(awake_since)));
        let hangs =
            writing > Some(timing.stall_max) && has_others(&node.image(), node.config.node_id);
        if writing > Some(timing.heartbeat_interval) {
            slow_until = Some(now + timing.stall_max);
        }
        healthy_at.send_replace((!hangs).then_some(HealthCheck {
            at: now,
            has_slow_syncs: Some(now) < slow_until,
        }));
        let has_changed = disk_hangs.send_if_modified(|was| std::mem::replace(was, hangs) != hangs);
        if hangs && has_changed {
            tracing::error!(
                event = "disk_hangs",
                "a write to the journal or the data directory is hanging; pausing heartbeats, so this broker will be \
                 fenced unless the write completes soon"
            );
        }
        due = now + timing.heartbeat_interval;
        clock.sleep_until(due).await;
    }
}
