//! `GroupShard`: all groups of one partition of `__consumer_offsets`.
//!
//! Upholds invariant I9: stored state changes only in `replay`, and a decision's records are replayed only after they
//! were appended. If the append fails, the request gets an error, and any group assignment in it is discarded. Each
//! group upholds I10 itself. Out of scope: the log, and the high watermark that some responses wait for.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::{
    CollectBTree, ErrorCode, GroupProtocol, Instant, PartitionId, ProducerId, Timestamp, TopicId,
    TransactionResult, debug_check,
};
use chronik_variants::BrokenVariant;
use indexmap::IndexMap;

use self::group::{Group, GroupKind};
use self::record::GroupRecord;
pub use self::request::Request;
pub use self::step::FollowUp;
use self::step::Step;
use crate::clock::Now;
use crate::cluster::ClusterMetadata;
use crate::coordinator_shard::CoordinatorShard;
use crate::deadlines::{Kind, Timer};
use crate::decision::{After, Answer, AppendFailed, BatchKind, Decision, Ticket};
use crate::encoding::{Record, ReplayError};
use crate::group::events::GroupEvent;
use crate::group::events::Notice;
use crate::group::names::{Names, Seeded};
use crate::group::offsets::Committed;
use crate::group::pending_offsets::OffsetKey;
use crate::group::reply::Reply;
use crate::group::settings::Settings;
use crate::group::shared::Shared;
use crate::group::view::GroupPositions;
use crate::group::view::GroupSubscriptionView;
use crate::group::view::{GroupState, GroupView};

mod admin;
mod classic;
mod commit;
mod consumer;
mod group;
mod record;
mod renames;
mod request;
mod share;
mod step;
mod streams;
mod transactions;

/// A shard's counts, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardCounts {
    /// Groups in `Empty`.
    pub empty: usize,
    /// Groups in `PreparingRebalance`.
    pub preparing_rebalance: usize,
    /// Groups in `CompletingRebalance`.
    pub completing_rebalance: usize,
    /// Groups in `NotReady`.
    pub not_ready: usize,
    /// Groups in `Assigning`.
    pub assigning: usize,
    /// Groups in `Reconciling`.
    pub reconciling: usize,
    /// Groups in `Stable`.
    pub stable: usize,
    /// Groups of the consumer protocol, in any state.
    pub consumer_groups: usize,
    /// Share groups, in any state.
    pub share_groups: usize,
    /// Streams groups, in any state.
    pub streams_groups: usize,
    /// Committed offsets of all groups.
    pub offsets: usize,
    /// Offsets of open transactions.
    pub pending_offsets: usize,
    /// Bytes that members and pending ids hold, as charged against `held_bytes_max`.
    pub held_bytes: usize,
}

/// A job that deletes a group's offsets for a deleted topic.
#[derive(Debug)]
struct Expunge {
    group: Str,
    topic: Str,
    topic_id: TopicId,
    /// When the topic was deleted. This decides whether an offset without a topic id is deleted: one that was committed
    /// later belongs to a new topic of the same name, and is kept. If the time is unknown, all offsets without a topic
    /// id are kept.
    deleted_at: Option<Timestamp>,
}

impl Expunge {
    fn matches(&self, committed: &Committed) -> bool {
        match committed.topic_id {
            Some(id) => id == self.topic_id,
            None => self
                .deleted_at
                .is_some_and(|deleted_at| committed.committed_at <= deleted_at),
        }
    }
}

/// The state of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupShard {
    groups: IndexMap<Str, Group, Seeded>,
    names: Names,
    shared: Shared,
    offsets: usize,
    /// The index of the group that was looked up last. It is cached because consecutive records in the log often belong
    /// to the same group.
    last: usize,
    expunge: VecDeque<Expunge>,
    /// Deletion jobs that are postponed until a transaction marker arrives. Their tombstones would otherwise also
    /// remove a pending offset of a newer topic with the same name.
    expunge_after_marker: Vec<Expunge>,
    renames: renames::Renames,
    /// When to retry the jobs in `expunge` and `renames`.
    expunge_at: Instant,
}

/// How long to wait after tombstones could not be appended.
const RETRY: Duration = Duration::from_secs(10);

impl CoordinatorShard for GroupShard {
    type Settings = Settings;
    type Request = Request;
    type Reply = Reply;
    type FollowUp = FollowUp;

    fn new(settings: Settings) -> Self {
        let hasher = Seeded(settings.hash_seed);
        Self {
            groups: IndexMap::with_hasher(hasher),
            names: Names::new(hasher),
            shared: Shared::new(settings),
            offsets: 0,
            last: 0,
            expunge: VecDeque::new(),
            expunge_after_marker: Vec::new(),
            renames: renames::Renames::default(),
            expunge_at: Instant::default(),
        }
    }

    fn replay(&mut self, key: Option<&Bytes>, value: Option<&Bytes>) -> Result<(), ReplayError> {
        if let Some(group) = self.apply(key, value)? {
            self.remove_if_gone(&group);
        }
        Ok(())
    }

    fn replay_transactional(
        &mut self,
        producer: ProducerId,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<(), ReplayError> {
        if BrokenVariant::OffsetsVisibleBeforeMarker.is_active() {
            return self.replay(key, value);
        }
        self.add_pending(producer, key, value)
    }

    fn replay_marker(&mut self, producer: ProducerId, result: TransactionResult) {
        self.end_pending(producer, result);
    }

    /// A classic group's record holds the subscriptions of all members, and can have many megabytes.
    fn is_limited_by_max_message_bytes() -> bool {
        false
    }

    fn batch_kind(decision: &Decision<FollowUp>) -> BatchKind {
        match decision.follow_up.step {
            Step::Commit {
                producer: Some((id, epoch)),
                ..
            } => BatchKind::Transactional(id, epoch),
            Step::Marker(marker, _) => BatchKind::Marker(marker),
            _ => BatchKind::Plain,
        }
    }

    /// Starts a full session timeout for every member.
    fn loaded(&mut self, now: Now) {
        for group in self.groups.values_mut() {
            group.loaded(&mut self.shared, now);
        }
    }

    fn handle(&mut self, now: Now, request: Request, ticket: Ticket) -> Decision<FollowUp> {
        let step = match request {
            Request::JoinGroup(join) => self.join(now, join, ticket),
            Request::SyncGroup(sync) => self.sync(now, &sync, ticket),
            Request::Heartbeat(heartbeat) => self.heartbeat(now, &heartbeat, ticket),
            Request::LeaveGroup(leave) => self.leave(now, &leave, ticket),
            Request::ConsumerHeartbeat(beat) => self.consumer_heartbeat(now, &beat, ticket),
            Request::DescribeConsumerGroups(ids) => {
                self.describe_members(GroupProtocol::Consumer, &ids, ticket)
            }
            Request::DescribeShareGroups(ids) => {
                self.describe_members(GroupProtocol::Share, &ids, ticket)
            }
            Request::DescribeAnyGroups(ids) => self.describe_any(&ids, ticket),
            Request::Share(group, request) => self.share(now, group, request, ticket),
            Request::StreamsHeartbeat(beat) => self.streams_heartbeat(now, beat, ticket),
            Request::DescribeStreamsGroups(ids) => self.describe_streams_groups(&ids, ticket),
            Request::OffsetCommit(commit) => self.commit(now, commit, None, ticket),
            Request::TxnOffsetCommit(request) => {
                let producer = (request.producer_id, request.producer_epoch);
                self.commit(now, request.commit, Some(producer), ticket)
            }
            Request::WriteMarker(marker) => Step::Marker(marker, ticket),
            Request::OffsetFetch(fetch) => self.fetch(fetch, ticket),
            Request::OffsetDelete(delete) => self.delete_offsets(now, &delete, ticket),
            Request::DescribeGroups(ids) => self.describe(&ids, ticket),
            Request::ListGroups(filter) => self.list(&filter, ticket),
            Request::DeleteGroups(ids) => self.delete_groups(ids, ticket),
        };
        self.decision(step)
    }

    fn next_deadline(&self) -> Option<Instant> {
        let expunge =
            (!self.expunge.is_empty() || self.renames.is_due()).then_some(self.expunge_at);
        let deadline = self.shared.deadlines.next();
        // No records should be left queued between calls. If any are, return a deadline in the past, so that `due` is
        // called at once.
        let gathered = (!self.shared.records.is_empty()).then_some(Instant::default());
        [expunge, deadline, gathered].into_iter().flatten().min()
    }

    fn due(&mut self, now: Now) -> Option<Decision<FollowUp>> {
        if let Some(step) = self.rename_some(now).or_else(|| self.expunge_some(now)) {
            return Some(self.decision(step));
        }
        while let Some(Timer { group: id, kind }) = self.shared.deadlines.pop(now.instant) {
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            let shared = &mut self.shared;
            let step = match (&mut group.kind, kind) {
                (_, Kind::Expiry) => {
                    group.expiry_is_due(shared, now);
                    Step::Expire { group: id.clone() }
                }
                (GroupKind::Classic(group), kind) => {
                    group.timer_is_due(shared, now, kind);
                    Step::Nothing
                }
                (GroupKind::Consumer(group), kind) => group.timer_is_due(shared, now, kind).into(),
                (GroupKind::Share(group), kind) => {
                    group.members.timer_is_due(shared, now, kind).into()
                }
                (GroupKind::Streams(group), kind) => group.timer_is_due(shared, now, kind).into(),
            };
            self.remove_if_gone(&id);
            let shared = &self.shared;
            if !shared.records.is_empty() || !shared.answers.is_empty() || shared.unwritable {
                return Some(self.decision(step));
            }
        }
        None
    }

    fn finish(
        &mut self,
        now: Now,
        decision: Decision<FollowUp>,
        appended: Result<(), AppendFailed>,
    ) -> Vec<Answer<Reply>> {
        let kind = Self::batch_kind(&decision);
        let Decision { records, follow_up } = decision;
        let FollowUp {
            mut answers,
            step,
            unwritable,
        } = follow_up;
        let appended = if unwritable {
            Err(AppendFailed::TooLarge)
        } else {
            appended
        };
        // Replace a static member first, so that the replay of its record finds the new member.
        if let Step::Replace(replacement) = &step
            && let Some(group) = self
                .groups
                .get_mut(&replacement.join.group)
                .and_then(Group::classic)
        {
            group.finish_replacement(&mut self.shared, now, replacement, appended);
        }
        // Remove empty groups only after the whole batch. A conversion between protocols deletes and recreates a group,
        // and removing it in between would lose its events.
        let mut emptied = Vec::new();
        if appended.is_ok() {
            if let Step::Consumer(outcome) = &step {
                self.prepare_conversion(outcome);
            }
            for record in &records {
                let key = Some(&record.key);
                let value = record.value.as_ref();
                let replayed = match kind {
                    BatchKind::Transactional(id, _) => self.replay_transactional(id, key, value),
                    BatchKind::Plain | BatchKind::Marker(_) => {
                        self.apply(key, value).map(|group| emptied.extend(group))
                    }
                };
                debug_check!(
                    replayed.is_ok(),
                    "a record that this shard wrote must be readable: {replayed:?}"
                );
            }
        }
        for group in &emptied {
            self.remove_if_gone(group);
        }
        self.step(now, step, appended);
        let mut followed = std::mem::take(&mut self.shared.answers);
        hold_until_committed(&records, &mut followed);
        answers.append(&mut followed);
        answers
    }

    fn metadata_changed(&mut self, now: Now, metadata: Arc<dyn ClusterMetadata>) {
        let known = self.shared.cluster.version();
        if metadata.version() < known {
            return;
        }
        self.shared.cluster = metadata;
        if known == 0 {
            // Restart the timers, because the groups' session timeouts were not known when the log was loaded.
            for group in self.groups.values() {
                group.start_timers(&mut self.shared, now);
            }
        }
    }

    fn topics_renamed(&mut self, topics: &[(Str, TopicId, Str)]) {
        self.queue_renames(topics);
    }

    fn check_topic_names<'a>(&mut self, name_of: impl Fn(TopicId) -> Option<&'a str>) {
        self.queue_missed_renames(name_of);
    }

    fn unknown_topics(&mut self, known: impl Fn(TopicId) -> bool) {
        self.expunge_unknown(known);
    }

    /// Queues the deletion of the topics' offsets. Offsets are matched by topic id, or by commit time if they have no
    /// topic id.
    fn topics_deleted(&mut self, now: Now, topics: &[(Str, TopicId)]) {
        for group in self.groups.values() {
            let pending = self.shared.pending_offsets.keys_of(&group.id);
            let pending: BTreeSet<&Str> = pending.map(|key| &key.topic).collect_btree();
            let found = topics
                .iter()
                .filter(|(topic, _)| group.offsets.has_topic(topic) || pending.contains(topic));
            self.expunge.extend(found.map(|(topic, id)| Expunge {
                group: group.id.clone(),
                topic: topic.clone(),
                topic_id: *id,
                deleted_at: Some(now.wall),
            }));
        }
    }

    fn check_invariants(&self) {
        let held: usize = self
            .groups
            .values()
            .map(|group| group.check_invariants(&self.shared))
            .sum();
        assert_eq!(held, self.shared.held_bytes, "bytes held");
        let weight: usize = self.groups.values().map(Group::weight).sum();
        let pending = &self.shared.pending_offsets;
        pending.check_invariants();
        assert!(
            pending
                .iter()
                .all(|(key, _)| self.groups.contains_key(&key.group)),
            "a pending offset has no group"
        );
        assert_eq!(
            weight + pending.bytes(),
            self.shared.charge.bytes(),
            "bytes charged to the budget"
        );
        let offsets: usize = self.groups.values().map(|group| group.offsets.len()).sum();
        assert_eq!(offsets, self.offsets, "committed offsets");
        assert!(self.shared.answers.is_empty(), "a response was not taken");
        assert!(self.shared.records.is_empty(), "a record was not taken");
        for (group, member) in self.shared.parked.values() {
            let view = self.groups.get(group);
            assert!(
                view.is_some(),
                "{member} has a pending request in the deleted group {group}"
            );
        }
    }

    fn may_stay_warm(&self) -> bool {
        self.shared.settings.memory_budget.is_half_free()
    }

    fn unload(mut self) -> Vec<Answer<Reply>> {
        for group in self.groups.values_mut().filter_map(Group::classic) {
            group.fail_parked(&mut self.shared, ErrorCode::NotCoordinator);
        }
        std::mem::take(&mut self.shared.answers)
    }
}

impl GroupShard {
    /// The groups that may be deleted to free memory at `now`, each with the time since when it may, and its size in
    /// bytes. Reads every group.
    #[must_use]
    pub fn evictable(&self, now: Timestamp) -> Vec<(Timestamp, Str, usize)> {
        let evictable = |group: &Group| {
            let since = group
                .evictable_at(&self.shared)
                .filter(|since| *since <= now)?;
            Some((since, group.id.clone(), group.weight()))
        };
        self.groups.values().filter_map(evictable).collect()
    }

    /// Cancels a parked request whose client has disconnected. The member stays in the group, and gets no response.
    pub fn cancel(&mut self, ticket: Ticket) {
        if let Some((group, member)) = self.shared.parked.remove(&ticket)
            && let Some(group) = self.groups.get_mut(&group).and_then(Group::classic)
        {
            group.cancel(&member, ticket);
        }
    }

    /// Counts for metrics. Reads every group.
    pub fn facts(&self) -> ShardCounts {
        let mut facts = ShardCounts {
            offsets: self.offsets,
            pending_offsets: self.shared.pending_offsets.len(),
            held_bytes: self.shared.held_bytes,
            ..ShardCounts::default()
        };
        for group in self.groups.values() {
            match group.protocol() {
                None => {}
                Some(GroupProtocol::Consumer) => facts.consumer_groups += 1,
                Some(GroupProtocol::Share) => facts.share_groups += 1,
                Some(GroupProtocol::Streams) => facts.streams_groups += 1,
            }
            *match group.state() {
                GroupState::Empty => &mut facts.empty,
                GroupState::PreparingRebalance => &mut facts.preparing_rebalance,
                GroupState::CompletingRebalance => &mut facts.completing_rebalance,
                GroupState::NotReady => &mut facts.not_ready,
                GroupState::Assigning => &mut facts.assigning,
                GroupState::Reconciling => &mut facts.reconciling,
                GroupState::Stable => &mut facts.stable,
            } += 1;
        }
        facts
    }

    /// For each limit of a shard: its name, the usage and the limit.
    pub fn limit_usage(&self) -> [(&'static str, usize, usize); 3] {
        let shared = &self.shared;
        let settings = &self.shared.settings;
        [
            (
                "groups_per_partition",
                self.groups.len(),
                settings.groups_max,
            ),
            ("offsets_per_partition", self.offsets, settings.offsets_max),
            (
                "member_bytes_per_partition",
                shared.held_bytes,
                settings.held_bytes_max,
            ),
        ]
    }

    /// The ids of all groups.
    pub fn group_ids(&self) -> impl Iterator<Item = &Str> {
        self.groups.keys()
    }

    /// The groups with their states and numbers of members; those that have members come first.
    pub fn sizes(&self) -> impl Iterator<Item = (&Str, GroupState, usize)> {
        let with_members = self.groups.values().filter(|group| group.members() > 0);
        let without = self.groups.values().filter(|group| group.members() == 0);
        let groups = with_members.chain(without);
        groups.map(|group| (&group.id, group.state(), group.members()))
    }

    /// A snapshot of a group, with at most `offsets_max` of its committed offsets.
    pub fn group(&self, id: &str, offsets_max: usize) -> Option<GroupView> {
        let group = self.groups.get(id)?;
        Some(group.view(&self.shared, offsets_max))
    }

    /// Like [`Self::group`], but also returns the group's subscribed topics and expiry time.
    pub fn reading(&self, id: &str, offsets_max: usize) -> Option<GroupSubscriptionView> {
        Some(self.groups.get(id)?.reading(&self.shared, offsets_max))
    }

    /// The events to log since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.shared.notices)
    }

    /// Where a group would resume. Returns `None` for an unknown group.
    pub fn positions(&self, id: &str) -> Option<GroupPositions> {
        Some(self.groups.get(id)?.resumes_at(&self.shared))
    }

    /// A committed offset.
    pub fn committed(&self, group: &str, topic: &str, partition: PartitionId) -> Option<Committed> {
        self.groups.get(group)?.offsets.get(topic, partition)
    }

    /// Returns the committed offsets of the groups that have members if `have_members` is true, or else of the groups
    /// without members. Each item is the group, topic, partition and offset.
    pub fn offsets_of(
        &self,
        have_members: bool,
    ) -> impl Iterator<Item = (&Str, &str, PartitionId, Committed)> {
        let groups = self.groups.values();
        let groups = groups.filter(move |group| (group.members() > 0) == have_members);
        groups.flat_map(|group| {
            let offsets = group.positions(&self.shared);
            offsets.map(|(topic, partition, committed)| (&group.id, topic, partition, committed))
        })
    }

    /// The events of a group, the oldest first; at most 64.
    pub fn events(&self, group: &str) -> impl Iterator<Item = &GroupEvent> {
        let group = self.groups.get(group);
        group.into_iter().flat_map(|group| group.events().iter())
    }

    /// Turns the pending records and responses into a decision.
    fn decision(&mut self, step: Step) -> Decision<FollowUp> {
        let (records, unwritable) = self.shared.take_records();
        let mut answers = std::mem::take(&mut self.shared.answers);
        hold_until_committed(&records, &mut answers);
        let follow_up = FollowUp {
            answers,
            step,
            unwritable,
        };
        Decision { records, follow_up }
    }

    /// Continues a request after its append.
    fn step(&mut self, now: Now, step: Step, appended: Result<(), AppendFailed>) {
        match step {
            Step::Nothing | Step::Replace(_) => {}
            Step::Join(join, ticket) => self.finish_join(now, *join, ticket, appended),
            Step::Consumer(outcome) => self.finish_consumer(now, *outcome, appended),
            Step::Streams(outcome) => self.finish_streams(now, &outcome, appended),
            Step::Share(group, ticket, reply) => {
                self.finish_share(now, (group, ticket, *reply), appended)
            }
            Step::Sync { group } => {
                if let Some(group) = self.groups.get_mut(&group).and_then(Group::classic) {
                    group.finish_sync(&mut self.shared, now, appended);
                }
            }
            Step::Commit {
                group,
                ticket,
                response,
                producer: _,
            } => self.finish_commit(now, &group, ticket, response, appended),
            Step::Marker(marker, ticket) => {
                if appended.is_ok() {
                    self.replay_marker(marker.producer_id, marker.result);
                }
                let code = appended.map_or_else(AppendFailed::marker_error, |()| ErrorCode::None);
                let reply = Reply::WriteMarker(code);
                self.shared.answer(ticket, reply, After::Commit);
            }
            Step::DeleteOffsets { ticket, response } => {
                self.finish_delete_offsets(ticket, response, appended);
            }
            Step::DeleteGroups { ticket, results } => {
                self.finish_delete_groups(ticket, results, appended);
            }
            Step::Expire { group } => {
                if appended.is_err() && self.groups.contains_key(&group) {
                    // Postpone the next check, because an immediate one would repeat the failing append.
                    self.shared.disarm(&group, Kind::Expiry);
                    self.shared.schedule_retention_check(&group, now);
                }
            }
            Step::Expunge => {
                if appended.is_err() {
                    self.expunge_at = now.instant + RETRY;
                }
            }
        }
    }

    /// Applies a record. Returns the group's id if the group may now be removed.
    fn apply(
        &mut self,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<Option<Str>, ReplayError> {
        match record::read(key, value)? {
            GroupRecord::Offset(key, value) => {
                let key = OffsetKey {
                    group: key.group,
                    topic: key.topic,
                    partition: PartitionId::new(key.partition),
                };
                self.change_pending(|pending| pending.supersede(&key));
                match value {
                    Some(value) => self.set_offset(&key, Committed::from_value(&value)),
                    None => self.remove_offset(&key),
                }
            }
            GroupRecord::Group(key, Some(value)) => {
                let at = self.group_or_new(&key.group);
                self.groups[at].apply_classic(&mut self.shared, &value);
            }
            GroupRecord::Group(key, None) => {
                if let Some(group) = self.groups.get_mut(&key.group).and_then(Group::classic) {
                    group.forget(&mut self.shared);
                    return Ok(Some(key.group));
                }
            }
            GroupRecord::Consumer(id, change) => {
                let is_tombstone = change.is_tombstone();
                let at = self.group_or_new(&id);
                self.groups[at].apply_members(&mut self.shared, GroupProtocol::Consumer, change);
                return Ok(is_tombstone.then_some(id));
            }
            GroupRecord::ShareMembers(id, change) => {
                let is_tombstone = change.is_tombstone();
                let at = self.group_or_new(&id);
                self.groups[at].apply_members(&mut self.shared, GroupProtocol::Share, change);
                return Ok(is_tombstone.then_some(id));
            }
            GroupRecord::ShareState(id, partition, value) => {
                let is_tombstone = value.is_none();
                let at = self.group_or_new(&id);
                self.groups[at].apply_share_state(&mut self.shared, partition, value);
                return Ok(is_tombstone.then_some(id));
            }
            GroupRecord::SharePart(id, partition, part) => {
                let is_tombstone = part.is_tombstone();
                let at = self.group_or_new(&id);
                self.groups[at].apply_share_part(&mut self.shared, partition, part);
                return Ok(is_tombstone.then_some(id));
            }
            GroupRecord::Streams(id, change) => {
                let is_tombstone = change.is_tombstone();
                let at = self.group_or_new(&id);
                self.groups[at].apply_streams(&mut self.shared, change);
                return Ok(is_tombstone.then_some(id));
            }
            GroupRecord::Other => {}
        }
        Ok(None)
    }

    fn set_offset(&mut self, key: &OffsetKey, committed: Committed) {
        let at = self.group_or_new(&key.group);
        let offsets = &mut self.groups[at].offsets;
        let before = offsets.bytes();
        let is_new = offsets.set(&mut self.names, &key.topic, key.partition, committed);
        self.shared.charge.change(before, offsets.bytes());
        self.offsets += usize::from(is_new);
    }

    fn remove_offset(&mut self, key: &OffsetKey) {
        if let Some(group) = self.groups.get_mut(&key.group) {
            let before = group.offsets.bytes();
            self.offsets -= usize::from(group.offsets.remove(&key.topic, key.partition));
            self.shared.charge.change(before, group.offsets.bytes());
            self.remove_if_gone(&key.group);
        }
    }

    /// Returns a group's index, and creates the group if necessary.
    fn group_or_new(&mut self, id: &Str) -> usize {
        if let Some((last, _)) = self.groups.get_index(self.last)
            && last.as_bytes() == id.as_bytes()
        {
            return self.last;
        }
        self.last = match self.groups.get_index_of(id) {
            Some(at) => at,
            None => {
                let group = Group::new(id);
                self.shared.charge.change(0, group.own_weight());
                self.groups.insert_full(group.id.clone(), group).0
            }
        };
        self.last
    }

    /// Removes a group that has no state left, unless records are waiting to be appended.
    fn remove_if_gone(&mut self, id: &Str) {
        let is_gone = self.groups.get(id).is_some_and(Group::is_gone);
        if is_gone && self.shared.records.is_empty() && !self.shared.pending_offsets.has_group(id) {
            let group = id.clone();
            self.shared.disarm(&group, Kind::Expiry);
            self.shared.disarm(&group, Kind::Join);
            self.shared.disarm(&group, Kind::Sync);
            self.shared.disarm(&group, Kind::Downgrade);
            if let Some(group) = self.groups.swap_remove(id) {
                self.shared.charge.change(group.own_weight(), 0);
            }
        }
    }
}

/// Holds these responses until the records are committed.
fn hold_until_committed(records: &[Record], responses: &mut [Answer<Reply>]) {
    if !records.is_empty() {
        for response in responses {
            response.after = After::Commit;
        }
    }
}
