//! A member's share session with one node. The member fetches records, and accepts, releases or rejects them.
//!
//! The member takes the partition leaders from that node's own metadata, so a deposed leader keeps its clients. Until
//! the scenario stops the clients, the member also abandons records and closes its connection at random.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{Connection, ConnectionOptions};
use chronik_io::Rng;
use chronik_protocol::generated::share_fetch_response::PartitionData;
use chronik_protocol::generated::{
    self as m, share_acknowledge_request as acknowledge, share_fetch_request as fetch,
};
use chronik_protocol::{BatchIter, RecordIter, Str};
use chronik_types::Uuid;
use tokio::time::sleep;

use super::member::Fetched;
use super::protocol::{Partitions, Protocol, describe_topic};
use super::wire::{Failed, refused};
use super::{GroupClients, now};
use crate::clients::{TOPIC, value_of};
use crate::machine_fault::{coin, millis};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const FINAL_EPOCH: i32 = -1;
/// The member always releases a record whose offset is a multiple of this number, so that the record reaches the
/// delivery count limit.
const POISON_INTERVAL: i64 = 29;
const BACKOFF: Duration = Duration::from_millis(100);
const METADATA_AGE_MAX: Duration = Duration::from_millis(300);
/// How long after its timeout a stalled request may still arrive.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The acknowledge type of each offset, by partition.
type Acknowledgements = BTreeMap<i32, BTreeMap<i64, i8>>;

pub(super) struct ShareSession {
    groups: GroupClients,
    member: Str,
    fetched: Fetched,
    rng: Rng,
    topic: Uuid,
    /// The share session epoch of the next request.
    epoch: i32,
    /// The partitions in the share session, as the node knows them.
    partitions: Partitions,
    pending: Acknowledgements,
}

impl ShareSession {
    pub(super) fn new(groups: GroupClients, member: Str, fetched: Fetched, seed: u64) -> Self {
        let topic = groups.observed().topic;
        Self {
            groups,
            member,
            fetched,
            rng: Rng::seeded(seed),
            topic,
            epoch: 0,
            partitions: Partitions::new(),
            pending: Acknowledgements::new(),
        }
    }

    /// Runs until the member ends.
    pub(super) async fn run(mut self, address: String) {
        let options = ConnectionOptions {
            connect_timeout: Duration::from_millis(500),
            request_timeout: Duration::from_secs(1),
            ..ConnectionOptions::default()
        };
        while self.fetched.lock().is_some() {
            if let Ok(connection) = Connection::connect_with(&address, options.clone()).await
                && let Err(failed) = Box::pin(self.consume(&connection)).await
            {
                let recorder = &self.groups.clients.recorder;
                recorder.note(format_args!("{} at {address}: {failed}", self.member));
            }
            (self.epoch, self.partitions, self.pending) = Default::default();
            sleep(BACKOFF).await;
        }
    }

    /// Returns true with a probability of one in `cases`, and never once the clients are stopping.
    fn misbehaves(&self, cases: u64) -> bool {
        !self.groups.clients.is_stopping() && self.rng.below(cases) == 0
    }

    async fn consume(&mut self, connection: &Connection) -> Result<(), Failed> {
        let mut led = Partitions::new();
        let mut refresh_at = now();
        loop {
            let Some(fetched) = self.fetched.lock().clone() else {
                break;
            };
            if now() >= refresh_at {
                (_, led) = describe_topic(connection).await?;
                refresh_at = now() + METADATA_AGE_MAX;
            }
            let wanted = &led & &fetched;
            let is_idle = wanted.is_empty() || self.groups.observed().is_paused;
            if !self.pending.is_empty() && (is_idle || coin(&self.rng)) {
                self.acknowledge(connection).await?;
            }
            if is_idle {
                sleep(BACKOFF).await;
                continue;
            }
            self.fetch(connection, wanted).await?;
            sleep(millis(&self.rng, 5, 60)).await;
            if self.misbehaves(60) {
                return Ok(());
            }
        }
        if self.epoch > 0 && !self.misbehaves(2) {
            self.epoch = FINAL_EPOCH;
            self.acknowledge(connection).await?;
        }
        Ok(())
    }

    async fn acknowledge(&mut self, connection: &Connection) -> Result<(), Failed> {
        let sent = self.take_pending();
        let partitions = sent.iter().map(|(partition, types)| {
            let batches = batches(types).into_iter();
            let batches = batches.map(|batch| acknowledge::AcknowledgementBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                acknowledge_types: batch.acknowledge_types,
                ..Default::default()
            });
            acknowledge::AcknowledgePartition {
                partition_index: *partition,
                acknowledgement_batches: batches.collect(),
            }
        });
        let request = m::ShareAcknowledgeRequest {
            group_id: Some(Protocol::Share.group().into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: false,
            topics: vec![acknowledge::AcknowledgeTopic {
                topic_id: self.topic,
                partitions: partitions.collect(),
            }],
        };
        let response = connection.call(&request, 2).await.map_err(Failed::Lost)?;
        refused(response.error_code)?;
        self.epoch += 1;
        for partition in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            self.confirm(&sent, partition.partition_index, partition.error_code);
        }
        Ok(())
    }

    async fn fetch(
        &mut self,
        connection: &Connection,
        mut wanted: Partitions,
    ) -> Result<(), Failed> {
        let sent = self.take_pending();
        let began = now();
        wanted.extend(sent.keys());
        let request = self.fetch_request(&wanted, &sent);
        self.partitions = wanted;
        let response = connection.call(&request, 2).await.map_err(Failed::Lost);
        let response = response
            .and_then(|fetch_response| refused(fetch_response.error_code).map(|()| fetch_response));
        let response = response.inspect_err(|_| {
            let deliveries = &mut self.groups.observed().deliveries;
            for partition in &self.partitions {
                deliveries.add_unknown_fetch(*partition, began..=now() + STALL_MAX);
            }
        })?;
        self.epoch += 1;
        let mut has_failed = false;
        for data in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            let partition = data.partition_index;
            self.confirm(&sent, partition, data.acknowledge_error_code);
            if let Err(failed) = refused(data.error_code) {
                self.note(partition, format_args!("cannot fetch: {failed}"));
                let deliveries = &mut self.groups.observed().deliveries;
                deliveries.add_unknown_fetch(partition, began..=now());
                has_failed = true;
            }
            self.process(data, began);
        }
        if has_failed {
            sleep(BACKOFF).await;
        }
        Ok(())
    }

    fn fetch_request(&self, wanted: &Partitions, sent: &Acknowledgements) -> m::ShareFetchRequest {
        let partitions = wanted.iter().map(|partition| fetch::FetchPartition {
            partition_index: *partition,
            acknowledgement_batches: sent.get(partition).map(batches).unwrap_or_default(),
        });
        let forgotten: Vec<i32> = self.partitions.difference(wanted).copied().collect();
        let forgotten = (!forgotten.is_empty()).then_some(fetch::ForgottenTopic {
            topic_id: self.topic,
            partitions: forgotten,
        });
        let max_records = 2 + i32::try_from(self.rng.below(10)).unwrap_or(0);
        m::ShareFetchRequest {
            group_id: Some(Protocol::Share.group().into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: 200,
            min_bytes: 1,
            max_bytes: 64 << 10,
            max_records,
            batch_size: max_records,
            share_acquire_mode: i8::from(coin(&self.rng)),
            is_renew_ack: false,
            topics: vec![fetch::FetchTopic {
                topic_id: self.topic,
                partitions: partitions.collect(),
            }],
            forgotten_topics_data: Vec::from_iter(forgotten),
        }
    }

    /// Records the deliveries of one partition, and chooses their acknowledgements.
    fn process(&mut self, data: &PartitionData, began: Duration) {
        let partition = data.partition_index;
        let recorder = &self.groups.clients.recorder;
        let intact = intact_records(&data.records);
        let is_dropped = self.misbehaves(20);
        for acquired in &data.acquired_records {
            let offsets = acquired.first_offset..=acquired.last_offset;
            let count = acquired.delivery_count;
            self.note(
                partition,
                format_args!("acquires {offsets:?}, delivery {count}"),
            );
            for offset in offsets {
                let deliveries = &mut self.groups.observed().deliveries;
                if let Err(violation) = deliveries.deliver((partition, offset), count, began) {
                    recorder.violation(violation);
                }
                if let Some(Some(key)) = intact.get(&offset) {
                    deliveries.note_key((partition, offset), key.clone(), now());
                }
                if !intact.contains_key(&offset) {
                    recorder.violation(format_args!(
                        "offset {offset} of {TOPIC}-{partition} is acquired without its record"
                    ));
                }
                let kind = match self.rng.below(12) {
                    _ if is_dropped || self.misbehaves(25) => continue,
                    _ if offset % POISON_INTERVAL == 0 => RELEASE,
                    0 => RELEASE,
                    1 => REJECT,
                    _ => ACCEPT,
                };
                self.pending
                    .entry(partition)
                    .or_default()
                    .insert(offset, kind);
            }
        }
    }

    /// Takes the acknowledgements for the next request. They count as sent from now on.
    fn take_pending(&mut self) -> Acknowledgements {
        let deliveries = &mut self.groups.observed().deliveries;
        for (partition, types) in &self.pending {
            for (offset, is_accepted) in finishing(types) {
                deliveries.request_finish((*partition, offset), is_accepted, now());
            }
        }
        std::mem::take(&mut self.pending)
    }

    fn confirm(&self, sent: &Acknowledgements, partition: i32, error: i16) {
        let Some(types) = sent.get(&partition) else {
            return;
        };
        if let Err(failed) = refused(error) {
            return self.note(
                partition,
                format_args!("cannot acknowledge {types:?}: {failed}"),
            );
        }
        self.note(partition, format_args!("has acknowledged {types:?}"));
        let deliveries = &mut self.groups.observed().deliveries;
        for (offset, is_accepted) in finishing(types) {
            deliveries.confirm_finish((partition, offset), is_accepted, now());
        }
    }

    fn note(&self, partition: i32, event: std::fmt::Arguments<'_>) {
        let recorder = &self.groups.clients.recorder;
        recorder.note(format_args!(
            "{} in {TOPIC}-{partition} {event}",
            self.member
        ));
    }
}

/// The offsets that are accepted or rejected, each with whether it is accepted.
fn finishing(types: &BTreeMap<i64, i8>) -> impl Iterator<Item = (i64, bool)> {
    let finishing = types.iter().filter(|(_, kind)| **kind != RELEASE);
    finishing.map(|(offset, kind)| (*offset, *kind == ACCEPT))
}

/// Builds one acknowledgement batch for each run of consecutive offsets.
fn batches(types: &BTreeMap<i64, i8>) -> Vec<fetch::AcknowledgementBatch> {
    let mut batches: Vec<fetch::AcknowledgementBatch> = Vec::new();
    for (&offset, &kind) in types {
        match batches
            .last_mut()
            .filter(|last_batch| last_batch.last_offset + 1 == offset)
        {
            Some(batch) => {
                batch.last_offset = offset;
                batch.acknowledge_types.push(kind);
            }
            None => batches.push(fetch::AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind],
                ..Default::default()
            }),
        }
    }
    batches
}

/// The keys of the records whose values are undamaged, by offset.
fn intact_records(bytes: &Bytes) -> BTreeMap<i64, Option<Bytes>> {
    let mut offsets = BTreeMap::new();
    for (at, header) in BatchIter::new(bytes).map_while(Result::ok) {
        let batch = bytes.slice(at..at + header.size());
        let records = RecordIter::new(&batch, usize::MAX).into_iter().flatten();
        let records = records.map_while(Result::ok);
        let intact = records.filter(|record| record.value.as_ref().and_then(value_of).is_some());
        offsets.extend(intact.map(|record| (record.offset, record.key)));
    }
    offsets
}
