//! Chooses the replicas of existing partitions: for drains, replication factor changes and
//! rebalances.
//!
//! The planner works on a copy of the replica assignment in which all ongoing moves are assumed to be complete. As it
//! changes that copy, it keeps count of each node's replicas, leaders and bytes. Disk space that one move frees is not
//! available to other moves, because the moves may run in any order.

mod leaders;
mod rebalance;
mod recreation;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use chronik_types::{NodeId, PartitionId};

use crate::growth::DEFAULT_FACTOR;
use crate::image::{MetadataImage, TopicImage};
use crate::intent::{MoveCause, PlannedMove};
use crate::operation::{Disk, Load, Move, NodeChange, Plan, Unplaced, Usage};
use crate::record::{MetadataRecord, PartitionRegistration};

/// The maximum number of rounds for a pass that repeats until nothing changes.
const ROUNDS_MAX: usize = 16;

/// A partition's position in [`Planner::partitions`].
type Index = usize;

/// Selects the topics whose partitions may lose a replica. Such a partition drops a replica from a leaving node if no
/// other node can host it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shrink {
    NoTopic,
    InternalTopics,
    AllTopics,
}

pub(crate) struct Planner<'a> {
    image: &'a MetadataImage,
    replicas_per_node_max: usize,
    nodes: BTreeMap<NodeId, Node<'a>>,
    /// The topics sorted by name, each with the positions of its partitions.
    topics: Vec<(&'a TopicImage, Range<Index>)>,
    partitions: Vec<Partition<'a>>,
    unplaced: Vec<Unplaced>,
}

#[derive(Default)]
struct Node<'a> {
    rack: Option<&'a str>,
    /// Whether the node is active and not draining, so that new replicas may be placed on it.
    is_target: bool,
    is_disk_full: bool,
    disk: Option<Disk>,
    before: Load,
    load: Load,
    /// The total size of the replicas that are assigned to the node but have not been replicated to it yet.
    incoming: u64,
    /// The node's replicas, grouped by topic position and sorted by size.
    held: BTreeMap<usize, BTreeSet<(u64, Index)>>,
}

struct Partition<'a> {
    /// A position in [`Planner::topics`].
    topic: usize,
    id: PartitionId,
    state: &'a PartitionRegistration,
    bytes: u64,
    /// The replicas that the partition would end up with without this plan.
    initial: &'a [NodeId],
    replicas: Vec<NodeId>,
}

impl Node<'_> {
    fn count(&self, topic: usize) -> usize {
        self.held.get(&topic).map_or(0, BTreeSet::len)
    }
}

impl<'a> Planner<'a> {
    pub(crate) fn new(
        image: &'a MetadataImage,
        usage: &Usage,
        replicas_per_node_max: usize,
    ) -> Self {
        let nodes = image.brokers().map(|broker| {
            let node = Node {
                rack: broker.rack.as_deref(),
                is_target: broker.is_active() && image.node_intent(broker.node).takes_replicas(),
                is_disk_full: broker.disk_full,
                disk: usage.disks.get(&broker.node).copied(),
                ..Node::default()
            };
            (broker.node, node)
        });
        let mut planner = Self {
            image,
            replicas_per_node_max,
            nodes: nodes.collect(),
            topics: Vec::new(),
            partitions: Vec::new(),
            unplaced: Vec::new(),
        };
        for (position, topic) in image.topics().enumerate() {
            let first = planner.partitions.len();
            for (id, state) in topic.partitions() {
                let bytes = usage.sizes.get(&(topic.id, id)).copied().unwrap_or(0);
                for (rank, node) in state.former_replicas().into_iter().enumerate() {
                    let before = &mut planner.nodes.entry(node).or_default().before;
                    before.replicas += 1;
                    before.leaders += u32::from(rank == 0);
                    before.bytes = before.bytes.saturating_add(bytes);
                }
                let initial = image.final_replicas(topic.id, id, state);
                planner.partitions.push(Partition {
                    topic: position,
                    id,
                    state,
                    bytes,
                    initial,
                    replicas: Vec::new(),
                });
                planner.assign(planner.partitions.len() - 1, initial.to_vec());
            }
            planner
                .topics
                .push((topic, first..planner.partitions.len()));
        }
        planner
    }

    /// Assigns `replicas` to a partition and updates the per-node counts.
    fn assign(&mut self, index: Index, replicas: Vec<NodeId>) {
        let partition = &mut self.partitions[index];
        let bytes = partition.bytes;
        let state = partition.state;
        let to_copy = |node| {
            if state.replicas.contains(node) && !state.adding.contains(node) {
                0
            } else {
                bytes
            }
        };
        for (rank, id) in partition.replicas.iter().enumerate() {
            let node = self.nodes.entry(*id).or_default();
            node.load.replicas -= 1;
            node.load.leaders -= u32::from(rank == 0);
            node.load.bytes = node.load.bytes.saturating_sub(bytes);
            node.incoming = node.incoming.saturating_sub(to_copy(id));
            let held = node.held.entry(partition.topic).or_default();
            held.remove(&(bytes, index));
        }
        for (rank, id) in replicas.iter().enumerate() {
            let node = self.nodes.entry(*id).or_default();
            node.load.replicas += 1;
            node.load.leaders += u32::from(rank == 0);
            node.load.bytes = node.load.bytes.saturating_add(bytes);
            node.incoming = node.incoming.saturating_add(to_copy(id));
            let held = node.held.entry(partition.topic).or_default();
            held.insert((bytes, index));
        }
        partition.replicas = replicas;
    }

    /// Replaces `from` with `to` among a partition's replicas.
    fn replace(&mut self, index: Index, from: NodeId, to: NodeId) {
        let replicas = self.partitions[index].replicas.iter();
        let replicas = replicas.map(|node| if *node == from { to } else { *node });
        self.assign(index, replicas.collect());
    }

    fn remove(&mut self, index: Index, node: NodeId) {
        let mut replicas = self.partitions[index].replicas.clone();
        replicas.retain(|replica| *replica != node);
        self.assign(index, replicas);
    }

    fn mark_unplaced(&mut self, index: Index, reason: impl std::fmt::Display) {
        let partition = &self.partitions[index];
        self.unplaced.push(Unplaced {
            topic: self.topics[partition.topic].0.name.to_string(),
            partition: partition.id,
            reason: reason.to_string(),
        });
    }

    fn partitions_of(&self, topic: &TopicImage) -> Range<Index> {
        let position = self
            .topics
            .binary_search_by(|(t, _)| t.name.cmp(&topic.name));
        position.map_or(0..0, |position| self.topics[position].1.clone())
    }

    fn targets(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|(id, node)| node.is_target.then_some(*id))
    }

    /// Returns the reason why a node lacks the capacity for a replica of the partition, or `None` if the replica fits.
    fn capacity_problem(&self, index: Index, id: NodeId) -> Option<&'static str> {
        let node = &self.nodes[&id];
        // A tenth of the usable disk space stays free for the records that are produced while the moves run.
        let needed = node.incoming.saturating_add(self.partitions[index].bytes);
        if node.is_disk_full || node.disk.is_some_and(|disk| needed > disk.usable / 10 * 9) {
            return Some("not enough free disk space");
        }
        (node.load.replicas as usize >= self.replicas_per_node_max)
            .then_some("as many replicas as chronik.partitions.per.node.max allows")
    }

    /// Counts the partition's replicas that are in the same rack as `node`. The replica on `except` is not counted.
    fn in_rack_of(&self, index: Index, node: NodeId, except: Option<NodeId>) -> usize {
        let Some(rack) = self.nodes[&node].rack else {
            return 0;
        };
        let replicas = self.partitions[index].replicas.iter();
        replicas
            .filter(|replica| Some(**replica) != except && self.nodes[*replica].rack == Some(rack))
            .count()
    }

    /// Picks the node for a new replica. Fails if the partition has no leader to replicate from.
    fn pick(&self, index: Index, replacing: Option<NodeId>) -> Result<NodeId, Unplaceable> {
        self.partitions[index]
            .state
            .leader
            .ok_or(Unplaceable::Offline)?;
        self.best_target(index, replacing)
    }

    /// Returns the best node for a new replica. The preferences are, in order:
    /// 1. the node's rack has the fewest replicas of the partition;
    /// 2. the node is still in the partition's ISR, so it already has the data;
    /// 3. the node has the fewest replicas of the topic;
    /// 4. the node has the fewest replicas in total.
    fn best_target(&self, index: Index, replacing: Option<NodeId>) -> Result<NodeId, Unplaceable> {
        let partition = &self.partitions[index];
        let free = || self.targets().filter(|n| !partition.replicas.contains(n));
        let best = free()
            .filter(|n| {
                partition.state.isr.contains(n) || self.capacity_problem(index, *n).is_none()
            })
            .min_by_key(|id| {
                let node = &self.nodes[id];
                let in_rack = self.in_rack_of(index, *id, replacing);
                let load = (node.load.replicas, node.load.bytes);
                let must_copy = !partition.state.isr.contains(id);
                (in_rack, must_copy, node.count(partition.topic), load)
            });
        best.ok_or_else(|| {
            let lacks = free().filter_map(|node| {
                let lack = self.capacity_problem(index, node)?;
                Some(format!("node {node} has {lack}"))
            });
            let lacks: Vec<_> = lacks.collect();
            if lacks.is_empty() {
                Unplaceable::NoFreeNode
            } else {
                Unplaceable::NoCapacity(lacks)
            }
        })
    }

    /// Moves every replica off these nodes, and spreads their leaderships over the remaining nodes.
    pub(crate) fn evacuate(&mut self, leaving: &[NodeId], shrink: Shrink) {
        for id in leaving {
            if let Some(node) = self.nodes.get_mut(id) {
                node.is_target = false;
            }
        }
        let leaders: Vec<_> = self.partitions.iter().map(|p| p.replicas[0]).collect();
        for id in leaving {
            let held = self.nodes.get(id).into_iter().flat_map(|n| n.held.values());
            let mut held: Vec<_> = held.flatten().copied().collect();
            // The largest replicas are placed first, because they are the hardest to place.
            held.sort_unstable_by_key(|(bytes, index)| (std::cmp::Reverse(*bytes), *index));
            for (_, index) in held {
                let partition = &self.partitions[index];
                let may_shrink = match shrink {
                    Shrink::NoTopic => false,
                    Shrink::InternalTopics => {
                        let topic = self.topics[partition.topic].0;
                        // A topic that has reached the default factor is protected like one that was created with it.
                        let is_growing = self.image.grows_with_cluster(topic)
                            && partition.replicas.len() < DEFAULT_FACTOR;
                        topic.name.is_internal() || is_growing || self.image.is_trashed(topic.id)
                    }
                    Shrink::AllTopics => true,
                };
                let has_another = partition.replicas.iter().any(|n| !leaving.contains(n));
                let can_shrink = has_another && partition.state.leader.is_some();
                match self.pick(index, Some(*id)) {
                    Ok(to) => self.replace(index, *id, to),
                    Err(_) if may_shrink && can_shrink => self.remove(index, *id),
                    Err(reason) => self.mark_unplaced(index, reason),
                }
            }
        }
        // Other partitions keep their leader, because every leader change makes clients retry.
        let partitions = self.partitions.iter().zip(leaders);
        let lost_leader: Vec<_> = partitions.map(|(p, led)| p.replicas[0] != led).collect();
        self.level_leaders(|index| lost_leader[index]);
        self.spread_successors_of_moves();
    }

    /// Spreads the successors of the partitions that this plan changes anyway.
    pub(crate) fn spread_successors_of_moves(&mut self) {
        let partitions = self.partitions.iter();
        let is_moving: Vec<_> = partitions.map(|p| p.replicas != p.initial).collect();
        self.spread_successors(|index| is_moving[index]);
    }

    /// Gives every partition of a topic `factor` replicas.
    pub(crate) fn set_replication_factor(&mut self, topic: &TopicImage, factor: usize) {
        for index in self.partitions_of(topic) {
            while self.partitions[index].replicas.len() != factor {
                if let Err(reason) = self.step_towards(index, factor) {
                    self.mark_unplaced(index, reason);
                    break;
                }
            }
        }
    }

    /// Adds replicas to the topics that grow with the cluster, as far as the nodes have room for them.
    pub(crate) fn grow_topics(&mut self) {
        let factor = self.image.grown_factor();
        for (topic, indexes) in self.topics.clone() {
            let is_growing = self.image.grows_with_cluster(topic);
            for index in indexes.filter(|_| is_growing) {
                while self.partitions[index].replicas.len() < factor
                    && self.partitions[index].state.reassignment.is_none()
                {
                    if let Err(reason) = self.step_towards(index, factor) {
                        self.mark_unplaced(index, reason);
                        break;
                    }
                }
            }
        }
        self.spread_successors_of_moves();
    }

    fn step_towards(&mut self, index: Index, factor: usize) -> Result<(), Unplaceable> {
        let partition = &self.partitions[index];
        if partition.replicas.len() < factor {
            let mut replicas = partition.replicas.clone();
            replicas.push(self.pick(index, None)?);
            self.assign(index, replicas);
            return Ok(());
        }
        // No replica is dropped while the partition has no leader, because the dropped replica might be the only one
        // with all records.
        let leader = partition.state.leader.ok_or(Unplaceable::Offline)?;
        let dropped = partition.replicas.iter().copied().max_by_key(|id| {
            let node = &self.nodes[id];
            let is_weak = (!partition.state.isr.contains(id), !node.is_target);
            let in_rack = self.in_rack_of(index, *id, Some(*id));
            let load = (node.count(partition.topic), node.load.replicas);
            (is_weak, in_rack, *id != leader, load)
        });
        self.remove(index, dropped.ok_or(Unplaceable::Offline)?);
        Ok(())
    }

    /// Assigns the replicas that an operator named, provided that every newly added node can host the partition.
    pub(crate) fn reassign(&mut self, topic: &TopicImage, id: PartitionId, replicas: &[NodeId]) {
        let offset = usize::try_from(id.get()).unwrap_or(usize::MAX);
        let Some(index) = self.partitions_of(topic).nth(offset) else {
            return;
        };
        let partition = &self.partitions[index];
        if partition.replicas == replicas {
            return;
        }
        let mut new = replicas.iter().filter(|n| !partition.replicas.contains(n));
        let obstacle = new.find_map(|node| {
            if !self.image.node_intent(*node).takes_replicas() {
                Some(format!("node {node} is draining"))
            } else if !self.image.is_active(*node) {
                Some(format!("node {node} is down"))
            } else {
                let lack = self.capacity_problem(index, *node)?;
                Some(format!("node {node} has {lack}"))
            }
        });
        let offline = || partition.state.leader.is_none().then(|| OFFLINE.to_owned());
        match obstacle.or_else(offline) {
            Some(reason) => self.mark_unplaced(index, reason),
            None => self.assign(index, replicas.to_vec()),
        }
    }

    /// Returns the plan and the records that queue its moves.
    pub(crate) fn finish(self, cause: MoveCause) -> (Plan, Vec<MetadataRecord>) {
        let mut moves = Vec::new();
        let mut records = Vec::new();
        for partition in self.partitions {
            if partition.replicas == partition.initial {
                continue;
            }
            let topic = self.topics[partition.topic].0;
            let from = partition.state.former_replicas();
            let new = partition.replicas.iter().filter(|n| !from.contains(n));
            moves.push(Move {
                topic: topic.name.to_string(),
                partition: partition.id,
                bytes: partition.bytes.saturating_mul(new.count() as u64),
                from,
                to: partition.replicas.clone(),
            });
            records.push(MetadataRecord::MovePlanned {
                topic: topic.id,
                partition: partition.id,
                planned: Some(PlannedMove {
                    target: partition.replicas,
                    cause,
                }),
            });
        }
        let nodes = self.nodes.into_iter().map(|(id, node)| NodeChange {
            node: id,
            before: node.before,
            after: node.load,
            disk_after: node.disk.map(|disk| Disk {
                usable: disk
                    .usable
                    .saturating_add(node.before.bytes)
                    .saturating_sub(node.load.bytes),
                ..disk
            }),
        });
        let plan = Plan {
            refusal: None,
            moves,
            nodes: nodes.collect(),
            unplaced: self.unplaced,
        };
        (plan, records)
    }
}

pub(crate) const OFFLINE: &str = "the partition has no leader";

/// Why a replica cannot be placed.
#[derive(Debug, thiserror::Error)]
enum Unplaceable {
    #[error("{OFFLINE}")]
    Offline,
    #[error("every other node already has a replica, is down or is draining")]
    NoFreeNode,
    /// What each free node lacks.
    #[error("{}", .0.join(", "))]
    NoCapacity(Vec<String>),
}
