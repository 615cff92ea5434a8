//! The requests of a member in the consumer protocol (KIP-848).
//!
//! Every heartbeat includes the member's subscription and owned partitions, so that the coordinator includes the
//! assignment in every response. Pass the member epoch as the `generation` argument of [`Membership::commit`].

use std::collections::{BTreeMap, BTreeSet};

use chronik_io::task::BoxFuture;
use chronik_protocol::{ApiKey, Str, generated as m};
use chronik_types::{CollectBTree, ErrorCode, PartitionId, Uuid};

use super::{Membership, MembershipOptions};
use crate::client::coordinator::CoordinatorKey;
use crate::share::new_member_id;
use crate::{Client, ClientError, Connection};

const HEARTBEAT: i16 = 1;
/// The first version of OffsetCommit that members of this protocol may use.
const OFFSET_COMMIT: i16 = 9;

/// Partitions by topic id.
pub type Owned = BTreeMap<Uuid, BTreeSet<PartitionId>>;

/// The response to a heartbeat.
#[derive(Clone, Debug)]
pub struct Reconciliation {
    /// The member epoch.
    pub epoch: i32,
    /// The partitions that the member may own; `None` if they have not changed.
    pub assignment: Option<Owned>,
}

impl Membership {
    /// The epoch of a heartbeat that joins the group.
    pub const JOIN_EPOCH: i32 = 0;
    /// The epoch of a heartbeat that leaves the group.
    pub const LEAVE_EPOCH: i32 = -1;

    /// Creates a member that uses the consumer protocol, in which the broker assigns the partitions and sets the
    /// session timeout.
    pub fn in_consumer_protocol(group: &str, options: MembershipOptions) -> Self {
        Self {
            member_id: new_member_id().to_string(),
            commit_version: OFFSET_COMMIT,
            ..Self::new(group, options)
        }
    }

    /// Sends ConsumerGroupHeartbeat. Omitting a partition from `owned` confirms its revocation.
    pub fn reconcile<'a>(
        &'a self,
        coordinator: &'a Connection,
        epoch: i32,
        owned: &'a Owned,
    ) -> BoxFuture<'a, Result<Reconciliation, ClientError>> {
        use m::consumer_group_heartbeat_request::TopicPartitions;
        Box::pin(async move {
            let owned = owned.iter().map(|(topic_id, ids)| TopicPartitions {
                topic_id: *topic_id,
                partitions: ids.iter().map(|id| id.get()).collect(),
            });
            let timeout_ms = self.options.timeout.as_millis();
            let request = m::ConsumerGroupHeartbeatRequest {
                group_id: self.group.as_str().into(),
                member_id: self.member_id.as_str().into(),
                member_epoch: epoch,
                rebalance_timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
                subscribed_topic_names: Some(self.options.topics.iter().map(Str::from).collect()),
                topic_partitions: Some(owned.collect()),
                ..Default::default()
            };
            let response = coordinator.call(&request, HEARTBEAT).await?;
            check(&self.group, &response)?;
            let assignment = response.assignment.map(|assigned| {
                let topics = assigned.topic_partitions.into_iter().map(|topic| {
                    let ids = topic.partitions.into_iter().map(PartitionId::new);
                    (topic.topic_id, ids.collect_btree())
                });
                topics.collect_btree()
            });
            Ok(Reconciliation {
                epoch: response.member_epoch,
                assignment,
            })
        })
    }
}

impl Client {
    /// Fails if the group's coordinator does not support the consumer protocol, or if the protocol is disabled.
    pub fn check_consumer_protocol<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            // Probe the protocol with a leave request for an unknown member, because such a request does not change the
            // group.
            let request = m::ConsumerGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: new_member_id(),
                member_epoch: Membership::LEAVE_EPOCH,
                ..Default::default()
            };
            let key = CoordinatorKey::Group(group);
            let checked = self.call_coordinator(key, &request, HEARTBEAT, |response| {
                match ErrorCode::from_code(response.error_code) {
                    Some(ErrorCode::GroupIdNotFound | ErrorCode::UnknownMemberId) => Ok(()),
                    _ => check(group, &response),
                }
            });
            let (coordinator, ()) = checked.await?;
            let connection = self.connection(&coordinator).await?;
            match connection.pick_at_most(ApiKey::ConsumerGroupHeartbeat, HEARTBEAT)? {
                HEARTBEAT => Ok(()),
                _ => Err(ClientError::Options(
                    "the consumer protocol needs Kafka 4.0 or newer",
                )),
            }
        })
    }
}

fn check(group: &str, response: &m::ConsumerGroupHeartbeatResponse) -> Result<(), ClientError> {
    let code = response.error_code;
    let message = response.error_message.as_deref();
    ClientError::check(ApiKey::ConsumerGroupHeartbeat, group, code, message)
}
