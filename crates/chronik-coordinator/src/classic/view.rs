//! Describes a classic group, and checks whether offsets may be committed to it or deleted from it.

use chronik_protocol::generated::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use chronik_types::ErrorCode;
use chronik_variants::BrokenVariant;

use super::member::Member;
use super::{ClassicGroup, ClassicState, GROUP_TYPE};
use crate::clock::Now;
use crate::group::request::OffsetCommit;
use crate::group::shared::Shared;
use crate::group::view::{GroupState, GroupView, MemberView};

impl ClassicGroup {
    /// Describes the group. Member metadata and assignments are included only while the group is stable.
    pub(crate) fn describe(&self) -> DescribedGroup {
        let protocol = self.protocol.clone().unwrap_or_default();
        let is_stable = self.state == ClassicState::Stable;
        let members = self.members.values().map(|member| {
            let mut described = DescribedGroupMember {
                member_id: member.id.clone(),
                group_instance_id: member.instance.clone(),
                client_id: member.client.id.clone(),
                client_host: member.client.host.clone(),
                ..DescribedGroupMember::default()
            };
            if is_stable {
                described.member_metadata = member.metadata(&protocol);
                described.member_assignment = member.assignment.clone();
            }
            described
        });
        DescribedGroup {
            group_id: self.id.clone(),
            group_state: GroupState::from(self.state).as_str().into(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol_data: if is_stable {
                protocol
            } else {
                Default::default()
            },
            ..DescribedGroup::default()
        }
    }

    /// Returns a view of the group, with its offsets and events left empty.
    pub(crate) fn view(&self) -> GroupView {
        let members = self.members.values().map(|member| MemberView {
            id: member.id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            assignment: member.assignment.clone(),
        });
        GroupView {
            id: self.id.clone(),
            group_type: GROUP_TYPE,
            state: self.state.into(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: members.collect(),
            pending_members: self.pending.len(),
            offsets: Vec::new(),
            share_offsets: Vec::new(),
            offsets_left_out: 0,
            events: Vec::new(),
        }
    }

    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.values()
    }

    /// Accepts a commit from a member of the current generation, or from a non-member while the group is empty. A
    /// member's commit renews its session.
    pub(crate) fn check_commit(
        &mut self,
        shared: &mut Shared,
        now: Now,
        commit: &OffsetCommit,
    ) -> Result<(), ErrorCode> {
        if commit.generation.is_none() && self.state == ClassicState::Empty {
            return Ok(());
        }
        self.check_committer(commit)?;
        match self.state {
            ClassicState::CompletingRebalance => Err(ErrorCode::RebalanceInProgress),
            ClassicState::Empty | ClassicState::PreparingRebalance | ClassicState::Stable => {
                self.renew_session(shared, now, commit.member.as_deref().unwrap_or_default());
                Ok(())
            }
        }
    }

    /// KIP-447: if a producer names a consumer in its commit, that consumer must be a member of the current generation.
    /// Unlike OffsetCommit, this is allowed in every state and does not extend the member's session.
    pub(crate) fn check_transactional_commit(
        &self,
        commit: &OffsetCommit,
    ) -> Result<(), ErrorCode> {
        let is_anonymous = commit.member.is_none() && commit.instance.is_none();
        if commit.generation.is_none() && (is_anonymous || self.state == ClassicState::Empty) {
            return Ok(());
        }
        self.check_committer(commit)
    }

    fn check_committer(&self, commit: &OffsetCommit) -> Result<(), ErrorCode> {
        let member = commit.member.as_deref().unwrap_or_default();
        self.check_member(member, commit.instance.as_ref())?;
        if BrokenVariant::NoGenerationCheck.is_active() {
            return Ok(());
        }
        self.check_generation(commit.generation.unwrap_or(-1))
    }

    /// Checks whether OffsetDelete is allowed. The group must be empty, unless its members are consumers.
    pub(crate) fn check_offset_delete(&self) -> Result<(), ErrorCode> {
        match self.state {
            ClassicState::Empty => Ok(()),
            ClassicState::PreparingRebalance
            | ClassicState::CompletingRebalance
            | ClassicState::Stable => {
                if self.has_consumer_protocol_type() {
                    Ok(())
                } else {
                    Err(ErrorCode::NonEmptyGroup)
                }
            }
        }
    }
}
