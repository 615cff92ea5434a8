//! Chooses the snapshots of group offsets that a restore reads.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{CollectBTree, Offset, PartitionId, Timestamp};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Backup;
use crate::archive::{ArchiveError, Cause, REQUESTS_AT_ONCE};
use crate::object::Folder;
use crate::offsets::{GroupOffsets, Snapshot};

/// The group offsets that a restore recovers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Offsets {
    /// The groups, in no particular order.
    pub groups: Vec<GroupOffsets>,
    /// Whether some offsets are newer than requested, because the older snapshots have left the restore window.
    pub are_too_new: bool,
    /// The damaged snapshots that were skipped. An older snapshot is used instead, if there is one.
    pub damaged: Vec<ArchiveError>,
}

impl Backup {
    /// Returns the group offsets that were committed before `covered`, the time up to which the partitions are
    /// restored. This ensures that whatever a group produced from the records below its offsets is restored too.
    ///
    /// Later snapshots only lower an offset. A group that had not committed an offset by then gets offset 0, so that it
    /// skips nothing whatever its `auto.offset.reset` is.
    pub async fn offsets(&self, covered: Timestamp) -> Result<Offsets, ArchiveError> {
        let listed = self.archive.list("groups").await?;
        let shards = listed.into_iter().map(PartitionId::new);
        let shards: BTreeSet<_> = shards.chain(self.snapshots.keys().copied()).collect_btree();
        let reads = stream::iter(shards).map(|shard| self.offsets_of(shard, covered));
        let mut reads = reads.buffered(REQUESTS_AT_ONCE);
        let mut all = Offsets::default();
        while let Some(offsets) = reads.try_next().await? {
            all.groups.extend(offsets.groups);
            all.are_too_new |= offsets.are_too_new;
            all.damaged.extend(offsets.damaged);
        }
        Ok(all)
    }

    async fn offsets_of(
        &self,
        shard: PartitionId,
        covered: Timestamp,
    ) -> Result<Offsets, ArchiveError> {
        let folder = Folder::Groups(shard);
        let mut offsets = Offsets::default();
        let mut versions = self.versions(folder).await?;
        // Use the snapshot that an index refers to only if it is newer than all listed snapshots. The index of a former
        // coordinator may refer to an old snapshot that a sweep has deleted.
        let named = self.snapshots.get(&shard).copied();
        versions.extend(named.max(versions.last().copied()));
        let damaged = &mut offsets.damaged;
        let read = self.newest_intact(folder, versions.clone(), damaged);
        let mut snapshot: Snapshot = read.await?.unwrap_or_default();
        let later = versions
            .iter()
            .rev()
            .take_while(|version| version.time > covered);
        if let Some(&first_later) = later.last() {
            let mut previous = snapshot.previous;
            if Some(&first_later) != versions.last() || !damaged.is_empty() {
                let read = self.archive.get(folder, first_later).await;
                match self.on_damage.pass(read, damaged)? {
                    Some(first) => {
                        snapshot = merged(first, snapshot);
                        previous = snapshot.previous;
                    }
                    None => previous = versions.range(..first_later).next_back().copied(),
                }
            }
            let mut earlier = None;
            if let Some(previous) = previous {
                versions.retain(|version| *version < previous);
                earlier = match self.archive.get(folder, previous).await {
                    Err(error) if error.cause == Cause::Missing && covered < self.horizon => {
                        offsets.are_too_new = true;
                        None
                    }
                    read => match self.on_damage.pass(read, damaged)? {
                        None => self.newest_intact(folder, versions, damaged).await?,
                        earlier => earlier,
                    },
                };
            }
            if !offsets.are_too_new {
                snapshot = rewound(earlier.unwrap_or_default(), snapshot);
            }
        }
        offsets.groups = snapshot.groups;
        Ok(offsets)
    }
}

/// Like [`merged`], but an offset that only `later` has becomes 0.
fn rewound(earlier: Snapshot, mut later: Snapshot) -> Snapshot {
    let known = earlier.groups.iter().flat_map(|group| {
        let positions = group.positions.iter();
        positions.map(|position| (&group.name, position.partition_key))
    });
    let known: BTreeSet<_> = known.collect_btree();
    for group in &mut later.groups {
        for position in &mut group.positions {
            if !known.contains(&(&group.name, position.partition_key)) {
                position.offset = Offset::ZERO;
            }
        }
    }
    merged(earlier, later)
}

/// Merges two snapshots. Where both have an offset for a group and partition, the lower one is kept.
fn merged(mut earlier: Snapshot, later: Snapshot) -> Snapshot {
    let mut groups = BTreeMap::<String, GroupOffsets>::new();
    for mut group in earlier.groups.drain(..).chain(later.groups) {
        let before = groups.remove(&group.name);
        group
            .positions
            .extend(before.into_iter().flat_map(|group| group.positions));
        group
            .positions
            .sort_by_key(|position| (position.partition_key, position.offset));
        group
            .positions
            .dedup_by_key(|position| position.partition_key);
        groups.insert(group.name.clone(), group);
    }
    earlier.groups.extend(groups.into_values());
    earlier
}
