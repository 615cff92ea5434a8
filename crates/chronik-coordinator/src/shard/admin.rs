//! DescribeGroups, ListGroups, DeleteGroups, and the removal of offsets of deleted topics.

use std::collections::BTreeSet;

use chronik_protocol::Str;
use chronik_protocol::generated::delete_groups_response::DeletableGroupResult;
use chronik_protocol::generated::describe_groups_response::DescribedGroup;
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol, PartitionId, TopicId};

use super::group::{Group, GroupKind, TOMBSTONES_MAX};
use super::step::Step;
use super::{Expunge, GroupShard};
use crate::clock::Now;
use crate::decision::{After, AppendFailed, Ticket};
use crate::group::offsets;
use crate::group::pending_offsets::OffsetKey;
use crate::group::reply::Reply;
use crate::group::request::ListGroups;
use crate::group::view::GroupState;
use crate::{classic, encoding};

impl GroupShard {
    /// Queues the deletion of offsets whose topic id is not `known`. Such offsets are left behind if the previous
    /// coordinator failed before it had cleaned up after a topic deletion. Offsets without a topic id are kept.
    pub(super) fn expunge_unknown(&mut self, known: impl Fn(TopicId) -> bool) {
        for group in self.groups.values() {
            for topic in group.offsets.topics() {
                let ids = group.offsets.of(topic).filter_map(|(_, c)| c.topic_id);
                // Skip consecutive duplicates before building the set. The ids are nearly always all the same, and the
                // scan must be fast because it blocks client requests.
                let mut last = None;
                let ids: BTreeSet<_> = ids
                    .filter(|id| last.replace(*id) != Some(*id))
                    .collect_btree();
                let unknown = ids.into_iter().filter(|id| !known(*id));
                self.expunge.extend(unknown.map(|topic_id| Expunge {
                    group: group.id.clone(),
                    topic: topic.into(),
                    topic_id,
                    deleted_at: None,
                }));
            }
        }
        let pending = self.shared.pending_offsets.iter();
        let ids =
            pending.filter_map(|(key, offset)| Some((&key.group, &key.topic, offset.topic_id?)));
        let unknown: BTreeSet<_> = ids.filter(|(.., id)| !known(*id)).collect_btree();
        self.expunge
            .extend(unknown.into_iter().map(|(group, topic, topic_id)| Expunge {
                group: group.clone(),
                topic: topic.clone(),
                topic_id,
                deleted_at: None,
            }));
    }

    /// Returns the partitions that have an offset of the deleted topic, in two lists. The offsets in the first list can
    /// be removed with a tombstone. The partitions in the second list also have an offset of a newer topic with the
    /// same name, which a tombstone would remove too.
    fn partitions_to_expunge(
        &self,
        group: &Group,
        job: &Expunge,
    ) -> (Vec<PartitionId>, Vec<PartitionId>) {
        let pending = &self.shared.pending_offsets;
        let committed = group.offsets.of(&job.topic);
        let committed = committed.filter(|(_, offset)| job.matches(offset));
        let keys = pending.keys_of(&job.group).filter(|key| {
            key.topic == job.topic && pending.of_key(key).any(|offset| job.matches(offset))
        });
        let found = committed.map(|(partition, _)| partition);
        let found: BTreeSet<_> = found.chain(keys.map(|key| key.partition)).collect_btree();
        found.into_iter().partition(|partition| {
            let key = OffsetKey::new(&job.group, &job.topic, *partition);
            let committed = group.offsets.get(&job.topic, *partition);
            committed.is_none_or(|offset| job.matches(&offset))
                && pending.of_key(&key).all(|offset| job.matches(offset))
        })
    }

    /// Adds tombstones for offsets of deleted topics to the decision, unless a retry backoff is running.
    pub(super) fn expunge_some(&mut self, now: Now) -> Option<Step> {
        if self.expunge_at > now.instant {
            return None;
        }
        while let Some(job) = self.expunge.front() {
            let mut is_blocked = false;
            if let Some(group) = self.groups.get(&job.group) {
                let (old, mixed) = self.partitions_to_expunge(group, job);
                is_blocked = !mixed.is_empty();
                let mut keeping = group.keep_alive_record(now);
                for partition in old.into_iter().take(TOMBSTONES_MAX) {
                    if let Some(record) = keeping.take() {
                        self.shared.record_if_it_fits(record);
                    }
                    let key = offsets::key(&job.group, &job.topic, partition);
                    let tombstone = encoding::offset_tombstone(&key);
                    if !self.shared.record_if_it_fits(tombstone) {
                        break;
                    }
                }
            }
            // The job stays queued until it finds no offsets, so that tombstones whose append failed are written again.
            if !self.shared.records.is_empty() {
                return Some(Step::Expunge);
            }
            let job = self.expunge.pop_front();
            self.expunge_after_marker.extend(job.filter(|_| is_blocked));
        }
        None
    }

    pub(super) fn describe(&mut self, ids: &[Str], ticket: Ticket) -> Step {
        // Deduplicate the ids, because a group that is named a million times would be copied a million times.
        let mut seen = BTreeSet::new();
        let ids = ids.iter().filter(|id| seen.insert(*id));
        let not_found = |id: &Str, why: &str| DescribedGroup {
            group_id: id.clone(),
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(format!("Group {id} {why}.").into()),
            group_state: "Dead".into(),
            ..DescribedGroup::default()
        };
        let groups = ids.map(|id| match self.groups.get(id).map(|group| &group.kind) {
            Some(GroupKind::Classic(group)) => group.describe(),
            Some(_) => not_found(id, "is not a classic group"),
            None => not_found(id, "not found"),
        });
        let reply = Reply::DescribeGroups(groups.collect());
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }

    pub(super) fn describe_any(&mut self, ids: &[Str], ticket: Ticket) -> Step {
        let groups = ids
            .iter()
            .map(|id| self.groups.get(id)?.describe_as_consumers(&self.shared));
        let reply = Reply::DescribeAnyGroups(groups.collect());
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }

    pub(super) fn list(&mut self, filter: &ListGroups, ticket: Ticket) -> Step {
        let allows = |names: &[Str], name: &str| {
            names.is_empty() || names.iter().any(|n| n.eq_ignore_ascii_case(name))
        };
        // Evaluate the filters once, not for each group.
        let states = GroupState::ALL.into_iter();
        let states: Vec<_> = states
            .filter(|s| allows(&filter.states, s.as_str()))
            .collect();
        let types = GroupProtocol::ALL.map(GroupProtocol::name).into_iter();
        let types = types.chain([classic::GROUP_TYPE]);
        let types: Vec<_> = types.filter(|name| allows(&filter.types, name)).collect();
        let groups = self
            .groups
            .values()
            .filter(|group| types.contains(&group.group_type()) && states.contains(&group.state()));
        let reply = Reply::ListGroups(groups.map(Group::list).collect());
        self.shared.answer(ticket, reply, After::Commit);
        Step::Nothing
    }

    pub(super) fn delete_groups(&mut self, ids: Vec<Str>, ticket: Ticket) -> Step {
        // The response lists each id once, as in Kafka.
        let mut seen = BTreeSet::new();
        let ids = ids.into_iter().filter(|id| seen.insert(id.clone()));
        let results = ids.map(|id| DeletableGroupResult {
            error_code: self.delete_group(&id).code(),
            group_id: id,
            error_message: None,
        });
        let results = results.collect();
        Step::DeleteGroups { ticket, results }
    }

    /// Adds the tombstones of a group without members to the decision.
    fn delete_group(&mut self, id: &Str) -> ErrorCode {
        let Some(group) = self.groups.get(id) else {
            return ErrorCode::GroupIdNotFound;
        };
        if group.state() != GroupState::Empty {
            return ErrorCode::NonEmptyGroup;
        }
        if let GroupKind::Share(group) = &group.kind
            && !group.delete_parts(&mut self.shared, |_| true)
        {
            return ErrorCode::CoordinatorLoadInProgress;
        }
        let pending = self.shared.pending_offsets.keys_of(id);
        let pending = pending.filter(|key| !group.offsets.has(&key.topic, key.partition));
        let pending: Vec<_> = pending.cloned().collect();
        let pending = pending
            .iter()
            .map(|key| (key.topic.as_str(), key.partition));
        let committed = group
            .offsets
            .iter()
            .map(|(topic, partition, _)| (topic, partition));
        for (topic, partition) in committed.chain(pending) {
            if self.shared.unwritable {
                break;
            }
            let key = offsets::key(id, topic, partition);
            self.shared.record(encoding::offset_tombstone(&key));
        }
        for tombstone in group.tombstones() {
            self.shared.record(tombstone);
        }
        ErrorCode::None
    }

    pub(super) fn finish_delete_groups(
        &mut self,
        ticket: Ticket,
        mut results: Vec<DeletableGroupResult>,
        appended: Result<(), AppendFailed>,
    ) {
        if let Err(failed) = appended {
            for result in results.iter_mut().filter(|r| r.error_code == 0) {
                result.error_code = failed.coordinator_error().code();
            }
        }
        let reply = Reply::DeleteGroups(results);
        self.shared.answer(ticket, reply, After::Commit);
    }
}
