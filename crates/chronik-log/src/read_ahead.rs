//! Read-ahead for a file that is read from front to back.
//!
//! Files are opened without the kernel's read-ahead, so that no consumer delays a sync. A file that has
//! left the page cache would otherwise cost one wait for the disk per read.

use std::ops::Range;

use chronik_io::fs::File;

/// How far ahead of a scan the kernel reads. On a busy disk, each such range costs one wait.
pub(crate) const READ_AHEAD_BYTES: u64 = 16 << 20;
/// The smallest number of bytes that is requested at a time.
const STEP: u64 = 128 << 10;

/// The position up to which read-ahead was requested for one file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadAhead {
    end: u64,
}

impl ReadAhead {
    /// Requests the part of `range` that has not been requested yet.
    pub(crate) fn request(&mut self, file: &dyn File, range: Range<u64>) {
        self.end = self.end.max(range.start);
        if self.end < range.end {
            let len = (range.end - self.end).next_multiple_of(STEP);
            file.will_need(self.end, len);
            self.end += len;
        }
    }
}
