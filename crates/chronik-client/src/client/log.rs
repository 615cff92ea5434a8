//! Calls about a partition's log, which only its leader answers.
//!
//! A leader that has moved is looked up again and the call repeated; all of them bear that.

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

/// A position in a partition, described.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// The first offset that is still there.
    Earliest,
    /// After the last record that consumers may see.
    Latest,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first record that is not older than this.
    At(Timestamp),
}

impl OffsetSpec {
    /// As ListOffsets names it.
    pub fn timestamp(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            // Before 1970 there is nothing, and the numbers below zero mean something else.
            Self::At(time) => time.as_millis().max(0),
        }
    }
}

/// A position in a partition, found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    /// Where it is.
    pub offset: Offset,
    /// The time of the record there, where one was looked for.
    pub timestamp: Option<Timestamp>,
    /// The leader epoch of the record there, where it is known.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// What a partition's leader tells of its log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionStorage {
    /// Bytes on its disk.
    pub size: u64,
    /// How compacted it is; `None` where the topic is not compacted.
    pub compaction: Option<CompactionState>,
    /// What retention takes next; `None` where nothing goes by itself.
    pub next_deletion: Option<NextDeletion>,
    /// Bytes in the store, including those that are on the disk too; `None` where the topic is not tiered.
    pub remote_size: Option<u64>,
    /// The first offset on its disk; `None` where the topic is not tiered.
    pub local_start: Option<Offset>,
}

/// How compacted a partition's log is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompactionState {
    /// Compaction has been below this offset.
    pub upto: Offset,
    /// Bytes of closed segments below it.
    pub clean_bytes: u64,
    /// Bytes of closed segments above it.
    pub dirty_bytes: u64,
    /// When compaction last ended, if it did since the node's start.
    pub last: Option<Timestamp>,
    /// Why the log is not compacted any more, if it was found damaged.
    pub uncleanable: Option<String>,
    /// How far the compaction under way is, if there is one.
    pub running: Option<CompactionProgress>,
}

/// How far a compaction is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionProgress {
    /// Bytes that it has read.
    pub read_bytes: u64,
    /// Bytes that it will have read at its end, as far as it knows.
    pub total_bytes: u64,
}

/// The segment that retention takes next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NextDeletion {
    /// Where the log begins then.
    pub upto: Offset,
    /// Bytes of the segment.
    pub bytes: u64,
    /// When it is too old; `None` if age does not matter.
    pub due: Option<Timestamp>,
    /// After how many further bytes the log is too large; `None` if size does not matter.
    pub after_bytes: Option<u64>,
}

impl Client {
    /// Finds positions in some partitions of a topic; `None` where no record is as asked.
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

    /// As [`Self::list_offsets`]. With `read_committed`, a partition ends at its last stable offset.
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
                        self.doubt(topic);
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
            let asked = by_leader.entry(leader.addr).or_default();
            asked.push(ListOffsetsPartition {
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

    /// The bounds of partitions, as far as their leaders report them within `patience`. All leaders are
    /// asked at the same time, so one that is down hides no other. Partitions that do not exist are absent.
    pub fn log_bounds(
        &self,
        partitions: BTreeSet<NamedPartition>,
        patience: Duration,
    ) -> BoxFuture<'_, BTreeMap<NamedPartition, LogBounds>> {
        Box::pin(async move {
            let (mut bounds, mut absent) = (BTreeMap::new(), BTreeSet::new());
            let mut absent_too = BTreeSet::new();
            let (starts, ends) = tokio::join!(
                biased;
                self.positions(partitions.clone(), OffsetSpec::Earliest, patience, &mut absent_too),
                self.positions(partitions.clone(), OffsetSpec::Latest, patience, &mut absent),
            );
            for partition_key in partitions.difference(&absent) {
                let (start, end) = (
                    starts.get(partition_key).copied(),
                    ends.get(partition_key).copied(),
                );
                bounds.insert(partition_key.clone(), LogBounds { start, end });
            }
            bounds
        })
    }

    /// One position in each partition that has a leader. `absent` gets those that do not exist.
    async fn positions(
        &self,
        mut missing: BTreeSet<NamedPartition>,
        spec: OffsetSpec,
        patience: Duration,
        absent: &mut BTreeSet<NamedPartition>,
    ) -> BTreeMap<NamedPartition, Offset> {
        let mut found = BTreeMap::new();
        let mut retry = Retry::new(self.clock(), self.backoff(), patience);
        let asked = async {
            while !missing.is_empty()
                && let Err(error) = self
                    .positions_once(&mut missing, spec, &mut found, absent)
                    .await
                && retry.again(error).await.is_ok()
            {}
        };
        // The responses so far count, also if another leader does not respond.
        let _ = tokio::time::timeout(patience, asked).await;
        found
    }

    /// Removes from `missing` the partitions that are found, and those that have no leader to ask.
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
            .ask_metadata(only.as_ref().map(|only| &only[..]), IfMissing::Fail)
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
        let mut asked = JoinSet::new();
        for (addr, partitions) in by_leader {
            let client = self.clone();
            asked.spawn(async move { client.positions_at(&addr, &partitions, spec).await });
        }
        while let Some(told) = asked.join_next().await {
            let Ok(told) = told.expect("nobody aborts a question") else {
                continue;
            };
            for topic in told.topics {
                for answer in topic.partitions {
                    let id = PartitionId::new(answer.partition_index);
                    let partition_key = (topic.name.to_string(), id);
                    let is_told = answer.error_code == ErrorCode::None.code() && answer.offset >= 0;
                    if is_told && missing.remove(&partition_key) {
                        found.insert(partition_key, Offset::new(answer.offset));
                    }
                }
            }
        }
        let Some((topic, partition)) = missing.first() else {
            return Ok(());
        };
        self.doubt(topic);
        Err(ClientError::NoLeader {
            topic: topic.clone(),
            partition: *partition,
        })
    }

    /// Asks the node at an address for one position in some partitions of each topic.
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

    /// Deletes the records of a partition before `offset`, or all there are; gives the offset
    /// of the first one left.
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
                        self.doubt(topic);
                        retry.again(error).await?;
                    }
                }
            }
        })
    }

    /// Deletes the records of partitions before these offsets, with one request to each leader at the same time.
    /// Returns the first offsets that are left of the partitions for which that succeeded.
    pub fn try_delete_records<'a>(
        &'a self,
        topic: &'a str,
        offsets: &'a [(PartitionId, Offset)],
    ) -> BoxFuture<'a, BTreeMap<PartitionId, Offset>> {
        Box::pin(async move {
            let (cluster, mut by_leader) = (self.cluster(), BTreeMap::<String, Vec<_>>::new());
            for (id, offset) in offsets {
                if let Ok(leader) = cluster.leader(topic, *id) {
                    let offsets = by_leader.entry(leader.addr).or_default();
                    offsets.push((*id, Some(*offset)));
                }
            }
            let mut responses = tokio::task::JoinSet::new();
            for (addr, offsets) in by_leader {
                let (client, topic) = (self.clone(), topic.to_owned());
                responses.spawn(async move { client.ask_to_delete(&addr, &topic, &offsets).await });
            }
            let responses = responses.join_all().await.into_iter().flatten();
            let results = responses
                .flat_map(|it| it.topics)
                .flat_map(|it| it.partitions);
            let starts = results.filter(|it| it.error_code == 0).map(|it| {
                (
                    PartitionId::new(it.partition_index),
                    Offset::new(it.low_watermark),
                )
            });
            chronik_types::CollectBTree::collect_btree(starts)
        })
    }

    /// One DeleteRecords request. `None` stands for the high watermark.
    async fn ask_to_delete(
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
        let response = (self.ask_to_delete(&leader.addr, topic, &[(partition, offset)])).await?;
        let subject = format!("{topic}-{partition}");
        let result = first(ApiKey::DeleteRecords, &subject, response.topics)?;
        let result = first(ApiKey::DeleteRecords, &subject, result.partitions)?;
        ClientError::check(ApiKey::DeleteRecords, &subject, result.error_code, None)?;
        Ok(Offset::new(result.low_watermark))
    }

    /// What the leaders of a topic's partitions tell of their logs, one attempt. Nodes that cannot
    /// say are left out, and a Kafka tells sizes only.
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
