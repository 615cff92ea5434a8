//! One producer: a task that creates the records that are due, batches them and pipelines requests.
//!
//! The producer batches as Kafka's Java client does. A request has one batch for each partition that the broker leads.
//! A batch accepts records until it is full, or until its linger time is over and it can be sent. Records without a key
//! go to the same partition until that partition's batch is complete (sticky partitioning). Retriable errors are
//! retried until `--timeout` expires.
//!
//! Out of scope: recovery from other errors, which end the run.

mod partition;
mod request;
mod schedule;

use std::sync::Arc;

use chronik_client::{ClientError, partition_for_key};
use chronik_protocol::BatchError;
use chronik_types::{CollectBTree, ErrorCode};
use chronik_verify::content;

use self::partition::{Batch, Partition};
use self::request::Results;
use self::schedule::{Next, Schedule};
use crate::alarm::Alarm;
use crate::ledger::Streams;
use crate::meter::{Meter, nanos};
use crate::payload::{self, Stamp};
use crate::router::{LinkId, Router};
use crate::run::Context;

/// The maximum unacknowledged bytes of a producer. The limit is raised if the in-flight requests need more.
const BUFFER_BYTES: usize = 32 << 20;
/// The bytes that a producer creates before it checks for responses.
const ROUND_BYTES: usize = 1 << 20;
/// The maximum number of bytes that a record takes in a batch beyond its key and value.
const RECORD_OVERHEAD: usize = 16;
/// The minimum time that a producer sleeps until its next record is due. At a high rate, the producer therefore creates
/// several records at a time instead of waking up for each record.
const ROUND_INTERVAL_NS: u64 = 100_000;

/// The results of one or more producers.
#[derive(Debug, Default)]
pub(crate) struct Produced {
    pub(crate) acknowledged: Streams,
    /// The offset after the last acknowledged record, indexed by partition.
    pub(crate) end_offsets: Vec<i64>,
    pub(crate) retried_batches: u64,
    /// The number of records that were due at a fixed rate but were never created.
    pub(crate) unsent: u64,
    pub(crate) error: Option<String>,
}

impl Produced {
    /// Adds the result of another producer.
    pub(crate) fn merge(&mut self, other: Self) {
        self.acknowledged.extend(other.acknowledged);
        self.end_offsets.resize(other.end_offsets.len(), 0);
        for (own, other) in self.end_offsets.iter_mut().zip(other.end_offsets) {
            *own = other.max(*own);
        }
        self.retried_batches += other.retried_batches;
        self.unsent += other.unsent;
        self.error = self.error.take().or(other.error);
    }
}

pub(crate) struct Producer {
    context: Arc<Context>,
    /// The producer's index in the schedule, from 0.
    id: u32,
    /// The producer number that is written into the records. It differs from `id` if the topic has records of an
    /// earlier load.
    pub(crate) writer: u32,
    router: Router<Results>,
    alarm: Alarm,
    partitions: Vec<Partition>,
    /// The partition that currently receives the records without a key.
    sticky: usize,
    /// The partition that the next request considers first.
    first_in_request: usize,
    /// `buffered` counts the records that were created but not yet acknowledged. `in_flight` counts the subset that has
    /// been sent.
    buffered: u64,
    in_flight: u64,
    value: Vec<u8>,
    retried_batches: u64,
    last_error: Option<ClientError>,
}

impl Producer {
    /// Connects to the leaders and obtains a producer id in advance, so that neither step is part of the measurement.
    pub(crate) async fn connect(context: Arc<Context>, id: u32) -> Result<Self, String> {
        let options = &context.options;
        let target = &context.target;
        let identity = if options.idempotent {
            Some(
                target
                    .client
                    .init_producer_id()
                    .await
                    .map_err(|e| e.to_string())?,
            )
        } else {
            None
        };
        let partition = |index| Partition::new(index, options.codec, identity);
        Ok(Self {
            id,
            writer: id,
            router: Router::connect(target.clone(), options.timeout).await?,
            alarm: Alarm::new().map_err(|error| format!("cannot start a thread: {error}"))?,
            partitions: (0..target.partitions).map(partition).collect(),
            sticky: id as usize % target.partitions,
            first_in_request: 0,
            buffered: 0,
            in_flight: 0,
            value: Vec::with_capacity(options.record_size),
            retried_batches: 0,
            last_error: None,
            context,
        })
    }

    /// Produces until the schedule ends and every record is acknowledged, or until an error occurs.
    pub(crate) async fn run(mut self, begin_ns: u64, meter: Arc<Meter>) -> Produced {
        let mut schedule =
            Schedule::new(&self.context.options, self.id, begin_ns, meter.start_ns());
        let error = self.produce(&mut schedule, &meter).await.err();
        if error.is_some() {
            self.context.stop_producers();
        }
        let end_offsets = self.partitions.iter().map(|p| p.end_offset).collect();
        let streams = (0..).zip(self.partitions);
        Produced {
            acknowledged: streams
                .map(|(index, p)| ((index, self.writer), p.acknowledged))
                .collect_btree(),
            end_offsets,
            retried_batches: self.retried_batches,
            unsent: schedule.unsent(),
            error,
        }
    }

    async fn produce(&mut self, schedule: &mut Schedule, meter: &Meter) -> Result<(), String> {
        let invalid = |error: BatchError| format!("cannot encode a batch: {error}");
        while !self.context.are_producers_stopped() {
            let now_ns = self.context.now_ns();
            self.create_records(schedule, now_ns).map_err(invalid)?;
            let next = schedule.peek(now_ns);
            if next == Next::Done && self.buffered == 0 {
                break;
            }
            // Once the schedule has ended, no more records arrive, so open batches are sent without waiting for their
            // linger time.
            let lingered_ns = if next == Next::Done {
                Some(u64::MAX)
            } else {
                now_ns.checked_sub(nanos(self.context.options.linger))
            };
            self.send_requests(lingered_ns).map_err(invalid)?;
            let has_more = matches!(next, Next::Due(_)) && self.has_buffer_space();
            let deadline = self
                .next_deadline_ns(next, now_ns)
                .map(|at| self.context.instant(at));
            tokio::select! {
                biased;
                event = self.router.next() => match event.map_err(|error| error.to_string())? {
                    Some(results) => self.handle_results(results, meter)?,
                    None => self.check_progress()?,
                },
                // Yielding lets the connections write the requests that were just queued.
                () = tokio::task::yield_now(), if has_more => {}
                () = self.alarm.wait(deadline), if !has_more => {}
            }
        }
        Ok(())
    }

    fn buffer_records(&self) -> u64 {
        let options = &self.context.options;
        let request = options
            .batch_size
            .saturating_mul(self.partitions.len())
            .min(options.request_size);
        let bytes = BUFFER_BYTES.max(request * (options.max_in_flight + 1));
        (bytes / options.record_size).max(options.max_in_flight) as u64
    }

    /// Returns how many more records the producer may create now. Without a fixed rate, the producer holds at most one
    /// unsent batch's worth of records per partition. The latency then measures the broker, and not time in a long
    /// client queue.
    fn buffer_space(&self) -> u64 {
        let options = &self.context.options;
        let space = self.buffer_records().saturating_sub(self.buffered);
        if options.rate.is_some() {
            return space;
        }
        let batch_records = options.batch_size.div_ceil(options.record_size);
        let waiting_max = (batch_records * self.partitions.len()) as u64;
        space.min(waiting_max.saturating_sub(self.buffered - self.in_flight))
    }

    fn has_buffer_space(&self) -> bool {
        self.buffer_space() > 0
    }

    fn create_records(&mut self, schedule: &mut Schedule, now_ns: u64) -> Result<(), BatchError> {
        let context = Arc::clone(&self.context);
        let options = &context.options;
        let count = self.partitions.len();
        let timestamp_ms = content::now().as_millis();
        let full_above = options
            .batch_size
            .saturating_sub(context.record_bytes() + RECORD_OVERHEAD);
        let sticky_since_ns = self.partitions[self.sticky].open_since_ns();
        if sticky_since_ns.is_some_and(|since| now_ns >= since + nanos(options.linger))
            && options.rate.is_some()
        {
            self.sticky = (self.sticky + 1) % count;
        }
        let round = ROUND_BYTES.div_ceil(options.record_size) as u64;
        for _ in 0..self.buffer_space().min(round) {
            let Next::Due(due_ns) = schedule.peek(now_ns) else {
                break;
            };
            let position = schedule.advance(due_ns);
            let key = (options.keys > 0).then(|| payload::key(self.id, position, options.keys));
            let key = key.as_ref().map(|key| &key[..]);
            let by_key = |key| partition_for_key(key, count as i32).get() as usize;
            let index = key
                .filter(|_| !options.ignore_keys)
                .map_or(self.sticky, by_key);
            let partition = &mut self.partitions[index];
            let stamp = Stamp {
                producer: self.writer,
                partition: index as u32,
                number: partition.next_number,
                due_ns,
            };
            context.payloads.write(&mut self.value, stamp, key);
            self.buffered += 1;
            if partition.push(due_ns, timestamp_ms, key, &self.value)? > full_above {
                partition.seal()?;
                self.sticky = (index + 1) % count;
            }
        }
        Ok(())
    }

    /// Sends requests until every connection is at its limit or has nothing to send.
    fn send_requests(&mut self, lingered_ns: Option<u64>) -> Result<(), BatchError> {
        loop {
            let mut has_sent = false;
            for link in self.router.links_below(self.context.options.max_in_flight) {
                let batches = self.take_batches(link, lingered_ns)?;
                if !batches.is_empty() {
                    has_sent = true;
                    self.router
                        .send(link, |to| request::send(&self.context, to, batches));
                }
            }
            if !has_sent {
                return Ok(());
            }
        }
    }

    fn take_batches(
        &mut self,
        link: LinkId,
        lingered_ns: Option<u64>,
    ) -> Result<Vec<Batch>, BatchError> {
        let count = self.partitions.len();
        let first = self.first_in_request;
        let mut batches = Vec::new();
        let mut bytes = 0;
        for index in (first..count).chain(0..first) {
            if self.router.leader(index) != Some(link) {
                continue;
            }
            if bytes >= self.context.options.request_size {
                self.first_in_request = index;
                break;
            }
            let Some(batch) = self.partitions[index].take(lingered_ns)? else {
                continue;
            };
            if index == self.sticky && self.partitions[index].open_since_ns().is_none() {
                self.sticky = (index + 1) % count;
            }
            bytes += batch.bytes.len();
            self.in_flight += batch.records();
            batches.push(batch);
        }
        Ok(batches)
    }

    /// Returns the time at which the next record is due or the next batch's linger time ends. A batch whose linger time
    /// is already over sets no deadline, because it is waiting for a response or a leader.
    fn next_deadline_ns(&self, next: Next, now_ns: u64) -> Option<u64> {
        let linger_ns = nanos(self.context.options.linger);
        let open = self.partitions.iter().filter_map(Partition::open_since_ns);
        let lingered = open
            .map(|since| since + linger_ns)
            .filter(|at| *at > now_ns);
        let record = match next {
            Next::At(due_ns) => Some(due_ns.max(now_ns + ROUND_INTERVAL_NS)),
            Next::Due(_) | Next::Done => None,
        };
        lingered.chain(record).min()
    }

    fn handle_results(&mut self, results: Results, meter: &Meter) -> Result<(), String> {
        let now_ns = self.context.now_ns();
        let mut fatal = None;
        for (batch, result) in results {
            let index = batch.partition;
            let partition = &mut self.partitions[index];
            self.in_flight -= batch.records();
            match result {
                Ok(base_offset) => {
                    partition.acknowledge(&batch, base_offset);
                    self.buffered -= batch.records();
                    meter.record(now_ns, index, &batch.due);
                }
                Err(error) => {
                    // The broker rejects the batches that follow a failed batch with OUT_OF_ORDER_SEQUENCE_NUMBER, so
                    // that error is not fatal here.
                    let is_follow_up = partition.has_failed_batch()
                        && error.code() == Some(ErrorCode::OutOfOrderSequenceNumber);
                    partition.fail(batch, now_ns);
                    self.retried_batches += 1;
                    if error.is_retriable() {
                        self.last_error = Some(error);
                    } else if !is_follow_up {
                        fatal.get_or_insert_with(|| format!("a producer failed: {error}"));
                    }
                }
            }
            if partition.requeue_failed() {
                self.router.invalidate(index);
            }
        }
        fatal.map_or(Ok(()), Err)
    }

    /// Fails if a partition has been failing for longer than `--timeout`. It is enough to call this after each leader
    /// look-up, because every failure triggers a look-up.
    fn check_progress(&self) -> Result<(), String> {
        let timeout = self.context.options.timeout;
        let limit_ns = self.context.now_ns().saturating_sub(nanos(timeout));
        let is_stuck = |p: &Partition| p.failing_since_ns.is_some_and(|since| since < limit_ns);
        match (self.partitions.iter().position(is_stuck), &self.last_error) {
            (Some(index), Some(error)) => Err(format!(
                "partition {index} acknowledged nothing for {timeout:?} (--timeout): {error}"
            )),
            _ => Ok(()),
        }
    }
}
