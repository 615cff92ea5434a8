//! The metadata changes that are made when a cluster is recovered after losing the majority of its voters.
//!
//! The lost voters may have committed entries that no survivor has. Epochs and producer ids therefore skip past any
//! value that those entries could have assigned, which upholds I3. Brokers that did not respond are fenced (I5), and
//! the replicas on lost voters count as empty. Out of scope: finding the survivors, and changing the voters.

use std::collections::BTreeSet;

use chronik_types::{
    CollectBTree, DirectoryId, LeaderEpoch, NodeId, PartitionEpoch, PartitionId, ProducerId,
    TopicName,
};

use super::election;
use crate::election::Election;
use crate::image::MetadataImage;
use crate::quorum_recovery::QuorumRecovery;
use crate::record::{MetadataRecord, PartitionRegistration};

/// How far epochs skip ahead. The gap is larger than the number of changes to one partition that a survivor can have
/// missed. It still allows 20,000 recoveries before an epoch overflows.
const EPOCH_GAP: i32 = 100_000;
/// How far producer ids skip ahead: a million blocks.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;

/// The records of a recovery, and its consequences for the operator.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryPlan {
    /// The records, which must be applied as one decision.
    pub records: Vec<MetadataRecord>,
    /// The partitions that have no in-sync replica on a survivor.
    pub endangered: Vec<(TopicName, PartitionId, PartitionRisk)>,
    /// How many partitions have survivors, but fewer than `min.insync.replicas`.
    pub below_min_isr: usize,
}

/// What happens to a partition that has no in-sync replica on a survivor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionRisk {
    /// The partition is offline until a broker with one of its ISR or ELR replicas returns. That broker did not respond
    /// during the recovery, but is not one of the lost voters.
    WaitsForBroker,
    /// The partition is offline until the operator elects an out-of-sync replica.
    NeedsUncleanElection,
    /// An out-of-sync replica becomes the partition's leader.
    ElectedUncleanly,
    /// All replicas of the partition were on lost voters.
    NoReplicaLeft,
}

impl RecoveryPlan {
    /// Plans the recovery that `mark` describes, for the cluster in `image`. `survivors` are the nodes that responded.
    #[must_use]
    pub fn new(
        image: &MetadataImage,
        mark: QuorumRecovery,
        survivors: &BTreeSet<(NodeId, DirectoryId)>,
    ) -> Self {
        let registered = |(node, directory): &(NodeId, DirectoryId)| {
            let broker = image.broker(*node);
            let is_current = broker.is_none_or(|broker| broker.directory_id == *directory);
            is_current.then_some(*node)
        };
        let alive: BTreeSet<_> = survivors.iter().filter_map(registered).collect_btree();
        let lost = mark.lost_voters.iter().filter_map(registered);
        let lost: BTreeSet<_> = lost.filter(|node| !alive.contains(node)).collect_btree();
        let mut plan = Self::default();
        plan.clear_votes(image, lost.iter().copied().chain([mark.node]));
        plan.records.push(MetadataRecord::QuorumRecovered(mark));
        let next = image.next_producer_id().get();
        let next = ProducerId::new(next.saturating_add(PRODUCER_ID_GAP));
        plan.records
            .push(MetadataRecord::ProducerIdsAllocated { next });
        plan.change_partitions(image, &alive, &lost);
        plan.fence_brokers(image, &alive);
        plan
    }

    /// Clears the pending voter changes of `nodes`, because changes requested before the loss must not be carried out
    /// on the recovered quorum.
    fn clear_votes(&mut self, image: &MetadataImage, nodes: impl Iterator<Item = NodeId>) {
        for node in nodes {
            let mut intent = image.node_intent(node);
            if intent.vote.take().is_some() {
                let cleared = MetadataRecord::NodeIntentChanged { node, intent };
                self.records.push(cleared);
            }
        }
    }

    fn fence_brokers(&mut self, image: &MetadataImage, alive: &BTreeSet<NodeId>) {
        for broker in image.brokers().filter(|b| !alive.contains(&b.node)) {
            self.records.push(MetadataRecord::BrokerChanged {
                node: broker.node,
                fenced: true,
                shutting_down: broker.shutting_down,
            });
        }
    }

    fn change_partitions(
        &mut self,
        image: &MetadataImage,
        alive: &BTreeSet<NodeId>,
        lost: &BTreeSet<NodeId>,
    ) {
        let is_active = |node| alive.contains(&node) && image.is_active(node);
        for topic in image.topics() {
            let rules = election(image, &topic.name, &is_active, None);
            for (partition, before) in topic.partitions() {
                let after = recover_partition(before, &rules, lost);
                let risk = risk(before, &after, alive, lost);
                let endangered = risk.map(|risk| (topic.name.clone(), partition, risk));
                self.endangered.extend(endangered);
                let left = after.replicas.iter().filter(|node| alive.contains(node));
                if (1..image.min_isr(&topic.name, &after)).contains(&left.count()) {
                    self.below_min_isr += 1;
                }
                self.records.push(MetadataRecord::PartitionChanged {
                    topic: topic.id,
                    partition,
                    registration: after,
                });
            }
        }
    }
}

fn recover_partition(
    before: &PartitionRegistration,
    rules: &Election<'_>,
    lost: &BTreeSet<NodeId>,
) -> PartitionRegistration {
    let is_left = |node: &NodeId| !lost.contains(node);
    let mut left = before.clone();
    left.isr.retain(is_left);
    left.elr.retain(is_left);
    left.leader = left.leader.filter(is_left);
    left.last_leader = left.last_leader.filter(is_left);
    let mut isr = left.isr.clone();
    isr.retain(|node| (rules.is_active)(*node));
    let mut after = rules.change(&left, &isr).unwrap_or(left);
    after.leader_epoch = LeaderEpoch::new(before.leader_epoch.get().saturating_add(EPOCH_GAP));
    after.partition_epoch =
        PartitionEpoch::new(before.partition_epoch.get().saturating_add(EPOCH_GAP));
    // Treat a change of leader as unclean if a replica was lost. The lost metadata entries may have removed the new
    // leader from the ISR, so a follower can be ahead of it.
    let keeps_leader = before.leader.is_some() && before.leader == after.leader;
    if !keeps_leader && !before.replicas.iter().all(is_left) {
        after.unclean_epoch = Some(after.leader_epoch);
    }
    after
}

fn risk(
    before: &PartitionRegistration,
    after: &PartitionRegistration,
    alive: &BTreeSet<NodeId>,
    lost: &BTreeSet<NodeId>,
) -> Option<PartitionRisk> {
    let complete = || before.isr.iter().chain(&before.elr);
    if complete().any(|node| alive.contains(node)) {
        None
    } else if after.leader.is_some() {
        Some(PartitionRisk::ElectedUncleanly)
    } else if complete().any(|node| !lost.contains(node)) {
        Some(PartitionRisk::WaitsForBroker)
    } else if after.replicas.iter().any(|node| !lost.contains(node)) {
        Some(PartitionRisk::NeedsUncleanElection)
    } else {
        Some(PartitionRisk::NoReplicaLeft)
    }
}
