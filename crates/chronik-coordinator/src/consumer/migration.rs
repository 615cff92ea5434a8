//! Online migration between the classic and the consumer protocol. Each conversion is one batch.
//!
//! The first ConsumerGroupHeartbeat upgrades a classic group. A consumer group that has only classic members is
//! downgraded once they all have the same epoch, which becomes the generation. Members keep their partitions through
//! both conversions (I10).

use chronik_protocol::generated::group_metadata_value::MemberMetadata;
use chronik_protocol::generated::{GroupMetadataKey, GroupMetadataValue};
use chronik_protocol::{Limits, Str, decode_assignment};
use chronik_types::{CollectBTree, ErrorCode, Timestamp, TopicId};

use super::classic_members::{owned_partitions, subscriber};
use super::draft::Draft;
use super::member::{ClassicMember, Current, Held, Member};
use super::state::Change;
use super::{ConsumerGroup, Outcome};
use crate::assignor::{Partitions, of_topic};
use crate::classic::{CONSUMER, ClassicGroup, member as classic, subscription};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::encoding;
use crate::group::refusal::Refusal;
use crate::group::request::as_millis;
use crate::group::shared::Shared;
use crate::membership::state::{GroupEpoch, TargetEpoch};

impl Draft<'_> {
    /// Converts a classic group into this newly created consumer group.
    pub(super) fn upgrade(&mut self, group: &ClassicGroup) -> Result<(), Refusal> {
        if group.stored {
            self.shared.record(group.tombstone());
        }
        if group.members().len() > 0 {
            self.import(group).map_err(|why| {
                let id = &group.id;
                let message =
                    format!("Cannot upgrade classic group {id} to consumer group because {why}.");
                Refusal::new(ErrorCode::GroupIdNotFound, message)
            })?;
        }
        Ok(())
    }

    fn import(&mut self, group: &ClassicGroup) -> Result<(), &'static str> {
        if !self.shared.settings.may_upgrade {
            return Err("online upgrade is disabled");
        }
        if !group.has_consumer_protocol_type() {
            return Err("the group does not use the consumer embedded protocol");
        }
        if group.members().len() > self.shared.settings.consumer_group_size_max {
            return Err("the group size exceeds the consumer group maximum size");
        }
        let epoch = group.generation.max(1);
        let at = Timestamp::from_millis(0);
        self.write(Change::GroupEpoch(Some(GroupEpoch { epoch, inputs: 0 })));
        self.write(Change::TargetEpoch(Some(TargetEpoch { epoch, at })));
        let mut taken = Partitions::new();
        let mut members = Vec::new();
        for member in group.members() {
            let (imported, owned) = self.import_member(group, member)?;
            self.write(Change::Member(member.id.clone(), Some(Box::new(imported))));
            let assigned = take(&mut taken, &self.import_assignment(group, member)?, epoch);
            members.push((&member.id, assigned, owned));
        }
        for (id, assigned, owned) in members {
            let target = assigned.keys().copied().collect_btree();
            let current = Current {
                epoch,
                previous_epoch: epoch,
                is_waiting: false,
                assigned,
                // During a rebalance, a cooperative consumer may still own partitions that are in no assignment. Record
                // them as being revoked, so that no other member gets them yet.
                revoking: take(&mut taken, &owned, epoch),
            };
            self.write(Change::Target(id.clone(), Some(target)));
            self.write(Change::Current(id.clone(), Some(current)));
        }
        if self.shared.unwritable {
            return Err("its members do not fit into one batch of __consumer_offsets");
        }
        self.outcome.extra.is_conversion = true;
        self.needs_rebalance(|| "the group was converted to the consumer protocol".to_owned());
        Ok(())
    }

    /// Converts a classic member, and returns it with the partitions that it owned when it last joined.
    fn import_member(
        &self,
        group: &ClassicGroup,
        member: &classic::Member,
    ) -> Result<(Member, ByTopic), &'static str> {
        let mut protocols = member.protocols.iter();
        let chosen = protocols.find(|protocol| Some(&protocol.name) == group.protocol.as_ref());
        let chosen = chosen.or_else(|| member.protocols.first());
        let subscribed = chosen.and_then(|protocol| subscription(protocol.metadata.clone()));
        let (_, subscribed) = subscribed.ok_or(MALFORMED)?;
        let owned = owned_partitions(&*self.shared.cluster, &subscribed);
        let member = Member {
            instance: member.instance.clone(),
            client: member.client.clone(),
            rebalance_timeout: member.rebalance_timeout,
            classic: Some(ClassicMember {
                session_timeout: member.session_timeout,
                protocols: member.protocols.clone(),
            }),
            ..subscriber(subscribed)
        };
        Ok((member, owned))
    }

    fn import_assignment(
        &self,
        group: &ClassicGroup,
        member: &classic::Member,
    ) -> Result<ByTopic, &'static str> {
        let assignment = decode_assignment(&member.assignment, Limits::default());
        let assignment = assignment.map_err(|_| MALFORMED)?;
        // User data prevents the upgrade, except with the `cooperative-sticky` assignor. There, librdkafka only copies
        // the user data from the subscription and never reads it back, so it can be dropped.
        let is_echo = group.protocol.as_deref() == Some("cooperative-sticky");
        if !is_echo && assignment.user_data.is_some_and(|data| !data.is_empty()) {
            return Err("an unsupported custom assignor is in use: an assignment has user data");
        }
        let topics = assignment.assigned_partitions.into_iter();
        let cluster = &self.shared.cluster;
        let topics = topics
            .filter_map(|assigned| Some((cluster.topic(&assigned.topic)?.0, assigned.partitions)));
        Ok(topics.collect())
    }
}

const MALFORMED: &str = "the embedded consumer protocol is malformed";

type ByTopic = Vec<(TopicId, Vec<i32>)>;

/// Returns the partitions of `topics` that are not in `taken` yet, and adds them to `taken`.
fn take(taken: &mut Partitions, topics: &ByTopic, epoch: i32) -> Held {
    let partitions = topics
        .iter()
        .flat_map(|(topic, indexes)| of_topic(*topic, indexes));
    let free = partitions.filter(|partition| taken.insert(*partition));
    free.map(|partition| (partition, epoch)).collect_btree()
}

impl ConsumerGroup {
    pub(super) fn schedule_downgrade(&self, shared: &mut Shared, now: Now) {
        if self.downgrade_generation(shared).is_some() {
            shared.arm(&self.id, Kind::Downgrade, now.instant);
        }
    }

    /// The generation that the downgraded classic group would have, or `None` if the group cannot be downgraded now.
    fn downgrade_generation(&self, shared: &Shared) -> Option<i32> {
        if !shared.settings.may_downgrade
            || !self.state.has_only_classic_members()
            || self.members() > shared.settings.group_size_max
        {
            return None;
        }
        // Downgrade only if all members have the same epoch, which becomes the generation. A member with a different
        // epoch would be in the wrong generation, and could not commit its offsets before it revokes its partitions.
        let mut epochs = self
            .state
            .members
            .keys()
            .map(|id| self.state.current(id).epoch);
        let first = epochs.next()?;
        (first >= 0 && epochs.all(|epoch| epoch == first)).then_some(first)
    }

    /// Adds the records that convert this group to a classic group.
    pub(super) fn downgrade(&self, shared: &mut Shared, now: Now) -> Option<Outcome> {
        let generation = self.downgrade_generation(shared)?;
        let first = self.state.members.values().next()?.classic.as_ref()?;
        let protocol = self.state.common_protocol(&first.protocols)?;
        let members = self.state.members.iter();
        let members = members.map(|(id, member)| self.export(shared, id, member, protocol));
        let value = GroupMetadataValue {
            protocol_type: CONSUMER.into(),
            generation,
            protocol: Some(protocol.clone()),
            // Storing no leader forces a rebalance, even if another coordinator loads the group first.
            leader: None,
            current_state_timestamp: now.wall.as_millis(),
            members: members.collect::<Option<_>>()?,
        };
        for tombstone in self.tombstones() {
            shared.record(tombstone);
        }
        let group = self.id.clone();
        shared.record(encoding::group(&GroupMetadataKey { group }, Some(&value)));
        let mut outcome = Outcome {
            group: self.id.clone(),
            events: vec!["the group was converted to the classic protocol".to_owned()],
            retry: Some(Kind::Downgrade),
            ..Outcome::default()
        };
        outcome.extra.is_conversion = true;
        Some(outcome)
    }

    fn export(
        &self,
        shared: &Shared,
        id: &Str,
        member: &Member,
        protocol: &Str,
    ) -> Option<MemberMetadata> {
        let classic = member.classic.as_ref()?;
        Some(MemberMetadata {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            rebalance_timeout: as_millis(member.rebalance_timeout),
            session_timeout: as_millis(classic.session_timeout),
            subscription: classic.protocol(protocol)?.metadata.clone(),
            assignment: self.state.encode_assignment(&*shared.cluster, id),
        })
    }
}
