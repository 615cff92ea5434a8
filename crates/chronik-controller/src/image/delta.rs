//! The changes between two images, so that publishers process only what changed.
//!
//! A delta has only the ids of the changed items. Their old and new states are in the two images.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{NodeId, PartitionId, TopicId, TopicName};

use crate::image::MetadataImage;
use crate::record::ConfigResource;

/// The ids of the items that changed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetadataDelta {
    /// Whether the cluster was created, or a feature level, an ACL, the producer ids, a node's intent, a
    /// client quota, a planned move or the trash changed.
    pub cluster: bool,
    /// The brokers that registered, changed or were removed.
    pub brokers: BTreeSet<NodeId>,
    /// The topics that were created, changed or deleted.
    pub topics: BTreeMap<TopicId, TopicDelta>,
    /// The resources whose configuration, or whose entries in the trash, changed.
    pub configs: BTreeSet<ConfigResource>,
}

/// What happened to a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicDelta {
    /// Its name.
    pub name: TopicName,
    /// Its name before, if it has entered or left the trash.
    pub former_name: Option<TopicName>,
    /// Whether the topic was created.
    pub created: bool,
    /// Whether the topic was deleted.
    pub deleted: bool,
    /// The partitions that were created or changed; empty for a deleted topic.
    pub partitions: BTreeSet<PartitionId>,
}

impl TopicDelta {
    pub(super) fn unchanged(name: &TopicName) -> Self {
        Self {
            name: name.clone(),
            former_name: None,
            created: false,
            deleted: false,
            partitions: BTreeSet::new(),
        }
    }

    /// The topic's name in the earlier image.
    #[must_use]
    pub fn name_before(&self) -> &TopicName {
        self.former_name.as_ref().unwrap_or(&self.name)
    }
}

impl MetadataDelta {
    /// Whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.cluster
            && self.brokers.is_empty()
            && self.topics.is_empty()
            && self.configs.is_empty()
    }

    /// Adds the changes of a later delta, for a publisher that handles several at once. A topic that was created and
    /// deleted in between is left out.
    pub fn merge(&mut self, later: &Self) {
        self.cluster |= later.cluster;
        self.brokers.extend(&later.brokers);
        self.configs.extend(later.configs.iter().cloned());
        for (id, change) in &later.topics {
            match self.topics.get_mut(id) {
                Some(earlier) if earlier.created && change.deleted => {
                    self.topics.remove(id);
                }
                Some(earlier) => {
                    let former_name = earlier.former_name.take();
                    earlier.former_name = former_name.or_else(|| change.former_name.clone());
                    earlier.name = change.name.clone();
                    earlier.deleted = change.deleted;
                    earlier.partitions.extend(&change.partitions);
                    if change.deleted {
                        earlier.partitions.clear();
                    }
                }
                None => {
                    self.topics.insert(*id, change.clone());
                }
            }
        }
    }

    /// Computes the delta by comparing two images. This is needed after a snapshot, which comes without the records of
    /// the changes.
    #[must_use]
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> Self {
        let mut delta = Self {
            cluster: before.cluster_id() != after.cluster_id()
                || before.default_durability() != after.default_durability()
                || before.recoveries != after.recoveries
                || before.credentials != after.credentials
                || before.client_quotas != after.client_quotas
                || before.features() != after.features()
                || before.next_producer_id() != after.next_producer_id()
                || before.acls != after.acls
                || before.intents != after.intents
                || before.trash != after.trash
                || before.moves != after.moves,
            ..Self::default()
        };
        for node in before.brokers().chain(after.brokers()).map(|b| b.node) {
            if before.broker(node) != after.broker(node) {
                delta.brokers.insert(node);
            }
        }
        for topic in before.topics() {
            if after.topic_by_id(topic.id).is_none() {
                delta.topics.insert(
                    topic.id,
                    TopicDelta {
                        deleted: true,
                        ..TopicDelta::unchanged(&topic.name)
                    },
                );
            }
        }
        for topic in after.topics() {
            let old = before.topic_by_id(topic.id);
            let partitions: BTreeSet<_> = topic
                .partitions()
                .filter(|(id, state)| old.and_then(|old| old.partition(*id)) != Some(*state))
                .map(|(id, _)| id)
                .collect();
            let former_name = old.map(|old| old.name.clone());
            let former_name = former_name.filter(|former| *former != topic.name);
            if old.is_none() || !partitions.is_empty() || former_name.is_some() {
                delta.topics.insert(
                    topic.id,
                    TopicDelta {
                        name: topic.name.clone(),
                        former_name,
                        created: old.is_none(),
                        deleted: false,
                        partitions,
                    },
                );
            }
        }
        for resource in before.configured().chain(after.configured()) {
            if before.configs(resource) != after.configs(resource) {
                delta.configs.insert(resource.clone());
            }
        }
        for entry in before.trash().chain(after.trash()) {
            if before.trash_entry(entry.id) != after.trash_entry(entry.id) {
                delta.configs.extend(after.resources_ruled_by(entry));
            }
        }
        delta
    }
}
