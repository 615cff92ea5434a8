//! Finds the smallest set of nodes that accounts for all stalls. Nodes are the vertices of a graph, and each wait of
//! one node for another is an edge. The result is a minimum vertex cover of that graph.
//!
//! Failed links are covered first, then lasting stalls, then intermittent stalls. A cover for a stall must also cover
//! every wait that is nearly as long as the stall. As a result, no node is blamed if the whole cluster is slow. There
//! is one exception: a wait that involves a known slow disk may stay uncovered if the stall is at least twice as long
//! as that wait.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chronik_types::{AsideCause, DiskFault, NodeId};
use chronik_variants::BrokenVariant;

use super::{ClusterView, Waits, Window};

/// The waits that the cover leaves out must be this many times shorter than the stall.
pub(super) const FACTOR: u16 = 4;
/// The largest cover that is searched for, because each further node doubles the search time.
const COVER_MAX: usize = 10;

/// How bad a fault is, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Severity {
    /// A disk that is slower than the others, but causes no stall.
    SlowDisk,
    Intermittent,
    Lasting,
    /// A link or a disk does not work at all.
    Failed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Culprit {
    pub(super) cause: AsideCause,
    pub(super) severity: Severity,
}

/// The nodes that hold up the others.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The nodes that should step aside, which are at most a minority.
    pub(super) culprits: BTreeMap<NodeId, Culprit>,
    /// The nodes at the ends of failed links that no minority of nodes can cover. Nodes with uncovered stalls are not
    /// listed, because they are no slower than the other nodes.
    pub(super) unresolved: BTreeMap<NodeId, Severity>,
    /// The two ends of each stall.
    pub(super) stalls: Vec<([NodeId; 2], Severity)>,
}

/// The waits of one node for another, or for itself.
#[derive(Clone, Copy)]
struct Edge {
    /// The likelier culprit comes first.
    ends: [NodeId; 2],
    cause: AsideCause,
    has_failed: bool,
    waits: Waits,
}

impl Edge {
    fn touches(&self, nodes: &[NodeId]) -> bool {
        self.ends.iter().any(|end| nodes.contains(end))
    }

    /// Whether `node` is the only end of this edge that is in the cover. A stall between two culprits may be caused by
    /// either.
    fn is_covered_only_by(&self, node: NodeId, cover: &[NodeId]) -> bool {
        self.touches(&[node])
            && self
                .ends
                .iter()
                .all(|end| *end == node || !cover.contains(end))
    }

    /// The severity of this edge, which must be stalled.
    const fn severity(&self) -> Severity {
        if self.has_failed {
            Severity::Failed
        } else if self.waits.recent.is_stalled {
            Severity::Lasting
        } else {
            Severity::Intermittent
        }
    }
}

/// The three passes: failed links, lasting stalls and intermittent stalls. A failed link gets the largest possible
/// mean, so that no ordinary wait counts as similar to it.
const STEPS: [fn(&Edge) -> Window; 3] = [
    |edge| Window {
        mean_ms: if edge.has_failed { u16::MAX } else { 0 },
        is_stalled: edge.has_failed,
    },
    |edge| edge.waits.recent,
    |edge| {
        if BrokenVariant::IntermittentStallsIgnored.is_active() {
            Window::default()
        } else {
            edge.waits.minute
        }
    },
];

impl Verdict {
    pub(super) fn of(cluster: &ClusterView) -> Self {
        let all = edges(cluster);
        // Ignore the edges of a node whose disk has failed, because that node steps aside in any case.
        let has_working_disk =
            |node: &NodeId| cluster.disk_fault(*node).is_none_or(DiskFault::is_slowness);
        let edges: Vec<_> = all
            .iter()
            .copied()
            .filter(|edge| edge.ends.iter().all(has_working_disk))
            .collect();
        let mut verdict = Self::default();
        let mut stalls: Vec<Edge> = Vec::new();
        let mut cover = Vec::new();
        for window in STEPS {
            let stalled = || edges.iter().filter(|edge| window(edge).is_stalled);
            stalls.extend(stalled());
            let Some(longest) = stalled()
                .filter(|edge| !edge.touches(&cover))
                .map(|edge| window(edge).mean_ms)
                .max()
            else {
                continue;
            };
            let similar = edges
                .iter()
                .filter(|edge| window(edge).mean_ms > longest / FACTOR);
            let mut graph: Vec<_> = stalls.iter().chain(similar).copied().collect();
            // Keep a node in the cover if it is already aside for a worse fault. Otherwise the two ends of a link could
            // step aside in turn, because the load moves along with the leaderships.
            let kept: Vec<_> = cover
                .iter()
                .copied()
                .filter(|node| !cluster.brokers[node].serves())
                .collect();
            let found = best_cover(cluster, &graph, &all, &kept).or_else(|| {
                graph.retain(|edge| {
                    let has_slow_disk = edge
                        .ends
                        .iter()
                        .any(|end| cluster.disk_fault(*end).is_some());
                    !has_slow_disk || edge.touches(&cover) || window(edge).mean_ms > longest / 2
                });
                best_cover(cluster, &graph, &all, &kept)
            });
            let moves_load = |found: &Vec<NodeId>| {
                cover.iter().any(|node| !found.contains(node))
                    && found.iter().any(|node| cluster.is_busiest(*node))
            };
            if let Some(found) = found.filter(|found| !moves_load(found)) {
                cover = found;
                drop_needless(cluster, &mut cover, &stalls);
            }
        }
        for edge in &stalls {
            let severity = edge.severity();
            verdict.stalls.push((edge.ends, severity));
            if !edge.touches(&cover)
                && (edge.has_failed || BrokenVariant::StaysAsideAmongEquals.is_active())
            {
                verdict
                    .unresolved
                    .extend(edge.ends.map(|end| (end, severity)));
            }
        }
        for &node in &cover {
            let evidence = || {
                stalls
                    .iter()
                    .filter(|edge| edge.is_covered_only_by(node, &cover))
            };
            let cause = evidence().map(|edge| edge.cause).min();
            let severity = evidence().map(Edge::severity).max();
            let culprit = cause
                .zip(severity)
                .map(|(cause, severity)| Culprit { cause, severity });
            verdict
                .culprits
                .extend(culprit.map(|culprit| (node, culprit)));
        }
        assert!(
            verdict.culprits.len() <= cluster.minority(),
            "I22: more than a minority would step aside: {verdict:?}"
        );
        verdict
    }
}

fn edges(cluster: &ClusterView) -> Vec<Edge> {
    let mut edges = Vec::new();
    for (&node, report) in &cluster.reports {
        let mut add = |ends, cause, has_failed, waits| {
            edges.push(Edge {
                ends,
                cause,
                has_failed,
                waits,
            })
        };
        add([node, node], AsideCause::Stalls, false, report.own);
        for (&peer, waits) in &report.peers {
            let ends = [peer, node];
            add(
                ends,
                AsideCause::FailedLinks,
                waits.has_failed(),
                waits.link,
            );
            if !BrokenVariant::CommitWaitsIgnored.is_active() {
                add(ends, AsideCause::SlowReplication, false, waits.commits);
            }
        }
    }
    edges.retain(|edge| {
        edge.ends
            .iter()
            .all(|end| cluster.brokers.contains_key(end))
    });
    edges
}

/// Returns the best of the smallest covers. The criteria, in order: the fewest serving nodes must step aside, the most
/// nodes are aside already, the busiest node is not included, and the cover accounts for the most waiting time.
fn best_cover(
    cluster: &ClusterView,
    graph: &[Edge],
    all: &[Edge],
    kept: &[NodeId],
) -> Option<Vec<NodeId>> {
    let mut covers = Vec::new();
    for size in kept.len()..=cluster.minority().min(COVER_MAX) {
        if covers.is_empty() {
            collect_covers(graph, size, &mut kept.to_vec(), &mut covers);
        }
    }
    covers.into_iter().max_by_key(|cover| {
        let serving = cover
            .iter()
            .filter(|node| cluster.disk_fault(**node).is_none())
            .filter(|node| cluster.brokers[node].serves());
        let weight = |edge: &Edge| {
            u64::from(edge.waits.recent.mean_ms) + u64::from(edge.waits.minute.mean_ms)
        };
        let waiting: u64 = all
            .iter()
            .filter(|edge| edge.touches(cover))
            .map(weight)
            .sum();
        let accused: u64 = all
            .iter()
            .filter(|edge| cover.contains(&edge.ends[0]))
            .map(weight)
            .sum();
        let not_aside = cover
            .iter()
            .filter(|node| !cluster.brokers[node].aside.is_some());
        (
            Reverse(serving.count()),
            Reverse(not_aside.count()),
            !cover.iter().any(|node| cluster.is_busiest(*node)),
            waiting * 16 + accused,
        )
    })
}

/// Removes from the cover each node that is not needed to cover a stall. Nodes that are already aside are removed last.
fn drop_needless(cluster: &ClusterView, cover: &mut Vec<NodeId>, stalls: &[Edge]) {
    let mut nodes = cover.clone();
    nodes.sort_by_key(|node| cluster.brokers[node].aside.is_some());
    for node in nodes {
        if !stalls
            .iter()
            .any(|edge| edge.is_covered_only_by(node, cover))
        {
            cover.retain(|other| *other != node);
        }
    }
}

/// Collects the covers of at most `size` nodes. It branches on the two ends of an uncovered edge, because every cover
/// contains one of them.
fn collect_covers(
    graph: &[Edge],
    size: usize,
    chosen: &mut Vec<NodeId>,
    covers: &mut Vec<Vec<NodeId>>,
) {
    let Some(index) = graph.iter().position(|edge| !edge.touches(chosen)) else {
        return covers.push(chosen.clone());
    };
    if chosen.len() < size {
        for end in graph[index].ends {
            chosen.push(end);
            collect_covers(&graph[index..], size, chosen, covers);
            chosen.pop();
        }
    }
}
