//! Determines which partitions are delayed by a node that has stepped aside. The partitions are identified by their
//! leaders and followers. In all other partitions, the node keeps its role.

use std::collections::BTreeSet;

use chronik_types::{AsideCause, CollectBTree, Holdup, Holdups, LinkFailure, NodeId};
use chronik_variants::BrokenVariant;

use super::verdict::FACTOR;
use super::waits::{LONG_WAIT_MS, WAITING_MS};
use super::{Aside, ClusterView, Waits, Window};

const WINDOWS: [fn(Waits) -> Window; 2] = [|waits| waits.recent, |waits| waits.minute];

fn peers_of(cluster: &ClusterView, node: NodeId) -> impl Iterator<Item = NodeId> {
    cluster
        .brokers
        .keys()
        .copied()
        .filter(move |other| *other != node)
}

fn has_failed_link(cluster: &ClusterView, one: NodeId, other: NodeId) -> bool {
    cluster.waits(one, other).has_failed() || cluster.waits(other, one).has_failed()
}

/// Whether the fault is confined to the node's network links, and so affects only the partitions that use those links.
/// Any other fault affects all of the node's partitions.
fn is_link_fault(aside: Aside) -> bool {
    aside.disk_fault.is_none()
        && matches!(
            aside.cause,
            Some(AsideCause::FailedLinks | AsideCause::SlowReplication)
        )
        && !BrokenVariant::LeavesEveryIsr.is_active()
}

/// The leaders whose commits wait, or would wait, for `node`.
fn held_up_leaders(cluster: &ClusterView, node: NodeId, aside: Aside) -> BTreeSet<NodeId> {
    // A node that cannot reach the controller gets no metadata, so it would not follow a new leader.
    let is_cut_off = cluster
        .controller
        .is_some_and(|controller| has_failed_link(cluster, node, controller));
    let waiting = waiting_peers(cluster, node);
    peers_of(cluster, node)
        .filter(|peer| {
            is_cut_off
                || !is_link_fault(aside)
                || has_failed_link(cluster, node, *peer)
                || waiting.contains(peer)
        })
        .collect_btree()
}

/// Whether the follower's fetch requests, or the leader's large responses, do not arrive. The failures of a follower
/// that was just fenced do not count, because they are probably its own fault.
fn cannot_fetch(cluster: &ClusterView, follower: NodeId, leader: NodeId) -> bool {
    let requests = cluster.waits(follower, leader);
    let has_failed = (requests.has_failed() && requests.failure != Some(LinkFailure::LargePackets))
        || cluster.waits(leader, follower).failure == Some(LinkFailure::LargePackets);
    has_failed && cluster.brokers[&follower].is_active
}

/// The followers for which the commits of `node` wait, or would wait. A follower to which `node` cannot open a new
/// connection does not count, because `node` could not follow it as the new leader.
fn awaited_followers(cluster: &ClusterView, node: NodeId, aside: Aside) -> BTreeSet<NodeId> {
    let is_awaited = |peer: &NodeId| {
        let commits = cluster.waits(node, *peer).commits;
        let is_like_stall = |window: fn(Waits) -> Window| {
            longest_stall(cluster, node, window)
                .is_some_and(|longest| window(commits).mean_ms > longest / FACTOR)
        };
        (cannot_fetch(cluster, *peer, node) && !BrokenVariant::UnreachableLeaderStays.is_active())
            || WINDOWS.into_iter().any(is_like_stall)
    };
    peers_of(cluster, node)
        .filter(|peer| {
            !is_link_fault(aside) || (is_awaited(peer) && !cluster.waits(node, *peer).is_dormant)
        })
        .collect_btree()
}

/// Updates `holdups`, which records the leaders and followers that `node` has delayed since it stepped aside.
///
/// A follower whose replication has stopped may leave its leader as the only in-sync replica. So a link must have
/// failed for long, and commits must be waiting too, because the existing replication connection may still work when
/// probes fail. Replication then counts as stopped until the link recovers.
pub(super) fn update(cluster: &ClusterView, node: NodeId, aside: Aside, holdups: &mut Holdups) {
    for leader in held_up_leaders(cluster, node, aside) {
        holdups.leaders.entry(leader).or_insert(Holdup::Slow);
    }
    holdups
        .followers
        .extend(awaited_followers(cluster, node, aside));
    let has_failed_disk = aside.disk_fault.is_some_and(|fault| !fault.is_slowness());
    for (leader, holdup) in &mut holdups.leaders {
        let of_leader = cluster.waits(*leader, node);
        let has_long_failed = [of_leader, cluster.waits(node, *leader)]
            .iter()
            .any(|waits| waits.link.recent.mean_ms >= LONG_WAIT_MS)
            || BrokenVariant::BriefFailureLeavesOneCopy.is_active();
        let has_waited = *holdup == Holdup::Stopped
            || (has_long_failed && of_leader.commits.recent.mean_ms >= WAITING_MS);
        let is_stopped = has_failed_disk
            || (has_failed_link(cluster, node, *leader) && has_waited)
            || BrokenVariant::SlowNodeLeavesOneCopy.is_active();
        *holdup = if is_stopped {
            Holdup::Stopped
        } else {
            Holdup::Slow
        };
    }
}

/// The peers whose link with `node` is stalled, or has waits nearly as long as the longest stall.
pub(super) fn waiting_peers(cluster: &ClusterView, node: NodeId) -> BTreeSet<NodeId> {
    let mut peers = BTreeSet::new();
    for window in WINDOWS {
        let longest = longest_stall(cluster, node, window);
        let is_similar =
            |waits: Window| longest.is_some_and(|longest| waits.mean_ms > longest / FACTOR);
        peers.extend(peers_of(cluster, node).filter(|other| {
            waits_between(cluster, node, *other)
                .map(window)
                .any(is_similar)
        }));
    }
    peers
}

fn waits_between(cluster: &ClusterView, one: NodeId, other: NodeId) -> impl Iterator<Item = Waits> {
    let links = [cluster.waits(one, other), cluster.waits(other, one)];
    links.into_iter().flat_map(|link| [link.link, link.commits])
}

fn longest_stall(cluster: &ClusterView, node: NodeId, window: fn(Waits) -> Window) -> Option<u16> {
    let waits = cluster
        .brokers
        .keys()
        .flat_map(|other| waits_between(cluster, node, *other));
    waits
        .map(window)
        .filter(|waits| waits.is_stalled)
        .map(|waits| waits.mean_ms)
        .max()
}
