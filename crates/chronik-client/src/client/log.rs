//! Calls about a partition's log, which only the partition's leader serves.
//!
//! If the leader has moved, it is looked up again and the call is repeated. All of these calls are safe to repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::DeleteRecordsResponse;
use chronik_protocol::generated::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use chronik_protocol::generated::describe_log_dirs_request::DescribableLogDirTopic;
use chronik_protocol::generated::describe_log_dirs_response::DescribeLogDirsPartition;
use chronik_protocol::generated::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_protocol::generated::{
    DeleteRecordsRequest, DescribeLogDirsRequest, ListOffsetsRequest, ListOffsetsResponse,
};
use chronik_types::{
    ErrorCode, IsolationLevel, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp,
};
use tokio::task::JoinSet;

use super::admin::first;
use super::{Client, IfMissing, find_leader};
use crate::ClientError;
use crate::backoff::Retry;
use crate::lag::{LogBounds, NamedPartition};

/// A position to look up in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last record that consumers may see.
    Latest,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first record at or after this time.
    At(Timestamp),
}

impl OffsetSpec {
    /// The value of the `timestamp` field in a ListOffsets request.
    pub fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            // Times before 1970 are clamped to 0, because no record is that old and negative values have special
            // meanings.
            Self::At(time) => time.as_millis().max(0),
        }
    }
}

/// The result of looking up a position in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// The record's timestamp, if the look-up was by time.
    pub timestamp: Option<Timestamp>,
    /// The record's leader epoch, if it is known.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// The storage details that a partition's leader reports for its log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionStorage {
    /// The log's size on the leader's disk, in bytes.
    pub size: u64,
    /// The compaction state; `None` if the topic is not compacted.
    pub compaction: Option<CompactionState>,
    /// The segment that retention deletes next; `None` if retention deletes nothing.
    pub next_deletion: Option<NextDeletion>,
    /// The bytes in tiered storage, including those that are also still on disk; `None` if the topic is not tiered.
    pub remote_size: Option<u64>,
    /// The first offset on the leader's disk; `None` if the topic is not tiered.
    pub local_start: Option<Offset>,
}

/// The compaction state of a partition's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompactionState {
    /// The offset below which the log has been compacted.
    pub upto: Offset,
    /// The bytes of closed segments below `upto`.
    pub clean_bytes: u64,
    /// The bytes of closed segments above `upto`.
    pub dirty_bytes: u64,
    /// When the last compaction ended, if one has ended since the node started.
    pub last: Option<Timestamp>,
    /// The reason why compaction has stopped, if the log was found to be damaged.
    pub uncleanable: Option<String>,
    /// The progress of the running compaction, if there is one.
    pub running: Option<CompactionProgress>,
}

/// The progress of a compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionProgress {
    /// The bytes read so far.
    pub read_bytes: u64,
    /// The estimated total number of bytes to read.
    pub total_bytes: u64,
}

/// The segment that retention deletes next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NextDeletion {
    /// The log start offset after the deletion.
    pub upto: Offset,
    /// The segment's size in bytes.
    pub bytes: u64,
    /// When the segment expires; `None` without time-based retention.
    pub due: Option<Timestamp>,
    /// How many more bytes the log can grow before the segment is deleted; `None` without size-based retention.
    pub after_bytes: Option<u64>,
}

impl Client {
    /// Looks up positions in some partitions of a topic. A partition maps to `None` if no record matches.
    pub fn list_offsets<'a>(
        &'a self,
        topic: &'a str,
        partitions: &'a [(PartitionId, OffsetSpec)],
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Option<ListedOffset>>, ClientError>> {
        Box::pin(async move {
            self.list_offsets_with(topic, partitions, IsolationLevel::ReadUncommitted)
                .await
        })
    }

    /// Like [`Self::list_offsets`], but with an isolation level. With `read_committed`, a partition ends at its last
    /// stable offset.
    pub fn list_offsets_with<'a>(
        &'a self,
        topic: &'a str,
        partitions: &'a [(PartitionId, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> BoxFuture<'a, Result<BTreeMap<PartitionId, Option<ListedOffset>>, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            let mut found = BTreeMap::new();
            loop {
                let missing = partitions.iter().filter(|(id, _)| !found.contains_key(id));
                let missing: Vec<_> = missing.copied().collect();
                match self.list_once(topic, &missing, isolation, &mut found).await {
                    Ok(()) => return Ok(found),
                    Err(error) => {
                        self.mark_metadata_stale(topic);
                        retry.again(error).await?;
                    }
                }
            }
        })
    }

    async fn list_once(
        &self,
        topic: &str,
        partitions: &[(PartitionId, OffsetSpec)],
        isolation: IsolationLevel,
        found: &mut BTreeMap<PartitionId, Option<ListedOffset>>,
    ) -> Result<(), ClientError> {
        let mut by_leader: BTreeMap<String, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (partition, spec) in partitions {
            let leader = self.leader(topic, *partition).await?;
            let requested = by_leader.entry(leader.addr).or_default();
            requested.push(ListOffsetsPartition {
                partition_index: partition.get(),
                current_leader_epoch: leader.epoch.map_or(-1, LeaderEpoch::get),
                timestamp: spec.timestamp(),
            });
        }
        for (addr, partitions) in by_leader {
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: isolation as i8,
                topics: vec![ListOffsetsTopic {
                    name: topic.into(),
                    partitions,
                }],
                timeout_ms: self.server_timeout_ms(),
            };
            let response = self.connection(&addr).await?.ask(&request).await?;
            let result = first(ApiKey::ListOffsets, topic, response.topics)?;
            for answer in result.partitions {
                let subject = format!("{topic}-{}", answer.partition_index);
                ClientError::check(ApiKey::ListOffsets, &subject, answer.error_code, None)?;
                let listed = (answer.offset >= 0).then(|| ListedOffset {
                    offset: Offset::new(answer.offset),
                    timestamp: (answer.timestamp >= 0)
                        .then(|| Timestamp::from_millis(answer.timestamp)),
                    leader_epoch: (answer.leader_epoch >= 0)
                        .then(|| LeaderEpoch::new(answer.leader_epoch)),
                });
                found.insert(PartitionId::new(answer.partition_index), listed);
            }
        }
        match partitions.iter().find(|(id, _)| !found.contains_key(id)) {
            None => Ok(()),
            Some((partition, _)) => Err(ClientError::Incomplete {
                api: ApiKey::ListOffsets,
                subject: format!("{topic}-{partition}"),
            }),
        }
    }

    /// Returns the start and end offsets that the partitions' leaders report within `wait_limit`. All leaders are
    /// queried concurrently, so a leader that is down does not affect the others. Partitions that do not exist are left
    /// out.
    pub fn log_bounds(
        &self,
        partitions: BTreeSet<NamedPartition>,
        wait_limit: Duration,
    ) -> BoxFuture<'_, BTreeMap<NamedPartition, LogBounds>> {
        Box::pin(async move {
            let mut bounds = BTreeMap::new();
            let mut absent = BTreeSet::new();
            let mut absent_too = BTreeSet::new();
            let (starts, ends) = tokio::join!(
                biased;
                self.positions(partitions.clone(), OffsetSpec::Earliest, wait_limit, &mut absent_too),
                self.positions(partitions.clone(), OffsetSpec::Latest, wait_limit, &mut absent),
            );
            for partition_key in partitions.difference(&absent) {
                let start = starts.get(partition_key).copied();
                let end = ends.get(partition_key).copied();
                bounds.insert(partition_key.clone(), LogBounds { start, end });
            }
            bounds
        })
    }

    /// Looks up one position in each partition that has a leader. Partitions that do not exist are added to `absent`.
    async fn positions(
        &self,
        mut missing: BTreeSet<NamedPartition>,
        spec: OffsetSpec,
        wait_limit: Duration,
        absent: &mut BTreeSet<NamedPartition>,
    ) -> BTreeMap<NamedPartition, Offset> {
        let mut found = BTreeMap::new();
        let mut retry = Retry::new(self.clock(), self.backoff(), wait_limit);
        let requested = async {
            while !missing.is_empty()
                && let Err(error) = self
                    .positions_once(&mut missing, spec, &mut found, absent)
                    .await
                && retry.again(error).await.is_ok()
            {}
        };
        // Ignore a timeout and return the positions found so far, even if some leaders have not responded.
        let _ = tokio::time::timeout(wait_limit, requested).await;
        found
    }

    /// Makes one attempt to look up the partitions in `missing`. A partition is removed from `missing` if its position
    /// was found or if it has no leader.
    async fn positions_once(
        &self,
        missing: &mut BTreeSet<NamedPartition>,
        spec: OffsetSpec,
        found: &mut BTreeMap<NamedPartition, Offset>,
        absent: &mut BTreeSet<NamedPartition>,
    ) -> Result<(), ClientError> {
        let ends = missing.first().zip(missing.last());
        let only = ends
            .filter(|(first, last)| first.0 == last.0)
            .map(|(first, _)| [first.0.as_str()]);
        let (cluster, _) = self
            .fetch_metadata(only.as_ref().map(|only| &only[..]), IfMissing::Fail)
            .await?;
        let mut by_leader: BTreeMap<String, BTreeMap<String, Vec<PartitionId>>> = BTreeMap::new();
        missing.retain(|(topic, partition)| {
            let leader = match find_leader(&cluster, topic, *partition) {
                Ok(leader) => leader,
                Err(ClientError::NoLeader { .. }) => return false,
                Err(_) => {
                    absent.insert((topic.clone(), *partition));
                    return false;
                }
            };
            let led = by_leader.entry(leader.addr).or_default();
            led.entry(topic.clone()).or_default().push(*partition);
            true
        });
        let mut requests = JoinSet::new();
        for (addr, partitions) in by_leader {
            let client = self.clone();
            requests.spawn(async move { client.positions_at(&addr, &partitions, spec).await });
        }
        while let Some(response) = requests.join_next().await {
            let Ok(response) = response.expect("request tasks are never aborted") else {
                continue;
            };
            for topic in response.topics {
                for listed in topic.partitions {
                    let id = PartitionId::new(listed.partition_index);
                    let partition_key = (topic.name.to_string(), id);
                    let is_found =
                        listed.error_code == ErrorCode::None.code() && listed.offset >= 0;
                    if is_found && missing.remove(&partition_key) {
                        found.insert(partition_key, Offset::new(listed.offset));
                    }
                }
            }
        }
        let Some((topic, partition)) = missing.first() else {
            return Ok(());
        };
        self.mark_metadata_stale(topic);
        Err(ClientError::NoLeader {
            topic: topic.clone(),
            partition: *partition,
        })
    }

    /// Sends one ListOffsets request for these partitions to the node at `addr`.
    pub(super) async fn positions_at(
        &self,
        addr: &str,
        partitions: &BTreeMap<String, Vec<PartitionId>>,
        spec: OffsetSpec,
    ) -> Result<ListOffsetsResponse, ClientError> {
        let wanted = |id: &PartitionId| ListOffsetsPartition {
            partition_index: id.get(),
            current_leader_epoch: -1,
            timestamp: spec.timestamp(),
        };
        let topics = partitions.iter().map(|(topic, ids)| ListOffsetsTopic {
            name: topic.into(),
            partitions: ids.iter().map(wanted).collect(),
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            timeout_ms: self.server_timeout_ms(),
            ..ListOffsetsRequest::default()
        };
        self.connection(addr).await?.ask(&request).await
    }

    /// Deletes a partition's records before `offset`, or all of its records if `offset` is `None`. Returns the new log
    /// start offset.
    pub fn delete_records<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionId,
        offset: Option<Offset>,
    ) -> BoxFuture<'a, Result<Offset, ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            loop {
                match self.delete_records_once(topic, partition, offset).await {
                    Ok(low_watermark) => return Ok(low_watermark),
                    Err(error) => {
                        self.mark_metadata_stale(topic);
                        retry.again(error).await?;
                    }
                }
            }
        })
    }

    /// Deletes the records before the given offset in each partition. Each leader gets one request, and the requests
    /// run concurrently. Returns the new log start offset of each partition where the deletion succeeded.
    pub fn try_delete_records<'a>(
        &'a self,
        topic: &'a str,
        offsets: &'a [(PartitionId, Offset)],
    ) -> BoxFuture<'a, BTreeMap<PartitionId, Offset>> {
        Box::pin(async move {
            let cluster = self.cluster();
            let mut by_leader = BTreeMap::<String, Vec<_>>::new();
            for (id, offset) in offsets {
                if let Ok(leader) = cluster.leader(topic, *id) {
                    let offsets = by_leader.entry(leader.addr).or_default();
                    offsets.push((*id, Some(*offset)));
                }
            }
            let mut responses = tokio::task::JoinSet::new();
            for (addr, offsets) in by_leader {
                let client = self.clone();
                let topic = topic.to_owned();
                responses.spawn(async move {
                    client.send_delete_records(&addr, &topic, &offsets).await
                });
            }
            let responses = responses.join_all().await.into_iter().flatten();
            let results = responses
                .flat_map(|response| response.topics)
                .flat_map(|topic_result| topic_result.partitions);
            let starts = results
                .filter(|result| result.error_code == 0)
                .map(|result| {
                    (
                        PartitionId::new(result.partition_index),
                        Offset::new(result.low_watermark),
                    )
                });
            chronik_types::CollectBTree::collect_btree(starts)
        })
    }

    /// Sends one DeleteRecords request. An offset of `None` stands for the high watermark.
    async fn send_delete_records(
        &self,
        addr: &str,
        topic: &str,
        offsets: &[(PartitionId, Option<Offset>)],
    ) -> Result<DeleteRecordsResponse, ClientError> {
        let partitions = offsets.iter().map(|(id, offset)| DeleteRecordsPartition {
            partition_index: id.get(),
            offset: offset.map_or(-1, Offset::get),
        });
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.into(),
                partitions: partitions.collect(),
            }],
            timeout_ms: self.server_timeout_ms(),
        };
        self.connection(addr).await?.ask(&request).await
    }

    async fn delete_records_once(
        &self,
        topic: &str,
        partition: PartitionId,
        offset: Option<Offset>,
    ) -> Result<Offset, ClientError> {
        let leader = self.leader(topic, partition).await?;
        let response =
            (self.send_delete_records(&leader.addr, topic, &[(partition, offset)])).await?;
        let subject = format!("{topic}-{partition}");
        let result = first(ApiKey::DeleteRecords, &subject, response.topics)?;
        let result = first(ApiKey::DeleteRecords, &subject, result.partitions)?;
        ClientError::check(ApiKey::DeleteRecords, &subject, result.error_code, None)?;
        Ok(Offset::new(result.low_watermark))
    }

    /// Asks the partition leaders of a topic for their storage details, without retrying. Nodes that fail to report are
    /// left out. Apache Kafka reports only sizes.
    pub fn partition_storage<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, BTreeMap<PartitionId, PartitionStorage>> {
        Box::pin(async move {
            let cluster = self.cluster();
            let Some(known) = cluster.topics.get(topic) else {
                return BTreeMap::new();
            };
            let mut led: BTreeMap<NodeId, Vec<i32>> = BTreeMap::new();
            for (id, partition) in &known.partitions {
                if let Some(leader) = partition.leader {
                    led.entry(leader).or_default().push(id.get());
                }
            }
            let mut storage = BTreeMap::new();
            for (node, partitions) in led {
                match self.storage_on(node, topic, partitions).await {
                    Ok(found) => storage.extend(found),
                    Err(error) => tracing::debug!(%node, %error, "no sizes"),
                }
            }
            storage
        })
    }

    async fn storage_on(
        &self,
        node: NodeId,
        topic: &str,
        partitions: Vec<i32>,
    ) -> Result<Vec<(PartitionId, PartitionStorage)>, ClientError> {
        let request = DescribeLogDirsRequest {
            topics: Some(vec![DescribableLogDirTopic {
                topic: topic.into(),
                partitions,
            }]),
            include_upkeep: true,
        };
        let addr = self.addr_of(node).unwrap_or_default();
        let response = self.connection(&addr).await?.ask(&request).await?;
        ClientError::check(ApiKey::DescribeLogDirs, topic, response.error_code, None)?;
        let dirs = response.results.into_iter();
        let topics = dirs.flat_map(|dir| dir.topics).filter(|t| t.name == topic);
        let partitions = topics.flat_map(|topic| topic.partitions);
        Ok(partitions
            .filter(|partition| !partition.is_future_key)
            .map(|partition| {
                let id = PartitionId::new(partition.partition_index);
                (id, PartitionStorage::of(partition))
            })
            .collect())
    }
}

impl PartitionStorage {
    fn of(partition: DescribeLogDirsPartition) -> Self {
        let known = |number: i64| u64::try_from(number).ok();
        let bytes = |number: i64| known(number).unwrap_or(0);
        let time = |ms: i64| known(ms).map(|_| Timestamp::from_millis(ms));
        let upkeep = partition.upkeep.unwrap_or_default();
        Self {
            size: bytes(partition.partition_size),
            remote_size: known(upkeep.remote_bytes),
            local_start: known(upkeep.local_start_offset)
                .map(|_| Offset::new(upkeep.local_start_offset)),
            compaction: known(upkeep.compacted_up_to).map(|_| CompactionState {
                upto: Offset::new(upkeep.compacted_up_to),
                clean_bytes: bytes(upkeep.clean_bytes),
                dirty_bytes: bytes(upkeep.dirty_bytes),
                last: time(upkeep.last_compaction_ms),
                uncleanable: upkeep.uncleanable.map(|why| why.to_string()),
                running: known(upkeep.compaction_total_bytes).map(|total| CompactionProgress {
                    read_bytes: bytes(upkeep.compaction_read_bytes),
                    total_bytes: total,
                }),
            }),
            next_deletion: known(upkeep.next_deletion_up_to).map(|_| NextDeletion {
                upto: Offset::new(upkeep.next_deletion_up_to),
                bytes: bytes(upkeep.next_deletion_bytes),
                due: time(upkeep.next_deletion_ms),
                after_bytes: known(upkeep.next_deletion_after_bytes),
            }),
        }
    }
}
