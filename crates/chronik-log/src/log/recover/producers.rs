//! Rebuilds the producer state and the transaction indexes after a start or a truncation: from the
//! newest usable snapshot and the batches after it. Keeps I7 and I8.

use std::collections::BTreeSet;

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_types::Offset;

use crate::error::{FileError, unless_out_of_space};
use crate::index::open_if_there;
use crate::log::transactions::Replay;
use crate::log::{PartitionLog, State};
use crate::producers::{self, Producers, Snapshot};

impl PartitionLog {
    pub(in crate::log) fn rebuild_producers(&self, state: &mut State) -> Result<(), FileError> {
        let [snapshots, indexes] = self.list_offsets([".snapshot", ".txnindex"])?;
        // A checkpoint that went past it has synced it or a newer one. One right at the recovery point
        // may be of a roll after that.
        let passed = snapshots.range(..state.recovery_point.offset).next_back();
        state.synced_snapshot = passed.copied();
        let newest = self.newest_snapshot(state, &snapshots)?;
        state.snapshot_at = newest.as_ref().map(|(taken_at, _)| *taken_at);
        let (taken_at, snapshot) = newest.unwrap_or_default();
        let is_intact =
            self.load_transaction_indexes(state, &indexes, taken_at, snapshot.indexes)?;
        let from = state.snapshot_at.unwrap_or(state.log_start);
        let replay = self.replay_from(state, snapshot.producers, from)?;
        let producers = self.finish_replay(state, replay);
        state.producers.replace(producers);
        if !is_intact || snapshot.is_unverified {
            let start = state.log_start;
            let replay = self.replay_from(state, Producers::default(), start)?;
            self.replace_transactions(state, replay)?;
        }
        if !is_intact {
            self.report_rebuilt_transaction_index();
        }
        unless_out_of_space(self.flush_transaction_indexes(state)).map(drop)
    }

    fn replay_from(
        &self,
        state: &mut State,
        mut producers: Producers,
        from: Offset,
    ) -> Result<Replay, FileError> {
        let now = self.shared.env.clock.wall().as_millis();
        producers.all_seen(now);
        let mut replay = Replay::new(producers, from, now);
        if from < state.log_end && !state.segments.is_empty() {
            let (first, position, _) = self.boundary(state, from)?;
            self.replay_to_end(state, &mut replay, (first, position))?;
        }
        Ok(replay)
    }

    /// The newest snapshot that the log's batches continue, and its offset.
    fn newest_snapshot(
        &self,
        state: &mut State,
        snapshots: &BTreeSet<Offset>,
    ) -> Result<Option<(Offset, Snapshot)>, FileError> {
        let first = state.segments.front();
        let first_base = first.map_or(state.log_end, |segment| segment.base);
        for taken_at in snapshots.iter().rev().copied() {
            // One from before the first segment lacks batches that cannot be replayed.
            if taken_at > state.log_end || taken_at < first_base {
                continue;
            }
            let last = self.batch_at(state, Offset::new(taken_at.get() - 1))?;
            let last = last.filter(|last| last.next_offset() == taken_at && !last.is_control());
            // An older snapshot under this name knows an earlier batch as its producer's last.
            let is_current = |read: &Snapshot| {
                let id = last.and_then(|last| last.producer).map(|batch| batch.id);
                let known = id.and_then(|id| read.producers.last_batches().get(&id)?.1);
                known.is_none_or(|known| known.next() == taken_at)
            };
            let Some(read) = self.read_snapshot(taken_at)?.filter(is_current) else {
                tracing::warn!(event = "producer_snapshot_damaged", log = self.dir_name, %taken_at, "ignoring a corrupt producer snapshot");
                continue;
            };
            // Compaction may have removed the markers of its open transactions.
            if taken_at >= state.cleaned || read.producers.first_open_transaction().is_none() {
                return Ok(Some((taken_at, read)));
            }
        }
        Ok(None)
    }

    /// For each suffix, the offsets in the names of the files that have it.
    fn list_offsets<const N: usize>(
        &self,
        suffixes: [&str; N],
    ) -> Result<[BTreeSet<Offset>; N], FileError> {
        let entries = match self.shared.env.disk.list(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(FileError::new("list", &self.dir, e)),
        };
        Ok(suffixes.map(|suffix| {
            let stems = entries.iter().filter_map(|e| e.name.strip_suffix(suffix));
            let offsets = stems.filter_map(|stem| stem.parse().ok());
            offsets.map(Offset::new).collect()
        }))
    }

    fn read_snapshot(&self, taken_at: Offset) -> Result<Option<Snapshot>, FileError> {
        let path = self.dir.join(producers::file_name(taken_at));
        let Some(file) = open_if_there(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let failed = |e| FileError::new("read", &path, e);
        let len = usize::try_from(file.len().map_err(failed)?).unwrap_or(0);
        let bytes = read_up_to(&*file, 0, len).map_err(failed)?;
        Ok(producers::decode(&bytes).ok())
    }
}
