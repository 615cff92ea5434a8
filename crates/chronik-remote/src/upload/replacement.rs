//! Replaces the stored chunks of a log that has been compacted. A replacement uploads the log again from its start.
//! Meanwhile, the regular upload rounds continue to back up new records.
//!
//! ```text
//! draft        ├─ old chunks ──────────────┼─ chunks of the rounds meanwhile ─┤
//! replacement  ├─ from the compacted log ──┤ upto
//! ```
//! Maintains I18: the removal offset is held at the replacement's position, and the joined list of chunks is published
//! only once it reaches the last stable offset. Out of scope: progress that survives a change of leader.

use std::collections::BTreeSet;

use chronik_types::Offset;

use super::{ChunkPlan, Effect, Failure, Outcome, Progress, Step, Track, Upload};
use crate::backoff::Backoff;
use crate::draft::Draft;
use crate::manifest::Entry;
use crate::view::{PartitionView, TieringState};

/// After this many consecutive failures, which take about an hour, a replacement is abandoned and not restarted for one
/// upload interval. A replacement holds back the removal of tombstones, so one that keeps failing would otherwise do so
/// for ever.
const FAILURES_MAX: u32 = 120;
const DAY_MS: i64 = 86_400_000;
/// Each Wednesday (UTC), the chunks are replaced if compaction has removed anything, so that an erased value leaves the
/// store by a deadline. A fixed day needs no stored time, and a change of leader cannot postpone it.
const ERASURE_DAY: i64 = 6;

#[derive(Debug)]
pub(super) struct Replacement {
    pub(super) id: u64,
    draft: Draft,
    /// The last of the chunks that are being replaced.
    last: Entry,
    /// The suffixes of the objects that the replacement has begun to store.
    pub(super) unpublished: BTreeSet<u64>,
    pub(super) backoff: Backoff,
    is_running: bool,
}

impl Replacement {
    pub(super) fn is_complete(&self) -> bool {
        !self.is_running && self.draft.position() >= self.last.end
    }

    pub(super) fn check_invariants(&self, main: &Draft) {
        self.draft.check_invariants();
        assert!(!main.manifest().may_have_evicted, "{main:?}");
        assert!(self.last.end <= main.manifest().end(), "{self:?}");
        let entries = self.draft.manifest().entries();
        assert!(entries.clone().all(|entry| entry.end <= self.last.end));
        assert!((entries.into_iter()).all(|entry| self.unpublished.contains(&entry.suffix)));
    }
}

impl Upload {
    /// Ends a replacement that is complete or obsolete, and starts one if the chunks differ too much from the log.
    pub(super) fn replace_if_due(&mut self, view: &PartitionView) {
        let draft = self.state.draft_mut();
        let log = &view.log;
        let start = draft.manifest().log_start;
        self.replacement.take_if(|replacement| {
            replacement.last.end <= start || replacement.draft.is_stale(log)
        });
        if self
            .replacement
            .take_if(|replacement| replacement.backoff.failures() >= FAILURES_MAX)
            .is_some()
        {
            self.replaces_from = view.now + self.settings.interval;
        }
        if let Some(done) = self
            .replacement
            .take_if(|replacement| replacement.is_complete())
            && draft.splice(done.draft, &done.last)
        {
            self.claim.unpublished.extend(done.unpublished);
            self.progress.is_at_end = false;
        }
        let day = view.wall.as_millis() / DAY_MS;
        let first = draft.manifest().entries().next();
        let is_erasing = day % 7 == ERASURE_DAY
            && self.erased_on != Some(day)
            && first.is_some_and(|first| first.newest().as_millis() / DAY_MS < day)
            && draft.has_removed_records(log);
        let is_needed = match view.tiering {
            TieringState::Active => log.is_settled() && !draft.is_exact(log),
            TieringState::Off | TieringState::Enabled => {
                self.may_tidy && (is_erasing || draft.is_outdated(log))
            }
        };
        let may_begin = self.replacement.is_none() && view.now >= self.replaces_from;
        if !is_needed || !may_begin || draft.manifest().may_have_evicted {
            return;
        }
        self.erased_on = Some(day);
        let last = draft.manifest().entries().next_back().copied();
        // If the log fits into one chunk, restart the draft instead of starting a replacement. Uploading so little
        // again does not delay the upload round.
        let Some(last) = last.filter(|_| log.bytes > self.settings.sizes.chunk_bytes) else {
            draft.restart(log);
            self.progress = Progress::default();
            return;
        };
        self.replacements += 1;
        self.replacement = Some(Box::new(Replacement {
            id: self.replacements,
            draft: Draft::new(log),
            last,
            unpublished: BTreeSet::new(),
            backoff: Backoff::for_interval(self.settings.interval),
            is_running: false,
        }));
    }

    pub(crate) const fn is_replacing(&self) -> bool {
        self.replacement.is_some()
    }

    /// Returns the offset from which compaction must keep tombstones and markers, because the backup still needs them.
    pub(super) fn removal_hold(&self) -> Offset {
        let replacing = self
            .replacement
            .as_ref()
            .map(|replacement| &replacement.draft);
        let drafts = self.state.draft().into_iter().chain(replacing);
        drafts.map(Draft::position).min().unwrap_or_default()
    }

    /// The step of the replacement to run now, if any.
    pub fn next_replacement_step(&mut self, view: &PartitionView) -> Option<(Track, Step)> {
        let replacement = self.replacement.as_mut()?;
        let is_paused = replacement.backoff.is_paused(view.now) || self.backoff.error().is_some();
        if replacement.is_running || is_paused || view.obstacle.is_some() {
            return None;
        }
        let draft = &mut replacement.draft;
        let upto = replacement.last.end;
        draft.trim(view.log.start);
        if draft.position() >= upto || draft.is_stale(&view.log) {
            return None;
        }
        let step = match draft.full_page(self.settings.sizes) {
            Some(page) => Step::StorePage(page),
            None => Step::StoreChunks(ChunkPlan {
                base: draft.manifest().end(),
                from: draft.position(),
                upto: Some(upto),
                chunk_bytes: self.settings.sizes.chunk_bytes,
                bytes_min: 0,
                is_backlog: true,
            }),
        };
        replacement.is_running = true;
        Some((Track::Replacement(replacement.id), step))
    }

    pub(super) fn on_replacement_step_ended(
        &mut self,
        view: &PartitionView,
        id: u64,
        outcome: Result<Outcome, Failure>,
    ) {
        let Some(replacement) = self
            .replacement
            .as_mut()
            .filter(|replacement| replacement.id == id)
        else {
            return;
        };
        replacement.is_running = false;
        let draft = &mut replacement.draft;
        match outcome {
            // The result is discarded, because compaction may have removed a tombstone before the replacement read it.
            Ok(_) if draft.is_stale(&view.log) => return,
            Ok(Outcome::Chunks(stored)) => draft.advance(&stored.chunks, stored.position),
            Ok(Outcome::Stored(page)) => draft.on_page_stored(page),
            Err(Failure::Overtaken) => return,
            Err(Failure::Refused(error) | Failure::Other(error)) => {
                return replacement.backoff.on_failure(view.now, error);
            }
            other => unreachable!("{other:?} is no outcome of a replacement's step"),
        }
        replacement.backoff.on_success();
        let hold = self.removal_hold().min(self.end);
        self.effects.push(Effect::HoldRemoval(hold));
    }
}
