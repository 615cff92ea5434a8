//! The sync mark, which records how far the journal is known to be synced. It is stored in the file `journal-synced` of
//! the data directory.
//!
//! ```text
//! slot, size of the file, file sequence, first live sequence, first frame, next frame
//! ```
//! The mark is stored as a [`SyncMark`] of these six numbers. They include a copy of the newest
//! journal file's header.

use std::path::Path;

use chronik_io::fs::{Disk, SyncMark};

use super::file::{FileHeader, JournalFile};

pub(crate) const FILE_NAME: &str = "journal-synced";

pub(crate) type MarkFile = SyncMark<6>;

/// A position in the journal below which everything was synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalMark {
    pub(crate) slot: u64,
    pub(crate) file_bytes: u64,
    pub(crate) header: FileHeader,
    /// The sequence after that of the last synced frame that contains records. Empty frames do not advance this value,
    /// because losing them is harmless.
    pub(crate) next_frame: u64,
}

impl JournalMark {
    /// A mark at the start of a file.
    pub(crate) fn new(file: &JournalFile, header: FileHeader) -> Self {
        Self {
            slot: file.slot.into(),
            file_bytes: file.bytes,
            header,
            next_frame: header.first_frame,
        }
    }

    /// Reads the mark of the data directory `root`.
    pub(crate) fn read(disk: &dyn Disk, root: &Path) -> Option<Self> {
        let [
            slot,
            file_bytes,
            sequence,
            first_live,
            first_frame,
            next_frame,
        ] = MarkFile::read(disk, &root.join(FILE_NAME))?;
        let header = FileHeader {
            sequence,
            first_live,
            first_frame,
        };
        Some(Self {
            slot,
            file_bytes,
            header,
            next_frame,
        })
    }

    pub(crate) fn numbers(&self) -> [u64; 6] {
        let FileHeader {
            sequence,
            first_live,
            first_frame,
        } = self.header;
        [
            self.slot,
            self.file_bytes,
            sequence,
            first_live,
            first_frame,
            self.next_frame,
        ]
    }
}
