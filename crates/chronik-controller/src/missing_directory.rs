//! Keeps a partition offline whose only replica is in a data directory that its node no longer has, and brings it back
//! with that directory (I25). The volume may only be unmounted, and an empty leader would reuse the partition's
//! offsets.
//!
//! The missing directory is stored as a configuration of the metadata log, which no client can read:
//!
//! ```text
//! chronik.missing.directory.NODE_ID = 1;DIRECTORY_ID
//! ```

use chronik_types::{DirectoryId, NodeId};

use crate::image::{MetadataImage, TopicImage};
use crate::record::{MetadataRecord, PartitionRegistration};
use crate::registry_topic::metadata_log;

impl PartitionRegistration {
    /// The node whose missing data directory has this offline partition's only replica.
    pub(crate) fn awaited_node(&self) -> Option<NodeId> {
        let is_waiting = self.leader.or(self.last_leader).is_none() && self.elr.is_empty();
        let mut established = self
            .replicas
            .iter()
            .filter(|node| !self.adding.contains(node));
        established
            .next()
            .filter(|_| is_waiting && established.next().is_none())
            .copied()
    }
}

impl MetadataImage {
    /// The number of partitions that wait for a missing data directory of `node`.
    pub(crate) fn partitions_awaiting(&self, node: NodeId) -> usize {
        let states = self.topics().flat_map(TopicImage::partitions);
        states
            .filter(|(_, state)| state.awaited_node() == Some(node))
            .count()
    }
}

/// Called when `node` registers with the directory `now` instead of `before`. If `now` is the missing directory, its
/// replicas become the last leaders of their partitions again, so that they are elected.
pub(crate) fn on_other_directory(
    image: &MetadataImage,
    node: NodeId,
    [before, now]: [DirectoryId; 2],
    records: &mut Vec<MetadataRecord>,
) {
    let name = format!("chronik.missing.directory.{node}");
    let value = |directory: DirectoryId| format!("1;{directory}");
    let has_returned = image.config(&metadata_log(), &name) == Some(&value(now));
    if has_returned || image.partitions_awaiting(node) == 0 {
        records.push(MetadataRecord::ConfigChanged {
            resource: metadata_log(),
            name,
            value: Some(value(before)),
        });
    }
    for topic in image.topics().filter(|_| has_returned) {
        for (partition, state) in topic
            .partitions()
            .filter(|(_, state)| state.awaited_node() == Some(node))
        {
            records.push(MetadataRecord::PartitionChanged {
                topic: topic.id,
                partition,
                registration: PartitionRegistration {
                    last_leader: Some(node),
                    partition_epoch: state.partition_epoch.next(),
                    ..state.clone()
                },
            });
        }
    }
}
