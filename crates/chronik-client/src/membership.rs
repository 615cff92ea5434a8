//! The requests of one member of a consumer group. The requests of the KIP-848 protocol are in the `consumer` module.
//! In the classic protocol, a member sends these requests:
//!
//! ```text
//! FindCoordinator ─► JoinGroup ─► SyncGroup ─► OffsetFetch ─► OffsetCommit, Heartbeat ─► LeaveGroup
//! ```
//! Each call makes one attempt on the caller's connection. The caller decides when to retry or rejoin.
//! Out of scope: static membership and cooperative rebalancing.

mod assignor;
mod consumer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::{
    ApiKey, DecodeError, Decoder, Encoder, Limits, Message, decode_assignment, generated as m,
};
use chronik_types::{CollectBTree, ErrorCode, Offset, PartitionId};

pub use self::assignor::Assignor;
pub use self::consumer::{Owned, Reconciliation};
use crate::client::coordinator::{CoordinatorKey, coordinator_address};
use crate::client::first;
use crate::{Client, ClientError, Connection, GroupOffsets};

const FIND_COORDINATOR: i16 = 4;
const JOIN_GROUP: i16 = 7;
const SYNC_GROUP: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE_GROUP: i16 = 4;
const OFFSET_FETCH: i16 = 8;
const OFFSET_COMMIT: i16 = 8;

const PROTOCOL_TYPE: &str = "consumer";

/// A member of a group.
#[derive(Clone, Debug)]
pub struct Membership {
    group: String,
    options: MembershipOptions,
    /// Empty until the coordinator has issued a member id.
    member_id: String,
    commit_version: i16,
}

/// The settings with which a member joins its group.
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// The topics that the member subscribes to.
    pub topics: Vec<String>,
    /// The assignors that the member supports, the preferred one first.
    pub assignors: Vec<Assignor>,
    /// The session timeout, which is also used as the rebalance timeout.
    pub timeout: Duration,
}

/// The result of a JoinGroup request.
#[derive(Clone, Debug)]
pub struct Generation {
    /// The generation id.
    pub id: i32,
    assignor: Assignor,
    /// The subscribed topics of each member, by member id. Only the group leader receives them.
    subscriptions: Vec<(String, BTreeSet<String>)>,
}

impl Generation {
    /// The topics whose partitions this member must assign; empty unless it is the group leader.
    pub fn topics_to_assign(&self) -> BTreeSet<&str> {
        let topics = self.subscriptions.iter().flat_map(|(_, topics)| topics);
        topics.map(String::as_str).collect_btree()
    }
}

impl Membership {
    /// The API versions that a member uses in its requests. Every Kafka release since 3.0 supports them.
    pub const API_VERSIONS: [(ApiKey, i16); 7] = [
        (ApiKey::FindCoordinator, FIND_COORDINATOR),
        (ApiKey::JoinGroup, JOIN_GROUP),
        (ApiKey::SyncGroup, SYNC_GROUP),
        (ApiKey::Heartbeat, HEARTBEAT),
        (ApiKey::LeaveGroup, LEAVE_GROUP),
        (ApiKey::OffsetFetch, OFFSET_FETCH),
        (ApiKey::OffsetCommit, OFFSET_COMMIT),
    ];

    /// A member that has not joined yet.
    pub fn new(group: &str, options: MembershipOptions) -> Self {
        Self {
            group: group.to_owned(),
            options,
            member_id: String::new(),
            commit_version: OFFSET_COMMIT,
        }
    }

    /// The group's id.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// The member id; `None` until the coordinator has issued one.
    pub fn member_id(&self) -> Option<&str> {
        Some(self.member_id.as_str()).filter(|id| !id.is_empty())
    }

    /// Clears the member id after UNKNOWN_MEMBER_ID, so that the next JoinGroup joins as a new member.
    pub fn forget_member_id(&mut self) {
        self.member_id.clear();
    }

    /// The address of the group's coordinator, according to this broker.
    pub fn find_coordinator<'a>(
        &'a self,
        broker: &'a Connection,
    ) -> BoxFuture<'a, Result<String, ClientError>> {
        Box::pin(async move {
            let request = m::FindCoordinatorRequest {
                coordinator_keys: vec![self.group.as_str().into()],
                ..Default::default()
            };
            coordinator_address(&self.group, broker.call(&request, FIND_COORDINATOR).await?)
        })
    }

    /// Finds the group's coordinator through any broker, and connects to it.
    pub fn connect<'a>(
        &'a self,
        client: &'a Client,
    ) -> BoxFuture<'a, Result<Connection, ClientError>> {
        Box::pin(async move { client.coordinator(CoordinatorKey::Group(&self.group)).await })
    }

    /// Joins the next generation. Returns once all members have joined.
    pub fn join<'a>(
        &'a mut self,
        coordinator: &'a Connection,
    ) -> BoxFuture<'a, Result<Generation, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::JoinGroup;
            let joined = loop {
                let request = self.join_request()?;
                let joined = coordinator.call(&request, JOIN_GROUP).await?;
                if joined.error_code != ErrorCode::MemberIdRequired.code() {
                    break joined;
                }
                self.member_id = joined.member_id.to_string();
            };
            ClientError::check(api, &self.group, joined.error_code, None)?;
            self.member_id = joined.member_id.to_string();
            let mut assignors = self.options.assignors.iter().copied();
            let chosen = assignors.find(|own| joined.protocol_name.as_deref() == Some(own.name()));
            let subscriptions = joined.members.iter().map(|member| {
                let topics = subscribed_topics(&member.metadata);
                let topics = topics.map_err(|error| malformed(coordinator, api, error))?;
                Ok((member.member_id.to_string(), topics))
            });
            Ok(Generation {
                id: joined.generation_id,
                assignor: chosen.ok_or_else(|| ClientError::Incomplete {
                    api,
                    subject: "an assignor of this member".to_owned(),
                })?,
                subscriptions: subscriptions.collect::<Result<_, ClientError>>()?,
            })
        })
    }

    fn join_request(&self) -> Result<m::JoinGroupRequest, ClientError> {
        let topics = self.options.topics.iter();
        let subscription = m::ConsumerProtocolSubscription {
            topics: topics.map(|topic| topic.as_str().into()).collect(),
            ..Default::default()
        };
        let metadata = encode(ApiKey::JoinGroup, &subscription)?;
        let protocol = |assignor: &Assignor| m::join_group_request::JoinGroupRequestProtocol {
            name: assignor.name().into(),
            metadata: metadata.clone(),
        };
        let timeout_ms = i32::try_from(self.options.timeout.as_millis()).unwrap_or(i32::MAX);
        Ok(m::JoinGroupRequest {
            group_id: self.group.as_str().into(),
            session_timeout_ms: timeout_ms,
            rebalance_timeout_ms: timeout_ms,
            member_id: self.member_id.as_str().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: self.options.assignors.iter().map(protocol).collect(),
            ..Default::default()
        })
    }

    /// Sends SyncGroup and returns this member's partitions. `counts` has the number of partitions of each existing
    /// topic in [`Generation::topics_to_assign`].
    pub fn sync<'a>(
        &'a self,
        coordinator: &'a Connection,
        generation: &'a Generation,
        counts: &'a BTreeMap<String, usize>,
    ) -> BoxFuture<'a, Result<BTreeSet<(String, PartitionId)>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::SyncGroup;
            let members = &generation.subscriptions;
            let mut assignments = Vec::new();
            for ((id, _), own) in members
                .iter()
                .zip(generation.assignor.assign(members, counts))
            {
                let topics = own.into_iter().map(|(topic, partitions)| {
                    m::consumer_protocol_assignment::TopicPartition {
                        topic: topic.into(),
                        partitions,
                    }
                });
                let assignment = m::ConsumerProtocolAssignment {
                    assigned_partitions: topics.collect(),
                    user_data: None,
                };
                assignments.push(m::sync_group_request::SyncGroupRequestAssignment {
                    member_id: id.as_str().into(),
                    assignment: encode(api, &assignment)?,
                });
            }
            let request = m::SyncGroupRequest {
                group_id: self.group.as_str().into(),
                generation_id: generation.id,
                member_id: self.member_id.as_str().into(),
                protocol_type: Some(PROTOCOL_TYPE.into()),
                protocol_name: Some(generation.assignor.name().into()),
                assignments,
                ..Default::default()
            };
            let synced = coordinator.call(&request, SYNC_GROUP).await?;
            ClientError::check(api, &self.group, synced.error_code, None)?;
            let assignment = decode_assignment(&synced.assignment, Limits::default());
            let assignment = assignment.map_err(|error| malformed(coordinator, api, error))?;
            let partitions = assignment.assigned_partitions.iter().flat_map(|topic| {
                let ids = topic.partitions.iter();
                ids.map(|id| (topic.topic.to_string(), PartitionId::new(*id)))
            });
            Ok(partitions.collect_btree())
        })
    }

    /// Fetches the committed offsets of these partitions, and omits partitions without a commit. Fails with
    /// UNSTABLE_OFFSET_COMMIT while a transaction has a pending offset.
    pub fn fetch_offsets<'a>(
        &'a self,
        coordinator: &'a Connection,
        partitions: &'a BTreeSet<(String, PartitionId)>,
    ) -> BoxFuture<'a, Result<GroupOffsets, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::OffsetFetch;
            let mut offsets = GroupOffsets::new();
            if partitions.is_empty() {
                return Ok(offsets);
            }
            let topics = by_topic(partitions.iter().map(|(topic, id)| (topic, id.get())));
            let topics = topics.map(|(name, partition_indexes)| {
                m::offset_fetch_request::OffsetFetchRequestTopics {
                    name: name.into(),
                    partition_indexes,
                    ..Default::default()
                }
            });
            let request = m::OffsetFetchRequest {
                groups: vec![m::offset_fetch_request::OffsetFetchRequestGroup {
                    group_id: self.group.as_str().into(),
                    topics: Some(topics.collect()),
                    ..Default::default()
                }],
                require_stable: true,
                ..Default::default()
            };
            let response = coordinator.call(&request, OFFSET_FETCH).await?;
            let group = first(api, &self.group, response.groups)?;
            ClientError::check(api, &self.group, group.error_code, None)?;
            for topic in group.topics {
                for fetched in topic.partitions {
                    let id = PartitionId::new(fetched.partition_index);
                    let subject = format!("{}-{id}", topic.name);
                    ClientError::check(api, &subject, fetched.error_code, None)?;
                    if fetched.committed_offset >= 0 {
                        let offset = Offset::new(fetched.committed_offset);
                        offsets.insert((topic.name.to_string(), id), offset);
                    }
                }
            }
            Ok(offsets)
        })
    }

    /// Commits offsets for the group. For each partition, pass the offset of the next record to read.
    pub fn commit<'a>(
        &'a self,
        coordinator: &'a Connection,
        generation: i32,
        offsets: &'a GroupOffsets,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let partitions = offsets.iter().map(|((topic, id), offset)| {
                let partition = m::offset_commit_request::OffsetCommitRequestPartition {
                    partition_index: id.get(),
                    committed_offset: offset.get(),
                    committed_leader_epoch: -1,
                    committed_metadata: Some("".into()),
                };
                (topic, partition)
            });
            let topics = by_topic(partitions).map(|(name, partitions)| {
                m::offset_commit_request::OffsetCommitRequestTopic {
                    name: name.into(),
                    partitions,
                    ..Default::default()
                }
            });
            let request = m::OffsetCommitRequest {
                group_id: self.group.as_str().into(),
                generation_id_or_member_epoch: generation,
                member_id: self.member_id.as_str().into(),
                topics: topics.collect(),
                ..Default::default()
            };
            for topic in coordinator
                .call(&request, self.commit_version)
                .await?
                .topics
            {
                for committed in topic.partitions {
                    let subject = format!("{}-{}", topic.name, committed.partition_index);
                    ClientError::check(ApiKey::OffsetCommit, &subject, committed.error_code, None)?;
                }
            }
            Ok(())
        })
    }

    /// Keeps the session alive. Fails with REBALANCE_IN_PROGRESS when the member must join again.
    pub fn heartbeat<'a>(
        &'a self,
        coordinator: &'a Connection,
        generation: i32,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = m::HeartbeatRequest {
                group_id: self.group.as_str().into(),
                generation_id: generation,
                member_id: self.member_id.as_str().into(),
                ..Default::default()
            };
            let code = coordinator.call(&request, HEARTBEAT).await?.error_code;
            ClientError::check(ApiKey::Heartbeat, &self.group, code, None)
        })
    }

    /// Leaves the group, so that the other members need not wait for the session to expire.
    pub fn leave<'a>(
        &'a self,
        coordinator: &'a Connection,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = m::LeaveGroupRequest {
                group_id: self.group.as_str().into(),
                members: vec![m::leave_group_request::MemberIdentity {
                    member_id: self.member_id.as_str().into(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            let code = coordinator.call(&request, LEAVE_GROUP).await?.error_code;
            ClientError::check(ApiKey::LeaveGroup, &self.group, code, None)
        })
    }
}

fn by_topic<'a, T>(
    items: impl Iterator<Item = (&'a String, T)>,
) -> impl Iterator<Item = (&'a str, Vec<T>)> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (topic, item) in items {
        topics.entry(topic).or_default().push(item);
    }
    topics.into_iter()
}

/// Encodes a message of the consumer protocol in version 0, prefixed with that version.
fn encode(api: ApiKey, message: &impl Message) -> Result<Bytes, ClientError> {
    let mut encoder = Encoder::new();
    let encoded = encoder.write(&0_i16);
    let encoded = encoded.and_then(|()| message.encode(&mut encoder, 0));
    encoded.map_err(|error| ClientError::Encode { api, error })?;
    Ok(encoder.finish().into_bytes())
}

/// Decodes a subscription of any version as version 0, because later versions only append fields.
fn subscribed_topics(metadata: &Bytes) -> Result<BTreeSet<String>, DecodeError> {
    let mut decoder = Decoder::new(metadata.clone(), Limits::default());
    let _version: i16 = decoder.read()?;
    let subscription = m::ConsumerProtocolSubscription::decode(&mut decoder, 0)?;
    let topics = subscription.topics.iter();
    Ok(topics.map(ToString::to_string).collect_btree())
}

fn malformed(coordinator: &Connection, api: ApiKey, error: DecodeError) -> ClientError {
    let addr = coordinator.addr().to_owned();
    ClientError::Malformed { addr, api, error }
}
