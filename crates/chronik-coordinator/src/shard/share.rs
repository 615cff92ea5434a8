//! Handles requests for the state of share groups: loads and writes from partition leaders, and offset requests from
//! admin clients.

use chronik_protocol::Str;
use chronik_types::{ErrorCode, PartitionId, TopicId};

use super::GroupShard;
use super::group::GroupKind;
use super::step::Step;
use crate::assignor::Partition;
use crate::clock::Now;
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::events::Events;
use crate::group::group_weight;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::group::request::ShareRequest;
use crate::share::ShareGroup;

impl GroupShard {
    pub(super) fn share(
        &mut self,
        now: Now,
        id: Str,
        request: ShareRequest,
        ticket: Ticket,
    ) -> Step {
        let is_below_group_limit = self.groups.len() < self.shared.settings.groups_max;
        let shared = &mut self.shared;
        let group = match self.groups.get(&id).map(|group| &group.kind) {
            Some(GroupKind::Share(group)) => Ok(Some(group)),
            Some(_) => Err(not_found(format!("Group {id} is not a share group."))),
            None => Ok(None),
        };
        let existing =
            |group: Option<_>| group.ok_or_else(|| not_found(format!("Group {id} not found.")));
        let reply = match request {
            ShareRequest::Operate(operations) => {
                Reply::ShareResults(group.and_then(existing).map(|group: &ShareGroup| {
                    let results = operations.into_iter().map(|(topic, index, operation)| {
                        group.operate(shared, now, partition(topic, index), operation)
                    });
                    results.collect()
                }))
            }
            ShareRequest::Describe => {
                let offsets = group.ok().flatten().map(|group| group.offsets(shared));
                Reply::ShareOffsets(Ok(offsets.unwrap_or_default()))
            }
            ShareRequest::Reset {
                offsets,
                is_restore,
            } => Reply::ShareOffsets(group.and_then(|group| {
                let bytes = group_weight(&id) + 256 * offsets.len();
                let fits = match group {
                    Some(_) => shared.charge.fits_for_existing(bytes),
                    None => is_below_group_limit && shared.charge.fits(bytes),
                };
                if !fits {
                    let message = "The coordinator's memory for groups is used up.";
                    return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
                }
                let new = ShareGroup::new(&id, Events::default());
                let group = group.unwrap_or(&new);
                let group = if is_restore { group } else { empty(group)? };
                for (topic, index, start) in offsets {
                    group.reset(shared, now, partition(topic, index), start);
                }
                Ok(Vec::new())
            })),
            ShareRequest::Delete(mut topics) => {
                topics.sort_unstable();
                let group = group.and_then(existing).and_then(empty);
                let unfinished = || ErrorCode::CoordinatorLoadInProgress.into();
                Reply::ShareOffsets(
                    group.and_then(|group| group.delete(shared, &topics).ok_or_else(unfinished)),
                )
            }
        };
        Step::Share(id, ticket, Box::new(reply))
    }

    pub(super) fn finish_share(
        &mut self,
        now: Now,
        (group, ticket, reply): (Str, Ticket, Reply),
        appended: Result<(), AppendFailed>,
    ) {
        let reply = match (appended, reply) {
            (Ok(()), reply) => reply,
            (Err(failed), Reply::ShareResults(_)) => {
                Reply::ShareResults(Err(Refusal::of_append(failed)))
            }
            (Err(failed), _) => Reply::ShareOffsets(Err(Refusal::of_append(failed))),
        };
        if let Some(group) = self.groups.get(&group) {
            self.shared.schedule_retention_check(&group.id, now);
        }
        self.shared.answer(ticket, reply, After::Commit);
    }
}

fn empty(group: &ShareGroup) -> Result<&ShareGroup, Refusal> {
    match group.members.members() {
        0 => Ok(group),
        _ => Err(Refusal::new(
            ErrorCode::NonEmptyGroup,
            "The group is not empty.",
        )),
    }
}

const fn partition(topic: TopicId, index: PartitionId) -> Partition {
    let index = index.get();
    Partition { topic, index }
}

fn not_found(message: String) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, message)
}
