//! A partition whose old records are only in the store (decision 0042).
//!
//! ```text
//!   start               log start                      manifest's end        log end
//!     ├─ only in the store ─┼─ on the disks and in the store ─┼─ only on the disks ─┤
//! ```
//! Upholds invariant I20: once the topic has a store, the local log start offset moves only in [`Partition::evict`].
//! The start offset that clients see (`start` above) moves only when a new manifest is stored. Only the leader
//! knows that offset, and only after it has read the manifest. Out of scope: the store (`remote`).

use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::Space;

use chronik_remote::Manifest;
use chronik_settings::topic::Tiering;
use chronik_types::{LeaderEpoch, Offset, Timestamp, Uuid};
use chronik_variants::BrokenVariant;

use super::{Partition, State};
use crate::resources::disk_space::filling_margin;

/// An import waits while the bytes due for eviction exceed one segment plus this amount.
const IMPORT_SLACK_BYTES: u64 = 128 << 20;
/// While the disk is filling up, an import also waits if its partition has more than this many bytes on the local disk.
const IMPORT_SLACK_BYTES_MIN: u64 = 32 << 20;

/// The leader's view of the partition in the store.
#[derive(Default)]
pub(super) struct Remote {
    /// The latest manifest; `None` until it has been read.
    manifest: Option<Arc<Manifest>>,
    /// Clients have requested the deletion of the records below this offset.
    trim_wanted: Offset,
    /// The deletion of the records below this offset is durable, so every later leader sees it.
    trimmed: Offset,
}

impl State {
    pub(super) fn store(&self) -> Option<Uuid> {
        self.rules.tiering?.store
    }

    /// Returns the log start offset that a leader reports to clients, or `None` if it is not known yet.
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

    /// Returns the log start offset that a follower reports to clients, or `None` if records may have been evicted. The
    /// method checks whether tiering is enabled, not whether the topic has a store id. A follower may learn of an
    /// eviction before the store id appears in its metadata.
    pub(super) fn follower_start(&self, log_start: Offset) -> Option<Offset> {
        (self.rules.tiering.is_none() || log_start == Offset::ZERO).then_some(log_start)
    }

    /// Queues the deletion of the records below `start`. The deletion takes effect with the next manifest. Returns
    /// whether the deletion covers any records that no earlier deletion covered.
    pub(super) fn request_trim(&mut self, start: Offset, log_start: Offset) -> bool {
        let before = self.remote.trim_wanted;
        self.remote.trim_wanted = before.max(start);
        start > before && Some(start) > self.start(log_start)
    }

    /// Whether the deletion of the records below `start` has yet to become durable in the store. Until then, a leader
    /// change could undo the deletion.
    pub(super) fn awaits_trim(&self, start: Offset) -> bool {
        self.store().is_some() && self.remote.trimmed < start
    }
}

impl Partition {
    pub(crate) fn tiering(&self) -> Option<Tiering> {
        self.lock().rules.tiering
    }

    /// The id of the topic's store, which may hold the only copy of evicted records.
    pub(crate) fn store(&self) -> Option<Uuid> {
        self.lock().store()
    }

    /// Returns the first offset that clients can read, on a leader or a follower. Returns `None` if only the manifest
    /// has that offset and this replica has not read the manifest.
    pub(crate) fn known_start(&self) -> Option<Offset> {
        let start = self.kept_start();
        self.visible_start(&self.lock(), start)
    }

    /// Like [`Self::known_start`], but with the records that the trash keeps.
    pub(crate) fn kept_start(&self) -> Option<Offset> {
        let log_start = self.log.offsets().log_start;
        let mut state = self.lock();
        if state.leader().is_ok() {
            state.start(log_start)
        } else {
            state.follower_start(log_start)
        }
    }

    /// Returns the value that [`Self::known_start`] will have once the requested deletions are done. Returns 0 if the
    /// start offset is unknown and no deletion is requested.
    pub(crate) fn promised_start(&self) -> Offset {
        self.known_start()
            .unwrap_or_default()
            .max(self.trim_wanted())
    }

    pub(crate) fn trim_wanted(&self) -> Offset {
        self.lock().remote.trim_wanted
    }

    /// Returns the start offset that the next confirmed manifest must have, if a deletion or retention is waiting for a
    /// manifest.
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

    /// Returns the manifest, if this node is the leader, the topic has a store, and the manifest has been read.
    pub(crate) fn manifest(&self) -> Option<Arc<Manifest>> {
        let mut state = self.lock();
        state.leader().ok()?;
        state.store()?;
        state.remote.manifest.clone()
    }

    /// Sets the latest manifest, which the upload task has read or stored. The call is ignored unless this node has
    /// been the leader without interruption since the leader epoch `since`.
    pub(crate) fn set_manifest(&self, since: LeaderEpoch, manifest: Arc<Manifest>) {
        let mut state = self.lock();
        if state.led_since == since {
            state.remote.manifest = state.store().map(|_| manifest);
            state.wake_fetches();
        }
    }

    /// Like [`Self::set_manifest`], but for a manifest that a reader has loaded. A manifest that is already set is
    /// kept, so that a reader never replaces the upload task's manifest. Returns the manifest to use.
    pub(crate) fn offer_manifest(
        &self,
        since: Option<LeaderEpoch>,
        manifest: Arc<Manifest>,
    ) -> Arc<Manifest> {
        let mut state = self.lock();
        if since == Some(state.led_since) {
            Arc::clone(state.remote.manifest.get_or_insert(manifest))
        } else {
            manifest
        }
    }

    /// Wakes the waiting fetches after a load of evicted records has succeeded or failed.
    pub(crate) fn wake_fetches(&self) {
        self.lock().wake_fetches();
    }

    /// Searches `batches` for the first record at or after `from` whose timestamp is at least `wanted`. Returns its
    /// offset, timestamp and leader epoch.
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

    /// Returns the end offset of the records that are past the local retention, or `None` if the topic does not evict.
    pub(crate) fn evictable(&self, now: Timestamp, is_short_of_space: bool) -> Option<Offset> {
        let keep = self.tiering()?.local?;
        Some(self.log.evictable(now, keep, is_short_of_space))
    }

    /// Whether an import should wait for eviction. The wait keeps the import from using more disk space than the local
    /// retention allows.
    ///
    /// Records after the start of an open transaction are not counted. They cannot be evicted until the import itself
    /// appends that transaction's marker.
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

    /// Drops the records below `end` from all replicas. The caller guarantees that every later leader sees a manifest
    /// that starts at `start` or later. In that manifest, each of the dropped records must be either stored or deleted.
    pub(crate) fn evict(&self, start: Offset, end: Offset) {
        let end = end.min(self.high_watermark());
        // If the log is busy, its records are evicted in the next pass.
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
