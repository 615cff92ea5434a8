//! Applies topic and broker configurations to logs and partitions.

use std::sync::atomic::Ordering;

use chronik_controller::{MetadataImage, TopicImage};
use chronik_settings::broker::BrokerSettings;
use chronik_settings::topic::log_config;
use chronik_types::Durability;
use tokio::task::coop::consume_budget;

use super::ReplicaManager;
use super::roles::TopicSettings;
use crate::replica::partition::Partition;
use crate::replica::replication::throttle::ThrottledReplicas;

impl ReplicaManager {
    /// Applies the broker's configuration to log maintenance and to all topics. The broker's configuration supplies the
    /// defaults for the topics.
    pub(crate) async fn apply_configs(&self, image: &MetadataImage) {
        self.has_pending_durability.store(false, Ordering::Relaxed);
        let config = &*self.config;
        let maintenance = BrokerSettings { image, config }.log_maintenance();
        self.logs.set_maintenance(maintenance);
        for topic in image.topics() {
            self.apply_config(image, topic).await;
        }
    }

    /// Sets the rates of the replication throttles.
    pub(super) fn apply_rates(&self, image: &MetadataImage) {
        let config = &*self.config;
        let replication = &self.replication;
        let rates = BrokerSettings { image, config }.replication_rates();
        let now = replication.clock.now();
        replication.throttles.configure(now, rates);
    }

    /// Applies a topic's configuration, with the broker's defaults, to the topic's partitions.
    pub(super) async fn apply_config(&self, image: &MetadataImage, topic: &TopicImage) {
        let config = log_config(image, &self.config, &topic.name);
        let durability = image.durability(&topic.name);
        let mut settings = TopicSettings::of(image, topic);
        for (id, registration) in topic.partitions() {
            consume_budget().await;
            let Ok(partition) = self.get(topic.id, id) else {
                continue;
            };
            partition.log.set_config(config.clone());
            let lists = &settings.throttle_lists;
            partition.set_throttled(ThrottledReplicas::of(image, topic, lists, id));
            self.apply_durability(&partition, durability).await;
            let rules = settings.rules(image, &self.config, topic, (id, registration));
            partition.set_rules(rules, registration.leader_epoch);
            if partition.log.durability() == durability {
                // Clear the pending durability change only here, after `set_rules` has made the leader commit with the
                // new durability.
                partition.set_pending_durability(None);
            }
            // A change of durability can change which followers are in sync.
            partition.check_followers();
        }
    }

    /// Whether a log's durability could not be changed, for example on a full disk. [`Self::apply_configs`] tries
    /// again.
    pub(crate) fn has_pending_durability(&self) -> bool {
        self.has_pending_durability.load(Ordering::Relaxed)
    }

    /// Changes a partition's durability. Waits until the records that were written with the old setting are durable. If
    /// the new setting is stronger, its first acknowledgement then also covers all earlier records.
    async fn apply_durability(&self, held: &Partition, wanted: Durability) {
        if held.log.durability() == wanted || held.log.is_offline() {
            return;
        }
        let topic = &held.topic;
        let partition = held.partition;
        match held.set_durability(wanted).await {
            Ok(()) => {
                tracing::info!(
                    event = "durability_changed",
                    %topic,
                    %partition,
                    durability = %wanted,
                    "the partition's durability changed"
                );
            }
            Err(error) => {
                self.has_pending_durability.store(true, Ordering::Relaxed);
                if held.set_pending_durability(Some(wanted)).is_none() {
                    tracing::error!(
                        event = "durability_not_changed",
                        %topic,
                        %partition,
                        %error,
                        "cannot change the partition's durability; retrying"
                    );
                }
            }
        }
        held.on_durable(held.log.offsets().durable_end);
    }
}
