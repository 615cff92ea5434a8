//! Opens the logs of this node's replicas, and makes each a leader or a follower.

use std::sync::Arc;

use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_log::{LogError, PartitionKey, PartitionLog};
use chronik_settings::NodeConfig;
use chronik_settings::topic::{ProduceConfig, log_config, produce_rules};
use chronik_types::{BrokerEpoch, PartitionId, TopicName};

use super::ReplicaManager;
use crate::replica::partition::{CurrentLeader, Partition, registration};
use crate::replica::replication::TopicIdPartition;
use crate::replica::replication::throttle::{ThrottleLists, ThrottledReplicas};

/// A partition counts as busy for this long after an append, in milliseconds.
const BUSY_MS: i64 = 10_000;

/// The settings that the partitions of a topic share. They are read once for each metadata change.
pub(super) struct TopicSettings {
    pub(super) throttle_lists: ThrottleLists,
    rules: Option<Arc<ProduceConfig>>,
}

impl TopicSettings {
    pub(super) fn of(image: &MetadataImage, topic: &TopicImage) -> Self {
        Self {
            throttle_lists: ThrottleLists::of(image, topic),
            rules: None,
        }
    }

    /// Most partitions of a topic share their rules.
    pub(super) fn rules(
        &mut self,
        image: &MetadataImage,
        config: &NodeConfig,
        topic: &TopicImage,
        (id, state): (PartitionId, &PartitionRegistration),
    ) -> Arc<ProduceConfig> {
        self.rules.take_if(|rules| {
            rules.min_isr.0 != image.min_isr(&topic.name, state)
                || rules.recovered_end != image.recovered_end(&topic.name, id)
                || rules.trash != image.trash_rules(topic.id, id)
        });
        let read = || Arc::new(produce_rules(image, config, topic, id));
        Arc::clone(self.rules.get_or_insert_with(read))
    }
}

impl ReplicaManager {
    /// Reorders the changed partitions so that those with recent appends get their roles first. Their producers are
    /// waiting, and thousands of role changes take a noticeable time.
    pub(super) fn put_busy_partitions_first(&self, changed: &mut [(&TopicImage, PartitionId)]) {
        let since = self.replication.clock.wall().as_millis() - BUSY_MS;
        changed.sort_by_cached_key(|(topic, id)| {
            let appended = self
                .logs
                .get(topic.id, *id)
                .and_then(|log| log.last_append_time());
            appended.is_none_or(|at| at.as_millis() < since)
        });
    }

    /// Opens a partition that is assigned to this node, and makes it a leader or a follower. The role is assigned only
    /// once this process has a `broker_epoch`.
    pub(super) async fn apply_partition(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        id: PartitionId,
        settings: &mut TopicSettings,
        broker_epoch: Option<BrokerEpoch>,
    ) {
        let Some(state) = topic.partition(id) else {
            return;
        };
        if !state.replicas.contains(&self.node) {
            return;
        }
        let key = (topic.id, id);
        if broker_epoch.is_some() && self.can_replace_offline_log(key, state) {
            self.remove_damaged_log(key, &topic.name, state).await;
        }
        let held = self.get(topic.id, id).ok();
        // The rules are staged again, because the effective `min.insync.replicas` depends on the number of replicas,
        // which may have changed.
        let rules = settings.rules(image, &self.config, topic, (id, state));
        if let Some(held) = &held {
            held.stage_rules(Arc::clone(&rules));
        }
        let Some(partition) = held.or_else(|| self.open(image, topic, id, rules)) else {
            return;
        };
        partition.set_throttled(ThrottledReplicas::of(
            image,
            topic,
            &settings.throttle_lists,
            id,
        ));
        // A role is taken only once the metadata has this process's registration, which raises the leader epochs of the
        // partitions that it led. A leader that restarted with a shorter log could otherwise write different records at
        // the same epoch and offset.
        if let Some(broker_epoch) = broker_epoch {
            // The error is ignored, because a log that cannot be read now is checked again at its next change of role.
            let _ = partition.log.reject_later_epoch(state.leader_epoch);
            if state.leader == Some(self.node) {
                partition.stop_following().await;
                if partition.prepare_to_lead().await {
                    partition.lead(&registration(state), state.unclean_epoch);
                }
            } else {
                if !partition.follows(CurrentLeader::of(state)) {
                    partition.stop_following().await;
                }
                let throttles = &self.replication.throttles;
                let source = state
                    .leader
                    .map(|node| self.fetchers.source(node, broker_epoch, throttles));
                partition.follow(state, source);
            }
        }
        self.unopened_mut().remove(&key);
        let before = self.partitions.write().insert(key, Arc::clone(&partition));
        if before.is_none() {
            // Apply the durable offset now, because the journal's callbacks could not find the partition before it was
            // inserted.
            partition.on_durable(partition.log.offsets().durable_end);
        }
    }

    /// Whether the log is offline and can be replicated again from the leader.
    fn can_replace_offline_log(
        &self,
        (topic, id): TopicIdPartition,
        state: &PartitionRegistration,
    ) -> bool {
        let is_led = state.leader.is_some_and(|leader| leader != self.node);
        let is_in_isr_or_elr = state.isr.contains(&self.node) || state.elr.contains(&self.node);
        let is_offline = self.logs.get(topic, id).is_some_and(|log| log.is_offline());
        is_led && !is_in_isr_or_elr && is_offline
    }

    fn open(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        id: PartitionId,
        rules: Arc<ProduceConfig>,
    ) -> Option<Arc<Partition>> {
        let name = image.name_before_deletion(topic.id).unwrap_or(&topic.name);
        let durability = image.durability(&topic.name);
        let config = log_config(image, &self.config, &topic.name);
        let log: Arc<PartitionLog> = match self.logs.get(topic.id, id) {
            Some(log) => {
                log.set_config(config);
                log
            }
            None => {
                let create = |name: &TopicName| {
                    let key = PartitionKey {
                        topic: name.clone(),
                        topic_id: topic.id,
                        partition: id,
                    };
                    self.logs.create(key, durability, config.clone())
                };
                let created = create(name).or_else(|error| match error {
                    // A topic in the trash and a newer one have the same name, and the first has the directory.
                    LogError::NameTaken(_) | LogError::CaseConflict(..)
                        if self.broker_epoch(image).is_some() && image.trash().next().is_some() =>
                    {
                        create(&name.with_suffix(&format!(".{}", topic.id)))
                    }
                    error => Err(error),
                });
                match created {
                    Ok(log) => log,
                    Err(error) => {
                        self.unopened_mut().insert((topic.id, id));
                        tracing::error!(
                            event = "log_not_opened",
                            topic = %topic.name,
                            partition = %id,
                            %error,
                            "cannot open the log; the partition stays offline"
                        );
                        return None;
                    }
                }
            }
        };
        Some(Arc::new(Partition::new(
            name.clone(),
            id,
            log,
            rules,
            Arc::clone(&self.replication),
            self.traffic.of(topic.id, name),
        )))
    }
}
