//! The replica manager: the partitions on this node.
//!
//! Creates, leads, follows and deletes partitions according to the metadata image, and passes the journal's durable
//! offsets to them. Upholds invariant I3: a partition becomes a leader or a follower only after this process has
//! registered as a broker. A role assigned before the restart may depend on records that were lost in the restart.
//!
//! - `roles`: opens logs, and leads or follows.
//! - `configs`: applies topic and broker configurations.
//! - `deletions`: removes deleted, reassigned and damaged logs.
//! - `markers`: ends transactions.
//!
//! Out of scope: fetching from leaders (`replication`), and the wire protocol.

mod configs;
mod deletions;
mod markers;
mod roles;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_controller::{ConfigResource, MetadataDelta, MetadataImage, TopicImage};
use chronik_io::sync::{RwLock, RwLockWriteGuard};
use chronik_log::{DurableListener, LogManager, PartitionLog, ReplicaStanding, StableOffsets};
use chronik_settings::NodeConfig;
use chronik_types::{BrokerEpoch, ChronikVersion, NodeId, Offset, PartitionId, TopicId, Uuid};
use tokio::task::coop::consume_budget;

use self::roles::TopicSettings;
use crate::replica::partition::{Partition, PartitionError};
use crate::replica::replication::fetcher::Fetchers;
use crate::replica::replication::{Replication, TopicIdPartition};
use crate::telemetry::topic_metrics::Traffic;

/// The replicas on this node.
pub(crate) struct ReplicaManager {
    node: NodeId,
    logs: LogManager,
    config: Arc<NodeConfig>,
    replication: Arc<Replication>,
    fetchers: Fetchers,
    /// A random id, which distinguishes this process from earlier ones of the same node.
    incarnation_id: Uuid,
    /// Whether the metadata has this process's broker registration.
    is_registered: AtomicBool,
    /// See [`Self::has_pending_durability`].
    has_pending_durability: AtomicBool,
    partitions: RwLock<BTreeMap<TopicIdPartition, Arc<Partition>>>,
    /// Partitions that this node should hold and whose logs cannot be opened.
    unopened: RwLock<BTreeSet<TopicIdPartition>>,
    /// The settings that the nodes had shared when the topics' configurations were last applied.
    node_settings: chronik_io::sync::Mutex<Vec<(NodeId, String)>>,
    traffic: Traffic,
}

impl ReplicaManager {
    pub(crate) fn new(
        logs: LogManager,
        config: Arc<NodeConfig>,
        replication: Arc<Replication>,
        fetchers: Fetchers,
        incarnation_id: Uuid,
    ) -> Arc<Self> {
        let manager = Arc::new(Self {
            node: replication.node,
            logs,
            config,
            replication,
            fetchers,
            incarnation_id,
            is_registered: AtomicBool::new(false),
            has_pending_durability: AtomicBool::new(false),
            partitions: RwLock::default(),
            unopened: RwLock::default(),
            node_settings: Default::default(),
            traffic: Traffic::default(),
        });
        manager.logs.set_listener(Arc::<Self>::downgrade(&manager));
        manager
            .logs
            .set_stable_offsets(Arc::<Self>::downgrade(&manager));
        manager
    }

    pub(crate) fn logs(&self) -> &LogManager {
        &self.logs
    }

    /// The traffic counters of each topic.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub(crate) fn replication(&self) -> &Replication {
        &self.replication
    }

    pub(crate) fn incarnation_id(&self) -> Uuid {
        self.incarnation_id
    }

    /// The broker epoch of this process, once it is registered.
    pub(crate) fn broker_epoch(&self, image: &MetadataImage) -> Option<BrokerEpoch> {
        let registered = image.broker(self.node)?;
        (registered.incarnation_id == self.incarnation_id).then_some(registered.broker_epoch)
    }

    pub(crate) fn stop_fetchers(&self) {
        self.fetchers.stop();
    }

    /// Runs each leader's ISR check at its deadline. Never returns.
    pub(crate) async fn watch_deadlines(self: Arc<Self>) {
        loop {
            for (topic, partition) in self
                .replication
                .deadlines
                .due(&self.replication.clock)
                .await
            {
                if let Ok(partition) = self.get(topic, partition) {
                    partition.check_followers();
                }
            }
        }
    }

    /// A partition on this node. Returns `Offline` if its log cannot be opened, and `Unknown` if this node has no
    /// replica.
    pub(crate) fn get(
        &self,
        topic: TopicId,
        partition: PartitionId,
    ) -> Result<Arc<Partition>, PartitionError> {
        let key = (topic, partition);
        let held = self.partitions.read().get(&key).cloned();
        held.ok_or_else(|| {
            let unopened = self.unopened.read();
            if unopened.contains(&key) {
                PartitionError::Offline
            } else {
                PartitionError::Unknown
            }
        })
    }

    /// All partitions on this node, ordered by topic id and index.
    pub(crate) fn all(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    /// Like [`Self::all`], without the topics in the trash.
    pub(crate) fn live(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.all();
        partitions.retain(|partition| !partition.is_trashed());
        partitions
    }

    /// Checkpoints the logs of these partitions, and no others.
    pub(crate) async fn checkpoint(
        &self,
        partitions: &[Arc<Partition>],
    ) -> Result<(), chronik_log::LogError> {
        let logs = partitions
            .iter()
            .map(|partition| Arc::clone(&partition.log));
        self.logs().checkpoint_only(logs.collect()).await
    }

    /// Applies a metadata delta. Called in the order of the metadata log.
    pub(crate) async fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        // The replication throttle rates are applied first, so that no new replica starts at an outdated rate.
        self.apply_rates(image);
        // An upgrade is finalised after every node has written the files. The baseline itself does not show that,
        // because the controller raises older metadata to it before the logs are opened.
        if image.has_level(ChronikVersion::SafeDefaults) {
            self.logs.require_gap_files();
        }
        let has_arrivals = image.has_level(ChronikVersion::SafeDefaults);
        self.replication
            .sends_arrivals
            .store(has_arrivals, Ordering::Relaxed);
        let mut gone = Vec::new();
        for (id, _) in delta.topics.iter().filter(|(_, change)| change.deleted) {
            gone.extend(self.retire_topic(*id).await);
        }
        // The deletion must be durable before a new topic of the same name reuses the directory.
        self.delete_logs(gone).await;
        let broker_epoch = self.broker_epoch(image);
        let was_registered = self
            .is_registered
            .swap(broker_epoch.is_some(), Ordering::AcqRel);
        let was_live = self.replication.all_live_brokers().contains_key(&self.node);
        let was_present = was_registered && was_live && image.is_active(self.node);
        if !delta.brokers.is_empty() {
            self.replication.set_brokers(image, was_registered);
        }
        let mut changed: Vec<(&TopicImage, PartitionId)> = Vec::new();
        let is_first_of_broker_epoch = broker_epoch.is_some() && !was_registered;
        if is_first_of_broker_epoch {
            self.delete_strays(image).await;
            for topic in image.topics() {
                changed.extend(topic.partitions().map(|(partition, _)| (topic, partition)));
            }
        } else {
            for (id, change) in &delta.topics {
                // Deleted topics are not in the image.
                if let Some(topic) = image.topic_by_id(*id) {
                    let partitions = change.partitions.iter();
                    changed.extend(partitions.map(|partition| (topic, *partition)));
                }
            }
        }
        self.put_busy_partitions_first(&mut changed);
        for of_topic in changed.chunk_by(|(a, _), (b, _)| a.id == b.id) {
            let mut settings = TopicSettings::of(image, of_topic[0].0);
            for (topic, partition) in of_topic {
                // Yield regularly, because a replica fetcher that this loop wakes may be unable to run until the loop
                // yields.
                consume_budget().await;
                self.apply_partition(image, topic, *partition, &mut settings, broker_epoch)
                    .await;
            }
        }
        // Reassigned replicas are removed only after the role changes. The removal waits for the disk, and must not
        // delay producers that are waiting for a new leader.
        if broker_epoch.is_some() {
            self.remove_reassigned(&changed, was_present).await;
        }
        if !delta.brokers.is_empty() {
            for partition in self.all() {
                consume_budget().await;
                partition.check_followers();
            }
        }
        // The safest settings of all nodes apply, so a change or the removal of any node affects every topic.
        let affects_all = |resource: &ConfigResource| {
            matches!(
                resource,
                ConfigResource::ClusterDefault | ConfigResource::Broker(_)
            )
        };
        let has_lost_node = delta
            .brokers
            .iter()
            .any(|node| image.broker(*node).is_none());
        let shared = image
            .node_settings()
            .map(|(node, settings)| (node, settings.text().to_owned()));
        let shared: Vec<_> = shared.collect();
        let has_other_settings =
            std::mem::replace(&mut *self.node_settings.lock(), shared.clone()) != shared;
        if is_first_of_broker_epoch
            || has_lost_node
            || has_other_settings
            || delta.configs.iter().any(affects_all)
        {
            // After registering, apply all configurations, not only those in the delta. A log may have stored a
            // durability from a configuration that was removed later, and no delta mentions such a configuration.
            return self.apply_configs(image).await;
        }
        for resource in &delta.configs {
            if let ConfigResource::Topic(name) = resource
                && let Some(topic) = image.topic(name.as_str())
            {
                self.apply_config(image, topic).await;
            }
        }
    }

    fn unopened_mut(&self) -> RwLockWriteGuard<'_, BTreeSet<TopicIdPartition>> {
        self.unopened.write()
    }
}

impl std::fmt::Debug for ReplicaManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaManager")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl DurableListener for ReplicaManager {
    fn on_durable(&self, advanced: &[(Arc<PartitionLog>, Offset)]) {
        for (log, end) in advanced {
            let key = log.key();
            if let Ok(partition) = self.get(key.topic_id, key.partition) {
                partition.on_durable(*end);
            }
        }
    }
}

impl StableOffsets for ReplicaManager {
    fn stable_end(&self, log: &PartitionLog) -> Option<Offset> {
        let key = log.key();
        let partition = self.get(key.topic_id, key.partition).ok()?;
        Some(partition.high_watermark())
    }

    fn cleanable_end(&self, log: &PartitionLog) -> Option<Offset> {
        let key = log.key();
        Some(self.get(key.topic_id, key.partition).ok()?.removable_end())
    }

    fn standing(&self, log: &PartitionLog) -> ReplicaStanding {
        let key = log.key();
        let partition = self.get(key.topic_id, key.partition);
        partition.map_or(ReplicaStanding::Behind, |partition| partition.standing())
    }
}
