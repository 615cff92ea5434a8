//! Determines which partitions are delayed by a node that has stepped aside. The partitions are identified by their
//! leaders and followers. In all other partitions, the node keeps its role.

use chronik_types::{AsideCause, CollectBTree, Holdup, Holdups, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;

use super::waits::{LONG_WAIT_MS, WAITING_MS};
use super::{Aside, ClusterView};

/// Returns the leaders and followers that `node` delays, or would delay. Faulty links affect only the partitions that
/// use them. Any other fault affects all of the node's partitions.
pub(super) fn of(cluster: &ClusterView, node: NodeId, aside: Aside) -> Holdups {
    let affects_all = aside.disk_fault.is_some()
        || aside.cause != Some(AsideCause::FailedLinks)
        || BrokenVariant::LeavesEveryIsr.is_active();
    let has_faulty_link =
        |peer| cluster.waits(node, peer).is_faulty() || cluster.waits(peer, node).is_faulty();
    // A node that cannot reach the controller gets no metadata, so it would not follow a new leader.
    let is_cut_off = cluster.controller.is_some_and(has_faulty_link);
    let peers = || cluster.brokers.keys().copied().filter(|peer| *peer != node);
    let leaders = peers()
        .filter(|peer| affects_all || is_cut_off || has_faulty_link(*peer))
        .map(|leader| (leader, holdup(cluster, node, aside, leader)));
    // A follower to which `node` cannot open a new connection does not count, because `node` could not follow it as the
    // new leader.
    let is_awaited = |follower: NodeId| {
        cannot_fetch(cluster, follower, node)
            && cluster.is_active(follower)
            && !cluster.waits(node, follower).is_dormant
            && !BrokenVariant::UnreachableLeaderStays.is_active()
    };
    Holdups {
        leaders: leaders.collect_btree(),
        followers: peers()
            .filter(|peer| affects_all || is_awaited(*peer))
            .collect_btree(),
    }
}

/// A follower whose replication has stopped may leave its leader as the only in-sync replica. So its link must have
/// been down for 8 s. Commits must be waiting too, because replication may still work when probes fail.
fn holdup(cluster: &ClusterView, node: NodeId, aside: Aside, leader: NodeId) -> Holdup {
    let of_leader = cluster.waits(leader, node);
    let is_down = [of_leader, cluster.waits(node, leader)]
        .iter()
        .any(|waits| {
            waits.has_failed()
                && (waits.link.recent.mean_ms >= LONG_WAIT_MS
                    || BrokenVariant::BriefFailureLeavesOneCopy.is_active())
        });
    let has_failed_disk = !aside.counts_toward_minority();
    let is_stopped = has_failed_disk
        || (is_down && of_leader.commits.recent.mean_ms >= WAITING_MS)
        || BrokenVariant::SlowNodeLeavesOneCopy.is_active();
    if is_stopped {
        Holdup::Stopped
    } else {
        Holdup::Slow
    }
}

/// Whether the follower's fetch requests, or the leader's large responses, are lost, always or at intervals.
fn cannot_fetch(cluster: &ClusterView, follower: NodeId, leader: NodeId) -> bool {
    let requests = cluster.waits(follower, leader);
    let responses = cluster.waits(leader, follower);
    (requests.is_faulty() && requests.failure != Some(LinkFailure::LargePackets))
        || (responses.is_faulty()
            && responses
                .failure
                .is_none_or(|failure| failure == LinkFailure::LargePackets))
}
