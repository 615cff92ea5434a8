//! The state machine that backs up one partition that a node leads. It decides which request comes next, and handles
//! the outcome. No I/O.
//!
//! ```text
//! unread ─ ReadManifest ─┬───────────────────────► stored ─ compared with the log ─┬─► drafting
//!   ▲                    └─► corrupt ─ Publish ───►   ▲ the log has lost records    └─► cutting ─ ReadPage ─► drafting
//!   └─ the store has lost the manifest                └─ and has no new ones
//!
//! drafting, when due:  follow the log ─ StoreChunks … ─ StorePage ─ Publish ─ Merge
//! ```
//! The caller runs one [`Step`] at a time and reports its [`Outcome`]. These steps form the main track. A replacement,
//! which uploads a compacted log again, runs its own steps concurrently on a second track.
//!
//! Maintains I18: a chunk has only records below the last stable offset. A compacted topic's manifest always extends at
//! least to the cleaner offset, because a shorter manifest would lack keys whose older values were compacted away. Out
//! of scope: the contents of a manifest (see the `draft` module).

mod drafting;
mod outcomes;
mod replacement;
mod resume;
mod step;
#[cfg(test)]
pub(crate) mod tests;
mod tiered;

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_types::{Instant, LeaderEpoch, Offset, Timestamp};

use self::replacement::Replacement;
pub use self::step::{
    ChunkPlan, Effect, Failure, Outcome, Publication, Step, StoredChunks, StoredManifest, Track,
};
use crate::backoff::Backoff;
use crate::draft::Draft;
use crate::manifest::{Entry, Manifest, Page};
use crate::node_index::IndexedPartition;
use crate::object::{PartitionKey, Version};
use crate::view::{PartitionView, Sample, UploadSettings};

/// How long a loss of records is still reported after the partition has continued with new records.
const LOSS_SHOWN_MS: i64 = 24 * 3_600_000;

/// How much of a partition is backed up in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Coverage {
    /// The store has the committed records below this offset.
    pub end: Offset,
    /// When the store last had all committed records. If that has never been the case, this is the time at which this
    /// node became the leader.
    pub whole_at: Timestamp,
    /// The backup has the transactions that were decided before this time, with their markers.
    pub covered: Option<Timestamp>,
    /// Whether the store has had all committed records at least once, and the node's index has included the partition.
    pub is_complete: bool,
    /// Whether the store has records that the log has recently lost.
    pub is_shortened: bool,
}

/// A manifest of a tiered partition that this leader has stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Published {
    /// The contents of the manifest.
    pub manifest: Arc<Manifest>,
    /// When the store confirmed the write.
    pub at: Instant,
    /// The value of [`Upload::history`] when the manifest was stored.
    pub history: u64,
}

/// A snapshot of the objects that a sweep must not delete.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Claim {
    /// The last manifest that this leader has stored.
    pub own: Option<Version>,
    /// The suffixes of the chunks and pages that this leader has begun to store since its last manifest.
    pub unpublished: BTreeSet<u64>,
}

#[derive(Debug)]
enum State {
    Unread,
    /// The newest manifest is corrupt. The value is an earlier manifest, which is stored again as a new version to
    /// supersede it.
    Corrupt(Arc<Manifest>),
    /// The newest manifest has been read. If an offset is given, the log is shorter than the manifest and ended at that
    /// offset.
    Stored(Arc<Manifest>, Option<Offset>),
    /// The draft must be cut at this offset, which may lie inside a page.
    Cutting(Box<Draft>, Offset),
    Drafting(Box<Draft>),
}

/// How far the log has been read for the draft.
#[derive(Default, Debug)]
struct Progress {
    /// The draft has all records that were committed before this time.
    reached: Option<Timestamp>,
    /// Whether the last read ended at the last stable offset.
    is_at_end: bool,
    /// Whether the log has been read since a manifest was last requested.
    has_read: bool,
    /// Whether the last decision or step left the stored manifest with all of the draft's records.
    has_published: bool,
}

/// A sample that the upload has to reach, together with the markers of the transactions that were open at its time. A
/// restore needs those markers to tell when the transactions were decided.
#[derive(Clone, Copy, Debug)]
struct Goal {
    sample: Sample,
    /// The offset to reach. It cannot be reached until the open transactions have ended.
    offset: Offset,
}

impl Goal {
    const UNREACHABLE: Offset = Offset::new(i64::MAX);

    fn settle(&mut self, view: &PartitionView) {
        if self.offset == Self::UNREACHABLE && view.last_stable_offset >= self.sample.offset {
            self.offset = view.high_watermark;
        }
    }
}

/// The upload of one partition, for as long as this node leads it without a break.
#[derive(Debug)]
pub struct Upload {
    settings: UploadSettings,
    state: State,
    /// The running step, not counting the steps of a replacement.
    running: Option<Step>,
    backoff: Backoff,
    /// Whether the last failure was a rejected write of a chunk.
    is_refused: bool,
    /// The size of the next chunk. It is small after a failure, and grows again with each success.
    chunk_bytes: u64,
    effects: Vec<Effect>,
    /// The highest manifest version in the store.
    newest: Option<Version>,
    /// Whether the newest stored manifest permits eviction.
    stored_permits_eviction: bool,
    /// The highest version that this node has tried to store. A failed write may still reach the store later.
    attempted: Option<Version>,
    claim: Claim,
    /// The suffixes of the objects that the running step stores.
    storing: BTreeSet<u64>,
    published: Option<Published>,
    history: u64,
    /// The store has the log's committed records below this offset.
    end: Offset,
    /// The offset up to which the first manifest of a new generation must extend. Another replica may have evicted the
    /// records below it, and would depend on the manifest for them if it became the leader.
    first_manifest_end: Option<Offset>,
    /// The store has all records that were committed before this time.
    covered: Option<Timestamp>,
    /// When the store last had all committed records. Unlike `covered`, this also advances between backup rounds.
    whole_at: Timestamp,
    is_indexed: bool,
    /// The high watermarks that the upload still has to reach. Of the samples that no stored manifest covers yet, only
    /// the oldest and the newest are kept.
    goals: Vec<Goal>,
    needs_sample: bool,
    /// If a transaction was open when the high watermark was last sampled, the upload waits until this time for it to
    /// end. That avoids a second manifest for the transaction's records.
    lingers_until: Instant,
    progress: Progress,
    /// Whether a manifest with the records so far has been requested and is not stored yet.
    wants_manifest: bool,
    /// Whether an upload with a long backlog may store one intermediate manifest before it has caught up.
    may_publish_part: bool,
    /// Whether the next manifest is stored even if it has the same records.
    must_publish: bool,
    /// Whether a round has begun, so that chunks may be merged or replaced after that round's manifest.
    may_tidy: bool,
    /// The day since 1970 on which this leader last began to upload the log anew.
    erased_on: Option<i64>,
    /// Whether small chunks may be merged or replaced after the next manifest. It is set at the start of each backup
    /// round.
    damaged: Option<Entry>,
    /// Whether the store may have lost all objects of the partition.
    is_outdated: bool,
    /// The first page of a tiered partition, with its chunks, because retention may delete only some of them. The
    /// chunks are `None` if the page could not be read.
    first_page: Option<(Entry, Option<Page>)>,
    replacement: Option<Box<Replacement>>,
    /// The number of replacements so far.
    replacements: u64,
    /// After a replacement was abandoned, the earliest time at which the next one may start.
    replaces_from: Instant,
    /// The size of the log at the last check. `grown` is the number of appended bytes that are not uploaded yet.
    size: u64,
    grown: u64,
    /// The end of the backlog. Reads of the log below this offset are throttled. Reads of later records are not,
    /// because the backup might otherwise never catch up.
    backlog_end: Offset,
    trim_wanted: Offset,
    /// When the newest generation began.
    lost_at: Option<Timestamp>,
}

impl Upload {
    /// Creates the upload for a partition that this node has begun to lead.
    #[must_use]
    pub fn new(settings: UploadSettings, view: &PartitionView) -> Self {
        Self {
            settings,
            state: State::Unread,
            running: None,
            backoff: Backoff::for_interval(settings.interval),
            is_refused: false,
            chunk_bytes: settings.sizes.chunk_bytes,
            effects: Vec::new(),
            newest: None,
            stored_permits_eviction: false,
            attempted: None,
            claim: Claim::default(),
            storing: BTreeSet::new(),
            published: None,
            history: 0,
            end: Offset::ZERO,
            first_manifest_end: None,
            covered: None,
            whole_at: view.wall,
            is_indexed: false,
            goals: Vec::new(),
            needs_sample: true,
            lingers_until: Instant::default(),
            progress: Progress::default(),
            wants_manifest: true,
            may_publish_part: false,
            must_publish: false,
            may_tidy: false,
            erased_on: None,
            damaged: None,
            is_outdated: false,
            first_page: None,
            replacement: None,
            replacements: 0,
            replaces_from: Instant::default(),
            size: view.log.bytes,
            grown: 0,
            backlog_end: view.high_watermark,
            trim_wanted: view.trim_wanted,
            lost_at: None,
        }
    }

    /// Updates the state from the partition's view. It is called at each check of the partitions, even while a step is
    /// running.
    pub fn observe(&mut self, view: &PartitionView, is_round: bool) {
        self.note_growth(view);
        if std::mem::replace(&mut self.trim_wanted, view.trim_wanted) != view.trim_wanted {
            // End the backoff when a deletion of records is requested. A client is waiting for it, and deleting records
            // is also how an operator recovers from lost objects.
            self.is_refused = false;
            self.backoff.end_pause();
        }
        if is_round {
            self.request_records();
            self.needs_sample = true;
            self.may_tidy = true;
            self.first_page.take_if(|(_, page)| page.is_none());
        }
        let Some(sample) = view.sample() else { return };
        if self.covered.is_some() && sample.offset <= self.end {
            self.whole_at = view.wall;
        }
        if std::mem::take(&mut self.needs_sample) {
            if self.goals.is_empty() {
                self.lingers_until = view.now + self.settings.margin();
            }
            self.goals.truncate(1);
            self.goals.push(Goal {
                sample,
                offset: Goal::UNREACHABLE,
            });
        }
        self.goals.iter_mut().for_each(|goal| goal.settle(view));
    }

    fn note_growth(&mut self, view: &PartitionView) {
        let size = std::mem::replace(&mut self.size, view.log.bytes);
        self.grown += view.log.bytes.saturating_sub(size);
    }

    /// Requests a manifest that has the records up to the last stable offset. If there are many, an intermediate
    /// manifest with a part of them may be stored first.
    pub fn request_records(&mut self) {
        if !self.wants_manifest {
            self.progress.has_read = false;
        }
        if let Some(Step::Publish(publication)) = &mut self.running {
            publication.is_done = false;
        }
        self.wants_manifest = true;
        self.may_publish_part |= self.is_read();
    }

    /// Whether some records that [`Self::request_records`] last requested are not in a stored manifest yet.
    #[must_use]
    pub const fn has_request_for_records(&self) -> bool {
        self.wants_manifest
    }

    /// Requests a manifest even if nothing has changed, so that this leader has one of its own.
    pub const fn request_own_manifest(&mut self) {
        self.must_publish = true;
    }

    /// Requests that the records of this chunk or page, and all later records, are uploaded again, as far as the log
    /// still has them.
    pub const fn request_repair(&mut self, damaged: Entry) {
        self.damaged = Some(damaged);
        self.must_publish = true;
    }

    /// Whether the manifest that [`Self::request_own_manifest`] or [`Self::request_repair`] asked for is outstanding.
    #[must_use]
    pub const fn has_request(&self) -> bool {
        self.must_publish
    }

    /// Whether this leader has stored no manifest and its last step has failed, for example because the store is full.
    #[must_use]
    pub fn cannot_store_manifest(&self) -> bool {
        self.claim.own.is_none() && self.backoff.error().is_some()
    }

    /// Whether the upload's next manifest will continue from the manifest with this version.
    pub(crate) fn continues(&self, version: Option<Version>) -> bool {
        self.newest == version && !self.is_outdated
    }

    /// Discards what is known about the store, because it was emptied or replaced. The next step reads the store again.
    pub fn forget_store(&mut self) {
        self.is_outdated = true;
        self.covered = None;
        self.backoff.end_pause();
        self.withdraw_published();
    }

    /// Prevents eviction from relying on any manifest that was stored so far.
    fn withdraw_published(&mut self) {
        self.published = None;
        self.history += 1;
    }

    fn start_over(&mut self, view: &PartitionView) {
        *self = Self {
            attempted: self.attempted,
            history: self.history + 1,
            replacements: self.replacements,
            whole_at: self.whole_at,
            backoff: self.backoff.clone(),
            effects: std::mem::take(&mut self.effects),
            ..Self::new(self.settings, view)
        };
    }

    /// The step to run now, if any. `epoch_at` gives the leader epoch of an offset in the log.
    pub fn next_step(
        &mut self,
        view: &PartitionView,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
    ) -> Option<Step> {
        if self.running.is_some() || self.backoff.is_paused(view.now) {
            return None;
        }
        if self.is_outdated {
            self.start_over(view);
        }
        self.is_refused = false;
        if !self.is_due(view) {
            return None;
        }
        let decided = match &view.obstacle {
            Some(obstacle) => Err(obstacle.clone()),
            None => self.decide(view, epoch_at),
        };
        match decided {
            Ok(None) => self.backoff.on_success(),
            Ok(step) => self.running = step,
            Err(error) => self.backoff.on_failure(view.now, error),
        }
        self.check_invariants();
        self.running.clone()
    }

    fn decide(
        &mut self,
        view: &PartitionView,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
    ) -> Result<Option<Step>, String> {
        if let Some(step) = self.resume(view, epoch_at) {
            return Ok(Some(step));
        }
        if matches!(self.state, State::Stored(..)) {
            // The log has lost records that the store still has, so there is nothing to upload.
            self.wants_manifest = false;
            self.may_tidy = false;
            self.grown = 0;
            self.goals.clear();
            self.cover(self.settings.on_slowest_clock(view.wall), true);
            return Ok(None);
        }
        self.draft_next(view)
    }

    fn is_due(&self, view: &PartitionView) -> bool {
        let is_held = |goal: &Goal| view.last_stable_offset < goal.offset;
        let lingers = view.now < self.lingers_until && self.goals.last().is_some_and(is_held);
        let is_reachable = self.goals.first().is_some_and(|goal| !is_held(goal));
        ((self.wants_manifest || self.may_tidy) && !lingers)
            || is_reachable
            || self.grown >= self.settings.sizes.chunk_bytes
            || self.is_awaited(view)
            || self.damaged.is_some()
            || self.backoff.error().is_some()
    }

    /// Whether the running step should be abandoned so that a manifest can be stored sooner. This applies only if the
    /// step has not sent a request to the store yet.
    #[must_use]
    pub fn is_overtaken(&self, view: &PartitionView) -> bool {
        self.is_outdated || (self.is_awaited(view) && self.is_publishable(view))
    }

    /// Protects an object that a step is about to store from being deleted by a sweep.
    pub fn protect(&mut self, track: Track, suffix: u64) {
        match track {
            Track::Main => drop(self.storing.insert(suffix)),
            Track::Replacement(id) => {
                if let Some(replacement) = self
                    .replacement
                    .as_mut()
                    .filter(|replacement| replacement.id == id)
                {
                    replacement.unpublished.insert(suffix);
                }
            }
        }
    }

    /// Takes the effects of the calls so far, which the caller must apply.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// See [`Claim`].
    #[must_use]
    pub fn claim(&self) -> Claim {
        let mut claim = self.claim.clone();
        claim.unpublished.extend(&self.storing);
        let replacing = self
            .replacement
            .iter()
            .flat_map(|replacement| &replacement.unpublished);
        claim.unpublished.extend(replacing);
        claim
    }

    /// The last manifest of a tiered partition that this leader has stored, unless the store may have lost some of its
    /// chunks.
    #[must_use]
    pub const fn published(&self) -> Option<&Published> {
        self.published.as_ref()
    }

    /// A counter that is incremented whenever the store may have lost objects that the earlier manifests refer to.
    /// Eviction uses it to detect that a manifest can no longer be relied on.
    #[must_use]
    pub const fn history(&self) -> u64 {
        self.history
    }

    /// Whether the store has a manifest, as far as this leader knows.
    #[must_use]
    pub const fn has_manifest(&self) -> bool {
        self.newest.is_some()
    }

    /// Whether the store's manifests have been read.
    pub(crate) const fn is_read(&self) -> bool {
        !matches!(self.state, State::Unread)
    }

    /// Whether a step of the main track is under way.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether a step is running without errors, and the backup does not cover `time` yet.
    #[must_use]
    pub fn is_working_towards(&self, time: Timestamp) -> bool {
        self.is_running() && self.covered < Some(time) && self.backoff.error().is_none()
    }

    /// Returns the number of consecutive failures if the store has rejected a chunk and the backoff pause is over.
    #[must_use]
    pub fn awaits_retry(&self, now: Instant) -> Option<u32> {
        let is_ready = self.is_refused && !self.is_running() && !self.backoff.is_paused(now);
        is_ready.then(|| self.backoff.failures())
    }

    /// Why the last step has failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        let replacement = self.replacement.as_ref();
        self.backoff
            .error()
            .or_else(|| replacement?.backoff.error())
    }

    /// The coverage of the backup, for the status report.
    #[must_use]
    pub fn coverage(&self, now: Timestamp) -> Coverage {
        let is_recent =
            |at: Timestamp| now.as_millis().saturating_sub(at.as_millis()) < LOSS_SHOWN_MS;
        Coverage {
            end: self.end,
            whole_at: self.whole_at,
            covered: self.covered,
            is_complete: self.covered.is_some() && self.is_indexed,
            is_shortened: matches!(self.state, State::Stored(_, Some(_)))
                || self.lost_at.is_some_and(is_recent),
        }
    }

    /// Returns the partition's entry for the node's index, or `None` while it is not yet known whether the partition
    /// has records to restore.
    #[must_use]
    pub fn indexed(
        &self,
        partition_key: PartitionKey,
        sampled: Timestamp,
    ) -> Option<IndexedPartition> {
        let covered = self.covered.unwrap_or_default();
        let is_known = (self.newest.is_some() || self.covered.is_some()) && !self.is_outdated;
        is_known.then(|| IndexedPartition {
            partition_key,
            manifest: self.newest,
            covered: (covered < sampled).then_some(covered),
        })
    }

    /// Records that an index with the entry of [`Self::indexed`] has been stored.
    pub const fn on_indexed(&mut self) {
        self.is_indexed = true;
    }

    /// Advances the time up to which the backup has all committed records, and requests a new node index if necessary.
    /// A manifest stored between two backup rounds needs no new index, because a restore finds it by listing the
    /// manifests.
    fn cover(&mut self, time: Timestamp, is_of_round: bool) {
        if is_of_round || self.covered.is_none() || !self.is_indexed {
            self.effects.push(Effect::IndexChanged);
        }
        (self.covered, self.whole_at) = (Some(time), self.whole_at.max(time));
    }

    /// Panics if the state contradicts itself.
    pub fn check_invariants(&self) {
        assert!(self.goals.len() <= 2, "{:?}", self.goals);
        assert!(self.running.is_some() || self.storing.is_empty());
        assert!(self.claim.own <= self.attempted && self.claim.own <= self.newest);
        assert!(self.published.is_none() || self.claim.own.is_some());
        assert!((self.published.iter()).all(|published| published.history == self.history));
        match &self.state {
            State::Unread => assert!(self.replacement.is_none()),
            State::Corrupt(_) | State::Stored(..) => {
                assert!(self.newest.is_some() && self.replacement.is_none());
            }
            State::Cutting(draft, _) => draft.check_invariants(),
            State::Drafting(draft) => {
                draft.check_invariants();
                if let Some(replacement) = &self.replacement {
                    replacement.check_invariants(draft);
                }
            }
        }
    }
}
