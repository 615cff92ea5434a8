//! Removes partitions and their logs when a topic is deleted, a partition is reassigned to other nodes, or a log is
//! damaged.

use std::sync::Arc;

use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_log::{PartitionKey, PartitionLog};
use chronik_types::{PartitionId, TopicId, TopicName};
use tokio::task::coop::consume_budget;

use super::ReplicaManager;
use crate::replica::replication::TopicIdPartition;

/// The most logs that are deleted concurrently. More tasks would delay the requests that are queued behind them.
const DELETIONS_AT_ONCE: usize = 256;

const AFTER_UNCLEAN_ELECTION: &str =
    "the replica is corrupt, and may have records that an unclean election has given up";
const REASSIGNED: &str =
    "the partition was reassigned to nodes that may lack records of this replica";

impl ReplicaManager {
    /// Stops the partitions of a deleted topic. Returns their keys, so that the caller can delete their logs.
    pub(super) async fn retire_topic(&self, topic: TopicId) -> Vec<TopicIdPartition> {
        self.unopened_mut().retain(|(id, _)| *id != topic);
        self.traffic.forget(topic);
        let all = (topic, PartitionId::new(0))..=(topic, PartitionId::new(i32::MAX));
        let keys: Vec<_> = self
            .partitions
            .read()
            .range(all)
            .map(|(key, _)| *key)
            .collect();
        for key in &keys {
            consume_budget().await;
            self.retire_partition(*key);
        }
        keys
    }

    /// Deletes the logs of topics that were deleted while this node was down, and so are no longer in the metadata.
    /// Call it with the first image that has this process's registration, because that image is newer than any log.
    /// Call it before opening the partitions, because a new partition may need the directory name of a stray log.
    pub(super) async fn delete_strays(&self, image: &MetadataImage) {
        let mut logs = self.logs.all();
        logs.retain(|log| {
            let topic = image.topic_by_id(log.key().topic_id);
            topic.is_none_or(|topic| topic.partition(log.key().partition).is_none())
        });
        if image.brokers().nth(1).is_none() {
            // A single-node cluster keeps these logs as stray directories. No topic can be deleted while the only node
            // is down, so the topics are probably missing because the metadata is an older copy.
            return self
                .set_aside(
                    logs,
                    "the metadata does not have the partition, and may be an older copy",
                )
                .await;
        }
        let strays: Vec<TopicIdPartition> = logs
            .iter()
            .map(|log| log.key())
            .inspect(|key| {
                tracing::info!(
                    event = "stray_log",
                    topic = %key.topic,
                    partition = %key.partition,
                    "deleting the stray log of a deleted topic"
                )
            })
            .map(|key| (key.topic_id, key.partition))
            .collect();
        self.delete_logs(strays).await;
    }

    /// Stops the partitions that were reassigned to other nodes, and deletes their logs.
    ///
    /// If the other nodes may lack some records of a log, that log is kept as a stray directory instead. There are
    /// three such cases:
    /// - The log is damaged.
    /// - The log has committed records that the leader lacks.
    /// - The partition was reassigned while this node was down or fenced. Kafka also keeps such logs.
    ///
    /// Call this only once the metadata has this process's registration. With older metadata, the call could remove the
    /// log of a partition that has since been assigned back to this node.
    pub(super) async fn remove_reassigned(
        &self,
        partitions: &[(&TopicImage, PartitionId)],
        was_present: bool,
    ) {
        let mut complete_elsewhere = Vec::new();
        let mut kept = Vec::new();
        for (topic, id) in partitions {
            let key = (topic.id, *id);
            let registration = topic.partition(*id);
            if registration.is_none_or(|registration| registration.replicas.contains(&self.node)) {
                continue;
            }
            let is_ahead = self.get(topic.id, *id).is_ok_and(|held| held.is_ahead());
            self.unopened_mut().remove(&key);
            self.retire_partition(key);
            // Renaming a log during a truncation would make the truncation fail on missing files. That cannot happen
            // here, because none of the logs that are kept is being truncated.
            match self.logs.get(topic.id, *id) {
                Some(log) if !was_present || is_ahead || log.is_offline() => kept.push(log),
                Some(log) => complete_elsewhere.push(log),
                None => {}
            }
        }
        self.delete_moved(complete_elsewhere).await;
        self.set_aside(kept, REASSIGNED).await;
    }

    async fn delete_moved(&self, moved: Vec<Arc<PartitionLog>>) {
        let keys = moved.iter().map(|log| log.key());
        let keys = keys.inspect(|key| {
            tracing::info!(
                event = "replica_deleted",
                topic = %key.topic,
                partition = %key.partition,
                "the partition was reassigned to other nodes; deleting the local replica"
            )
        });
        let keys = keys.map(|key| (key.topic_id, key.partition)).collect();
        self.delete_logs(keys).await;
    }

    /// Renames logs to stray directories, which the node ignores and operators can inspect. The logs are renamed
    /// concurrently, as in [`Self::delete_logs`].
    async fn set_aside(&self, logs: Vec<Arc<PartitionLog>>, reason: &'static str) {
        let mut kept = tokio::task::JoinSet::new();
        for log in logs {
            if kept.len() == DELETIONS_AT_ONCE {
                kept.join_next().await;
            }
            let manager = self.logs.clone();
            kept.spawn(async move {
                let PartitionKey {
                    topic,
                    topic_id,
                    partition,
                } = log.key();
                match manager.set_aside(*topic_id, *partition).await {
                    Ok(Some(directory)) => {
                        tracing::warn!(
                            event = "replica_set_aside",
                            %topic,
                            %partition,
                            directory,
                            "{reason}; keeping its log as a stray directory"
                        )
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::error!(
                            event = "log_not_set_aside",
                            %topic,
                            %partition,
                            %error,
                            "cannot rename a log to a stray directory"
                        )
                    }
                }
            });
        }
        while kept.join_next().await.is_some() {}
    }

    /// Deletes a damaged log, so that the partition is replicated again. In two cases the log is kept as a stray
    /// directory instead, because other replicas may lack its records:
    /// - The partition has had an unclean election.
    /// - The partition is being assigned back to this node, so the log is left over from an earlier assignment.
    pub(super) async fn remove_damaged_log(
        &self,
        key: TopicIdPartition,
        topic: &TopicName,
        registration: &PartitionRegistration,
    ) {
        self.retire_partition(key);
        let log = Vec::from_iter(self.logs.get(key.0, key.1));
        if registration.adding.contains(&self.node) {
            return self.set_aside(log, REASSIGNED).await;
        }
        if registration.unclean_epoch.is_some() {
            return self.set_aside(log, AFTER_UNCLEAN_ELECTION).await;
        }
        tracing::warn!(
            event = "damaged_log_replaced",
            %topic,
            partition = %key.1,
            "deleting a corrupt log to replicate it again from the leader"
        );
        self.delete_logs(vec![key]).await;
    }

    fn retire_partition(&self, key: TopicIdPartition) {
        let held = self.partitions.write().remove(&key);
        if let Some(partition) = held {
            partition.retire();
        }
    }

    /// Deletes logs concurrently, so that the deletions share the journal's group commits.
    pub(super) async fn delete_logs(&self, keys: Vec<TopicIdPartition>) {
        for step in keys.chunks(DELETIONS_AT_ONCE) {
            let mut deletions = tokio::task::JoinSet::new();
            for &(topic, partition) in step {
                let logs = self.logs.clone();
                deletions.spawn(async move {
                    if let Err(error) = logs.delete(topic, partition).await {
                        tracing::error!(event = "log_not_deleted", %topic, %partition, %error, "cannot delete a log");
                    }
                });
            }
            while deletions.join_next().await.is_some() {}
        }
    }
}
