//! The coordinator runtime: loads and unloads shards, and routes requests to them.
//!
//! A shard is the state of one partition of a coordinator's topic. The leader of that partition is the shard's
//! coordinator. On the leader, a task loads the log and then owns the state until another node becomes the leader (see
//! the `shard` module). Followers keep a standby copy of the state up to date (see the `warm` module). Upholds
//! invariant I9: nodes other than the leader return NOT_COORDINATOR, and a loading shard returns
//! COORDINATOR_LOAD_IN_PROGRESS. A shard that has skipped a corrupt range is loaded again after the range is repaired
//! or salvaged.
//!
//! The runtime is generic over the state machine (see the `served_shard` module). The `groups` module connects the
//! group coordinator to the runtime. A state machine may write transactional batches and markers. It replays both in
//! the order of the log.
//!
//! This module routes each request to its shard's task. The task passes the request to the state machine in
//! `chronik-coordinator`, which returns the records to write. The task appends these records as one batch and replays
//! them, so that the state always matches the log. The task responds once the high watermark has passed the records.
//!
//! A new kind of coordinator needs:
//! - its state machine (`CoordinatorShard`), and its topic and log messages (`ServedShard`);
//! - a `CoordinatorRuntime`, which `tasks/metadata_publisher.rs` notifies of changes;
//! - its topic's configuration (`internal_topics.rs` of `chronik-settings`);
//! - code that adds its topic's missing replicas (`tasks/partition_maintenance.rs`);
//! - support in FindCoordinator (`api/find_coordinator.rs`).

pub(crate) mod client_reason;
mod groups;
mod load;
pub(crate) mod registry;
mod served_shard;
mod shard;
#[cfg(test)]
mod tests;
mod transactions;
mod warm;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chronik_controller::{MetadataDelta, MetadataImage};
use chronik_coordinator::{ClusterMetadata, partition_of};
use chronik_io::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use chronik_io::{Env, task};
use chronik_log::VerificationGuard;
use chronik_protocol::Str;
use chronik_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use groups::{BoundsSource, GroupCoordinator};
pub(crate) use transactions::{MarkerSource, TransactionCoordinator};

use crate::replica::manager::ReplicaManager;
use crate::replica::partition::Partition;
use crate::resources::request_budget::RequestReservation;

use served_shard::ServedShard;
use shard::{Command, Predecessor, ShardTask};
use warm::Warm;

/// The maximum number of queued requests for one shard's task. Further requests wait in their client connections.
const QUEUE_MAX: usize = 1024;

/// How long a request waits for a shard to load before it fails with COORDINATOR_LOAD_IN_PROGRESS. Most loads finish
/// within this time, so clients rarely have to retry.
const LOAD_WAIT_MAX: Duration = Duration::from_millis(500);

/// The shards that this node serves for one kind of coordinator.
struct CoordinatorRuntime<S: ServedShard> {
    node: NodeId,
    env: Env,
    settings: S::Settings,
    replicas: Arc<ReplicaManager>,
    shards: RwLock<BTreeMap<PartitionId, Arc<Shard<S>>>>,
    /// The state of the partitions that this node follows.
    warm: Mutex<BTreeMap<PartitionId, Warm<S>>>,
    /// The latest metadata, for state machines that need metadata. A new shard receives this metadata before any other
    /// command.
    metadata: Mutex<Option<Arc<dyn ClusterMetadata>>>,
    /// When the first shard was loaded.
    serving_since: Arc<OnceLock<chronik_types::Instant>>,
}

/// The handle of a shard's task. The task ends when this is dropped.
struct Shard<S: ServedShard> {
    topic: TopicId,
    /// The leader epoch in which this node began to lead.
    since: LeaderEpoch,
    commands: mpsc::Sender<Command<S>>,
    /// The statistics of the load, or `None` while the shard is still loading.
    loaded: watch::Receiver<Option<LoadStats>>,
}

/// The statistics of a shard's load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LoadStats {
    /// Records that could not be read.
    unreadable: u64,
    /// Corrupt ranges that were skipped.
    damaged: u64,
    took: Duration,
}

impl<S: ServedShard> CoordinatorRuntime<S> {
    fn new(env: &Env, node: NodeId, replicas: Arc<ReplicaManager>, settings: S::Settings) -> Self {
        Self {
            node,
            env: env.clone(),
            settings,
            replicas,
            shards: RwLock::default(),
            warm: Mutex::default(),
            metadata: Mutex::default(),
            serving_since: Arc::default(),
        }
    }

    /// The partition for a coordinator key, such as a group id.
    fn partition_for(&self, image: &MetadataImage, name: &str) -> Result<PartitionId, ErrorCode> {
        let topic = image.topic(S::TOPIC);
        let topic = topic.ok_or(ErrorCode::NotCoordinator)?;
        let partitions = i32::try_from(topic.partitions().count()).unwrap_or(i32::MAX);
        Ok(partition_of(name, partitions))
    }

    /// Sends a request to a shard. Fails if this node is not the coordinator, is still loading, or cannot commit in
    /// time.
    async fn submit(
        &self,
        partition: PartitionId,
        request: S::Request,
        memory: Option<RequestReservation>,
    ) -> Result<S::Reply, ErrorCode> {
        self.submit_verified(partition, request, memory, None).await
    }

    /// Like [`Self::submit`], with the verification guard that allows the request's records to open a transaction.
    async fn submit_verified(
        &self,
        partition: PartitionId,
        request: S::Request,
        memory: Option<RequestReservation>,
        guard: Option<VerificationGuard>,
    ) -> Result<S::Reply, ErrorCode> {
        let (reply, response) = oneshot::channel();
        let requested = Command::Request(Box::new(request), reply, memory, guard);
        self.send(partition, requested).await?;
        response.await.unwrap_or(Err(ErrorCode::NotCoordinator))
    }

    /// Runs `read_state` on a shard's state. Fails at once if the shard is loading.
    async fn read_state<T: Send + 'static>(
        &self,
        partition: PartitionId,
        read_state: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let shard = self.lock_read().get(&partition).cloned();
        if shard.is_some_and(|shard| shard.loaded.borrow().is_none()) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        self.read_loaded(partition, read_state).await
    }

    /// Like [`Self::read_state`], but waits for a shard that is loading, as a request does.
    async fn read_loaded<T: Send + 'static>(
        &self,
        partition: PartitionId,
        read_state: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let (reply, response) = oneshot::channel();
        let read_state = move |shard: &S| {
            // The caller may have stopped waiting.
            let _ = reply.send(read_state(shard));
        };
        self.send(partition, Command::Inspect(Box::new(read_state)))
            .await?;
        response.await.map_err(|_| ErrorCode::NotCoordinator)
    }

    /// The shards that this node serves.
    fn shards(&self) -> Vec<PartitionId> {
        self.lock_read().keys().copied().collect()
    }

    /// The statistics of all loaded shards.
    fn load_stats(&self) -> Vec<LoadStats> {
        let shards = self.lock_read();
        shards
            .values()
            .filter_map(|shard| *shard.loaded.borrow())
            .collect()
    }

    async fn send(&self, partition: PartitionId, command: Command<S>) -> Result<(), ErrorCode> {
        let shard = self.lock_read().get(&partition).cloned();
        let shard = shard.ok_or(ErrorCode::NotCoordinator)?;
        let mut loaded = shard.loaded.clone();
        let loaded = loaded.wait_for(Option::is_some);
        match tokio::time::timeout(LOAD_WAIT_MAX, loaded).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(ErrorCode::NotCoordinator),
            Err(_) => return Err(ErrorCode::CoordinatorLoadInProgress),
        }
        let sent = shard.commands.send(command).await;
        sent.map_err(|_| ErrorCode::NotCoordinator)
    }

    fn lock_read(&self) -> RwLockReadGuard<'_, BTreeMap<PartitionId, Arc<Shard<S>>>> {
        self.shards.read()
    }

    fn lock_warm(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Warm<S>>> {
        self.warm.lock()
    }

    /// Applies a metadata delta after the replica manager has applied it. Called in the order of the metadata log.
    fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let mut deleted: Vec<(Str, TopicId)> = Vec::new();
        let mut renamed = Vec::new();
        for (id, change) in &delta.topics {
            if change.name.as_str() != S::TOPIC {
                let name = Str::from(change.name.as_str());
                if let Some(former) = change
                    .former_name
                    .as_ref()
                    .filter(|name| **name != change.name)
                {
                    renamed.push((former.as_str().into(), *id, name.clone()));
                }
                if change.deleted {
                    deleted.push((name, *id));
                }
                continue;
            }
            if change.deleted {
                self.shards.write().retain(|_, shard| shard.topic != *id);
                self.lock_warm().retain(|_, warm| !warm.follows(*id));
            }
            for partition in &change.partitions {
                self.apply_partition(image, *id, *partition);
            }
        }
        if !renamed.is_empty() {
            self.notify(|| Command::TopicsRenamed(renamed.clone()));
        }
        if !deleted.is_empty() {
            self.notify(|| Command::TopicsDeleted(deleted.clone()));
        }
    }

    fn apply_partition(&self, image: &MetadataImage, topic: TopicId, partition: PartitionId) {
        let registration = image
            .topic_by_id(topic)
            .and_then(|topic| topic.partition(partition));
        let replica = self.replicas.get(topic, partition);
        // `led_since` is also `None` if the metadata made this node the leader before the current process registered.
        // No shard is started in that case.
        let since = replica
            .as_ref()
            .ok()
            .and_then(|replica| replica.led_since());
        let mut shards = self.shards.write();
        let served = shards
            .get(&partition)
            .map(|shard| (shard.topic, shard.since));
        if served.is_some() && served == since.map(|since| (topic, since)) {
            return;
        }
        // Dropping the handle closes the old shard's queue, which ends its task.
        shards.remove(&partition);
        let mut warm = self.lock_warm();
        let Ok(replica) = replica else {
            // This node has no replica, or the replica manager has logged why it cannot open the log.
            warm.remove(&partition);
            return;
        };
        let Some(since) = since else {
            let leads = registration.is_some_and(|known| known.leader == Some(self.node));
            if !leads && warm.get(&partition).is_none_or(|warm| !warm.follows(topic)) {
                warm.insert(
                    partition,
                    Warm::start(&self.env, topic, replica, &self.settings),
                );
            }
            return;
        };
        let warm = warm.remove(&partition).filter(|warm| warm.follows(topic));
        let shard = self.start_shard(image, replica, since, Predecessor::Follower(warm));
        // Queues `Elected` ahead of any request. The queue is new, so it has space and the send cannot fail.
        let _ = shard
            .commands
            .try_send(Command::Elected(Box::new(image.clone())));
        shards.insert(partition, Arc::new(shard));
    }

    /// Restarts the shard of a partition if the shard skipped a corrupt range while it was loading. A shard that is
    /// still loading is restarted too, because it may yet skip such a range.
    fn reload(&self, image: &MetadataImage, partition: &Partition) {
        let (topic, id) = partition.key();
        let mut shards = self.shards.write();
        let has_skipped = |shard: &&Arc<Shard<S>>| {
            shard.topic == topic && shard.loaded.borrow().is_none_or(|facts| facts.damaged > 0)
        };
        if let Some(shard) = shards.get(&id).filter(has_skipped)
            && let Ok(replica) = self.replicas.get(topic, id)
        {
            let shard = self.start_shard(
                image,
                replica,
                shard.since,
                Predecessor::Task(shard.loaded.clone()),
            );
            shards.insert(id, Arc::new(shard));
        }
    }

    fn start_shard(
        &self,
        image: &MetadataImage,
        replica: Arc<Partition>,
        since: LeaderEpoch,
        predecessor: Predecessor<S>,
    ) -> Shard<S> {
        let (topic, partition) = replica.key();
        let (commands, queue) = mpsc::channel(QUEUE_MAX);
        // The metadata is queued before any request. The new queue is empty, so this cannot fail.
        if let Some(metadata) = self.metadata.lock().clone() {
            let _ = commands.try_send(Command::Metadata(metadata));
        }
        let (loading, loaded) = watch::channel(None);
        let task = ShardTask {
            env: self.env.clone(),
            partition: replica,
            since,
            settings: self.settings.clone(),
            predecessor,
            lost_before: image
                .record_losses(topic, partition)
                .map(|losses| losses.before_epoch),
            serving_since: Arc::clone(&self.serving_since),
        };
        task::spawn_owner(&self.env.exit, "coordinator", task.run(queue, loading));
        Shard {
            topic,
            since,
            commands,
            loaded,
        }
    }

    /// Passes new metadata to all shards. For each metadata image, this is called before [`Self::apply`].
    fn set_metadata(&self, metadata: Arc<dyn ClusterMetadata>) {
        *self.metadata.lock() = Some(Arc::clone(&metadata));
        self.notify(|| Command::Metadata(Arc::clone(&metadata)));
    }

    /// Queues a command for every shard, including shards that are still loading.
    fn notify(&self, command: impl Fn() -> Command<S>) {
        for shard in self.lock_read().values() {
            let command = command();
            if let Err(mpsc::error::TrySendError::Full(command)) = shard.commands.try_send(command)
            {
                let commands = shard.commands.clone();
                task::spawn_owner(&self.env.exit, "coordinator notifier", async move {
                    // A shard that is gone needs no notification.
                    let _ = commands.send(command).await;
                });
            }
        }
    }
}
