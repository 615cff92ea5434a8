//! What a log keeps behind its lock, grouped by the part of the log that maintains it.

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

/// A file that was written and not synced: its path, and its bytes.
pub(super) type Written = (PathBuf, Arc<dyn File>, u64);

/// Why nothing may be appended right now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Gate {
    Open,
    /// Truncating, resetting, switching class, or waiting for a directory of the same name.
    Busy,
    Deleted,
    Offline,
}

/// The fields from `directory` on describe the log's files; see [`Self::swap_stored`].
#[derive(Debug)]
pub(super) struct State {
    pub(super) gate: Gate,
    pub(super) class: Durability,
    pub(super) config: LogConfig,
    pub(super) grace: Grace,
    pub(super) journal: JournalPositions,
    pub(super) changes: Changes,
    /// Random, fixed per log: 0..2^16 parts of `segment.jitter.ms`.
    pub(super) jitter: u16,

    pub(super) directory: Directory,
    pub(super) checkpoints: Checkpoints,
    pub(super) segments: VecDeque<Segment>,
    pub(super) closed: ClosedSegments,
    pub(super) log_start: Offset,
    /// The start as the journal has it: never ahead of the operations in front of it.
    pub(super) journaled_start: Offset,
    pub(super) durable_end: Offset,
    pub(super) log_end: Offset,
    pub(super) epochs: LeaderEpochs,
    pub(super) epochs_dirty: bool,
    pub(super) producers: Producers,
    pub(super) producer_charge: ProducerCharge,
    /// What the producers will be after the pending truncation.
    pub(super) prepared_producers: Option<Box<RebuiltProducers>>,
    pub(super) snapshots: Snapshots,
    pub(super) snapshot_files: SnapshotFiles,
    pub(super) transactions: Transactions,
    /// Compaction has been below this offset.
    pub(super) cleaned: Offset,
    pub(super) cleaning: Cleaning,
    /// The corrupt ranges that are not repaired, by their first offsets.
    pub(super) findings: BTreeMap<Offset, Finding>,
    /// Where recent appends begin: log end and node-wide appended bytes, at intervals.
    pub(super) recent: VecDeque<(Offset, u64)>,
    /// Where reads ended, the latest last.
    pub(super) marks: VecDeque<Mark>,
}

/// The log's operations in the journal, by their numbers.
#[derive(Debug, Default)]
pub(super) struct JournalPositions {
    /// Whether the journal knows of the log.
    pub(super) is_created: bool,
    /// The greatest operation number given out.
    pub(super) assigned: u64,
    /// A truncation or reset whose record is not durable yet.
    pub(super) pending: Option<u64>,
    /// Operations up to this one need no redo.
    pub(super) covered: u64,
    /// The same according to the newest state record that is durable.
    pub(super) journaled_covered: u64,
    /// Journaled operations that are not covered: file sequence and the last number in it.
    pub(super) uncovered: VecDeque<(u64, u64)>,
    /// Whether the next checkpoint includes the log.
    pub(super) listed_dirty: bool,
}

/// How reads and compactions notice that the files changed while they did not hold the lock.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Changes whenever bytes that were readable may have changed.
    pub(super) generation: u64,
    /// Changes whenever a compaction, a repair or a scrub has rewritten files.
    pub(super) rewrites: u64,
    /// A compaction is replacing segments: none may go meanwhile.
    pub(super) swapping: bool,
    /// The lowest offset that a truncation went to since a compaction began.
    pub(super) lowest_cut: Option<Offset>,
}

/// The partition's directory.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Whether no files of another topic can be in it.
    pub(super) is_own: bool,
    /// Whether it exists, with its `partition.metadata`.
    pub(super) is_made: bool,
    /// Whether names in it changed since its last sync.
    pub(super) names_dirty: bool,
    pub(super) gaps: Gaps,
}

/// How far the files are synced.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// A full disk made the last checkpoint leave out a derived file.
    pub(super) is_partial: bool,
    pub(super) recovery_point: RecoveryPoint,
    /// The recovery point that the journal is known to have.
    pub(super) journaled_point: RecoveryPoint,
    /// The one that the last checkpoint to begin is to bring.
    pub(super) coming_point: RecoveryPoint,
    /// Bytes appended since the indexes were last written for a checkpoint.
    pub(super) since_index_sync: u64,
}

/// The newest producer snapshots.
#[derive(Debug, Default)]
pub(super) struct SnapshotFiles {
    /// Log end at the newest one that is synced or will be.
    pub(super) newest: Option<Offset>,
    /// At one that is known to be synced, while those before it are still there.
    pub(super) synced: Option<Offset>,
    /// The one of the last roll, for the next checkpoint to sync.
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

    /// Exchanges what describes the files with a state that was read from other files.
    pub(super) fn swap_stored(&mut self, loaded: &mut Self) {
        // The pattern is exhaustive, so that a new field must be put on one side.
        let Self {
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
