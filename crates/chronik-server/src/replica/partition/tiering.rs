//! A partition whose old records are only in the store (decision 0044).
//!
//! ```text
//!   start               log start                      manifest's end        log end
//!     ├─ only in the store ─┼─ on the disks and in the store ─┼─ only on the disks ─┤
//! ```
//! Keeps I20: once its topic has a store, the log's start moves only in [`Partition::evict`], and the start that
//! clients see only with a manifest. Only the leader knows that start, and only after it has read the manifest.
//! Absent: the store (`remote`).

use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::Space;

use chronik_remote::Manifest;
use chronik_settings::topic::Tiering;
use chronik_types::{LeaderEpoch, Offset, Timestamp, Uuid};
use chronik_variants::BrokenVariant;

use super::{Partition, State};
use crate::resources::disk_space::filling_margin;

/// An import waits while more than a segment and this much is due for eviction.
const IMPORT_SLACK_BYTES: u64 = 128 << 20;
/// On a filling disk it waits while its partition has more than this.
const IMPORT_SLACK_BYTES_MIN: u64 = 32 << 20;

/// What a leader knows of its store.
#[derive(Default)]
pub(super) struct Remote {
    /// The greatest manifest; `None` until it is read.
    manifest: Option<Arc<Manifest>>,
    /// Clients have asked to delete the records below this offset.
    trim_wanted: Offset,
    /// Every later leader sees that the records below this offset are deleted.
    trimmed: Offset,
}

impl State {
    pub(super) fn store(&self) -> Option<Uuid> {
        self.rules.tiering?.store
    }

    /// What a leader tells clients as the log start offset, if it knows.
    pub(super) fn start(&self, log_start: Offset) -> Option<Offset> {
        if self.store().is_none() || log_start == Offset::ZERO {
            return Some(log_start);
        }
        match &self.remote.manifest {
            Some(manifest) if manifest.may_have_evicted => Some(manifest.log_start.min(log_start)),
            None if !BrokenVariant::UnreadManifestMeansDeleted.is_active() => None,
            Some(_) | None => Some(log_start),
        }
    }

    /// The same for a follower, which may hear of an eviction before it hears of the topic's store.
    pub(super) fn follower_start(&self, log_start: Offset) -> Option<Offset> {
        (self.rules.tiering.is_none() || log_start == Offset::ZERO).then_some(log_start)
    }

    /// Notes a deletion for the next manifest. Returns whether it has records that no earlier one had.
    pub(super) fn request_trim(&mut self, start: Offset, log_start: Offset) -> bool {
        let before = self.remote.trim_wanted;
        self.remote.trim_wanted = before.max(start);
        start > before && Some(start) > self.start(log_start)
    }

    /// Whether a deletion of the records below `start` may still be lost.
    pub(super) fn awaits_trim(&self, start: Offset) -> bool {
        self.store().is_some() && self.remote.trimmed < start
    }
}

impl Partition {
    pub(crate) fn tiering(&self) -> Option<Tiering> {
        self.lock().rules.tiering
    }

    /// The id of the store that may have the only copy of records.
    pub(crate) fn store(&self) -> Option<Uuid> {
        self.lock().store()
    }

    /// The first offset that clients can read, in any role; `None` if only a manifest says.
    pub(crate) fn known_start(&self) -> Option<Offset> {
        let log_start = self.log.offsets().log_start;
        let mut state = self.lock();
        match state.leader().is_ok() {
            true => state.start(log_start),
            false => state.follower_start(log_start),
        }
    }

    /// As [`Self::known_start`], once the requested deletions are done; 0 if neither is known.
    pub(crate) fn promised_start(&self) -> Offset {
        (self.known_start().unwrap_or_default()).max(self.trim_wanted())
    }

    pub(crate) fn trim_wanted(&self) -> Offset {
        self.lock().remote.trim_wanted
    }

    /// The start that the next confirmed manifest must have, if a deletion or retention waits for one.
    pub(crate) fn unapplied_trim(&self) -> Option<Offset> {
        let log_start = self.log.offsets().log_start;
        let committed = self.high_watermark();
        let remote = &self.lock().remote;
        let stored = remote
            .manifest
            .as_ref()
            .filter(|manifest| manifest.may_have_evicted);
        let stored = stored.map_or(Offset::ZERO, |manifest| manifest.log_start);
        (remote.trim_wanted > remote.trimmed || stored.min(committed) > log_start)
            .then(|| remote.trim_wanted.max(stored))
    }

    /// The manifest that the leader of a topic with a store knows.
    pub(crate) fn manifest(&self) -> Option<Arc<Manifest>> {
        let mut state = self.lock();
        state.leader().ok()?;
        state.store()?;
        state.remote.manifest.clone()
    }

    /// The upload has read or stored the greatest manifest, while this node led without a break from `since` on.
    pub(crate) fn set_manifest(&self, since: LeaderEpoch, manifest: Arc<Manifest>) {
        let mut state = self.lock();
        if state.led_since == since {
            state.remote.manifest = state.store().map(|_| manifest);
            state.wake_fetches();
        }
    }

    /// As [`Self::set_manifest`] for a reader, whose manifest does not replace the upload's. Returns the one to use.
    pub(crate) fn offer_manifest(
        &self,
        since: Option<LeaderEpoch>,
        manifest: Arc<Manifest>,
    ) -> Arc<Manifest> {
        let mut state = self.lock();
        match since == Some(state.led_since) {
            true => Arc::clone(state.remote.manifest.get_or_insert(manifest)),
            false => manifest,
        }
    }

    /// Evicted records have been loaded, or cannot be.
    pub(crate) fn wake_fetches(&self) {
        self.lock().wake_fetches();
    }

    /// The offset, timestamp and leader epoch of the first record from `from` on that is not older than `wanted`.
    pub(crate) async fn search_batches(
        &self,
        batches: Bytes,
        wanted: Timestamp,
        from: Offset,
    ) -> Option<(Offset, Timestamp, LeaderEpoch)> {
        let log = Arc::clone(&self.log);
        self.replication
            .read_threads
            .run(move || log.search_batches(&batches, wanted, from))
            .await
    }

    /// The end of what the local retention does not keep; `None` if the topic does not evict.
    pub(crate) fn evictable(&self, now: Timestamp, is_short_of_space: bool) -> Option<Offset> {
        let keep = self.tiering()?.local?;
        Some(self.log.evictable(now, keep, is_short_of_space))
    }

    /// Whether an import should wait, so that it needs no more disk than the local retention.
    ///
    /// Records behind an open transaction do not count, because only the import can bring its marker.
    pub(crate) fn awaits_eviction(&self, now: Timestamp) -> bool {
        let (Some(due), Ok(positions)) = (self.evictable(now, false), self.positions(None)) else {
            return false;
        };
        let stable = positions.stable.last_stable_offset;
        let disk = &self.replication.disk_space;
        let is_filling = |space: Space| disk.usable(space) < filling_margin(space.total);
        self.log.bytes_within(Offset::ZERO..due.min(stable))
            > self.log.config().segment_bytes + IMPORT_SLACK_BYTES
            || (disk.latest().is_some_and(is_filling)
                && self.log.bytes_within(Offset::ZERO..stable) > IMPORT_SLACK_BYTES_MIN)
    }

    /// Drops the records below `end` from all replicas. Every later leader must see a manifest that has them, or
    /// has deleted them, and that starts at `start` or later.
    pub(crate) fn evict(&self, start: Offset, end: Offset) {
        let end = end.min(self.high_watermark());
        // A log that is busy is evicted in the next pass.
        if let Ok(has_moved) = self.log.begin_log_start(end) {
            let mut state = self.lock();
            state.remote.trimmed = state.remote.trimmed.max(start);
            state.deletions.notify_waiters();
            if has_moved {
                state.notify_log_start();
            }
        }
    }
}
