//! A Raft leader without timely responses from a majority lets the others elect a new one.
//!
//! It cannot commit, but its heartbeats would prevent an election. That would last for ever if its round trip exceeds
//! the heartbeat timeout. So it repeatedly stops its heartbeats for the time of an election, but only while another
//! voter is reachable. openraft's `quorum_loss_probe_interval` also stops them while all others are down; those could
//! return with old copies of their disks, and elect a leader unnoticed. Keeps I12.

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::InstantOf;
use openraft::{RaftMetrics, ServerState};
use tokio::time::{sleep, timeout};

use super::Raft;
use crate::network::Network;
use crate::types::TypeConfig;

/// The leases without a majority's response before the leader probes the voters, and again after it has found one.
const PATIENCE: u32 = 2;
/// The leases without heartbeats: one each for the last heartbeat, the longest election timeout and the election.
const SILENCE: u32 = 3;

type Metrics = RaftMetrics<TypeConfig>;

/// Ends with the core.
pub(super) async fn make_way(network: Network, raft: Raft) {
    let lease = network.timing.election_max;
    let mut logged_term = None;
    while let Some((term, answered)) = until(&raft, leads_others).await {
        let has_changed =
            |now: &Metrics| (leads_others(now) != Some((term, answered))).then_some(());
        let is_late = async {
            sleep(lease * PATIENCE).await;
            let is_there = is_any_voter_there(&network, &raft).await;
            sleep(lease * PATIENCE).await;
            is_there
        };
        tokio::select! {
            biased;
            has_changed = until(&raft, has_changed) => match has_changed {
                Some(()) => continue,
                None => return,
            },
            is_late = is_late => if !is_late {
                continue;
            },
        }
        if logged_term.replace(term) != Some(term) {
            tracing::info!(event = "leader_unanswered", term, within = ?network.timing.heartbeat, "a majority of the voters did not respond to this quorum leader in time; pausing heartbeats so that they can elect a new leader");
        }
        raft.runtime_config().heartbeat(false);
        // Heartbeats resume whether or not another node was elected.
        let _ = timeout(lease * SILENCE, until(&raft, has_changed)).await;
        raft.runtime_config().heartbeat(true);
    }
}

async fn is_any_voter_there(network: &Network, raft: &Raft) -> bool {
    let members = raft.metrics().borrow_watched().membership_config.clone();
    let others = members.voter_ids().filter(|voter| *voter != network.me);
    let asked = others
        .filter_map(|voter| Some(network.is_there(voter, members.membership().get_node(&voter)?)));
    join_all(asked).await.contains(&true)
}

/// The term and the time of a majority's last response, if this node leads other voters.
fn leads_others(now: &Metrics) -> Option<(u64, Option<InstantOf<TypeConfig>>)> {
    let has_others = now.membership_config.voter_ids().nth(1).is_some();
    let answered = now.last_quorum_acked.as_deref().copied();
    (now.state == ServerState::Leader && has_others).then_some((now.current_term, answered))
}

/// Waits until `look` returns a value; `None` once the core has ended.
async fn until<T>(raft: &Raft, look: impl Fn(&Metrics) -> Option<T>) -> Option<T> {
    let mut metrics = raft.metrics();
    loop {
        let found = look(&metrics.borrow_watched());
        if found.is_some() {
            return found;
        }
        metrics.changed().await.ok()?;
    }
}
