//! Assigns new, empty replicas to partitions that have lost all their replicas.
//!
//! Upholds invariant I3: the leader epoch is incremented and marked as unclean.

use chronik_types::NodeId;

use super::{Index, Planner, Unplaceable};
use crate::image::TopicImage;
use crate::intent::MoveCause;
use crate::operation::{Move, Plan};
use crate::record::{MetadataRecord, PartitionRegistration};

impl Planner<'_> {
    /// Recreates the partitions for which `is_lost` returns `true`, and returns the plan and its metadata records. Each
    /// partition keeps its replication factor if there are enough nodes.
    pub(crate) fn recreate(
        mut self,
        is_lost: impl Fn(&TopicImage, &PartitionRegistration) -> bool,
    ) -> (Plan, Vec<MetadataRecord>) {
        let mut moves = Vec::new();
        let mut records = Vec::new();
        for index in 0..self.partitions.len() {
            let partition = &self.partitions[index];
            let topic = self.topics[partition.topic].0;
            let id = partition.id;
            let state = partition.state;
            if !is_lost(topic, state) {
                continue;
            }
            if let Err(reason) = self.place_anew(index) {
                self.mark_unplaced(index, reason);
                continue;
            }
            let replicas = self.partitions[index].replicas.clone();
            records.push(MetadataRecord::PartitionChanged {
                topic: topic.id,
                partition: id,
                registration: recreated(state, &replicas),
            });
            if self.image.planned_move(topic.id, id).is_some() {
                records.push(MetadataRecord::MovePlanned {
                    topic: topic.id,
                    partition: id,
                    planned: None,
                });
            }
            moves.push(Move {
                topic: topic.name.to_string(),
                partition: id,
                from: state.replicas.clone(),
                to: replicas,
                bytes: 0,
            });
        }
        // `finish` is called only to compute the node loads. The records that it returns would queue moves, and are
        // dropped because a recreated partition has no data to replicate.
        let (plan, _) = self.finish(MoveCause::Reassign);
        (Plan { moves, ..plan }, records)
    }

    fn place_anew(&mut self, index: Index) -> Result<(), Unplaceable> {
        let factor = self.partitions[index].replicas.len();
        let mut replicas = Vec::new();
        self.assign(index, Vec::new());
        while replicas.len() < factor {
            match self.best_target(index, None) {
                Ok(node) => replicas.push(node),
                Err(reason) if replicas.is_empty() => return Err(reason),
                Err(_) => break,
            }
            self.assign(index, replicas.clone());
        }
        // The replica list is rotated so that the leaders are spread over the nodes.
        let turns = index % replicas.len().max(1);
        replicas.rotate_left(turns);
        self.assign(index, replicas);
        Ok(())
    }
}

/// Returns the state of a recreated partition. All new replicas are empty, so all of them are in the ISR.
fn recreated(before: &PartitionRegistration, replicas: &[NodeId]) -> PartitionRegistration {
    let leader_epoch = before.leader_epoch.next();
    PartitionRegistration {
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader: replicas.first().copied(),
        leader_epoch,
        partition_epoch: before.partition_epoch.next(),
        unclean_epoch: Some(leader_epoch),
        ..PartitionRegistration::default()
    }
}
