//! Share groups (KIP-932): queues, whose members acquire and acknowledge single records.
//!
//! The leader of a partition runs the partition's [`Delivery`], and stores snapshots of it in the group coordinator
//! ([`ShareGroup`]). Each load of a snapshot gives the state a new [`ShareOwner`], and the coordinator rejects writes
//! from all earlier owners.
//!
//! Upholds invariant I16: after an acknowledgement or an acquisition, the leader takes a snapshot and responds only
//! once that snapshot is committed. So a replaced leader cannot deliver records, and the new leader knows of every
//! acknowledgement that was confirmed to a client.
//!
//! If a topic gains a partition while the group is already reading the topic, the new partition starts at offset 0, so
//! that no record is skipped. Other partitions get their state on the first fetch, and start where
//! `share.auto.offset.reset` says.

mod changes;
mod delivery;
mod member_record;
mod parts;
mod record;

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_protocol::{EncodeError, Str};
use chronik_types::{
    ChronikVersion, ErrorCode, GroupProtocol, Offset, PartitionId, Timestamp, TopicId,
};
use chronik_variants::BrokenVariant;

pub use self::delivery::{
    Acknowledgement, AcquireLimit, Acquired, BatchSpan, BlockingKey, DeadLetter, Delivery,
    DeliverySettings, Demand, JobChange, KeyReads, PlannedRead, RecordKey, ReleaseBackoff,
    SpanContent, UnfinishedRange,
};
pub(crate) use self::member_record::read as read_member_record;
pub(crate) use self::parts::Part;
use self::parts::{Changes, Parts, SLOTS};
pub(crate) use self::record::read as read_record;
use crate::assignor::Partition;
use crate::clock::Now;
use crate::consumer::ConsumerGroup;
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::failed_jobs::FailedJobs;
use crate::group::share_state::{
    ShareOffset, ShareOperation, ShareOwner, ShareResult, ShareSnapshot, StoredRange,
};
use crate::group::shared::Shared;

/// A window with more ranges is stored as changes.
const SNAPSHOT_RANGES_MAX: usize = 4;

/// A snapshot with the time at which it was stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    snapshot: ShareSnapshot,
    written_at: Timestamp,
    /// The topic's partition count when the group first stored state for that topic. `None` below level 9 of
    /// `chronik.version`.
    initial_partitions: Option<i32>,
    /// The slot for the next changes to the snapshot.
    next_slot: u32,
}

impl Stored {
    fn weight(&self) -> usize {
        192 + self.snapshot.ranges.len() * size_of::<StoredRange>()
    }
}

#[derive(Debug)]
pub(crate) struct ShareGroup {
    id: Str,
    pub(crate) members: ConsumerGroup,
    states: BTreeMap<Partition, Stored>,
    parts: BTreeMap<Partition, Parts>,
    state_bytes: usize,
}

impl ShareGroup {
    pub(crate) fn new(id: &Str, events: Events) -> Self {
        Self {
            id: id.clone(),
            members: ConsumerGroup::with_format(
                id,
                GroupProtocol::Share,
                member_record::write,
                events,
            ),
            states: BTreeMap::new(),
            parts: BTreeMap::new(),
            state_bytes: 0,
        }
    }

    pub(crate) fn replay(
        &mut self,
        shared: &mut Shared,
        partition: Partition,
        value: Option<Stored>,
    ) {
        let after = value.as_ref().map_or(0, Stored::weight);
        let old = match value {
            Some(value) => self.states.insert(partition, value),
            None => self.states.remove(&partition),
        };
        let before = old.as_ref().map_or(0, Stored::weight);
        self.state_bytes = self.state_bytes - before + after;
        shared.charge.change(before, after);
    }

    pub(crate) fn replay_part(&mut self, shared: &mut Shared, partition: Partition, part: Part) {
        let mut stored = self.states.get_mut(&partition);
        let parts = self.parts.entry(partition).or_default();
        let before = parts.weight() + stored.as_deref().map_or(0, Stored::weight);
        parts.replay(part, stored.as_deref_mut());
        let after = parts.weight() + stored.as_deref().map_or(0, Stored::weight);
        if parts.is_empty() {
            self.parts.remove(&partition);
        }
        self.state_bytes = self.state_bytes - before + after;
        shared.charge.change(before, after);
    }

    /// Drops all members and states, with their memory and timers.
    pub(crate) fn clear(&mut self, shared: &mut Shared) {
        self.members.clear(shared);
        self.states.clear();
        self.parts.clear();
        shared
            .charge
            .change(std::mem::take(&mut self.state_bytes), 0);
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.members.is_stored() || self.has_state()
    }

    pub(crate) fn has_state(&self) -> bool {
        !self.states.is_empty() || !self.parts.is_empty()
    }

    pub(crate) const fn state_bytes(&self) -> usize {
        self.state_bytes
    }

    /// Collects tombstones for the parts of the chosen partitions. Returns false if they fill the batch: the caller
    /// must then keep the snapshots, and let the client send its request again.
    pub(crate) fn delete_parts(
        &self,
        shared: &mut Shared,
        is_chosen: impl Fn(&Partition) -> bool,
    ) -> bool {
        let mut tombstones = self.part_tombstones(is_chosen).peekable();
        tombstones.peek().is_none()
            || tombstones.all(|record| shared.record_if_it_fits(record))
                && !shared.is_batch_half_full()
    }

    fn part_tombstones(
        &self,
        is_chosen: impl Fn(&Partition) -> bool,
    ) -> impl Iterator<Item = Result<Record, EncodeError>> {
        let chosen = self
            .parts
            .iter()
            .filter(move |(partition, _)| is_chosen(partition));
        chosen.flat_map(|(partition, parts)| {
            parts
                .tombstones()
                .map(|part| part.write(&self.id, *partition))
        })
    }

    /// The tombstones of the group, without those of [`Self::delete_parts`].
    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        let states = self.states.keys();
        let states = states.map(|partition| record::write(&self.id, *partition, None));
        states.chain(self.members.tombstones()).collect()
    }

    /// Handles a load or write from a partition's leader, and collects the resulting record.
    pub(crate) fn operate(
        &self,
        shared: &mut Shared,
        now: Now,
        partition: Partition,
        operation: ShareOperation,
    ) -> ShareResult {
        let stored = self.states.get(&partition).map(|state| &state.snapshot);
        let is_fencing = !BrokenVariant::ShareLeaderNotFenced.is_active();
        match (operation, stored) {
            (ShareOperation::Load { leader_epoch, .. }, Some(stored)) => {
                if leader_epoch.get() < stored.owner.leader_epoch {
                    return Err(ErrorCode::FencedLeaderEpoch);
                }
                let mut loaded = ShareSnapshot {
                    owner: stored.owner.successor(leader_epoch.get()),
                    sequence: 0,
                    ..stored.clone()
                };
                if BrokenVariant::ShareRangesLost.is_active() {
                    loaded.ranges.clear();
                }
                self.store(shared, now, partition, loaded.clone());
                if !BrokenVariant::FailedJobsLost.is_active() {
                    loaded.failed = self.failed(partition).pages().cloned().collect();
                }
                Ok(Some(loaded))
            }
            (
                ShareOperation::Load {
                    leader_epoch,
                    start,
                },
                None,
            ) => {
                let name = shared.cluster.topic_name(partition.topic);
                if !name.is_some_and(|name| self.members.is_subscribed_to(name)) {
                    return Err(ErrorCode::UnknownTopicOrPartition);
                }
                let owner = ShareOwner::first(now.wall).successor(leader_epoch.get());
                let initial = self.initial_partitions(partition.topic);
                let is_added = initial.is_some_and(|count| partition.index >= count);
                let loaded =
                    ShareSnapshot::at(owner, if is_added { Offset::new(0) } else { start });
                if !shared.charge.fits_for_existing(256) {
                    return Err(ErrorCode::GroupMaxSizeReached);
                }
                self.store(shared, now, partition, loaded.clone());
                Ok(Some(loaded))
            }
            (ShareOperation::Write(mut snapshot), Some(stored))
                if snapshot.owner == stored.owner =>
            {
                // A snapshot that arrives after a later one is skipped, because the later snapshot contains its
                // changes.
                if snapshot.sequence.wrapping_sub(stored.sequence) > 0 {
                    self.store_failed_jobs(shared, partition, &mut snapshot)?;
                    self.store(shared, now, partition, snapshot);
                }
                Ok(None)
            }
            (ShareOperation::Write(_), _) if is_fencing => Err(ErrorCode::FencedStateEpoch),
            (ShareOperation::Write(_), _) => Ok(None),
        }
    }

    fn failed(&self, partition: Partition) -> Arc<FailedJobs> {
        self.parts
            .get(&partition)
            .map_or_else(Arc::default, |parts| Arc::clone(&parts.failed))
    }

    /// Takes the pages out of a snapshot, and collects the records of those that have changed.
    fn store_failed_jobs(
        &self,
        shared: &mut Shared,
        partition: Partition,
        snapshot: &mut ShareSnapshot,
    ) -> Result<(), ErrorCode> {
        let mut pages = std::mem::take(&mut snapshot.failed);
        let known = self.failed(partition);
        pages.retain(|page| *page != known.page(page.name()));
        let before: usize = pages
            .iter()
            .map(|page| known.page(page.name()).weight())
            .sum();
        let after: usize = pages.iter().map(|page| page.weight()).sum();
        if after > before && !shared.charge.fits_for_existing(after - before) {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        for page in pages {
            shared.record(Part::Page(page).write(&self.id, partition));
        }
        Ok(())
    }

    /// Collects the record that makes `start` the next offset to deliver. Failed jobs stay, so that a mistaken reset
    /// loses none.
    pub(crate) fn reset(&self, shared: &mut Shared, now: Now, partition: Partition, start: Offset) {
        let stored = self
            .states
            .get(&partition)
            .map(|state| state.snapshot.owner);
        // Keep the stored leader epoch, so that a former leader with an older epoch still cannot become the owner.
        let owner = stored.map(|previous| previous.successor(previous.leader_epoch));
        let owner = owner.unwrap_or_else(|| ShareOwner::first(now.wall));
        self.store(shared, now, partition, ShareSnapshot::at(owner, start));
    }

    /// Collects tombstones for all partition states of these topics, and returns the deleted offsets. Returns `None` if
    /// more batches are needed.
    pub(crate) fn delete(
        &self,
        shared: &mut Shared,
        topics: &[TopicId],
    ) -> Option<Vec<ShareOffset>> {
        if !self.delete_parts(shared, |partition| {
            topics.binary_search(&partition.topic).is_ok()
        }) {
            return None;
        }
        let deleted = self
            .stored_offsets()
            .filter(|offset| topics.binary_search(&offset.topic).is_ok());
        let deleted: Vec<ShareOffset> = deleted.collect();
        for offset in &deleted {
            let topic = offset.topic;
            let index = offset.partition.get();
            shared.record(record::write(&self.id, Partition { topic, index }, None));
        }
        Some(deleted)
    }

    /// Collects the records that store a window: a snapshot, the changes since the last write, or both.
    fn store(
        &self,
        shared: &mut Shared,
        now: Now,
        partition: Partition,
        mut snapshot: ShareSnapshot,
    ) {
        if snapshot.ranges.len() <= SNAPSHOT_RANGES_MAX
            || !shared.cluster.has_level(ChronikVersion::SafeDefaults)
        {
            return self.store_snapshot(shared, now, partition, snapshot);
        }
        let mut changes = Changes {
            sequence: snapshot.sequence,
            start: snapshot.start,
            written_at: now.wall,
            ranges: std::mem::take(&mut snapshot.ranges),
        };
        let own = self.states.get(&partition);
        let own = own.filter(|own| own.snapshot.owner == snapshot.owner && own.next_slot < SLOTS);
        match own {
            Some(own) => {
                changes.ranges =
                    changes::between(&own.snapshot.ranges, &changes.ranges, changes.start.get())
            }
            // The ranges follow as changes to an empty snapshot, because those are encoded in a fifth of the bytes.
            None => self.store_snapshot(shared, now, partition, snapshot),
        }
        let slot = own.map_or(0, |own| own.next_slot);
        shared.record(Part::Changes(slot, Some(changes)).write(&self.id, partition));
    }

    fn store_snapshot(
        &self,
        shared: &mut Shared,
        now: Now,
        partition: Partition,
        snapshot: ShareSnapshot,
    ) {
        let own = self.states.get(&partition);
        let known = own.and_then(|state| state.initial_partitions);
        let known = known.or_else(|| self.initial_partitions(partition.topic));
        // Count at least up to this partition, because its leader may have newer metadata, with more partitions than
        // this node knows of.
        let current =
            || partition_count(shared, partition.topic).max(partition.index.saturating_add(1));
        let value = Stored {
            snapshot,
            written_at: now.wall,
            initial_partitions: Some(known.unwrap_or_else(current)),
            next_slot: 0,
        };
        shared.record(record::write(&self.id, partition, Some(&value)));
    }

    /// Returns the number of partitions that a topic had when the group began to read it, or `None` if the group has
    /// not read it yet.
    fn initial_partitions(&self, topic: TopicId) -> Option<i32> {
        let at = |index| Partition { topic, index };
        let mut states = self.states.range(at(0)..=at(i32::MAX));
        let (last, _) = states.clone().next_back()?;
        let stored = states.find_map(|(_, state)| state.initial_partitions);
        // If no state has a partition count, derive it from the highest stored partition. An older release
        // wrote such states, so the group has had time to fetch from every partition.
        Some(stored.unwrap_or_else(|| last.index.saturating_add(1)))
    }

    /// Returns the stored start offsets, plus offset 0 for each added partition that no member has fetched from yet.
    pub(crate) fn offsets(&self, shared: &Shared) -> Vec<ShareOffset> {
        let mut offsets: Vec<_> = self.stored_offsets().collect();
        let mut topics: Vec<_> = offsets.iter().map(|offset| offset.topic).collect();
        topics.dedup();
        for topic in topics {
            let initial = self.initial_partitions(topic).unwrap_or(i32::MAX);
            let added = initial..partition_count(shared, topic);
            let unread =
                added.filter(|&index| !self.states.contains_key(&Partition { topic, index }));
            offsets.extend(unread.map(|index| ShareOffset {
                topic,
                partition: PartitionId::new(index),
                start: Offset::new(0),
                finished: 0,
                leader_epoch: 0,
                failed: Arc::default(),
            }));
        }
        offsets
    }

    fn stored_offsets(&self) -> impl Iterator<Item = ShareOffset> {
        self.states.iter().map(|(partition, stored)| ShareOffset {
            topic: partition.topic,
            partition: PartitionId::new(partition.index),
            start: stored.snapshot.start,
            finished: stored.snapshot.finished(),
            leader_epoch: stored.snapshot.owner.leader_epoch,
            failed: self.failed(*partition),
        })
    }

    pub(crate) fn last_use(&self) -> Option<Timestamp> {
        let written = self.states.values().map(|stored| stored.written_at);
        written.chain(self.members.empty_since()).max()
    }

    /// The longest `retention` of the topics for which the group has state.
    pub(crate) fn longest_retention(
        &self,
        shared: &Shared,
        retention: impl Fn(&str) -> std::time::Duration,
    ) -> Option<std::time::Duration> {
        let mut topics: Vec<_> = self
            .states
            .keys()
            .map(|partition| partition.topic)
            .collect();
        topics.dedup();
        let names = topics
            .into_iter()
            .map(|id| shared.cluster.topic_name(id).unwrap_or(""));
        names.map(retention).max()
    }

    /// Returns tombstones for the states of deleted topics, or for all states once the group has been empty and
    /// unchanged for the retention of its offsets.
    pub(crate) fn expired(
        &self,
        shared: &Shared,
        now: Now,
        max: usize,
    ) -> Vec<Result<Record, EncodeError>> {
        let last_use = self.last_use();
        let is_old = |at: Timestamp| {
            let age = now.wall.as_millis().saturating_sub(at.as_millis());
            let retention =
                self.longest_retention(shared, |topic| shared.offsets_retention(Some(topic)));
            u128::try_from(age).is_ok_and(|age| age >= retention.unwrap_or_default().as_millis())
        };
        let is_expired = self.members.members() == 0 && last_use.is_some_and(is_old);
        let has_metadata = shared.cluster.version() > 0;
        let is_deleted = |topic| has_metadata && shared.cluster.topic_name(topic).is_none();
        let is_due = |partition: &Partition| is_expired || is_deleted(partition.topic);
        let expired = self.states.keys().filter(|partition| is_due(partition));
        let expired = expired.map(|partition| record::write(&self.id, *partition, None));
        self.part_tombstones(is_due)
            .chain(expired)
            .take(max)
            .collect()
    }
}

/// Returns the topic's partition count, or 0 if this node does not know the topic.
fn partition_count(shared: &Shared, topic: TopicId) -> i32 {
    let name = shared.cluster.topic_name(topic);
    let count = name.and_then(|name| shared.cluster.topic(name));
    count.map_or(0, |(_, count)| i32::try_from(count).unwrap_or(i32::MAX))
}
