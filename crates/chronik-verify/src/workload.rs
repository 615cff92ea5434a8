//! Producers and readers on one topic that record every send and every record read.
//!
//! Each value is derived from its process and a sequence number, so readers can verify every byte. Out of scope:
//! timeouts and faults. The caller chooses the clients' options and bounds every wait.

mod reader;

use std::time::Duration;

use chronik_client::{Delivered, Producer, ProducerRecord, SendError};
use chronik_io::Rng;
use chronik_types::{IsolationLevel, PartitionId, Timestamp};
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::reader::Reader;
use crate::Recorder;
use crate::content::{content, now};
use crate::history::{Cleanup, Entry, Operation, Outcome, TopicPartition, Transaction, Value};

/// A topic under test and its history. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The recorder that collects the history.
    pub recorder: Recorder,
    /// The topic's name.
    pub topic: String,
    /// The isolation level of the workload's readers.
    pub isolation: IsolationLevel,
    /// The source of the records' timestamps.
    pub wall_clock: fn() -> Timestamp,
    partitions: i32,
    cleanup: Option<Cleanup>,
    /// The number of distinct keys, if the records have keys.
    keys: Option<u64>,
}

/// How one producer writes.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    /// The producer's process number in the history.
    pub process: u32,
    /// The pause after each record. With zero, the producer writes as fast as its buffer drains.
    pub interval: Duration,
    /// The maximum size of a value. Sizes vary from record to record.
    pub value_bytes_max: u64,
}

impl Workload {
    /// A workload on an existing topic, recorded in real time.
    pub fn new(topic: &str, partitions: i32) -> Self {
        Self {
            recorder: Recorder::real_time(),
            topic: topic.to_owned(),
            isolation: IsolationLevel::ReadUncommitted,
            wall_clock: now,
            partitions,
            cleanup: None,
            keys: None,
        }
    }

    /// A workload on another topic, with the same history.
    pub fn on_topic(&self, topic: &str, partitions: i32) -> Self {
        Self {
            topic: topic.to_owned(),
            partitions,
            cleanup: None,
            keys: None,
            ..self.clone()
        }
    }

    /// Records that compaction or retention may delete the topic's records.
    pub fn with_cleanup(mut self, cleanup: Cleanup) -> Self {
        for partition in self.partitions() {
            let at = self.at(partition);
            let invoked = self.recorder.stamp();
            let enable = Operation::EnableCleanup { at, cleanup };
            self.recorder.ended(0, invoked, Outcome::Ok, enable);
        }
        self.cleanup = Some(cleanup);
        self
    }

    /// Gives the records one of this many keys, or none.
    pub(crate) fn with_keys(self, keys: Option<u64>) -> Self {
        Self { keys, ..self }
    }

    /// A process's record with this sequence number.
    pub fn record(&self, process: u32, number: u64, value_bytes_max: u64) -> ProducerRecord {
        let bytes = (number * 337) % (value_bytes_max + 1);
        let key = match self.cleanup {
            Some(Cleanup::Compact { keys }) => Some(value(process, number).0 % keys),
            Some(Cleanup::Delete) | None => self.keys.map(|keys| number % keys),
        };
        ProducerRecord {
            timestamp: (self.wall_clock)(),
            key: key.map(|key| key.to_string().into()),
            value: Some(content(process, number, bytes as usize).into()),
            ..ProducerRecord::default()
        }
    }

    /// All partitions of the topic.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId::new)
    }

    /// A random partition of the topic.
    pub fn any_partition(&self, rng: &Rng) -> PartitionId {
        PartitionId::new(rng.below(self.partitions.unsigned_abs().into()) as i32)
    }

    /// Converts a partition id to the form that the history uses.
    pub fn at(&self, partition: PartitionId) -> TopicPartition {
        TopicPartition {
            topic: self.topic.clone(),
            partition: partition.get().unsigned_abs(),
        }
    }

    /// Writes to all partitions in turn until `stop` is true, then waits for every result. Returns
    /// the errors of the records that were not acknowledged.
    pub async fn write(
        self,
        producer: Producer,
        writer: Writer,
        stop: watch::Receiver<bool>,
    ) -> Vec<SendError> {
        let mut pending = JoinSet::new();
        let mut errors = Vec::new();
        for (number, partition) in (0..).zip((0..self.partitions).cycle()) {
            if *stop.borrow() {
                break;
            }
            let partition = PartitionId::new(partition);
            pending.spawn(self.send(&producer, writer, partition, number).await);
            while let Some(result) = pending.try_join_next() {
                errors.extend(result.expect("recording a result does not panic").err());
            }
            if !writer.interval.is_zero() {
                tokio::time::sleep(writer.interval).await;
            }
        }
        let results = pending.join_all().await;
        errors.extend(results.into_iter().filter_map(Result::err));
        errors
    }

    /// Queues one record. The returned future adds the result of the send to the history, and returns that result.
    pub async fn send(
        &self,
        producer: &Producer,
        writer: Writer,
        partition: PartitionId,
        number: u64,
    ) -> impl Future<Output = Result<Delivered, SendError>> + Send + use<> {
        let recorder = self.recorder.clone();
        let at = self.at(partition);
        let invoked = recorder.stamp();
        let record = self.record(writer.process, number, writer.value_bytes_max);
        let queued = producer.send(&self.topic, Some(partition), record).await;
        async move {
            let result = match queued {
                Ok(delivery) => delivery.await,
                Err(cause) => Err(SendError {
                    cause,
                    maybe_written: false,
                }),
            };
            let (outcome, operation) = produced(at, value(writer.process, number), &result);
            recorder.ended(writer.process, invoked, outcome, operation);
            result
        }
    }

    /// Waits until every partition has acknowledged a record that was sent after this call.
    pub async fn wait_for_every_partition(&self) {
        let since = self.recorder.stamp();
        let has_new_record = |entries: &[Entry], partition: TopicPartition| {
            let newest_first = entries.iter().rev();
            let mut recent = newest_first.take_while(|entry| entry.returned_ns > since);
            recent.any(|entry| {
                let is_new = entry.invoked_ns > since && entry.outcome == Outcome::Ok;
                is_new
                    && matches!(&entry.operation, Operation::Produce { at, .. } if *at == partition)
            })
        };
        let all = |entries: &[Entry]| {
            self.partitions()
                .all(|partition| has_new_record(entries, self.at(partition)))
        };
        self.recorder.wait_for(all).await;
    }
}

/// Returns the [`Value`] that identifies record `number` of `process` in the history.
pub fn value(process: u32, number: u64) -> Value {
    Value(u64::from(process) << 40 | number)
}

/// Converts the result of a send to an outcome and an operation for the history.
pub fn produced(
    at: TopicPartition,
    value: Value,
    result: &Result<Delivered, SendError>,
) -> (Outcome, Operation) {
    produced_in(None, at, value, result)
}

pub(crate) fn produced_in(
    transaction: Option<Transaction>,
    at: TopicPartition,
    value: Value,
    result: &Result<Delivered, SendError>,
) -> (Outcome, Operation) {
    let (outcome, offset) = match result {
        Ok(delivered) => (Outcome::Ok, delivered.offset),
        Err(error) if error.maybe_written => (Outcome::Unknown, None),
        Err(_) => (Outcome::Fail, None),
    };
    let operation = Operation::Produce {
        at,
        value,
        offset: offset.map(|offset| offset.get().unsigned_abs()),
        transaction,
    };
    (outcome, operation)
}
