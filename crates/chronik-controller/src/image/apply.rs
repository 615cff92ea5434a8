//! Applies log entries to the image. This never fails and never makes a decision.
//!
//! Upholds invariant I15: if an entry was decided on a state other than the current one, every node only advances its
//! applied index and ignores the records. A record about something that does not exist changes nothing, although the
//! controller never writes such a record.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_types::{BrokerEpoch, LogIndex, PartitionId, TopicId, TopicName};

use super::{BrokerRegistration, MetadataImage, TopicImage, has_collision_characters};
use crate::entry::MetadataEntry;
use crate::history::{Mark, Marks};
use crate::image::delta::{MetadataDelta, TopicDelta};
use crate::intent::NodeIntent;
use crate::record::{BrokerRegistered, ConfigResource, MetadataRecord, PartitionRegistration};

/// The outcome of applying an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ApplyOutcome {
    /// The entry's records are in the image.
    Applied(MetadataDelta),
    /// The entry was decided on a state that another decision has replaced, so nothing changed.
    Conflict,
}

impl MetadataImage {
    /// Advances the applied index over one of Raft's own entries: a blank or a membership entry.
    pub fn skip(&mut self, index: LogIndex) {
        assert!(
            self.applied.is_none_or(|applied| applied < index),
            "the log is applied in order"
        );
        self.applied = Some(index);
    }

    /// Applies the entry at `index`.
    pub fn apply(&mut self, index: LogIndex, entry: &MetadataEntry) -> ApplyOutcome {
        self.skip(index);
        if !entry.is_barrier() && entry.decided_on != self.last_decision {
            return ApplyOutcome::Conflict;
        }
        let mut delta = MetadataDelta::default();
        for record in &entry.records {
            self.replay(index, record, &mut delta);
        }
        self.last_decision = Some(index);
        self.check_delta(&delta);
        ApplyOutcome::Applied(delta)
    }

    /// Asserts that the delta matches the image, because brokers look up the delta's items in the image. `replay` keeps
    /// the two consistent for any records, so a failure means a bug and cannot be caused by a stored entry.
    fn check_delta(&self, delta: &MetadataDelta) {
        for (id, changed) in &delta.topics {
            let topic = self.topics.get(id);
            assert_eq!(
                topic.is_none(),
                changed.deleted,
                "the delta and the image disagree on whether topic {id} exists"
            );
            let count = topic.map_or(0, |topic| topic.partitions.len());
            let exists = |partition: &PartitionId| {
                usize::try_from(partition.get()).is_ok_and(|at| at < count)
            };
            assert!(
                changed.partitions.last().is_none_or(exists),
                "the delta has a partition that topic {id} lacks"
            );
            assert!(
                topic.is_none_or(|topic| topic.id == *id && topic.name == changed.name),
                "topic {id} has another id or name in the image than in the delta"
            );
        }
        for resource in &delta.configs {
            assert!(
                self.configs
                    .get(resource)
                    .is_none_or(|configs| !configs.is_empty()),
                "the image keeps an empty configuration of {resource:?}"
            );
        }
    }

    /// Applies one record. The controller also calls this on its scratch image.
    pub(crate) fn replay(
        &mut self,
        index: LogIndex,
        record: &MetadataRecord,
        delta: &mut MetadataDelta,
    ) {
        match record {
            MetadataRecord::ClusterCreated {
                cluster_id,
                default_durability,
            } => {
                self.cluster = Some((*cluster_id, *default_durability));
                delta.cluster = true;
            }
            MetadataRecord::FeatureLevelSet { name, level } => {
                if *level == 0 {
                    self.features.remove(name);
                } else {
                    self.features.insert(name.clone(), *level);
                }
                delta.cluster = true;
            }
            MetadataRecord::BrokerRegistered(broker) => {
                self.replay_registration(index, broker);
                delta.brokers.insert(broker.node);
            }
            MetadataRecord::BrokerChanged {
                node,
                fenced,
                shutting_down,
            } => {
                if let Some(broker) = self.brokers.get_mut(node) {
                    let broker = Arc::make_mut(broker);
                    broker.fenced = *fenced;
                    broker.shutting_down = *shutting_down;
                    delta.brokers.insert(*node);
                }
            }
            MetadataRecord::BrokerDiskChanged { node, full } => {
                if let Some(broker) = self.brokers.get_mut(node) {
                    Arc::make_mut(broker).disk_full = *full;
                    delta.brokers.insert(*node);
                }
            }
            MetadataRecord::BrokerDiskFaultChanged { node, fault } => {
                if let Some(broker) = self.brokers.get_mut(node) {
                    Arc::make_mut(broker).disk_fault = *fault;
                    delta.brokers.insert(*node);
                }
            }
            MetadataRecord::BrokerAsideChanged { node, cause } => {
                if let Some(broker) = self.brokers.get_mut(node) {
                    Arc::make_mut(broker).aside = *cause;
                    delta.brokers.insert(*node);
                }
            }
            MetadataRecord::BrokerRemoved { node } => {
                if self.brokers.remove(node).is_some() {
                    delta.brokers.insert(*node);
                }
                delta.cluster |= self.intents.remove(node).is_some();
                let resource = ConfigResource::Broker(*node);
                if self.configs.remove(&resource).is_some() {
                    delta.configs.insert(resource);
                }
            }
            MetadataRecord::ControllerElected { id, after } => self.marks.push(Mark {
                after: after.or(self.last_decision).unwrap_or_default(),
                id: *id,
            }),
            MetadataRecord::QuorumRecovered(recovery) => {
                // Clear the controllers' marks, so that no fork is reported after a recovery. The operator has chosen
                // this history for all nodes, even those whose logs were longer.
                self.marks = Marks::default();
                self.recoveries.push_back(Arc::new(recovery.clone()));
                delta.cluster = true;
            }
            MetadataRecord::Credential(record) => {
                self.credentials.replay(record);
                delta.cluster = true;
            }
            MetadataRecord::TopicCreated { id, name } => self.replay_topic(*id, name, delta),
            MetadataRecord::TopicDeleted { id } => self.replay_deletion(*id, delta),
            MetadataRecord::TopicRenamed { id, name } => self.replay_rename(*id, name, delta),
            MetadataRecord::TrashChanged { id, entry } => {
                self.replay_trash(*id, entry.as_deref(), delta);
            }
            MetadataRecord::PartitionCreated {
                topic,
                partition,
                registration,
            }
            | MetadataRecord::PartitionChanged {
                topic,
                partition,
                registration,
            } => self.replay_partition(*topic, *partition, registration, delta),
            MetadataRecord::ConfigChanged {
                resource,
                name,
                value,
            } => {
                self.replay_config(resource, name, value.as_deref());
                delta.configs.insert(resource.clone());
            }
            MetadataRecord::AclChanged { acl, exists } => {
                let acls = Arc::make_mut(&mut self.acls);
                delta.cluster |= if *exists {
                    acls.insert(acl.clone())
                } else {
                    acls.remove(acl)
                };
            }
            MetadataRecord::ClientQuotaChanged { entity, values } => {
                self.client_quotas.set(entity, *values);
                delta.cluster = true;
            }
            MetadataRecord::ProducerIdsAllocated { next } => {
                self.next_producer_id = *next;
                delta.cluster = true;
            }
            MetadataRecord::NodeIntentChanged { node, intent } => {
                if *intent == NodeIntent::default() {
                    self.intents.remove(node)
                } else {
                    self.intents.insert(*node, *intent)
                };
                delta.cluster = true;
            }
            MetadataRecord::MovePlanned {
                topic,
                partition,
                planned,
            } => {
                let key = (*topic, *partition);
                match planned.as_ref().filter(|_| self.topics.contains_key(topic)) {
                    Some(planned) => self.moves.insert(key, planned.clone()),
                    None => self.moves.remove(&key),
                };
                delta.cluster = true;
            }
        }
    }

    fn replay_registration(&mut self, index: LogIndex, broker: &BrokerRegistered) {
        // A registration that amends the current broker epoch keeps the status that the broker has already reported.
        let before = self.brokers.get(&broker.node);
        let before = before.filter(|_| broker.amends.is_some());
        let shutting_down = before.is_some_and(|before| before.shutting_down);
        let disk_fault = before.and_then(|before| before.disk_fault);
        let aside = before.and_then(|before| before.aside);
        let disk_full = before.is_some_and(|before| before.disk_full);
        self.brokers.insert(
            broker.node,
            Arc::new(BrokerRegistration {
                node: broker.node,
                broker_epoch: broker
                    .amends
                    .unwrap_or_else(|| BrokerEpoch::new(index.get())),
                incarnation_id: broker.incarnation_id,
                directory_id: broker.directory_id,
                listeners: broker.listeners.clone(),
                rack: broker.rack.clone(),
                features: broker.features.clone(),
                fenced: broker.fenced,
                shutting_down,
                disk_full,
                disk_fault,
                aside,
            }),
        );
    }

    fn replay_topic(&mut self, id: TopicId, name: &TopicName, delta: &mut MetadataDelta) {
        self.index_name(name, id);
        self.topics.insert(
            id,
            TopicImage {
                id,
                name: name.clone(),
                partitions: imbl::Vector::new(),
            },
        );
        delta.topics.insert(
            id,
            TopicDelta {
                name: name.clone(),
                former_name: None,
                created: true,
                deleted: false,
                partitions: BTreeSet::new(),
            },
        );
    }

    pub(crate) fn index_name(&mut self, name: &TopicName, id: TopicId) {
        self.names.insert(name.clone(), id);
        if has_collision_characters(name) {
            self.collisions.insert(name.collision_key(), name.clone());
        }
    }

    fn free_name(&mut self, name: &TopicName, id: TopicId) {
        if self.names.get(name) == Some(&id) {
            self.names.remove(name);
        }
        let key = name.collision_key();
        if self.collisions.get(&key) == Some(name) {
            self.collisions.remove(&key);
        }
    }

    fn replay_rename(&mut self, id: TopicId, name: &TopicName, delta: &mut MetadataDelta) {
        let Some(topic) = self.topics.get_mut(&id) else {
            return;
        };
        let former = std::mem::replace(&mut topic.name, name.clone());
        self.free_name(&former, id);
        self.index_name(name, id);
        let [from, to] = [&former, name].map(|name| ConfigResource::Topic(name.clone()));
        if let Some(configs) = self.configs.remove(&from) {
            self.configs.insert(to.clone(), configs);
        }
        delta.configs.extend([from, to]);
        let changed = delta.topics.entry(id);
        let changed = changed.or_insert_with(|| TopicDelta::unchanged(name));
        changed.name = name.clone();
        changed.former_name.get_or_insert(former);
    }

    fn replay_deletion(&mut self, id: TopicId, delta: &mut MetadataDelta) {
        let Some(topic) = self.topics.remove(&id) else {
            return;
        };
        for (partition, state) in topic.partitions() {
            self.index_partition((id, partition), Some(state), None);
            delta.cluster |= self.moves.remove(&(id, partition)).is_some();
        }
        self.free_name(&topic.name, id);
        let resource = ConfigResource::Topic(topic.name.clone());
        if self.configs.remove(&resource).is_some() {
            delta.configs.insert(resource);
        }
        let earlier = delta.topics.remove(&id);
        delta.topics.insert(
            id,
            TopicDelta {
                former_name: earlier.and_then(|earlier| earlier.former_name),
                name: topic.name,
                created: false,
                deleted: true,
                partitions: BTreeSet::new(),
            },
        );
    }

    fn replay_partition(
        &mut self,
        id: TopicId,
        partition: PartitionId,
        registration: &PartitionRegistration,
        delta: &mut MetadataDelta,
    ) {
        let Some(topic) = self.topics.get_mut(&id) else {
            return;
        };
        let Ok(at) = usize::try_from(partition.get()) else {
            return;
        };
        let before = if at < topic.partitions.len() {
            Some(topic.partitions.set(at, Arc::new(registration.clone())))
        } else if at == topic.partitions.len() {
            topic.partitions.push_back(Arc::new(registration.clone()));
            None
        } else {
            return;
        };
        delta
            .topics
            .entry(id)
            .or_insert_with(|| TopicDelta::unchanged(&topic.name))
            .partitions
            .insert(partition);
        self.index_partition((id, partition), before.as_deref(), Some(registration));
    }

    pub(super) fn replay_config(
        &mut self,
        resource: &ConfigResource,
        name: &str,
        value: Option<&str>,
    ) {
        let mut configs = self.configs.get(resource).cloned().unwrap_or_default();
        // Remove the image's reference to the map first. Otherwise `Arc::make_mut` would copy the whole map for each
        // record of an entry.
        self.configs.remove(resource);
        let map = Arc::make_mut(&mut configs);
        match value {
            Some(value) => {
                map.insert(name.to_owned(), value.to_owned());
            }
            None => {
                map.remove(name);
            }
        }
        if !map.is_empty() {
            self.configs.insert(resource.clone(), configs);
        }
    }
}
