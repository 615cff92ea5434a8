//! Finds the fewest nodes that are common to all faulty links. Nodes are the vertices of a graph and faulty links are
//! its edges, so the result is a minimum vertex cover.

use std::cmp::Reverse;

use chronik_types::NodeId;

use super::ClusterView;

/// The largest cover that is searched for, because each further node doubles the search time.
const COVER_MAX: usize = 10;

/// The node that sends the probes, and the node that it fails to reach.
pub(super) type Link = [NodeId; 2];

/// Returns the best of the smallest covers, or `None` if no minority of the nodes covers `links`.
///
/// A cover is better if more of its nodes are aside already, so that the ends of a link do not step aside in turn. Of
/// equal covers, the best has the most failed links. Then it has the longest waits for probes, because the links of a
/// node that loses packets fail at different times. Then it has the nodes that others cannot reach, which can often
/// still follow.
pub(super) fn find(cluster: &ClusterView, links: &[Link]) -> Option<Vec<NodeId>> {
    let covers = (0..=cluster.minority().min(COVER_MAX)).find_map(|size| {
        let mut covers = Vec::new();
        collect(links, size, &mut Vec::new(), &mut covers);
        (!covers.is_empty()).then_some(covers)
    })?;
    covers.into_iter().max_by_key(|cover| {
        let serving = cover
            .iter()
            .filter(|node| !cluster.brokers[node].aside.is_some());
        let own = || cluster.links().filter(|(link, _)| touches(link, cover));
        let failed = own().filter(|(_, waits)| waits.has_failed());
        let waited: u64 = own()
            .filter(|(link, _)| link.iter().all(|end| cluster.is_active(*end)))
            .map(|(_, waits)| u64::from(waits.link.minute.mean_ms))
            .sum();
        let unreached = links.iter().filter(|[_, to]| cover.contains(to));
        (
            Reverse(serving.count()),
            failed.count(),
            waited,
            unreached.count(),
        )
    })
}

fn touches(link: &Link, nodes: &[NodeId]) -> bool {
    link.iter().any(|end| nodes.contains(end))
}

/// Collects the covers of at most `size` nodes. It branches on the two ends of an uncovered link, because every cover
/// contains one of them.
fn collect(links: &[Link], size: usize, chosen: &mut Vec<NodeId>, covers: &mut Vec<Vec<NodeId>>) {
    let Some(index) = links.iter().position(|link| !touches(link, chosen)) else {
        return covers.push(chosen.clone());
    };
    if chosen.len() < size {
        for end in links[index] {
            chosen.push(end);
            collect(&links[index..], size, chosen, covers);
            chosen.pop();
        }
    }
}
