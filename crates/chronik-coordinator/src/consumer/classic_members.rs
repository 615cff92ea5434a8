//! Serves classic members that belong to a consumer group during a migration between the two protocols: JoinGroup,
//! SyncGroup, Heartbeat and LeaveGroup.
//!
//! The generation of a classic member is its member epoch. JoinGroup reconciles the member and returns immediately,
//! without a leader. SyncGroup returns the coordinator's assignment. Heartbeat returns REBALANCE_IN_PROGRESS when
//! another JoinGroup would make progress.

use std::collections::BTreeSet;

use bytes::Bytes;
use chronik_protocol::generated::consumer_protocol_assignment::TopicPartition;
use chronik_protocol::generated::{
    ConsumerProtocolSubscription, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};
use chronik_protocol::{Str, encode_assignment};
use chronik_types::group_event::LEFT;
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol, TopicId};

use super::draft::Draft;
use super::member::{ClassicMember, Member, topic_list};
use super::state::{Change, State};
use super::{ConsumerGroup, Outcome};
use crate::assignor::by_topic;
use crate::classic::member::{detached, new_id};
use crate::classic::{CONSUMER, client_reason, join_error, left, subscription, sync_error};
use crate::clock::Now;
use crate::cluster::ClusterMetadata;
use crate::deadlines::Kind;
use crate::decision::Ticket;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::group::request::{
    Heartbeat, JoinGroup, LeaveGroup, Leaver, PROTOCOLS_MAX, Protocol, SyncGroup, not_empty,
};
use crate::group::shared::Shared;
use crate::membership::RebalanceTimer;

impl ConsumerGroup {
    pub(crate) fn classic_join(
        &mut self,
        shared: &mut Shared,
        now: Now,
        join: &JoinGroup,
        ticket: Ticket,
    ) -> Outcome {
        let (response, mut outcome) = self.draft(shared, now, |draft| draft.classic_join(join));
        let response =
            response.unwrap_or_else(|refusal| join_error(refusal.code, join.member.as_ref()));
        outcome.extra.response = Some((ticket, Reply::JoinGroup(response)));
        outcome
    }

    pub(crate) fn classic_sync(
        &self,
        shared: &mut Shared,
        now: Now,
        sync: &SyncGroup,
    ) -> SyncGroupResponse {
        let id = &sync.member;
        let instance = sync.instance.as_ref();
        let (id, classic) = match self.state.classic_member(id, instance, sync.generation) {
            Ok(found) => found,
            Err(error) => return sync_error(error),
        };
        let protocol = sync.protocol.as_ref();
        if protocol.is_some_and(|name| classic.protocol(name).is_none())
            || sync
                .protocol_type
                .as_ref()
                .is_some_and(|name| *name != *CONSUMER)
        {
            return sync_error(ErrorCode::InconsistentGroupProtocol);
        }
        self.restart_session(shared, now, id);
        let current = self.state.current(id);
        if current.epoch < self.state.assignment_epoch() && current.revoking.is_empty() {
            return sync_error(ErrorCode::RebalanceInProgress);
        }
        shared.disarm(&self.id, Kind::Rebalance(id.clone()));
        SyncGroupResponse {
            protocol_type: Some(CONSUMER.into()),
            protocol_name: protocol
                .or_else(|| Some(&classic.protocols.first()?.name))
                .cloned(),
            assignment: self.state.encode_assignment(&*shared.cluster, id),
            ..SyncGroupResponse::default()
        }
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        shared: &mut Shared,
        now: Now,
        beat: &Heartbeat,
    ) -> ErrorCode {
        let id = &beat.member;
        let instance = beat.instance.as_ref();
        let id = match self.state.classic_member(id, instance, beat.generation) {
            Ok((id, _)) => id.clone(),
            Err(error) => return error,
        };
        self.restart_session(shared, now, &id);
        let have_topics_changed = self.have_topics_changed(&*shared.cluster);
        let current = self.state.current(&id);
        // If the target assignment is stale, trigger a rejoin only once the next one can be computed. Rejoining earlier
        // would make the member revoke its partitions for nothing.
        let interval = shared
            .cluster
            .timing(GroupProtocol::Consumer, &self.id)
            .assignment_interval;
        if have_topics_changed
            || current.epoch < self.state.assignment_epoch()
            || self.state.is_target_stale() && self.state.may_assign(now.wall, interval)
            || !current.revoking.is_empty()
            || self.state.can_stop_waiting(&id)
        {
            self.start_rebalance_timer(shared, now, &id);
            return ErrorCode::RebalanceInProgress;
        }
        ErrorCode::None
    }

    /// Whether the subscribed topics have changed. In a classic group, the leader notices new partitions. A consumer
    /// group has no leader, so the coordinator must check.
    fn have_topics_changed(&mut self, cluster: &dyn ClusterMetadata) -> bool {
        let stored = self.state.inputs();
        let version = Some(cluster.version());
        if self.soft.topics_checked != version && stored == Some(self.state.topics_hash(cluster)) {
            self.soft.topics_checked = version;
        }
        self.soft.topics_checked != version
    }

    /// Handles LeaveGroup, which admin clients also use to remove members of either protocol.
    pub(crate) fn classic_leave(
        &mut self,
        shared: &mut Shared,
        now: Now,
        leave: &LeaveGroup,
        ticket: Ticket,
    ) -> Outcome {
        let (members, mut outcome) = self.draft(shared, now, |draft| {
            let members = leave.members.iter().map(|leaver| {
                let error = draft.classic_leave(leaver).err();
                left(leaver, error.unwrap_or(ErrorCode::None))
            });
            let members: Vec<_> = members.collect();
            draft.advance_epoch();
            Ok(members)
        });
        let response = LeaveGroupResponse {
            error_code: members
                .as_ref()
                .err()
                .map_or(0, |refusal| refusal.code.code()),
            members: members.unwrap_or_default(),
            ..LeaveGroupResponse::default()
        };
        outcome.extra.response = Some((ticket, Reply::LeaveGroup(response)));
        outcome
    }
}

impl Draft<'_> {
    fn classic_join(&mut self, join: &JoinGroup) -> Result<JoinGroupResponse, Refusal> {
        let refuse = |code: ErrorCode| Refusal::new(code, code.name());
        let id = join.member.clone().unwrap_or_else(|| new_id(join));
        let (protocol, subscription) = self
            .check_protocols(&id, join)
            .ok_or_else(|| refuse(ErrorCode::InconsistentGroupProtocol))?;
        match (&join.member, &join.instance) {
            (None, None) if join.requires_known_member_id => {
                return Ok(join_error(ErrorCode::MemberIdRequired, Some(&id)));
            }
            (Some(_), Some(instance)) => {
                self.state
                    .check_member(&id, Some(instance))
                    .map_err(refuse)?;
            }
            _ => {}
        }
        self.admit(&id, join.instance.as_ref(), true)?;
        let owned = owned_partitions(&*self.shared.cluster, &subscription);
        let member = Member {
            instance: join.instance.clone(),
            client: join.client.clone(),
            rebalance_timeout: join.rebalance_timeout,
            classic: Some(ClassicMember {
                session_timeout: join.session_timeout,
                protocols: detached(&join.protocols),
            }),
            ..subscriber(subscription)
        };
        self.update_member(&id, member);
        self.advance_epoch();
        self.update_target();
        if let Some(next) = self
            .state
            .reconcile(&*self.shared.cluster, &id, Some(&owned))
        {
            self.write(Change::Current(id.clone(), Some(next)));
        }
        self.outcome.member = Some(id.clone());
        // The rebalance timer runs until the member's SyncGroup.
        self.outcome.rebalance_timer = RebalanceTimer::Restart;
        Ok(JoinGroupResponse {
            generation_id: self.state.current(&id).epoch,
            protocol_type: Some(CONSUMER.into()),
            protocol_name: Some(protocol),
            member_id: id,
            ..JoinGroupResponse::default()
        })
    }

    /// Returns the preferred protocol and the subscription of a classic consumer, or `None` if it may not join. The
    /// consumer must have a protocol in common with the other classic members, so that the group can be converted back
    /// to a classic group.
    fn check_protocols(
        &self,
        id: &Str,
        join: &JoinGroup,
    ) -> Option<(Str, ConsumerProtocolSubscription)> {
        let settings = &self.shared.settings;
        let may_join = settings.may_upgrade || settings.may_downgrade || self.state.is_classic(id);
        if !may_join || join.protocol_type != *CONSUMER || join.protocols.len() > PROTOCOLS_MAX {
            return None;
        }
        self.state.common_protocol(&join.protocols)?;
        let preferred = join.protocols.first()?;
        let (_, subscription) = subscription(preferred.metadata.clone())?;
        Some((preferred.name.clone(), subscription))
    }

    fn classic_leave(&mut self, leaver: &Leaver) -> Result<(), ErrorCode> {
        let instance = leaver.instance.as_ref();
        let id = leaver.member.as_ref();
        let id = id.or_else(|| self.state.static_member(instance?));
        let id = id.cloned().ok_or(ErrorCode::UnknownMemberId)?;
        self.state.check_member(&id, instance)?;
        let reason = client_reason(leaver.reason.as_ref());
        self.remove_member(&id, &format!("{LEFT}; client reason: {reason}"));
        Ok(())
    }
}

impl State {
    /// Finds a classic member of this generation, with its stored id.
    fn classic_member(
        &self,
        id: &Str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<(&Str, &ClassicMember), ErrorCode> {
        self.check_member(id, instance)?;
        let found = self.members.get_key_value(id);
        let found = found.and_then(|(id, member)| Some((id, member.classic.as_ref()?)));
        let found = found.ok_or(ErrorCode::UnknownMemberId)?;
        if generation != self.current(id).epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        Ok(found)
    }

    /// The first of `protocols` that all classic members support.
    pub(super) fn common_protocol<'a>(&self, protocols: &'a [Protocol]) -> Option<&'a Str> {
        let mut common: BTreeSet<&Str> = protocols
            .iter()
            .map(|protocol| &protocol.name)
            .collect_btree();
        for classic in self
            .members
            .values()
            .filter_map(|member| member.classic.as_ref())
        {
            let names = classic.protocols.iter().map(|protocol| &protocol.name);
            common = names.filter(|name| common.contains(name)).collect_btree();
        }
        let mut names = protocols.iter().map(|protocol| &protocol.name);
        names.find(|name| common.contains(name))
    }

    /// A member's partitions in the classic consumer's encoding, in the version of its subscription.
    pub(super) fn encode_assignment(&self, cluster: &dyn ClusterMetadata, id: &Str) -> Bytes {
        let classic = self
            .members
            .get(id)
            .and_then(|member| member.classic.as_ref());
        let subscribed =
            classic.and_then(|classic| subscription(classic.protocols.first()?.metadata.clone()));
        let version = subscribed.map_or(0, |(version, _)| version);
        let topics = by_topic(self.current(id).assigned.keys()).into_iter();
        let topics = topics.filter_map(|(topic, partitions)| {
            let topic = cluster.topic_name(topic)?.into();
            Some(TopicPartition { topic, partitions })
        });
        encode_assignment(topics.collect(), version).expect("topic names are short")
    }
}

/// A member with the topics and the rack of a classic consumer's subscription.
pub(super) fn subscriber(subscription: ConsumerProtocolSubscription) -> Member {
    Member {
        rack: subscription.rack_id.and_then(not_empty),
        topics: topic_list(subscription.topics),
        ..Member::default()
    }
}

/// Returns the partitions that a cooperative consumer reports as still owned while it rejoins. Partitions of unknown
/// topics are omitted.
pub(super) fn owned_partitions(
    cluster: &dyn ClusterMetadata,
    subscription: &ConsumerProtocolSubscription,
) -> Vec<(TopicId, Vec<i32>)> {
    let topics = subscription.owned_partitions.iter();
    let topics =
        topics.filter_map(|owned| Some((cluster.topic(&owned.topic)?.0, owned.partitions.clone())));
    topics.collect()
}
