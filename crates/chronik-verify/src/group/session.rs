//! One member's side of the classic group protocol: find the coordinator, join, sync, fetch
//! offsets, then commit and heartbeat until the next rebalance.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{ClientError, Connection, ConnectionOptions, Stop};
use chronik_protocol::{ApiKey, Encoder, Limits, Message, decode_assignment, generated as m};
use chronik_types::{ErrorCode, Offset, PartitionId};
use tokio::sync::watch;

use super::{Assignment, Consumer, Group};
use crate::Reader;
use crate::history::{Operation, Outcome, TopicPartition};

const FIND_COORDINATOR: i16 = 4;
const JOIN_GROUP: i16 = 7;
const SYNC_GROUP: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE_GROUP: i16 = 4;
const OFFSET_FETCH: i16 = 8;
const OFFSET_COMMIT: i16 = 8;

/// The versions that a member sends. Every Kafka since 3.0 supports them.
pub(crate) const API_VERSIONS: [(ApiKey, i16); 7] = [
    (ApiKey::FindCoordinator, FIND_COORDINATOR),
    (ApiKey::JoinGroup, JOIN_GROUP),
    (ApiKey::SyncGroup, SYNC_GROUP),
    (ApiKey::Heartbeat, HEARTBEAT),
    (ApiKey::LeaveGroup, LEAVE_GROUP),
    (ApiKey::OffsetFetch, OFFSET_FETCH),
    (ApiKey::OffsetCommit, OFFSET_COMMIT),
];

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "roundrobin";
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

/// The next offset to read, by partition.
type Positions = BTreeMap<u8, i64>;

pub(super) struct Session {
    pub(super) group: Arc<Group>,
    pub(super) addresses: Vec<String>,
    pub(super) options: ConnectionOptions,
    pub(super) consumer: Option<Consumer>,
    pub(super) assignment: watch::Sender<Assignment>,
    pub(super) stop: watch::Receiver<bool>,
    pub(super) member_id: String,
}

/// Why a member stops working with its coordinator.
enum Interrupt {
    Disconnected,
    Code(ErrorCode),
    Fatal(String),
}

impl From<ClientError> for Interrupt {
    fn from(_: ClientError) -> Self {
        Self::Disconnected
    }
}

fn check(code: i16) -> Result<(), Interrupt> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(Interrupt::Code(code)),
        None => Err(Interrupt::Fatal(format!("unknown error code {code}"))),
    }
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
        while !*self.stop.borrow() {
            let ended = self.serve().await;
            self.assignment.send_modify(|own| own.partitions.clear());
            match ended {
                Ok(()) => break,
                Err(Interrupt::Code(ErrorCode::UnknownMemberId)) => self.member_id.clear(),
                // The coordinator recovers or moves.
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

    /// Runs generation after generation with one coordinator; `Ok` once the member has left.
    async fn serve(&mut self) -> Result<(), Interrupt> {
        let coordinator = self.find().await?;
        loop {
            let invoked = self.stamp_assignment();
            let joined = self.join(&coordinator).await?;
            let partitions = self.sync(&coordinator, &joined).await?;
            let generation = joined.generation_id;
            self.record_assignment(invoked, generation, &partitions);
            let fetched = self.fetch_offsets(&coordinator, generation, &partitions);
            let positions = fetched.await?;
            let reader = self.open_reader(&positions).await?;
            let positions = watch::Sender::new(positions);
            self.assignment.send_replace(Assignment {
                generation,
                partitions,
            });
            // Reading runs for the whole generation: a fetcher that is interrupted for each round
            // of commits may never finish connecting to a new leader.
            let ended = tokio::select! {
                biased;
                ended = self.commit_until_stopped(&coordinator, generation, &positions) => ended,
                never = consume(reader, &positions) => match never {},
            };
            match ended {
                Ok(()) => return self.leave(&coordinator).await,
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
            if self.consumer.is_none() {
                positions.send_modify(|all| all.values_mut().for_each(|position| *position += 1));
            }
            let current = positions.borrow().clone();
            for (partition, position) in current {
                self.commit(coordinator, generation, partition, position)
                    .await?;
            }
            self.heartbeat(coordinator, generation).await?;
            tokio::time::sleep(self.group.options.commit_interval).await;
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
        let (client, ranges) = (consumer.client.clone(), positions.iter().map(range));
        let reader = Reader::open(
            client,
            &consumer.workload,
            consumer.process,
            ranges.collect(),
        );
        Ok(Some(reader.await?))
    }

    async fn heartbeat(&self, coordinator: &Connection, generation: i32) -> Result<(), Interrupt> {
        let request = m::HeartbeatRequest {
            group_id: self.group.name.as_str().into(),
            generation_id: generation,
            member_id: self.member_id.as_str().into(),
            ..Default::default()
        };
        check(coordinator.call(&request, HEARTBEAT).await?.error_code)
    }

    async fn find(&mut self) -> Result<Connection, Interrupt> {
        let request = m::FindCoordinatorRequest {
            coordinator_keys: vec![self.group.name.as_str().into()],
            ..Default::default()
        };
        // Each attempt goes to the next node, because this one's metadata may be stale.
        let address = self.addresses[0].clone();
        self.addresses.rotate_left(1);
        let response = self
            .connect(&address)
            .await?
            .call(&request, FIND_COORDINATOR)
            .await?;
        let found = &response.coordinators[0];
        check(found.error_code)?;
        let address = match found.host.contains(':') {
            true => format!("[{}]:{}", found.host, found.port),
            false => format!("{}:{}", found.host, found.port),
        };
        Ok(self.connect(&address).await?)
    }

    async fn connect(&self, address: &str) -> Result<Connection, ClientError> {
        Connection::connect_with(address, self.options.clone()).await
    }

    async fn join(&mut self, coordinator: &Connection) -> Result<m::JoinGroupResponse, Interrupt> {
        loop {
            let request = m::JoinGroupRequest {
                group_id: self.group.name.as_str().into(),
                session_timeout_ms: 10_000,
                rebalance_timeout_ms: 10_000,
                member_id: self.member_id.as_str().into(),
                protocol_type: PROTOCOL_TYPE.into(),
                protocols: vec![m::join_group_request::JoinGroupRequestProtocol {
                    name: ASSIGNOR.into(),
                    metadata: encode(&m::ConsumerProtocolSubscription {
                        topics: vec![self.group.topic.as_str().into()],
                        ..Default::default()
                    }),
                }],
                ..Default::default()
            };
            let joined = coordinator.call(&request, JOIN_GROUP).await?;
            if check(joined.error_code).is_ok() {
                return Ok(joined);
            }
            match check(joined.error_code) {
                Err(Interrupt::Code(ErrorCode::MemberIdRequired)) => {
                    self.member_id = joined.member_id.to_string();
                }
                other => other?,
            }
        }
    }

    /// The group leader assigns partitions round-robin; returns those of this member.
    async fn sync(
        &self,
        coordinator: &Connection,
        joined: &m::JoinGroupResponse,
    ) -> Result<BTreeSet<u8>, Interrupt> {
        let count = joined.members.len();
        let assignments = joined.members.iter().enumerate().map(|(at, member)| {
            let own = (0..self.group.partitions).skip(at).step_by(count.max(1));
            m::sync_group_request::SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: encode(&m::ConsumerProtocolAssignment {
                    assigned_partitions: vec![m::consumer_protocol_assignment::TopicPartition {
                        topic: self.group.topic.as_str().into(),
                        partitions: own.map(i32::from).collect(),
                    }],
                    user_data: None,
                }),
            }
        });
        let request = m::SyncGroupRequest {
            group_id: self.group.name.as_str().into(),
            generation_id: joined.generation_id,
            member_id: self.member_id.as_str().into(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(ASSIGNOR.into()),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let synced = coordinator.call(&request, SYNC_GROUP).await?;
        check(synced.error_code)?;
        let assignment = decode_assignment(&synced.assignment, Limits::default())
            .map_err(|error| Interrupt::Fatal(format!("invalid assignment: {error}")))?;
        let topics = assignment.assigned_partitions.into_iter();
        let partitions = topics.flat_map(|topic| topic.partitions).map(u8::try_from);
        let partitions = partitions.collect::<Result<_, _>>();
        partitions.map_err(|_| Interrupt::Fatal("an unknown partition was assigned".to_owned()))
    }

    /// The committed offsets of newly assigned partitions.
    async fn fetch_offsets(
        &self,
        coordinator: &Connection,
        generation: i32,
        partitions: &BTreeSet<u8>,
    ) -> Result<Positions, Interrupt> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = m::OffsetFetchRequest {
            groups: vec![m::offset_fetch_request::OffsetFetchRequestGroup {
                group_id: self.group.name.as_str().into(),
                topics: Some(vec![m::offset_fetch_request::OffsetFetchRequestTopics {
                    name: self.group.topic.as_str().into(),
                    partition_indexes: partitions.iter().map(|p| i32::from(*p)).collect(),
                    ..Default::default()
                }]),
                ..Default::default()
            }],
            require_stable: true,
            ..Default::default()
        };
        let (committed, invoked) = (self.group.committed.borrow().clone(), self.stamp());
        let response = coordinator.call(&request, OFFSET_FETCH).await?;
        check(response.groups[0].error_code)?;
        let mut positions = BTreeMap::new();
        for fetched in &response.groups[0].topics[0].partitions {
            check(fetched.error_code)?;
            let partition = u8::try_from(fetched.partition_index)
                .map_err(|_| Interrupt::Fatal(format!("unrequested partition: {fetched:?}")))?;
            let offset = fetched.committed_offset;
            self.record(invoked, Outcome::Ok, partition, |at| {
                Operation::FetchOffset {
                    group: self.group.name.clone(),
                    at,
                    generation: Some(generation.unsigned_abs()),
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
        let request = m::OffsetCommitRequest {
            group_id: self.group.name.as_str().into(),
            generation_id_or_member_epoch: generation,
            member_id: self.member_id.as_str().into(),
            topics: vec![m::offset_commit_request::OffsetCommitRequestTopic {
                name: self.group.topic.as_str().into(),
                partitions: vec![m::offset_commit_request::OffsetCommitRequestPartition {
                    partition_index: partition.into(),
                    committed_offset: position,
                    committed_leader_epoch: -1,
                    committed_metadata: Some("".into()),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let invoked = self.stamp();
        let result = match coordinator.call(&request, OFFSET_COMMIT).await {
            Ok(response) => check(response.topics[0].partitions[0].error_code),
            Err(error) => Err(error.into()),
        };
        // A coordinator that loses its partition returns an error for a commit that may survive.
        let outcome = result.as_ref().map_or(Outcome::Unknown, |()| Outcome::Ok);
        self.record(invoked, outcome, partition, |at| Operation::CommitOffset {
            group: self.group.name.clone(),
            at,
            offset: position.unsigned_abs(),
            generation: Some(generation.unsigned_abs()),
            reset: false,
        });
        result?;
        self.group.committed.send_modify(|committed| {
            let highest = committed.entry(partition).or_insert(position);
            *highest = position.max(*highest);
        });
        Ok(())
    }

    async fn leave(&self, coordinator: &Connection) -> Result<(), Interrupt> {
        let request = m::LeaveGroupRequest {
            group_id: self.group.name.as_str().into(),
            members: vec![m::leave_group_request::MemberIdentity {
                member_id: self.member_id.as_str().into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        check(coordinator.call(&request, LEAVE_GROUP).await?.error_code)
    }

    /// The start of an operation in a consumer's history.
    fn stamp(&self) -> u64 {
        let consumer = self.consumer.as_ref();
        consumer.map_or(0, |consumer| consumer.workload.recorder.stamp())
    }

    /// The start of a join, if the group records assignments.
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
            member: self.member_id.clone(),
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

/// A message of the consumer protocol in version 0, preceded by that version.
fn encode(message: &impl Message) -> Bytes {
    let mut encoder = Encoder::new();
    let encoded = encoder.write(&0_i16);
    encoded
        .and_then(|()| message.encode(&mut encoder, 0))
        .expect("a topic name and its partitions fit version 0");
    encoder.finish().into_bytes()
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
