//! Topics that grow with the cluster: those that were created without a replication factor, in the request or in the
//! settings, while the cluster had too few nodes for the default.
//!
//! Such a topic has the configuration [`MARK`] with the value `1`, which no client can read or set. An operator who
//! chooses the topic's number of replicas, or cancels its moves, removes the mark. Out of scope: placing the replicas
//! (`planner`), and when to ask for it (the server's `tasks/moves.rs`).

use crate::image::{MetadataImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};

pub(crate) const MARK: &str = "chronik.replicas.follow.cluster";
/// The default replication factor, if the cluster has that many nodes.
pub(crate) const DEFAULT_FACTOR: usize = 3;

impl MetadataImage {
    /// Whether the topic's replication factor follows the size of the cluster.
    pub(crate) fn grows_with_cluster(&self, topic: &TopicImage) -> bool {
        self.config(&ConfigResource::Topic(topic.name.clone()), MARK)
            .is_some()
    }

    /// The replication factor that the running nodes allow such a topic.
    pub(crate) fn grown_factor(&self) -> usize {
        self.brokers_for_replicas().count().min(DEFAULT_FACTOR)
    }

    /// Whether a topic should gain replicas now. None does while other partitions move or a node is leaving.
    #[must_use]
    pub fn has_topic_to_grow(&self) -> bool {
        let factor = self.grown_factor();
        let is_short = |topic: &TopicImage| {
            topic
                .partitions()
                .any(|(_, state)| state.replicas.len() < factor)
        };
        factor > 1
            && self.planned_move_count() == 0
            && self.draining_nodes().next().is_none()
            && self
                .topics()
                .any(|topic| is_short(topic) && self.grows_with_cluster(topic))
    }
}

/// Returns the record that keeps a topic from growing any further, if it still does.
pub(crate) fn stop(image: &MetadataImage, topic: &TopicImage) -> Option<MetadataRecord> {
    image
        .grows_with_cluster(topic)
        .then(|| MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(topic.name.clone()),
            name: MARK.to_owned(),
            value: None,
        })
}
