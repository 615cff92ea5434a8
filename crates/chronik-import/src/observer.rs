//! Progress reports and messages from a running step.

use std::time::Duration;

use chronik_types::Timestamp;

/// Receives messages and progress reports for the operator while a step runs.
pub trait Observer {
    /// Reports what the step has done, or what it is waiting for.
    fn notice(&self, text: &str);
    /// Reports a problem that the operator may have to act on.
    fn warning(&self, text: &str);
    /// Reports the progress of a copy, about once a second.
    fn copying(&self, progress: &CopyProgress);
    /// Reports how many partitions have been compared.
    fn verifying(&self, done: usize, total: usize);
    /// Reports, after each interval, how far a running copy has synchronized topics and group offsets.
    fn following(&self, _: &Followed) {}
    /// Reports how many records have been copied back to the source.
    fn returning(&self, _: u64) {}
    /// Reports the number of partitions whose manifests have been read from a backup, and the total number.
    fn planning(&self, _: usize, _: usize) {}
    /// Reports the number of bytes of a backup that have been checked, and the total number.
    fn checking(&self, _: u64, _: u64) {}
}

/// The state of a running copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CopyProgress {
    /// The bytes that the target has committed in this run.
    pub bytes: u64,
    /// The average rate over the last ten seconds.
    pub bytes_per_second: u64,
    /// The number of offsets that the source has and the target lacks.
    pub lag: u64,
    /// The lag as a time: the target has every record that the source had this long ago. Until the copy first catches
    /// up, this is the time since it started.
    pub lag_time: Duration,
    /// The estimated time to finish at the current rate. `None` while nothing is being copied.
    pub time_left: Option<Duration>,
    /// The number of blocked partitions, and the reason why the first is blocked.
    pub waiting: Option<(usize, String)>,
    /// The number of partitions that have stopped permanently.
    pub stopped: usize,
    /// The number of partitions being copied, including blocked ones.
    pub running: usize,
    /// The number of partitions that belong to promoted topics.
    pub promoted: usize,
}

/// How far a running copy has synchronized topics and group offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Followed {
    /// The number of new topics that cannot be copied, plus the topics whose new partitions cannot be copied.
    pub skipped_topics: usize,
    /// The start time of the last periodic synchronization that copied the offsets of all groups.
    pub groups_copied_at: Option<Timestamp>,
}
