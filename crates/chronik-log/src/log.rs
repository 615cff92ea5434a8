//! The log of one partition: segments, indexes, leader epochs, producer state, and its journal state.
//!
//! The log's state is a struct behind a briefly held synchronous lock. `State::check_invariants` checks that log start
//! <= durable end <= log end. Segments are ordered, and the last one is active. Each change gets an operation number
//! under the lock, and enters the journal's queue in that order. Maintains I1 (the durable end advances only after a
//! sync) and I7 (with [`crate::producers`]). Out of scope: the high watermark and replication.
//!
//! - `append`: appends on leaders and followers.
//! - `read`, `time`: reads by offset, and lookups by timestamp.
//! - `change`: truncation, reset, log start offset, durability and deletion.
//! - `checkpoint`: syncs segments, so that their journal records can be dropped.
//! - `recover`: recovery from the files and the journal.
//! - `retention`, `compact`: the two cleanup policies.
//! - `verifier`, `scrub`, `index_builder`: check batches and segments, and rebuild indexes.
//! - `damage`: corrupt ranges and their repair.
//! - `gaps`: missing segments.
//! - `owner`: the topic id of a directory.
//! - `snapshots`: when the producer state is written, and which of its files stay.
//! - `old_log`: what a replica keeps while it is rebuilt.
//! - `trash`: records that are kept for an undo.
//! - `state`: everything behind the lock.
//! - `closed`: totals of the closed segments.
//! - `expiry`: producers that have stopped writing.
//! - `transactions`: markers, the last stable offset and aborted transactions.

mod append;
pub(crate) mod arrival;
mod change;
mod checkpoint;
mod closed;
mod compact;
mod damage;
mod eviction;
mod expiry;
mod gaps;
mod import;
mod index_builder;
mod old_log;
mod owner;
mod read;
mod recover;
mod retention;
mod scan;
mod scrub;
mod segment;
mod snapshots;
mod state;
mod time;
mod transactions;
mod trash;
mod verifier;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_io::sync::{Mutex, MutexGuard};
use chronik_types::{
    Durability, LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicName,
    TopicPartition, debug_check,
};

pub use append::{AppendAsLeader, Appended};
pub(crate) use checkpoint::{Scope, sync};
pub(crate) use compact::{CleanError, Cleanability, Pace, decode_cleaned, finish_swaps};
pub use compact::{CleanupOffsets, Compaction, CompactionProgress, CompactionRun, ReplicaStanding};
pub use damage::{CorruptRange, Finding};
pub use eviction::LocalRetention;
pub(crate) use gaps::{FILE_NAME as GAPS_FILE, SegmentBounds, read_gaps};
pub use import::AppendImported;
pub(crate) use old_log::find_old_logs;
pub use read::ahead::{UpcomingRead, read_ahead};
pub use read::cursor::ReadCursor;
pub use read::{LogRead, region::FileRegion};
pub use recover::Loss;
pub(crate) use recover::{Failed, RecoveryPlan, dir_name_of, is_partition_dir};
pub use retention::{DeletedSegment, NextDeletion, Retained};
pub use scrub::SegmentScrub;
use segment::Segment;
pub use segment::SegmentInfo;
use state::{Gate, State, Written};
pub use transactions::StableView;
pub use verifier::Damage;

use crate::config::LogConfig;
use crate::error::FileError;
use crate::journal::backlog::BacklogPermit;
use crate::journal::queue;
use crate::journal::record::{LogId, Record, State as JournalState};
use crate::producers::ActiveProducer;
use crate::shared::SharedState;

/// The state that a log shares with the other logs of its data directory.
pub(crate) type Shared = SharedState<PartitionLog>;

/// An operation of a log in the journal's queue.
pub(crate) type Entry = queue::Entry<PartitionLog>;

/// The file that holds the topic id of a partition's directory, in Kafka's format.
pub(crate) const OWNER_FILE: &str = "partition.metadata";

/// Identifies a log's partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionKey {
    /// The topic's name, which also names the directory.
    pub topic: TopicName,
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: PartitionId,
}

impl PartitionKey {
    /// The topic name and the partition index.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topic.clone(),
            partition: self.partition,
        }
    }
}

/// A consistent snapshot of a log's offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogOffsets {
    /// The first offset that may be read.
    pub log_start: Offset,
    /// The exclusive end of the synced records. For a `quorum-memory` log, this equals the log end offset.
    pub durable_end: Offset,
    /// The offset of the next record.
    pub log_end: Offset,
}

/// One partition's log. It is shared as an `Arc`, and every method briefly takes its lock.
#[derive(Debug)]
pub struct PartitionLog {
    key: PartitionKey,
    dir_name: String,
    dir: PathBuf,
    shared: Arc<Shared>,
    state: Mutex<State>,
    /// Held while a compaction renames files, so that truncations and resets wait until the renaming has finished.
    rewriting: tokio::sync::Mutex<()>,
    /// The greatest operation number the journal writer has put into a frame.
    written: AtomicU64,
    salvaged_end: std::sync::OnceLock<Offset>,
}

impl PartitionLog {
    /// A log without any data.
    pub(crate) fn new(
        shared: Arc<Shared>,
        key: PartitionKey,
        class: Durability,
        config: LogConfig,
    ) -> Self {
        let dir_name = dir_name_of(&key.topic, key.partition);
        let jitter = (shared.env.rng.next_u64() & 0xffff) as u16;
        let state = State::new(class, config, shared.producer_memory.new_charge(), jitter);
        Self {
            dir: shared.layout.partition(&dir_name),
            dir_name,
            key,
            state: Mutex::new(state),
            shared,
            rewriting: tokio::sync::Mutex::default(),
            written: AtomicU64::new(0),
            salvaged_end: std::sync::OnceLock::new(),
        }
    }

    /// Records that a salvage may have removed the records from `end` on.
    pub fn note_salvaged(&self, end: Offset) {
        self.salvaged_end.get_or_init(|| end);
    }

    /// The offset of [`Self::note_salvaged`].
    #[must_use]
    pub fn salvaged_end(&self) -> Option<Offset> {
        self.salvaged_end.get().copied()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The log's partition.
    #[must_use]
    pub fn key(&self) -> &PartitionKey {
        &self.key
    }

    pub(crate) fn id(&self) -> LogId {
        self.key.id()
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn dir_name(&self) -> &str {
        &self.dir_name
    }

    /// Log start, durable end and log end, at one moment.
    #[must_use]
    pub fn offsets(&self) -> LogOffsets {
        let state = self.lock();
        LogOffsets {
            log_start: state.log_start,
            durable_end: state.durable_end,
            log_end: state.log_end,
        }
    }

    /// Waits until everything below `upto` (exclusive) is durable, or the log is deleted. This method is for tools and
    /// tests. The server is notified through the log manager's listener instead.
    pub async fn durable(&self, upto: Offset) {
        loop {
            let offsets = self.offsets();
            // The target is capped at the log end, because a truncation may remove the awaited records.
            if offsets.durable_end >= upto.min(offsets.log_end) || self.is_deleted() {
                return;
            }
            self.shared.journal.queue.flush().await;
        }
    }

    /// The log's current durability.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.lock().class
    }

    /// Whether recovery found the log corrupt.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.lock().gate == Gate::Offline
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.lock().gate == Gate::Deleted
    }

    /// Whether the log is deleted or offline. No checkpoint will cover the operations of such a log.
    pub(crate) fn is_out_of_use(&self) -> bool {
        matches!(self.lock().gate, Gate::Deleted | Gate::Offline)
    }

    /// Whether a checkpoint has made an operation durable, so that it needs no journal record.
    pub(crate) fn is_checkpointed(&self, operation: u64) -> bool {
        operation <= self.lock().journal.journaled_covered
    }

    /// Whether a checkpoint has synced all records below `end`. If the log now ends before `end`, only the records up
    /// to the log end count.
    pub(crate) fn is_synced_below(&self, end: Offset) -> bool {
        let state = self.lock();
        state.checkpoints.journaled_point.offset >= end.min(state.log_end)
    }

    /// See [`LogManager::wait_for_journal_space`](crate::LogManager::wait_for_journal_space).
    pub async fn wait_for_journal_space(&self) {
        self.shared.journal.queue.wait_for_journal_space().await;
    }

    /// Waits until the disk can take `bytes` more of a backlog without delaying other appends for long. The permit is
    /// valid for all logs of the node; see [`Self::append_backlog`].
    pub async fn admit_backlog(&self, bytes: usize) -> BacklogPermit {
        let journal = &self.shared.journal;
        let pending_bytes = || journal.queue.pending_bytes();
        journal
            .backlog
            .admit(&self.shared.env.clock, bytes as u64, pending_bytes)
            .await
    }

    /// Whether the journal is nearly full and the housekeeper is still busy with a checkpoint or with preparing a file.
    /// All appends stop when the journal is full, so callers should postpone appends that can wait.
    #[must_use]
    pub fn is_journal_low_on_space(&self) -> bool {
        self.shared.housekeeper.is_busy() && self.shared.journal.files.is_low_on_space()
    }

    /// Whether any log on this node has appends that are waiting for a journal sync.
    #[must_use]
    pub fn is_journal_busy(&self) -> bool {
        self.shared.journal.queue.pending_bytes() > 0
    }

    /// The settings in force.
    #[must_use]
    pub fn config(&self) -> LogConfig {
        self.lock().config.clone()
    }

    /// Changes the settings, from the next append on.
    pub fn set_config(self: &Arc<Self>, config: LogConfig) {
        let compact = config.cleanup_compact;
        let now = self.shared.env.clock.now();
        {
            let mut state = self.lock();
            state.config = config;
            state.grace.begin(now);
            self.check_gaps(&mut state);
        }
        if compact {
            self.shared.cleaner.add_candidate(self.id(), self);
        }
    }

    /// The newest leader epoch.
    #[must_use]
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.lock().epochs.latest()
    }

    /// Returns the largest known epoch that is not above `epoch`, with that epoch's exclusive end offset. This is the
    /// answer to an OffsetForLeaderEpoch request.
    #[must_use]
    pub fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let state = self.lock();
        state.epochs.end_of(epoch, state.log_end)
    }

    /// The leader epoch the record at `offset` was written in.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.lock().epochs.epoch_at(offset)
    }

    /// All leader epochs with their start offsets.
    #[must_use]
    pub fn epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.lock().epochs.entries().to_vec()
    }

    /// The idempotent producers that have state in this log. Listing them does not block appends.
    #[must_use]
    pub fn producers(&self) -> Vec<ActiveProducer> {
        let producers = self.lock().producers.clone();
        producers.describe()
    }

    /// Whether the log has state for a producer that has ended a transaction in it.
    #[must_use]
    pub fn has_transactional_producer(&self) -> bool {
        let producers = self.lock().producers.clone();
        producers.any_has_marker()
    }

    /// The producers with an open transaction.
    #[must_use]
    pub fn producers_in_transactions(&self) -> Vec<ActiveProducer> {
        self.lock().producers.describe_open()
    }

    /// Whether the log checks the sequences of an idempotent producer.
    #[must_use]
    pub fn has_producer(&self, id: ProducerId) -> bool {
        let state = self.lock();
        let producers = &state.producers;
        producers.contains(id) && !producers.last_wrote_before(id, state.restored_at())
    }

    /// The greatest producer id in this range for which the log has state.
    #[must_use]
    pub fn last_producer_among(&self, ids: Range<ProducerId>) -> Option<ProducerId> {
        self.lock().producers.last_among(ids)
    }

    /// Bytes of all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.lock().size_bytes()
    }

    /// When the active segment was last written, by the wall clock.
    #[must_use]
    pub fn last_append_time(&self) -> Option<Timestamp> {
        Some(Timestamp::from_millis(
            self.lock().segments.back()?.written_at,
        ))
    }

    /// The segments, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.lock().segments.iter().map(Segment::info).collect()
    }

    /// Whether the record at `offset` was appended so recently that its bytes are still in the page cache. If so, a
    /// runtime worker may read the log from that offset without blocking.
    #[must_use]
    pub fn is_recent(&self, offset: Offset) -> bool {
        let state = self.lock();
        let now = self.shared.appended.load(Ordering::Relaxed);
        let oldest = now.saturating_sub(self.shared.options.recent_bytes);
        let first = state.recent.iter().find(|mark| mark.1 >= oldest);
        offset >= state.log_end || first.is_some_and(|mark| mark.0 <= offset)
    }

    /// The log's current state as a journal record.
    pub(crate) fn state_record(&self) -> Record {
        let state = self.lock();
        Record::State(self.journal_state(&state))
    }

    fn journal_state(&self, state: &State) -> JournalState {
        JournalState {
            name: self.key.topic.clone(),
            class: state.class,
            offline: state.gate == Gate::Offline,
            covered: state.journal.covered,
            journaled: self.written.load(Ordering::Relaxed),
            recovery_point: state.checkpoints.recovery_point,
            log_start: state.journaled_start,
        }
    }

    /// Records that `operation` is being written to the journal. If `record` is a state record, this also stores the
    /// greatest operation number written so far in the record. The journal writer calls this just before it puts a
    /// record into a frame.
    pub(crate) fn note_written(&self, operation: u64, record: &mut Record) {
        let before = self.written.fetch_max(operation, Ordering::Relaxed);
        assert!(
            operation == 0 || operation > before,
            "operation {operation} of {} is journaled after operation {before}",
            self.dir_name
        );
        let written = before.max(operation);
        if let Record::State(state) = record {
            state.journaled = written;
        }
    }

    /// Applies a record that has become durable in the journal file `sequence`. Returns the durable end offset if that
    /// offset has advanced.
    pub(crate) fn journaled(
        self: &Arc<Self>,
        operation: u64,
        record: &Record,
        sequence: u64,
    ) -> Result<Option<Offset>, FileError> {
        let mut state = self.lock();
        assert!(
            operation <= state.journal.assigned,
            "operation {operation} of {} is durable but was never queued",
            self.dir_name
        );
        if operation > state.journal.covered {
            match state.journal.uncovered.back_mut() {
                Some(last) if last.0 == sequence => last.1 = operation,
                _ => state.journal.uncovered.push_back((sequence, operation)),
            }
            self.list_dirty(&mut state);
        }
        let before = state.durable_end;
        match record {
            Record::Append { batches, .. } => {
                let last = batches.iter().last();
                let end = last.map_or(before, |(header, _)| header.next_offset());
                state.durable_end = before.max(end);
            }
            Record::Truncate { to } => self.apply_truncate(&mut state, *to)?,
            Record::Reset { start } => self.apply_reset(&mut state, *start)?,
            Record::LogStart { start } => {
                state.journaled_start = state.journaled_start.max(*start);
            }
            Record::State(journaled) => {
                state.checkpoints.journaled_point = journaled.recovery_point;
                state.journal.journaled_covered = journaled.covered;
                state.note_journaled_snapshot();
            }
            Record::Create { .. } => state.journal.is_created = true,
            Record::Delete { .. } | Record::Epoch { .. } => {}
        }
        state.check_invariants();
        Ok((state.durable_end > before).then_some(state.durable_end))
    }

    fn list_dirty(self: &Arc<Self>, state: &mut State) {
        if !state.journal.listed_dirty {
            state.journal.listed_dirty = true;
            self.shared.housekeeper.add_dirty(self.id(), self);
        }
    }

    /// Queues an operation under the next operation number. Returns false once the journal is closed.
    fn enqueue(
        self: &Arc<Self>,
        state: &mut State,
        record: Record,
        done: Option<tokio::sync::oneshot::Sender<()>>,
    ) -> bool {
        let entry = self.numbered_entry(state, record);
        self.shared.journal.queue.push(Entry { done, ..entry })
    }

    /// Gives an operation the next operation number. The caller must queue the entry before it unlocks the log.
    fn numbered_entry(self: &Arc<Self>, state: &mut State, record: Record) -> Entry {
        state.journal.assigned += 1;
        self.list_dirty(state);
        Entry {
            log: Arc::clone(self),
            operation: state.journal.assigned,
            record,
            done: None,
            backlog: None,
            index: 0,
        }
    }

    /// Queues a record that has no operation number.
    fn enqueue_unnumbered(
        self: &Arc<Self>,
        record: Record,
        done: Option<tokio::sync::oneshot::Sender<()>>,
    ) -> bool {
        self.shared.journal.queue.push(Entry {
            log: Arc::clone(self),
            operation: 0,
            record,
            done,
            backlog: None,
            index: 0,
        })
    }

    /// Queues the record of the log's creation.
    pub(crate) fn enqueue_create(self: &Arc<Self>) -> bool {
        let class = self.durability();
        let name = self.key.topic.clone();
        self.enqueue_unnumbered(Record::Create { name, class }, None)
    }
}

impl State {
    /// Counters that detect whether a reader's file position has become invalid. The first changes when data is
    /// removed, for example by a truncation. The second changes when a segment is rewritten, for example by a
    /// compaction.
    fn generations(&self) -> (u64, u64) {
        (self.changes.generation, self.changes.rewrites)
    }

    fn active(&mut self) -> Option<&mut Segment> {
        self.segments.back_mut()
    }

    /// The index of the segment whose offset range includes `offset`.
    fn segment_of(&self, offset: Offset) -> Option<usize> {
        self.segments
            .partition_point(|segment| segment.base <= offset)
            .checked_sub(1)
    }

    /// Whether a restart could skip replaying the segment that ends at offset `next`. The segment must be below the
    /// in-memory recovery point and below the journaled recovery point. It must also be covered by the producer
    /// snapshot that a restart would load.
    fn is_below_recovery_point(&self, next: Offset) -> bool {
        // The comparison uses the segments of the recovery points, not their offsets. Comparing offsets could allow the
        // deletion of the segment from which the next recovery starts.
        let below = |segment: Option<Offset>| segment.is_some_and(|segment| next <= segment);
        below(self.checkpoints.recovery_point.segment)
            && below(self.checkpoints.journaled_point.segment)
            && self.snapshots.covers(next)
    }

    /// Updates the memory accounting for producer state, after the number of producers may have changed.
    fn charge_producers(&mut self) {
        self.producer_charge.set(self.producers.len());
    }

    fn check_invariants(&self) {
        debug_check!(
            self.durable_end <= self.log_end,
            "the durable offset is beyond the log end offset"
        );
        debug_check!(
            self.log_start <= self.log_end,
            "the log start offset is beyond the log end offset"
        );
        debug_check!(
            self.journal.covered <= self.journal.assigned,
            "a checkpoint covers an operation that was never made"
        );
        debug_check!(
            self.segments
                .back()
                .is_none_or(|active| active.base <= self.log_end),
            "the active segment begins beyond the end"
        );
    }
}
