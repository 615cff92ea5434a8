//! The producers behind produce requests: one for each user and topic, so that concurrent requests share batches.
//!
//! A producer is idempotent, so its own retries write no record twice. It acts as the user of its latest request, and
//! the partition's leader applies that user's ACLs and quotas. Upholds invariant I14: the producers' partitions are
//! limited in number, and their records are charged to the requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use chronik_client::partitioners::Partitioner;
use chronik_client::{
    Client, ClientError, ClientOptions, ConnectionOptions, IfMissing, Producer, ProducerOptions,
    ProducerRecord, Transport, address_of, node_at,
};
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;
use chronik_types::{AnyError, Instant, PartitionId, TopicId};
use tokio::sync::OnceCell;

use super::{NewRecord, Written, not_written};
use crate::error::ApiError;
use crate::node::{NodeRequest, User};

const CLIENT_ID: &str = "chronik-http";
/// The time limit of one Kafka request, and for the retries of one batch.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A producer that was not used for this long is replaced, so that it looks at the topic's keys again.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// The limit on the partitions of all producers, each of which may have a task. A producer's own tasks count as
/// `PRODUCER_WEIGHT` partitions.
const PARTITIONS_MAX: usize = 8192;
const PRODUCER_WEIGHT: usize = 8;
/// The most requests that a producer has in flight to one node.
const IN_FLIGHT_MAX: usize = 32;
/// How long a guess of the partitioner, or a failure to find it, is kept. Each attempt reads from many partitions.
const GUESS_KEPT_FOR: Duration = Duration::from_secs(2);

/// A topic's id and partition count. A producer is replaced when either changes.
type Shape = (TopicId, usize);

pub(super) struct Writers {
    clock: Clock,
    /// The key is the principal and the topic.
    entries: Mutex<BTreeMap<(String, String), Entry>>,
}

struct Entry {
    last_used: Instant,
    writer: Arc<Writer>,
}

/// Writes to one topic as one user.
pub(super) struct Writer {
    topic: String,
    shape: Shape,
    transport: Arc<AsLatestUser>,
    producer: OnceCell<Producer>,
    partitioner: tokio::sync::Mutex<Option<Sampled>>,
    /// The end of the throttle time, if the user has exceeded a quota.
    throttled_until: Mutex<Instant>,
    /// Selects the partition for the next request's records that have no key.
    turn: AtomicUsize,
    clock: Clock,
}

/// The partitioner that a topic's newest keys have shown.
struct Sampled {
    found: Result<Partitioner, ApiError>,
    /// When to look again. It is `None` if the keys fit only one partitioner.
    expiry: Option<Instant>,
}

impl Writers {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            entries: Mutex::default(),
        }
    }

    /// Returns the user's writer. A topic that does not exist is created, if the cluster does that for Kafka clients.
    pub(super) async fn get(
        &self,
        user: &Arc<dyn User>,
        topic: &str,
        existing: Option<Shape>,
    ) -> Result<Arc<Writer>, ApiError> {
        let shape = match existing {
            Some(shape) => shape,
            None => Box::pin(create(user, topic)).await?,
        };
        let now = self.clock.now();
        let key = (user.principal().as_str().to_owned(), topic.to_owned());
        let mut entries = self.entries.lock();
        let is_in_use = |entry: &Entry| now.since(entry.last_used) < IDLE_MAX;
        if let Some(entry) = entries.get_mut(&key)
            && entry.writer.shape == shape
            && is_in_use(entry)
        {
            entry.last_used = now;
            *entry.writer.transport.0.lock() = Arc::clone(user);
            return Ok(Arc::clone(&entry.writer));
        }
        entries.retain(|other, entry| *other != key && is_in_use(entry));
        let weight = |(_, partitions): Shape| partitions + PRODUCER_WEIGHT;
        let others = entries.values().map(|entry| weight(entry.writer.shape));
        let mut total = weight(shape) + others.sum::<usize>();
        while total > PARTITIONS_MAX
            && let Some((oldest, entry)) = entries.iter().min_by_key(|(_, entry)| entry.last_used)
        {
            total -= weight(entry.writer.shape);
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }
        let writer = Arc::new(Writer {
            topic: topic.to_owned(),
            shape,
            transport: Arc::new(AsLatestUser(Mutex::new(Arc::clone(user)))),
            producer: OnceCell::new(),
            partitioner: tokio::sync::Mutex::default(),
            throttled_until: Mutex::default(),
            // Rare requests would otherwise all go to the first partition.
            turn: AtomicUsize::new((now.as_nanos() / 1000 % shape.1.max(1) as u64) as usize),
            clock: self.clock.clone(),
        });
        let entry = Entry {
            last_used: now,
            writer: Arc::clone(&writer),
        };
        entries.insert(key, entry);
        Ok(writer)
    }
}

async fn create(user: &Arc<dyn User>, name: &str) -> Result<Shape, ClientError> {
    let transport = Arc::new(AsLatestUser(Mutex::new(Arc::clone(user))));
    let client = connect(&**user, transport).await?;
    let topic = client.topic(name, IfMissing::Create).await?;
    let id = topic.id;
    let id = id.ok_or_else(|| ClientError::UnknownTopic(name.to_owned()))?;
    Ok((id, topic.partitions.len()))
}

async fn connect(user: &dyn User, transport: Arc<dyn Transport>) -> Result<Client, ClientError> {
    let options = ClientOptions {
        connection: ConnectionOptions {
            client_id: CLIENT_ID.to_owned(),
            request_timeout: TIMEOUT,
            transport: Some(transport),
            ..ConnectionOptions::default()
        },
        patience: Duration::from_secs(5),
        unknown_topic_timeout: Duration::from_millis(200),
        backoff_max: Duration::from_millis(200),
        ..ClientOptions::default()
    };
    Client::connect_with(&[address_of(user.node_id())], options).await
}

impl Writer {
    /// Chooses each record's partition. The records without a key go to one partition, so that they keep their order.
    pub(super) async fn place(
        &self,
        user: &dyn User,
        records: Vec<NewRecord>,
        mut partitioner: Option<Partitioner>,
    ) -> Result<Vec<(PartitionId, ProducerRecord)>, ApiError> {
        let count = self.shape.1;
        let mut without_key = None;
        let mut placed = Vec::with_capacity(records.len());
        for NewRecord { partition, record } in records {
            let partition = match (partition, &record.key, partitioner) {
                (Some(id), ..) if usize::try_from(id).is_ok_and(|id| id < count) => {
                    PartitionId::new(id)
                }
                (Some(id), ..) => {
                    return Err(ApiError::from(ClientError::UnknownPartition {
                        topic: self.topic.clone(),
                        partition: PartitionId::new(id),
                        count,
                    }));
                }
                (None, Some(key), Some(known)) => known.partition(key, count),
                (None, Some(key), None) => {
                    let found = partitioner.insert(self.partitioner(user).await?);
                    found.partition(key, count)
                }
                (None, None, _) => *without_key.get_or_insert_with(|| self.next_partition(user)),
            };
            placed.push((partition, record));
        }
        Ok(placed)
    }

    /// The next partition in turn, if possible one with a leader.
    fn next_partition(&self, user: &dyn User) -> PartitionId {
        let count = self.shape.1;
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % count;
        let id = |index: usize| PartitionId::new(i32::try_from(index % count).unwrap_or(0));
        let mut candidates = (first..first + count).map(id);
        let led = candidates.find(|partition| user.has_leader(&self.topic, *partition));
        led.unwrap_or_else(|| id(first))
    }

    async fn partitioner(&self, user: &dyn User) -> Result<Partitioner, ApiError> {
        let mut known = self.partitioner.lock().await;
        if let Some(Sampled { found, expiry }) = &*known
            && expiry.is_none_or(|expiry| self.clock.now() < expiry)
        {
            return found.clone();
        }
        let possible = Box::pin(self.possible_partitioners(user)).await;
        let is_certain = possible
            .as_ref()
            .is_ok_and(|possible| possible.len() == 1 || self.shape.1 == 1);
        let found = possible.and_then(|possible| possible.first().copied().ok_or_else(|| {
            let text = format!(
                "the keys in {} are not all where one default partitioner puts them, so this key's \
                 partition is unknown; pass partition, or partitioner=java, librdkafka or sarama", self.topic
            );
            ApiError::new(StatusCode::BAD_REQUEST, "UNKNOWN_PARTITIONER", text)
        }));
        let expiry = (!is_certain).then(|| self.clock.now() + GUESS_KEPT_FOR);
        known.insert(Sampled { found, expiry }).found.clone()
    }

    async fn possible_partitioners(&self, user: &dyn User) -> Result<Vec<Partitioner>, ApiError> {
        let client = connect(user, user.topic_reader()).await?;
        let topic = client.topic(&self.topic, IfMissing::Fail).await?;
        let possible = Partitioner::possible_in(&client, &self.topic, &topic).await;
        possible.map_err(ApiError::unavailable)
    }

    /// Refuses a request during the part of a throttle time that the delay of a response has not covered.
    pub(super) fn check_quota(&self) -> Result<(), ApiError> {
        let left = self.throttled_until.lock().since(self.clock.now());
        if left.is_zero() {
            return Ok(());
        }
        let text = format!(
            "the user has exceeded a quota, and may write again in {} s",
            left.as_secs() + 1
        );
        Err(ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "QUOTA_EXCEEDED",
            text,
        ))
    }

    /// Writes the records, and returns their results in the same order.
    pub(super) async fn write(&self, records: Vec<(PartitionId, ProducerRecord)>) -> Vec<Written> {
        let began = self.clock.now();
        let count = records.len();
        let mut deliveries = Vec::with_capacity(count);
        let sent = async {
            let producer = self.producer.get_or_try_init(|| Box::pin(self.start()));
            let producer = producer.await?;
            for (partition, record) in records {
                deliveries.push(producer.send(&self.topic, Some(partition), record).await?);
            }
            Ok(())
        };
        let unsent = sent.await.err().map(|cause| not_written(cause, false));
        let mut written = Vec::with_capacity(count);
        for delivery in deliveries {
            let delivered = delivery.await;
            written.push(delivered.map_err(|error| not_written(error.cause, error.maybe_written)));
        }
        let throttles = written.iter().flatten().map(|delivered| delivered.throttle);
        if let Some(throttle) = throttles.max().filter(|throttle| !throttle.is_zero()) {
            let mut until = self.throttled_until.lock();
            *until = (began + throttle).max(*until);
        }
        if let Some(error) = unsent {
            written.resize(count, Err(error));
        }
        written
    }

    async fn start(&self) -> Result<Producer, ClientError> {
        let user = Arc::clone(&self.transport.0.lock());
        let client = connect(&*user, self.transport.clone()).await?;
        let options = ProducerOptions {
            // The transport does not keep requests in order. Large batches make up for the single one in flight.
            in_flight: 1,
            batch_bytes: 1_000_000,
            // One client's invalid record must not fail the records of others.
            splits_batches: true,
            fails_queue_at_timeout: true,
            // The memory budget of the requests is the limit.
            buffer_bytes: 1 << 28,
            delivery_timeout: TIMEOUT,
            ..ProducerOptions::default()
        };
        Producer::new(client, options).await
    }
}

/// Carries Kafka requests with the identity and the address of the latest HTTP request.
struct AsLatestUser(Mutex<Arc<dyn User>>);

impl fmt::Debug for AsLatestUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AsLatestUser")
    }
}

impl Transport for AsLatestUser {
    fn call(&self, addr: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        let user = Arc::clone(&self.0.lock());
        match node_at(addr) {
            Some(node) => user.send(node, NodeRequest::Kafka(request)),
            None => Box::pin(std::future::ready(Err("no such node".into()))),
        }
    }

    fn in_flight_max(&self) -> usize {
        IN_FLIGHT_MAX
    }
}
