//! A node's view of the cluster: the result of applying the metadata log up to one index.
//!
//! An image is cheap to clone, because its maps share structure. The cost of applying an entry therefore depends on its
//! records, not on the number of partitions. Upholds invariant I4 (an image is a prefix of one history) and, in
//! [`MetadataImage::apply`], I15. Out of scope: the leader of the metadata log, which Raft tracks, and anything else
//! that is not in the log.

mod apply;
pub(crate) mod delta;
mod intents;
mod levels;
mod trash;

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_config::name;
use chronik_types::{
    AsideCause, BrokerEpoch, ChronikVersion, ClusterId, DirectoryId, DiskFault, Durability,
    LogIndex, NodeId, PartitionId, ProducerId, TopicId, TopicName, Uuid,
};
use imbl::{OrdMap, OrdSet, Vector};

pub use apply::ApplyOutcome;
pub(crate) use trash::RESTORED;
pub use trash::TrashRules;

use crate::acl::Acls;
use crate::credentials::Credentials;
use crate::durability::{effective_min_isr, topic_durability};
use crate::history::{History, Marks};
use crate::intent::{NodeIntent, PlannedMove};
use crate::quorum_recovery::QuorumRecovery;
use crate::quota::ClientQuotas;
use crate::record::{ConfigResource, Listener, PartitionRegistration, SupportedFeature};

/// The state of the cluster after one entry of the metadata log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetadataImage {
    pub(crate) applied: Option<LogIndex>,
    pub(crate) last_decision: Option<LogIndex>,
    pub(crate) marks: Marks,
    pub(crate) cluster: Option<(ClusterId, Durability)>,
    pub(crate) features: OrdMap<String, i16>,
    pub(crate) brokers: OrdMap<NodeId, Arc<BrokerRegistration>>,
    pub(crate) recoveries: Vector<Arc<QuorumRecovery>>,
    pub(crate) credentials: Credentials,
    pub(crate) topics: OrdMap<TopicId, TopicImage>,
    pub(crate) names: OrdMap<TopicName, TopicId>,
    /// The topic names that contain a `.` or `_`, by their collision key.
    pub(crate) collisions: OrdMap<String, TopicName>,
    pub(crate) configs: OrdMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    /// The ACLs, which are copied on write: a change creates a new `Arc` if an older image still holds this one.
    pub(crate) acls: Arc<Acls>,
    pub(crate) client_quotas: ClientQuotas,
    pub(crate) next_producer_id: ProducerId,
    /// The state that operators have requested for each node. A node with the default intent has no entry.
    pub(crate) intents: OrdMap<NodeId, NodeIntent>,
    pub(crate) moves: OrdMap<(TopicId, PartitionId), PlannedMove>,
    pub(crate) trash: trash::Trash,
    /// The number of replicas on each broker, derived from `topics`. A broker without replicas has no entry.
    pub(crate) replica_counts: OrdMap<NodeId, usize>,
    /// The partitions without a leader, derived from `topics`.
    pub(crate) leaderless: OrdSet<(TopicId, PartitionId)>,
}

/// A broker's registration and status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerRegistration {
    /// The broker's node id.
    pub node: NodeId,
    /// The broker epoch of this registration.
    pub broker_epoch: BrokerEpoch,
    /// The random id that the broker's process generates at start-up.
    pub incarnation_id: Uuid,
    /// The id of the broker's data directory.
    pub directory_id: DirectoryId,
    /// The broker's advertised listeners.
    pub listeners: Vec<Listener>,
    /// Its rack.
    pub rack: Option<String>,
    /// The features it supports.
    pub features: Vec<SupportedFeature>,
    /// Whether the broker is fenced, and so may neither lead nor be in an ISR.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub shutting_down: bool,
    /// Whether the broker's disk is full. It then leads only partitions that no other in-sync replica can lead.
    pub disk_full: bool,
    /// The fault of the broker's disk, if any. A broker with a fault is a leader or an ISR member only for the
    /// partitions that need it.
    pub disk_fault: Option<DiskFault>,
    /// Why the broker has stepped aside. It is set while the broker delays other brokers, and has the same effect as
    /// `disk_fault`: the broker is a leader or an ISR member only where it is needed.
    pub aside: Option<AsideCause>,
}

impl BrokerRegistration {
    /// Whether the broker has stepped aside, because of a disk fault or for another cause.
    #[must_use]
    pub const fn has_fault(&self) -> bool {
        self.disk_fault.is_some() || self.aside.is_some()
    }

    /// Whether the broker has free disk space and has not stepped aside.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        !self.disk_full && !self.has_fault()
    }

    /// Whether the broker may lead and be in an ISR.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.shutting_down
    }

    /// The broker's listener with this name.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }
}

/// A topic. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    /// The topic id.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    pub(crate) partitions: Vector<Arc<PartitionRegistration>>,
}

impl TopicImage {
    /// How many partitions it has.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, id: PartitionId) -> Option<&PartitionRegistration> {
        let index = usize::try_from(id.get()).ok()?;
        self.partitions.get(index).map(Arc::as_ref)
    }

    /// All partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionRegistration)> {
        (0..)
            .map(PartitionId::new)
            .zip(self.partitions.iter().map(Arc::as_ref))
    }
}

impl MetadataImage {
    /// The index of the last applied entry.
    #[must_use]
    pub const fn applied(&self) -> Option<LogIndex> {
        self.applied
    }

    /// The index of the last decision that was applied without a conflict.
    #[must_use]
    pub const fn last_decision(&self) -> Option<LogIndex> {
        self.last_decision
    }

    /// The summary of this image's decisions, which other nodes compare with their own to detect a fork of the metadata
    /// log. Returns `None` before the first decision.
    #[must_use]
    pub fn history(&self) -> Option<History> {
        let end = self.last_decision?;
        Some(History {
            end,
            marks: self.marks.clone(),
        })
    }

    /// The cluster id, once the cluster has been created.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.map(|(id, _)| id)
    }

    /// The durability of topics that do not set their own.
    #[must_use]
    pub fn default_durability(&self) -> Durability {
        self.cluster.map(|(_, class)| class).unwrap_or_default()
    }

    /// A finalised feature level.
    #[must_use]
    pub fn feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// Whether the cluster has finalised `chronik.version` at this level or a higher one.
    #[must_use]
    pub fn has_level(&self, level: ChronikVersion) -> bool {
        self.feature(ChronikVersion::NAME) >= Some(level as i16)
    }

    /// The SCRAM credentials and delegation tokens.
    #[must_use]
    pub const fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// All finalised feature levels, by name.
    #[must_use]
    pub fn features(&self) -> &OrdMap<String, i16> {
        &self.features
    }

    /// A broker.
    #[must_use]
    pub fn broker(&self, node: NodeId) -> Option<&BrokerRegistration> {
        self.brokers.get(&node).map(Arc::as_ref)
    }

    /// All brokers, fenced ones too, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerRegistration> {
        self.brokers.values().map(Arc::as_ref)
    }

    /// Whether a broker is registered, unfenced and not shutting down.
    #[must_use]
    pub fn is_active(&self, node: NodeId) -> bool {
        self.broker(node).is_some_and(BrokerRegistration::is_active)
    }

    /// The brokers whose disks are full.
    pub(crate) fn full_brokers(&self) -> impl Iterator<Item = NodeId> {
        let full = self.brokers().filter(|broker| broker.disk_full);
        full.map(|broker| broker.node)
    }

    pub(crate) fn disk_faults(&self) -> impl Iterator<Item = (NodeId, DiskFault)> {
        self.brokers()
            .filter_map(|broker| Some((broker.node, broker.disk_fault?)))
    }

    /// The recoveries from a lost majority, oldest first.
    pub fn recoveries(&self) -> impl Iterator<Item = &QuorumRecovery> {
        self.recoveries.iter().map(Arc::as_ref)
    }

    /// Whether a quorum recovery has declared the voter with this node id and data directory lost.
    #[must_use]
    pub fn is_lost_voter(&self, node: NodeId, directory: DirectoryId) -> bool {
        let mut recoveries = self.recoveries();
        recoveries.any(|recovery| recovery.lost_voters.contains(&(node, directory)))
    }

    /// A topic by name. This also finds a topic in the trash, by its hidden name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicImage> {
        self.topics.get(self.names.get(name)?)
    }

    /// A topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&TopicImage> {
        self.topics.get(&id)
    }

    /// All topics by name, including those in the trash.
    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.names.values().filter_map(|id| self.topics.get(id))
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partition replicas are assigned to a broker.
    #[must_use]
    pub fn replica_count(&self, node: NodeId) -> usize {
        self.replica_counts.get(&node).copied().unwrap_or(0)
    }

    /// Updates the fields that are derived from `topics`, when a partition is created, changed or deleted.
    pub(crate) fn index_partition(
        &mut self,
        key: (TopicId, PartitionId),
        before: Option<&PartitionRegistration>,
        after: Option<&PartitionRegistration>,
    ) {
        if after.is_some_and(|state| state.leader.is_none()) {
            self.leaderless.insert(key);
        } else if before.is_some_and(|state| state.leader.is_none()) {
            self.leaderless.remove(&key);
        }
        let [before, after] =
            [before, after].map(|state| state.map_or(&[][..], |state| &state.replicas));
        if before == after {
            return;
        }
        for node in after {
            *self.replica_counts.entry(*node).or_default() += 1;
        }
        for node in before {
            match self.replica_count(*node) {
                0 => panic!("node {node} loses a replica that was never counted"),
                1 => self.replica_counts.remove(node),
                count => self.replica_counts.insert(*node, count - 1),
            };
        }
    }

    /// The existing topic whose name differs from `name` only in `.` and `_`.
    #[must_use]
    pub fn colliding_topic(&self, name: &TopicName) -> Option<&TopicName> {
        has_collision_characters(name)
            .then(|| self.collisions.get(&name.collision_key()))?
            .filter(|existing| *existing != name)
    }

    /// The ACLs. If [`Arc::ptr_eq`] holds for the ACLs of two images, no ACL has changed between them.
    #[must_use]
    pub const fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// One explicitly set configuration.
    #[must_use]
    pub fn config(&self, resource: &ConfigResource, name: &str) -> Option<&str> {
        self.configs.get(resource)?.get(name).map(String::as_str)
    }

    /// All explicitly set configurations of a resource.
    #[must_use]
    pub fn configs(&self, resource: &ConfigResource) -> Option<&BTreeMap<String, String>> {
        self.configs.get(resource).map(Arc::as_ref)
    }

    /// All resources with a configuration of their own.
    pub fn configured(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// The quotas of users, client ids and addresses.
    #[must_use]
    pub const fn client_quotas(&self) -> &ClientQuotas {
        &self.client_quotas
    }

    /// The explicitly set value of a topic configuration: the topic's own, or else the cluster default.
    #[must_use]
    pub fn topic_config(&self, topic: &TopicName, name: &str) -> Option<&str> {
        self.config(&ConfigResource::Topic(topic.clone()), name)
            .or_else(|| self.config(&ConfigResource::ClusterDefault, name))
    }

    /// A topic's effective durability.
    #[must_use]
    pub fn durability(&self, topic: &TopicName) -> Durability {
        let own = ConfigResource::Topic(topic.clone());
        topic_durability(
            self.config(&own, name::DURABILITY),
            self.config(&own, name::FLUSH_MESSAGES),
            self.default_durability(),
        )
    }

    /// How many in-sync replicas an acks=all write to a topic's partition needs.
    #[must_use]
    pub fn min_isr(&self, topic: &TopicName, partition: &PartitionRegistration) -> usize {
        effective_min_isr(self.explicit_min_isr(topic), partition.replication_factor())
    }

    /// `min.insync.replicas`, if it is set on the topic or the cluster.
    pub(crate) fn explicit_min_isr(&self, topic: &TopicName) -> Option<i32> {
        self.topic_config(topic, name::MIN_INSYNC_REPLICAS)
            .and_then(|value| value.trim().parse().ok())
    }

    /// The first producer id that has not been allocated.
    #[must_use]
    pub const fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }
}

fn has_collision_characters(name: &TopicName) -> bool {
    name.as_str().contains(['.', '_'])
}
