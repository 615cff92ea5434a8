//! Brokers that have stopped to serve a moment ago.
//!
//! Each node counts from when it applied the entry that fenced them, which all nodes do within
//! milliseconds: so all name them, and all cease to.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{BrokerEpoch, Instant, NodeId};

/// How long clients are told of such a broker. librdkafka gives up one that it is told of no more together
/// with what it just sends elsewhere, and looks again after a second. It may also ask for the first time only
/// a second after it lost the leader, where it knew nobody else by then: so a second would be too short.
const STILL_TOLD: Duration = Duration::from_millis(1200);

/// The brokers that were fenced a moment ago.
#[derive(Debug, Default)]
pub(super) struct RecentlyFenced(BTreeMap<NodeId, Instant>);

impl RecentlyFenced {
    /// Those that serve were `before` and are `live` now.
    pub(super) fn note(
        &mut self,
        before: &BTreeMap<NodeId, BrokerEpoch>,
        live: &BTreeMap<NodeId, BrokerEpoch>,
        now: Instant,
    ) {
        self.0.extend(before.keys().map(|node| (*node, now)));
        self.0
            .retain(|node, at| !live.contains_key(node) && now.since(*at) < STILL_TOLD);
    }

    /// Whether clients are to be told of this one still.
    pub(super) fn has(&self, node: NodeId, now: Instant) -> bool {
        let at = self.0.get(&node);
        at.is_some_and(|at| now.since(*at) < STILL_TOLD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_leaves_is_told_a_moment_longer_unless_it_comes_back() {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let live = |nodes: &[i32]| {
            let nodes = nodes
                .iter()
                .map(|id| (NodeId::new(*id), BrokerEpoch::new(1)));
            nodes.collect::<BTreeMap<_, _>>()
        };
        let mut left = RecentlyFenced::default();
        left.note(&live(&[1, 2, 3]), &live(&[1]), at(0));
        let told =
            |left: &RecentlyFenced, now| [1, 2, 3].map(|id| left.has(NodeId::new(id), at(now)));
        assert_eq!(told(&left, 1199), [false, true, true]);
        assert_eq!(told(&left, 1200), [false; 3]);
        left.note(&live(&[1]), &live(&[1, 3]), at(100));
        assert_eq!(told(&left, 1199), [false, true, false]);
    }
}
