//! A Raft leader without timely responses from a majority stops its heartbeats.
//!
//! Such a leader cannot commit, and its heartbeats do harm. They would prevent an election, for ever if the round trip
//! to the other voters is too long. They would also make the members that are cut off with the leader assume that they
//! have a controller. So the leader sends probes instead, until a majority responds promptly again. Voters that are
//! down still get heartbeats: they could return with old copies of their disks, and would otherwise elect a second
//! leader unnoticed. openraft's `quorum_loss_probe_interval` is not used, because it has no such exception. Maintains
//! I12.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_variants::BrokenVariant;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::InstantOf;
use openraft::{RaftMetrics, ServerState};
use tokio::time::{sleep, timeout};

use super::Raft;
use crate::network::Network;
use crate::reachability::{Reachability, Response};
use crate::types::{Address, Member, TypeConfig};

/// The number of leases without a majority's response after which the leader probes the voters.
const LEASES_BEFORE_PROBING: u32 = 2;

type Metrics = RaftMetrics<TypeConfig>;

/// Pauses the leader's heartbeats whenever no majority responds. Runs until openraft's core stops.
pub(super) async fn pause_heartbeats_without_majority(network: Network, raft: Raft) {
    let logged_term = AtomicU64::new(0);
    while let Some((term, responded)) = until(&raft, leads_others).await {
        let has_changed =
            |now: &Metrics| (leads_others(now) != Some((term, responded))).then_some(());
        let log_pause = || {
            if logged_term.swap(term, Ordering::Relaxed) != term {
                tracing::info!(
                    event = "leader_unanswered",
                    term,
                    within = ?network.timing.heartbeat_timeout(),
                    "a majority of the voters did not respond to this quorum leader in time; pausing heartbeats so \
                     that they can elect a new leader"
                );
            }
        };
        let probed = async {
            sleep(network.timing.election_max * LEASES_BEFORE_PROBING).await;
            if !BrokenVariant::MinorityKeepsItsLeader.is_active() {
                probe_voters(&network, &raft, log_pause).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = until(&raft, has_changed) => {}
            () = probed => {}
        }
        *network.unanswered.lock() = None;
    }
}

/// Probes the other voters until the future is dropped. Calls `on_pause` whenever a running voter is left without
/// heartbeats.
async fn probe_voters(network: &Network, raft: &Raft, on_pause: impl Fn()) {
    let members = raft.metrics().borrow_watched().membership_config.clone();
    let others: Vec<_> = members
        .voter_ids()
        .filter(|voter| *voter != network.me)
        .collect();
    let unknown = others.iter().map(|voter| (*voter, Response::Missing));
    *network.unanswered.lock() = Some(Reachability(unknown.collect()));
    let probes = others.iter().filter_map(|voter| {
        let address = members.membership().get_node(voter)?;
        Some(probe(network, *voter, address, &on_pause))
    });
    join_all(probes).await;
}

async fn probe(network: &Network, voter: Member, address: &Address, on_pause: impl Fn()) {
    let prompt = network.timing.heartbeat_timeout();
    let record = |response| {
        if let Some(voters) = network.unanswered.lock().as_mut() {
            voters.0.insert(voter, response);
        }
    };
    let mut response = Response::Missing;
    loop {
        let mut responds = pin!(network.responds(voter, address));
        response = match timeout(prompt, &mut responds).await {
            Ok(true) => Response::Prompt,
            Ok(false) => Response::Missing,
            Err(_elapsed) => {
                if response == Response::Prompt {
                    record(Response::Late);
                }
                if responds.await {
                    Response::Late
                } else {
                    Response::Missing
                }
            }
        };
        record(response);
        sleep(prompt).await;
        if network
            .unanswered
            .lock()
            .as_ref()
            .is_some_and(|voters| voters.pauses(voter))
        {
            on_pause();
        }
    }
}

/// The term and the time of a majority's last response, if this node leads other voters.
fn leads_others(now: &Metrics) -> Option<(u64, Option<InstantOf<TypeConfig>>)> {
    let has_others = now.membership_config.voter_ids().nth(1).is_some();
    let responded = now.last_quorum_acked.as_deref().copied();
    (now.state == ServerState::Leader && has_others).then_some((now.current_term, responded))
}

/// Waits until `check` returns a value. Returns `None` once the core has stopped.
async fn until<T>(raft: &Raft, check: impl Fn(&Metrics) -> Option<T>) -> Option<T> {
    let mut metrics = raft.metrics();
    loop {
        let found = check(&metrics.borrow_watched());
        if found.is_some() {
            return found;
        }
        metrics.changed().await.ok()?;
    }
}
