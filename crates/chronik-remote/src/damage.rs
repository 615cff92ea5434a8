//! What a restore does with an object that is missing or corrupt. No I/O.

use std::ops::Range;

use chronik_types::Offset;

use crate::archive::ArchiveError;

/// Whether reading goes on past a damaged object. A request that fails is always an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnDamage {
    /// The object is the error.
    #[default]
    Fail,
    /// The object is reported, and the rest is read.
    Skip,
}

impl OnDamage {
    /// Returns the error as `Ok` if reading goes on.
    pub(crate) fn admit(self, error: ArchiveError) -> Result<ArchiveError, ArchiveError> {
        match self == Self::Skip && error.is_damage() {
            true => Ok(error),
            false => Err(error),
        }
    }

    /// `None` for an object that is passed over. It is added to `damaged` once.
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
    /// Names the object.
    pub error: ArchiveError,
    /// The offsets that are lost with it. It is empty for a page whose chunks are looked for by their names.
    pub lost: Range<Offset>,
}

impl Damage {
    /// Appends it to a partition's list, or extends the last entry if it continues that.
    pub fn add_to(self, list: &mut Vec<Self>) {
        match list.last_mut() {
            Some(last) if last.error == self.error && last.lost.end >= self.lost.start => {
                last.lost.end = last.lost.end.max(self.lost.end);
            }
            Some(_) | None => list.push(self),
        }
    }
}
