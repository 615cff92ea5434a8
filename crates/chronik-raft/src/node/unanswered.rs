//! A leader that no majority answers in time makes way.
//!
//! It decides nothing, and its heartbeats would keep the others from electing one who can: for ever, if
//! it is merely further from them than a heartbeat lasts. So it falls silent for an election's time, again
//! and again. But only while another voter is there: openraft's `quorum_loss_probe_interval` is silent also
//! while all are down, and they could come back with old copies of their disks and elect unnoticed.
//! Keeps I12.

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias::InstantOf;
use openraft::{RaftMetrics, ServerState};
use tokio::time::{sleep, timeout};

use super::Raft;
use crate::network::Network;
use crate::types::TypeConfig;

/// For how many leases a leader goes on without answers before it looks for voters, and after it has
/// found one.
const PATIENCE: u32 = 2;
/// For how many it is silent then: that of its last heartbeat, the longest election timeout, the election.
const SILENCE: u32 = 3;

type Metrics = RaftMetrics<TypeConfig>;

/// Ends with the core.
pub(super) async fn make_way(network: Network, raft: Raft) {
    let lease = network.timing.election_max;
    let mut told_in = None;
    while let Some((term, answered)) = until(&raft, leads_others).await {
        let news = |now: &Metrics| (leads_others(now) != Some((term, answered))).then_some(());
        let is_late = async {
            sleep(lease * PATIENCE).await;
            let is_there = is_any_voter_there(&network, &raft).await;
            sleep(lease * PATIENCE).await;
            is_there
        };
        tokio::select! {
            biased;
            news = until(&raft, news) => match news {
                Some(()) => continue,
                None => return,
            },
            is_late = is_late => if !is_late {
                continue;
            },
        }
        if told_in.replace(term) != Some(term) {
            tracing::info!(event = "leader_unanswered", term, within = ?network.timing.heartbeat, "a majority of the voters did not respond to this quorum leader in time; pausing heartbeats so that they can elect a new leader");
        }
        raft.runtime_config().heartbeat(false);
        // Whether another leads by then or not.
        let _ = timeout(lease * SILENCE, until(&raft, news)).await;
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

/// The term, and when a majority last answered. A sole voter needs nobody, and no timer.
fn leads_others(now: &Metrics) -> Option<(u64, Option<InstantOf<TypeConfig>>)> {
    let has_others = now.membership_config.voter_ids().nth(1).is_some();
    let answered = now.last_quorum_acked.as_deref().copied();
    (now.state == ServerState::Leader && has_others).then_some((now.current_term, answered))
}

/// What `look` finds, as soon as it does; nothing once the core has ended.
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
