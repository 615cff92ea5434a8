//! The decisions of an upload in the drafting state: what to drop from the draft, and when to store chunks and the
//! manifest.

use std::sync::Arc;

use chronik_types::{Offset, Timestamp};

use super::{ChunkPlan, Effect, Goal, Progress, Publication, State, Step, Upload};
use crate::draft::Draft;
use crate::manifest::Entry;
use crate::view::{PartitionView, Sample, TieringState};

impl State {
    pub(super) fn draft(&self) -> Option<&Draft> {
        match self {
            Self::Drafting(draft) => Some(draft),
            Self::Unread | Self::Corrupt(_) | Self::Stored(..) | Self::Cutting(..) => None,
        }
    }

    pub(super) fn draft_mut(&mut self) -> &mut Draft {
        match self {
            Self::Drafting(draft) => draft,
            _ => unreachable!("the upload has a draft"),
        }
    }
}

impl Upload {
    pub(super) fn draft_next(&mut self, view: &PartitionView) -> Result<Option<Step>, String> {
        self.note_growth(view);
        if let Some(damaged) = self.damaged.take() {
            self.repair(view, damaged);
            if let Some(step) = self.cut(None) {
                return Ok(Some(step));
            }
        }
        self.follow_log(view);
        if let Some(step) = self.follow_tiering(view)? {
            return Ok(Some(step));
        }
        let draft = self.state.draft_mut();
        // Do not move chunks to a page during a replacement. The replacement is spliced in before a later chunk, and
        // that chunk must still be listed directly in the manifest.
        let page = draft.full_page(self.settings.sizes);
        if let Some(page) = page.filter(|_| self.replacement.is_none()) {
            return Ok(Some(Step::StorePage(page)));
        }
        let position = draft.position();
        if position >= view.last_stable_offset {
            self.progress.is_at_end = true;
            self.grown = 0;
        }
        self.note_reached(view.sample());
        if let Some(publication) = self.publish_if_due(view) {
            return Ok(Some(Step::Publish(publication)));
        }
        if std::mem::take(&mut self.progress.has_published)
            && std::mem::take(&mut self.may_tidy)
            && let Some(merge) = self.merge(view)
        {
            return Ok(Some(merge));
        }
        let is_behind = self.wants_manifest
            || self.is_awaited(view)
            || self.grown >= self.settings.sizes.chunk_bytes;
        if is_behind && position < view.last_stable_offset {
            return Ok(Some(Step::StoreChunks(ChunkPlan {
                base: self.state.draft_mut().manifest().end(),
                from: position,
                upto: None,
                chunk_bytes: self.chunk_bytes,
                bytes_min: self.grown,
                is_backlog: position < self.backlog_end,
            })));
        }
        Ok(None)
    }

    /// Returns the step that merges small chunks, if any. It is called once per round, after the round's manifest.
    fn merge(&mut self, view: &PartitionView) -> Option<Step> {
        // Do not merge if sweeping is off: the small chunks would never be deleted, so merging would only duplicate
        // them.
        if !view.is_swept || self.replacement.is_some() {
            return None;
        }
        let draft = self.state.draft_mut();
        let run = draft.small_run(self.settings.sizes, view.retention_ms)?;
        Some(Step::Merge(run, draft.manifest().log_start))
    }

    /// Drops the records that the log has deleted, and restarts the upload if the chunks differ too much from the log.
    fn follow_log(&mut self, view: &PartitionView) {
        let draft = self.state.draft_mut();
        let log = &view.log;
        if view.tiering != TieringState::Active {
            draft.set_tiered(false, log);
        }
        if draft.follow(log) {
            self.progress = Progress::default();
            self.replacement = None;
        }
        self.replace_if_due(view);
        let draft = self.state.draft_mut();
        if view.is_swept {
            draft.expire_generations(log, view.expired_before());
        }
        if self.must_publish {
            draft.touch();
        }
        let hold = self.removal_hold();
        self.effects.push(Effect::LowerRemovalHold(hold));
    }

    /// Uploads the records of a damaged object again. The repair is treated like a first backup: until it ends, the
    /// backup status and a restore report the backup as incomplete. After a leader change, the new leader continues it.
    fn repair(&mut self, view: &PartitionView, damaged: Entry) {
        let draft = self.state.draft_mut();
        let log = &view.log;
        let mut offset = damaged.base;
        if draft.manifest().may_have_evicted {
            offset = offset.max(draft.manifest().log_start);
            if offset < log.start {
                self.effects.push(Effect::Lost(offset));
                if damaged.is_page() || damaged.end <= log.start {
                    return;
                }
            }
            // `self.end` is not lowered: another replica may have evicted more records, so the manifest must never get
            // shorter.
            self.state = State::Cutting(Box::new(draft.clone()), offset.max(log.start));
        } else {
            draft.discard_from(offset, log);
            self.end = draft.position();
        }
        self.withdraw_published();
        self.effects.push(Effect::Repairing(offset));
        self.progress = Progress::default();
        self.replacement = None;
        self.covered = None;
        self.wants_manifest = true;
        self.backlog_end = view.high_watermark;
    }

    /// Records the latest sample whose records are all in the draft.
    pub(super) fn note_reached(&mut self, present: Option<Sample>) {
        let position = self.state.draft_mut().position();
        let goals = self.goals.iter().map(|goal| Sample {
            offset: goal.offset,
            ..goal.sample
        });
        let samples = goals.chain(present);
        let reached = samples.filter(|sample| sample.offset <= position);
        self.progress.reached = reached
            .map(|sample| self.settings.on_slowest_clock(sample.time))
            .max()
            .max(self.progress.reached);
        self.wants_manifest |= position < self.manifest_end_min();
    }

    fn manifest_end_min(&self) -> Offset {
        self.end.max(self.first_manifest_end.unwrap_or(self.end))
    }

    /// Whether the draft reaches at least as far as the stored manifest and, for a compacted log, has every key.
    pub(super) fn is_publishable(&self, view: &PartitionView) -> bool {
        let Some(position) = self.state.draft().map(Draft::position) else {
            return false;
        };
        // A compacted log must be read to its end before a manifest is stored. Otherwise the manifest could miss a key
        // entirely: compaction may have removed the old value, while the new value is not uploaded yet. The new value
        // can be anywhere below the last stable offset, even beyond this replica's cleaner offset, because a compaction
        // may be running, or may have run on the leader from which this replica fetched its log.
        let may_lack_values = view.log.is_compacted || view.log.cleaned > view.log.start;
        position >= self.manifest_end_min().max(view.log.cleaned)
            && (self.progress.is_at_end || !may_lack_values)
    }

    /// Returns the manifest to publish if one is due, unless the stored manifest has the same records.
    fn publish_if_due(&mut self, view: &PartitionView) -> Option<Publication> {
        let position = self.state.draft_mut().position();
        let is_reached = |goal: &Goal| goal.offset <= position;
        let has_goal = self.goals.first().is_some_and(is_reached);
        let is_reachable = |goal: &Goal| goal.offset <= view.last_stable_offset;
        self.wants_manifest |= has_goal || self.goals.first().is_some_and(is_reachable);
        let has_read = self.progress.has_read;
        // The upload is not done if a high watermark that was sampled after the last read can be reached by another
        // read.
        let has_reachable_goals = self
            .goals
            .iter()
            .all(|goal| is_reached(goal) || !is_reachable(goal));
        let is_done = position >= view.last_stable_offset
            || (has_read && self.progress.is_at_end && has_reachable_goals);
        let is_due = is_done || has_goal || (has_read && self.may_publish_part);
        if !((self.wants_manifest && is_due) || self.is_awaited(view)) || !self.is_publishable(view)
        {
            return None;
        }
        let is_done = is_done || (has_goal && self.goals.last().is_some_and(is_reached));
        let covers = self.progress.reached;
        let covered = covers.or(self.covered).unwrap_or_default();
        let Some(manifest) = self.state.draft_mut().prepare_publication(covered) else {
            self.on_current(covers, is_done);
            return None;
        };
        Some(Publication {
            manifest: Arc::new(manifest.clone()),
            version: self.next_version(view),
            previous: self.newest,
            covers,
            is_done,
        })
    }

    /// Records that the newest manifest in the store has all of the draft's records.
    pub(super) fn on_current(&mut self, covers: Option<Timestamp>, is_done: bool) {
        self.end = self.state.draft_mut().position();
        self.first_manifest_end = None;
        let end = self.end;
        let goals = self.goals.len();
        // Keep the high watermark samples that were taken while the manifest was being stored, so that the next
        // decision covers them.
        let covered = covers.or(self.covered);
        let time = |goal: &Goal| self.settings.on_slowest_clock(goal.sample.time);
        self.goals
            .retain(|goal| goal.offset > end || Some(time(goal)) > covered);
        if let Some(time) = covers {
            self.cover(time, self.goals.len() < goals);
        }
        self.wants_manifest &= !is_done;
        self.may_publish_part = false;
        self.progress.has_read = false;
        self.progress.has_published = true;
        let hold = self.removal_hold();
        self.effects.push(Effect::HoldRemoval(hold));
    }
}
