//! The requests of the classic group protocol, for one member.
//!
//! Absent: retries, and what a member does with its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{ClientError, Connection, ConnectionOptions};
use chronik_protocol::{ApiKey, Encoder, Limits, Message, decode_assignment, generated as m};
use chronik_types::ErrorCode;

use super::Group;

const FIND_COORDINATOR: i16 = 4;
const JOIN_GROUP: i16 = 7;
const SYNC_GROUP: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE_GROUP: i16 = 4;
const OFFSET_FETCH: i16 = 8;
pub(super) const OFFSET_COMMIT: i16 = 8;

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

#[derive(Clone)]
pub(super) struct Membership {
    pub(super) group: Arc<Group>,
    /// FindCoordinator goes to these in turn.
    pub(super) addresses: Vec<String>,
    pub(super) options: ConnectionOptions,
    /// The session timeout, and the rebalance timeout.
    pub(super) timeout: Duration,
    /// Empty until the coordinator has assigned one.
    pub(super) member_id: String,
}

/// Why a member stops working with its coordinator.
#[derive(Debug)]
pub(super) enum Interrupt {
    Disconnected,
    Code(ErrorCode),
    Fatal(String),
}

impl From<ClientError> for Interrupt {
    fn from(_: ClientError) -> Self {
        Self::Disconnected
    }
}

pub(super) fn check(code: i16) -> Result<(), Interrupt> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(Interrupt::Code(code)),
        None => Err(Interrupt::Fatal(format!("unknown error code {code}"))),
    }
}

impl Membership {
    pub(super) async fn heartbeat(
        &self,
        coordinator: &Connection,
        generation: i32,
    ) -> Result<(), Interrupt> {
        let request = m::HeartbeatRequest {
            group_id: self.group.name.as_str().into(),
            generation_id: generation,
            member_id: self.member_id.as_str().into(),
            ..Default::default()
        };
        check(coordinator.call(&request, HEARTBEAT).await?.error_code)
    }

    pub(super) async fn find(&mut self) -> Result<Connection, Interrupt> {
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

    pub(super) async fn join(
        &mut self,
        coordinator: &Connection,
    ) -> Result<m::JoinGroupResponse, Interrupt> {
        let timeout_ms = i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX);
        loop {
            let request = m::JoinGroupRequest {
                group_id: self.group.name.as_str().into(),
                session_timeout_ms: timeout_ms,
                rebalance_timeout_ms: timeout_ms,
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
    pub(super) async fn sync(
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

    /// The stable committed offsets; -1 where there is none.
    pub(super) async fn fetch_offsets(
        &self,
        coordinator: &Connection,
        partitions: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, i64>, Interrupt> {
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
        let response = coordinator.call(&request, OFFSET_FETCH).await?;
        check(response.groups[0].error_code)?;
        let mut offsets = BTreeMap::new();
        for fetched in &response.groups[0].topics[0].partitions {
            check(fetched.error_code)?;
            let partition = u8::try_from(fetched.partition_index)
                .map_err(|_| Interrupt::Fatal(format!("unrequested partition: {fetched:?}")))?;
            offsets.insert(partition, fetched.committed_offset);
        }
        Ok(offsets)
    }

    /// Leaves the group if it is a member, and forgets its id whatever the response.
    pub(super) async fn resign(&mut self, coordinator: &Connection) {
        if !self.member_id.is_empty() {
            let _ = self.leave(coordinator).await;
            self.member_id.clear();
        }
    }

    pub(super) async fn leave(&self, coordinator: &Connection) -> Result<(), Interrupt> {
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
