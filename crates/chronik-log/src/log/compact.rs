//! Compaction of one log, which keeps only the last record of each key. It applies to closed segments that are synced,
//! below the recovery point and below the last stable offset.
//!
//! A compaction pass first finds the records that are superseded by a record in the dirty part of the log (module
//! `build`). It then rewrites the closed segments from the log start to the end of the dirty part, one group of
//! segments at a time (modules `rewrite` and `filter`). Each rewritten group replaces its old segments immediately, in
//! a crash-safe way (module `swap`). The journal is not involved, because it holds nothing below the recovery point.
//! The file `cleaner-offset` in the partition's directory records where the clean part ends; if it is lost, cleaning
//! starts over. The module `removal` decides which tombstones and markers may be removed.
//!
//! Maintains invariant I11. The cleaner offset never points beyond the data that was actually cleaned, because
//! truncating the log below the cleaner offset also lowers that offset. Out of scope: scheduling, which is in
//! `manager/cleaner`.

mod build;
mod filter;
mod key_map;
mod pace;
mod range;
mod removal;
mod rewrite;
mod source;
mod splice;
mod superseded;
mod swap;
mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_io::fs::OpenMode;
use chronik_io::task::blocking;
use chronik_io::{ExitCode, fs::read_up_to};
use chronik_types::{Instant, Offset, Timestamp};

use build::{Build, Input, Step};
pub(super) use filter::shows_compaction;
use filter::{Filter, RecordCounts};
pub(crate) use pace::Pace;
use range::{ClosedSegment, Decision, Dirtiness, Limits, decide, groups, measure};
pub use removal::{CleanupOffsets, ReplicaStanding};
use removal::{Expiry, KeptMarkers, Removable, Removal};
use rewrite::Rewrite;
pub(crate) use source::CleanError;
use source::{Source, Walk};
use superseded::Superseded;
use swap::AbortedRecords;
pub(crate) use swap::finish_swaps;
use transactions::{ABORTED_MAX, Aborted, Observed};

use super::gaps::SegmentBounds;
use super::segment::{Segment, file_name};
use super::{Gate, PartitionLog, State};
use crate::batch::checksum;
use crate::error::{FileError, ReadError};
use crate::index::open_if_exists;
use crate::producers::LastBatches;

/// The file in a partition's directory that records where the log's clean part ends.
pub(super) const CLEANED_FILE: &str = "cleaner-offset";

/// A practical lower bound for the size of a record with a unique key, even when compressed.
const RECORD_BYTES_MIN: u64 = 12;

/// How compacted a log is, and what its last compaction did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Compaction {
    /// The log has been compacted below this offset.
    pub cleaned_offset: Offset,
    /// The size of the closed segments below `cleaned_offset`.
    pub clean_bytes: u64,
    /// The size of the closed segments above `cleaned_offset`.
    pub dirty_bytes: u64,
    /// The progress of the current run, if there is one.
    pub running: Option<CompactionProgress>,
    /// The most recent run since the node started.
    pub last_run: Option<CompactionRun>,
    /// If compaction of this log has stopped because a segment was found corrupt, this text gives the reason.
    pub uncleanable: Option<String>,
}

impl Compaction {
    /// The dirty bytes as a percentage of all bytes in closed segments.
    #[must_use]
    pub fn dirty_percent(&self) -> u64 {
        let total = self.clean_bytes + self.dirty_bytes;
        (self.dirty_bytes * 100).checked_div(total).unwrap_or(0)
    }
}

/// The progress of a compaction run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionProgress {
    /// The bytes read so far.
    pub read_bytes: u64,
    /// The total bytes that the run is expected to read. The estimate grows if the keys do not all fit into the key map
    /// at once.
    pub total_bytes: u64,
}

/// The statistics of one compaction run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactionRun {
    /// The wall-clock time at which the run ended.
    pub ended: Timestamp,
    /// The first offset of the dirty part.
    pub from: Offset,
    /// The offset below which the log is now clean.
    pub upto: Offset,
    /// Bytes of the segments read.
    pub bytes_before: u64,
    /// The total size of the segments after the rewrite.
    pub bytes_after: u64,
    /// The number of records read.
    pub records: u64,
    /// The number of records dropped.
    pub records_dropped: u64,
}

/// Whether a log should be compacted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cleanability {
    /// The log should be compacted now. The value is its dirty ratio in millionths.
    Now(u32),
    /// Compaction must wait for time to pass, for a sync, or for the high watermark to advance.
    Later {
        /// Whether a closed segment needs a checkpoint before it can be compacted.
        wants_checkpoint: bool,
    },
    /// There is nothing to compact until another segment is closed.
    Not,
}

/// The compaction state of a log.
#[derive(Debug, Default)]
pub(super) struct Cleaning {
    pub(super) running: Option<CompactionProgress>,
    pub(super) last_run: Option<CompactionRun>,
    /// The number of runs that have ended since the node started, whether or not they succeeded.
    pub(super) ended_runs: u64,
    /// When the last run ended.
    pub(super) last_run_ended: Option<Instant>,
    pub(super) uncleanable: Option<String>,
    pub(super) removal: Removal,
    /// Whether the replica is being rebuilt and still keeps its old log; see the `old_log` module.
    pub(super) has_old_log: bool,
}

/// A pass as planned under the lock.
struct Plan {
    segments: Vec<ClosedSegment>,
    /// When each segment was last written, in milliseconds. A rewritten segment inherits this time.
    begun: Vec<i64>,
    /// All segments, the active one included.
    sources: Vec<Source>,
    limits: Limits,
    dirty: Dirtiness,
    last_batches: LastBatches,
    epoch_starts: BTreeSet<Offset>,
    delete_retention_ms: i64,
    removable: Removable,
    index_interval: u64,
    generation: u64,
}

impl PartitionLog {
    /// The log's compaction status.
    #[must_use]
    pub fn compaction(&self) -> Compaction {
        let state = self.lock();
        let limits = state.limits(Offset::new(i64::MAX), 0);
        let dirt = measure(&state.facts(), &limits, true);
        Compaction {
            cleaned_offset: state.cleaned,
            clean_bytes: dirt.clean_bytes,
            dirty_bytes: dirt.dirty_bytes,
            running: state.cleaning.running,
            last_run: state.cleaning.last_run,
            uncleanable: state.cleaning.uncleanable.clone(),
        }
    }

    /// The number of compactions since the node started, or `None` while one is running. As long as the number is
    /// unchanged, compaction has removed no record.
    #[must_use]
    pub fn ended_compactions(&self) -> Option<u64> {
        let cleaning = &self.lock().cleaning;
        cleaning.running.is_none().then_some(cleaning.ended_runs)
    }

    /// When the cleaner last finished a run on this log.
    pub(crate) fn last_cleaned_at(&self) -> Option<Instant> {
        self.lock().cleaning.last_run_ended
    }

    /// Whether the log is in use and its cleanup policy includes `compact`. Records in such a log must have keys.
    pub(crate) fn is_compacted(&self) -> bool {
        let state = self.lock();
        state.config.cleanup_compact && !matches!(state.gate, Gate::Deleted | Gate::Offline)
    }

    /// Whether the log should be compacted. `stable` is the high watermark (exclusive).
    pub(crate) fn cleanability(
        self: &Arc<Self>,
        stable: Offset,
        standing: ReplicaStanding,
    ) -> Cleanability {
        let transaction_lag = self.transaction_lag_ms();
        let mut state = self.lock();
        let gone = matches!(state.gate, Gate::Deleted | Gate::Offline);
        if gone || !state.config.cleanup_compact || state.cleaning.uncleanable.is_some() {
            return Cleanability::Not;
        }
        let mut limits = state.limits(stable, self.now_ms());
        limits.lag_ms_min = limits.lag_ms_min.max(transaction_lag);
        limits.expired_bytes = state.expired_marker_bytes(standing, limits.now);
        state.snapshots.note_committed(stable);
        let facts = state.facts();
        if state.lacks_roll_snapshot() {
            self.request_snapshot_if_dirty(&mut state, &facts, &limits);
        }
        let dirty = measure(&facts, &limits, false);
        let expiry = state.tombstone_expiry(standing, &facts, &limits, &dirty);
        match (decide(&facts, &limits), expiry) {
            (Decision::Clean(_), _) | (_, Expiry::Now) => Cleanability::Now(dirty.millionths()),
            (Decision::Later, _) => Cleanability::Later {
                wants_checkpoint: facts.iter().any(|segment| !segment.settled),
            },
            (Decision::Nothing, Expiry::Later) => Cleanability::Later {
                wants_checkpoint: false,
            },
            (Decision::Nothing, Expiry::Never) => Cleanability::Not,
        }
    }

    /// Requests a producer snapshot if the closed segments are dirty enough to be compacted. They cannot be compacted
    /// until a durable snapshot covers them.
    fn request_snapshot_if_dirty(
        self: &Arc<Self>,
        state: &mut State,
        segments: &[ClosedSegment],
        limits: &Limits,
    ) {
        let settle = |segment: &ClosedSegment| ClosedSegment {
            settled: true,
            ..*segment
        };
        let settled: Vec<_> = segments.iter().map(settle).collect();
        if let Decision::Clean(dirty) = decide(&settled, limits) {
            self.list_dirty(state);
            if state.snapshots.require_to_cover(dirty.end) {
                self.shared.housekeeper.request_checkpoint();
            }
        }
    }

    /// Compacts the eligible segments. Returns `None` if there was nothing to compact. A corrupt segment makes the log
    /// uncleanable. After any error, the segments that were not replaced yet are unchanged.
    pub(crate) async fn clean(
        self: &Arc<Self>,
        stable: Offset,
        standing: ReplicaStanding,
        pace: &mut Pace,
    ) -> Result<Option<CompactionRun>, CleanError> {
        let Some(plan) = self.plan(stable, standing) else {
            return Ok(None);
        };
        let generation = plan.generation;
        self.lock().cleaning.running = Some(CompactionProgress::default());
        let result = match self.run(plan, pace).await {
            // A file error on a deleted log is not a failure: the log's directory was renamed between two steps of the
            // compaction.
            Err(CleanError::File(_)) if self.is_deleted() => Err(CleanError::Changed),
            result => result,
        };
        self.record_outcome(&result, generation);
        result.map(Some)
    }

    fn record_outcome(&self, result: &Result<CompactionRun, CleanError>, generation: u64) {
        let mut state = self.lock();
        state.cleaning.running = None;
        state.cleaning.ended_runs += 1;
        state.cleaning.last_run_ended = Some(self.shared.env.clock.now());
        match result {
            Ok(run) => state.cleaning.last_run = Some(*run),
            Err(CleanError::Changed) => {}
            // Do not mark the log as uncleanable if it was truncated or deleted meanwhile, because a read that races
            // with such a change can fail with any error.
            Err(_) if state.changes.generation != generation || state.gate == Gate::Deleted => {}
            Err(CleanError::File(error)) if error.is_full() => {}
            Err(error @ (CleanError::File(_) | CleanError::Corrupt(_))) => {
                tracing::error!(
                    event = "uncleanable",
                    log = self.dir_name,
                    %error,
                    "the partition is uncleanable and is no longer compacted"
                );
                state.cleaning.uncleanable = Some(error.to_string());
                if let CleanError::Corrupt(corruption) = error {
                    self.request_scrub(corruption.segment);
                }
            }
        }
    }

    /// Records that the current run has `bytes` left to read.
    fn set_remaining_bytes(&self, bytes: u64) {
        if let Some(running) = &mut self.lock().cleaning.running {
            running.total_bytes = running.read_bytes + bytes;
        }
    }

    /// Counts the bytes that the current run has read and written, and waits as long as the I/O rate limit requires.
    async fn spend(&self, pace: &mut Pace, read: u64, written: u64) -> Result<(), CleanError> {
        self.note_read(read);
        pace.spend(read, written).await
    }

    fn note_read(&self, bytes: u64) {
        if let Some(running) = &mut self.lock().cleaning.running {
            running.read_bytes += bytes;
            running.total_bytes = running.total_bytes.max(running.read_bytes);
        }
    }

    /// The current time, or 0 while the clock is not trusted, so that no record counts as old.
    fn now_ms(&self) -> i64 {
        let now = self.shared.env.clock.trusted_wall();
        now.map_or(0, Timestamp::as_millis)
    }

    /// The compaction lag that this log needs for its transactions. There is none while the clock is not trusted,
    /// because any lag would then stop compaction.
    fn transaction_lag_ms(&self) -> u64 {
        let lag = {
            let config = &self.lock().config;
            config
                .transaction_lag_ms
                .min(config.max_compaction_lag_ms.unwrap_or(u64::MAX))
                * u64::from(config.cleanup_compact)
        };
        if lag > 0 && self.now_ms() > 0 && self.has_transactional_producer() {
            lag
        } else {
            0
        }
    }

    fn plan(&self, stable: Offset, standing: ReplicaStanding) -> Option<Plan> {
        let now = self.now_ms();
        // If the clock is not trusted, `now` is 0, and the delete horizon (`now` plus the tombstone retention) would be
        // too early. Compensate by adding the latest wall-clock time to the retention. The horizon must be based on the
        // real time, because it is stored permanently in the batch.
        let horizon_delay = match now {
            0 => self.shared.env.clock.latest_wall().as_millis(),
            _ => 0,
        };
        let transaction_lag = self.transaction_lag_ms();
        let mut state = self.lock();
        let may = state.config.cleanup_compact && state.cleaning.uncleanable.is_none();
        if state.gate != Gate::Open || !may {
            return None;
        }
        state.snapshots.note_committed(stable);
        let end = state.end_of_aborted_max();
        let mut limits = state.limits(end.map_or(stable, |end| end.min(stable)), now);
        limits.lag_ms_min = limits.lag_ms_min.max(transaction_lag);
        // Cap the size of a rewritten segment, because a larger one would not fit into the disk space that is reserved
        // for it.
        limits.segment_bytes = limits
            .segment_bytes
            .min(self.shared.options.segment_bytes_max);
        let segments = state.facts();
        let dirty = measure(&segments, &limits, false);
        let expiry = state.tombstone_expiry(standing, &segments, &limits, &dirty);
        if dirty.dirty_bytes == 0 && expiry != Expiry::Now {
            return None;
        }
        let removable = state.plan_removal(standing, dirty.end);
        state.changes.lowest_cut = None;
        let source = |segment: &Segment| Source {
            base: segment.base,
            path: segment.path.clone(),
            size: segment.size,
            required_end: state
                .segment_of(segment.base)
                .and_then(|at| state.required_end(at)),
        };
        // Compaction preserves the start of each leader epoch, because replicas use these offsets to find where their
        // logs diverge. Epoch 0 is exempt, because no earlier epoch ends where epoch 0 starts.
        let later_epochs = state
            .epochs
            .entries()
            .iter()
            .filter(|(epoch, _)| epoch.get() > 0);
        Some(Plan {
            begun: state.segments.iter().map(|s| s.arrived_at).collect(),
            sources: state.segments.iter().map(source).collect(),
            last_batches: state.producers.last_batches(),
            epoch_starts: later_epochs.map(|(_, start)| *start).collect(),
            delete_retention_ms: i64::try_from(state.config.delete_retention_ms)
                .map_or(i64::MAX, |ms| ms.saturating_add(horizon_delay)),
            index_interval: state.config.index_interval_bytes,
            generation: state.changes.generation,
            removable,
            segments,
            limits,
            dirty,
        })
    }

    async fn run(
        self: &Arc<Self>,
        mut plan: Plan,
        pace: &mut Pace,
    ) -> Result<CompactionRun, CleanError> {
        let built = self.build(&plan, pace).await?;
        let upto = built.upto;
        self.remove_snapshots_to_compact(upto)?;
        self.store_removal().await?;
        let mut filter = Filter {
            codecs: built.input.codecs,
            superseded: built.superseded,
            upto,
            aborted: built.input.aborted,
            last_batches: std::mem::take(&mut plan.last_batches),
            epoch_starts: std::mem::take(&mut plan.epoch_starts),
            now: plan.limits.now,
            delete_retention_ms: plan.delete_retention_ms,
            removable: plan.removable,
            kept: None,
            kept_markers: KeptMarkers::default(),
            observed: Observed::default(),
            counted: RecordCounts::default(),
        };
        let mut bytes_before = 0;
        let mut bytes_after = 0;
        let groups = groups(&plan.segments, upto, &plan.limits);
        self.set_remaining_bytes(bytes_of(groups.iter().flatten()));
        for group in groups {
            bytes_before += bytes_of(&group);
            filter.counted.changed = false;
            let rewritten = self.rewrite(&plan, &group, filter, pace).await?;
            filter = rewritten.0;
            bytes_after += rewritten.1;
        }
        self.note_cleaned(upto).await?;
        self.lock().cleaning.removal.kept_markers = filter.kept_markers;
        self.note_kept(filter.kept).await?;
        let run = CompactionRun {
            ended: self.shared.env.clock.wall(),
            from: plan.dirty.first,
            upto,
            bytes_before,
            bytes_after,
            records: filter.counted.records,
            records_dropped: filter.counted.dropped,
        };
        tracing::info!(
            event = "compacted",
            log = self.dir_name,
            from = %run.from,
            upto = %run.upto,
            bytes_before,
            bytes_after,
            records = run.records,
            dropped = run.records_dropped,
            "compacted"
        );
        Ok(run)
    }

    /// Finds the records that are superseded by a later record in the dirty part of the log.
    async fn build(self: &Arc<Self>, plan: &Plan, pace: &mut Pace) -> Result<Build, CleanError> {
        let disk = &self.shared.env.disk;
        let rng = &self.shared.env.rng;
        let sources = |from: Offset, upto: Offset| {
            let closed = plan.segments.iter().zip(&plan.sources);
            closed
                .filter(|(facts, _)| facts.next > from && facts.base < upto)
                .map(|(_, source)| source.clone())
                .collect()
        };
        let all_bytes = plan.dirty.dirty_bytes + plan.dirty.clean_bytes;
        // The run first reads the dirty part to collect the keys. It then reads all closed segments to rewrite them.
        self.set_remaining_bytes(plan.dirty.dirty_bytes + all_bytes);
        let aborted = self.find_aborted(plan).await?;
        let secret = [rng.next_u64(), rng.next_u64()];
        let input = Input {
            disk: Arc::clone(disk),
            codecs: self.shared.codecs.clone(),
            clean: sources(Offset::ZERO, plan.dirty.first),
            dirty: sources(plan.dirty.first, plan.dirty.end),
            aborted,
            clean_records: (plan.dirty.clean_bytes / RECORD_BYTES_MIN)
                .min(plan.dirty.first.get().unsigned_abs()),
            bytes_max: self.shared.maintenance().cleaner_dedupe_bytes,
        };
        let mut build = Build::new(
            input,
            Superseded::new(plan.dirty.first, secret),
            plan.dirty.end,
        );
        loop {
            let (back, step) = blocking(move || {
                let step = build.step();
                (build, step)
            })
            .await;
            build = back;
            match step? {
                Step::More(bytes) => self.spend(pace, bytes, 0).await?,
                Step::Rounds(rounds) => self.set_remaining_bytes((rounds + 1) * all_bytes),
                Step::Done => return Ok(build),
            }
        }
    }

    /// The aborted transactions of all segments that the pass may rewrite.
    async fn find_aborted(self: &Arc<Self>, plan: &Plan) -> Result<Aborted, CleanError> {
        let view = self.stable_view(plan.dirty.end);
        let found = self.aborted_transactions(Offset::ZERO..plan.dirty.end, view);
        match found.await {
            Ok(Some(found)) => Ok(Aborted::new(found)),
            Err(ReadError::File(error)) => Err(error.into()),
            Ok(None) | Err(_) => Err(CleanError::Changed),
        }
    }

    /// Rewrites a group of segments and swaps the result in. Returns the filter and the group's new size.
    async fn rewrite(
        self: &Arc<Self>,
        plan: &Plan,
        group: &[ClosedSegment],
        mut filter: Filter,
        pace: &mut Pace,
    ) -> Result<(Filter, u64), CleanError> {
        let (Some(first), Some(last)) = (group.first(), group.last()) else {
            return Ok((filter, 0));
        };
        self.remove_cleaned(first.base)?;
        let of_group = |source: &&Source| first.base <= source.base && source.base < last.next;
        let sources = plan.sources.iter().filter(of_group).cloned().collect();
        let at = plan.segments.iter().position(|s| s.base == last.base);
        let begun = at.map_or(plan.limits.now, |at| plan.begun[at]);
        let mut rewrite = Rewrite {
            shared: Arc::clone(&self.shared),
            walk: Walk::new(&self.shared.env.disk, sources),
            cleaned: Segment::new_cleaned(&self.dir, first.base, begun),
            index_interval: plan.index_interval,
        };
        let before = filter.counted;
        let result = loop {
            if let Err(error) = self.check_free_space() {
                break Err(error);
            }
            let (back, filter_back, step) = blocking(move || {
                let step = rewrite.step(&mut filter);
                (rewrite, filter, step)
            })
            .await;
            rewrite = back;
            filter = filter_back;
            match step {
                Ok(Some((read, written))) => {
                    if let Err(error) = self.spend(pace, read, written).await {
                        break Err(error);
                    }
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        let worth_it = group.len() > 1 || filter.counted.changed;
        let result = match result {
            Ok(()) if worth_it => self.sync_cleaned(&mut rewrite).await,
            done => done,
        };
        let bounds = SegmentBounds {
            base: first.base,
            bytes: rewrite.cleaned.size,
            next: group.last().map_or(first.next, |last| last.next),
        };
        let result = match result {
            Ok(()) if worth_it => self.allow_gap(bounds).await.map_err(CleanError::from),
            done => done,
        };
        if result.is_err() || !worth_it {
            self.discard(rewrite.cleaned);
            result?;
            return Ok((filter, first.bytes));
        }
        rewrite.cleaned.store_arrival(&self.shared);
        let bytes = rewrite.cleaned.size;
        self.swap(group, rewrite.cleaned, AbortedRecords::Removed)
            .await?;
        pace.dropped(filter.counted.dropped - before.dropped);
        Ok((filter, bytes))
    }

    /// Fails if free disk space is below the reserve. The old segments are deleted only after the new one is complete,
    /// so a rewrite must not use up the space that other writes need.
    pub(super) fn check_free_space(&self) -> Result<(), CleanError> {
        let least = self.shared.options.cleaner_free_bytes_min;
        let space = self.shared.env.disk.space(&self.dir);
        // A filesystem that does not report its free space is assumed to have enough.
        if space.is_ok_and(|space| space.available < least) {
            let full = std::io::ErrorKind::StorageFull.into();
            return Err(FileError::new("rewrite a segment of", &self.dir, full).into());
        }
        Ok(())
    }

    async fn sync_cleaned(&self, rewrite: &mut Rewrite) -> Result<(), CleanError> {
        for (path, file) in rewrite.files()? {
            if let Err(e) = file.sync().await {
                self.fatal(FileError::new("sync", &path, e)).await?;
            }
        }
        if let Err(e) = self.shared.env.disk.sync_dir(&self.dir).await {
            self.fatal(FileError::new("sync", &self.dir, e)).await?;
        }
        rewrite.cleaned.dirty = false;
        rewrite.cleaned.offsets.set_clean();
        rewrite.cleaned.times.set_clean();
        Ok(())
    }

    /// Ends the process after a failed sync. However, if the sync failed because the directory was renamed, returns
    /// [`CleanError::Changed`] instead. Deleting the log or rebuilding the replica renames the directory.
    pub(super) async fn fatal(&self, error: FileError) -> Result<(), CleanError> {
        let is_missing = error.source.kind() == std::io::ErrorKind::NotFound;
        if self.is_deleted() || (is_missing && self.lock().changes.lowest_cut.is_some()) {
            return Err(CleanError::Changed);
        }
        let exit = &self.shared.env.exit;
        exit.fatal(ExitCode::Storage, &error.to_string()).await
    }

    /// Deletes the files of a rewritten segment that will not be used. Any file that cannot be deleted now is removed
    /// by the next compaction pass or at the next startup.
    fn discard(&self, mut cleaned: Segment) {
        cleaned.dirty = false;
        cleaned.close_if_clean(&self.shared);
        let _ = self.remove_cleaned(cleaned.base);
    }

    fn remove_cleaned(&self, base: Offset) -> Result<(), FileError> {
        for suffix in [".log.cleaned", ".index.cleaned", ".timeindex.cleaned"] {
            self.remove_if_exists(&file_name(base, suffix))?;
        }
        Ok(())
    }

    /// Durably records that the log is clean below `upto`.
    async fn note_cleaned(&self, upto: Offset) -> Result<(), CleanError> {
        let _alone = self.rewriting.lock().await;
        let temporary = format!("{CLEANED_FILE}.tmp");
        let text = encode_cleaned(upto).into_bytes();
        let (path, file, _) = self.write_whole(&temporary, text)?;
        if let Err(e) = file.sync().await {
            self.fatal(FileError::new("sync", &path, e)).await?;
        }
        {
            let mut state = self.lock();
            // Do not store the cleaner offset if the log was deleted or truncated meanwhile. After a deletion, the
            // directory may belong to another topic. After a truncation, the offsets below `upto` may no longer be
            // clean.
            if state.gate == Gate::Deleted
                || state.journal.pending.is_some()
                || state.changes.lowest_cut.is_some()
            {
                return Err(CleanError::Changed);
            }
            let to = self.dir.join(CLEANED_FILE);
            let renamed = self.shared.env.disk.rename(&path, &to);
            renamed.map_err(|e| FileError::new("rename", &to, e))?;
            state.cleaned = upto;
        }
        match self.shared.env.disk.sync_dir(&self.dir).await {
            Ok(()) => Ok(()),
            Err(e) => self.fatal(FileError::new("sync", &self.dir, e)).await,
        }
    }

    /// Durably lowers the cleaner offset to `from`, so that the next compaction reads the keys from there again.
    pub(super) async fn mark_dirty_from(&self, from: Offset) -> Result<(), CleanError> {
        // Make the removal offset durable first (see the `removal` module). Once the cleaner offset is lowered, the
        // removal offset cannot be raised again until the next compaction has ended.
        self.store_removal().await?;
        {
            let mut state = self.lock();
            if state.gate == Gate::Deleted || !state.is_compacted_beyond(from) {
                return Ok(());
            }
            self.truncate_cleaner_offset(&mut state, from)?;
        }
        match self.shared.env.disk.sync_dir(&self.dir).await {
            Ok(()) => Ok(()),
            Err(e) => self.fatal(FileError::new("sync", &self.dir, e)).await,
        }
    }

    /// Updates the compaction state after the log was truncated to `to`, or reset to start there.
    pub(super) fn truncate_cleaner_offset(
        &self,
        state: &mut State,
        to: Offset,
    ) -> Result<(), FileError> {
        state.changes.lowest_cut =
            Some(state.changes.lowest_cut.map_or(to, |lowest| lowest.min(to)));
        state.cleaning.removal.on_cut();
        if to < state.cleaned {
            self.remove_if_exists(CLEANED_FILE)?;
            state.directory.names_dirty = true;
            state.cleaned = to;
        }
        Ok(())
    }

    /// Reads the cleaner offset and the removal offset at startup.
    pub(super) fn load_cleaned(&self, state: &mut State, cut: Offset) -> Result<(), FileError> {
        self.load_cleaner_offset(state, cut)?;
        self.load_removal(state)
    }

    /// Reads the cleaner offset. A stored offset beyond `cut` is ignored, because a truncation has removed the records
    /// there.
    fn load_cleaner_offset(&self, state: &mut State, cut: Offset) -> Result<(), FileError> {
        let path = self.dir.join(CLEANED_FILE);
        let disk = &*self.shared.env.disk;
        let Some(file) = open_if_exists(disk, &path, OpenMode::Read)? else {
            return Ok(());
        };
        let bytes = read_up_to(&*file, 0, 64).map_err(|e| FileError::new("read", &path, e))?;
        let cleaned = decode_cleaned(&bytes);
        if cleaned.is_none() {
            tracing::warn!(
                event = "cleaner_offset_ignored",
                path = %path.display(),
                "the cleaner offset is corrupt; compacting the log from its start"
            );
        }
        match cleaned {
            Some(cleaned) if cleaned <= cut => state.cleaned = cleaned,
            _ => {
                self.remove_if_exists(CLEANED_FILE)?;
                state.directory.names_dirty = true;
            }
        }
        Ok(())
    }
}

fn bytes_of<'a>(segments: impl IntoIterator<Item = &'a ClosedSegment>) -> u64 {
    segments.into_iter().map(|segment| segment.bytes).sum()
}

/// The text of a `cleaner-offset` file: the version, the offset, and the CRC-32C of those two lines.
fn encode_cleaned(offset: Offset) -> String {
    let text = format!("0\n{offset}\n");
    format!("{text}{:08x}\n", checksum(text.as_bytes()))
}

/// Parses a `cleaner-offset` file. Returns `None` if it is malformed. Files from earlier releases have no checksum.
pub(crate) fn decode_cleaned(bytes: &[u8]) -> Option<Offset> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (offset, rest) = text.strip_prefix("0\n")?.split_once('\n')?;
    let offset = Offset::new(offset.parse().ok()?);
    (rest.is_empty() || text == encode_cleaned(offset)).then_some(offset)
}

impl State {
    /// Whether the next compaction would treat the record at `offset` as clean.
    pub(super) fn is_compacted_beyond(&self, offset: Offset) -> bool {
        self.config.cleanup_compact && self.cleaned > offset
    }

    /// Summarizes the closed segments for planning a compaction.
    fn facts(&self) -> Vec<ClosedSegment> {
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs
            .map(|(segment, next)| ClosedSegment {
                base: segment.base,
                next: next.base,
                bytes: segment.size,
                index_bytes: segment.offsets.bytes().max(segment.times.bytes()),
                newest: segment
                    .max_timestamp
                    .map(|_| super::retention::newest(segment)),
                oldest: segment
                    .first_timestamp
                    .filter(|first| *first >= 0)
                    .unwrap_or(segment.begun),
                settled: segment.is_synced() && self.is_below_recovery_point(next.base),
            })
            .collect()
    }

    /// Returns the offset at which a compaction pass must end, to limit the number of aborted transactions that it
    /// handles. The pass ends after the dirty segment in which the count reaches [`ABORTED_MAX`]. Returns `None` if the
    /// limit is not reached before the last segment.
    fn end_of_aborted_max(&self) -> Option<Offset> {
        let mut count = 0;
        let first = self.segment_of(self.cleaned.max(self.log_start));
        for segment in self.segments.range(first.unwrap_or(0)..) {
            if count >= ABORTED_MAX {
                return Some(segment.base);
            }
            let index = segment.aborted.as_ref();
            count += index.map_or(0, |index| u64::from(index.digest().entries));
        }
        None
    }

    fn limits(&self, stable: Offset, now: i64) -> Limits {
        let stable = self
            .producers
            .last_stable_offset(stable.min(self.durable_end));
        let unverified = self.unverified().map(|range| range.start);
        Limits {
            cleaned: self.cleaned.max(self.log_start),
            stable: unverified.map_or(stable, |start| start.min(stable)),
            now,
            expired_bytes: 0,
            dirty_millionths_min: self.config.min_cleanable_dirty_millionths,
            lag_ms_min: self.config.min_compaction_lag_ms,
            lag_ms_max: self.config.max_compaction_lag_ms,
            segment_bytes: self.config.segment_bytes,
            index_bytes_max: self.config.segment_index_bytes,
        }
    }
}
