//! Records that a log keeps only so that their removal can be undone.

use chronik_types::{LeaderEpoch, Offset, Timestamp};

use super::retention::newest;
use super::{PartitionLog, State};

impl PartitionLog {
    /// Hides the records below an offset that were written up to a leader epoch. Searches by time then skip them.
    pub fn set_hidden_end(&self, end: Option<(Offset, LeaderEpoch)>) {
        self.lock().hidden_end = end;
    }

    /// The end of the records that [`Self::set_hidden_end`] hides in this log, or 0.
    #[must_use]
    pub fn hidden_end(&self) -> Offset {
        self.lock().end_of_hidden()
    }

    /// For each segment with records, its end offset, the time from which its age counts, and its size.
    #[must_use]
    pub fn segment_ages(&self) -> Vec<(Offset, Timestamp, u64)> {
        let state = self.lock();
        let ends = state.segments.iter().skip(1).map(|next| next.base);
        let segments = state.segments.iter().zip(ends.chain([state.log_end]));
        segments
            .filter(|(segment, _)| segment.size > 0)
            .map(|(segment, end)| (end, Timestamp::from_millis(newest(segment)), segment.size))
            .collect()
    }
}

impl State {
    pub(super) fn end_of_hidden(&self) -> Offset {
        self.hidden_end.map_or(Offset::ZERO, |(end, epoch)| {
            let of_epoch = self.epochs.end_of(epoch, self.log_end);
            end.min(of_epoch.map_or(self.log_end, |(_, end)| end))
        })
    }

    /// The offset at which the log ended when its topic came back from the trash.
    pub(super) fn restored_at(&self) -> Option<Offset> {
        let before = LeaderEpoch::new(self.config.restored_epoch?.get() - 1);
        Some(self.epochs.end_of(before, self.log_end)?.1)
    }
}
