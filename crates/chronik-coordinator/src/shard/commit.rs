//! Handles OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete. A commit may have an empty group id, because
//! old clients send one.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_protocol::generated::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use chronik_protocol::generated::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use chronik_protocol::generated::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use chronik_protocol::generated::{OffsetCommitResponse, OffsetDeleteResponse};
use chronik_types::{
    ErrorCode, LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId, Uuid,
};
use chronik_variants::BrokenVariant;

use super::GroupShard;
use super::step::Step;
use crate::clock::Now;
use crate::decision::{After, AppendFailed, Ticket};
use crate::encoding;
use crate::group::group_weight;
use crate::group::offsets::{self, Committed, GroupOffsets};
use crate::group::pending_offsets::pending_weight;
use crate::group::reply::Reply;
use crate::group::request::{
    CommitPartition, CommitTopic, FetchTopic, OffsetCommit, OffsetDelete, OffsetFetch,
};

impl GroupShard {
    /// Handles an offset commit. If `producer` is set, the offsets are part of its transaction.
    pub(super) fn commit(
        &mut self,
        now: Now,
        commit: OffsetCommit,
        producer: Option<(ProducerId, ProducerEpoch)>,
        ticket: Ticket,
    ) -> Step {
        let mut checked = self.check_commit(now, &commit, producer.is_some());
        let expires_at = commit.retention.map(|kept| later(now.wall, kept));
        let topics = commit.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|part| {
                let result = checked
                    .and_then(|()| self.commit_one(now, &commit.group, topic, part, expires_at));
                if self.shared.unwritable {
                    // The batch is too large, so skip the remaining offsets. The earlier ones get their error in
                    // `finish_commit`.
                    checked = Err(ErrorCode::InvalidCommitOffsetSize);
                }
                OffsetCommitResponsePartition {
                    partition_index: part.partition.get(),
                    error_code: result.err().unwrap_or(ErrorCode::None).code(),
                }
            });
            OffsetCommitResponseTopic {
                partitions: partitions.collect(),
                name: topic.name.clone(),
                topic_id: topic.topic_id.map_or(Uuid::ZERO, TopicId::get),
            }
        });
        let response = OffsetCommitResponse {
            topics: topics.collect(),
            ..OffsetCommitResponse::default()
        };
        if self.shared.records.is_empty() && !self.shared.unwritable {
            let reply = Reply::OffsetCommit(response);
            self.shared.answer(ticket, reply, After::Now);
            return Step::Nothing;
        }
        Step::Commit {
            group: commit.group,
            ticket,
            response,
            producer,
        }
    }

    fn check_commit(
        &mut self,
        now: Now,
        commit: &OffsetCommit,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        self.renames.check(&commit.group)?;
        let settings = &self.shared.settings;
        let requested: usize = commit.topics.iter().map(|t| t.partitions.len()).sum();
        let pending = self.shared.pending_offsets.len();
        if self.offsets + pending + requested > settings.offsets_max {
            // Near the limit, count only the partitions that have no offset yet, so that existing offsets can still be
            // updated.
            let group = self.groups.get(&commit.group);
            let new = |t: &CommitTopic| {
                let parts = t.partitions.iter();
                let known = |p| group.is_some_and(|group| group.offsets.has(&t.name, p));
                parts.filter(|p| !known(p.partition)).count()
            };
            let new: usize = commit.topics.iter().map(new).sum();
            let reserved = if new > 0 { pending } else { 0 };
            if self.offsets + reserved + new > settings.offsets_max {
                return Err(ErrorCode::InvalidCommitOffsetSize);
            }
        }
        if !self.shared.charge.fits(self.growth(commit)) {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        // Check pending offsets against the higher limit for existing state, so that a transaction that only replaces
        // offsets can still commit when the budget is full.
        if is_transactional && !self.shared.charge.fits_for_existing(pending_growth(commit)) {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        let can_add_group = self.groups.len() < settings.groups_max;
        match self.groups.get_mut(&commit.group) {
            Some(group) => group.check_commit(&mut self.shared, now, commit, is_transactional),
            None if commit.generation.is_none() && can_add_group => Ok(()),
            None if commit.generation.is_none() => Err(ErrorCode::InvalidCommitOffsetSize),
            None if commit.supports_member_epochs => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// The upper bound of the memory that this commit adds, in bytes.
    fn growth(&self, commit: &OffsetCommit) -> usize {
        let none = GroupOffsets::default();
        let group = self.groups.get(&commit.group);
        let offsets = group.map_or(&none, |group| &group.offsets);
        let topics = commit.topics.iter().map(|topic| {
            let parts = topic.partitions.iter();
            let each = parts.map(|p| offsets.growth(&topic.name, p.partition, p.metadata.len()));
            each.sum::<usize>()
        });
        group.map_or_else(|| group_weight(&commit.group), |_| 0) + topics.sum::<usize>()
    }

    /// Adds the record for one committed offset to the batch that will be appended.
    fn commit_one(
        &mut self,
        now: Now,
        group: &Str,
        topic: &CommitTopic,
        part: &CommitPartition,
        expires_at: Option<Timestamp>,
    ) -> Result<(), ErrorCode> {
        let max = self.shared.settings.offset_metadata_max;
        let metadata = &part.metadata;
        if metadata.len() > max && metadata.encode_utf16().count() > max {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        let committed = Committed {
            offset: part.offset,
            leader_epoch: part.leader_epoch,
            metadata: None,
            committed_at: now.wall,
            expires_at,
            topic_id: topic.topic_id,
        };
        let mut value = committed.to_value();
        value.metadata = metadata.clone();
        let key = offsets::key(group, &topic.name, part.partition);
        // Encoding can fail, because `offset.metadata.max.bytes` may exceed the longest string of the record format.
        let record = encoding::offset(&key, &value);
        let record = record.map_err(|_| ErrorCode::OffsetMetadataTooLarge)?;
        self.shared.record(Ok(record));
        Ok(())
    }

    /// Responds to a commit after its append has succeeded or failed.
    pub(super) fn finish_commit(
        &mut self,
        now: Now,
        group: &Str,
        ticket: Ticket,
        mut response: OffsetCommitResponse,
        appended: Result<(), AppendFailed>,
    ) {
        match appended {
            Ok(()) => {
                if let Some(group) = self.groups.get(group) {
                    self.shared.schedule_retention_check(&group.id, now);
                }
            }
            Err(failed) => {
                let parts = response.topics.iter_mut().flat_map(|t| &mut t.partitions);
                for part in parts.filter(|part| part.error_code == 0) {
                    part.error_code = failed.commit_error().code();
                }
            }
        }
        let reply = Reply::OffsetCommit(response);
        self.shared.answer(ticket, reply, After::Commit);
    }

    pub(super) fn fetch(&mut self, fetch: OffsetFetch, ticket: Ticket) -> Step {
        let bytes_max = self.shared.settings.response_bytes_max;
        let group = self.groups.get(&fetch.group);
        let checked = group.map_or(Ok(()), |group| group.check_fetch(&fetch));
        let checked = self.renames.check(&fetch.group).and(checked);
        let fetched = checked.and_then(|()| match (&fetch.topics, group.map(|g| &g.offsets)) {
            (None, None) => Ok(Vec::new()),
            (None, Some(offsets)) => fetch_all(offsets, bytes_max),
            (Some(topics), offsets) => fetch_topics(offsets, topics, bytes_max),
        });
        let (mut topics, error) = match fetched {
            Ok(topics) => (topics, ErrorCode::None),
            Err(error) => (Vec::new(), error),
        };
        let requires_stable =
            fetch.require_stable && !BrokenVariant::RequireStableIgnored.is_active();
        if requires_stable
            && error == ErrorCode::None
            && self.shared.pending_offsets.has_group(&fetch.group)
        {
            self.mark_unstable(&fetch.group, &mut topics);
            if fetch.topics.is_none() {
                self.add_unstable(&fetch.group, &mut topics);
            }
        }
        let reply = OffsetFetchResponseGroup {
            group_id: fetch.group,
            topics,
            error_code: error.code(),
        };
        let reply = Reply::OffsetFetch(reply);
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }

    pub(super) fn delete_offsets(
        &mut self,
        now: Now,
        delete: &OffsetDelete,
        ticket: Ticket,
    ) -> Step {
        let response = match self.offset_tombstones(now, delete) {
            Ok(topics) => OffsetDeleteResponse {
                topics,
                ..OffsetDeleteResponse::default()
            },
            Err(error) => OffsetDeleteResponse {
                error_code: error.code(),
                ..OffsetDeleteResponse::default()
            },
        };
        Step::DeleteOffsets { ticket, response }
    }

    fn offset_tombstones(
        &mut self,
        now: Now,
        delete: &OffsetDelete,
    ) -> Result<Vec<OffsetDeleteResponseTopic>, ErrorCode> {
        if delete.group.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let group = self.groups.get(&delete.group);
        let group = group.ok_or(ErrorCode::GroupIdNotFound)?;
        group.check_offset_delete()?;
        let mut keeping = group.keep_alive_record(now);
        let mut topics = Vec::new();
        for topic in &delete.topics {
            let error = if group.is_subscribed_to(&topic.name) {
                ErrorCode::GroupSubscribedToTopic
            } else {
                ErrorCode::None
            };
            let mut seen = BTreeSet::new();
            let requested = topic.partitions.iter().filter(|p| seen.insert(**p));
            for partition in requested {
                let pending = &self.shared.pending_offsets;
                let known = group.offsets.has(&topic.name, *partition)
                    || pending.has(&delete.group, &topic.name, *partition);
                if error == ErrorCode::None && known && !self.shared.unwritable {
                    if let Some(record) = keeping.take() {
                        self.shared.record(record);
                    }
                    let key = offsets::key(&delete.group, &topic.name, *partition);
                    self.shared.record(encoding::offset_tombstone(&key));
                }
            }
            let partitions = topic.partitions.iter();
            topics.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: partitions
                    .map(|partition| OffsetDeleteResponsePartition {
                        partition_index: partition.get(),
                        error_code: error.code(),
                    })
                    .collect(),
            });
        }
        Ok(topics)
    }

    pub(super) fn finish_delete_offsets(
        &mut self,
        ticket: Ticket,
        mut response: OffsetDeleteResponse,
        appended: Result<(), AppendFailed>,
    ) {
        if let Err(failed) = appended {
            response.topics.clear();
            response.error_code = failed.coordinator_error().code();
        }
        let reply = Reply::OffsetDelete(response);
        self.shared.answer(ticket, reply, After::Commit);
    }
}

/// The upper bound of the memory that a commit's offsets use while they are pending.
fn pending_growth(commit: &OffsetCommit) -> usize {
    let topics = commit.topics.iter().flat_map(|topic| {
        let parts = topic.partitions.iter();
        parts.map(|part| pending_weight(&commit.group, &topic.name, part.metadata.len()))
    });
    topics.sum()
}

/// Returns the requested offsets. A partition appears once for each time that the request names its topic.
fn fetch_topics(
    offsets: Option<&GroupOffsets>,
    topics: &[FetchTopic],
    bytes_max: usize,
) -> Result<Vec<OffsetFetchResponseTopics>, ErrorCode> {
    let mut left = bytes_max;
    let each = topics.iter().map(|topic| {
        take(&mut left, size_of::<OffsetFetchResponseTopics>())?;
        let mut seen = BTreeSet::new();
        let requested = topic.partitions.iter().filter(|p| seen.insert(**p));
        let partitions = requested.map(|partition| {
            let committed = offsets.and_then(|offsets| offsets.get(&topic.name, *partition));
            let committed = committed.filter(|c| !c.is_for_other_topic(topic.topic_id));
            fetched(*partition, committed.as_ref(), &mut left)
        });
        Ok(OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id.map_or(Uuid::ZERO, TopicId::get),
            partitions: partitions.collect::<Result<_, _>>()?,
        })
    });
    each.collect()
}

fn fetch_all(
    offsets: &GroupOffsets,
    bytes_max: usize,
) -> Result<Vec<OffsetFetchResponseTopics>, ErrorCode> {
    let mut left = bytes_max;
    let topics = offsets.topics().map(|topic| {
        take(
            &mut left,
            size_of::<OffsetFetchResponseTopics>() + topic.len(),
        )?;
        let partitions = offsets.of(topic);
        let partitions = partitions
            .map(|(partition, committed)| fetched(partition, Some(&committed), &mut left));
        Ok(OffsetFetchResponseTopics {
            name: topic.into(),
            partitions: partitions.collect::<Result<_, _>>()?,
            ..OffsetFetchResponseTopics::default()
        })
    });
    topics.collect()
}

/// Subtracts `bytes` from `left`, the remaining size limit of the response, and fails if the limit is exceeded. Kafka
/// has no error code for a response that is too large. UNKNOWN_SERVER_ERROR is used because clients do not retry it.
fn take(left: &mut usize, bytes: usize) -> Result<(), ErrorCode> {
    let after = left.checked_sub(bytes);
    *left = after.ok_or(ErrorCode::UnknownServerError)?;
    Ok(())
}

/// Converts an offset to its OffsetFetch form, with -1 if there is none.
fn fetched(
    partition: PartitionId,
    committed: Option<&Committed>,
    left: &mut usize,
) -> Result<OffsetFetchResponsePartitions, ErrorCode> {
    let epoch = committed.and_then(|c| c.leader_epoch);
    let metadata = committed.and_then(|c| c.metadata.as_deref());
    let metadata = metadata.unwrap_or_default();
    take(
        left,
        size_of::<OffsetFetchResponsePartitions>() + metadata.len(),
    )?;
    Ok(OffsetFetchResponsePartitions {
        partition_index: partition.get(),
        committed_offset: committed.map_or(-1, |c| c.offset.get()),
        committed_leader_epoch: epoch.map_or(-1, LeaderEpoch::get),
        metadata: Some(metadata.into()),
        ..OffsetFetchResponsePartitions::default()
    })
}

fn later(time: Timestamp, by: Duration) -> Timestamp {
    let by = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_millis(time.as_millis().saturating_add(by))
}
