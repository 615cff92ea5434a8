//! Decides when the leader of a tiered partition evicts records by advancing its local log start offset, and how far.
//! No I/O.
//!
//! ```text
//! idle ─ records are due ─► the upload stores a manifest ─► waiting ─ after the fence ─► checking ─► evict, idle
//! ```
//! The fence is the time for which a controller that has lost its quorum may still confirm outdated metadata. In the
//! checking state, the caller confirms the leadership and verifies the chunks in the store.
//!
//! Maintains I20: a leader evicts only records that are in a manifest that it has stored itself, and only after
//! confirming that it was still the leader after storing it. Every later leader therefore continues from that manifest,
//! so the evicted records stay reachable.

#[cfg(test)]
mod tests;

use std::time::Duration;

use chronik_types::{Instant, Offset};
use chronik_variants::BrokenVariant;

use crate::backoff::Backoff;
use crate::manifest::{Entry, Manifest, Page};
use crate::upload::{Published, Upload};
use crate::view::UploadSettings;

/// The maximum number of pages per check, so that a long backlog is evicted step by step.
const PAGES_MAX: usize = 4;
/// The maximum total size of the chunks per check, because the check may have to read them.
const CHECKED_BYTES_MAX: u64 = 2 << 30;
/// Eviction may always request an extra manifest between two backup rounds if the records due for eviction amount to at
/// least the chunk size divided by this number.
const WORTHWHILE_CHUNK_DIVISOR: u64 = 32;
/// Limits the extra manifests for amounts below that threshold: a partition may request this many in a row, and after
/// that one per upload interval.
const SMALL_REQUESTS_MAX: u32 = 8;

/// The state of a tiered partition on the leader's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EvictionView {
    /// The current time on the monotonic clock.
    pub now: Instant,
    /// The start offset of the local log.
    pub log_start: Offset,
    /// The high watermark (exclusive).
    pub high_watermark: Offset,
    /// The stable records below this offset are past the local retention, and so are due for eviction.
    pub due_end: Offset,
    /// The approximate size of the records that are due.
    pub due_bytes: u64,
    /// Whether the disk of a replica is running out of space.
    pub is_short_of_space: bool,
    /// If a deletion of records is pending, the log start offset that a manifest must have before the deletion can take
    /// effect.
    pub pending_trim: Option<Offset>,
}

impl EvictionView {
    fn end_by(&self, manifest: &Manifest) -> Offset {
        if manifest.may_have_evicted {
            self.due_end
        } else {
            self.log_start
        }
    }

    fn is_deleted_by(&self, manifest: &Manifest) -> bool {
        self.pending_trim
            .is_some_and(|start| manifest.log_start >= start)
            || manifest.log_start.min(self.high_watermark) > self.log_start
    }

    fn is_advanced_by(&self, manifest: &Manifest) -> bool {
        manifest.end().min(self.end_by(manifest)) > self.log_start || self.is_deleted_by(manifest)
    }
}

/// A range of records that may be evicted if the store has their chunks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EvictionCheck {
    published: Published,
    /// The first offset to check. The records below it are already evicted or deleted.
    from: Offset,
    end: Offset,
    deletes: bool,
}

impl EvictionCheck {
    /// Whether any record that is not deleted would be evicted, so that its chunk must be verified.
    #[must_use]
    pub fn needs_chunks(&self) -> bool {
        self.from < self.end
    }

    fn overlaps(&self, entry: &Entry) -> bool {
        entry.end > self.from && entry.base < self.end
    }

    fn all_pages(&self) -> impl Iterator<Item = &Entry> {
        self.published
            .manifest
            .pages
            .iter()
            .filter(|page| self.overlaps(page))
    }

    /// The pages to read.
    #[must_use]
    pub fn pages(&self) -> Vec<Entry> {
        self.all_pages().take(PAGES_MAX).copied().collect()
    }

    /// The chunks to verify, given the contents of [`Self::pages`].
    #[must_use]
    pub fn chunks(&self, pages: Vec<Page>) -> Vec<Entry> {
        let mut chunks: Vec<_> = pages.into_iter().flat_map(|page| page.0).collect();
        if self.all_pages().nth(PAGES_MAX).is_none() {
            chunks.extend(&self.published.manifest.chunks);
        }
        let mut bytes = 0;
        chunks.retain(|chunk| {
            let is_checked = self.overlaps(chunk) && bytes < CHECKED_BYTES_MAX;
            bytes += if is_checked { chunk.bytes } else { 0 };
            is_checked
        });
        chunks
    }
}

/// The result of checking one chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The chunk is intact in the store.
    Present(Entry),
    /// The chunk is missing from the store, or corrupt.
    Missing(Entry),
    /// The chunk cannot be relied on, for the given reason.
    Unknown(String),
}

/// The results of a check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Findings {
    /// Whether the controller has confirmed the node's metadata since the check began, and that metadata names the node
    /// as leader.
    pub is_leading: bool,
    /// The findings in the order of [`EvictionCheck::chunks`], or an error if the store is unreachable or is not the
    /// topic's store.
    pub chunks: Result<Vec<Finding>, String>,
}

/// Instructs the replicas to drop their local records below `end`. Clients can still read from `start` on, because
/// those records are in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Evict {
    /// The log start offset of the manifest.
    pub start: Offset,
    /// The end of the records to drop (exclusive).
    pub end: Offset,
}

/// The eviction state of one partition, for as long as this node leads it continuously.
#[derive(Debug)]
pub struct Eviction {
    settings: UploadSettings,
    /// The fence time: how long a controller that is cut off from its quorum may still confirm its metadata as current.
    fence: Duration,
    /// The manifest that waits for the fence time to pass. A later manifest does not replace it, because a busy
    /// partition would otherwise wait for ever.
    waiting: Option<Published>,
    is_checking: bool,
    /// Set once eviction has requested an upload of records. The inner value is the time at which the then-newest
    /// manifest was stored, if there was one.
    requested_after: Option<Option<Instant>>,
    /// The state of the rate limiter for extra manifests with few due bytes. Each such request advances this time by
    /// one upload interval.
    small_requests_until: Instant,
    pending_trim: Option<Offset>,
    backoff: Backoff,
    /// Whether the last failure concerned the whole store, in which case it also blocks deletions.
    is_store_unusable: bool,
    /// Whether a disk is running out of space while no manifest permits eviction yet.
    is_waiting_for_upload: bool,
}

impl Eviction {
    /// Creates the state. A manifest is used for eviction only once it has been stored for at least the duration
    /// `fence`.
    #[must_use]
    pub fn new(settings: UploadSettings, fence: Duration) -> Self {
        Self {
            settings,
            fence,
            waiting: None,
            is_checking: false,
            requested_after: None,
            small_requests_until: Instant::default(),
            pending_trim: None,
            backoff: Backoff::for_interval(settings.interval),
            is_store_unusable: false,
            is_waiting_for_upload: false,
        }
    }

    /// Why the records that are due cannot be evicted.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        let reason =
            "a disk is filling, but the partition was compacted and must be uploaded anew first";
        self.backoff
            .error()
            .or_else(|| self.is_waiting_for_upload.then_some(reason))
    }

    /// Resets the state, because the topic is not tiered and so nothing is due.
    pub fn on_untiered(&mut self) {
        self.waiting = None;
        self.is_waiting_for_upload = false;
        self.backoff.on_success();
    }

    /// Returns the check to run now, if any. If eviction needs a new manifest first, requests it from `upload`.
    pub fn next_check(
        &mut self,
        upload: &mut Upload,
        view: &EvictionView,
    ) -> Option<EvictionCheck> {
        self.is_waiting_for_upload = view.is_short_of_space && upload.is_replacing();
        if self.is_checking {
            return None;
        }
        if std::mem::replace(&mut self.pending_trim, view.pending_trim) != view.pending_trim {
            self.backoff.end_pause();
        }
        let earlier = self
            .waiting
            .take()
            .filter(|earlier| earlier.history == upload.history());
        let mut manifests = earlier.into_iter().chain(upload.published().cloned());
        self.waiting = manifests.find(|published| view.is_advanced_by(&published.manifest));
        let is_past_fence = |published: &mut Published| view.now >= published.at + self.fence;
        let ripe = self.waiting.take_if(is_past_fence);
        if view.due_end <= view.log_start && view.pending_trim.is_none() && ripe.is_none() {
            self.backoff.on_success();
        }
        // No new manifest is requested until the waiting one has been used for eviction, which bounds the number of
        // small chunks.
        if view.due_end > view.log_start && self.waiting.is_none() {
            self.request_manifest(upload, view);
        }
        let check = ripe.filter(|published| {
            !self.backoff.is_paused(view.now)
                || (view.is_deleted_by(&published.manifest) && !self.is_store_unusable)
        });
        let check = check.map(|published| EvictionCheck {
            from: view.log_start.max(published.manifest.log_start),
            end: view.end_by(&published.manifest),
            deletes: view.is_deleted_by(&published.manifest),
            published,
        });
        self.is_checking = check.is_some();
        self.check_invariants(upload);
        check
    }

    fn request_manifest(&mut self, upload: &mut Upload, view: &EvictionView) {
        let published_at = upload.published().map(|published| published.at);
        if self.requested_after == Some(published_at) && upload.has_request_for_records() {
            return;
        }
        match upload.published().map(|published| &published.manifest) {
            None => upload.request_own_manifest(),
            Some(manifest) if manifest.end() >= view.end_by(manifest) => return,
            Some(_) if self.is_worth_a_manifest(view) => {}
            Some(_) => return,
        }
        upload.request_records();
        self.requested_after = Some(published_at);
    }

    /// Whether the records that are due for eviction justify an extra manifest now. If not, they wait for the manifest
    /// of the next backup round.
    fn is_worth_a_manifest(&mut self, view: &EvictionView) -> bool {
        let worthwhile = self.settings.sizes.chunk_bytes / WORTHWHILE_CHUNK_DIVISOR;
        if view.is_short_of_space || view.due_bytes >= worthwhile {
            return true;
        }
        let interval = self.settings.interval;
        let until = self.small_requests_until.max(view.now) + interval;
        let is_allowed = until.since(view.now) <= interval.saturating_mul(SMALL_REQUESTS_MAX);
        if is_allowed {
            self.small_requests_until = until;
        }
        is_allowed
    }

    /// Handles the results of a check. Returns the records that the replicas may drop now.
    pub fn on_checked(
        &mut self,
        upload: &mut Upload,
        now: Instant,
        check: &EvictionCheck,
        findings: Findings,
    ) -> Option<Evict> {
        assert!(std::mem::take(&mut self.is_checking), "no check was begun");
        self.is_store_unusable = findings.chunks.is_err();
        let chunks = findings
            .chunks
            .map_err(|error| self.backoff.on_failure(now, error));
        let mut end = check.from;
        let mut obstacle = None;
        for finding in chunks.ok()? {
            match finding {
                Finding::Present(chunk) => end = chunk.end.min(check.end),
                Finding::Missing(chunk) => {
                    upload.request_repair(chunk);
                    obstacle = Some(format!(
                        "the chunk with offset {} is missing or corrupt",
                        chunk.base
                    ));
                }
                Finding::Unknown(reason) => obstacle = Some(reason),
            }
            if obstacle.is_some() {
                break;
            }
        }
        if obstacle.is_none() && BrokenVariant::EvictsBeyondManifest.is_active() {
            end = end.max(check.end);
        }
        match obstacle {
            Some(obstacle) => self.backoff.on_failure(now, obstacle),
            None => self.backoff.on_success(),
        }
        let is_leading = findings.is_leading || BrokenVariant::EvictsWithoutLeadership.is_active();
        // Records that were deleted can be dropped even if a missing or unverified chunk prevents the eviction of other
        // records.
        let is_valid = is_leading
            && check.published.history == upload.history()
            && (check.deletes || end > check.from);
        is_valid.then_some(Evict {
            start: check.published.manifest.log_start,
            end,
        })
    }

    /// Panics if the state is inconsistent in itself or with the upload's state.
    pub fn check_invariants(&self, upload: &Upload) {
        assert!(!self.is_checking || self.waiting.is_none());
        let histories = self.waiting.iter().map(|waiting| waiting.history);
        assert!(histories.max() <= Some(upload.history()));
    }
}
