//! The group coordinator: groups of all protocols, served by the runtime from `__consumer_offsets`.
//!
//! Out of scope: the group state machines (`chronik-coordinator`), and the request handlers (`api/groups`).

mod backup;
mod cluster_view;
mod commits;
mod eviction;
mod lag;
mod report;
mod samples;

use std::sync::Arc;

use chronik_config::name;
use chronik_controller::{MetadataDelta, MetadataImage};
use chronik_coordinator::Notice;
use chronik_coordinator::{
    Assignor, CoordinatorMemory, GroupEvent, GroupShard, Reply, Request, Settings, TxnOffsetCommit,
};
use chronik_findings::text::cut;
use chronik_io::Env;
use chronik_io::sync::Mutex;
use chronik_log::{TransactionalWrite, VerificationGuard};
use chronik_protocol::Str;
use chronik_settings::NodeConfig;
use chronik_settings::internal_topics::CONSUMER_OFFSETS;
use chronik_types::{ErrorCode, PartitionId, TransactionMarker};

use self::cluster_view::ClusterView;
pub(crate) use self::lag::BoundsSource;
use super::CoordinatorRuntime;
use super::served_shard::{ServedShard, ShardEvent};
use super::shard::failed;
use crate::replica::manager::ReplicaManager;
use crate::resources::request_budget::RequestReservation;

/// The length limit of a group id in diagnostics. A longer id is truncated in the node's log, and `chronik-findings`
/// does not evaluate a group with such an id.
const NAME_CHARS_MAX: usize = 512;

/// The size limit of a batch of `__consumer_offsets`, however large the memory budget is.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The group coordinator's adapter to the runtime.
pub(crate) struct GroupCoordinator {
    runtime: CoordinatorRuntime<GroupShard>,
    /// Allows one `/groups` page or lag scrape at a time, because each copies the state that it shows.
    page: tokio::sync::Mutex<()>,
    /// The metadata that was last passed to the shards.
    cluster: Mutex<Arc<ClusterView>>,
    /// Held while a regular expression is matched.
    matcher: Arc<tokio::sync::Mutex<()>>,
    /// The earliest time of the next eviction round. Held during a round.
    next_eviction: tokio::sync::Mutex<chronik_types::Instant>,
}

impl GroupCoordinator {
    /// `bytes` is the memory budget of all groups together.
    pub(crate) fn new(
        env: &Env,
        config: &Arc<NodeConfig>,
        replicas: Arc<ReplicaManager>,
        bytes: usize,
    ) -> Self {
        let groups = &config.groups;
        let consumer = &config.group_protocols;
        let assignors = consumer.assignors.iter();
        let assignors = assignors.filter_map(|name| {
            Assignor::ALL
                .into_iter()
                .find(|assignor| assignor.name() == *name)
        });
        let settings = Settings {
            session_timeout_min: groups.session_timeout_min,
            session_timeout_max: groups.session_timeout_max,
            initial_rebalance_delay: groups.initial_rebalance_delay,
            group_size_max: groups.size_max,
            consumer_group_size_max: consumer.count(name::GROUP_CONSUMER_MAX_SIZE),
            share_group_size_max: consumer.count(name::GROUP_SHARE_MAX_SIZE),
            streams_group_size_max: consumer.count(name::GROUP_STREAMS_MAX_SIZE),
            assignors: assignors.collect(),
            may_upgrade: consumer.may_upgrade,
            may_downgrade: consumer.may_downgrade,
            offset_metadata_max: groups.offset_metadata_bytes_max,
            offsets_retention: groups.offsets_retention,
            offsets_retention_check_interval: groups.offsets_retention_check,
            memory_budget: Arc::new(CoordinatorMemory::new(bytes)),
            batch_bytes_max: (bytes / 4)
                .clamp(Settings::default().batch_bytes_max, BATCH_BYTES_MAX),
            hash_seed: env.rng.next_u64(),
            ..Settings::default()
        };
        Self {
            runtime: CoordinatorRuntime::new(env, config.node_id, replicas, settings),
            page: tokio::sync::Mutex::default(),
            cluster: Mutex::new(Arc::new(ClusterView {
                image: MetadataImage::default(),
                config: Arc::clone(config),
            })),
            matcher: Arc::default(),
            next_eviction: tokio::sync::Mutex::default(),
        }
    }

    /// Sends a request to the shard that stores `group`. An error code applies to the whole request, and means that
    /// this node is not the coordinator, is still loading the shard, or cannot commit in time.
    pub(crate) async fn submit(
        &self,
        image: &MetadataImage,
        group: &str,
        request: Request,
        memory: Option<RequestReservation>,
    ) -> Result<Reply, ErrorCode> {
        let shard = self.partition_for(image, group)?;
        self.evict_if_nearly_full().await;
        self.runtime.submit(shard, request, memory).await
    }

    /// The partition of `__consumer_offsets` that stores `group`.
    pub(crate) fn partition_for(
        &self,
        image: &MetadataImage,
        group: &str,
    ) -> Result<PartitionId, ErrorCode> {
        self.runtime.partition_for(image, group)
    }

    /// Sends a request to the given shard.
    pub(crate) async fn submit_to_shard(
        &self,
        partition: PartitionId,
        request: Request,
    ) -> Result<Reply, ErrorCode> {
        self.runtime.submit(partition, request, None).await
    }

    /// Takes the verification guard for a producer's offset commit in a shard. Returns `None` if the producer's
    /// transaction is already open there.
    pub(crate) fn begin_verification(
        &self,
        image: &MetadataImage,
        shard: PartitionId,
        write: TransactionalWrite,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let topic = image.topic(CONSUMER_OFFSETS);
        let partition = topic.and_then(|topic| self.runtime.replicas.get(topic.id, shard).ok());
        let guard = partition
            .ok_or(ErrorCode::NotCoordinator)?
            .begin_verification(write);
        guard.map_err(|error| failed(&error).coordinator_error())
    }

    /// Writes offsets in a transaction, with the guard from [`Self::begin_verification`].
    pub(crate) async fn commit_in_transaction(
        &self,
        shard: PartitionId,
        commit: TxnOffsetCommit,
        guard: Option<VerificationGuard>,
    ) -> Result<Reply, ErrorCode> {
        self.evict_if_nearly_full().await;
        let request = Request::TxnOffsetCommit(commit);
        self.runtime
            .submit_verified(shard, request, None, guard)
            .await
    }

    /// Appends a transaction marker to a partition of `__consumer_offsets`. The marker commits or aborts the producer's
    /// pending offsets. Returns once the marker is replicated. The error code is the same as for a marker in an
    /// ordinary partition.
    pub(crate) async fn write_marker(
        &self,
        image: &MetadataImage,
        partition: PartitionId,
        marker: TransactionMarker,
    ) -> ErrorCode {
        let topic = image.topic(CONSUMER_OFFSETS);
        if topic.and_then(|topic| topic.partition(partition)).is_none() {
            return ErrorCode::UnknownTopicOrPartition;
        }
        match self
            .submit_to_shard(partition, Request::WriteMarker(marker))
            .await
        {
            Ok(Reply::WriteMarker(code)) => code,
            Ok(other) => unreachable!("unexpected response to a marker: {other:?}"),
            Err(ErrorCode::CoordinatorNotAvailable) => ErrorCode::RequestTimedOut,
            Err(_) => ErrorCode::NotLeaderOrFollower,
        }
    }

    /// Waits until no other regular expression is being matched on this node.
    pub(crate) async fn wait_for_matcher(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.matcher).lock_owned().await
    }

    /// The shards that this node serves.
    pub(crate) fn shards(&self) -> Vec<PartitionId> {
        self.runtime.shards()
    }

    /// The memory budget of all groups.
    pub(crate) fn memory(&self) -> &CoordinatorMemory {
        &self.runtime.settings.memory_budget
    }

    /// Returns one entry for each per-shard limit. An entry has the name of the limit, the highest usage among the
    /// loaded shards, and the value of the limit.
    pub(crate) async fn shard_limit_usage(&self) -> Vec<(&'static str, usize, usize)> {
        let mut fullest = Vec::new();
        for shard in self.shards() {
            if let Ok(usage) = self
                .runtime
                .read_state(shard, GroupShard::limit_usage)
                .await
            {
                fullest.resize(usage.len(), ("", 0, 0));
                for (fullest, usage) in fullest.iter_mut().zip(usage) {
                    *fullest = usage.max(*fullest);
                }
            }
        }
        fullest
    }

    /// Where these groups would resume. Unknown groups, and those that this node does not serve, are left out.
    pub(crate) async fn positions(
        &self,
        image: &MetadataImage,
        groups: &[Str],
    ) -> Vec<(Str, chronik_coordinator::GroupPositions)> {
        let mut found = Vec::new();
        for group in groups {
            let id = group.clone();
            let read_state = move |shard: &GroupShard| shard.positions(&id);
            if let Ok(shard) = self.partition_for(image, group)
                && let Ok(Some(positions)) = self.runtime.read_loaded(shard, read_state).await
            {
                found.push((group.clone(), positions));
            }
        }
        found
    }

    /// The events of a group, oldest first.
    pub(crate) async fn events(
        &self,
        partition: PartitionId,
        group: Str,
    ) -> Result<Vec<GroupEvent>, ErrorCode> {
        let read_state =
            move |shard: &GroupShard| shard.events(&group).cloned().collect::<Vec<_>>();
        self.runtime.read_state(partition, read_state).await
    }

    /// Loads the partition's log again if the previous load skipped a corrupt range.
    pub(crate) fn reload(
        &self,
        image: &MetadataImage,
        partition: &crate::replica::partition::Partition,
    ) {
        self.runtime.reload(image, partition);
    }

    /// Applies a metadata delta after the replica manager has applied it. Called in the order of the metadata log.
    pub(crate) fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let known = Arc::clone(&self.cluster.lock());
        if known.is_outdated(image, delta) {
            let view = Arc::new(ClusterView {
                image: image.clone(),
                config: Arc::clone(&known.config),
            });
            *self.cluster.lock() = Arc::clone(&view);
            self.runtime.set_metadata(view);
        }
        self.runtime.apply(image, delta);
    }
}

impl ServedShard for GroupShard {
    const TOPIC: &'static str = CONSUMER_OFFSETS;

    fn log_notices(&mut self) {
        for notice in self.take_notices() {
            match notice {
                Notice::Rebalance {
                    group,
                    generation,
                    reason,
                } => {
                    tracing::info!(
                        event = "group_rebalance",
                        group = cut(&group, NAME_CHARS_MAX),
                        generation,
                        reason,
                        "a group started to rebalance"
                    );
                }
                Notice::OffsetsExpired { group, count } => {
                    tracing::info!(
                        event = "offsets_expired",
                        group = cut(&group, NAME_CHARS_MAX),
                        count,
                        "committed offsets expired"
                    );
                }
            }
        }
    }

    fn log_event(partition: PartitionId, event: ShardEvent<'_, Self>) {
        match event {
            ShardEvent::Loaded {
                shard,
                records,
                known,
                unreadable,
                took,
            } => {
                let offsets = shard.facts().offsets;
                tracing::info!(
                    event = "group_shard_loaded",
                    %partition,
                    records,
                    known,
                    unreadable,
                    offsets,
                    ms = took.as_millis(),
                    "group coordinator loaded a partition of __consumer_offsets"
                );
            }
            ShardEvent::Abandoned => {
                tracing::info!(
                    event = "group_shard_abandoned",
                    %partition,
                    "this node is no longer the group coordinator for a partition of __consumer_offsets"
                );
            }
            ShardEvent::Unusable { offset } => {
                tracing::error!(
                    event = "group_shard_unusable",
                    %partition,
                    %offset,
                    "this replica of __consumer_offsets is corrupt; an intact replica will take over as group \
                     coordinator"
                );
            }
            ShardEvent::Unread { offset, error } => {
                tracing::error!(
                    event = "group_shard_unread",
                    %partition,
                    %offset,
                    %error,
                    "cannot read a partition of __consumer_offsets; retrying"
                );
            }
            ShardEvent::Damaged { offset, next } => {
                tracing::error!(
                    event = "group_shard_damaged",
                    %partition,
                    %offset,
                    %next,
                    "skipped a corrupt range of __consumer_offsets; a group may resume at an older committed offset"
                );
            }
            ShardEvent::Unreadable { error } => {
                tracing::warn!(
                    event = "group_record_unreadable",
                    %partition,
                    %error,
                    "skipped an unreadable record of __consumer_offsets"
                );
            }
            ShardEvent::AppendFailed { reason } => {
                tracing::warn!(
                    event = "group_append_failed",
                    %partition,
                    ?reason,
                    "cannot append to __consumer_offsets; the group changes were rolled back"
                );
            }
        }
    }
}
