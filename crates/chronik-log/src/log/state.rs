//! The state that a log keeps behind its lock. The fields are grouped by the component that maintains them.

use std::collections::{BTreeMap, VecDeque};
use std::mem::swap;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_io::fs::File;
use chronik_types::{Durability, Offset};

use super::closed::ClosedSegments;
use super::compact::Cleaning;
use super::damage::Finding;
use super::expiry::Grace;
use super::gaps::Gaps;
use super::read::Mark;
use super::recover::RebuiltProducers;
use super::segment::Segment;
use super::snapshots::Snapshots;
use super::transactions::Transactions;
use crate::config::LogConfig;
use crate::epochs::LeaderEpochs;
use crate::journal::record::RecoveryPoint;
use crate::producers::Producers;
use crate::shared::producer_memory::ProducerCharge;

/// A file that was written but not synced: its path, its handle and the bytes written.
pub(super) type Written = (PathBuf, Arc<dyn File>, u64);

/// Whether the log accepts appends, and if not, why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Gate {
    Open,
    /// The log rejects appends temporarily. It is being truncated, being reset or changing its durability, or it is
    /// waiting until another log's directory of the same name has been renamed.
    Busy,
    Deleted,
    Offline,
}

/// The state behind a log's lock. `directory` and all later fields describe the log's files; see [`Self::swap_stored`].
#[derive(Debug)]
pub(super) struct State {
    /// See [`PartitionLog::set_hidden_end`](super::PartitionLog::set_hidden_end).
    pub(super) hidden_end: Option<(Offset, chronik_types::LeaderEpoch)>,
    pub(super) gate: Gate,
    pub(super) class: Durability,
    pub(super) config: LogConfig,
    pub(super) grace: Grace,
    pub(super) journal: JournalPositions,
    pub(super) changes: Changes,
    /// The fraction of `segment.jitter.ms` that applies to this log, in units of 1/2^16. It is chosen at random once.
    pub(super) jitter: u16,

    pub(super) directory: Directory,
    pub(super) checkpoints: Checkpoints,
    pub(super) segments: VecDeque<Segment>,
    pub(super) closed: ClosedSegments,
    pub(super) log_start: Offset,
    /// The log start offset that is durable in the journal. This field is updated only after all earlier operations in
    /// the journal have been applied.
    pub(super) journaled_start: Offset,
    pub(super) durable_end: Offset,
    pub(super) log_end: Offset,
    pub(super) epochs: LeaderEpochs,
    pub(super) epochs_dirty: bool,
    pub(super) producers: Producers,
    pub(super) producer_charge: ProducerCharge,
    /// The producer state that will apply after the pending truncation.
    pub(super) prepared_producers: Option<Box<RebuiltProducers>>,
    pub(super) snapshots: Snapshots,
    pub(super) snapshot_files: SnapshotFiles,
    pub(super) transactions: Transactions,
    /// The cleaner offset: the log is compacted below it.
    pub(super) cleaned: Offset,
    pub(super) cleaning: Cleaning,
    /// The corrupt ranges that are not repaired yet, keyed by first offset.
    pub(super) findings: BTreeMap<Offset, Finding>,
    /// Periodic samples, each with the log end offset and the total bytes appended on the node. They are used to
    /// estimate which offsets were appended recently.
    pub(super) recent: VecDeque<(Offset, u64)>,
    /// The positions at which recent reads ended, oldest first.
    pub(super) marks: VecDeque<Mark>,
}

/// Tracks which of the log's operations are in the journal and which are checkpointed, by operation number.
#[derive(Debug, Default)]
pub(super) struct JournalPositions {
    /// Whether the log's creation is recorded in the journal.
    pub(super) is_created: bool,
    /// The highest operation number assigned so far.
    pub(super) assigned: u64,
    /// The operation number of a truncation or reset whose journal record is not durable yet.
    pub(super) pending: Option<u64>,
    /// A checkpoint covers the operations up to this number, so recovery does not need to replay them.
    pub(super) covered: u64,
    /// The value of `covered` in the newest durable state record.
    pub(super) journaled_covered: u64,
    /// The journal files that hold operations which no checkpoint covers yet. Each entry has the file's sequence number
    /// and the number of this log's last operation in that file.
    pub(super) uncovered: VecDeque<(u64, u64)>,
    /// Whether the next checkpoint includes the log.
    pub(super) listed_dirty: bool,
}

/// Lets a read or a compaction detect that the log's files changed while it was not holding the lock.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Changes whenever bytes that were readable may have changed.
    pub(super) generation: u64,
    /// Changes whenever a compaction, a repair or a scrub has rewritten files.
    pub(super) rewrites: u64,
    /// Whether a compaction is replacing segments. No segment may be deleted meanwhile.
    pub(super) swapping: bool,
    /// The lowest offset to which the log was truncated since a compaction began.
    pub(super) lowest_cut: Option<Offset>,
}

/// The partition's directory.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Whether the directory is known to hold no files of another topic.
    pub(super) is_own: bool,
    /// Whether the directory and its `partition.metadata` file exist.
    pub(super) is_made: bool,
    /// Whether the directory's entries have changed since its last sync.
    pub(super) names_dirty: bool,
    pub(super) gaps: Gaps,
}

/// How far the files are synced.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// Whether the last checkpoint omitted a derived file, such as an index or a snapshot, because the disk was full.
    pub(super) is_partial: bool,
    pub(super) recovery_point: RecoveryPoint,
    /// The recovery point that is known to be recorded in the journal.
    pub(super) journaled_point: RecoveryPoint,
    /// The recovery point that the most recently started checkpoint will establish.
    pub(super) coming_point: RecoveryPoint,
    /// Bytes appended since the indexes were last written for a checkpoint.
    pub(super) since_index_sync: u64,
}

/// The newest producer snapshots.
#[derive(Debug, Default)]
pub(super) struct SnapshotFiles {
    /// The offset of the newest snapshot that is synced or will be.
    pub(super) newest: Option<Offset>,
    /// The offset of a snapshot that is known to be synced. This field is cleared once the older snapshots are pruned.
    pub(super) synced: Option<Offset>,
    /// The snapshot that was written at the last segment roll. The next checkpoint syncs this snapshot.
    pub(super) rolled: Option<Written>,
}

impl State {
    /// A log without any data.
    pub(super) fn new(
        class: Durability,
        config: LogConfig,
        producer_charge: ProducerCharge,
        jitter: u16,
    ) -> Self {
        Self {
            gate: Gate::Open,
            class,
            config,
            grace: Grace::NotNeeded,
            journal: JournalPositions::default(),
            changes: Changes::default(),
            jitter,
            directory: Directory::default(),
            checkpoints: Checkpoints {
                is_partial: false,
                recovery_point: RecoveryPoint::NONE,
                journaled_point: RecoveryPoint::NONE,
                coming_point: RecoveryPoint::NONE,
                since_index_sync: 0,
            },
            segments: VecDeque::new(),
            closed: ClosedSegments::default(),
            hidden_end: None,
            log_start: Offset::ZERO,
            journaled_start: Offset::ZERO,
            durable_end: Offset::ZERO,
            log_end: Offset::ZERO,
            epochs: LeaderEpochs::default(),
            epochs_dirty: false,
            producers: Producers::default(),
            producer_charge,
            prepared_producers: None,
            snapshots: Snapshots::default(),
            snapshot_files: SnapshotFiles::default(),
            transactions: Transactions::default(),
            cleaned: Offset::ZERO,
            cleaning: Cleaning::default(),
            findings: BTreeMap::new(),
            recent: VecDeque::new(),
            marks: VecDeque::new(),
        }
    }

    /// Swaps the fields that describe the log's files with those of `loaded`, which was read from other files.
    pub(super) fn swap_stored(&mut self, loaded: &mut Self) {
        // The pattern is exhaustive, so that a new field must be either swapped or explicitly ignored.
        let Self {
            hidden_end: _,
            gate: _,
            class: _,
            config: _,
            grace: _,
            journal: _,
            changes: _,
            jitter: _,
            directory,
            checkpoints,
            segments,
            closed,
            log_start,
            journaled_start,
            durable_end,
            log_end,
            epochs,
            epochs_dirty,
            producers,
            producer_charge,
            prepared_producers,
            snapshots,
            snapshot_files,
            transactions,
            cleaned,
            cleaning,
            findings,
            recent,
            marks,
        } = loaded;
        swap(&mut self.directory, directory);
        swap(&mut self.checkpoints, checkpoints);
        swap(&mut self.segments, segments);
        swap(&mut self.closed, closed);
        swap(&mut self.log_start, log_start);
        swap(&mut self.journaled_start, journaled_start);
        swap(&mut self.durable_end, durable_end);
        swap(&mut self.log_end, log_end);
        swap(&mut self.epochs, epochs);
        swap(&mut self.epochs_dirty, epochs_dirty);
        swap(&mut self.producers, producers);
        swap(&mut self.producer_charge, producer_charge);
        swap(&mut self.prepared_producers, prepared_producers);
        swap(&mut self.snapshots, snapshots);
        swap(&mut self.snapshot_files, snapshot_files);
        swap(&mut self.transactions, transactions);
        swap(&mut self.cleaned, cleaned);
        swap(&mut self.cleaning, cleaning);
        swap(&mut self.findings, findings);
        swap(&mut self.recent, recent);
        swap(&mut self.marks, marks);
    }
}
