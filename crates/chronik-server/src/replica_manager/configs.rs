//! Gives logs and partitions what configurations say of them.

use std::sync::Arc;

use chronik_controller::{MetadataImage, TopicImage};

use super::ReplicaManager;
use crate::broker_settings::BrokerSettings;
use crate::topic_settings::{log_config, produce_rules};

impl ReplicaManager {
    /// What a broker's configurations say counts for its logs, and for what topics do not say
    /// themselves.
    pub(super) async fn apply_configs(&self, image: &MetadataImage) {
        let config = &*self.config;
        let upkeep = BrokerSettings { image, config }.log_upkeep();
        self.logs.set_upkeep(upkeep);
        for topic in image.topics() {
            self.apply_config(image, topic).await;
        }
    }

    /// What is set for a topic, or else for its brokers, counts for its partitions.
    pub(super) async fn apply_config(&self, image: &MetadataImage, topic: &TopicImage) {
        let config = log_config(image, &self.config, &topic.name);
        for (id, told) in topic.partitions() {
            let Ok(partition) = self.get(topic.id, id) else {
                continue;
            };
            partition.log.set_config(config.clone());
            let class = image.durability(&topic.name);
            if partition.log.class() != class {
                // Returns once what was written under the old class is durable, so that the first
                // acknowledgement under a stronger one tells the truth.
                match partition.set_class(class).await {
                    Ok(()) => {
                        tracing::info!(event = "durability_changed", topic = %topic.name, partition = %id, durability = %class, "the durability class changed")
                    }
                    Err(error) => {
                        tracing::error!(event = "durability_not_changed", topic = %topic.name, partition = %id, %error, "the durability class stays")
                    }
                }
                partition.on_durable(partition.log.offsets().durable_end);
            }
            let rules = produce_rules(image, &self.config, topic, id);
            partition.set_rules(Arc::new(rules), told.leader_epoch);
        }
    }
}
