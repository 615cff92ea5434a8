//! The simulated clients: writers, readers, a client that polls the log end offsets, and the final check that reads
//! everything.
//!
//! Each value is a unique number from which the record's bytes are derived, so that a reader can detect corruption.
//! Only idempotent writers retry. A plain (non-idempotent) writer never retries, because its retry could write a
//! duplicate, as in Kafka. Out of scope: the evaluation of the history, which the checker does.

mod auto_create;
mod backup;
mod converted;
mod fencing;
mod groups;
mod keyed;
mod migration;
mod operator;
mod restless;
mod short_lived_topics;
mod table;
mod tiering;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, ConnectionOptions, Delivered, FetchedRecord, Fetcher,
    FetcherOptions, ListedOffset, NewTopic, OffsetSpec, PartitionRange, Producer, ProducerOptions,
    ProducerRecord, SendError, Start, Stop,
};
use chronik_io::Rng;
use chronik_types::{ErrorCode, IsolationLevel, LeaderEpoch, Offset, PartitionId, Timestamp};
use chronik_verify::history::{Isolation, Operation, Outcome, Read, TopicPartition, Value};
use chronik_verify::workload::produced;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

pub(crate) use self::auto_create::AutoCreatedTopics;
pub(crate) use self::backup::{BackupClients, DEPOSED, LOSSY};
pub(crate) use self::converted::CONVERTED;
pub(crate) use self::groups::{GroupClients, Groups};
pub(crate) use self::keyed::{KEYED, KeyedRecord, Keys, LastRecords};
pub(crate) use self::migration::MigrationClients;
pub(crate) use self::restless::{RESTLESS, Restless};
pub(crate) use self::short_lived_topics::ShortLivedTopics;
pub(crate) use self::table::{Outcomes, Table};
pub(crate) use self::tiering::TieringClients;
pub(crate) use self::transactions::{TRANSACTIONAL_ID_PREFIX, TransactionClients};
use crate::operation::Operations;
use crate::recorder::Recorder;
use crate::roster::Roster;
use crate::settings::Settings;

pub(crate) const TOPIC: &str = "t";
const PARTITIONS: i32 = 3;
/// The maximum size of the filler that follows a value's number.
const FILLER_MAX: u64 = 6 << 10;
/// The filler repeats after this many bytes.
const FILLER_PERIOD: usize = 256;
/// An upper bound on the bytes that a batch of one record needs in addition to the filler.
const BATCH_OVERHEAD: u64 = 100;

/// The state that all clients share.
#[derive(Clone, Debug)]
pub(crate) struct Clients {
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    pub(crate) recorder: Recorder,
    /// The addresses of the nodes.
    pub(crate) addresses: Vec<String>,
    pub(crate) roster: Roster,
    /// The replication factor of the clients' topics.
    pub(crate) replicas: i16,
    /// The longest pause of a writer between two records, in milliseconds.
    pub(crate) pause_max: u64,
    /// Whether some of the short-lived topics use `quorum-memory`.
    pub(crate) has_memory_topics: bool,
    /// Whether most records of [`TOPIC`] have a key.
    pub(crate) has_keys: bool,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) groups: Groups,
    pub(crate) short_lived_topics: ShortLivedTopics,
    pub(crate) keys: Keys,
    pub(crate) made: AutoCreatedTopics,
    pub(crate) restless: Restless,
    pub(crate) operations: Operations,
}

fn at(partition: PartitionId) -> TopicPartition {
    TopicPartition {
        topic: TOPIC.to_owned(),
        partition: partition.get().unsigned_abs(),
    }
}

/// One of a few keys, or none for every tenth record.
fn key_of(Value(number): Value) -> Option<Bytes> {
    const KEYS: u64 = 11;
    (!number.is_multiple_of(10)).then(|| (number % KEYS).to_string().into())
}

fn partitions() -> impl Iterator<Item = PartitionId> {
    (0..PARTITIONS).map(PartitionId::new)
}

/// Reads all records that a partition currently has.
async fn read_all(
    client: &Client,
    topic: &str,
    partition: PartitionId,
    isolation: IsolationLevel,
) -> Result<Vec<FetchedRecord>, ClientError> {
    let range = PartitionRange {
        topic: topic.to_owned(),
        partition,
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let options = FetcherOptions {
        isolation,
        checks_aborted_list: true,
        ..FetcherOptions::default()
    };
    let mut fetcher = Fetcher::open(client.clone(), &[range], options).await?;
    let mut records = Vec::new();
    loop {
        match fetcher.next().await {
            Ok(Some(record)) => records.push(record),
            Ok(None) => return Ok(records),
            Err(error @ ClientError::AbortedList { .. }) => panic!("I8: {error}"),
            Err(error) => return Err(error),
        }
    }
}

impl Clients {
    fn rng(&self, process: u32) -> Rng {
        Rng::seeded(self.seed.rotate_left(17) ^ u64::from(process))
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    async fn connect(&self) -> Client {
        let options = ClientOptions {
            connection: ConnectionOptions {
                connect_timeout: Duration::from_millis(500),
                request_timeout: Duration::from_secs(1),
                ..ConnectionOptions::default()
            },
            patience: Duration::from_secs(5),
            ..ClientOptions::default()
        };
        loop {
            match Client::connect_with(&self.addresses, options.clone()).await {
                Ok(client) => return client,
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// Creates the topic that the other clients use.
    pub(crate) async fn create_topic(self) -> turmoil::Result {
        let batch_bytes = self.settings.batch_bytes_max;
        // A batch must fit into a segment.
        let segment_bytes = batch_bytes.unwrap_or(0).max(1 << 20).to_string();
        let batch_bytes = batch_bytes.map(|bytes| bytes.to_string());
        let mut configs = vec![("segment.bytes", segment_bytes.as_str())];
        configs.extend(
            batch_bytes
                .as_deref()
                .map(|bytes| ("max.message.bytes", bytes)),
        );
        self.make_topic(TOPIC, PARTITIONS, &configs).await;
        Ok(())
    }

    /// Creates a topic, and retries until it exists.
    async fn make_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(self.replicas),
            configs: configs.iter().map(config).collect(),
        };
        loop {
            match self.connect().await.create_topic(&topic).await {
                Ok(_) => break,
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => break,
                Err(error) => {
                    self.recorder
                        .note(format_args!("no topic {name} yet: {error}"));
                    sleep(Duration::from_millis(50)).await;
                }
            }
        }
        self.recorder.note(format_args!("{name} is there"));
    }

    /// Runs two idempotent writers and a plain one until the scenario stops the clients.
    pub(crate) async fn write(self) -> turmoil::Result {
        let mut writers = JoinSet::new();
        for (process, idempotent) in [(1, true), (2, true), (3, false)] {
            writers.spawn(self.clone().writer(process, idempotent));
        }
        writers.join_all().await;
        Ok(())
    }

    async fn writer(self, process: u32, idempotent: bool) {
        let rng = self.rng(process);
        let mut sent = 0;
        let large = self.large_record(process, &rng);
        // The writer does not retry if its producer state can expire, because a retry after the expiry would write a
        // duplicate, as in Kafka.
        let retries = idempotent && self.settings.producer_expiration_ms.is_none();
        while !self.is_stopping() {
            let options = ProducerOptions {
                idempotent,
                in_flight: if retries { 5 } else { 1 },
                delivery_timeout: if retries {
                    Duration::from_secs(30)
                } else {
                    Duration::ZERO
                },
                batch_bytes: 16 << 10,
                ..ProducerOptions::default()
            };
            let client = self.connect().await;
            let producer = match Producer::new(client, options).await {
                Ok(producer) => producer,
                Err(error) => {
                    self.recorder
                        .note(format_args!("{process} has no producer: {error}"));
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            // The writer collects the results of all sends with this producer before it creates the next producer.
            let mut results = JoinSet::new();
            for _ in 0..20 + rng.below(200) {
                if self.is_stopping() {
                    break;
                }
                let value = Value(u64::from(process) << 32 | sent);
                sent += 1;
                let partition = PartitionId::new(i32::try_from(rng.below(3)).unwrap_or(0));
                let size = match large {
                    Some((number, size)) if number == sent => size,
                    _ => rng.below(FILLER_MAX) * rng.below(2),
                };
                let one = self.send(&producer, process, partition, value, size).await;
                results.spawn(one);
                if rng.below(3) == 0 {
                    sleep(Duration::from_millis(rng.below(self.pause_max))).await;
                }
            }
            results.join_all().await;
        }
    }

    /// Chooses the single large record that a writer sends. Returns its position among the writer's records, counted
    /// from 1, and the size of its filler. The first writer's large record fills a batch of the maximum size.
    fn large_record(&self, process: u32, rng: &Rng) -> Option<(u64, u64)> {
        let largest = self.settings.batch_bytes_max? - BATCH_OVERHEAD;
        let size = match process {
            1 => largest,
            _ => rng.below(largest >> rng.below(4)),
        };
        // In half of the cases the large record is the first, so that the node has written almost nothing before it.
        Some((1 + rng.below(100) * rng.below(2), size))
    }

    async fn send(
        &self,
        producer: &Producer,
        process: u32,
        partition: PartitionId,
        value: Value,
        size: u64,
    ) -> impl Future<Output = ()> + Send + 'static {
        let recorder = self.recorder.clone();
        let is_expiring = self.settings.producer_expiration_ms.is_some();
        let invoked = recorder.stamp();
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(1_700_000_000_000),
            key: key_of(value).filter(|_| self.has_keys),
            value: Some(content(value, size)),
            ..ProducerRecord::default()
        };
        let delivery = producer.send(TOPIC, Some(partition), record).await;
        async move {
            let result = match delivery {
                Ok(delivery) => delivery.await,
                // The record was not even queued.
                Err(cause) => Err(SendError {
                    cause,
                    maybe_written: false,
                }),
            };
            match &result {
                Ok(_) if size > FILLER_MAX => {
                    recorder.note(format_args!("a large record is acknowledged: {size} bytes"));
                }
                Err(error) if is_expiring && is_fatal_to_a_producer(&error.cause) => {
                    recorder.violation(format_args!("I7: {process} {value}: {error}"));
                }
                _ => {}
            }
            record_send(&recorder, process, invoked, partition, value, result);
        }
    }

    /// Runs two readers and a client that polls the log end offsets, until the scenario stops the clients.
    pub(crate) async fn read(self) -> turmoil::Result {
        let mut readers = JoinSet::new();
        readers.spawn(self.clone().reader(11));
        readers.spawn(self.clone().reader(12));
        readers.spawn(self.clone().poll_log_ends(21));
        readers.join_all().await;
        Ok(())
    }

    async fn reader(self, process: u32) {
        let rng = self.rng(process);
        let mut positions = BTreeMap::new();
        while !self.is_stopping() {
            let ranges: Vec<_> = partitions()
                .map(|p| self.range(p, *positions.entry(p).or_insert(Offset::ZERO), Stop::Never))
                .collect();
            let options = FetcherOptions {
                max_wait: Duration::from_millis(200),
                partition_max_bytes: 64 << 10,
                ..FetcherOptions::default()
            };
            let Ok(mut fetcher) = Fetcher::open(self.connect().await, &ranges, options).await
            else {
                continue;
            };
            for _ in 0..50 + rng.below(500) {
                if self.is_stopping() {
                    break;
                }
                let invoked = self.recorder.stamp();
                match timeout(Duration::from_millis(500), fetcher.next()).await {
                    Ok(Ok(Some(record))) => {
                        self.record_read(process, invoked, &record, &mut positions);
                    }
                    Ok(Ok(None)) | Err(_) => {}
                    Ok(Err(error)) => {
                        self.read_failed(process, &error);
                        sleep(Duration::from_millis(50)).await;
                    }
                }
            }
        }
    }

    fn range(&self, partition: PartitionId, start: Offset, stop: Stop) -> PartitionRange {
        PartitionRange {
            topic: TOPIC.to_owned(),
            partition,
            start: Start::Offset(start),
            stop,
        }
    }

    fn record_read(
        &self,
        process: u32,
        invoked: u64,
        record: &FetchedRecord,
        positions: &mut BTreeMap<PartitionId, Offset>,
    ) {
        let offset = record.offset.get().unsigned_abs();
        let at = at(record.partition);
        let Some(value) = record.value.as_ref().and_then(value_of) else {
            self.recorder.violation(format_args!(
                "the record at {at} offset {offset} is damaged"
            ));
            return;
        };
        let before = positions.insert(record.partition, record.offset.next());
        let first = before.is_none_or(|before| before == Offset::ZERO);
        let poll = Operation::Poll {
            at,
            sought: first.then_some(0),
            isolation: Isolation::ReadUncommitted,
            reads: vec![Read { offset, value }],
        };
        self.recorder.ended(process, invoked, Outcome::Ok, poll);
    }

    fn read_failed(&self, process: u32, error: &ClientError) {
        match error.root() {
            // These errors are violations. An offset can never be out of range here, because no record is ever deleted
            // and a consumer must not read records that can still be truncated. A batch must never be corrupt.
            ClientError::OffsetOutOfRange { .. } | ClientError::Batch { .. } => {
                self.recorder.violation(format_args!("{process}: {error}"));
            }
            error => self
                .recorder
                .note(format_args!("{process} cannot read: {error}")),
        }
    }

    async fn poll_log_ends(self, process: u32) {
        let mut known = BTreeMap::new();
        while !self.is_stopping() {
            let client = self.connect().await;
            match self.log_ends(&client, process).await {
                Some(ends) => self.compare_log_ends(&mut known, ends),
                None => self
                    .recorder
                    .note(format_args!("{process} cannot list the log end offsets")),
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// Checks that a log end offset never decreases, unless it comes from a stale leader with an older epoch.
    fn compare_log_ends(
        &self,
        known: &mut BTreeMap<PartitionId, (Option<LeaderEpoch>, Offset)>,
        reported: BTreeMap<PartitionId, ListedOffset>,
    ) {
        for (partition, reported) in reported {
            let reported = (reported.leader_epoch, reported.offset);
            let before = known.entry(partition).or_insert(reported);
            if reported.0 >= before.0 && reported.1 < before.1 {
                let text = format!(
                    "the end of {} was {before:?}, then {reported:?}",
                    at(partition)
                );
                self.recorder.violation(text);
            }
            *before = (*before).max(reported);
        }
    }

    async fn log_ends(
        &self,
        client: &Client,
        process: u32,
    ) -> Option<BTreeMap<PartitionId, ListedOffset>> {
        let requested: Vec<_> = partitions().map(|p| (p, OffsetSpec::Latest)).collect();
        let invoked = self.recorder.stamp();
        let found = client.list_offsets(TOPIC, &requested).await.ok()?;
        let mut ends = BTreeMap::new();
        for (partition, listed) in found {
            let listed = listed?;
            ends.insert(partition, listed);
            // In a cluster of several nodes, the offset is recorded in the history only once the clients are stopping.
            // Before that, a deposed leader may return a stale offset until it learns of its successor.
            if self.addresses.len() == 1 || self.is_stopping() {
                let operation = Operation::LogEnd {
                    at: at(partition),
                    offset: Some(listed.offset.get().unsigned_abs()),
                };
                self.recorder
                    .ended(process, invoked, Outcome::Ok, operation);
            }
        }
        Some(ends)
    }

    /// The final check after all faults: writes to every partition, and reads all records and the groups' committed
    /// offsets.
    pub(crate) async fn evaluate(self) -> turmoil::Result {
        let process = 31;
        let client = self.connect().await;
        self.check_short_lived_topics(&client).await;
        self.write_once(&client, process).await;
        self.read_committed_offsets(process).await;
        self.check_auto_created_topics(&client).await;
        let Some(ends) = self.log_ends(&client, process).await else {
            self.recorder.violation("the log ends cannot be found");
            return Ok(());
        };
        let ranges: Vec<_> = ends
            .iter()
            .map(|(p, end)| self.range(*p, Offset::ZERO, Stop::Offset(end.offset)))
            .collect();
        let mut positions = BTreeMap::new();
        let opened = Fetcher::open(client, &ranges, FetcherOptions::default()).await;
        let mut result = opened.map(Some);
        while let Ok(Some(fetcher)) = &mut result {
            let invoked = self.recorder.stamp();
            match fetcher.next().await {
                Ok(Some(record)) => {
                    self.record_read(process + 1, invoked, &record, &mut positions);
                }
                Ok(None) => result = Ok(None),
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            self.recorder
                .violation(format_args!("the final read fails: {error}"));
            return Ok(());
        }
        self.recorder.read_to_the_end();
        self.recorder.note("everything is read");
        self.check_epoch_fencing().await;
        Ok(())
    }

    async fn write_once(&self, client: &Client, process: u32) {
        let mut options = ProducerOptions::default();
        let mut attempts = 1;
        // A retry after the producer state has expired would write a duplicate, so each attempt gets a new value.
        if self.settings.producer_expiration_ms.is_some() {
            options.idempotent = false;
            options.delivery_timeout = Duration::ZERO;
            attempts = 100;
        }
        let producer = match Producer::new(client.clone(), options).await {
            Ok(producer) => producer,
            Err(error) => {
                let text = format!("no producer id after the faults: {error}");
                return self.recorder.violation(text);
            }
        };
        let mut number = 0;
        for partition in partitions() {
            for attempt in 1..=attempts {
                let value = Value(u64::from(process) << 32 | number);
                number += 1;
                let invoked = self.recorder.stamp();
                let record = ProducerRecord {
                    value: Some(content(value, 0)),
                    ..ProducerRecord::default()
                };
                let result = match producer.send(TOPIC, Some(partition), record).await {
                    Ok(delivery) => delivery.await,
                    Err(cause) => Err(SendError {
                        cause,
                        maybe_written: false,
                    }),
                };
                let is_written = result.is_ok();
                if let Some(error) = result.as_ref().err().filter(|_| attempt == attempts) {
                    let text = format!("no write after the faults: {error}");
                    self.recorder.violation(text);
                }
                record_send(&self.recorder, process, invoked, partition, value, result);
                if is_written {
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

/// Whether the error reports a sequence gap or an unknown producer. A producer with one batch in flight must never get
/// these errors, even if its producer state on the broker has expired.
fn is_fatal_to_a_producer(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
    )
}

fn record_send(
    recorder: &Recorder,
    process: u32,
    invoked: u64,
    partition: PartitionId,
    value: Value,
    result: Result<Delivered, SendError>,
) {
    if let Err(error) = &result {
        recorder.note(format_args!("{process} {value}: {error}"));
    }
    let (outcome, operation) = produced(at(partition), value, &result);
    recorder.ended(process, invoked, outcome, operation);
}

/// Returns the bytes of a value: its number, and a filler that is derived from the number.
fn content(value: Value, size: u64) -> Bytes {
    let size = usize::try_from(size).unwrap_or(0);
    let filler = filler(value).repeat(size.div_ceil(FILLER_PERIOD));
    [&value.0.to_be_bytes(), &filler[..size]].concat().into()
}

/// One period of a value's filler.
fn filler(value: Value) -> [u8; FILLER_PERIOD] {
    let first = value.0.wrapping_mul(31);
    std::array::from_fn(|at| first.wrapping_add(at as u64).to_le_bytes()[0])
}

/// Returns the value that these bytes encode, or `None` if they are corrupt.
pub(crate) fn value_of(content: &Bytes) -> Option<Value> {
    let (number, rest) = content.split_first_chunk()?;
    let value = Value(u64::from_be_bytes(*number));
    let period = filler(value);
    let mut chunks = rest.chunks(FILLER_PERIOD);
    chunks
        .all(|chunk| period.starts_with(chunk))
        .then_some(value)
}
