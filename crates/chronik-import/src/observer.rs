//! What a step reports while it runs.

use std::time::Duration;

use chronik_types::Timestamp;

/// Receives what the operator should see while a step runs.
pub trait Observer {
    /// Something that was done, or that the step waits for.
    fn notice(&self, text: &str);
    /// Something that the operator may have to act on.
    fn warning(&self, text: &str);
    /// The state of a copy, about once a second.
    fn copying(&self, progress: &CopyProgress);
    /// How many partitions have been compared.
    fn verifying(&self, done: usize, total: usize);
    /// What a running copy has followed beside the records, after each interval.
    fn following(&self, _: &Followed) {}
    /// How many records have been copied back.
    fn returning(&self, _: u64) {}
    /// Of how many partitions the manifests have been read from a backup, and how many there are.
    fn planning(&self, _: usize, _: usize) {}
    /// How many bytes of a backup have been checked, and how many there are.
    fn checking(&self, _: u64, _: u64) {}
}

/// The state of a running copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CopyProgress {
    /// Committed by the target in this run.
    pub bytes: u64,
    /// Over the last ten seconds.
    pub bytes_per_second: u64,
    /// The offsets that the source has and the target lacks.
    pub lag: u64,
    /// The target has all that the source had this long ago. It grows from the start until the first catch-up.
    pub lag_time: Duration,
    /// At that rate; `None` while nothing is being copied.
    pub time_left: Option<Duration>,
    /// How many partitions are held up, and the cause for the first.
    pub waiting: Option<(usize, String)>,
    /// How many partitions have stopped for good.
    pub stopped: usize,
    /// How many are being copied, including those that are held up.
    pub running: usize,
    /// How many belong to promoted topics.
    pub promoted: usize,
}

/// The state of what a copy follows beside the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Followed {
    /// New topics that cannot be copied, and topics whose new partitions cannot.
    pub skipped_topics: usize,
    /// The start of the last round that copied the offsets of all groups.
    pub groups_copied_at: Option<Timestamp>,
}
