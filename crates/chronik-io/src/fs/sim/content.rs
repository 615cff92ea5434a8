//! The contents of one simulated file: the page cache, the durable bytes, and the unsynced changes between the two.
//!
//! The changes since the last sync are kept in order, each with its data. A sync applies the changes that existed when
//! it was called. A crash decides separately for each 512-byte sector of each change whether it became durable. A
//! sector is written atomically, so if a change survives in a sector, all older changes to that sector survive too. A
//! sector therefore always holds a version that the page cache held at some moment. Length changes are metadata and
//! survive in order: if one is lost, so are all later ones. Out of scope: names, faults, time.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::Rng;

/// The number of bytes that a device writes atomically.
pub(super) const SECTOR: u64 = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    /// The page cache: the bytes that reads return.
    cache: Vec<u8>,
    /// The bytes that are on the device.
    durable: Vec<u8>,
    /// The unsynced changes. Invariant: their numbers increase, and `cache` equals `durable` with these changes
    /// applied, except for changes that a failed sync dropped.
    pending: VecDeque<Change>,
    last_number: u64,
    /// The number of bytes that are written or reserved. The file uses this much of the disk's capacity.
    allocated: u64,
    /// Whether the file is in the page cache, so that reads do not wait for the device.
    resident: bool,
    /// Bytes below this position have been evicted from the page cache at some time.
    evicted_end: u64,
    /// Reads that begin in this range fail, until the range is overwritten or truncated.
    unreadable: std::ops::Range<u64>,
}

#[derive(Clone, Debug)]
struct Change {
    number: u64,
    kind: ChangeKind,
}

#[derive(Clone, Debug)]
enum ChangeKind {
    Write { offset: u64, data: Bytes },
    Len { from: u64, to: u64 },
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        self.cache.len() as u64
    }

    pub(super) fn allocated(&self) -> u64 {
        self.allocated
    }

    pub(super) fn is_as_written(&self, offset: u64) -> bool {
        offset >= self.evicted_end
    }

    pub(super) fn is_resident(&self) -> bool {
        self.resident
    }

    pub(super) fn make_unreadable(&mut self) {
        self.evict();
        self.unreadable = 0..self.durable.len() as u64;
    }

    pub(super) fn is_unreadable(&self, offset: u64) -> bool {
        self.unreadable.contains(&offset)
    }

    /// Modifies the durable bytes while the process is running. Unsynced changes are kept and written later.
    pub(super) fn rot(&mut self, damage: impl FnOnce(&mut Vec<u8>)) {
        damage(&mut self.durable);
        self.settle();
    }

    pub(super) fn read(&mut self, buf: &mut [u8], offset: u64) -> usize {
        let from = index(offset).min(self.cache.len());
        let n = buf.len().min(self.cache.len() - from);
        buf[..n].copy_from_slice(&self.cache[from..from + n]);
        self.resident = true;
        n
    }

    pub(super) fn write(&mut self, data: Bytes, offset: u64) {
        if data.is_empty() {
            return;
        }
        overwrite(&mut self.cache, offset, &data);
        if offset <= self.unreadable.start {
            self.unreadable.start = self.unreadable.start.max(offset + data.len() as u64);
        }
        self.resident = true;
        self.allocated = self.allocated.max(offset + data.len() as u64);
        self.push(ChangeKind::Write { offset, data });
    }

    pub(super) fn set_len(&mut self, to: u64) {
        let from = self.len();
        resize(&mut self.cache, index(to));
        self.unreadable.end = self.unreadable.end.min(to);
        self.allocated = self.allocated.min(to);
        self.push(ChangeKind::Len { from, to });
    }

    pub(super) fn allocate(&mut self, len: u64) {
        if self.len() < len {
            self.set_len(len);
        }
        self.allocated = self.allocated.max(len);
    }

    fn push(&mut self, kind: ChangeKind) {
        self.last_number += 1;
        let number = self.last_number;
        self.pending.push_back(Change { number, kind });
    }

    /// The number of the last change that a sync would cover if it started now.
    pub(super) fn snapshot(&self) -> u64 {
        self.last_number
    }

    /// Completes a sync that covers the changes up to the number `upto`.
    pub(super) fn make_durable(&mut self, upto: u64) {
        for change in self.take_pending(upto) {
            change.apply(&mut self.durable);
        }
    }

    /// Completes a write that makes only its own bytes durable. `number` is that of its change.
    pub(super) fn make_write_durable(&mut self, number: u64) {
        let Some(at) = self
            .pending
            .iter()
            .position(|change| change.number == number)
        else {
            return;
        };
        let own = self.pending[at].range();
        let is_apart =
            |older: &Change| older.range().end <= own.start || own.end <= older.range().start;
        if !self.pending.range(..at).all(is_apart) {
            // Linux first writes the older changes to the same range.
            return self.make_durable(number);
        }
        if let Some(change) = self.pending.remove(at) {
            change.apply(&mut self.durable);
        }
    }

    /// Completes a failed sync: the changes stay in the cache as clean pages, but never become durable.
    pub(super) fn drop_dirty(&mut self, upto: u64) {
        self.take_pending(upto);
    }

    fn take_pending(&mut self, upto: u64) -> VecDeque<Change> {
        let covered = self.pending.partition_point(|c| c.number <= upto);
        let rest = self.pending.split_off(covered);
        std::mem::replace(&mut self.pending, rest)
    }

    /// Drops the clean pages, so that reads return the durable bytes.
    pub(super) fn evict(&mut self) {
        self.cache.clone_from(&self.durable);
        for change in &self.pending {
            change.apply(&mut self.cache);
        }
        self.resident = false;
        self.evicted_end = self.len();
    }

    /// Flips a durable bit. A dirty page hides the corruption while it is cached, and syncing that page repairs it.
    pub(super) fn flip_bit(&mut self, offset: u64, bit: u32) -> bool {
        let Some(byte) = self.durable.get_mut(index(offset)) else {
            return false;
        };
        *byte ^= 1 << (bit % 8);
        self.evict();
        true
    }

    /// Modifies the durable bytes directly, and discards the unsynced changes.
    pub(super) fn damage(&mut self, damage: impl FnOnce(&mut Vec<u8>)) {
        self.pending.clear();
        damage(&mut self.durable);
        self.settle();
    }

    /// Discards the unsynced changes.
    pub(super) fn lose_pending(&mut self) {
        self.pending.clear();
        self.settle();
    }

    /// Simulates a crash, in which each unsynced change is lost, kept or torn.
    pub(super) fn crash(&mut self, rng: &Rng) {
        let pending = std::mem::take(&mut self.pending);
        let is_len = |c: &&Change| matches!(c.kind, ChangeKind::Len { .. });
        let mut lens_kept = prefix(rng, pending.iter().filter(is_len).count());
        let versions = surviving_versions(&pending, rng);
        // An in-place overwrite changes no metadata, so it can survive even if length changes are lost. The exception
        // is a write at or beyond the length of a lost truncation. Such a write goes to newly allocated blocks, and the
        // metadata that points to them is lost with the truncation.
        let mut in_place_below = u64::MAX;
        for change in &pending {
            match &change.kind {
                ChangeKind::Len { .. } if lens_kept > 0 => {
                    lens_kept -= 1;
                    change.apply(&mut self.durable);
                }
                ChangeKind::Len { from, to } if to < from => {
                    in_place_below = in_place_below.min(*to);
                }
                ChangeKind::Len { .. } => {}
                ChangeKind::Write { offset, data } => {
                    for (sector, at, part) in sectors(*offset, data) {
                        let kept = versions.get(&sector).is_some_and(|v| *v >= change.number);
                        if kept && (sector + 1) * SECTOR <= in_place_below {
                            overwrite(&mut self.durable, at, part);
                        }
                    }
                }
            }
        }
        self.settle();
    }

    fn settle(&mut self) {
        self.evict();
        self.allocated = self.allocated.min(self.len());
    }
}

impl Change {
    /// The bytes that the change may affect.
    fn range(&self) -> std::ops::Range<u64> {
        match &self.kind {
            ChangeKind::Write { offset, data } => *offset..offset + data.len() as u64,
            ChangeKind::Len { from, to } => *from.min(to)..u64::MAX,
        }
    }

    fn apply(&self, to: &mut Vec<u8>) {
        match &self.kind {
            ChangeKind::Write { offset, data } => overwrite(to, *offset, data),
            ChangeKind::Len { to: len, .. } => resize(to, index(*len)),
        }
    }
}

/// Chooses, for each sector with unsynced writes, the newest change that survives in it.
fn surviving_versions(pending: &VecDeque<Change>, rng: &Rng) -> BTreeMap<u64, u64> {
    let mut versions = BTreeMap::new();
    for change in pending {
        let ChangeKind::Write { offset, data } = &change.kind else {
            continue;
        };
        let fate = rng.below(5);
        let count = sectors(*offset, data).count() as u64;
        let cut = rng.below(count + 1);
        for (position, (sector, ..)) in sectors(*offset, data).enumerate() {
            let position = position as u64;
            let kept = match fate {
                0 => true,
                1 => false,
                2 => position < cut,
                3 => position >= cut,
                _ => rng.below(2) == 0,
            };
            if kept {
                versions.insert(sector, change.number);
            }
        }
    }
    versions
}

/// Chooses how many of `count` ordered changes survive: often all or none, otherwise any number.
pub(super) fn prefix(rng: &Rng, count: usize) -> usize {
    match rng.below(4) {
        0 => 0,
        1 => count,
        _ => index(rng.below(count as u64 + 1)),
    }
}

/// Splits a write at sector boundaries. Each part has its sector number, its file position and its bytes.
fn sectors(offset: u64, data: &[u8]) -> impl Iterator<Item = (u64, u64, &[u8])> {
    let mut at = offset;
    let mut rest = data;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let sector = at / SECTOR;
        let left_in_sector = index((sector + 1) * SECTOR - at);
        let (part, left) = rest.split_at(left_in_sector.min(rest.len()));
        let start = at;
        at += part.len() as u64;
        rest = left;
        Some((sector, start, part))
    })
}

fn overwrite(content: &mut Vec<u8>, offset: u64, data: &[u8]) {
    let from = index(offset);
    let to = from + data.len();
    if from == content.len() {
        content.extend_from_slice(data);
        return;
    }
    if content.len() < to {
        resize(content, to);
    }
    content[from..to].copy_from_slice(data);
}

/// Resizes with zeros. `Vec::resize` is avoided, because it writes one byte at a time unless the build is fully
/// optimised.
fn resize(content: &mut Vec<u8>, len: usize) {
    content.truncate(len);
    content.extend_from_slice(&vec![0; len - content.len()]);
}

/// Converts a file position to an index. It always fits, because callers have checked it against
/// [`FILE_MAX`](super::FILE_MAX).
fn index(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}
