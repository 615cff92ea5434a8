//! The parts of the upload that are specific to tiered partitions. For such a partition, the store may hold the only
//! copy of some records.
//!
//! Upholds invariant I20: the manifest covers the records up to the local log start offset, and only retention and
//! DeleteRecords advance the start of the manifest. The manifest permits eviction only once its chunks contain no
//! records that compaction has removed from the log. If the store has lost evicted records, the upload stops, so that
//! an operator can restore the missing objects.
//!
//! Limit: one replica may have deleted records just before the topic was assigned its store, while the other replicas
//! kept them. If that replica becomes the leader before the manifest reaches the replica's log start offset, it
//! mistakes the deleted records for evicted ones. It then reports them as lost and recommends a trim.

use chronik_types::Offset;

use super::{State, Step, Upload};
use crate::draft::{Draft, LogView, Retention};
use crate::manifest::Manifest;
use crate::object::Version;
use crate::view::{PartitionView, TieringState};

/// Returns the first draft of a partition for which no manifest was found. If the partition is actively tiered, the
/// draft starts at offset 0, so that any evicted records are detected as missing. Such a partition legitimately lacks a
/// manifest only if it started at offset 0 after its topic was assigned the store.
pub(super) fn first_draft(view: &PartitionView) -> Draft {
    if view.tiering != TieringState::Active {
        return Draft::new(&view.log);
    }
    let mut draft = Draft::new(&LogView::default());
    draft.set_tiered(true, &LogView::default());
    draft
}

/// Rejects falling back from a corrupt manifest to an earlier one, unless the earlier manifest is known to have all
/// evicted records.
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
        "Put its objects back, or delete the records before offset {log_start} with `chronik topic trim --permanently`"
    )
}

impl Upload {
    /// Whether a record deletion, an eviction or a change of the topic's tiering state cannot proceed until a new
    /// manifest is stored. If so, the manifest is stored immediately, with the chunks uploaded so far.
    pub(super) fn is_awaited(&self, view: &PartitionView) -> bool {
        let draft = match &self.state {
            State::Drafting(draft) => draft,
            State::Stored(..) => return view.log.awaits_trim,
            State::Unread | State::Corrupt(_) | State::Cutting(..) => return true,
        };
        let is_flagged = draft.manifest().may_have_evicted;
        let published = self.published.as_ref().map(|published| &published.manifest);
        match view.tiering {
            TieringState::Off => is_flagged || self.stored_permits_eviction,
            TieringState::Enabled => {
                is_flagged || self.stored_permits_eviction || self.newest.is_none()
            }
            TieringState::Active => {
                let lacks = |start| published.is_none_or(|manifest| manifest.log_start < start);
                view.pending_trim.is_some_and(lacks)
                    || is_flagged != self.stored_permits_eviction
                    || (!is_flagged && self.can_progress_to_tiering(view))
                    || (self.must_publish && published.is_none())
            }
        }
    }

    /// Whether the upload can move toward eviction now, either by permitting it, or by starting or finishing the chunk
    /// replacement that must precede it.
    fn can_progress_to_tiering(&self, view: &PartitionView) -> bool {
        match &self.replacement {
            Some(replacement) => replacement.is_complete(),
            None => view.log.is_settled(),
        }
    }

    /// Applies the topic's tiering state, DeleteRecords and retention to the draft. Returns a step if retention needs
    /// to read a page first.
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
        // `retention.bytes` applies only once eviction is permitted, because until then the chunks may include records
        // that compaction has removed.
        let bytes = view
            .retention_bytes
            .filter(|_| draft.manifest().may_have_evicted);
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
