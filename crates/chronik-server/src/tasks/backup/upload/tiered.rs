//! What the upload does differently for a tiered partition, whose manifest may have the only copy of records.
//!
//! Keeps I20: the manifest reaches the log's start, and only retention and DeleteRecords move its own start. A
//! store that has lost evicted records stops the upload, so that they can be put back.

use chronik_remote::{Draft, LogView, Manifest, Page, Place, Retention, Version};
use chronik_types::Offset;

use super::super::Context;
use super::super::chunks::{Stop, view};
use super::super::claims::Claim;
use super::{State, Upload};
use crate::replica::partition::Partition;

/// For a partition without a manifest. One with a store has had a manifest, unless it began at offset 0 since.
pub(super) fn first_draft(partition: &Partition) -> Draft {
    if partition.store().is_none() {
        return Draft::new(&view(partition));
    }
    let mut draft = Draft::new(&LogView::default());
    draft.set_tiered(true, &LogView::default());
    draft
}

/// Refuses an earlier manifest in place of a corrupt one, unless it is known to have all evicted records.
pub(super) fn check_fallback(
    partition: &Partition,
    earlier: &Manifest,
    corrupt: Version,
) -> Result<(), Stop> {
    let log_start = partition.log_offsets().log_start;
    let has_all = earlier.may_have_evicted && earlier.end() >= log_start;
    if partition.store().is_none() || has_all || partition.trim_wanted() >= log_start {
        return Ok(());
    }
    Err(Stop::Failed(format!(
        "its manifest {corrupt} is corrupt, and no earlier one has all evicted records. {}",
        remedy(log_start)
    )))
}

fn remedy(log_start: Offset) -> String {
    format!(
        "Put its objects back, or delete the records before offset {log_start} with `chronik topic trim`"
    )
}

/// See [`Draft::cut_at`].
pub(super) async fn cut(
    context: &Context,
    place: Place,
    draft: &mut Draft,
    offset: Offset,
) -> Result<(), Stop> {
    let page = match draft.manifest().page_around(offset) {
        Some(entry) => Some(context.archive.page(place, entry).await?),
        None => None,
    };
    draft.cut_at(offset, page);
    Ok(())
}

/// Drops the chunks from a damaged one on, as far as the log has their records; false if it has none of that
/// chunk. The others raise an alert.
pub(super) async fn discard_from(
    context: &Context,
    partition: &Partition,
    draft: &mut Draft,
    offset: Offset,
) -> Result<bool, Stop> {
    let (manifest, local) = (draft.manifest(), partition.log_offsets().log_start);
    let offset = offset.max(manifest.log_start);
    if offset < local {
        partition.note_lost(offset);
        let reader = context.node.replicas.replication().tier.reader();
        let reader = reader.expect("the task has opened it");
        let chunk = reader.find_chunk((partition.key(), manifest), offset, |_| true);
        if !matches!(chunk.await, Ok(Some(chunk)) if chunk.end > local) {
            return Ok(false);
        }
    }
    let offset = offset.max(local);
    (context.claims).with(partition.key(), |claim| claim.published = None);
    cut(context, partition.key(), draft, offset).await?;
    Ok(true)
}

/// The first page, if retention can end inside it. Without it, the page expires as a whole.
async fn first_page(
    context: &Context,
    partition: &Partition,
    manifest: &Manifest,
) -> Option<std::sync::Arc<Page>> {
    let entry = manifest.pages.first()?;
    let reader = context.node.replicas.replication().tier.reader()?;
    match partition.retention() {
        (None, None) => None,
        _ => reader.page(partition.key(), entry).await.ok(),
    }
}

impl Upload {
    /// Whether the eviction or the topic's mark waits for a manifest, which is then stored before the next round.
    pub(super) fn is_awaited(&self, context: &Context) -> bool {
        let State::Drafting(draft) = &self.state else {
            return self.newest_is_read() && view(&self.partition).awaits_trim;
        };
        let (tiering, is_flagged) = (self.partition.tiering(), draft.manifest().may_have_evicted);
        let Some(tiering) = tiering else {
            return is_flagged;
        };
        let is_awaited = || context.claims.with(self.place(), |it| it.is_awaited) == Some(true);
        (is_flagged && is_awaited())
            || self.newest.is_none()
            || is_flagged != tiering.store.is_some()
    }

    pub(super) fn is_throttled(&self, context: &Context) -> bool {
        let node = &context.node;
        !(node.replicas.replication().tier.uploads).is_open(node.env.clock.now())
            && self.partition.tiering().is_some()
    }

    /// Applies the topic's mark, DeleteRecords and retention to the draft.
    pub(super) async fn follow_tiering(&mut self, context: &Context) -> Result<(), Stop> {
        let (State::Drafting(draft), partition) = (&mut self.state, &self.partition) else {
            return Ok(());
        };
        // In this order: once the topic has its store, the log's start stays.
        let (tiering, log) = (partition.tiering(), view(partition));
        let has_store = tiering.is_some_and(|it| it.store.is_some());
        draft.set_tiered(has_store, &log);
        let lacks_own = |claim: &mut Claim| claim.is_awaited && claim.published.is_none();
        if (tiering.is_some() && self.newest.is_none())
            || (has_store && context.claims.with(partition.key(), lacks_own) == Some(true))
        {
            draft.touch();
        }
        if !has_store {
            return Ok(());
        }
        draft.trim(partition.trim_wanted());
        if draft.position() < log.start {
            let (lost, last) = (draft.position(), log.start.plus(-1));
            (self.state, self.newest) = (State::Unread, None);
            return Err(Stop::Failed(format!(
                "the store lacks the evicted offsets {lost} to {last}. {}",
                remedy(log.start)
            )));
        }
        let now = context.node.env.clock.trusted_wall().unwrap_or_default();
        let retention = Retention {
            expired_before: partition.expired_before(now),
            bytes: (partition.retention().1).map(|most| most.saturating_sub(self.grown)),
        };
        let page = first_page(context, partition, draft.manifest()).await;
        draft.trim(draft.retained_start(page.as_deref(), retention));
        Ok(())
    }
}
