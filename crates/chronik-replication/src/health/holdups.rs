//! Finds the leaders that a node holds up as their follower. It stays in the ISRs of the others.

use std::collections::BTreeSet;

use chronik_types::{AsideCause, CollectBTree, Holdup, Holdups, NodeId};
use chronik_variants::BrokenVariant;

use super::verdict::FACTOR;
use super::waits::WAITING_MS;
use super::{Aside, ClusterView, Waits, Window};

/// The leaders whose commits wait for `node`, or would. It is among them unless it does harm only as a follower.
pub(super) fn held_up_leaders(
    cluster: &ClusterView,
    node: NodeId,
    aside: Aside,
) -> BTreeSet<NodeId> {
    let others = || {
        cluster
            .brokers
            .keys()
            .copied()
            .filter(|other| *other != node)
    };
    let links = |other| [cluster.waits(node, other), cluster.waits(other, node)];
    let has_failed = |other| links(other).iter().any(|link| link.has_failed());
    // Without metadata it would not follow a new leader.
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
    let windows: [fn(Waits) -> Window; 2] = [|waits| waits.recent, |waits| waits.minute];
    for window in windows {
        let of = |other| {
            links(other)
                .into_iter()
                .flat_map(|link| [link.link, link.commits])
                .map(window)
        };
        let stalls = others().flat_map(of).filter(|waits| waits.is_stalled);
        if let Some(longest) = stalls.map(|waits| waits.mean_ms).max() {
            let own_commits =
                others().map(|other| window(cluster.waits(node, other).commits).mean_ms);
            leaders.extend((own_commits.max() > Some(longest / FACTOR)).then_some(node));
            leaders.extend(
                others().filter(|other| of(*other).any(|waits| waits.mean_ms > longest / FACTOR)),
            );
        }
    }
    leaders
}

/// How badly `node` holds up each of these leaders. Failed probes alone do not show that replication has stopped,
/// because its connection may still work.
pub(super) fn grade(
    cluster: &ClusterView,
    node: NodeId,
    aside: Aside,
    leaders: &BTreeSet<NodeId>,
) -> Holdups {
    let has_failed_disk = aside.disk_fault.is_some_and(|fault| !fault.is_slowness());
    let graded = leaders.iter().map(|leader| {
        let of_leader = cluster.waits(*leader, node);
        let has_failed_link = of_leader
            .failure
            .or_else(|| cluster.waits(node, *leader).failure)
            .is_some();
        let is_stopped = has_failed_disk
            || (has_failed_link && of_leader.commits.recent.mean_ms >= WAITING_MS)
            || BrokenVariant::SlowNodeLeavesOneCopy.is_active();
        (
            *leader,
            if is_stopped {
                Holdup::Stopped
            } else {
                Holdup::Slow
            },
        )
    });
    graded.collect_btree()
}
