//! A lane sends the records of one partition: it builds batches, keeps a window of them in flight, and retries them in
//! order.
//!
//! ```text
//! queued ─ fill ─► in flight ─ acknowledged ─► delivered
//!                    ▲  └─ retriable ─► all other responses ─ back off ─┐
//!                    └─────────── all failed batches are resent ◄───────┘
//! ```
//! Responses are handled only from the front of the window. With idempotence, a batch keeps its
//! sequence number across retries. Once a batch has failed permanently, the broker can never accept
//! the later sequence numbers. All later batches in flight therefore fail too, and the lane gets a
//! new producer id. A transactional lane cannot change its producer id, so it fails every later record.
//! All batches in flight use one connection, so that no batch overtakes an earlier one. The broker
//! may not detect such reordering: it accepts any sequence number from a producer that it does not know.

use std::collections::VecDeque;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::produce_request::{PartitionProduceData, TopicProduceData};
use chronik_protocol::generated::{ProduceRequest, ProduceResponse};
use chronik_protocol::{ApiKey, BatchBuilder, BatchError, BatchIter, ProducerStamp};
use chronik_types::{
    ErrorCode, Instant, Offset, PartitionId, Sequence, Timestamp, TransactionVersion,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::{Acks, Core, Delivered, ProducerRecord, Queued, SendError};
use crate::client::ProducerIdentity;
use crate::{ClientError, Connection};

/// The last version of Produce that identifies topics by name.
const LAST_WITH_NAMES: i16 = 12;

/// The last version of Produce that does not add its partition to the transaction (KIP-890).
const LAST_WITHOUT_IMPLICIT_ADD: i16 = 11;

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Delivered, ClientError>> + Send>>;

/// A batch in flight.
struct InFlightBatch {
    batch: Bytes,
    waiting: Vec<PendingRecord>,
    created: Instant,
    /// Whether the batch may be in the log already, because an earlier attempt ended with an unknown outcome.
    maybe_written: bool,
    response_future: ResponseFuture,
}

/// A record in a batch, with the channel for its result.
struct PendingRecord {
    done: oneshot::Sender<Result<Delivered, SendError>>,
    permit: OwnedSemaphorePermit,
    /// The record itself, which is kept only if its batch may be split.
    record: Option<ProducerRecord>,
}

pub(super) struct Lane {
    core: Arc<Core>,
    topic: String,
    partition: PartitionId,
    records: mpsc::UnboundedReceiver<Queued>,
    /// The records that did not fit into the last batch.
    held: VecDeque<Queued>,
    /// The size at which a batch is full. It is halved when the broker rejects a batch as too large.
    batch_bytes: usize,
    /// The most records in a batch, while an invalid record is being searched for. Batches are then sent one at a time.
    records_max: Option<usize>,
    /// The size of the largest batch that the partition has accepted from the current producer id.
    accepted_bytes: usize,
    window: VecDeque<InFlightBatch>,
    /// The connection that the newest batch in the window was sent on, if it was sent.
    connection: Option<Connection>,
    identity: Option<ProducerIdentity>,
    sequence: Sequence,
    backoff: Duration,
}

impl Lane {
    pub(super) fn new(
        core: Arc<Core>,
        topic: &str,
        partition: PartitionId,
        records: mpsc::UnboundedReceiver<Queued>,
    ) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            records,
            held: VecDeque::new(),
            batch_bytes: core.options.batch_bytes,
            records_max: None,
            accepted_bytes: 0,
            window: VecDeque::new(),
            connection: None,
            identity: core.identity,
            sequence: Sequence::new(0),
            backoff: core.client.backoff().min,
            core,
        }
    }

    /// Runs until the producer is dropped and every record has its result.
    pub(super) async fn run(mut self) {
        let mut open = true;
        while open || !self.window.is_empty() || !self.held.is_empty() {
            let may_send = (open || !self.held.is_empty()) && self.can_send_batch();
            let front = self.window.front_mut();
            tokio::select! {
                biased;
                result = async { (&mut front.expect("the branch is disabled while the window is \
                    empty").response_future).await },
                    if front.is_some() => self.handle_response(result).await,
                record = next(&mut self.held, &mut self.records), if may_send => match record {
                    Some(first) => self.build_and_send(first).await,
                    None => open = false,
                },
            }
        }
    }

    /// Whether another batch may be sent now. No batch may follow one that could still be split, because the later
    /// batch would overtake the resent records.
    fn can_send_batch(&self) -> bool {
        let options = &self.core.options;
        let may_be_split = |flight: &InFlightBatch| {
            // Without sequence numbers, the broker would append the later batches.
            let is_doubtful =
                flight.batch.len() > self.accepted_bytes || self.records_max.is_some();
            options.splits_batches && (is_doubtful || !options.idempotent)
        };
        self.window.len() < options.in_flight && !self.window.back().is_some_and(may_be_split)
    }

    /// Builds a batch that begins with this record, and sends it.
    async fn build_and_send(&mut self, first: Queued) {
        let mut builder = BatchBuilder::new(self.core.options.codec);
        let mut waiting = Vec::new();
        let mut earlier = std::mem::take(&mut self.held);
        self.add(&mut builder, &mut waiting, first);
        while !self.is_full(&builder)
            && let Some(record) = earlier.pop_front()
        {
            self.add(&mut builder, &mut waiting, record);
        }
        // If a record did not fit into this batch, put it back at the front so that it starts the next batch.
        if let Some(record) = self.held.pop_front() {
            earlier.push_front(record);
        }
        self.held = earlier;
        let linger = self.core.options.linger;
        if linger.is_zero() {
            while !self.is_full(&builder) {
                let Ok(record) = self.records.try_recv() else {
                    break;
                };
                self.add(&mut builder, &mut waiting, record);
            }
        } else {
            let fill = async {
                while !self.is_full(&builder) {
                    let Some(record) = self.records.recv().await else {
                        break;
                    };
                    self.add(&mut builder, &mut waiting, record);
                }
            };
            // The batch is sent once it is full or the linger time has passed.
            let _ = tokio::time::timeout(linger, fill).await;
        }
        if waiting.is_empty() {
            return;
        }
        match self.stamp(builder).await {
            Ok(batch) => {
                let response_future = self.transmit(&batch).await;
                self.window.push_back(InFlightBatch {
                    batch,
                    waiting,
                    created: self.core.client.clock().now(),
                    maybe_written: false,
                    response_future,
                });
            }
            Err(cause) => self.fail(waiting, &cause, false),
        }
    }

    fn is_full(&self, builder: &BatchBuilder) -> bool {
        let count = usize::try_from(builder.count()).unwrap_or(0);
        !self.held.is_empty()
            || builder.size() >= self.batch_bytes
            || self.records_max.is_some_and(|max| count >= max)
    }

    /// Adds the record, or holds it for the next batch.
    fn add(
        &mut self,
        builder: &mut BatchBuilder,
        waiting: &mut Vec<PendingRecord>,
        queued: Queued,
    ) {
        let record = &queued.record;
        let large = builder.size() + record.cost() > self.batch_bytes;
        if builder.count() > 0 && large {
            self.held.push_back(queued);
            return;
        }
        let pushed = builder.push(
            record.timestamp.as_millis(),
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
        let pending = PendingRecord {
            done: queued.done,
            permit: queued.permit,
            record: self.core.options.splits_batches.then_some(queued.record),
        };
        match pushed {
            Ok(()) => waiting.push(pending),
            Err(error) => self.fail(vec![pending], &self.batch_error(error), false),
        }
    }

    fn batch_error(&self, error: BatchError) -> ClientError {
        ClientError::Batch {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: Offset::ZERO,
            error,
        }
    }

    /// Sets the batch's producer id, epoch and sequence number, and builds the batch.
    async fn stamp(&mut self, mut builder: BatchBuilder) -> Result<Bytes, ClientError> {
        let count = builder.count();
        if self.core.options.idempotent {
            let identity = match self.identity {
                Some(identity) => identity,
                None if self.core.transactional.is_some() || self.core.options.stops_at_failure => {
                    return Err(ClientError::EarlierFailed);
                }
                None => self.core.client.init_producer_id().await?,
            };
            self.identity = Some(identity);
            builder = builder.producer(ProducerStamp {
                producer_id: identity.id.get(),
                producer_epoch: identity.epoch.get(),
                base_sequence: self.sequence.get(),
            });
        }
        if self.core.transactional.is_some() {
            builder = builder.transactional();
        }
        let batch = builder.build().map_err(|error| self.batch_error(error))?;
        self.sequence = self.sequence.plus(count);
        Ok(batch)
    }

    /// Sends a batch to the partition's leader. A failure to send is returned through the response future.
    async fn transmit(&mut self, batch: &Bytes) -> ResponseFuture {
        match self.try_transmit(batch).await {
            Ok(response_future) => response_future,
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    async fn try_transmit(&mut self, batch: &Bytes) -> Result<ResponseFuture, ClientError> {
        let previous = self.connection.take();
        let leader = self.core.client.leader(&self.topic, self.partition).await?;
        let connection = self.core.pool.get(&leader.addr).await?;
        let is_in_order =
            self.window.is_empty() || previous.is_some_and(|used| used.is_same(&connection));
        if self.core.options.idempotent && !is_in_order {
            return Err(ClientError::Connect {
                addr: leader.addr,
                kind: std::io::ErrorKind::ConnectionReset,
                message: "an earlier batch was not sent on this connection".to_owned(),
            });
        }
        let transactional = self.core.transactional.as_ref();
        let max = match (transactional.map(|t| t.protocol), leader.topic_id) {
            (Some(TransactionVersion::V1), _) => LAST_WITHOUT_IMPLICIT_ADD,
            (_, None) => LAST_WITH_NAMES,
            (_, Some(_)) => i16::MAX,
        };
        let version = connection.pick_at_most(ApiKey::Produce, max)?;
        let acks = self.core.options.acks;
        let request = ProduceRequest {
            transactional_id: transactional.map(|t| t.id.as_str().into()),
            acks: acks.wire(),
            timeout_ms: self.core.client.server_timeout_ms(),
            topic_data: vec![TopicProduceData {
                name: self.topic.as_str().into(),
                topic_id: leader.topic_id.map(|id| id.get()).unwrap_or_default(),
                partition_data: vec![PartitionProduceData {
                    index: self.partition.get(),
                    records: Some(batch.clone()),
                }],
            }],
        };
        let partition = self.partition;
        if acks == Acks::None {
            connection.send_oneway(&request, version)?;
            return Ok(Box::pin(ready(Ok(Delivered {
                partition,
                offset: None,
                log_append_time: None,
                throttle: Duration::ZERO,
            }))));
        }
        let response_future = connection.send(&request, version);
        self.connection = Some(connection);
        let subject = format!("{}-{partition}", self.topic);
        Ok(Box::pin(async move {
            batch_result(&subject, partition, response_future.await?)
        }))
    }

    /// Handles the response for the batch at the front of the window.
    async fn handle_response(&mut self, result: Result<Delivered, ClientError>) {
        match result {
            Ok(delivered) => {
                self.backoff = self.core.client.backoff().min;
                if let Some(flight) = self.window.pop_front() {
                    self.accepted_bytes = self.accepted_bytes.max(flight.batch.len());
                    flight.deliver(delivered);
                }
                self.records_max = self
                    .records_max
                    .map(|max| max * 2)
                    .filter(|max| *max <= self.held.len());
            }
            Err(error) if self.can_split(&error) => self.split(error).await,
            Err(error) => {
                let now = self.core.client.clock().now();
                let timeout = self.core.options.delivery_timeout;
                let mut after = Duration::ZERO;
                if let Some(front) = self.window.front_mut() {
                    front.maybe_written |= error.outcome_unknown();
                    after = now.since(front.created);
                }
                if !error.is_retriable() {
                    self.fail_permanently(error);
                } else if after + self.backoff >= timeout {
                    // Otherwise the next batch would go to the same node, which may no longer lead.
                    self.core.client.mark_metadata_stale(&self.topic);
                    let last = Box::new(error);
                    let cause = ClientError::GaveUp { after, last };
                    self.fail_permanently(cause.clone());
                    if self.core.options.fails_queue_at_timeout {
                        self.fail_queue(&cause);
                    }
                } else {
                    self.recover(&error).await;
                }
            }
        }
    }

    fn can_split(&self, error: &ClientError) -> bool {
        let options = &self.core.options;
        let front = self.window.front().filter(|front| !front.maybe_written);
        options.splits_batches
            && error.rejects_record()
            && front.is_some_and(|front| front.waiting.len() > 1 || !options.stops_at_failure)
    }

    /// Requeues the records of the rejected batch at the front of the window, so that they are resent in batches of
    /// half the size. A single record fails instead. With idempotence, the broker has rejected the later batches too,
    /// for their sequence numbers, so their records are requeued as well.
    async fn split(&mut self, error: ClientError) {
        let Some(front) = self.window.pop_front() else {
            return;
        };
        let mut later = Vec::new();
        if self.core.options.idempotent {
            if let Some(Ok((_, header))) = BatchIter::new(&front.batch).next() {
                self.sequence = Sequence::new(header.base_sequence);
            }
            while let Some(mut flight) = self.window.pop_front() {
                let result = (&mut flight.response_future).await;
                if flight.maybe_written || !result.is_err_and(|error| !error.outcome_unknown()) {
                    // This batch could still be appended, once the resent records have used up the sequence numbers.
                    self.window.push_front(flight);
                    self.window.push_front(front);
                    self.fail_permanently(error);
                    return self.fail(later, &ClientError::EarlierFailed, false);
                }
                later.extend(flight.waiting);
            }
        }
        let mut records = front.waiting;
        if records.len() == 1 {
            self.fail(std::mem::take(&mut records), &error, false);
        } else if matches!(
            error.code(),
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
        ) {
            let bytes = records
                .iter()
                .flat_map(|pending| &pending.record)
                .map(ProducerRecord::cost);
            self.batch_bytes = self.batch_bytes.min(bytes.sum()) / 2;
        } else {
            self.records_max = Some(records.len() / 2);
        }
        for PendingRecord {
            done,
            permit,
            record,
        } in records.into_iter().chain(later).rev()
        {
            let record = record.expect("a lane that splits batches keeps their records");
            self.held.push_front(Queued {
                record,
                done,
                permit,
            });
        }
    }

    /// Fails the batch at the front of the window permanently. With idempotence, the later batches in flight fail too.
    fn fail_permanently(&mut self, cause: ClientError) {
        if let Some(front) = self.window.pop_front() {
            self.fail(front.waiting, &cause, front.maybe_written);
        }
        if self.core.options.idempotent {
            for flight in std::mem::take(&mut self.window) {
                // This batch's response is never read, so the batch may have been written.
                self.fail(flight.waiting, &ClientError::EarlierFailed, true);
            }
            self.identity = None;
            self.accepted_bytes = 0;
            self.sequence = Sequence::new(0);
        }
    }

    /// Fails the records that are in no batch yet.
    fn fail_queue(&mut self, cause: &ClientError) {
        let queued = std::iter::from_fn(|| self.records.try_recv().ok());
        let pending = self
            .held
            .drain(..)
            .chain(queued)
            .map(|queued| PendingRecord {
                done: queued.done,
                permit: queued.permit,
                record: None,
            });
        let pending = pending.collect();
        self.fail(pending, cause, false);
    }

    fn fail(&self, waiting: Vec<PendingRecord>, cause: &ClientError, maybe_written: bool) {
        // Record the failure before the buffer permits of the failed records are released. A transaction commit flushes
        // the producer by waiting for those permits, and the commit must see the failure when that wait ends.
        self.core.record_failure(cause);
        for pending in waiting {
            let cause = cause.clone();
            let _ = pending.done.send(Err(SendError {
                cause,
                maybe_written,
            }));
        }
    }

    /// Waits for the responses to all batches in flight, then resends the failed batches in order.
    async fn recover(&mut self, error: &ClientError) {
        tracing::debug!(topic = %self.topic, partition = %self.partition, %error, "sending again");
        let mut left = VecDeque::new();
        for (index, mut flight) in std::mem::take(&mut self.window).into_iter().enumerate() {
            // Do not await the first batch's response again. That response has already arrived, and the caller passed
            // it in as `error`.
            let result = match index {
                0 => Err(error.clone()),
                _ => (&mut flight.response_future).await,
            };
            match result {
                Ok(delivered) => flight.deliver(delivered),
                Err(error) if error.is_retriable() || self.core.options.idempotent => {
                    flight.maybe_written |= error.outcome_unknown();
                    left.push_back(flight);
                }
                Err(error) => self.fail(flight.waiting, &error, flight.maybe_written),
            }
        }
        tokio::time::sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(self.core.client.backoff().max);
        self.core.client.mark_metadata_stale(&self.topic);
        for mut flight in left {
            flight.response_future = self.transmit(&flight.batch).await;
            self.window.push_back(flight);
        }
    }
}

impl InFlightBatch {
    fn deliver(self, first: Delivered) {
        let offsets = first.offset.map(Offset::get);
        // The buffer is released once, because each release takes a lock that senders need.
        let mut permit: Option<OwnedSemaphorePermit> = None;
        for (index, pending) in (0_i64..).zip(self.waiting) {
            let delivered = Delivered {
                offset: offsets.map(|base| Offset::new(base + index)),
                ..first
            };
            // Ignore a failure to send the result, because the caller may have dropped its `Delivery`.
            let _ = pending.done.send(Ok(delivered));
            match &mut permit {
                Some(permit) => permit.merge(pending.permit),
                None => permit = Some(pending.permit),
            }
        }
    }
}

/// Extracts the result of the single batch from a Produce response.
fn batch_result(
    subject: &str,
    partition: PartitionId,
    response: ProduceResponse,
) -> Result<Delivered, ClientError> {
    let result = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partition_responses)
        .find(|result| result.index == partition.get())
        .ok_or_else(|| ClientError::Incomplete {
            api: ApiKey::Produce,
            subject: subject.to_owned(),
        })?;
    // DUPLICATE_SEQUENCE_NUMBER is a success: the server has the batch, but no longer knows its offset.
    if result.error_code != ErrorCode::DuplicateSequenceNumber.code() {
        let message = result.error_message.as_deref();
        ClientError::check(ApiKey::Produce, subject, result.error_code, message)?;
    }
    Ok(Delivered {
        partition,
        offset: (result.base_offset >= 0).then(|| Offset::new(result.base_offset)),
        log_append_time: (result.log_append_time_ms >= 0)
            .then(|| Timestamp::from_millis(result.log_append_time_ms)),
        throttle: Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0)),
    })
}

/// Returns the next record, taking held records before those in the queue.
async fn next(
    held: &mut VecDeque<Queued>,
    records: &mut mpsc::UnboundedReceiver<Queued>,
) -> Option<Queued> {
    if !held.is_empty() {
        return held.pop_front();
    }
    records.recv().await
}
