//! A log stored in a vector. An index is an offset, and entries below the log start offset are ignored.

use chronik_replication::{FollowerLog, LeaderLog};
use chronik_types::{LeaderEpoch, Offset};

use crate::random::Random;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Record {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) value: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) start: usize,
    pub(crate) synced: usize,
    pub(crate) records: Vec<Record>,
    /// A leader epoch that began at the log end offset and has no record yet. A record of any epoch at that offset
    /// replaces it.
    noted: Option<(LeaderEpoch, usize)>,
}

pub(crate) fn offset(index: usize) -> Offset {
    Offset::new(i64::try_from(index).unwrap())
}

pub(crate) fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

impl Log {
    pub(crate) fn end(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn note_epoch(&mut self, epoch: LeaderEpoch) {
        self.noted = Some((epoch, self.end()));
    }

    /// Deletes the records below `start`. The leader epoch at `start` stays known, even if no record remains.
    pub(crate) fn move_start(&mut self, start: usize) {
        let last = self.records[self.start..].last().map(|last| last.epoch);
        self.start = start;
        if let Some(epoch) = last
            && start == self.end()
            && self.noted.is_none_or(|noted| noted.1 < start)
        {
            self.note_epoch(epoch);
        }
    }

    pub(crate) fn truncate(&mut self, end: usize) {
        assert!(
            self.start <= end && end < self.end(),
            "to {end}: {}",
            self.describe()
        );
        self.records.truncate(end);
        self.synced = self.synced.min(end);
        self.noted = None;
    }

    pub(crate) fn reset(&mut self, start: usize) {
        *self = Self {
            start,
            synced: start,
            records: vec![Record::default(); start],
            noted: None,
        };
    }

    /// Loses some or all of the unsynced records. The rest count as synced, because startup syncs the log.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        let end = random.between(self.synced, self.end());
        self.records.truncate(end);
        self.synced = end;
        self.start = self.start.min(end);
        self.noted = None;
    }

    fn epochs(&self) -> Vec<(LeaderEpoch, usize)> {
        let mut epochs: Vec<(LeaderEpoch, usize)> = Vec::new();
        let records = self.records.iter().enumerate().skip(self.start);
        let noted = self.noted.filter(|noted| noted.1 == self.end());
        for (epoch, at) in records.map(|(at, r)| (r.epoch, at)).chain(noted) {
            if epochs.last().is_none_or(|last| last.0 < epoch) {
                epochs.push((epoch, at));
            }
        }
        epochs
    }

    /// Returns the epoch and its end offset, as OffsetForLeaderEpoch does.
    pub(crate) fn epoch_end(&self, requested: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let epochs = self.epochs();
        if epochs.last().is_none_or(|last| last.0 < requested) {
            return None;
        }
        let end = epochs.iter().find(|entry| entry.0 > requested);
        let found = epochs.iter().rfind(|entry| entry.0 <= requested);
        let end = end.map_or_else(|| self.end(), |entry| entry.1);
        Some((found.map_or(requested, |entry| entry.0), offset(end)))
    }

    pub(crate) fn as_leader(&self) -> LeaderLog {
        LeaderLog {
            durable_end: offset(self.synced),
            log_end: offset(self.end()),
        }
    }

    pub(crate) fn as_follower<T>(&self, run: impl FnOnce(&FollowerLog<'_>) -> T) -> T {
        run(&FollowerLog {
            log_start: offset(self.start),
            durable_end: Some(offset(self.synced)),
            log_end: offset(self.end()),
            last_epoch: self.records[self.start..].last().map(|last| last.epoch),
            epoch_end: &|epoch| self.epoch_end(epoch),
        })
    }

    /// Formats the log's offsets, and its epochs with their start offsets.
    pub(crate) fn describe(&self) -> String {
        let epochs = self.epochs().into_iter();
        let epochs: Vec<_> = epochs.map(|(epoch, at)| format!("{epoch}@{at}")).collect();
        let Self { start, synced, .. } = self;
        let epochs = epochs.join(" ");
        format!(
            "from {start}, synced to {synced}, {epochs}, end {}",
            self.end()
        )
    }

    /// Whether the log matches `records` from its log start offset up to `end`.
    pub(crate) fn holds(&self, records: &[Record], end: usize) -> bool {
        let start = self.start.min(end);
        self.end() >= end && self.records[start..end] == records[start..end]
    }
}
