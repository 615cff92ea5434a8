//! The draft: the next manifest of a partition, which the leader builds from the newest stored manifest. No I/O.
//!
//! Invariants: a manifest's chunks all belong to one history of the log, and a compacted topic's chunks never contain a
//! deleted value without its tombstone. If the log loses records, the manifest starts a new generation, and the lost
//! records remain in the earlier generation. A tiered partition's manifest keeps its records when the local log start
//! offset advances: only [`Draft::trim`] drops them.

use chronik_types::{LeaderEpoch, Offset, Timestamp};
use chronik_variants::BrokenVariant;

use crate::chunk::Sizes;
use crate::manifest::{Entry, Generation, Manifest, Page};
use crate::object::Version;

/// A chunk counts as small if it is below the full chunk size divided by this number.
const SMALL_CHUNK_DIVISOR: u64 = 8;
/// The minimum number of consecutive small chunks that is worth merging when a large chunk follows them.
const RUN_MIN: usize = 4;
/// A compacted topic is uploaded again when its chunks are larger than twice its log plus this many bytes.
const SLACK_BYTES: u64 = 64 << 10;

/// The leader's log at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogView {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset, which may not be committed.
    pub end: Offset,
    /// The total size of the log's segments.
    pub bytes: u64,
    /// Whether `cleanup.policy` has `compact`.
    pub is_compacted: bool,
    /// The number of compactions since the node's start; `None` while one runs.
    pub compactions: Option<u64>,
    /// The cleaner offset: the log is compacted below it.
    pub cleaned: Offset,
    /// The removal offset: compaction may have removed the tombstones and transaction markers below it.
    pub removal: Offset,
    /// Whether a deletion of records is pending until the next manifest is stored.
    pub awaits_trim: bool,
}

impl LogView {
    /// Whether no compaction is running and the topic is not compacted, so none will start.
    pub(crate) const fn is_settled(&self) -> bool {
        self.compactions.is_some() && !self.is_compacted
    }
}

/// The retention limits of a tiered partition, which apply to the local disks and the store together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Retention {
    /// Records from before this time are deleted.
    pub(crate) expired_before: Timestamp,
    /// `retention.bytes` minus the bytes that are not uploaded yet.
    pub(crate) bytes: Option<u64>,
}

/// How a new leader continues from the newest manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Resumed {
    /// The log contains the manifest's last batch, so the upload continues after it.
    Continued(Draft),
    /// The log has lost records and has no new ones yet. The stored manifest remains current.
    ///
    /// The backup may be the only copy of those records, so a restore without options must still return them.
    Shorter,
    /// The log's records differ from the manifest's, so the draft begins a new generation.
    Diverged(Draft),
    /// Like `Diverged`, but the draft must keep the records that were evicted from the log. The caller still has to
    /// pass the offset to [`Draft::cut_at`].
    Uncut(Draft, Offset),
}

/// The next manifest, and how far the log has been read to build it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Draft {
    manifest: Manifest,
    /// The next offset to read. It is at or beyond the manifest's end, and the log has no batch between the two.
    position: Offset,
    is_changed: bool,
    /// The value of [`LogView::compactions`] before the first chunk was read from the log. `None` if an earlier leader
    /// uploaded some of the chunks.
    compactions: Option<u64>,
}

impl Draft {
    /// Creates the draft for a partition that has no manifest.
    #[must_use]
    pub(crate) fn new(log: &LogView) -> Self {
        let mut draft = Self::of(Manifest::default());
        draft.restart(log);
        draft.is_changed = log.start > Offset::ZERO;
        draft
    }

    fn of(manifest: Manifest) -> Self {
        Self {
            position: manifest.end(),
            manifest,
            is_changed: false,
            compactions: None,
        }
    }

    /// Compares the newest stored manifest with the log, to decide how the upload continues. `epoch_at` gives the
    /// leader epoch of an offset in the log.
    pub(crate) fn resume(
        version: Version,
        manifest: &Manifest,
        log: &LogView,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
        now: Timestamp,
    ) -> Resumed {
        let mut draft = Self::of(manifest.clone());
        let has_evicted = manifest.may_have_evicted && manifest.log_start < log.start;
        let Some(last) = manifest.entries().next_back() else {
            if log.start != manifest.log_start && !has_evicted {
                draft.restart(log);
            }
            return Resumed::Continued(draft);
        };
        let agrees = |entry: &Entry| {
            // A replica that fetched a compacted log may not know the first epoch. It knows all later ones, because
            // compaction keeps their first batches.
            let epoch = epoch_at(entry.end.plus(-1));
            entry.end <= log.end
                && epoch.map_or(entry.end <= log.cleaned, |epoch| epoch == entry.last_epoch)
        };
        if last.end <= log.start || agrees(last) {
            return Resumed::Continued(draft);
        }
        let has_new_records =
            log.end > log.start && epoch_at(log.end.plus(-1)) > Some(last.last_epoch);
        if log.end < last.end && !has_new_records && !log.awaits_trim {
            return Resumed::Shorter;
        }
        if !BrokenVariant::LostRecordsOverwritten.is_active() {
            draft.manifest.earlier.push(Generation {
                manifest: version,
                end: manifest.end(),
                ended: now,
            });
        }
        let shared = manifest
            .entries()
            .rev()
            .find(|entry| entry.end > log.start && agrees(entry));
        if has_evicted && !BrokenVariant::NewGenerationDropsEvicted.is_active() {
            return Resumed::Uncut(draft, shared.map_or(log.start, |entry| entry.end));
        }
        draft.discard_from(shared.map_or(Offset::ZERO, |entry| entry.end), log);
        Resumed::Diverged(draft)
    }

    /// Discards the records from `offset` on, so that they are uploaded again. A chunk or page that contains `offset`
    /// is discarded as a whole.
    pub(crate) fn discard_from(&mut self, offset: Offset, log: &LogView) {
        self.manifest.pages.retain(|entry| entry.end <= offset);
        self.manifest.chunks.retain(|entry| entry.end <= offset);
        if self.manifest.entries().next().is_some() && !log.is_compacted {
            self.position = self.manifest.end();
            self.is_changed = true;
        } else {
            self.restart(log)
        }
        self.check_invariants();
    }

    /// Discards exactly the records from `offset` on, so that they are uploaded again. `page` must hold the chunks of
    /// the page that [`Manifest::page_around`] returns for that offset.
    pub(crate) fn cut_at(&mut self, offset: Offset, page: Option<Page>) {
        let manifest = &mut self.manifest;
        let start = manifest.log_start;
        let offset = offset.max(manifest.log_start);
        assert_eq!(page.is_some(), manifest.page_around(offset).is_some());
        manifest.pages.retain(|entry| entry.end <= offset);
        if let Some(page) = page {
            manifest.chunks = page.0;
        }
        manifest
            .chunks
            .retain(|entry| entry.base.max(start) < entry.end.min(offset));
        if let Some(last) = manifest.chunks.last_mut() {
            last.end = last.end.min(offset);
        }
        self.position = manifest.end();
        self.is_changed = true;
        self.check_invariants();
    }

    /// Sets [`Manifest::may_have_evicted`]. When tiering is turned on, the draft first drops the records that the log
    /// has already deleted, so that they are not mistaken for evicted records.
    pub(crate) fn set_tiered(&mut self, is_tiered: bool, log: &LogView) {
        if self.manifest.may_have_evicted != is_tiered {
            self.follow(log);
            self.manifest.may_have_evicted = is_tiered;
            self.is_changed = true;
        }
    }

    /// Applies retention to a tiered partition, and returns the resulting log start offset. `first_page` lists the
    /// chunks of the manifest's first page; without it, that page expires only as a whole.
    ///
    /// A chunk without timestamps expires together with the next chunk that has timestamps.
    #[must_use]
    pub(crate) fn retained_start(&self, first_page: Option<&Page>, retention: Retention) -> Offset {
        let manifest = &self.manifest;
        let opened = usize::from(first_page.is_some());
        let entries = first_page.into_iter().flat_map(|page| &page.0);
        let mut start = manifest.log_start;
        let mut rest = manifest.bytes();
        for entry in entries.chain(manifest.entries().skip(opened)) {
            rest = rest.saturating_sub(entry.bytes);
            let has_time = entry.newest() >= Timestamp::default();
            let is_old = has_time && entry.newest() < retention.expired_before;
            if entry.end <= start || is_old || retention.bytes.is_some_and(|most| rest >= most) {
                start = start.max(entry.end);
            } else if has_time {
                break;
            }
        }
        start
    }

    /// Drops the records below `start`.
    pub(crate) fn trim(&mut self, start: Offset) {
        let manifest = &mut self.manifest;
        if start > manifest.log_start {
            manifest.pages.retain(|page| page.end > start);
            manifest.chunks.retain(|chunk| chunk.end > start);
            manifest.log_start = start;
            self.position = self.position.max(start);
            self.is_changed = true;
        }
        self.check_invariants();
    }

    /// Drops the generations whose records retention would have deleted: those below the log start offset, and those
    /// that ended before `expired`.
    pub(crate) fn expire_generations(&mut self, log: &LogView, expired: Timestamp) {
        let start = if self.manifest.may_have_evicted {
            self.manifest.log_start
        } else {
            log.start
        };
        let before = self.manifest.earlier.len();
        let earlier = &mut self.manifest.earlier;
        earlier.retain(|generation| generation.end > start && generation.ended >= expired);
        self.is_changed |= earlier.len() != before;
    }

    /// Marks the manifest as changed, so that it is stored again even though it has the same records.
    pub(crate) const fn touch(&mut self) {
        self.is_changed = true;
    }

    /// Drops all chunks, so that the log is uploaded anew.
    pub(crate) fn restart(&mut self, log: &LogView) {
        self.manifest.pages.clear();
        self.manifest.chunks.clear();
        self.manifest.log_start = log.start;
        self.manifest.removal = log.removal;
        self.position = log.start;
        self.is_changed = true;
        self.compactions = log.compactions;
    }

    /// Whether compaction may have removed tombstones or transaction markers from the log before they were uploaded.
    /// The existing chunks could then keep deleted values.
    #[must_use]
    pub(crate) fn is_stale(&self, log: &LogView) -> bool {
        !self.manifest.may_have_evicted && log.removal > self.position.max(self.manifest.removal)
    }

    /// Whether the chunks consist mostly of superseded values, or contain records that compaction removed from the log
    /// before compaction was turned off.
    #[must_use]
    pub(crate) fn is_outdated(&self, log: &LogView) -> bool {
        if log.is_compacted {
            self.manifest.bytes() > 2 * log.bytes + SLACK_BYTES
        } else {
            self.has_removed_records(log) && !BrokenVariant::CompactedChunksTiered.is_active()
        }
    }

    /// Whether compaction has gone on since the first chunk was read from the log.
    pub(crate) fn has_removed_records(&self, log: &LogView) -> bool {
        log.removal > self.manifest.removal.max(log.start)
    }

    /// Whether it is certain that the chunks contain no record that compaction has removed from the log.
    #[must_use]
    pub(crate) fn is_exact(&self, log: &LogView) -> bool {
        let was_compacted = log.cleaned > log.start || log.compactions != Some(0);
        !was_compacted
            || (log.compactions.is_some() && self.compactions == log.compactions)
            || BrokenVariant::CompactedChunksTiered.is_active()
    }

    /// Drops the records that the log has deleted. If the chunks are stale (see [`Self::is_stale`]), restarts the draft
    /// and returns true.
    pub(crate) fn follow(&mut self, log: &LogView) -> bool {
        if self.manifest.may_have_evicted && !BrokenVariant::TieredManifestFollowsLog.is_active() {
            return false;
        }
        self.trim(log.start);
        if self.manifest.entries().next().is_none() {
            self.manifest.removal = log.removal;
            self.compactions = log.compactions;
        }
        let is_stale = self.is_stale(log);
        if is_stale {
            self.restart(log);
        }
        is_stale
    }

    /// Replaces the entries up to and including `last` with those of `anew`, a draft that has uploaded the same range
    /// of the log again. Returns false if `anew` has no chunk.
    pub(crate) fn splice(&mut self, mut anew: Self, last: &Entry) -> bool {
        anew.trim(self.manifest.log_start);
        let Some(joint) = anew.manifest.chunks.last_mut() else {
            return false;
        };
        // Compaction may have removed the last batches, so the last new chunk is extended to where the old one ended.
        joint.end = last.end;
        joint.last_epoch = last.last_epoch;
        let manifest = &mut self.manifest;
        let older = anew.manifest;
        assert!(manifest.pages.iter().all(|page| page.end <= last.end));
        manifest.chunks.retain(|chunk| chunk.base >= last.end);
        manifest.chunks.splice(..0, older.chunks);
        manifest.pages = older.pages;
        manifest.log_start = older.log_start;
        manifest.removal = older.removal;
        self.compactions = anew.compactions;
        self.is_changed = true;
        self.check_invariants();
        true
    }

    /// Where the next read of the log begins.
    #[must_use]
    pub(crate) const fn position(&self) -> Offset {
        self.position
    }

    /// Records that the log has been read up to `position`, and that `chunks` contain all the batches read.
    pub(crate) fn advance(&mut self, chunks: &[Entry], position: Offset) {
        for &chunk in chunks {
            assert_eq!(chunk.base, self.manifest.end(), "chunks are contiguous");
            self.manifest.chunks.push(chunk);
            self.is_changed = true;
        }
        assert!(position >= self.manifest.end().max(self.position));
        self.position = position;
        self.check_invariants();
    }

    /// Returns a run of consecutive small chunks that should be merged into one now.
    ///
    /// A tiered partition's records expire only when the newest record of their chunk does. So chunks are merged only
    /// if their timestamps fall into the same period of one eighth of `retention_ms`.
    #[must_use]
    pub(crate) fn small_run(&self, sizes: Sizes, retention_ms: Option<u64>) -> Option<Vec<Entry>> {
        let period = retention_ms.filter(|_| self.manifest.may_have_evicted);
        let period = period.and_then(|ms| i64::try_from(ms / 8).ok());
        let period_of = |chunk: &Entry| chunk.newest().as_millis().checked_div(period?);
        let is_large = |chunk: &Entry| chunk.bytes >= sizes.chunk_bytes / SMALL_CHUNK_DIVISOR;
        let chunks = &self.manifest.chunks;
        let half = sizes.page_chunks / 2;
        let runs = chunks.split(is_large);
        let mut runs = runs.flat_map(|run| run.chunk_by(|a, b| period_of(a) == period_of(b)));
        runs.find_map(|run| {
            // Randomize the number of chunks that triggers a merge, so that partitions that started together do not all
            // merge in the same backup round.
            let spread = usize::try_from(run.first()?.suffix % half as u64).unwrap_or(0);
            let mut bytes = 0;
            let full = run.iter().position(|chunk| {
                bytes += chunk.bytes;
                bytes >= sizes.chunk_bytes / 2
            });
            let is_closed = run.len() >= RUN_MIN && run.last() != chunks.last();
            let count = full.map_or(run.len(), |last| last + 1);
            (full.is_some() || is_closed || count > half + spread)
                .then(|| run[..count.min(sizes.page_chunks)].to_vec())
        })
    }

    /// Replaces the chunks of [`Self::small_run`] with the merged chunk, once that is stored.
    pub(crate) fn on_merged(&mut self, merged: Entry) {
        let chunks = &mut self.manifest.chunks;
        let first = chunks.partition_point(|chunk| chunk.base < merged.base);
        let end = chunks.partition_point(|chunk| chunk.end <= merged.end);
        let replaced = (chunks[first].base, chunks[end - 1].end);
        assert_eq!(replaced, (merged.base, merged.end), "chunks are contiguous");
        chunks.splice(first..end, [merged]);
        self.is_changed = true;
        self.check_invariants();
    }

    /// The chunks that should move to a page now.
    #[must_use]
    pub(crate) fn full_page(&self, sizes: Sizes) -> Option<Page> {
        let chunks = &self.manifest.chunks;
        let count = sizes.page_chunks;
        (chunks.len() >= count + count / 2).then(|| Page(chunks[..count].to_vec()))
    }

    /// Replaces the chunks of a stored page with the page's entry.
    pub(crate) fn on_page_stored(&mut self, page: Entry) {
        self.manifest.chunks.retain(|chunk| chunk.end > page.end);
        self.manifest.pages.push(page);
        self.check_invariants();
    }

    /// The manifest as it is now.
    #[must_use]
    pub(crate) const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the manifest to store, or `None` if the stored manifest has the same records.
    pub(crate) fn prepare_publication(&mut self, covered: Timestamp) -> Option<&Manifest> {
        self.manifest.covered = covered;
        self.is_changed.then_some(&self.manifest)
    }

    /// Records that the result of [`Self::prepare_publication`] has been stored.
    pub(crate) const fn on_published(&mut self) {
        self.is_changed = false;
    }

    pub(crate) fn check_invariants(&self) {
        if chronik_types::IS_DEBUG_BUILD {
            self.manifest.check_invariants();
            assert!(self.position >= self.manifest.end(), "{self:?}");
        }
    }
}

#[cfg(test)]
mod tests;
