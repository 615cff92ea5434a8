//! Which throttles apply to the replicas of one partition, according to the metadata.
//!
//! Out of scope: whether a replica is in sync, which the leader knows before the metadata shows it.

use std::collections::BTreeSet;

use chronik_config::{list, name};
use chronik_controller::{ConfigResource, MetadataImage, TopicImage};
use chronik_types::{CollectBTree, NodeId, PartitionId};

use super::{Throttle, ThrottleSet};

/// A topic's two lists of throttled replicas. They can have thousands of entries, so they are parsed
/// once for all partitions.
#[derive(Debug)]
pub(crate) struct ThrottleLists {
    /// The throttled replicas on the sending side, as in Kafka.
    leaders: List,
    /// The throttled replicas on the receiving side.
    followers: List,
}

#[derive(Debug)]
enum List {
    All,
    Replicas(BTreeSet<(PartitionId, NodeId)>),
}

impl ThrottleLists {
    pub(crate) fn of(image: &MetadataImage, topic: &TopicImage) -> Self {
        let resource = ConfigResource::Topic(topic.name.clone());
        let parse = |name| List::parse(image.config(&resource, name).unwrap_or_default());
        Self {
            leaders: parse(name::LEADER_REPLICATION_THROTTLED_REPLICAS),
            followers: parse(name::FOLLOWER_REPLICATION_THROTTLED_REPLICAS),
        }
    }
}

impl List {
    /// Parses a list of `PARTITION:BROKER` pairs, or `*`.
    fn parse(text: &str) -> Self {
        if text.trim() == "*" {
            return Self::All;
        }
        let replica = |pair: &str| {
            let (partition, node) = pair.split_once(':')?;
            let partition = PartitionId::new(partition.parse().ok()?);
            Some((partition, NodeId::new(node.parse().ok()?)))
        };
        Self::Replicas(list(text).filter_map(replica).collect_btree())
    }

    fn contains(&self, partition: PartitionId, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Replicas(replicas) => replicas.contains(&(partition, node)),
        }
    }
}

/// The followers of a partition that have a throttle.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ThrottledReplicas(Vec<(NodeId, ThrottleSet)>);

impl ThrottledReplicas {
    pub(crate) fn of(
        image: &MetadataImage,
        topic: &TopicImage,
        lists: &ThrottleLists,
        id: PartitionId,
    ) -> Self {
        let Some(state) = topic.partition(id) else {
            return Self::default();
        };
        let is_leader_listed = state
            .leader
            .is_some_and(|node| lists.leaders.contains(id, node));
        let planned = image.planned_move(topic.id, id);
        let throttles = |node: &NodeId| {
            let is_moved = state.adding.contains(node)
                && planned.is_some_and(|planned| planned.target.contains(node));
            let applying = Throttle::ALL.into_iter().filter(|throttle| match throttle {
                Throttle::Leader => is_leader_listed,
                Throttle::Follower => lists.followers.contains(id, *node),
                Throttle::MoveOut | Throttle::MoveIn => is_moved,
            });
            (*node, applying.fold(ThrottleSet::NONE, ThrottleSet::with))
        };
        let all = state.replicas.iter().map(throttles);
        Self(all.filter(|(_, set)| *set != ThrottleSet::NONE).collect())
    }

    pub(crate) fn get(&self, follower: NodeId) -> ThrottleSet {
        let found = self.0.iter().find(|(node, _)| *node == follower);
        found.map_or(ThrottleSet::NONE, |(_, set)| *set)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_replicas_by_partition_and_broker_or_all_of_them() {
        let listed = |text| -> Vec<i32> {
            let list = List::parse(text);
            let is_listed = |node: &i32| list.contains(PartitionId::new(1), NodeId::new(*node));
            (1..=3).filter(is_listed).collect()
        };
        assert_eq!(listed("0:1, 1:2,11:1,1:3"), [2, 3]);
        assert_eq!(listed(" * "), [1, 2, 3]);
        assert!(listed("").is_empty());
    }
}
