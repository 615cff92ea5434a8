//! Writes records to one partition of the source, and checks that they get the expected offsets.
//!
//! Invariant: at most one idempotent batch is in flight, and no batch is sent after a failure. So the source always has
//! a gapless prefix of the records. An ordinary producer with a send queue does not guarantee that.

use bytes::Bytes;
use chronik_client::{ClientError, ProducerIdentity};
use chronik_protocol::generated::ProduceRequest;
use chronik_protocol::generated::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::{ApiKey, BatchBuilder, BatchError, Codec, ProducerStamp, Record};

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::requests::SERVER_TIMEOUT_MS;
use crate::route::{Fault, Partition, Route};

const BATCH_BYTES_MAX: usize = 512 << 10;
/// An upper bound on the bytes that the lengths and deltas of a record or a header take.
const FRAMING_BYTES: usize = 36;
/// The last version of Produce with topic names.
const PRODUCE_BY_NAME: i16 = 12;

struct OpenBatch {
    builder: BatchBuilder,
    codec: Codec,
    offset: i64,
}

pub(super) struct Writer<'a> {
    source: &'a Endpoint,
    partition: Partition,
    producer: ProducerIdentity,
    sequence: i32,
    /// The size limit of a batch before compression.
    batch_bytes: usize,
    open: Option<OpenBatch>,
    on_written: &'a dyn Fn(u64),
}

fn size_bound(record: &Record) -> usize {
    let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers: usize = headers
        .map(|header| header.key.len() + len(&header.value) + FRAMING_BYTES)
        .sum();
    len(&record.key) + len(&record.value) + headers + FRAMING_BYTES
}

impl<'a> Writer<'a> {
    /// Creates a writer for one partition. `limit` is the topic's `max.message.bytes`.
    pub(super) fn new(
        source: &'a Endpoint,
        partition: Partition,
        producer: ProducerIdentity,
        limit: Option<usize>,
        on_written: &'a dyn Fn(u64),
    ) -> Self {
        Self {
            source,
            partition,
            producer,
            sequence: 0,
            // Stay below the topic's limit, because compression can make a batch a little larger.
            batch_bytes: limit.map_or(BATCH_BYTES_MAX, |limit| BATCH_BYTES_MAX.min(limit / 4 * 3)),
            open: None,
            on_written,
        }
    }

    /// Adds a record to the open batch. The record is compressed with its original codec, because it might exceed the
    /// topic's size limit without compression.
    pub(super) async fn push(
        &mut self,
        offset: i64,
        record: &Record,
        codec: Codec,
    ) -> Result<(), Error> {
        let is_full =
            |open: &OpenBatch| open.builder.size() + size_bound(record) > self.batch_bytes;
        if self
            .open
            .as_ref()
            .is_some_and(|open| open.codec != codec || is_full(open))
        {
            self.flush().await?;
        }
        let stamp = ProducerStamp {
            producer_id: self.producer.id.get(),
            producer_epoch: self.producer.epoch.get(),
            base_sequence: self.sequence,
        };
        let open = self.open.get_or_insert_with(|| OpenBatch {
            builder: BatchBuilder::new(codec).producer(stamp),
            codec,
            offset,
        });
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let pushed = open
            .builder
            .push(record.timestamp, key, value, &record.headers);
        pushed.map_err(|error| self.unwritable(&error))
    }

    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        let Some(OpenBatch {
            builder, offset, ..
        }) = self.open.take()
        else {
            return Ok(());
        };
        let count = builder.count();
        let batch = builder.build().map_err(|error| self.unwritable(&error))?;
        let source = self.source;
        let partitions = std::slice::from_ref(&self.partition);
        let attempt = || async {
            let written = async {
                let route = source.route(&source.client.cluster(), &partitions[0])?;
                let written = produce(source, route, batch.clone()).await;
                written.map_err(|error| Fault::of(source.side, &error))
            };
            let written = written.await;
            if written.is_err() {
                // Refresh the routes, so that the next attempt goes to the new leader.
                source.routes(partitions).await;
            }
            vec![written]
        };
        let written = source.until_all_succeed(partitions, attempt).await?[0];
        if written != offset {
            return Err(Error::Failed(format!(
                "{}: another producer has written to the source, at offset {offset}",
                self.partition
            )));
        }
        self.sequence = self.sequence.wrapping_add(count) & i32::MAX;
        (self.on_written)(count.unsigned_abs().into());
        Ok(())
    }

    fn unwritable(&self, error: &BatchError) -> Error {
        Error::Failed(format!("{}: {error}", self.partition))
    }
}

/// Sends a batch, and returns its base offset.
async fn produce(source: &Endpoint, route: Route, batch: Bytes) -> Result<i64, ClientError> {
    let api = ApiKey::Produce;
    let partition = route.partition;
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: SERVER_TIMEOUT_MS,
        topic_data: vec![TopicProduceData {
            name: (&partition.topic.name).into(),
            partition_data: vec![PartitionProduceData {
                index: partition.id.get(),
                records: Some(batch),
            }],
            ..Default::default()
        }],
    };
    let connection = source.client.connection(&route.leader.addr).await?;
    let version = connection.pick_at_most(api, PRODUCE_BY_NAME)?;
    let topics = connection
        .send(&request, version)
        .await?
        .responses
        .into_iter();
    let result = topics.flat_map(|topic| topic.partition_responses).next();
    let subject = partition.to_string();
    let result = result.ok_or(ClientError::Incomplete { api, subject })?;
    ClientError::check(api, "", result.error_code, result.error_message.as_deref())?;
    Ok(result.base_offset)
}
