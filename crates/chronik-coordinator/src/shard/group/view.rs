//! Presents a group of any protocol to ListGroups, the metrics and the node's web pages.

use chronik_protocol::as_classic_description;
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup;
use chronik_protocol::generated::list_groups_response::ListedGroup;
use chronik_types::{GroupProtocol, PartitionId, Timestamp};

use super::{Group, GroupKind};
use crate::group::offsets::Committed;
use crate::group::request::Client;
use crate::group::shared::Shared;
use crate::group::view::GroupPositions;
use crate::group::view::GroupSubscriptionView;
use crate::group::view::{GroupView, MemberView};
use chronik_types::CollectBTree;

impl Group {
    pub(crate) fn resumes_at(&self, shared: &Shared) -> GroupPositions {
        let committed = self
            .offsets
            .iter()
            .filter_map(|(name, partition, committed)| {
                let by_name = || Some(shared.cluster.topic(name)?.0);
                let metadata = committed.metadata.unwrap_or_default().into();
                let topic = committed.topic_id.or_else(by_name)?;
                Some(((topic, partition), (committed.offset, metadata)))
            });
        let mut positions = GroupPositions {
            is_share_group: matches!(self.kind, GroupKind::Share(_)),
            has_protocol: !matches!(&self.kind, GroupKind::Classic(it) if it.protocol_type.is_none()),
            offsets: committed.collect_btree(),
        };
        if let GroupKind::Share(group) = &self.kind {
            for found in group.offsets(shared) {
                let key = (found.topic, found.partition);
                positions.offsets.insert(key, (found.start, String::new()));
            }
        }
        positions
    }

    pub(crate) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.clone(),
            protocol_type: match &self.kind {
                GroupKind::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
                _ => self.group_type().into(),
            },
            group_state: self.state().as_str().into(),
            group_type: self.group_type().into(),
        }
    }

    /// Describes the group in the format of a consumer group. Returns `None` for a classic group.
    pub(crate) fn describe_as_consumers(
        &self,
        shared: &Shared,
    ) -> Option<(GroupProtocol, DescribedGroup)> {
        let described = match &self.kind {
            GroupKind::Classic(_) => return None,
            GroupKind::Consumer(group) => group.describe(shared),
            GroupKind::Share(group) => group.members.describe(shared),
            GroupKind::Streams(group) => group.describe_as_consumers(shared),
        };
        Some((self.protocol()?, described))
    }

    /// Returns the committed offsets. For a share group, returns the offsets from which its lag is computed: the start
    /// offset plus the number of finished records after it.
    pub(crate) fn positions<'a>(
        &'a self,
        shared: &'a Shared,
    ) -> impl Iterator<Item = (&'a str, PartitionId, Committed)> {
        let share = match &self.kind {
            GroupKind::Share(group) => Some(group),
            _ => None,
        };
        let share_offsets = share
            .into_iter()
            .flat_map(|group| group.offsets(shared))
            .filter_map(|share_offset| {
                let position = Committed {
                    offset: share_offset.start.plus(share_offset.finished),
                    leader_epoch: None,
                    metadata: None,
                    committed_at: Timestamp::from_millis(0),
                    expires_at: None,
                    topic_id: Some(share_offset.topic),
                };
                Some((
                    shared.cluster.topic_name(share_offset.topic)?,
                    share_offset.partition,
                    position,
                ))
            });
        self.offsets.iter().chain(share_offsets)
    }

    /// Returns a view of the group with at most `offsets_max` offsets, because a group may have a million.
    pub(crate) fn view(&self, shared: &Shared, offsets_max: usize) -> GroupView {
        let (view, count) = match &self.kind {
            GroupKind::Classic(group) => (group.view(), self.offsets.len()),
            GroupKind::Share(_) => (self.members_view(shared), self.positions(shared).count()),
            _ => (self.members_view(shared), self.offsets.len()),
        };
        let offsets = self.positions(shared).take(offsets_max);
        let offsets = offsets.map(|(topic, index, offset)| (topic.to_owned(), index, offset));
        let mut share_offsets = match &self.kind {
            GroupKind::Share(group) => group.offsets(shared),
            _ => Vec::new(),
        };
        share_offsets.retain(|offset| shared.cluster.topic_name(offset.topic).is_some());
        share_offsets.truncate(offsets_max);
        GroupView {
            offsets: offsets.collect(),
            share_offsets,
            offsets_left_out: count.saturating_sub(offsets_max),
            events: self.events().iter().cloned().collect(),
            ..view
        }
    }

    pub(crate) fn reading(&self, shared: &Shared, offsets_max: usize) -> GroupSubscriptionView {
        let subscribed_topics = match &self.kind {
            GroupKind::Classic(group) => group.subscribed_topics().cloned().collect(),
            _ => self
                .offsets
                .topics()
                .filter(|topic| self.is_subscribed_to(topic))
                .map(Into::into)
                .collect(),
        };
        GroupSubscriptionView {
            view: self.view(shared, offsets_max),
            subscribed_topics,
            expires_at: self.expires_at(shared),
        }
    }

    fn members_view(&self, shared: &Shared) -> GroupView {
        let (protocol, described) = self
            .describe_as_consumers(shared)
            .expect("it is not a classic group");
        let generation = described.group_epoch;
        let described = as_classic_description(protocol, described, |_| true);
        let members = described.members.into_iter().map(|member| MemberView {
            id: member.member_id,
            instance: member.group_instance_id,
            client: Client {
                id: member.client_id,
                host: member.client_host,
            },
            assignment: member.member_assignment,
        });
        GroupView {
            id: self.id.clone(),
            group_type: protocol.name(),
            state: self.state(),
            generation,
            protocol_type: Some(described.protocol_type),
            protocol: Some(described.protocol_data),
            leader: None,
            members: members.collect(),
            pending_members: 0,
            offsets: Vec::new(),
            share_offsets: Vec::new(),
            offsets_left_out: 0,
            events: Vec::new(),
        }
    }
}
