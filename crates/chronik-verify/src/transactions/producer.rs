//! A transactional producer that records its operations, and starts again after any failure.
//!
//! In version 1 of the transaction protocol, a delayed request can take effect in the producer's next transaction, and
//! no broker can prevent that. If a transaction lasted as long as the request timeout, one of its requests may still be
//! under way. The producer therefore gets a new epoch after such a transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use chronik_client::{
    Client, Delivery, GroupMetadata, GroupOffsets, SendError, TransactionError,
    TransactionErrorKind, TransactionOptions, TransactionalProducer,
};
use chronik_io::Rng;
use chronik_types::{PartitionId, TransactionResult, TransactionVersion};
use tokio::time::{sleep, timeout};

use super::TransactionWorkload;
use crate::history::{Operation, Outcome, TopicPartition, Transaction, Value};
use crate::workload::{produced_in, value};
use crate::{Recorder, Workload};

const VALUE_BYTES_MAX: u64 = 300;
const RECORDS_PER_TRANSACTION_MAX: u64 = 6;
/// The maximum number of attempts to end a transaction. After a failed attempt, the producer repeats the request, or
/// aborts if the error requires an abort.
const END_CALLS_MAX: usize = 3;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A transactional producer that appears as one process in the history.
#[derive(Debug)]
pub struct RecordedProducer {
    client: Client,
    recorder: Recorder,
    process: u32,
    transactional_id: String,
    options: TransactionOptions,
    /// The producer between transactions. `None` during a transaction, and when the next transaction needs
    /// InitProducerId.
    idle: Option<TransactionalProducer>,
    next_transaction: Arc<AtomicU32>,
    next_record: u64,
}

/// A transaction that has begun. Dropping it before [`Self::flush`] leaves its sends unrecorded.
#[derive(Debug)]
pub struct OpenTransaction<'a> {
    owner: &'a mut RecordedProducer,
    producer: TransactionalProducer,
    id: Transaction,
    began_ns: u64,
    pending: Vec<PendingSend>,
    /// False once a record or an offset was not acknowledged.
    is_intact: bool,
}

#[derive(Debug)]
struct PendingSend {
    invoked_ns: u64,
    at: TopicPartition,
    value: Value,
    delivery: Result<Delivery, TransactionError>,
}

impl RecordedProducer {
    pub(super) fn new(
        workload: &TransactionWorkload,
        client: Client,
        process: u32,
        transactional_id: String,
        options: TransactionOptions,
    ) -> Self {
        Self {
            client,
            recorder: workload.input.recorder.clone(),
            process,
            transactional_id,
            options,
            idle: None,
            next_transaction: Arc::clone(&workload.next_transaction),
            next_record: 0,
        }
    }

    /// The producer's process number in the history.
    pub fn process(&self) -> u32 {
        self.process
    }

    /// The transactional id that the next transaction uses.
    pub fn transactional_id(&self) -> &str {
        &self.transactional_id
    }

    /// Continues with another transactional id and timeout. An open transaction of the old id stays open.
    pub fn switch_to(&mut self, transactional_id: String, timeout: Duration) {
        self.transactional_id = transactional_id;
        self.options.timeout = timeout;
        self.idle = None;
    }

    /// Sends InitProducerId if the next transaction needs it.
    pub async fn initialise(&mut self) -> Result<(), TransactionError> {
        if self.idle.is_none() {
            let client = self.client.clone();
            let id = &self.transactional_id;
            let init = TransactionalProducer::init(client, id, self.options.clone());
            let producer = Box::pin(init).await.inspect_err(|error| self.note(error))?;
            self.idle = Some(producer);
        }
        Ok(())
    }

    /// Begins a transaction. If InitProducerId fails, backs off and returns `None`.
    pub async fn begin(&mut self) -> Option<OpenTransaction<'_>> {
        if self.initialise().await.is_err() {
            sleep(RETRY_BACKOFF).await;
        }
        let producer = self.idle.take()?;
        let id = Transaction(self.next_transaction.fetch_add(1, Ordering::Relaxed));
        let identity = producer.identity();
        let protocol = producer.protocol();
        self.note(format_args!(
            "transaction {} begins as {}/{} in {protocol:?}",
            id.0, identity.id, identity.epoch
        ));
        Some(OpenTransaction {
            producer,
            id,
            began_ns: self.recorder.stamp(),
            pending: Vec::new(),
            is_intact: true,
            owner: self,
        })
    }

    fn note(&self, what: impl std::fmt::Display) {
        let process = self.process;
        let id = &self.transactional_id;
        self.recorder.note(format_args!("{process} {id}: {what}"));
    }
}

impl OpenTransaction<'_> {
    /// Returns the underlying producer, for requests that are not recorded in the history.
    pub fn producer(&mut self) -> &mut TransactionalProducer {
        &mut self.producer
    }

    /// Queues one record, and returns its value.
    pub async fn send(&mut self, workload: &Workload, partition: PartitionId) -> Value {
        let process = self.owner.process;
        let number = self.owner.next_record;
        self.owner.next_record += 1;
        let invoked_ns = self.owner.recorder.stamp();
        let record = workload.record(process, number, VALUE_BYTES_MAX);
        let delivery = Box::pin(self.producer.send(&workload.topic, partition, record)).await;
        self.pending.push(PendingSend {
            invoked_ns,
            at: workload.at(partition),
            value: value(process, number),
            delivery,
        });
        value(process, number)
    }

    /// Queues a few records for random partitions of these topics, with a pause after each.
    pub async fn send_some(&mut self, topics: &[Workload], rng: &Rng, interval: Duration) {
        for _ in 0..=rng.below(RECORDS_PER_TRANSACTION_MAX) {
            let workload = &topics[rng.below(topics.len() as u64) as usize];
            self.send(workload, workload.any_partition(rng)).await;
            if !interval.is_zero() {
                sleep(interval).await;
            }
        }
    }

    /// Adds a group's offsets for the workload's topic to the transaction.
    pub async fn send_offsets(
        &mut self,
        workload: &Workload,
        member: &GroupMetadata,
        offsets: &GroupOffsets,
    ) {
        // The entries are recorded before the request is sent, so that the history has them even if the run is cut
        // short.
        for ((_, partition), offset) in offsets {
            let commit = Operation::CommitTxnOffset {
                transaction: self.id,
                group: member.group.clone(),
                at: workload.at(*partition),
                offset: offset.get().unsigned_abs(),
            };
            self.record(self.owner.recorder.stamp(), Outcome::Unknown, commit);
        }
        if let Err(error) = Box::pin(self.producer.send_offsets(member, offsets)).await {
            self.owner.note(error);
            self.is_intact = false;
        }
    }

    /// Waits for the queued records and records their results. Returns whether the transaction can still commit.
    pub async fn flush(&mut self) -> bool {
        for send in std::mem::take(&mut self.pending) {
            let result = match send.delivery {
                Ok(delivery) => delivery.await,
                Err(error) => Err(SendError {
                    cause: error.cause,
                    maybe_written: false,
                }),
            };
            if let Err(error) = &result {
                self.owner.note(format_args!("{}: {error}", send.value));
                self.is_intact = false;
            }
            let (outcome, operation) = produced_in(Some(self.id), send.at, send.value, &result);
            self.record(send.invoked_ns, outcome, operation);
        }
        self.is_intact
    }

    /// Ends the transaction; aborts if it cannot commit. Returns the acknowledged result.
    pub async fn end(mut self, mut result: TransactionResult) -> Option<TransactionResult> {
        if !self.flush().await {
            result = TransactionResult::Abort;
        }
        for _ in 0..END_CALLS_MAX {
            let invoked = self.owner.recorder.stamp();
            let ended = match result {
                TransactionResult::Commit => Box::pin(self.producer.commit()).await,
                TransactionResult::Abort => Box::pin(self.producer.abort()).await,
            };
            self.record_end(invoked, result, outcome_of(&ended));
            match ended.inspect_err(|error| self.owner.note(error)) {
                Ok(()) => {
                    self.keep_producer();
                    return Some(result);
                }
                Err(error) => match error.kind {
                    TransactionErrorKind::Failed | TransactionErrorKind::Unknown => {}
                    TransactionErrorKind::Abortable => result = TransactionResult::Abort,
                    TransactionErrorKind::Fenced => break,
                },
            }
        }
        None
    }

    /// Ends the transaction in a random way. Usually the producer commits. In the other cases it aborts, crashes during
    /// the commit, or is fenced and still tries to commit as a zombie.
    pub async fn end_at_random(mut self, workload: &Workload, rng: &Rng) {
        let result = match rng.below(20) {
            0 => {
                return self
                    .crash_in_commit(Duration::from_millis(rng.below(10)))
                    .await;
            }
            1 => {
                self.fence().await;
                if rng.below(2) == 0 {
                    self.send(workload, workload.any_partition(rng)).await;
                }
                TransactionResult::Commit
            }
            2..=5 => TransactionResult::Abort,
            _ => TransactionResult::Commit,
        };
        self.end(result).await;
    }

    /// Requests the commit, and drops the producer once `after` has elapsed, as if it had crashed.
    pub async fn crash_in_commit(mut self, after: Duration) {
        if self.flush().await {
            let invoked = self.owner.recorder.stamp();
            let ended = timeout(after, Box::pin(self.producer.commit())).await;
            let outcome = ended.map_or(Outcome::Unknown, |ended| outcome_of(&ended));
            self.record_end(invoked, TransactionResult::Commit, outcome);
        }
    }

    /// Starts a second producer with the same transactional id, which aborts this transaction.
    pub async fn fence(&mut self) {
        let is_open = !self.pending.is_empty() && self.flush().await;
        let invoked = self.owner.recorder.stamp();
        if is_open && self.owner.initialise().await.is_ok() {
            self.record_end(invoked, TransactionResult::Abort, Outcome::Ok);
        }
    }

    fn keep_producer(self) {
        let duration = Duration::from_nanos(self.owner.recorder.stamp() - self.began_ns);
        let request_timeout = self.owner.client.options().connection.request_timeout;
        if self.producer.protocol() == TransactionVersion::V2 || duration < request_timeout {
            self.owner.idle.get_or_insert(self.producer);
        }
    }

    fn record_end(&self, invoked: u64, result: TransactionResult, outcome: Outcome) {
        let end = Operation::EndTransaction {
            transaction: self.id,
            commit: result.is_commit(),
        };
        self.record(invoked, outcome, end);
    }

    fn record(&self, invoked: u64, outcome: Outcome, operation: Operation) {
        let owner = &*self.owner;
        owner
            .recorder
            .ended(owner.process, invoked, outcome, operation);
    }
}

fn outcome_of(ended: &Result<(), TransactionError>) -> Outcome {
    match ended {
        Ok(()) => Outcome::Ok,
        Err(error) if error.kind == TransactionErrorKind::Unknown => Outcome::Unknown,
        Err(_) => Outcome::Fail,
    }
}
