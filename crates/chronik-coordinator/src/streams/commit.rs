//! Which members of a Streams group may commit and fetch offsets.
//!
//! Keeps I10: a commit with an older member epoch is accepted only for tasks that have been active on the
//! member without interruption since that epoch.

use chronik_protocol::Str;
use chronik_types::ErrorCode;

use super::StreamsGroup;
use super::state::{Current, Role, Task};
use crate::group::request::{CommitTopic, OffsetCommit};

impl StreamsGroup {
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
        let current = self.current_of(commit.member.as_ref())?;
        if !is_transactional && !commit.tells_group_not_found {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let was_active = |topic: &CommitTopic, epoch: i32| {
            let reader = self
                .state
                .topology
                .as_ref()
                .and_then(|it| it.readers.get(&topic.name));
            topic.partitions.iter().all(|part| {
                let partition = part.partition.get();
                let task = reader.cloned().map(|subtopology| Task {
                    subtopology,
                    partition,
                });
                let held = task.and_then(|it| {
                    current
                        .revoking
                        .get(&it)
                        .or_else(|| current.assigned.get(&it))
                });
                held.is_some_and(|(role, since)| *role == Role::Active && *since <= epoch)
            })
        };
        let is_valid = commit.generation.is_some_and(|epoch| {
            epoch == current.epoch
                || epoch < current.epoch && commit.topics.iter().all(|it| was_active(it, epoch))
        });
        match (is_valid, commit.tells_group_not_found) {
            (true, _) => Ok(()),
            (false, true) => Err(ErrorCode::StaleMemberEpoch),
            (false, false) => Err(ErrorCode::IllegalGeneration),
        }
    }

    pub(crate) fn check_fetch(&self, id: &Str, epoch: i32) -> Result<(), ErrorCode> {
        match self.current_of(Some(id))?.epoch == epoch {
            true => Ok(()),
            false => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    fn current_of(&self, id: Option<&Str>) -> Result<&Current, ErrorCode> {
        let id = id.filter(|id| self.state.members.contains_key(*id));
        Ok(self.state.current(id.ok_or(ErrorCode::UnknownMemberId)?))
    }
}
