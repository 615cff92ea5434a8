//! The corrupt ranges of a log: finding them, remembering them, and reading around them.
//!
//! Upholds invariant I2: a follower is sent only verified batches, so corruption does not spread. The known corrupt
//! ranges (findings) are kept only in memory; after a restart, a read or the scrub finds them again.
//!
//! - `repair`: replaces a corrupt range with another replica's batches.
//! - `refill`: does the same for a range at the end of a closed segment, such as a missing segment.
//! - `salvage`: drops a range that no replica has.
//! - `lost_markers`: finds the transactions whose markers were in such a range.

mod lost_markers;
mod refill;
mod repair;
mod salvage;

pub use salvage::CorruptRange;

use chronik_io::fs::read_up_to;
use chronik_types::{Instant, LeaderEpoch, Offset};

use super::verifier::{Checked, Damage, Medium, Verifier};
use super::{Gate, LogRead, PartitionLog, State};
use crate::batch::headers;
use crate::error::{FileError, LogError, ReadError};

/// The maximum number of corrupt ranges that a log remembers. Ranges beyond this limit are detected again after the
/// remembered ranges have been repaired.
const FINDINGS_MAX: usize = 1024;

/// A corrupt range that is not repaired yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Finding {
    /// Its first offset.
    pub from: Offset,
    /// Its end, exclusive.
    pub upto: Offset,
    /// When it was found.
    pub since: Instant,
    /// Whether no other replica can supply the range. This is set once every other replica that has all committed
    /// records has reported that it lacks the range.
    pub is_lost: bool,
    /// The target offset of a truncation that is waiting for the repair. The offset lies inside the range.
    truncation: Option<Offset>,
    /// The end of a gap that starts at `from`. The replica that supplied the repair has no records in this gap, because
    /// compaction removed them.
    gap_end: Offset,
}

impl PartitionLog {
    /// The known corrupt ranges, in the order of their offsets.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.lock().findings.values().copied().collect()
    }

    /// The known corrupt range that holds `offset`.
    #[must_use]
    pub fn finding_at(&self, offset: Offset) -> Option<Finding> {
        let state = self.lock();
        let (_, finding) = state.findings.range(..=offset).next_back()?;
        (offset < finding.upto).then_some(*finding)
    }

    /// Sets [`Finding::is_lost`] of the range that begins at `from`.
    pub fn set_lost(&self, from: Offset, is_lost: bool) {
        if let Some(finding) = self.lock().findings.get_mut(&from) {
            finding.is_lost = is_lost;
        }
    }

    /// Returns the offset up to which `damage` must be repaired. This is the end of the damage, or the target offset of
    /// a pending truncation. Beyond the truncation target, this log has diverged from the leader's log, so those
    /// records may not exist on any other replica.
    #[must_use]
    pub fn repair_end(&self, damage: &Damage) -> Offset {
        self.lock().repair_end(damage)
    }

    /// Fails if the batches just below the truncation target `to` are corrupt, so that they are repaired first. A
    /// corrupt header hides the batches after it, and the truncation would silently remove the hidden batches.
    /// Truncating at the start of the damage is not safe either, because that would remove committed records from a
    /// replica that may become leader.
    pub(super) fn check_intact_before(&self, to: Offset) -> Result<(), LogError> {
        // A read error is ignored here, because the truncation itself fails if the log cannot be read at `to`.
        let near = self.damage_up_to(to, Medium::PageCache).unwrap_or_default();
        let mut state = self.lock();
        let mut corrupt = None;
        for Damage { offsets, .. } in near {
            let finding = state.findings.get_mut(&offsets.start);
            let from = finding.as_ref().map_or(offsets.start, |f| f.gap_end);
            if from >= offsets.end.min(to) {
                continue;
            }
            corrupt.get_or_insert(from);
            if let Some(finding) = finding.filter(|_| to < offsets.end)
                && finding.truncation.replace(to) != Some(to)
            {
                self.shared.integrity.request_repair();
            }
        }
        corrupt.map_or(Ok(()), |offset| {
            let what = format!("offset {offset} is corrupt and must be repaired first");
            Err(LogError::Corrupt(what))
        })
    }

    /// Verifies the batches around `offset`, both in the page cache and on the device. Returns the corrupt range that
    /// contains `offset`, if there is one. Updates the findings. May wait for the disk.
    pub fn locate_damage(&self, offset: Offset) -> Result<Option<Damage>, ReadError> {
        let mut found = None;
        for medium in [Medium::PageCache, Medium::Device] {
            let from = offset.max(self.offsets().log_start);
            let near = match self.damage_up_to(from, medium) {
                Err(ReadError::OutOfRange { .. }) => break,
                near => near?,
            };
            found = near.into_iter().find(|near| near.offsets.contains(&from));
            if found.is_some() {
                break;
            }
        }
        if found.as_ref().map(|damage| damage.offsets.start) != Some(offset) {
            self.forget_finding(&mut self.lock(), offset);
        }
        Ok(found)
    }

    /// The corrupt ranges between the last intact index entry and `offset`, inclusive.
    fn damage_up_to(&self, offset: Offset, medium: Medium) -> Result<Vec<Damage>, ReadError> {
        let found = self.verify_from(offset, medium, |verifier, found| {
            while verifier.next <= offset {
                match verifier.step()? {
                    Some(Checked::Damaged(damage)) => found.push(damage),
                    Some(Checked::Intact { .. }) => {}
                    None => break,
                }
            }
            Ok(found.clone())
        });
        Ok(found?.unwrap_or_default())
    }

    /// Like [`Self::read`] with `at_least_one`, but returns only intact batches, and reads past
    /// damage below `from`. Fails if the batch at `from` is corrupt. May wait for the disk.
    pub fn read_verified(
        &self,
        mut from: Offset,
        bytes_max: usize,
        upto: Offset,
    ) -> Result<LogRead, ReadError> {
        loop {
            let read = self.verify_from(from, Medium::PageCache, |verifier, found| {
                let read = read_intact(verifier, found, from..upto, bytes_max)?;
                Ok((read, verifier.end))
            });
            match read? {
                Some((Some(read), _)) => return Ok(read),
                Some((None, end)) if from < end && end < upto => from = end,
                Some((None, _)) | None => return Ok(LogRead::nothing(from)),
            }
        }
    }

    /// Whether a result of [`Self::read`] can be used without calling [`Self::read_verified`]. It can be used if the
    /// batches include `from`, have no offset gaps, and match the log's leader epochs.
    #[must_use]
    pub fn is_in_sequence(&self, from: Offset, read: &LogRead) -> bool {
        let state = self.lock();
        let mut next = from;
        let is_in_sequence = headers(&read.batches).all(|(at, header)| {
            let expected = std::mem::replace(&mut next, header.next_offset());
            let follows = header.base_offset == expected || (at == 0 && header.base_offset < from);
            follows && state.epochs.agree_with(&header, state.log_start)
        });
        is_in_sequence && next > from
    }

    /// Whether batches that were read for a consumer show no sign of damage.
    #[must_use]
    pub fn looks_intact(&self, from: Offset, read: &LogRead) -> bool {
        let batches = headers(&read.batches).map(|(_, header)| header);
        chronik_variants::BrokenVariant::ReadsNotVerified.is_active()
            || (read.checksums_fit() && self.lock().are_in_place(from, batches))
    }

    /// Removes the log's latest leader epoch if it is above the partition's `current` epoch. A valid batch cannot have
    /// such an epoch. The epoch is removed only if exactly one batch has it, which shows that recovery read the epoch
    /// from a corrupt header. A scrub of that batch's segment is then requested.
    pub fn reject_later_epoch(&self, current: LeaderEpoch) -> Result<(), FileError> {
        let state = &mut *self.lock();
        let latest = state.epochs.entries().last().copied();
        let Some((later, start)) = latest.filter(|(epoch, _)| *epoch > current) else {
            return Ok(());
        };
        let Some(at) = state.segment_of(start) else {
            return Ok(());
        };
        // Rebuild the epochs of the batches after the corrupt batch. Recovery may have appended these batches from the
        // journal. It would then have ignored their epochs, because they were lower than the corrupt epoch.
        let mut epochs = state.epochs.clone();
        let mut claims = 0;
        epochs.truncate_end(start);
        for segment in state.segments.range_mut(at..).filter(|s| s.size > 0) {
            segment.scan(&self.shared)?.headers(0, |header, _| {
                if header.leader_epoch == later {
                    claims += 1;
                } else if header.base_offset > start {
                    epochs.assign(header.leader_epoch, header.base_offset);
                }
                claims < 2
            })?;
        }
        if claims == 1 {
            state.epochs = epochs;
            state.epochs_dirty = true;
            self.request_scrub(state.segments[at].base);
        }
        Ok(())
    }

    /// Runs `walk` on the segment that contains `offset`, and records the damage that `walk` finds. Repeats the walk if
    /// the log has changed meanwhile. Returns `None` if the segment has no batches.
    fn verify_from<T>(
        &self,
        offset: Offset,
        medium: Medium,
        walk: impl Fn(&mut Verifier, &mut Vec<Damage>) -> Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        loop {
            let verifier = {
                let state = self.lock();
                state.check_readable(offset)?;
                self.verifier(&state, state.segment_of(offset).unwrap_or(0), medium)?
            };
            let Some(mut verifier) = verifier else {
                return Ok(None);
            };
            let mut found = Vec::new();
            let sought = self.seek(&mut verifier, offset).map_err(ReadError::from);
            let walked = sought.and_then(|()| walk(&mut verifier, &mut found));
            let mut state = self.lock();
            if state.generations() == verifier.generations {
                for damage in found.iter().filter(|damage| !damage.offsets.is_empty()) {
                    self.add_finding(&mut state, damage);
                }
                return walked.map(Some);
            }
        }
    }

    pub(super) fn add_finding(&self, state: &mut State, damage: &Damage) {
        let from = damage.offsets.start;
        let upto = damage.offsets.end;
        if let Some(known) = state.findings.get_mut(&from) {
            known.upto = upto;
            return;
        }
        if state.findings.len() >= FINDINGS_MAX {
            return;
        }
        let finding = Finding {
            from,
            upto,
            since: self.shared.env.clock.now(),
            is_lost: false,
            truncation: None,
            gap_end: from,
        };
        state.findings.insert(from, finding);
        self.shared.integrity.add_damaged(self.id());
        let what = if damage.bytes.is_empty() {
            "records are missing after the end of the segment: it was cut short, or a segment file was removed"
        } else {
            "a range of the segment is corrupt"
        };
        tracing::error!(
            event = "segment_corrupt",
            path = %damage.path.display(),
            position = damage.bytes.start,
            %from,
            %upto,
            "{what}"
        );
    }

    pub(super) fn forget_finding(&self, state: &mut State, from: Offset) {
        if state.findings.remove(&from).is_some() && state.findings.is_empty() {
            self.shared.integrity.remove_damaged(self.id());
        }
    }
}

impl State {
    /// Whether consecutive batches that were read at `from` have the expected base offsets and leader epochs. The batch
    /// CRC does not cover these fields.
    pub(super) fn are_in_place(
        &self,
        from: Offset,
        batches: impl Iterator<Item = crate::batch::Header>,
    ) -> bool {
        let mut next = from;
        let may_have_gaps = self.may_have_gaps();
        batches.enumerate().all(|(at, header)| {
            let follows = match header
                .base_offset
                .cmp(&std::mem::replace(&mut next, header.next_offset()))
            {
                std::cmp::Ordering::Less => at == 0,
                std::cmp::Ordering::Equal => true,
                std::cmp::Ordering::Greater => may_have_gaps,
            };
            follows && self.epochs.agree_with(&header, self.log_start)
        })
    }

    fn repair_end(&self, damage: &Damage) -> Offset {
        let finding = self.findings.get(&damage.offsets.start);
        let target = finding.and_then(|finding| finding.truncation);
        target.map_or(damage.offsets.end, |to| to.min(damage.offsets.end))
    }

    pub(super) fn check_readable(&self, from: Offset) -> Result<(), ReadError> {
        if matches!(self.gate, Gate::Deleted | Gate::Offline) {
            return Err(ReadError::Closed);
        }
        if from < self.log_start || from > self.log_end {
            return Err(ReadError::OutOfRange {
                asked: from,
                log_start: self.log_start,
                log_end: self.log_end,
            });
        }
        Ok(())
    }
}

/// Reads the first consecutive intact batches in `wanted`. Returns `None` if the segment has no record at or after the
/// start of `wanted`.
fn read_intact(
    verifier: &mut Verifier,
    found: &mut Vec<Damage>,
    wanted: std::ops::Range<Offset>,
    bytes_max: usize,
) -> Result<Option<LogRead>, ReadError> {
    let mut start = None;
    let mut len = 0;
    let mut next_offset = wanted.start;
    while next_offset < wanted.end {
        match verifier.step()? {
            None => break,
            Some(Checked::Intact { header, .. }) if header.next_offset() <= wanted.start => {}
            Some(Checked::Intact { position, header }) => {
                start.get_or_insert(position);
                if header.next_offset() > wanted.end || (len > 0 && len + header.size > bytes_max) {
                    break;
                }
                len += header.size;
                next_offset = header.next_offset();
            }
            Some(Checked::Damaged(damage)) => {
                found.push(damage.clone());
                if len > 0 {
                    break;
                }
                if damage.offsets.end > wanted.start {
                    let path = damage.path;
                    let position = damage.bytes.start;
                    return Err(ReadError::Corrupt { path, position });
                }
            }
        }
    }
    let Some(start) = start else { return Ok(None) };
    let batches = read_up_to(&*verifier.file, start, len);
    Ok(Some(LogRead {
        batches: batches.map_err(|e| FileError::new("read", &verifier.path, e))?,
        next_offset,
    }))
}
