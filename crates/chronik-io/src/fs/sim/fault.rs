//! The faults that can be injected into a simulated disk, the paths that they apply to, and the I/O counters.
//!
//! Out of scope: the effects of the faults. [`SimDisk`](super::SimDisk) looks up the active faults at each operation
//! and applies them.

use std::path::Path;
use std::time::Duration;

use chronik_types::words::matches_pattern;

/// A fault that affects the files (and, for syncs, the directories) whose path matches a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Opening a file fails with EMFILE (too many open files).
    NoDescriptor,
    /// Reads fail with EIO.
    ReadError,
    /// Writes fail with EIO and write nothing.
    WriteError,
    /// Writes that need space fail with EDQUOT, although the disk shows free space.
    QuotaExceeded,
    /// A write stores half of its bytes and then fails with `WriteZero`.
    ShortWrite,
    /// Syncs fail with EIO. The pages that they covered become clean and stay readable until they are evicted, but are
    /// not durable.
    SyncError,
    /// Syncs take a time within these bounds.
    SlowSync {
        /// The shortest duration.
        min: Duration,
        /// The longest duration.
        max: Duration,
    },
    /// Syncs hang until the fault is removed.
    HungSync,
}

/// Identifies an injected fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FaultId(u64);

/// The I/O counters of the files and directories at a path.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    /// The number of read calls.
    pub reads: u64,
    /// The number of bytes read.
    pub bytes_read: u64,
    /// The number of bytes for which read-ahead was requested.
    pub bytes_read_ahead: u64,
    /// The number of write calls, including commits.
    pub writes: u64,
    /// The number of bytes written.
    pub bytes_written: u64,
    /// The number of file and directory syncs that were started, including commits.
    pub syncs: u64,
}

impl Counters {
    pub(super) fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.bytes_read += other.bytes_read;
        self.bytes_read_ahead += other.bytes_read_ahead;
        self.writes += other.writes;
        self.bytes_written += other.bytes_written;
        self.syncs += other.syncs;
    }
}

/// The active faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    active: Vec<Active>,
    last_id: u64,
}

#[derive(Debug)]
struct Active {
    id: FaultId,
    pattern: String,
    fault: Fault,
    /// How many more operations the fault affects. With `None`, it lasts until it is removed.
    left: Option<u64>,
}

impl Faults {
    pub(super) fn inject(&mut self, pattern: &str, fault: Fault, left: Option<u64>) -> FaultId {
        self.last_id += 1;
        let id = FaultId(self.last_id);
        self.active.push(Active {
            id,
            pattern: pattern.to_owned(),
            fault,
            left,
        });
        id
    }

    pub(super) fn heal(&mut self, id: FaultId) {
        self.active.retain(|active| active.id != id);
    }

    pub(super) fn heal_all(&mut self) {
        self.active.clear();
    }

    pub(super) fn is_active(&self, id: FaultId) -> bool {
        self.active.iter().any(|active| active.id == id)
    }

    /// Returns the fault of this kind that affects an operation at `path` now, if there is one.
    pub(super) fn trigger(&mut self, fault: Fault, path: &Path) -> Option<FaultId> {
        self.find(path, |active| active.fault == fault)
            .map(|active| active.id)
    }

    /// The bounds of a sync's duration at `path`.
    pub(super) fn delay(&mut self, path: &Path) -> Option<(Duration, Duration)> {
        let slow = |active: &Active| matches!(active.fault, Fault::SlowSync { .. });
        match self.find(path, slow)?.fault {
            Fault::SlowSync { min, max } => Some((min, max)),
            _ => None,
        }
    }

    /// Returns the most recently injected fault that matches, and counts one use of it.
    fn find(&mut self, path: &Path, pick: impl Fn(&Active) -> bool) -> Option<&Active> {
        // Usually no fault is active, so the path need not be converted.
        if self.active.is_empty() {
            return None;
        }
        let path = path.to_string_lossy();
        let found = self.active.iter_mut().rev().find(|active| {
            active.left != Some(0) && pick(active) && matches_pattern(&active.pattern, &path)
        })?;
        found.left = found.left.map(|left| left - 1);
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, text, expected) in [
            ("/a/b", "/a/b", true),
            ("/a/b", "/a/bc", false),
            ("*", "/a/b", true),
            ("*.log", "/a/0.log", true),
            ("*.log", "/a/0.index", false),
            ("/a/*", "/a/b/c", true),
            ("/a/*/c", "/a/b/c", true),
            ("/a/*/*.log", "/a/b/0.log", true),
            ("*b*", "/a/b/c", true),
            ("*x*", "/a/b/c", false),
            ("/aa*a", "/aa", false),
        ] {
            assert_eq!(
                matches_pattern(pattern, text),
                expected,
                "{pattern} on {text}"
            );
        }
    }
}
