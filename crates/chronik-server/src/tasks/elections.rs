//! On the controller: collects the log end offsets of partitions whose ISR is empty, and requests the election of their
//! leaders.
//!
//! Upholds invariant I12: a replica that is down or does not respond delays an election by at most [`REPLICA_WAIT`] and
//! one request. Out of scope: choosing the leader (`chronik-controller`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{ControllerRequest, ControllerResponse, PendingElection};
use chronik_raft::RaftNode;
use chronik_types::CollectBTree;

use crate::broker::{Broker, log_tails};

/// How long an election waits for replicas that have not responded, because their nodes may still be starting.
///
/// The wait is bounded, so that a power cut needs no operator if one machine stays off.
const REPLICA_WAIT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(100);
/// The maximum number of partitions in one request. The metadata records for all these partitions must fit into one
/// entry of the metadata log.
const ELECTIONS_MAX: usize = 2000;

/// Runs for ever. A timer runs only while an election is pending.
pub(crate) async fn run(node: Arc<Broker>, raft: RaftNode) {
    let mut images = raft.image();
    let mut leadership = raft.leadership();
    let key = |election: &PendingElection| (election.topic, election.partition);
    let mut deadlines = BTreeMap::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let now = node.env.clock.now();
        let mut pending = Vec::new();
        if leadership.borrow_and_update().is_local {
            pending.extend(image.pending_elections());
        }
        let deadline_of = |key| {
            (
                key,
                deadlines.get(&key).copied().unwrap_or(now + REPLICA_WAIT),
            )
        };
        deadlines = pending.iter().map(key).map(deadline_of).collect_btree();
        let is_overdue = |election: &PendingElection| deadlines[&key(election)] <= now;
        pending.retain(|election| election.has_enough_replicas || is_overdue(election));
        for part in pending.chunks(ELECTIONS_MAX) {
            elect(&node, part, is_overdue).await;
        }
        tokio::select! {
            biased;
            Ok(()) = images.changed() => {}
            Ok(()) = leadership.changed() => {}
            () = tokio::time::sleep(RETRY), if !deadlines.is_empty() => {}
            // The node is shutting down.
            else => std::future::pending().await,
        }
    }
}

async fn elect(
    node: &Arc<Broker>,
    pending: &[PendingElection],
    is_overdue: impl Fn(&PendingElection) -> bool,
) {
    let tails = log_tails::collect(node, pending).await;
    let chosen = pending.iter().filter_map(|election| {
        let tail_of = |replica| tails.get(&(replica, (election.topic, election.partition)));
        let have_all_reported = election.nodes().all(|replica| tail_of(replica).is_some());
        election
            .choose(tail_of)
            .filter(|_| have_all_reported || is_overdue(election))
    });
    let chosen: Vec<_> = chosen.collect();
    if chosen.is_empty() {
        return;
    }
    let submitted = node
        .controller
        .submit(ControllerRequest::CompleteElections(chosen));
    // A failure is ignored, because the loop in `run` retries the partitions that got no leader.
    if let Ok(Ok((
        _,
        ControllerResponse::CompleteElections {
            elected: elected @ 1..,
        },
    ))) = tokio::time::timeout(REPLICA_WAIT * 5, submitted).await
    {
        tracing::info!(
            event = "elected_by_log_ends",
            elected,
            "elected the replicas with the longest logs for partitions that had no replica in sync"
        );
    }
}
