//! What the upload does differently for a tiered partition, whose manifest may have the only copy of records.
//!
//! Keeps I20: the manifest reaches the log's start, and only retention and DeleteRecords move its own start. It
//! permits eviction only once its chunks have no record that compaction has removed from the log. A store that has
//! lost evicted records stops the upload, so that they can be put back.
//!
//! Limit: a replica may have deleted records just before the topic got its store, without the others. If it becomes
//! the leader before the manifest reaches its start, it takes these records for lost ones and asks for a trim.

use chronik_types::Offset;

use super::{State, Step, Upload};
use crate::draft::{Draft, LogView, Retention};
use crate::manifest::Manifest;
use crate::object::Version;
use crate::view::{PartitionView, TieringState};

/// For a partition without a manifest. One with a store has had a manifest, unless it began at offset 0 since.
pub(super) fn first_draft(view: &PartitionView) -> Draft {
    if view.tiering != TieringState::Active {
        return Draft::new(&view.log);
    }
    let mut draft = Draft::new(&LogView::default());
    draft.set_tiered(true, &LogView::default());
    draft
}

/// Refuses an earlier manifest in place of a corrupt one, unless it is known to have all evicted records.
pub(super) fn check_fallback(
    view: &PartitionView,
    earlier: &Manifest,
    corrupt: Version,
) -> Result<(), String> {
    let log_start = view.log.start;
    let has_all = earlier.may_have_evicted && earlier.end() >= log_start;
    if view.tiering != TieringState::Active || has_all || view.trim_wanted >= log_start {
        return Ok(());
    }
    Err(format!(
        "its manifest {corrupt} is corrupt, and no earlier one has all evicted records. {}",
        remedy(log_start)
    ))
}

fn remedy(log_start: Offset) -> String {
    format!(
        "Put its objects back, or delete the records before offset {log_start} with `chronik topic trim`"
    )
}

impl Upload {
    /// Whether a deletion, the eviction or the topic's mark waits for a manifest. That is then stored at once, with
    /// the chunks that are there.
    pub(super) fn is_awaited(&self, view: &PartitionView) -> bool {
        let draft = match &self.state {
            State::Drafting(draft) => draft,
            State::Stored(..) => return view.log.awaits_trim,
            State::Unread | State::Corrupt(_) | State::Cutting(..) => return true,
        };
        let is_flagged = draft.manifest().may_have_evicted;
        let published = self.published.as_ref().map(|published| &published.manifest);
        match view.tiering {
            TieringState::Off => is_flagged || self.is_stored_flagged,
            TieringState::Enabled => is_flagged || self.is_stored_flagged || self.newest.is_none(),
            TieringState::Active => {
                let lacks = |start| published.is_none_or(|manifest| manifest.log_start < start);
                view.pending_trim.is_some_and(lacks)
                    || is_flagged != self.is_stored_flagged
                    || (!is_flagged && self.can_progress_to_tiering(view))
                    || (self.must_publish && published.is_none())
            }
        }
    }

    /// Whether a decision now would permit eviction, or begin or end the replacement that must come first.
    fn can_progress_to_tiering(&self, view: &PartitionView) -> bool {
        match &self.replacement {
            Some(replacement) => replacement.is_complete(),
            None => view.log.is_settled(),
        }
    }

    /// Applies the topic's mark, DeleteRecords and retention to the draft. Retention may need a page first.
    pub(super) fn follow_tiering(&mut self, view: &PartitionView) -> Result<Option<Step>, String> {
        let draft = self.state.draft_mut();
        let log = &view.log;
        if view.tiering != TieringState::Off && self.newest.is_none() {
            draft.touch();
        }
        if view.tiering != TieringState::Active {
            return Ok(None);
        }
        if draft.is_exact(log) {
            draft.set_tiered(true, log);
            self.replacement = None;
        }
        draft.trim(view.trim_wanted);
        if view.pending_trim.is_some() && self.published.is_none() {
            draft.touch();
        }
        if draft.position() < log.start {
            let lost = draft.position();
            let last = log.start.plus(-1);
            self.start_over(view);
            return Err(format!(
                "the store lacks the evicted offsets {lost} to {last}. {}",
                remedy(log.start)
            ));
        }
        let expires = view.retention_ms.is_some() || view.retention_bytes.is_some();
        let first = draft.manifest().pages.first().filter(|_| expires);
        self.first_page.take_if(|(entry, _)| Some(&*entry) != first);
        if let (Some(entry), None) = (first, &self.first_page) {
            return Ok(Some(Step::ReadPage(*entry)));
        }
        // Chunks from before a compaction are larger than the records that count.
        let bytes = (view.retention_bytes).filter(|_| draft.manifest().may_have_evicted);
        let retention = Retention {
            expired_before: view.expired_before(),
            bytes: bytes.map(|most| most.saturating_sub(self.grown)),
        };
        let page = self.first_page.as_ref().and_then(|(_, page)| page.as_ref());
        let start = draft.retained_start(page, retention);
        draft.trim(view.table_hold.map_or(start, |hold| start.min(hold)));
        Ok(None)
    }
}
