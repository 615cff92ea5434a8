//! Brokers that were fenced a moment ago, and that Metadata responses still list.
//!
//! Each node measures the time from the moment it applied the metadata entry that fenced the broker. All nodes apply
//! that entry within milliseconds, so they all stop listing the broker at about the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_types::{BrokerEpoch, Instant, NodeId};

/// How long a fenced broker is still advertised to clients.
///
/// When Metadata stops listing a broker, librdkafka drops that broker. It also drops any partitions that it is still
/// moving to other brokers, and retries those partitions only after a second. This constant is longer than a second
/// because librdkafka may delay its first Metadata request by a second. That delay occurs if the lost leader was the
/// only broker that the client knew.
const ADVERTISED_AFTER_FENCING: Duration = Duration::from_millis(1200);

/// The brokers that were fenced a moment ago.
#[derive(Debug, Default)]
pub(super) struct RecentlyFenced(BTreeMap<NodeId, Instant>);

impl RecentlyFenced {
    /// Records the brokers that have just been fenced. `before` and `live` are the active brokers before and after a
    /// metadata change.
    pub(super) fn note(
        &mut self,
        before: &BTreeMap<NodeId, BrokerEpoch>,
        live: &BTreeMap<NodeId, BrokerEpoch>,
        now: Instant,
    ) {
        self.0.extend(before.keys().map(|node| (*node, now)));
        self.0.retain(|node, at| {
            !live.contains_key(node) && now.since(*at) < ADVERTISED_AFTER_FENCING
        });
    }

    /// Whether this fenced broker is still advertised to clients.
    pub(super) fn has(&self, node: NodeId, now: Instant) -> bool {
        let at = self.0.get(&node);
        at.is_some_and(|at| now.since(*at) < ADVERTISED_AFTER_FENCING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_counts_as_recently_fenced_until_the_time_is_up_or_it_is_unfenced() {
        let at = |millis: u64| Instant::from_nanos(millis * 1_000_000);
        let live = |nodes: &[i32]| {
            let nodes = nodes
                .iter()
                .map(|id| (NodeId::new(*id), BrokerEpoch::new(1)));
            nodes.collect::<BTreeMap<_, _>>()
        };
        let mut fenced = RecentlyFenced::default();
        fenced.note(&live(&[1, 2, 3]), &live(&[1]), at(0));
        let advertised =
            |fenced: &RecentlyFenced, now| [1, 2, 3].map(|id| fenced.has(NodeId::new(id), at(now)));
        assert_eq!(advertised(&fenced, 1199), [false, true, true]);
        assert_eq!(advertised(&fenced, 1200), [false; 3]);
        fenced.note(&live(&[1]), &live(&[1, 3]), at(100));
        assert_eq!(advertised(&fenced, 1199), [false, true, false]);
    }
}
