//! Finds the leaders whose commits a node delays as their follower. The node stays in the ISRs of all other leaders.

use std::collections::BTreeSet;

use chronik_types::{AsideCause, CollectBTree, Holdup, Holdups, NodeId};
use chronik_variants::BrokenVariant;

use super::verdict::FACTOR;
use super::waits::WAITING_MS;
use super::{Aside, ClusterView, Waits, Window};

const WINDOWS: [fn(Waits) -> Window; 2] = [|waits| waits.recent, |waits| waits.minute];

/// The leaders whose commits wait, or would wait, for `node`. The set includes `node` itself, unless it causes delays
/// only as a follower.
fn held_up_leaders(cluster: &ClusterView, node: NodeId, aside: Aside) -> BTreeSet<NodeId> {
    let others = || {
        cluster
            .brokers
            .keys()
            .copied()
            .filter(|other| *other != node)
    };
    let links = |other| [cluster.waits(node, other), cluster.waits(other, node)];
    let has_failed = |other| links(other).iter().any(|link| link.has_failed());
    // A node that cannot reach the controller gets no metadata, so it would not follow a new leader.
    let is_cut_off = cluster.controller.is_some_and(has_failed);
    let is_in_links = aside.disk_fault.is_none()
        && matches!(
            aside.cause,
            Some(AsideCause::FailedLinks | AsideCause::SlowReplication)
        );
    if is_cut_off || !is_in_links || BrokenVariant::LeavesEveryIsr.is_active() {
        return cluster.brokers.keys().copied().collect_btree();
    }
    let mut leaders: BTreeSet<_> = others().filter(|other| has_failed(*other)).collect_btree();
    if others().any(|other| {
        has_failed(other) && cluster.waits(node, other).commits.recent.mean_ms >= WAITING_MS
    }) {
        leaders.insert(node);
    }
    leaders.extend(waiting_peers(cluster, node));
    for window in WINDOWS {
        let own_commits = others()
            .map(|other| window(cluster.waits(node, other).commits).mean_ms)
            .max();
        if longest_stall(cluster, node, window)
            .is_some_and(|longest| own_commits > Some(longest / FACTOR))
        {
            leaders.insert(node);
        }
    }
    leaders
}

/// Updates `holdups`, the leaders that `node` has delayed since it stepped aside. Failed probes alone do not prove that
/// replication has stopped, because the replication connection may still work. Once replication has stopped, it counts
/// as stopped until the link recovers.
pub(super) fn update(cluster: &ClusterView, node: NodeId, aside: Aside, holdups: &mut Holdups) {
    for leader in held_up_leaders(cluster, node, aside) {
        holdups.entry(leader).or_insert(Holdup::Slow);
    }
    let has_failed_disk = aside.disk_fault.is_some_and(|fault| !fault.is_slowness());
    for (leader, holdup) in holdups {
        let of_leader = cluster.waits(*leader, node);
        let has_failed_link = of_leader
            .failure
            .or_else(|| cluster.waits(node, *leader).failure)
            .is_some();
        let has_waited =
            *holdup == Holdup::Stopped || of_leader.commits.recent.mean_ms >= WAITING_MS;
        let is_stopped = has_failed_disk
            || (has_failed_link && has_waited)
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
    let others = || {
        cluster
            .brokers
            .keys()
            .copied()
            .filter(|other| *other != node)
    };
    let mut peers = BTreeSet::new();
    for window in WINDOWS {
        let longest = longest_stall(cluster, node, window);
        let is_similar =
            |waits: Window| longest.is_some_and(|longest| waits.mean_ms > longest / FACTOR);
        peers.extend(others().filter(|other| {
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
