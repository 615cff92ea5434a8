//! Replaces a corrupt range with another replica's batches.
//!
//! If the batches fit, they overwrite only the corrupt bytes, so a crash during the repair harms no intact data. They
//! may not fit, for example if the replicas were compacted differently. The segment is then rewritten (see
//! `compact/splice`). Upholds invariant I1: no intact batch is removed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_io::ExitCode;
use chronik_io::fs::{File, OpenMode};
use chronik_io::task::{blocking, detached};
use chronik_types::Offset;

use super::Finding;
use crate::batch::{HEADER_BYTES, headers};
use crate::error::{FileError, LogError};
use crate::log::verifier::Damage;
use crate::log::{LogRead, PartitionLog, State};

impl PartitionLog {
    /// Repairs `damage` up to `intact.next_offset`. The rest of the corrupt range remains a finding. `intact` must come
    /// from another replica with the same history. It must hold all of that replica's batches from the start of the
    /// range up to `intact.next_offset`.
    ///
    /// [`LogError::Busy`] means that the log has changed or needs a checkpoint. The caller must then locate the damage
    /// again later.
    pub async fn repair(self: &Arc<Self>, damage: Damage, intact: LogRead) -> Result<(), LogError> {
        let log = Arc::clone(self);
        // The repair runs detached, because a swap that has begun must finish even if the caller is cancelled.
        detached(async move {
            let is_complete = intact.next_offset == damage.offsets.end;
            let undo = log.begin_transaction_repair(&damage, &intact);
            let replaced = Arc::clone(&log).replace_range(damage, intact).await;
            if replaced.is_err() {
                log.undo_transaction_repair(undo);
            } else if is_complete && log.needs_transaction_rebuild() {
                blocking(move || log.rebuild_transactions()).await?;
            }
            replaced
        })
        .await
    }

    async fn replace_range(
        self: Arc<Self>,
        damage: Damage,
        intact: LogRead,
    ) -> Result<(), LogError> {
        let log = Arc::clone(&self);
        let range = damage.clone();
        let batches = intact.clone();
        blocking(move || log.check_repair(&range, &batches)).await?;
        // Mark the log dirty from the repaired range on, so that compaction reads the later records again. The repair
        // may restore values that compaction had already removed from this log. If the later records stayed clean,
        // compaction would remove their tombstones but keep the restored values.
        self.mark_dirty_from(damage.offsets.start).await?;
        self.lock().cleaning.removal.on_compacted_batches();
        let log = Arc::clone(&self);
        let range = damage.clone();
        let batches = intact.clone();
        match blocking(move || log.overwrite(&range, &batches)).await? {
            Some(file) => {
                if let Err(e) = file.sync().await {
                    let error = FileError::new("sync", &damage.path, e).to_string();
                    self.shared.env.exit.fatal(ExitCode::Storage, &error).await;
                }
            }
            None => self.splice(&damage, &intact).await?,
        }
        self.accept_gap(&damage, &intact).await?;
        let mut state = self.lock();
        state.cleaning.removal.on_compacted_batches();
        for (_, header) in headers(&intact.batches) {
            if state.changes.generation == damage.generations.0 && state.epochs.correct(&header) {
                state.epochs_dirty = true;
                self.list_dirty(&mut state);
            }
        }
        let start = damage.offsets.start;
        let reached = intact.next_offset;
        let is_complete = reached == damage.offsets.end;
        let last = headers(&intact.batches).last();
        let from = last.map_or(start, |(_, header)| header.next_offset());
        if let Some(known) = state.findings.get(&start).copied()
            && !is_complete
        {
            let rest = Finding {
                from,
                truncation: known.truncation.filter(|to| *to > reached),
                gap_end: reached,
                ..known
            };
            state.findings.insert(from, rest);
        }
        if is_complete || from != start {
            self.forget_finding(&mut state, start);
        }
        if state.cleaning.uncleanable.take().is_some() || state.config.cleanup_compact {
            self.shared.cleaner.add_candidate(self.id(), &self);
        }
        let repaired = &self.shared.integrity.ranges_repaired;
        repaired.fetch_add(u64::from(is_complete), Ordering::Relaxed);
        Ok(())
    }

    fn check_repair(&self, damage: &Damage, intact: &LogRead) -> Result<(), LogError> {
        let state = self.lock();
        state.check_unchanged(damage)?;
        state.check_replacement(
            damage,
            intact,
            // Offset gaps are allowed if the batches fill the corrupt bytes exactly, because an imported log can have
            // gaps without compaction. Gaps are also allowed if the bytes are missing altogether, because there is then
            // no size to compare.
            is_exact(damage, intact) || state.may_have_gaps() || damage.bytes.is_empty(),
        )
    }

    /// Writes the batches over the corrupt bytes, and returns the file to sync. `None` if they do not
    /// fit, or if the device refuses the write.
    fn overwrite(
        self: &Arc<Self>,
        damage: &Damage,
        intact: &LogRead,
    ) -> Result<Option<Arc<dyn File>>, LogError> {
        let mut state = self.lock();
        state.check_writable(damage)?;
        if state.changes.swapping || self.shared.is_closing.load(Ordering::Relaxed) {
            return Err(LogError::Busy);
        }
        let len = intact.batches.len() as u64;
        let space = damage.bytes.end - damage.bytes.start;
        let is_complete = intact.next_offset == damage.offsets.end;
        let leaves_rest = !is_complete && len + HEADER_BYTES as u64 <= space;
        if !is_exact(damage, intact) && !leaves_rest {
            return self.refill(&mut state, damage, intact);
        }
        let path = &state.segments[state.segment_of(damage.segment).unwrap_or(0)].path;
        let file = self.shared.env.disk.open(path, OpenMode::ReadWrite);
        let file = file.map_err(|e| FileError::new("open", path, e))?;
        if len == 0 {
            return Ok(Some(file));
        }
        match file.write_at(std::slice::from_ref(&intact.batches), damage.bytes.start) {
            Ok(()) => {}
            Err(e) if chronik_io::is_device_error(&e) => return Ok(None),
            Err(e) => return Err(FileError::new("write", path, e).into()),
        }
        state.changes.rewrites += 1;
        Ok(Some(file))
    }
}

impl State {
    /// Fails if the damaged range has changed. Also fails if compaction has advanced past the start of the range after
    /// the repair marked the range as dirty.
    pub(in crate::log) fn check_writable(&self, damage: &Damage) -> Result<(), LogError> {
        self.check_unchanged(damage)?;
        if self.is_compacted_beyond(damage.offsets.start) {
            Err(LogError::Busy)
        } else {
            Ok(())
        }
    }

    /// Fails unless the bytes of the range are still where they were found.
    fn check_unchanged(&self, damage: &Damage) -> Result<(), LogError> {
        self.check_change()?;
        if self.generations() == damage.generations {
            Ok(())
        } else {
            Err(LogError::Busy)
        }
    }

    fn check_replacement(
        &self,
        damage: &Damage,
        intact: &LogRead,
        allows_gaps: bool,
    ) -> Result<(), LogError> {
        let mut next = damage.after;
        let mut len = 0;
        let mut is_valid = true;
        let epoch_min = self.epochs.epoch_at(Offset::new(next.get() - 1));
        let epoch_max = self.epochs.epoch_at(damage.offsets.end);
        for (at, header) in headers(&intact.batches) {
            is_valid &= header.base_offset >= next
                && (allows_gaps || header.base_offset <= next.max(damage.offsets.start))
                && header.checksum_matches(&intact.batches[at..at + header.size])
                && Some(header.leader_epoch) >= epoch_min
                && epoch_max.is_none_or(|max| header.leader_epoch <= max);
            next = header.next_offset();
            len = at + header.size;
        }
        let upto = intact.next_offset;
        let is_last_piece = upto == damage.offsets.end || upto == self.repair_end(damage);
        is_valid &= len == intact.batches.len()
            && damage.offsets.start < upto
            && upto <= damage.offsets.end
            && (next == upto || (allows_gaps && next < upto && is_last_piece));
        let what = "the other replica's batches do not match the corrupt range";
        if is_valid {
            Ok(())
        } else {
            Err(LogError::Corrupt(what.to_owned()))
        }
    }
}

/// Whether the batches complete the repair and have exactly the size of the corrupt bytes.
fn is_exact(damage: &Damage, intact: &LogRead) -> bool {
    intact.next_offset == damage.offsets.end
        && intact.batches.len() as u64 == damage.bytes.end - damage.bytes.start
}
