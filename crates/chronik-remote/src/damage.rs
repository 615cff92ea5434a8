//! What a restore does with an object that is missing or corrupt. No I/O.

use std::ops::Range;

use chronik_types::Offset;

use crate::archive::ArchiveError;

/// Whether a read continues after a damaged object. A failed request is always an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnDamage {
    /// The read fails with an error that names the object.
    #[default]
    Fail,
    /// The object is reported, and the rest is read.
    Skip,
}

impl OnDamage {
    /// Returns the error as `Ok` if reading may continue, and as `Err` otherwise.
    pub(crate) fn admit(self, error: ArchiveError) -> Result<ArchiveError, ArchiveError> {
        // A failed request or a newer format is never skipped. A restore from a store that is down would otherwise
        // leave out records and still report success.
        if self == Self::Skip && error.is_damage() {
            Ok(error)
        } else {
            Err(error)
        }
    }

    /// Returns `None` if a damaged object is skipped, and adds its error to `damaged` unless it is already there.
    pub(crate) fn pass<T>(
        self,
        read: Result<T, ArchiveError>,
        damaged: &mut Vec<ArchiveError>,
    ) -> Result<Option<T>, ArchiveError> {
        let error = match read {
            Ok(object) => return Ok(Some(object)),
            Err(error) => self.admit(error)?,
        };
        if !damaged.contains(&error) {
            damaged.push(error);
        }
        Ok(None)
    }
}

/// A damaged chunk or page of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The error, which names the object.
    pub error: ArchiveError,
    /// The offsets that are lost with the object. The range is empty for a damaged page if its chunks are instead
    /// located by listing their names.
    pub lost: Range<Offset>,
}

impl Damage {
    /// Appends this damage to a partition's list, or extends the last entry if it is for the same object and the ranges
    /// are contiguous.
    pub fn add_to(self, list: &mut Vec<Self>) {
        match list.last_mut() {
            Some(last) if last.error == self.error && last.lost.end >= self.lost.start => {
                last.lost.end = last.lost.end.max(self.lost.end);
            }
            Some(_) | None => list.push(self),
        }
    }
}
