//! Decides when `chronik.auto.rebalance` starts a rebalance. A rebalance starts after the set of nodes has changed and
//! has then been stable for a short time. A node counts as removed only after it has been down for a configured time,
//! so a restart is not a change. No rebalance starts during that configured time.
//!
//! A new controller does not know what its predecessor did, so it runs one rebalance. In a balanced cluster, that
//! rebalance moves nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{Instant, NodeId};

/// How long a rebalance waits after a node has joined, so that one rebalance covers all nodes that join together.
const SETTLE: Duration = Duration::from_secs(3);

/// The nodes that can be assigned replicas. The value is `true` if the node is active.
pub(super) type Nodes = BTreeMap<NodeId, bool>;

#[derive(Default)]
pub(super) struct AutoRebalance {
    /// Whether each node is active, and since when this controller has seen it in that state.
    seen: BTreeMap<NodeId, (bool, Instant)>,
    balanced_for: Option<Nodes>,
}

impl AutoRebalance {
    /// Returns the time at which a rebalance is due. Returns `None` if a rebalance was already accepted for the same
    /// `nodes`.
    pub(super) fn due(
        &mut self,
        nodes: &Nodes,
        dead_after: Duration,
        now: Instant,
    ) -> Option<Instant> {
        self.seen
            .retain(|node, (is_active, _)| nodes.get(node) == Some(is_active));
        for (node, is_active) in nodes {
            self.seen.entry(*node).or_insert((*is_active, now));
        }
        let settled = self.seen.values().map(|(is_active, since)| {
            if *is_active {
                *since + SETTLE
            } else {
                *since + dead_after
            }
        });
        settled
            .max()
            .filter(|_| self.balanced_for.as_ref() != Some(nodes))
    }

    pub(super) fn accepted(&mut self, nodes: Nodes) {
        self.balanced_for = Some(nodes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_and_a_long_absence_start_a_rebalance_and_a_restart_does_not() {
        let at = |second: u64| Instant::from_nanos(second * 1_000_000_000);
        let nodes = |active: &[bool]| (1..).map(NodeId::new).zip(active.iter().copied()).collect();
        let mut auto = AutoRebalance::default();
        let dead_after = Duration::from_secs(60);
        auto.accepted(nodes(&[true, true]));
        let mut due = |active: &[bool], second| auto.due(&nodes(active), dead_after, at(second));
        assert_eq!(due(&[true, true], 0), None);
        assert_eq!(due(&[true, false], 10), Some(at(70)));
        assert_eq!(due(&[true, true], 20), None);
        assert_eq!(due(&[true, true, true], 30), Some(at(33)));
        assert_eq!(due(&[true, false, true], 31), Some(at(91)));
        assert_eq!(due(&[true, false, true], 50), Some(at(91)));
    }
}
