//! State transitions of a partition's upload when a request to the object store succeeds or fails.

use std::sync::Arc;

use super::{
    Effect, Failure, Outcome, Publication, Published, State, Step, StoredChunks, Track, Upload,
};
use crate::object::Version;
use crate::view::{PartitionView, TieringState};

/// Each success lets the next chunk grow by this factor.
const GROWTH: u64 = 16;

impl Upload {
    /// Handles the outcome of a track's step.
    pub fn on_step_ended(
        &mut self,
        view: &PartitionView,
        track: Track,
        outcome: Result<Outcome, Failure>,
    ) {
        match track {
            Track::Replacement(id) => self.on_replacement_step_ended(view, id, outcome),
            Track::Main => {
                let step = self.running.take().expect("a step was under way");
                self.storing.clear();
                self.is_refused = matches!(outcome, Err(Failure::Refused(_)));
                let applied = match outcome {
                    Ok(outcome) => self.on_success(view, step, outcome),
                    Err(failure) => self.on_failure(&step, failure),
                };
                if let Err(error) = applied {
                    self.backoff.on_failure(view.now, error);
                }
            }
        }
        self.check_invariants();
    }

    /// Handles a step that ended while this node was not responsible for the partition's backup.
    pub fn on_step_dropped(&mut self, track: Track) {
        if track == Track::Main {
            self.running = None;
            self.storing.clear();
        }
        self.forget_store();
    }

    fn on_success(
        &mut self,
        view: &PartitionView,
        step: Step,
        outcome: Outcome,
    ) -> Result<(), String> {
        match (step, outcome) {
            // Return without clearing the previous error, because the manifest may still have the defect that caused
            // it.
            (Step::ReadManifest, Outcome::Manifest(stored)) => {
                return self.on_manifest_read(view, stored);
            }
            (Step::ReadPage(entry), Outcome::Page(page)) => match self.state {
                State::Cutting(..) => assert_eq!(self.cut(Some(page)), None),
                _ => self.first_page = Some((entry, Some(page))),
            },
            (Step::StoreChunks(_), Outcome::Chunks(stored)) => self.on_chunks_stored(view, stored),
            (Step::StorePage(_), Outcome::Stored(page)) => {
                self.claim.unpublished.insert(page.suffix);
                self.state.draft_mut().on_page_stored(page);
            }
            (Step::Merge(..), Outcome::Stored(merged)) => {
                self.claim.unpublished.insert(merged.suffix);
                self.state.draft_mut().on_merged(merged);
            }
            (Step::Publish(publication), Outcome::Published(version)) => {
                self.on_published(view, publication, version);
            }
            (step, outcome) => unreachable!("{outcome:?} is no outcome of {step:?}"),
        }
        self.backoff.on_progress();
        Ok(())
    }

    /// Handles a failed step. Returns the error to report, if any.
    fn on_failure(&mut self, step: &Step, failure: Failure) -> Result<(), String> {
        match (step, failure) {
            (_, Failure::Overtaken) => {}
            (_, Failure::ManifestGone) => self.forget_store(),
            (_, Failure::Damaged(chunk)) => {
                self.request_repair(chunk);
                self.request_records();
            }
            // A failed merge is retried in the next round.
            (Step::Merge(..), Failure::Refused(_) | Failure::Other(_)) => self.is_refused = false,
            // The page could not be read, so its chunks are unknown. Retention can then expire the page only as a
            // whole.
            (Step::ReadPage(entry), Failure::Other(_)) if self.state.draft().is_some() => {
                self.first_page = Some((*entry, None));
            }
            (_, Failure::Refused(error)) => {
                self.chunk_bytes = self.settings.sizes.probe_bytes();
                return Err(error);
            }
            (_, Failure::Other(error)) => return Err(error),
        }
        Ok(())
    }

    fn on_chunks_stored(&mut self, view: &PartitionView, stored: StoredChunks) {
        self.note_growth(view);
        let draft = self.state.draft_mut();
        // Discard the new chunks if the draft is stale: compaction may have removed a tombstone before the upload read
        // it.
        if draft.is_stale(&view.log) {
            return;
        }
        draft.advance(&stored.chunks, stored.position);
        let chunks = stored.chunks.iter();
        self.claim
            .unpublished
            .extend(chunks.clone().map(|chunk| chunk.suffix));
        self.grown = if stored.is_at_end {
            0
        } else {
            self.grown
                .saturating_sub(chunks.map(|chunk| chunk.bytes).sum())
        };
        self.progress.is_at_end = stored.is_at_end;
        self.progress.has_read = true;
        self.note_reached(stored.sample);
        let full = self.settings.sizes.chunk_bytes;
        if self.chunk_bytes == full {
            self.backoff.on_success();
        }
        self.chunk_bytes = self.chunk_bytes.saturating_mul(GROWTH).min(full);
        let hold = self.removal_hold().min(self.end);
        self.effects.push(Effect::HoldRemoval(hold));
    }

    fn on_published(&mut self, view: &PartitionView, publication: Publication, version: Version) {
        let manifest = publication.manifest;
        self.newest = Some(version);
        self.stored_permits_eviction = manifest.may_have_evicted;
        if matches!(self.state, State::Corrupt(_)) {
            self.state = State::Stored(manifest, None);
            return;
        }
        self.state.draft_mut().on_published();
        self.attempted = self.attempted.max(Some(version));
        self.claim.own = Some(version);
        self.claim.unpublished.clear();
        self.must_publish = self.damaged.is_some();
        let may_evict = view.tiering == TieringState::Active && !self.is_outdated;
        self.published = may_evict.then(|| Published {
            manifest: Arc::clone(&manifest),
            at: view.now,
            history: self.history,
        });
        self.effects.push(Effect::Newest(manifest));
        self.on_current(publication.covers, publication.is_done);
    }
}
