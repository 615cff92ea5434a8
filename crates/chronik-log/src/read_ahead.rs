//! Read-ahead for a file that is read from front to back.
//!
//! Files are opened with the kernel's read-ahead disabled, so that consumers' reads do not delay syncs. A sequential
//! scan therefore requests read-ahead explicitly. Otherwise, each read of a file that is not in the page cache would
//! wait for the disk.

use std::ops::Range;

use chronik_io::fs::File;

/// The number of bytes that the kernel reads ahead of a scan. On a busy disk, the scan waits once for each range of
/// this size.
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
