//! Counts ISR changes and leader elections, from the difference between two metadata images.
//!
//! Each change is counted by the node that leads the partition afterwards, so the sum over all nodes is the cluster's
//! count. Out of scope: changes that cancel each other out between two consecutive images of a slow node.

use chronik_controller::{MetadataDelta, MetadataImage, PartitionRegistration};
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_types::NodeId;
use prometheus_client::metrics::MetricType;

/// The counters of ISR changes and leader elections.
#[derive(Debug, Default)]
pub(crate) struct PartitionChanges(Mutex<Counts>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Counts {
    isr_expands: u64,
    isr_shrinks: u64,
    elections: u64,
    unclean_elections: u64,
}

impl PartitionChanges {
    /// Counts the changes of the partitions that `node` leads in `after`.
    pub(crate) fn count(
        &self,
        node: NodeId,
        [before, after]: [&MetadataImage; 2],
        delta: &MetadataDelta,
    ) {
        let mut counts = self.0.lock();
        let elections = counts.elections;
        for (id, change) in &delta.topics {
            let Some((before, after)) = before.topic_by_id(*id).zip(after.topic_by_id(*id)) else {
                continue;
            };
            let partitions = change.partitions.iter();
            let states =
                partitions.filter_map(|id| before.partition(*id).zip(after.partition(*id)));
            for (before, after) in states.filter(|(_, after)| after.leader == Some(node)) {
                counts.add(before, after);
            }
        }
        let partitions = counts.elections - elections;
        drop(counts);
        if partitions > 0 {
            tracing::info!(
                event = "leaders_elected",
                partitions,
                "this node was elected the leader of partitions"
            );
        }
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let counts = *self.0.lock();
        for (name, help, total) in [
            (
                "isr_expands",
                "Followers that joined the ISR of a partition led by this node.",
                counts.isr_expands,
            ),
            (
                "isr_shrinks",
                "Replicas that fell out of the ISR of a partition led by this node.",
                counts.isr_shrinks,
            ),
            (
                "leader_elections",
                "Elections, clean or unclean, that made this node a partition's leader.",
                counts.elections,
            ),
            (
                "unclean_leader_elections",
                "Unclean elections that made this node a partition's leader.",
                counts.unclean_elections,
            ),
        ] {
            let family = scrape.family(MetricType::Counter, name, help);
            family.add(&[], total);
        }
    }
}

impl Counts {
    fn add(&mut self, before: &PartitionRegistration, after: &PartitionRegistration) {
        // Only the current replicas are checked, because a replica that a reassignment has removed does not count as an
        // ISR shrink.
        for node in &after.replicas {
            let was_in_sync = before.isr.contains(node);
            let is_in_sync = after.isr.contains(node);
            let is_elected = after.leader == Some(*node) && before.leader.is_none();
            self.isr_expands += u64::from(!was_in_sync && is_in_sync && !is_elected);
            self.isr_shrinks += u64::from(was_in_sync && !is_in_sync);
        }
        let is_unclean = after.unclean_epoch > before.unclean_epoch;
        self.elections += u64::from(after.leader != before.leader || is_unclean);
        self.unclean_elections += u64::from(is_unclean);
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::LeaderEpoch;

    use super::*;

    fn state(replicas: &[i32], isr: &[i32]) -> PartitionRegistration {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId::new).collect();
        PartitionRegistration {
            replicas: nodes(replicas),
            isr: nodes(isr),
            leader: isr.first().copied().map(NodeId::new),
            ..PartitionRegistration::default()
        }
    }

    #[test]
    fn failovers_reassignments_and_unclean_elections_are_distinguished() {
        let unclean = PartitionRegistration {
            unclean_epoch: Some(LeaderEpoch::new(4)),
            ..state(&[1, 2], &[2])
        };
        for (before, after, expected) in [
            (state(&[1, 2], &[1]), state(&[1, 2], &[1, 2]), [1, 0, 0, 0]),
            (state(&[1, 2], &[1, 2]), state(&[1, 2], &[2]), [0, 1, 1, 0]),
            (state(&[2, 1], &[1]), state(&[2], &[2]), [1, 0, 1, 0]),
            (state(&[1, 2], &[]), unclean, [0, 0, 1, 1]),
        ] {
            let mut counts = Counts::default();
            counts.add(&before, &after);
            let found = [
                counts.isr_expands,
                counts.isr_shrinks,
                counts.elections,
                counts.unclean_elections,
            ];
            assert_eq!(found, expected, "{before:?} to {after:?}");
        }
    }
}
