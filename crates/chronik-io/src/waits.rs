//! What requests on this node are waiting for, and since when.
//!
//! While a request waits for background work or for another request, the waiting code holds a [`Wait`]. The server
//! reports the waits that last too long. Out of scope: waits that the client chooses, such as a fetch's maximum wait.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chronik_types::Instant;

use crate::sync::Mutex;

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitCause {
    /// A journal file with free space.
    JournalSpace,
    /// A write or sync of the journal.
    JournalWrite,
    /// A checkpoint of the partition logs.
    Checkpoint,
    /// A write and sync on the data directory's device.
    DataDisk,
    /// A read from the data directory's device.
    DiskRead,
    /// A free file descriptor.
    FileDescriptors,
    /// Memory from the budget for requests.
    RequestMemory,
    /// Memory from the budget for responses.
    ResponseMemory,
    /// Memory from the budget for decompression.
    CodecMemory,
    /// Memory from the budget for connections.
    ConnectionSlot,
}

impl WaitCause {
    /// Every cause.
    pub const ALL: [Self; 10] = [
        Self::JournalSpace,
        Self::JournalWrite,
        Self::Checkpoint,
        Self::DataDisk,
        Self::DiskRead,
        Self::FileDescriptors,
        Self::RequestMemory,
        Self::ResponseMemory,
        Self::CodecMemory,
        Self::ConnectionSlot,
    ];

    /// The name in logs, metrics and status output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::JournalSpace => "journal_space",
            Self::JournalWrite => "journal_write",
            Self::Checkpoint => "checkpoint",
            Self::DataDisk => "data_disk",
            Self::DiskRead => "disk_read",
            Self::FileDescriptors => "file_descriptors",
            Self::RequestMemory => "request_memory",
            Self::ResponseMemory => "response_memory",
            Self::CodecMemory => "codec_memory",
            Self::ConnectionSlot => "connection_slot",
        }
    }
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The current waits of one node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Waits(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    /// When each wait began. Ids increase over time, so the first entry of a cause is its oldest wait.
    since: BTreeMap<(WaitCause, u64), Instant>,
}

/// A wait that lasts until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Wait {
    waits: Waits,
    key: (WaitCause, u64),
}

impl Waits {
    /// Records a wait that begins `now`.
    pub fn begin(&self, cause: WaitCause, now: Instant) -> Wait {
        let mut state = self.0.lock();
        let key = (cause, state.next_id);
        state.next_id += 1;
        state.since.insert(key, now);
        Wait {
            waits: self.clone(),
            key,
        }
    }

    /// When the oldest current wait for `cause` began.
    #[must_use]
    pub fn oldest(&self, cause: WaitCause) -> Option<Instant> {
        let state = self.0.lock();
        let mut of_cause = state.since.range((cause, 0)..=(cause, u64::MAX));
        of_cause.next().map(|(_, since)| *since)
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waits.0.lock().since.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_reports_its_oldest_wait_that_has_not_ended() {
        let waits = Waits::default();
        let at = Instant::from_nanos;
        let first = waits.begin(WaitCause::Checkpoint, at(1));
        let other = waits.begin(WaitCause::JournalSpace, at(2));
        let second = waits.begin(WaitCause::Checkpoint, at(3));
        assert_eq!(waits.oldest(WaitCause::Checkpoint), Some(at(1)));
        drop(first);
        assert_eq!(waits.oldest(WaitCause::Checkpoint), Some(at(3)));
        drop(second);
        assert_eq!(waits.oldest(WaitCause::Checkpoint), None);
        assert_eq!(waits.oldest(WaitCause::JournalSpace), Some(at(2)));
        drop(other);
    }
}
