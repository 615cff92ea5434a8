//! The partitions that a consumer fetches, with the last known status of each, kept from one request to the next
//! (decision 0009).
//!
//! ```text
//! a new fetch offset, a change of the partition, new metadata ─► due ─(visit)─► unreported; with a backlog, readable
//! ```
//! A partition becomes "due" when its status may have changed. A "visit" then rechecks its errors, its offsets and its
//! backlog (the records available to read). A partition that is not due costs nothing in an incremental fetch, and one
//! comparison in a full fetch. A set belongs to a fetch session, or to the connection if the client has no session.
//! Out of scope: visits and reads (`api/fetch`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_log::ReadCursor;
use chronik_protocol::Str;
use chronik_protocol::generated::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use chronik_types::{
    ErrorCode, Groups, Instant, IsolationLevel, LeaderEpoch, LogIndex, NodeId, Offset, Principal,
    Uuid,
};

use crate::replica::partition::{Backlog, CurrentLeader, FetchWaiter, Watch};
use crate::resources::memory_budget::{Budget, Reservation};

/// The memory charged for each partition. It covers the partition's `Entry`, the key in `by_key`, and the watch that
/// the entry registers with the partition.
const PARTITION_BYTES: usize = 384;
/// The memory charged for a set besides its partitions: the first nodes of its B-trees.
const SET_BYTES: usize = 1024;
/// The interval at which all partitions are rechecked. This catches the few changes that do not wake a fetch, such as a
/// log going offline.
const REFRESH: Duration = Duration::from_secs(10);

/// A partition as the client names it: by name before v13, by id from then on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct FetchKey {
    pub(crate) partition: i32,
    pub(crate) topic_id: Uuid,
    pub(crate) topic: Str,
}

/// The client's fetch parameters for one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wanted {
    pub(crate) from: Offset,
    pub(crate) max_bytes: usize,
    pub(crate) current_epoch: Option<LeaderEpoch>,
    pub(crate) last_fetched_epoch: Option<LeaderEpoch>,
}

impl From<&FetchPartition> for Wanted {
    fn from(request: &FetchPartition) -> Self {
        let epoch = |raw| (raw >= 0).then(|| LeaderEpoch::new(raw));
        Self {
            from: Offset::new(request.fetch_offset),
            max_bytes: usize::try_from(request.partition_max_bytes).unwrap_or(0),
            current_epoch: epoch(request.current_leader_epoch),
            last_fetched_epoch: epoch(request.last_fetched_epoch),
        }
    }
}

/// The offsets in a partition's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Offsets {
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
    pub(crate) log_start: i64,
}

impl Offsets {
    const UNKNOWN: Self = Self {
        high_watermark: -1,
        last_stable: -1,
        log_start: -1,
    };
}

/// The result of a partition's last visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Status {
    Served(Backlog),
    /// An error, with a leader hint if the client sent its request to the wrong node.
    Failed(ErrorCode, Option<CurrentLeader>),
    /// The client has read records that this log does not have (KIP-595). The first field is the latest leader epoch of
    /// this log that is not above the client's last fetched epoch. The second field is the end offset of that epoch.
    Diverged(LeaderEpoch, Offset),
    /// The client is redirected to this replica, which is in the client's rack (KIP-392).
    Redirected(NodeId),
}

impl Status {
    pub(crate) const fn backlog_bytes(self) -> usize {
        match self {
            Self::Served(backlog) => backlog.bytes(),
            Self::Failed(..) | Self::Diverged(..) | Self::Redirected(_) => 0,
        }
    }
}

/// One partition of a set.
pub(crate) struct Entry {
    pub(crate) key: FetchKey,
    pub(crate) wanted: Wanted,
    /// Whether `watch` was resolved and authorized under the set's current [`Basis`].
    pub(crate) is_resolved: bool,
    pub(crate) watch: Option<Watch>,
    pub(crate) cursor: ReadCursor,
    status: Status,
    offsets: Offsets,
    /// The entry's index in [`FetchSet::listed`], if it is listed there.
    listed_index: usize,
}

impl Entry {
    pub(crate) const fn status(&self) -> Status {
        self.status
    }

    pub(crate) const fn offsets(&self) -> Offsets {
        self.offsets
    }
}

/// Everything that a partition's status depends on, other than the partition itself. If any of it changes, all
/// partitions are rechecked. The caller's identity is included, because any connection can use a session's id.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Basis {
    pub(crate) metadata: Option<LogIndex>,
    pub(crate) principal: Principal,
    pub(crate) groups: Groups,
    pub(crate) address: IpAddr,
    pub(crate) version: i16,
    pub(crate) isolation: IsolationLevel,
    pub(crate) rack: Option<Str>,
}

/// A consumer's partitions. The `usize` values in its collections are indexes into `entries`.
#[derive(Default)]
pub(crate) struct FetchSet {
    entries: Vec<Option<Entry>>,
    free: Vec<usize>,
    by_key: BTreeMap<FetchKey, usize>,
    /// For a full fetch: all partitions, in the order of the request.
    listed: Option<Vec<usize>>,
    waiter: Arc<FetchWaiter>,
    basis: Option<(Basis, Instant)>,
    due: BTreeSet<usize>,
    /// The partitions whose current offsets have not been sent to the client yet.
    unreported: BTreeSet<usize>,
    /// The partitions with a backlog.
    readable: BTreeSet<usize>,
    /// The partitions that have failed, diverged or been redirected. Every request visits and reports them.
    unserved: BTreeSet<usize>,
    backlog_bytes: usize,
    /// The index at which the next incremental fetch starts reading, so that no partition starves.
    start: usize,
    name_bytes: usize,
    charge: Option<Reservation>,
}

impl FetchSet {
    /// Replaces the set with the partitions of a full fetch. If a partition is listed twice, its last entry counts.
    pub(crate) fn replace(&mut self, topics: &[FetchTopic]) {
        if self.free.len() > self.by_key.len().max(256) {
            // Most slots are unused, for example because the consumer lost most of its partitions in a rebalance. Start
            // with an empty set to free their memory.
            *self = Self::default();
        }
        let mut listed = self.listed.take().unwrap_or_default();
        listed.clear();
        self.add(topics, |index, entry| {
            if listed.get(entry.listed_index) != Some(&index) {
                entry.listed_index = listed.len();
                listed.push(index);
            }
        });
        if listed.len() < self.by_key.len() {
            for index in 0..self.entries.len() {
                if self.entries[index]
                    .as_ref()
                    .is_some_and(|entry| listed.get(entry.listed_index) != Some(&index))
                {
                    self.remove(index);
                }
            }
        }
        self.listed = Some(listed);
    }

    /// Applies the changes of an incremental fetch.
    pub(crate) fn update(&mut self, topics: &[FetchTopic], forgotten: &[ForgottenTopic]) {
        self.listed = None;
        for topic in forgotten {
            let mut key = FetchKey {
                partition: 0,
                topic_id: topic.topic_id,
                topic: topic.topic.clone(),
            };
            for partition in &topic.partitions {
                key.partition = *partition;
                if let Some(index) = self.by_key.get(&key) {
                    self.remove(*index);
                }
            }
        }
        self.add(topics, |_, _| {});
    }

    fn add(&mut self, topics: &[FetchTopic], mut on_entry: impl FnMut(usize, &mut Entry)) {
        self.retry_unserved();
        // To avoid a map lookup, first try the entry that follows the last matched entry. This guess is usually right,
        // because clients keep their partitions in the same order and at most rotate them.
        let mut guess = 0;
        for topic in topics {
            // Copy the name, so that the key does not keep the request's frame in memory.
            let mut key = FetchKey {
                partition: 0,
                topic_id: topic.topic_id,
                topic: topic.topic.detached(),
            };
            for request in &topic.partitions {
                key.partition = request.partition;
                let wanted = Wanted::from(request);
                let known = match self.entries.get(guess) {
                    Some(Some(entry)) if entry.key == key => Some(guess),
                    _ => self.by_key.get(&key).copied(),
                };
                let index = known.unwrap_or_else(|| self.insert(key.clone(), wanted));
                let entry = self.entry_mut(index);
                on_entry(index, entry);
                if std::mem::replace(&mut entry.wanted, wanted) != wanted {
                    self.due.insert(index);
                }
                guess = index + 1;
            }
        }
    }

    fn insert(&mut self, key: FetchKey, wanted: Wanted) -> usize {
        let index = self.free.pop().unwrap_or_else(|| {
            if self.entries.len() == self.entries.capacity() {
                // Grow by a quarter, because doubling the capacity would use more memory than is charged.
                self.entries.reserve_exact(self.entries.len() / 4 + 1);
            }
            self.entries.push(None);
            self.entries.len() - 1
        });
        self.name_bytes += key.topic.len();
        self.by_key.insert(key.clone(), index);
        self.entries[index] = Some(Entry {
            key,
            wanted,
            watch: None,
            is_resolved: false,
            cursor: ReadCursor::default(),
            status: Status::Served(Backlog::Empty),
            offsets: Offsets::UNKNOWN,
            listed_index: usize::MAX,
        });
        self.due.insert(index);
        index
    }

    fn remove(&mut self, index: usize) {
        let entry = self.entries[index].take().expect("the index is in use");
        self.by_key.remove(&entry.key);
        self.name_bytes -= entry.key.topic.len();
        self.backlog_bytes -= entry.status.backlog_bytes();
        for set in [
            &mut self.due,
            &mut self.unreported,
            &mut self.readable,
            &mut self.unserved,
        ] {
            set.remove(&index);
        }
        self.free.push(index);
    }

    /// Charges the set's current size to the budget. If this returns false, the set must not be kept beyond this
    /// request (I14).
    pub(crate) fn charge(&mut self, budget: &Budget) -> bool {
        let bytes = SET_BYTES + self.entries.len() * PARTITION_BYTES + self.name_bytes;
        match &mut self.charge {
            Some(charge) if charge.bytes() >= bytes => charge.shrink_to(bytes),
            Some(charge) => match budget.try_reserve_spare(bytes - charge.bytes()) {
                Some(more) => charge.merge(more),
                None => return false,
            },
            None => self.charge = budget.try_reserve_spare(bytes),
        }
        self.charge.is_some()
    }

    /// Stores the basis of the current request. If it has changed, or `REFRESH` has elapsed, marks every partition to
    /// be resolved and authorized again.
    pub(crate) fn set_basis(&mut self, basis: Basis, now: Instant) {
        if self
            .basis
            .as_ref()
            .is_some_and(|(known, since)| *known == basis && now.since(*since) < REFRESH)
        {
            return;
        }
        self.basis = Some((basis, now));
        for entry in self.entries.iter_mut().flatten() {
            entry.is_resolved = false;
        }
        self.due.extend(self.by_key.values());
    }

    /// Marks the partitions that have failed, diverged or been redirected, so that they are checked again.
    pub(crate) fn retry_unserved(&mut self) {
        self.due.extend(&self.unserved);
    }

    /// Takes the partitions that need to be rechecked. The set stops tracking them as due, so the caller must recheck
    /// all of them before its next `await`.
    pub(crate) fn take_due(&mut self) -> BTreeSet<usize> {
        let mut due = std::mem::take(&mut self.due);
        due.extend(
            self.waiter
                .take_marked()
                .into_iter()
                .filter(|index| self.entries[*index].is_some()),
        );
        due
    }

    /// Stores the result of a visit.
    pub(crate) fn set_status(&mut self, index: usize, status: Status, offsets: Offsets) {
        let entry = self.entry_mut(index);
        let before = std::mem::replace(&mut entry.status, status);
        let has_moved = std::mem::replace(&mut entry.offsets, offsets) != offsets;
        self.backlog_bytes = self.backlog_bytes - before.backlog_bytes() + status.backlog_bytes();
        if status.backlog_bytes() > 0 {
            self.readable.insert(index);
        } else {
            self.readable.remove(&index);
        }
        let is_served = matches!(status, Status::Served(_));
        if !is_served {
            self.unserved.insert(index);
        }
        if !is_served || self.unserved.remove(&index) || has_moved {
            self.unreported.insert(index);
        }
    }

    /// Stores an error. The next visit resolves the partition again.
    pub(crate) fn fail(&mut self, index: usize, code: ErrorCode, leader: Option<CurrentLeader>) {
        self.entry_mut(index).is_resolved = false;
        self.set_status(index, Status::Failed(code, leader), Offsets::UNKNOWN);
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = usize> {
        self.by_key.values().copied()
    }

    pub(crate) fn entry(&self, index: usize) -> &Entry {
        self.entries[index].as_ref().expect("the index is in use")
    }

    pub(crate) fn entry_mut(&mut self, index: usize) -> &mut Entry {
        self.entries[index].as_mut().expect("the index is in use")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) const fn waiter(&self) -> &Arc<FetchWaiter> {
        &self.waiter
    }

    pub(crate) const fn unserved(&self) -> &BTreeSet<usize> {
        &self.unserved
    }

    /// An upper bound for the total backlog of all partitions.
    pub(crate) const fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    /// The partitions with a backlog, in the order of the response.
    pub(crate) fn readable(&self) -> Vec<usize> {
        match &self.listed {
            Some(_) => {
                let mut readable: Vec<usize> = self.readable.iter().copied().collect();
                readable.sort_unstable_by_key(|index| self.entry(*index).listed_index);
                readable
            }
            None => self.rotated(&self.readable),
        }
    }

    fn rotated(&self, indexes: &BTreeSet<usize>) -> Vec<usize> {
        indexes
            .range(self.start..)
            .chain(indexes.range(..self.start))
            .copied()
            .collect()
    }

    /// The maximum number of partitions in the response.
    pub(crate) fn reported_max(&self) -> usize {
        self.listed
            .as_ref()
            .map_or(self.unreported.len() + self.readable.len(), Vec::len)
    }

    /// Returns the partitions of the response, and marks them as reported. The next response starts at `next_start`.
    pub(crate) fn report(
        &mut self,
        with_records: impl Iterator<Item = usize>,
        next_start: Option<usize>,
    ) -> Vec<usize> {
        let mut unreported = std::mem::take(&mut self.unreported);
        let reported = self.listed.clone().unwrap_or_else(|| {
            unreported.extend(with_records);
            self.rotated(&unreported)
        });
        self.start = next_start.unwrap_or(self.start);
        reported
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::broker) fn topics(partitions: &[i32], fetch_offset: i64) -> Vec<FetchTopic> {
        let partitions = partitions.iter().map(|&partition| FetchPartition {
            partition,
            fetch_offset,
            ..FetchPartition::default()
        });
        vec![FetchTopic {
            topic: "t".into(),
            partitions: partitions.collect(),
            ..FetchTopic::default()
        }]
    }

    fn numbers(set: &FetchSet, indexes: impl IntoIterator<Item = usize>) -> Vec<i32> {
        indexes
            .into_iter()
            .map(|index| set.entry(index).key.partition)
            .collect()
    }

    /// Gives each due partition a backlog of 10 bytes, and returns the visited partitions and the reported partitions.
    fn fetch(set: &mut FetchSet, high_watermark: i64) -> (Vec<i32>, Vec<i32>) {
        let due = set.take_due();
        for index in &due {
            set.set_status(
                *index,
                Status::Served(Backlog::Bytes(10)),
                Offsets {
                    high_watermark,
                    ..Offsets::UNKNOWN
                },
            );
        }
        let reported = set.report(std::iter::empty(), None);
        (numbers(set, due), numbers(set, reported))
    }

    #[test]
    fn a_full_fetch_visits_what_has_changed_and_reports_everything_in_its_own_order() {
        let mut set = FetchSet::default();
        set.replace(&topics(&[0, 1, 2], 0));
        assert_eq!(fetch(&mut set, 5), (vec![0, 1, 2], vec![0, 1, 2]));
        set.replace(&topics(&[2, 7, 0, 2], 0));
        assert_eq!(fetch(&mut set, 5), (vec![7], vec![2, 7, 0]));
        assert_eq!(
            (numbers(&set, set.readable()), set.backlog_bytes()),
            (vec![2, 7, 0], 30)
        );
    }

    #[test]
    fn an_incremental_fetch_reports_new_offsets_and_the_end_of_an_error() {
        let mut set = FetchSet::default();
        set.replace(&topics(&[0, 1, 2], 0));
        fetch(&mut set, 5);
        set.update(&topics(&[1, 3], 5), &[]);
        assert_eq!(fetch(&mut set, 5), (vec![1, 3], vec![3]));
        set.fail(2, ErrorCode::KafkaStorageError, None);
        assert_eq!(fetch(&mut set, 5), (vec![], vec![2]));
        set.update(&[], &[]);
        assert_eq!(fetch(&mut set, 5), (vec![2], vec![2]));
        set.report([1].into_iter(), Some(2));
        assert_eq!(numbers(&set, set.readable()), [2, 3, 0, 1]);
    }

    #[test]
    fn another_caller_or_new_metadata_has_every_partition_authorized_again() {
        let mut set = FetchSet::default();
        set.replace(&topics(&[0, 1], 0));
        let visits = [(1, 1), (1, 1), (2, 1), (2, 2)].map(|(index, host)| {
            let basis = Basis {
                groups: Groups::None,
                metadata: Some(LogIndex::new(index)),
                principal: Principal::anonymous(),
                address: [127, 0, 0, host].into(),
                version: 12,
                isolation: IsolationLevel::ReadCommitted,
                rack: None,
            };
            set.set_basis(basis, Instant::default());
            set.take_due().len()
        });
        assert_eq!(visits, [2, 0, 2, 2]);
    }

    #[test]
    fn a_partition_that_is_forgotten_and_added_again_is_charged_once() {
        let mut set = FetchSet::default();
        let budget = Budget::new(1 << 20);
        let forgotten = [ForgottenTopic {
            topic: "t".into(),
            partitions: vec![0],
            ..ForgottenTopic::default()
        }];
        for _ in 0..100 {
            set.update(&topics(&[0], 0), &[]);
            assert!(set.charge(&budget));
            assert_eq!(budget.used(), SET_BYTES + PARTITION_BYTES + 1);
            set.update(&[], &forgotten);
            assert!(set.is_empty() && set.take_due().is_empty());
        }
    }
}
