//! Lists the elections that wait for log ends, and completes them.
//!
//! Out of scope: collecting the log ends, which the server does, and comparing them (`log_ends/choice.rs`).

use chronik_types::{NodeId, PartitionId};

use super::election;
use crate::election::{Election, Pick};
use crate::image::{MetadataImage, TopicImage};
use crate::log_ends::choice::{Candidate, ChosenLeader, PendingElection};
use crate::record::{MetadataRecord, PartitionRegistration};

impl MetadataImage {
    /// The partitions that have no leader and may get one without an operator.
    pub fn pending_elections(&self) -> impl Iterator<Item = PendingElection> {
        self.leaderless.iter().filter_map(move |(topic, id)| {
            let topic = self.topic_by_id(*topic)?;
            self.pending_election(topic, *id, topic.partition(*id)?)
        })
    }

    fn pending_election(
        &self,
        topic: &TopicImage,
        partition: PartitionId,
        state: &PartitionRegistration,
    ) -> Option<PendingElection> {
        let is_active = |node| self.is_active(node);
        let rules = election(self, &topic.name, &is_active, None);
        rules.change(state, &[])?.leader?;
        let is_unclean = !state.elr.iter().any(|node| is_active(*node));
        // Replicas outside the ELR are candidates only if this election is unclean, or if the partition has never had
        // an unclean election. Otherwise their logs may be longer only because they hold records that the earlier
        // unclean election discarded.
        let admits_others = is_unclean || state.unclean_epoch.is_none();
        let takes_part = |node: &NodeId| {
            is_active(*node)
                && (state.elr.contains(node) || (admits_others && !state.adding.contains(node)))
        };
        let mut nodes: Vec<_> = state.replicas.iter().copied().filter(takes_part).collect();
        nodes.sort_by_key(|node| rules.candidate_rank(*node));
        let candidates = nodes.into_iter().filter_map(|node| {
            Some(Candidate {
                node,
                broker_epoch: self.broker(node)?.broker_epoch,
                is_eligible: is_unclean || state.elr.contains(&node),
            })
        });
        let candidates: Vec<_> = candidates.collect();
        let are_all_running = state.replicas.iter().all(|node| is_active(*node));
        Some(PendingElection {
            topic: topic.id,
            partition,
            partition_epoch: state.partition_epoch,
            has_enough_replicas: are_all_running
                || state.elr.iter().filter(|node| is_active(**node)).count() > 1,
            is_unclean,
            candidates,
        })
    }
}

/// Elects the chosen leaders, unless a partition or a broker has changed since the logs were compared. Returns the
/// number of elections.
pub(super) fn complete(
    image: &MetadataImage,
    chosen: &[ChosenLeader],
    records: &mut Vec<MetadataRecord>,
) -> usize {
    let elect = |chosen: &ChosenLeader| {
        let topic = image.topic_by_id(chosen.topic)?;
        let state = topic
            .partition(chosen.partition)
            .filter(|state| state.leader.is_none())?;
        let pending = image.pending_election(topic, chosen.partition, state)?;
        if !pending
            .candidates
            .iter()
            .any(|candidate| pending.won_by(candidate) == *chosen)
        {
            return None;
        }
        let is_active = |node| image.is_active(node);
        let rules = Election {
            pick: Pick::Chosen(chosen.node),
            ..election(image, &topic.name, &is_active, None)
        };
        Some(MetadataRecord::PartitionChanged {
            topic: topic.id,
            partition: chosen.partition,
            registration: rules.change(state, &[])?,
        })
    };
    records.extend(chosen.iter().filter_map(elect));
    records.len()
}
