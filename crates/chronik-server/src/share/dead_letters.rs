//! Writes a share group's failed jobs to its dead-letter topic (KIP-1191).
//!
//! A job needs a letter until one is committed, so a letter may be written twice after a leader change. While the topic
//! is unavailable, missing or misconfigured, the letters wait, and hold up no other job. A letter that the topic itself
//! refuses is dropped, so that it does not hold up the later ones. Its job stays among the failed jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_config::name;
use chronik_controller::{CreatableTopic, CreateTopics};
use chronik_coordinator::DeadLetter;
use chronik_io::task;
use chronik_protocol::{
    BatchBuilder, BatchError, BatchHeader, BatchIter, Codec, Record, RecordHeader, RecordIter,
};
use chronik_replication::Acks;
use chronik_settings::topic::produce_rules;
use chronik_types::{AnyError, ErrorCode, IsolationLevel, NodeId, Offset, PartitionId};

use super::activity::Dropped;
use super::dead_letter_topic::{self, ENABLE};
use super::{PartitionKey, ShareConfig, ShareGroup, SharePartition, Shares, count, wire};
use crate::append::append_batch;
use crate::peer::{Channel, PeerApiKey};
use crate::replica::error_code::{Failure, of_partition};
use crate::replica::partition::{Partition, ReadRequest};
use crate::replica::validator::{Allowance, AppendRequest};

/// The maximum number of dead letters in one batch.
const LETTERS_MAX: usize = 1000;
/// The size limit of a batch of dead letters. `READ_BYTES` limits each read of the original records.
const BATCH_BYTES_MAX: usize = 8 << 20;
const READ_BYTES: usize = 256 << 10;
/// The original records are not copied from a batch that is larger than this after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why dead letters were not written.
enum Unwritten {
    /// Another attempt may succeed.
    Later(ErrorCode),
    /// The configuration does not allow dead letters. Here and in `Refused`, the string is a phrase to put after the
    /// topic's name, such as "does not exist".
    Misconfigured(String),
    /// The topic refused these dead letters, and a retry would not help.
    Refused(String),
}

struct Destination {
    key: PartitionKey,
    leader: NodeId,
    batch_bytes_max: usize,
}

impl Shares {
    /// Writes one batch of a partition's dead letters. Returns whether any letter was written or dropped.
    pub(crate) async fn write_dead_letters(
        &self,
        group: &ShareGroup,
        partition: &SharePartition,
    ) -> bool {
        let mut letters = partition.dead_letters(LETTERS_MAX);
        if letters.is_empty() || !partition.is_current() {
            return false;
        }
        let id = group.id.as_str();
        let config = group.config(&self.node);
        let written = loop {
            match self
                .try_dead_letters(id, &config, &partition.log, &letters)
                .await
            {
                // Only a letter that is refused alone is dropped.
                Err(Unwritten::Refused(_)) if letters.len() > 1 => letters.truncate(1),
                written => break written,
            }
        };
        let fault = match written {
            Ok(written) => {
                count(&self.counters.dead_letters_written, written);
                self.activities.lock().change(id, |activity| {
                    activity.letters_written += i64::try_from(written).unwrap_or(0);
                    activity.last_drop = None;
                });
                partition.finish_letters(self, &letters[..written]);
                return true;
            }
            Err(Unwritten::Later(code)) => return self.delay_letters(id, code.name()),
            // Without failed jobs, the records would wait in the window and stop their partition.
            Err(Unwritten::Misconfigured(fault)) if !config.delivery.keeps_failed_jobs => fault,
            Err(Unwritten::Misconfigured(fault)) => {
                return self.delay_letters(id, &format!("the topic {fault}"));
            }
            Err(Unwritten::Refused(fault)) => fault,
        };
        let topic = config.dead_letter_topic.as_deref().unwrap_or("the group");
        let reason = format!("{topic} {fault}");
        if self.warnings.should_log(id.to_owned(), reason.clone()) {
            tracing::error!(
                event = "dead_letters_dropped",
                group = ?id,
                partition = %partition.log.name(),
                offset = letters[0].offset,
                ?reason,
                "the dead-letter topic of a share group has refused letters"
            );
        }
        self.activities.lock().change(id, |activity| {
            activity.letters_dropped += i64::try_from(letters.len()).unwrap_or(0);
            activity.last_drop = Some(Dropped {
                topic: format!("{topic:.255}"),
                refusal: fault,
                at: self.node.env.clock.now(),
            });
        });
        count(&self.counters.dead_letters_dropped, letters.len());
        partition.finish_letters(self, &letters);
        true
    }

    fn delay_letters(&self, group: &str, error: &str) -> bool {
        if self.warnings.should_log(group.to_owned(), error.to_owned()) {
            tracing::warn!(
                event = "dead_letters_delayed",
                ?group,
                error,
                "cannot write to the dead-letter topic of a share group; retrying"
            );
        }
        false
    }

    /// Writes one batch from the start of `letters`, and returns how many dead letters it holds.
    async fn try_dead_letters(
        &self,
        group: &str,
        config: &ShareConfig,
        source: &Arc<Partition>,
        letters: &[DeadLetter],
    ) -> Result<usize, Unwritten> {
        let name = config.dead_letter_topic.as_deref();
        let name =
            name.ok_or_else(|| Unwritten::Misconfigured("has no dead-letter topic".to_owned()))?;
        let destination = self.destination(name, config, source.partition).await?;
        let (letters, mut originals) = if config.copies_records {
            self.read_originals(source, letters)
                .await
                .map_err(Unwritten::Later)?
        } else {
            (letters, BTreeMap::new())
        };
        let now = self.node.env.clock.wall().as_millis();
        let letters = letters.iter().map(|letter| {
            (
                originals.remove(&letter.offset),
                headers(group, source, letter),
            )
        });
        let (letters, bytes_max): (Vec<_>, _) = (letters.collect(), destination.batch_bytes_max);
        let built = task::blocking(move || build_batch(&letters, now, bytes_max)).await;
        let (batch, written) =
            built.map_err(|error| Unwritten::Refused(format!("cannot take them: {error}")))?;
        match self.send_dead_letters(&destination, batch).await {
            Ok(()) => Ok(written),
            Err(code) if code.is_retriable() => Err(Unwritten::Later(code)),
            Err(code) => Err(Unwritten::Refused(format!(
                "refuses them with {}",
                code.name()
            ))),
        }
    }

    /// Returns the partition that receives the dead letters of a source partition. Creates the topic if auto-creation
    /// is enabled.
    async fn destination(
        &self,
        name: &str,
        config: &ShareConfig,
        source: PartitionId,
    ) -> Result<Destination, Unwritten> {
        let check =
            |image| dead_letter_topic::check(&self.node, image, name, config.copies_records);
        let image = self.node.image();
        check(&image).map_err(|why| Unwritten::Misconfigured(why.to_string()))?;
        if image.topic(name).is_none() {
            self.create_dead_letter_topic(name).await?;
        }
        let image = self.node.image();
        check(&image).map_err(|why| Unwritten::Misconfigured(why.to_string()))?;
        let topic = image.topic(name);
        let topic = topic.ok_or(Unwritten::Later(ErrorCode::UnknownTopicOrPartition))?;
        let count = i32::try_from(topic.partition_count())
            .unwrap_or(i32::MAX)
            .max(1);
        let partition = PartitionId::new(source.get() % count);
        let leader = topic
            .partition(partition)
            .and_then(|partition| partition.leader);
        let rules = produce_rules(&image, &self.node.config, topic, partition);
        Ok(Destination {
            key: (topic.id, partition),
            leader: leader.ok_or(Unwritten::Later(ErrorCode::LeaderNotAvailable))?,
            batch_bytes_max: rules
                .max_message_bytes
                .min(rules.segment_bytes)
                .min(BATCH_BYTES_MAX),
        })
    }

    async fn create_dead_letter_topic(&self, name: &str) -> Result<(), Unwritten> {
        let topic = CreatableTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            configs: [
                (ENABLE, "true"),
                (name::MESSAGE_TIMESTAMP_TYPE, "CreateTime"),
            ]
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
            .into(),
            ..CreatableTopic::default()
        };
        let request = CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let error = match self.node.submit(request, 5_000).await {
            Ok(results) => results.into_iter().find_map(|(_, result)| result.err()),
            Err(error) => Some(error),
        };
        match error.map(|error| error.code) {
            None | Some(ErrorCode::TopicAlreadyExists) => Ok(()),
            Some(ErrorCode::InvalidTopicException) => {
                Err(Unwritten::Misconfigured("has an invalid name".to_owned()))
            }
            // Other errors are retried, because they occur, for example, while too few nodes are up.
            Some(code) => Err(Unwritten::Later(code)),
        }
    }

    /// Reads the original records for as many of `letters` as a single read covers, starting with the first. Returns
    /// the covered dead letters and a map of their original records by offset. The map omits records that are no longer
    /// in the log.
    async fn read_originals<'a>(
        &self,
        source: &Arc<Partition>,
        letters: &'a [DeadLetter],
    ) -> Result<(&'a [DeadLetter], BTreeMap<i64, Record>), ErrorCode> {
        let positions = source
            .positions(None)
            .map_err(|error| of_partition(&error))?;
        let start = positions.start.unwrap_or_default();
        let deleted = letters.partition_point(|letter| letter.offset < start.get());
        if deleted > 0 {
            return Ok((&letters[..deleted], BTreeMap::new()));
        }
        let from = Offset::new(letters[0].offset);
        let request = ReadRequest::copy(from, READ_BYTES, IsolationLevel::ReadUncommitted);
        let read = self.remote.read(source, request, positions).await?;
        let read = read.records.into_copy();
        if read.is_empty() && (!positions.has_caught_up || from < source.log_offsets().log_start) {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        let offsets: Vec<i64> = letters.iter().map(|letter| letter.offset).collect();
        let (end, originals) = task::blocking(move || find_records(&read, &offsets)).await;
        let covered = letters.partition_point(|letter| letter.offset < end).max(1);
        Ok((&letters[..covered], originals))
    }

    async fn send_dead_letters(&self, to: &Destination, batch: Bytes) -> Result<(), ErrorCode> {
        if to.leader == self.node.config.node_id {
            return self.append_dead_letters(to.key, batch).await;
        }
        let route = (Channel::Share, PeerApiKey::DeadLetters);
        let response = self
            .node
            .call_peer(to.leader, route, wire::encode_dead_letters(to.key, &batch))
            .await;
        let outcome = response
            .ok()
            .and_then(|bytes| wire::decode_outcome(&bytes).ok());
        outcome.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))
    }

    /// Serves the request of another node.
    pub(crate) async fn serve_dead_letters(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let (key, batch) = wire::decode_dead_letters(body)?;
        Ok(wire::encode_outcome(
            self.append_dead_letters(key, batch).await,
        ))
    }

    async fn append_dead_letters(
        &self,
        (topic, partition): PartitionKey,
        records: Bytes,
    ) -> Result<(), ErrorCode> {
        self.node.replicas.logs().wait_for_journal_space().await;
        let acks = Acks::All;
        let clock = &self.node.env.clock;
        let request = AppendRequest {
            topic,
            partition,
            acks,
            version: i16::MAX,
            has_transactional_id: false,
            is_from_client: false,
            records,
        };
        let mut allowance = Allowance::new(clock.now());
        let appended = Box::pin(append_batch(
            &self.node,
            &self.registry,
            &mut allowance,
            request,
            None,
            None,
        ))
        .await;
        let appended = appended.map_err(|rejected| Failure::from(&rejected).code)?;
        let Some(committed) = appended.committed else {
            return Ok(());
        };
        tokio::select! {
            biased;
            outcome = committed => outcome.ok().and_then(Result::ok).ok_or(ErrorCode::NotLeaderOrFollower),
            () = clock.sleep_until(clock.now() + TIMEOUT) => Err(ErrorCode::RequestTimedOut),
        }
    }
}

/// Builds a batch of as many letters as fit, and returns their number. A letter is the original record, if it is
/// copied, and the headers about its failure. One that is too large alone is compressed, or else loses the original
/// record.
fn build_batch(
    letters: &[(Option<Record>, Vec<RecordHeader>)],
    now: i64,
    bytes_max: usize,
) -> Result<(Bytes, usize), BatchError> {
    let build = |codec, letters: &[(Option<Record>, Vec<RecordHeader>)]| {
        let mut batch = BatchBuilder::new(codec);
        for (original, failure) in letters {
            let original = original.as_ref();
            let headers = [original.map_or(&[][..], |record| &record.headers), failure].concat();
            let key = original.and_then(|record| record.key.as_deref());
            batch.push(
                now,
                key,
                original.and_then(|record| record.value.as_deref()),
                &headers,
            )?;
        }
        batch.build()
    };
    let mut bytes = BatchHeader::SIZE;
    let fitting = letters.iter().take_while(|(original, failure)| {
        bytes += 32 + header_bytes(failure) + original.as_ref().map_or(0, content_bytes);
        bytes <= bytes_max
    });
    let fitting = fitting.count();
    if fitting > 0 {
        return Ok((build(Codec::None, &letters[..fitting])?, fitting));
    }
    let compressed = build(Codec::Zstd, &letters[..1])?;
    if compressed.len() <= bytes_max {
        return Ok((compressed, 1));
    }
    Ok((build(Codec::None, &[(None, letters[0].1.clone())])?, 1))
}

/// Returns the records at the sorted `offsets`, and the offset up to which `batches` were searched.
fn find_records(batches: &Bytes, offsets: &[i64]) -> (i64, BTreeMap<i64, Record>) {
    let mut found = BTreeMap::new();
    let mut position = 0;
    let mut end = 0;
    let mut kept = 0;
    for (_, header) in BatchIter::new(batches).map_while(Result::ok) {
        let batch = batches.slice(position..position + header.size());
        position += header.size();
        end = header.next_offset();
        let next = offsets.partition_point(|offset| *offset < header.base_offset);
        if offsets.get(next).is_none_or(|offset| *offset >= end) {
            continue;
        }
        let records = RecordIter::new(&batch, DECOMPRESSED_BYTES_MAX)
            .into_iter()
            .flatten();
        for record in records.map_while(Result::ok) {
            // Count the size of every record, even if it is not wanted. Keeping any one record keeps its whole
            // decompressed batch in memory.
            kept += 16 + content_bytes(&record);
            if offsets.binary_search(&record.offset).is_ok() {
                found.insert(record.offset, record);
            }
        }
        if kept >= READ_BYTES {
            break;
        }
    }
    (end, found)
}

/// An upper bound on the bytes that a record's key, value and headers take in a batch.
fn content_bytes(record: &Record) -> usize {
    let parts = record.key.iter().chain(&record.value);
    parts.map(Bytes::len).sum::<usize>() + header_bytes(&record.headers)
}

fn header_bytes(headers: &[RecordHeader]) -> usize {
    let size =
        |header: &RecordHeader| 10 + header.key.len() + header.value.as_ref().map_or(0, Bytes::len);
    headers.iter().map(size).sum()
}

fn headers(group: &str, source: &Arc<Partition>, letter: &DeadLetter) -> Vec<RecordHeader> {
    let message = if letter.is_rejected {
        "Offset rejected by client."
    } else {
        "Offset delivery count exceeded the threshold."
    };
    let headers = [
        ("__dlq.errors.topic", source.topic.to_string()),
        ("__dlq.errors.partition", source.partition.to_string()),
        ("__dlq.errors.offset", letter.offset.to_string()),
        ("__dlq.errors.group", group.to_owned()),
        ("__dlq.errors.delivery.count", letter.count.to_string()),
        ("__dlq.errors.message", message.to_owned()),
    ];
    let headers = headers.map(|(key, value)| RecordHeader {
        key: key.into(),
        value: Some(value.into()),
    });
    headers.to_vec()
}
