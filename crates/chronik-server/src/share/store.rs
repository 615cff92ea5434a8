//! Loads and saves the state of a share group's partitions through the group's coordinator.
//!
//! Upholds invariant I16: a save takes a new snapshot, and succeeds only if that snapshot is committed while this node
//! owns the partition. All partitions of a request go into one batch of `__consumer_offsets`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::{Reply, Request, ShareOperation, ShareRequest, ShareResult};
use chronik_protocol::Str;
use chronik_types::{
    AnyError, CONSUMER_OFFSETS, ChronikVersion, ErrorCode, Offset, PartitionId, Timestamp, TopicId,
};
use futures_util::{StreamExt, stream};

use super::config::OffsetReset;
use super::partition::OWN_BYTES;
use super::{ShareConfig, ShareGroup, SharePartition, Shares, wire};
use crate::peer::{Channel, PeerApiKey};
use crate::remote::search_deadline;
use crate::replica::partition::{Partition, TimeQuery};

/// How long a save is retried. It is long enough to outlast the election of a new coordinator.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// If a partition's evicted records cannot be read, a load waits only this long for the partition's first offset.
const FAILING_START_MAX: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(50);
/// The snapshots of one request are split into batches of about this size.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum number of partitions in one load request. The number is limited because the coordinator writes the
/// complete state of all these partitions in one batch.
const LOADS_MAX: usize = 256;

pub(super) type Operations = Vec<(TopicId, PartitionId, ShareOperation)>;

impl Shares {
    /// Loads a group's state for partitions that this node leads. Loading makes this node the owner of that state.
    /// Returns the partitions that the group may not read. If any other partition is still not loaded after the call,
    /// the caller may retry it later.
    pub(crate) async fn load(
        &self,
        group: &ShareGroup,
        config: &ShareConfig,
        logs: &[Arc<Partition>],
    ) -> Vec<(Arc<Partition>, ErrorCode)> {
        let Ok(_guard) = group.loading.try_lock() else {
            return Vec::new();
        };
        let mut refused = Vec::new();
        let mut starts = Vec::new();
        for log in logs
            .iter()
            .filter(|log| group.partition(log.key()).is_none())
        {
            let Some(memory) = self.node.budgets.connections.try_reserve_spare(OWN_BYTES) else {
                self.warn_of_memory(&group.id, "the memory for sessions is used up");
                break;
            };
            starts.push(async move {
                let leader_epoch = log.led_since()?;
                let start = Box::pin(self.first_offset(log, config));
                // Use a short timeout for the lookup if the partition's reads are known to fail. The failing partition
                // then does not delay the group's other partitions on every load.
                let start = if self.remote.has_read_problem(log) {
                    tokio::time::timeout(FAILING_START_MAX, start).await.ok()?
                } else {
                    start.await
                };
                Some((Arc::clone(log), leader_epoch, start?, memory))
            });
        }
        // The lookups run concurrently, because each may wait for the store.
        let loads: Vec<_> = stream::iter(starts).buffered(LOADS_MAX).collect().await;
        let mut loads: Vec<_> = loads.into_iter().flatten().collect();
        let mut length = LOADS_MAX;
        while !loads.is_empty() {
            length = length.min(loads.len());
            let operations = loads[..length].iter().map(|(log, leader_epoch, start, _)| {
                let (topic, partition) = log.key();
                let leader_epoch = *leader_epoch;
                let start = *start;
                (
                    topic,
                    partition,
                    ShareOperation::Load {
                        leader_epoch,
                        start,
                    },
                )
            });
            let results = match self.call_coordinator(&group.id, operations.collect()).await {
                Ok(results) => results,
                Err(ErrorCode::GroupIdNotFound) => {
                    vec![Err(ErrorCode::UnknownTopicOrPartition); length]
                }
                // The states do not fit into one batch, so retry with half as many partitions.
                Err(ErrorCode::UnknownServerError) if length > 1 => {
                    length /= 2;
                    continue;
                }
                Err(_) => break,
            };
            for ((log, led_since, _, memory), result) in loads.drain(..length).zip(results) {
                match result {
                    Ok(Some(snapshot)) => {
                        let key = log.key();
                        let now = self.node.env.clock.now();
                        let loaded = SharePartition::new(
                            group.id.clone(),
                            (log, led_since),
                            &snapshot,
                            config.delivery,
                            memory,
                            now,
                        );
                        group.partitions.lock().insert(key, Arc::new(loaded));
                    }
                    Err(ErrorCode::FencedLeaderEpoch) => {
                        refused.push((log, ErrorCode::NotLeaderOrFollower))
                    }
                    Err(code @ ErrorCode::UnknownTopicOrPartition) => refused.push((log, code)),
                    Ok(None) | Err(_) => self.warn_of_memory(
                        &group.id,
                        "the coordinator's memory for groups is used up",
                    ),
                }
            }
        }
        refused
    }

    fn warn_of_memory(&self, group: &str, reason: &str) {
        if self
            .warnings
            .should_log(group.to_owned(), reason.to_owned())
        {
            tracing::warn!(
                event = "share_state_not_loaded",
                ?group,
                reason,
                "a share group gets no records of a partition; raise chronik.memory.budget.bytes"
            );
        }
    }

    /// Returns the start offset for a group that has no state for this partition. Returns `None` if the leader does not
    /// know that offset yet.
    async fn first_offset(&self, log: &Arc<Partition>, config: &ShareConfig) -> Option<Offset> {
        let positions = log.positions(None).ok()?;
        let end = positions
            .has_caught_up
            .then(|| positions.end(config.isolation));
        let deadline = search_deadline(self.node.env.clock.now());
        match config.reset {
            OffsetReset::Earliest => self.remote.await_start(log, positions, deadline).await.ok(),
            OffsetReset::Latest => end,
            OffsetReset::Ago(duration) => {
                let duration = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
                let time = self
                    .node
                    .env
                    .clock
                    .wall()
                    .as_millis()
                    .saturating_sub(duration)
                    .max(0);
                let query = TimeQuery::AtOrAfter(Timestamp::from_millis(time));
                match Box::pin(self.remote.search(log, query, end?, deadline)).await {
                    Ok(found) => found.map(|(offset, ..)| offset).or(end),
                    Err(_) if log.store().is_some() => None,
                    // If the search by time fails, start at the log start offset, so that one damaged segment does not
                    // keep the group from reading the others.
                    Err(_) => log
                        .positions(None)
                        .ok()
                        .and_then(|positions| positions.start),
                }
            }
        }
    }

    /// Stores a snapshot of each partition, and returns each partition's result for the client.
    pub(crate) async fn save(
        &self,
        group: &Str,
        partitions: &[Arc<SharePartition>],
    ) -> Vec<Result<(), ErrorCode>> {
        let clock = &self.node.env.clock;
        let deadline = clock.now() + SAVE_TIMEOUT;
        let mut saved = Vec::with_capacity(partitions.len());
        while saved.len() < partitions.len() {
            let mut operations = Vec::new();
            let mut changes = Vec::new();
            let mut bytes = 0;
            for partition in &partitions[saved.len()..] {
                let (topic, index) = partition.key();
                let (snapshot, snapshot_changes) = partition.snapshot(clock.now());
                let pages: usize = snapshot
                    .failed
                    .iter()
                    .map(|page| 64 + group.len() + page.bytes().len())
                    .sum();
                bytes += 256 + 2 * group.len() + 24 * snapshot.ranges.len() + pages;
                operations.push((topic, index, ShareOperation::Write(snapshot)));
                changes.push(snapshot_changes);
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
            let results = match self.call_coordinator(group, operations).await {
                Ok(results) => results,
                Err(code @ ErrorCode::GroupIdNotFound) => vec![Err(code); changes.len()],
                Err(_) if clock.now() < deadline => {
                    clock.sleep_until(clock.now() + RETRY).await;
                    continue;
                }
                Err(_) => break,
            };
            for (changes, result) in changes.into_iter().zip(results) {
                let partition = &partitions[saved.len()];
                match result {
                    Ok(_) => partition.saved(changes),
                    // The changes stay unsaved, so the partition delivers nothing until there is room for them.
                    Err(ErrorCode::GroupMaxSizeReached) => {
                        self.warn_of_memory(
                            group,
                            "the coordinator has no memory for more failed jobs",
                        );
                        clock.sleep_until(clock.now() + RETRY).await;
                    }
                    Err(_) => partition.close(),
                }
                saved.push(result.map(drop).map_err(|code| match code {
                    ErrorCode::GroupMaxSizeReached => code,
                    _ => ErrorCode::NotLeaderOrFollower,
                }));
            }
        }
        saved.resize(partitions.len(), Err(ErrorCode::CoordinatorNotAvailable));
        saved
    }

    pub(crate) async fn save_one(
        &self,
        group: &Str,
        partition: &Arc<SharePartition>,
    ) -> Result<(), ErrorCode> {
        self.save(group, std::slice::from_ref(partition))
            .await
            .remove(0)
    }

    /// Sends the operations to the group's coordinator once, without a retry. The result has an entry for each
    /// operation.
    async fn call_coordinator(
        &self,
        group: &Str,
        operations: Operations,
    ) -> Result<Vec<ShareResult>, ErrorCode> {
        let image = self.node.image();
        let shard = self.node.groups.partition_for(&image, group)?;
        let shard = image
            .topic(CONSUMER_OFFSETS)
            .and_then(|topic| topic.partition(shard));
        let node = shard
            .and_then(|partition| partition.leader)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if node == self.node.config.node_id {
            return self.call_local_coordinator(group.clone(), operations).await;
        }
        let has_level = image.has_level(ChronikVersion::SafeDefaults);
        let route = (Channel::Share, PeerApiKey::ShareState);
        let response = self
            .node
            .call_peer(
                node,
                route,
                wire::encode_operations(group, &operations, has_level),
            )
            .await;
        match response
            .ok()
            .and_then(|bytes| wire::decode_results(&bytes).ok())
        {
            Some(Ok(results)) if results.len() == operations.len() => Ok(results),
            Some(Err(code)) => Err(code),
            Some(Ok(_)) | None => Err(ErrorCode::CoordinatorNotAvailable),
        }
    }

    async fn call_local_coordinator(
        &self,
        group: Str,
        operations: Operations,
    ) -> Result<Vec<ShareResult>, ErrorCode> {
        let request = Request::Share(group.clone(), ShareRequest::Operate(operations));
        match self
            .node
            .groups
            .submit(&self.node.image(), &group, request, None)
            .await?
        {
            Reply::ShareResults(results) => results.map_err(|refusal| refusal.code),
            other => unreachable!("unexpected response to share operations: {other:?}"),
        }
    }

    /// Serves a request to load or save share state. The request comes from a partition leader on another node.
    pub(crate) async fn serve_state(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let (group, operations) = wire::decode_operations(body)?;
        Ok(wire::encode_results(
            &self.call_local_coordinator(group, operations).await,
        ))
    }
}
