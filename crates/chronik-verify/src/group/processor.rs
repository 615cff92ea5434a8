//! A member that consumes, transforms and produces: each input gives one output, and a transaction commits the outputs
//! together with the offsets (KIP-447).
//!
//! After any failure, the processor joins as a new member and fetches the offsets again. Joining starts a new
//! generation, which the coordinator must write to its log. A deposed coordinator cannot write, so it cannot admit the
//! new member and give it stale offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, Connection, FetchedRecord, GroupMetadata, GroupOffsets, Stop};
use chronik_io::Rng;
use chronik_types::{ErrorCode, Offset, PartitionId, TransactionResult};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Group;
use super::membership::{Interrupt, Membership};
use crate::content::identify;
use crate::history::{Operation, Outcome};
use crate::transactions::{RecordedProducer, TransactionWorkload};
use crate::workload::value;
use crate::{Reader, Recorder};

const INPUTS_PER_TRANSACTION_MAX: usize = 500;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How long a processor that has left its group in the middle of a transaction waits before it continues that
/// transaction as a zombie. This is long enough for another member to take over the partitions.
const ZOMBIE_PAUSE: Duration = Duration::from_millis(400);

/// How a processor behaves.
#[derive(Clone, Debug)]
pub struct ProcessorOptions {
    /// The addresses of the brokers.
    pub addresses: Vec<String>,
    /// The processor's session timeout and rebalance timeout.
    pub session_timeout: Duration,
    /// The pause after each transaction.
    pub interval: Duration,
    /// The maximum time after joining before the processor leaves the group in the middle of a transaction.
    pub lifetime_max: Duration,
}

/// A transactional group member, which is one process in the history.
pub struct Processor {
    membership: Membership,
    workload: TransactionWorkload,
    /// Fetches the inputs.
    client: Client,
    producer: RecordedProducer,
    options: ProcessorOptions,
    rng: Rng,
}

/// The point in a transaction at which the member leaves its group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Departure {
    BeforeOffsets,
    BeforeCommit,
}

/// Why a member stops processing in a generation.
enum Ended {
    /// The member is stopping, has left, or does not know whether its transaction committed.
    Membership,
    Generation,
}

impl Processor {
    /// Creates a processor that has not joined its group yet.
    pub fn new(
        group: &Arc<Group>,
        workload: &TransactionWorkload,
        client: Client,
        producer: RecordedProducer,
        options: ProcessorOptions,
        rng: Rng,
    ) -> Self {
        let mut connection = client.options().connection.clone();
        // The coordinator holds a JoinGroup request for up to the rebalance timeout.
        connection.request_timeout += options.session_timeout;
        Self {
            membership: Membership::new(
                group,
                options.addresses.clone(),
                connection,
                options.session_timeout,
            ),
            workload: workload.clone(),
            client,
            producer,
            options,
            rng,
        }
    }

    /// Processes until `stop` is true.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            match Box::pin(self.serve(&mut stop)).await {
                Ok(()) => continue,
                Err(Interrupt::Fatal(reason)) => {
                    return self
                        .recorder()
                        .named_violation("group member failed", reason);
                }
                Err(interrupt) => {
                    let process = self.producer.process();
                    self.recorder()
                        .note(format_args!("{process} rejoins: {interrupt:?}"));
                }
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    fn recorder(&self) -> &Recorder {
        &self.workload.input.recorder
    }

    /// Runs one membership, from FindCoordinator to LeaveGroup.
    async fn serve(&mut self, stop: &mut watch::Receiver<bool>) -> Result<(), Interrupt> {
        // InitProducerId also ends any transaction that this member left open. The pending offsets of such a
        // transaction would block the offset fetch.
        let initialised = self.producer.initialise().await;
        initialised.map_err(|error| Interrupt::from(error.cause))?;
        let coordinator = self.membership.find().await?;
        self.membership.resign(&coordinator).await;
        let lifetime = self.rng.below(self.options.lifetime_max.as_nanos() as u64);
        let leaves_at_ns = self.recorder().stamp() + lifetime;
        while !*stop.borrow() {
            match self
                .serve_generation(&coordinator, leaves_at_ns, stop)
                .await
            {
                Ok(Ended::Membership) => break,
                Ok(Ended::Generation) | Err(Interrupt::Code(ErrorCode::RebalanceInProgress)) => {}
                Err(interrupt) => return Err(interrupt),
            }
        }
        self.membership.resign(&coordinator).await;
        Ok(())
    }

    async fn serve_generation(
        &mut self,
        coordinator: &Connection,
        leaves_at_ns: u64,
        stop: &mut watch::Receiver<bool>,
    ) -> Result<Ended, Interrupt> {
        let invoked = self.recorder().stamp();
        let joined = self.membership.join(coordinator).await?;
        let partitions = self.membership.sync(coordinator, &joined).await?;
        let generation = joined.id;
        let offsets = self.fetch_offsets(coordinator, generation, &partitions);
        let mut reader = self.open_reader(invoked, offsets.await?).await?;
        let membership = self.membership.clone();
        let mut heartbeats = pin!(send_heartbeats(&membership, coordinator, generation));
        loop {
            let inputs = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return Ok(Ended::Membership),
                interrupt = &mut heartbeats => return match interrupt {
                    Interrupt::Code(ErrorCode::RebalanceInProgress) => Ok(Ended::Generation),
                    other => Err(other),
                },
                inputs = Box::pin(poll(&mut reader)) => inputs,
            };
            let departure = [Departure::BeforeOffsets, Departure::BeforeCommit];
            let departure = (self.recorder().stamp() >= leaves_at_ns)
                .then(|| departure[self.rng.below(2) as usize]);
            let mut plan = vec![(TransactionResult::Commit, departure)];
            if self.rng.below(6) == 0 {
                plan.insert(0, (TransactionResult::Abort, None));
            }
            for (result, departure) in plan {
                let work = self.transform(coordinator, generation, &inputs, result, departure);
                if Box::pin(work).await != Some(result) || departure.is_some() {
                    return Ok(Ended::Membership);
                }
            }
            sleep(self.options.interval).await;
        }
    }

    /// Fetches the committed offsets, and retries while a transaction has pending offsets for these partitions.
    async fn fetch_offsets(
        &self,
        coordinator: &Connection,
        generation: i32,
        partitions: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, i64>, Interrupt> {
        let attempts = self.options.session_timeout.as_millis() / RETRY_BACKOFF.as_millis();
        for _ in 0..attempts {
            match self.membership.fetch_offsets(coordinator, partitions).await {
                Err(Interrupt::Code(ErrorCode::UnstableOffsetCommit)) => {}
                other => return other,
            }
            sleep(RETRY_BACKOFF).await;
            self.membership.heartbeat(coordinator, generation).await?;
        }
        Err(Interrupt::Code(ErrorCode::UnstableOffsetCommit))
    }

    /// Records the offsets that were fetched after the join that began at `invoked`, and opens a reader at those
    /// offsets.
    async fn open_reader(
        &self,
        invoked: u64,
        offsets: BTreeMap<u8, i64>,
    ) -> Result<Reader, Interrupt> {
        let input = &self.workload.input;
        let group = &self.membership.group;
        let process = self.producer.process();
        let mut ranges = Vec::new();
        for (index, offset) in offsets {
            let partition = PartitionId::new(index.into());
            let fetched = Operation::FetchTxnOffset {
                group: group.name.clone(),
                at: input.at(partition),
                offset: u64::try_from(offset).ok(),
                stable: true,
            };
            input.recorder.ended(process, invoked, Outcome::Ok, fetched);
            group.note_commit(index, offset);
            ranges.push((partition, Offset::new(offset.max(0)), Stop::Never));
        }
        Ok(Reader::open(self.client.clone(), input, process, ranges).await?)
    }

    /// Runs one transaction over the inputs, and returns its acknowledged result.
    async fn transform(
        &mut self,
        coordinator: &Connection,
        generation: i32,
        inputs: &[FetchedRecord],
        result: TransactionResult,
        departure: Option<Departure>,
    ) -> Option<TransactionResult> {
        let input = &self.workload.input;
        let output = &self.workload.output;
        let group = Arc::clone(&self.membership.group);
        let process = self.producer.process();
        let member = GroupMetadata {
            group: group.name.clone(),
            generation: Some(generation),
            member_id: Some(self.membership.member_id()),
            instance_id: None,
        };
        let mut transaction = self.producer.begin().await?;
        let mut offsets = GroupOffsets::new();
        for record in inputs {
            offsets.insert(
                (input.topic.clone(), record.partition),
                record.offset.next(),
            );
            // A corrupt record is skipped, because the reader has already reported it.
            let Some((writer, number)) = record.value.as_deref().and_then(identify) else {
                continue;
            };
            let invoked = input.recorder.stamp();
            let transform = Operation::Transform {
                group: group.name.clone(),
                input: value(writer, number),
                output: transaction
                    .send(output, output.any_partition(&self.rng))
                    .await,
            };
            input
                .recorder
                .ended(process, invoked, Outcome::Ok, transform);
        }
        if departure == Some(Departure::BeforeOffsets) {
            self.membership.resign(coordinator).await;
            sleep(ZOMBIE_PAUSE).await;
        }
        transaction.send_offsets(input, &member, &offsets).await;
        if departure == Some(Departure::BeforeCommit) {
            self.membership.resign(coordinator).await;
            sleep(ZOMBIE_PAUSE).await;
        }
        let ended = transaction.end(result).await;
        if ended == Some(TransactionResult::Commit) {
            for ((_, partition), offset) in offsets {
                group.note_commit(partition.get() as u8, offset.get());
            }
        }
        ended
    }
}

/// Sends heartbeats until one fails.
async fn send_heartbeats(
    membership: &Membership,
    coordinator: &Connection,
    generation: i32,
) -> Interrupt {
    loop {
        if let Err(interrupt) = membership.heartbeat(coordinator, generation).await {
            return interrupt;
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// Waits for one record, and returns it with the other records that have already arrived. Never returns if the member
/// has no partitions, or if the reader has failed. The reader records its own failure.
async fn poll(reader: &mut Reader) -> Vec<FetchedRecord> {
    let Some(first) = reader.next().await else {
        return std::future::pending().await;
    };
    let mut records = vec![first];
    while records.len() < INPUTS_PER_TRANSACTION_MAX
        && let Ok(Some(record)) = timeout(Duration::ZERO, reader.next()).await
    {
        records.push(record);
    }
    records
}
