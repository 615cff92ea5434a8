//! Opens the logs of partitions that lie on this node, and gives each its role: led or followed, as its
//! registration says.

use std::sync::Arc;

use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_log::{PartitionKey, PartitionLog};
use chronik_settings::topic::{log_config, produce_rules};
use chronik_types::{BrokerEpoch, PartitionId};

use super::ReplicaManager;
use crate::replica::partition::{CurrentLeader, Partition, registration};
use crate::replica::replication::TopicIdPartition;
use crate::replica::replication::throttle::{ThrottleLists, ThrottledReplicas};

impl ReplicaManager {
    /// Opens a partition if it lies here, and leads or follows once the metadata has this process's
    /// `broker_epoch`.
    pub(super) async fn apply_partition(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        id: PartitionId,
        lists: &ThrottleLists,
        broker_epoch: Option<BrokerEpoch>,
    ) {
        let Some(told) = topic.partition(id) else {
            return;
        };
        if !told.replicas.contains(&self.node) {
            return;
        }
        let key = (topic.id, id);
        if broker_epoch.is_some() && self.is_better_elsewhere(key, told) {
            self.forget_damaged(key, &topic.name, told).await;
        }
        let held = self.get(topic.id, id).ok();
        if let Some(held) = &held {
            // How many have to be in sync depends on how many replicas there are.
            let rules = produce_rules(image, &self.config, topic, id);
            held.keep_rules(Arc::new(rules));
        }
        let Some(partition) = held.or_else(|| self.open(image, topic, id)) else {
            return;
        };
        partition.set_throttled(ThrottledReplicas::of(image, topic, lists, id));
        if let Some(broker_epoch) = broker_epoch {
            // A log that cannot be read now is checked again at its next change of role.
            let _ = partition.log.reject_later_epoch(told.leader_epoch);
            if told.leader == Some(self.node) {
                partition.settle().await;
                if partition.prepare_to_lead().await {
                    partition.lead(&registration(told), told.unclean_epoch);
                }
            } else {
                if !partition.follows(CurrentLeader::of(told)) {
                    partition.settle().await;
                }
                let throttles = &self.replication.throttles;
                let source = told
                    .leader
                    .map(|node| self.fetchers.source(node, broker_epoch, throttles));
                partition.follow(told, source);
            }
        }
        self.unopened_mut().remove(&key);
        let before = self.partitions.write().insert(key, Arc::clone(&partition));
        if before.is_none() {
            // The journal has found nobody to tell of what was copied since it got its role.
            partition.on_durable(partition.log.offsets().durable_end);
        }
    }

    /// Whether this node's log is offline, and the leader has all that was committed: a cleanly
    /// elected leader, since the metadata knows what this process has lost. After an unclean election
    /// that this replica has not followed, nobody else may have what is left here, unless the partition
    /// has only come back to this node: nobody counts on what it had before.
    fn is_better_elsewhere(
        &self,
        (topic, id): TopicIdPartition,
        told: &PartitionRegistration,
    ) -> bool {
        let is_led = told.leader.is_some_and(|leader| leader != self.node);
        let counts_here = told.isr.contains(&self.node) || told.elr.contains(&self.node);
        let is_offline = (self.logs.get(topic, id)).is_some_and(|log| log.is_offline());
        let is_clean = told.unclean_epoch.is_none();
        let is_added = told.adding.contains(&self.node);
        is_led && !counts_here && is_offline && (is_clean || is_added)
    }

    fn open(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        id: PartitionId,
    ) -> Option<Arc<Partition>> {
        let class = image.durability(&topic.name);
        let config = log_config(image, &self.config, &topic.name);
        let log: Arc<PartitionLog> = match self.logs.get(topic.id, id) {
            Some(log) => {
                log.set_config(config);
                log
            }
            None => {
                let key = PartitionKey {
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    partition: id,
                };
                match self.logs.create(key, class, config) {
                    Ok(log) => log,
                    Err(error) => {
                        self.unopened_mut().insert((topic.id, id));
                        tracing::error!(event = "log_not_opened", topic = %topic.name, partition = %id, %error, "cannot open the log; the partition stays offline");
                        return None;
                    }
                }
            }
        };
        Some(Arc::new(Partition::new(
            topic.name.clone(),
            id,
            log,
            Arc::new(produce_rules(image, &self.config, topic, id)),
            Arc::clone(&self.replication),
            self.traffic.of(topic.id, &topic.name),
        )))
    }
}
