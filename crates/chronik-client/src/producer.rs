//! A producer that batches records by partition and reports a result for each record.
//!
//! ```text
//! send ─► budget of bytes ─► the partition's lane ─► batch ─► window of 1..=5 in flight ─► Delivery
//! ```
//! A lane is the task that sends the records of one partition.
//! Guarantees, per partition: records are written in the order of the calls to `send`. With idempotence, a retry never
//! writes a record twice. A failure reports whether the record may have been written anyway. If idempotence is off and
//! more than one batch is in flight, retries may reorder or duplicate batches, as in Kafka.
//! A batch that the server rejects is split only if `splits_batches` is set.

mod lane;
mod partitioner;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_io::task;
use chronik_io::task::BoxFuture;
use chronik_protocol::{Codec, RecordHeader};
use chronik_types::{Offset, PartitionId, Timestamp, TransactionVersion};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::client::{Client, IfMissing, ProducerIdentity};
use crate::pool::Pool;
use crate::{ClientError, Topic};
use lane::Lane;
use partitioner::Rotation;
pub use partitioner::partition_for_key;

/// The `acks` setting: when the broker acknowledges a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Acks {
    /// The broker sends no acknowledgement.
    None,
    /// The leader has the batch.
    Leader,
    /// All in-sync replicas have the batch.
    #[default]
    All,
}

impl Acks {
    fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// How a producer behaves.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// When the broker acknowledges a batch. Idempotence requires `Acks::All`.
    pub acks: Acks,
    /// Whether the server drops duplicate batches and rejects batches that arrive out of order.
    pub idempotent: bool,
    /// How batches are compressed.
    pub codec: Codec,
    /// The uncompressed size at which a batch is full.
    pub batch_bytes: usize,
    /// Whether to split and resend a rejected batch, until only the record at fault fails. The producer then tracks
    /// the largest batch that each partition has accepted. After sending a larger batch, the producer waits for the
    /// acknowledgement before it sends the next batch. This keeps the records in order.
    pub splits_batches: bool,
    /// Whether a failed record also fails all later records of its partition, so that none overtakes it.
    pub stops_at_failure: bool,
    /// Whether the records that wait behind a batch fail with it when `delivery_timeout` ends its retries. Otherwise
    /// each later batch is retried for that long too.
    pub fails_queue_at_timeout: bool,
    /// How long a batch waits for more records.
    pub linger: Duration,
    /// The maximum number of in-flight batches per partition, from 1 to 5.
    pub in_flight: usize,
    /// The maximum size of all queued and in-flight records. At this limit, `send` waits.
    pub buffer_bytes: u32,
    /// How long a batch is retried.
    pub delivery_timeout: Duration,
    /// Whether a topic that does not exist may be created by the server.
    pub missing: IfMissing,
}

impl Default for ProducerOptions {
    /// By default, the producer is idempotent, uses `acks=all`, and does not compress, linger or create topics. A batch
    /// is full at 64 KiB, and 5 batches may be in flight. The buffer holds 32 MiB. The delivery timeout is 2 minutes.
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotent: true,
            codec: Codec::None,
            batch_bytes: 64 << 10,
            splits_batches: false,
            stops_at_failure: false,
            fails_queue_at_timeout: false,
            linger: Duration::ZERO,
            in_flight: 5,
            buffer_bytes: 32 << 20,
            delivery_timeout: Duration::from_secs(120),
            missing: IfMissing::Fail,
        }
    }
}

/// A record to write.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProducerRecord {
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The key, which is used for partitioning and compaction.
    pub key: Option<Bytes>,
    /// The payload. In a compacted topic, `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order.
    pub headers: Vec<RecordHeader>,
}

impl ProducerRecord {
    /// The number of bytes that the record reserves in the producer's buffer.
    fn cost(&self) -> usize {
        let header = |h: &RecordHeader| h.key.len() + h.value.as_ref().map_or(0, Bytes::len) + 64;
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(header).sum();
        64 + len(&self.key) + len(&self.value) + headers
    }
}

/// A record that was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delivered {
    /// The partition that it was written to.
    pub partition: PartitionId,
    /// The record's offset. It is `None` with `acks=0`. It is also `None` if the record was a duplicate and the server
    /// has forgotten the original offset.
    pub offset: Option<Offset>,
    /// The timestamp that the server assigned, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
    /// The throttle time of the response, if the producer has exceeded a quota.
    pub throttle: Duration,
}

/// The error of a record whose write was not acknowledged.
#[derive(Clone, PartialEq, Debug)]
pub struct SendError {
    /// The cause of the failure.
    pub cause: ClientError,
    /// Whether the record may be in the log anyway.
    pub maybe_written: bool,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unsure = if self.maybe_written {
            "; the record may still have been written"
        } else {
            ""
        };
        write!(f, "{}{unsure}", self.cause)
    }
}

impl std::error::Error for SendError {}

/// A future that resolves to the result of one record.
#[derive(Debug)]
pub struct Delivery(oneshot::Receiver<Result<Delivered, SendError>>);

impl Future for Delivery {
    type Output = Result<Delivered, SendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| {
            result.unwrap_or(Err(SendError {
                cause: ClientError::Stopped,
                maybe_written: true,
            }))
        })
    }
}

/// A record that waits to be batched.
#[derive(Debug)]
struct Queued {
    record: ProducerRecord,
    done: oneshot::Sender<Result<Delivered, SendError>>,
    /// The record's reservation in the producer's buffer.
    permit: OwnedSemaphorePermit,
}

/// The state that all lanes of a producer share. A lane is the task that sends to one partition.
#[derive(Debug)]
struct Core {
    client: Client,
    pool: Arc<Pool>,
    options: ProducerOptions,
    identity: Option<ProducerIdentity>,
    transactional: Option<Transactional>,
    /// The first failure of a record that was sent with `identity`.
    failure: Mutex<Option<ClientError>>,
}

impl Core {
    fn record_failure(&self, cause: &ClientError) {
        self.failure.lock().get_or_insert_with(|| cause.clone());
    }
}

/// The transactional id and protocol version for the Produce requests of a transactional producer.
#[derive(Clone, Debug)]
pub(crate) struct Transactional {
    pub(crate) id: String,
    pub(crate) protocol: TransactionVersion,
}

impl ProducerOptions {
    pub(crate) fn validate(&self) -> Result<(), ClientError> {
        if self.idempotent && self.acks != Acks::All {
            return Err(ClientError::Options("idempotence requires acks=all"));
        }
        if !(1..=5).contains(&self.in_flight) {
            return Err(ClientError::Options(
                "the number of in-flight batches must be from 1 to 5",
            ));
        }
        Ok(())
    }
}

/// Writes records. Dropping the producer does not cancel queued records: they are still written as long as the tokio
/// runtime is running. Call [`Self::flush`] to wait for them.
#[derive(Debug)]
pub struct Producer {
    core: Arc<Core>,
    buffer: Arc<Semaphore>,
    topics: Mutex<BTreeMap<String, TopicPartitioning>>,
}

/// The per-topic state for choosing a partition and its lane.
#[derive(Debug)]
struct TopicPartitioning {
    count: i32,
    rotation: Rotation,
    lanes: BTreeMap<PartitionId, mpsc::UnboundedSender<Queued>>,
}

impl Producer {
    /// Starts a producer. An idempotent producer requests its producer id here.
    pub fn new(
        client: Client,
        options: ProducerOptions,
    ) -> BoxFuture<'static, Result<Self, ClientError>> {
        Box::pin(async move {
            options.validate()?;
            let identity = if options.idempotent {
                Some(client.init_producer_id().await?)
            } else {
                None
            };
            Ok(Self::with_identity(client, options, identity, None))
        })
    }

    pub(crate) fn with_identity(
        client: Client,
        options: ProducerOptions,
        identity: Option<ProducerIdentity>,
        transactional: Option<Transactional>,
    ) -> Self {
        let buffer = usize::try_from(options.buffer_bytes).unwrap_or(usize::MAX);
        Self {
            buffer: Arc::new(Semaphore::new(buffer.min(Semaphore::MAX_PERMITS))),
            core: Arc::new(Core {
                pool: Arc::new(Pool::new(client.options().connection.clone())),
                client,
                options,
                identity,
                transactional,
                failure: Mutex::default(),
            }),
            topics: Mutex::default(),
        }
    }

    /// Switches to a new producer id or epoch. Sequence numbers restart at 0, and the connections are kept. The caller
    /// must flush the producer first.
    pub(crate) fn renew(&mut self, identity: ProducerIdentity) {
        for topic in self.topics.lock().values_mut() {
            topic.lanes.clear();
        }
        self.core = Arc::new(Core {
            client: self.core.client.clone(),
            pool: Arc::clone(&self.core.pool),
            options: self.core.options.clone(),
            identity: Some(identity),
            transactional: self.core.transactional.clone(),
            failure: Mutex::default(),
        });
    }

    /// The first failure of a record since the last [`Self::renew`].
    pub(crate) fn failure(&self) -> Option<ClientError> {
        self.core.failure.lock().clone()
    }

    /// The producer's id, if it is idempotent. After a fatal error, the affected partition continues with a new id.
    pub fn identity(&self) -> Option<ProducerIdentity> {
        self.core.identity
    }

    /// Queues a record. If the buffer is full, waits for space first. If `partition` is `None`, the record's key
    /// selects the partition as in Kafka, and records without a key rotate through the partitions. The returned
    /// [`Delivery`] resolves to the record's result. The caller may drop it.
    pub async fn send(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
        record: ProducerRecord,
    ) -> Result<Delivery, ClientError> {
        let cost = u32::try_from(record.cost()).unwrap_or(u32::MAX);
        let partition = self.choose(topic, partition, &record, cost).await?;
        let permits = cost.min(self.core.options.buffer_bytes);
        let permit = Arc::clone(&self.buffer)
            .acquire_many_owned(permits)
            .await
            .map_err(|_| ClientError::Stopped)?;
        let (done, delivery) = oneshot::channel();
        let queued = Queued {
            record,
            done,
            permit,
        };
        let mut topics = self.topics.lock();
        let known = topics.get_mut(topic).expect("a partition was chosen");
        let lane = known
            .lanes
            .entry(partition)
            .or_insert_with(|| self.open_lane(topic, partition));
        lane.send(queued).map_err(|_| ClientError::Stopped)?;
        Ok(Delivery(delivery))
    }

    /// Waits until every record queued so far has its result.
    pub async fn flush(&self) {
        // The whole buffer is free only when no record is queued or in flight.
        let _all = self
            .buffer
            .acquire_many(self.core.options.buffer_bytes)
            .await;
    }

    fn open_lane(&self, topic: &str, partition: PartitionId) -> mpsc::UnboundedSender<Queued> {
        let (sender, records) = mpsc::unbounded_channel();
        let lane = Lane::new(Arc::clone(&self.core), topic, partition, records);
        // If the lane task panics, record the failure. The panic also drops the result channel of every record in the
        // lane, so the `Delivery` future of each record fails.
        let core = Arc::clone(&self.core);
        let on_panic = move || core.record_failure(&ClientError::Stopped);
        drop(task::spawn_isolated(lane.run(), on_panic));
        sender
    }

    async fn choose(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
        record: &ProducerRecord,
        cost: u32,
    ) -> Result<PartitionId, ClientError> {
        if let Some(chosen) = self.choose_known(topic, partition, record, cost) {
            return chosen;
        }
        let known = self
            .core
            .client
            .topic(topic, self.core.options.missing)
            .await?;
        self.remember(topic, &known);
        self.choose_known(topic, partition, record, cost)
            .unwrap_or_else(|| Err(ClientError::UnknownTopic(topic.to_owned())))
    }

    fn remember(&self, topic: &str, known: &Topic) {
        let count = i32::try_from(known.partitions.len()).unwrap_or(i32::MAX);
        let mut topics = self.topics.lock();
        topics
            .entry(topic.to_owned())
            .or_insert_with(|| TopicPartitioning {
                count,
                rotation: Rotation::default(),
                lanes: BTreeMap::new(),
            });
    }

    fn choose_known(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
        record: &ProducerRecord,
        cost: u32,
    ) -> Option<Result<PartitionId, ClientError>> {
        let mut topics = self.topics.lock();
        let known = topics.get_mut(topic)?;
        Some(match (partition, &record.key) {
            (Some(partition), _) if (0..known.count).contains(&partition.get()) => Ok(partition),
            (Some(partition), _) => Err(ClientError::UnknownPartition {
                topic: topic.to_owned(),
                partition,
                count: usize::try_from(known.count).unwrap_or(0),
            }),
            (None, Some(key)) => Ok(partition_for_key(key, known.count)),
            (None, None) => {
                let batch = self.core.options.batch_bytes;
                Ok(known.rotation.next(known.count, cost, batch))
            }
        })
    }
}

#[cfg(test)]
mod tests;
