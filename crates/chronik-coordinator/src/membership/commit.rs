//! Which members may commit and fetch offsets.
//!
//! Upholds invariant I10: a commit with an older member epoch is accepted only for partitions that the member has
//! consumed without interruption since that epoch (KIP-1251).

use chronik_protocol::Str;
use chronik_types::ErrorCode;

use super::{GroupType, Membership};
use crate::group::request::{CommitTopic, OffsetCommit};

impl<T: GroupType> Membership<T> {
    pub(crate) fn check_commit(
        &self,
        commit: &OffsetCommit,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        let is_anonymous = commit.member.is_none() && commit.instance.is_none();
        if commit.generation.is_none() && (self.members() == 0 || is_transactional && is_anonymous)
        {
            return Ok(());
        }
        let id = commit.member.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
        self.state.check_member(id, None)?;
        let has_generation = is_transactional || self.state.is_classic(id);
        if !has_generation && !commit.supports_member_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let current = self.state.current(id);
        let was_held = |topic: &CommitTopic, epoch: i32| {
            topic.partitions.iter().all(|part| {
                let since = T::consumed_since(&self.state, current, topic, part.partition.get());
                since.is_some_and(|since| since <= epoch)
            })
        };
        let is_valid = commit.generation.is_some_and(|epoch| {
            epoch == current.epoch
                || epoch < current.epoch && commit.topics.iter().all(|topic| was_held(topic, epoch))
        });
        match (
            is_valid,
            self.state.is_classic(id) || !commit.supports_member_epochs,
        ) {
            (true, _) => Ok(()),
            (false, true) => Err(ErrorCode::IllegalGeneration),
            (false, false) => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    pub(crate) fn check_fetch(&self, id: &Str, epoch: i32) -> Result<(), ErrorCode> {
        self.state.check_member(id, None)?;
        if epoch == self.state.current(id).epoch {
            Ok(())
        } else if self.state.is_classic(id) {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }
}
