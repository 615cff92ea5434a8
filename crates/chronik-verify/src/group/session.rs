//! A member that commits offsets without transactions: it joins, fetches offsets, then commits and
//! sends heartbeats until the next rebalance. `reconcile` has the loop of the consumer protocol.

mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Connection, Stop};
use chronik_types::{ErrorCode, Offset, PartitionId};
use tokio::sync::watch;

use self::reconcile::Reconciled;
use super::membership::{Interrupt, Membership};
use super::{Assignment, Consumer, Group, Protocol};
use crate::Reader;
use crate::history::{Operation, Outcome, TopicPartition};

pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

/// The next offset to read, by partition.
type Positions = BTreeMap<u8, i64>;

pub(super) struct Session {
    pub(super) group: Arc<Group>,
    pub(super) membership: Membership,
    pub(super) consumer: Option<Consumer>,
    pub(super) assignment: watch::Sender<Assignment>,
    pub(super) stop: watch::Receiver<bool>,
}

impl Session {
    /// Runs until the member leaves or fails. A consumer also records its failure as a violation.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let result = self.retry().await;
        if let (Err(reason), Some(consumer)) = (&result, &self.consumer) {
            let recorder = &consumer.workload.recorder;
            recorder.named_violation("group member failed", reason);
        }
        result
    }

    async fn retry(&mut self) -> Result<(), String> {
        let protocol = self.group.options.protocol;
        let mut reconciled = Reconciled::default();
        while !*self.stop.borrow() {
            let ended = match protocol {
                Protocol::Classic => self.serve().await,
                Protocol::Consumer => self.reconcile(&mut reconciled).await,
            };
            self.assignment.send_modify(|own| own.partitions.clear());
            match ended {
                Ok(()) => break,
                Err(Interrupt::Code(
                    ErrorCode::UnknownMemberId
                    | ErrorCode::FencedMemberEpoch
                    | ErrorCode::GroupIdNotFound,
                )) if protocol == Protocol::Consumer => reconciled = Reconciled::default(),
                // The member keeps its state and retries. The response to its next heartbeat either has the current
                // epoch or fences the member.
                Err(Interrupt::Code(ErrorCode::StaleMemberEpoch))
                    if protocol == Protocol::Consumer => {}
                Err(Interrupt::Code(ErrorCode::UnknownMemberId)) => {
                    self.membership.forget_member_id()
                }
                // The member retries after these errors, because the group is rebalancing, or the coordinator is
                // recovering or moving.
                Err(
                    Interrupt::Disconnected
                    | Interrupt::Code(
                        ErrorCode::RebalanceInProgress
                        | ErrorCode::IllegalGeneration
                        | ErrorCode::NotCoordinator
                        | ErrorCode::CoordinatorNotAvailable
                        | ErrorCode::CoordinatorLoadInProgress
                        | ErrorCode::RequestTimedOut
                        | ErrorCode::NotEnoughReplicas,
                    ),
                ) => {}
                Err(Interrupt::Code(code)) => {
                    return Err(format!("a group member received {}", code.name()));
                }
                Err(Interrupt::Fatal(reason)) => return Err(reason),
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    /// Runs successive generations with one coordinator. Returns `Ok` once the member has left.
    async fn serve(&mut self) -> Result<(), Interrupt> {
        let coordinator = self.membership.find().await?;
        loop {
            let invoked = self.stamp_assignment();
            let joined = self.membership.join(&coordinator).await?;
            let partitions = self.membership.sync(&coordinator, &joined).await?;
            let generation = joined.id;
            self.record_assignment(invoked, generation, &partitions);
            let fetched = self.fetch_offsets(&coordinator, generation, &partitions);
            let positions = fetched.await?;
            let reader = self.open_reader(&positions).await?;
            let positions = watch::Sender::new(positions);
            self.assignment.send_replace(Assignment {
                generation,
                partitions,
            });
            // The reader runs for the whole generation. If each round of commits interrupted it, it might never finish
            // connecting to a new leader.
            let ended = tokio::select! {
                biased;
                ended = self.commit_until_stopped(&coordinator, generation, &positions) => ended,
                never = consume(reader, &positions) => match never {},
            };
            match ended {
                Ok(()) => return self.membership.leave(&coordinator).await,
                Err(Interrupt::Code(ErrorCode::RebalanceInProgress)) => {}
                Err(interrupt) => return Err(interrupt),
            }
        }
    }

    async fn commit_until_stopped(
        &self,
        coordinator: &Connection,
        generation: i32,
        positions: &watch::Sender<Positions>,
    ) -> Result<(), Interrupt> {
        while !*self.stop.borrow() {
            self.commit_all(coordinator, generation, positions).await?;
            self.membership.heartbeat(coordinator, generation).await?;
            tokio::time::sleep(self.group.options.commit_interval).await;
        }
        Ok(())
    }

    async fn commit_all(
        &self,
        coordinator: &Connection,
        generation: i32,
        positions: &watch::Sender<Positions>,
    ) -> Result<(), Interrupt> {
        if self.consumer.is_none() {
            positions.send_modify(|all| all.values_mut().for_each(|position| *position += 1));
        }
        let current = positions.borrow().clone();
        for (partition, position) in current {
            self.commit(coordinator, generation, partition, position)
                .await?;
        }
        Ok(())
    }

    async fn open_reader(&self, positions: &Positions) -> Result<Option<Reader>, Interrupt> {
        let Some(consumer) = &self.consumer else {
            return Ok(None);
        };
        let range = |(partition, position): (&u8, &i64)| {
            let partition = PartitionId::new((*partition).into());
            (partition, Offset::new(*position), Stop::Never)
        };
        let client = consumer.client.clone();
        let ranges = positions.iter().map(range);
        let reader = Reader::open(
            client,
            &consumer.workload,
            consumer.process,
            ranges.collect(),
        );
        Ok(Some(reader.await?))
    }

    /// Fetches and checks the committed offsets of newly assigned partitions.
    async fn fetch_offsets(
        &self,
        coordinator: &Connection,
        generation: i32,
        partitions: &BTreeSet<u8>,
    ) -> Result<Positions, Interrupt> {
        let committed = self.group.committed.borrow().clone();
        let invoked = self.stamp();
        let fetched = self.membership.fetch_offsets(coordinator, partitions);
        let mut positions = BTreeMap::new();
        for (partition, offset) in fetched.await? {
            self.record(invoked, Outcome::Ok, partition, |at| {
                Operation::FetchOffset {
                    group: self.group.name.clone(),
                    at,
                    generation: self.recorded_generation(generation),
                    offset: u64::try_from(offset).ok(),
                }
            });
            let checked = self.group.check_offset(partition, offset, &committed);
            checked.map_err(Interrupt::Fatal)?;
            positions.insert(partition, offset.max(0));
        }
        Ok(positions)
    }

    async fn commit(
        &self,
        coordinator: &Connection,
        generation: i32,
        partition: u8,
        position: i64,
    ) -> Result<(), Interrupt> {
        let invoked = self.stamp();
        let commit = self
            .membership
            .commit(coordinator, generation, partition, position);
        let result = commit.await;
        // A failed commit is recorded with an unknown outcome. A coordinator that loses the leadership of its partition
        // returns an error, although the commit may survive on the new leader.
        let outcome = result.as_ref().map_or(Outcome::Unknown, |()| Outcome::Ok);
        self.record(invoked, outcome, partition, |at| Operation::CommitOffset {
            group: self.group.name.clone(),
            at,
            offset: position.unsigned_abs(),
            generation: self.recorded_generation(generation),
            reset: false,
        });
        result?;
        self.group.note_commit(partition, position);
        Ok(())
    }

    /// The generation to record in the history. Returns `None` in the consumer protocol, because members there commit
    /// in different member epochs at the same time.
    fn recorded_generation(&self, generation: i32) -> Option<u32> {
        (self.group.options.protocol == Protocol::Classic).then(|| generation.unsigned_abs())
    }

    /// The current time for an operation in the history, or 0 if the member does not consume.
    fn stamp(&self) -> u64 {
        let consumer = self.consumer.as_ref();
        consumer.map_or(0, |consumer| consumer.workload.recorder.stamp())
    }

    /// The start time of a join, or `None` if the group does not record assignments.
    fn stamp_assignment(&self) -> Option<u64> {
        self.group.options.records_assignments.then(|| self.stamp())
    }

    fn record_assignment(&self, invoked: Option<u64>, generation: i32, partitions: &BTreeSet<u8>) {
        let (Some(invoked), Some(consumer)) = (invoked, &self.consumer) else {
            return;
        };
        let at = |partition: &u8| consumer.workload.at(PartitionId::new((*partition).into()));
        let own = Operation::Own {
            group: self.group.name.clone(),
            generation: generation.unsigned_abs(),
            member: self.membership.member_id(),
            from_ns: self.stamp(),
            partitions: partitions.iter().map(at).collect(),
        };
        let recorder = &consumer.workload.recorder;
        recorder.ended(consumer.process, invoked, Outcome::Ok, own);
    }

    /// Records a consumer's operation on one partition.
    fn record(
        &self,
        invoked: u64,
        outcome: Outcome,
        partition: u8,
        operation: impl FnOnce(TopicPartition) -> Operation,
    ) {
        if let Some(Consumer {
            workload, process, ..
        }) = &self.consumer
        {
            let operation = operation(workload.at(PartitionId::new(partition.into())));
            workload
                .recorder
                .ended(*process, invoked, outcome, operation);
        }
    }
}

/// Advances the positions past every record that is read. Never returns.
async fn consume(reader: Option<Reader>, positions: &watch::Sender<Positions>) -> Infallible {
    if let Some(mut reader) = reader {
        while let Some(record) = reader.next().await {
            let partition = u8::try_from(record.partition.get());
            let partition = partition.expect("the reader was opened with these partitions");
            positions.send_modify(|all| {
                all.insert(partition, record.offset.next().get());
            });
        }
    }
    std::future::pending().await
}
