//! Table maintenance: merges small files, removes expired rows, and sweeps superseded snapshots.
//!
//! Invariant: nothing is removed on the basis of a clock that may be far off. A table that changes is swept regularly,
//! and an idle table is swept until only its current snapshot is left.

use std::time::Duration;

use chronik_iceberg::data_file::{DataFile, FileWriter};
use chronik_iceberg::manifest::Entry;
use chronik_iceberg::{Change, Commit, Metadata, files_to_merge};
use chronik_types::Instant;
use futures_util::future::try_join_all;

use super::{Task, guarded};
use crate::limits::Share;
use crate::rows::{TIMESTAMP_COLUMN_ID, older_than};
use crate::{Error, erasure};

/// The log target of this module. It must not change, because operators' logging configurations can refer to it.
const LOGGER: &str = "chronik_tables::task::upkeep";

/// The interval between sweeps is the length of the table's history, and the interval between retention passes is the
/// retention time. Both are clamped to these bounds.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
const RETENTION_INTERVAL_MAX: Duration = Duration::from_secs(86_400);
/// How long a merge or a rewrite waits for memory. The table's rounds are blocked meanwhile.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(3);
/// The longest delay before the next retention pass, even if the oldest row expires later.
const RETENTION_WAIT_MAX: Duration = Duration::from_secs(30 * 86_400);

#[derive(Default)]
pub(super) struct Maintenance {
    next_sweep: Option<Instant>,
    next_retention: Option<Instant>,
    has_planned_retention: bool,
    /// Whether a merge has failed or was postponed. The next sweep retries it, because an idle table has no commit that
    /// would trigger it.
    is_merge_due: bool,
    /// The number of consecutive failures of the sweep (or the merge before it), and of the retention step.
    sweep_failures: u32,
    retention_failures: u32,
    /// The retention cutoff in microseconds. It is fixed during a pass, because with an advancing cutoff more rows
    /// would keep expiring, and the pass would rewrite its last file forever.
    cutoff: Option<i64>,
}

impl Maintenance {
    pub(super) fn next(&self) -> Option<Instant> {
        self.next_sweep.into_iter().chain(self.next_retention).min()
    }
}

enum Retention {
    /// More rows may have expired.
    Unfinished,
    /// No row has expired. Holds the oldest timestamp in microseconds.
    Done(Option<i64>),
}

impl Task {
    /// Schedules a sweep and a retention pass, because the table may be about to change.
    pub(super) fn plan_maintenance(&mut self) {
        self.plan_sweep();
        let Some(interval) = self.retention_interval() else {
            return;
        };
        // Run the first pass early. Otherwise a table that moves to another writer more than once per interval would
        // never get a pass.
        let is_first = !std::mem::replace(&mut self.maintenance.has_planned_retention, true);
        let at = self.now() + if is_first { INTERVAL_MIN } else { interval };
        schedule_by(&mut self.maintenance.next_retention, at);
    }

    /// Runs only one step of each maintenance job that is due, so that rounds can continue in between.
    pub(super) async fn run_maintenance(&mut self) {
        let now = self.now();
        if self
            .maintenance
            .next_retention
            .take_if(|at| *at <= now)
            .is_some()
        {
            let step = guarded(self.apply_retention()).await;
            self.plan_retention(&step);
            self.report("trim", step.err(), |status| &mut status.retention_error);
        }
        if self
            .maintenance
            .next_sweep
            .take_if(|at| *at <= now)
            .is_some()
        {
            if self.maintenance.is_merge_due {
                let merged = guarded(async { self.merge(self.load_own().await?).await }).await;
                self.report_merge(merged);
            }
            let has_history = guarded(self.sweep()).await;
            if !matches!(has_history, Ok(false)) {
                self.plan_sweep();
            }
            let has_failed = has_history.is_err() || self.maintenance.is_merge_due;
            self.maintenance.sweep_failures =
                u32::from(has_failed) * (self.maintenance.sweep_failures + 1);
            if has_failed {
                self.plan_retry();
            }
            self.report("sweep", has_history.err(), |status| &mut status.sweep_error);
        }
    }

    pub(super) fn report_merge(&mut self, merged: Result<bool, Error>) {
        self.maintenance.is_merge_due = !matches!(merged, Ok(true));
        if self.maintenance.is_merge_due {
            self.plan_retry();
        }
        self.report("merge", merged.err(), |status| &mut status.merge_error);
    }

    /// Merges small files if a merge is due. `base` must have just been found to be the newest version. Returns false
    /// if a merge is due but must wait.
    pub(super) async fn merge(&self, base: Metadata) -> Result<bool, Error> {
        let current = self.table.current(&base).await?;
        let Some(run) = files_to_merge(&current.small_files) else {
            return Ok(true);
        };
        let parts = &current.small_files[run];
        let Some(_memory) = self
            .reserve(bytes_of(parts))
            .await
            .filter(|_| !self.is_counting())
        else {
            return Ok(false);
        };
        let file = self.join(&base, parts).await?;
        let rows: i64 = parts.iter().map(|part| part.statistics.rows).sum();
        assert_eq!(file.statistics.rows, rows, "a merge keeps the rows");
        let change = Change::replace(parts, Some(file));
        let committed = self
            .table
            .commit_change(base, current, change, self.now_ms());
        committed.await.map(|_| true)
    }

    pub(super) async fn reserve(&self, bytes: usize) -> Option<Share<'_>> {
        let limits = &self.shared.limits;
        limits
            .wait_for_memory(bytes, MEMORY_WAIT_MAX)
            .await
            .then(|| limits.hold(bytes))
    }

    /// Removes the expired snapshots from `metadata`, and returns their number.
    pub(super) fn expire(&self, metadata: &mut Metadata) -> usize {
        let superseded = self.trusted_ms_ago(self.settings.history);
        superseded.map_or(0, |superseded| metadata.expire_snapshots(superseded))
    }

    /// Drops the fully expired files of one manifest, or else rewrites one partly expired file.
    async fn apply_retention(&mut self) -> Result<Retention, Error> {
        let cutoff_ms = self
            .settings
            .retention
            .and_then(|retention| self.trusted_ms_ago(retention));
        let cutoff = cutoff_ms.map_or(i64::MIN, |millis| millis.saturating_mul(1_000));
        let cutoff = *self.maintenance.cutoff.get_or_insert(cutoff);
        let mut base = self.load_own().await?;
        let mut current = self.table.current(&base).await?;
        let mut oldest = None;
        let times = |entry: &Entry| entry.statistics.long_bounds(TIMESTAMP_COLUMN_ID);
        for manifest in current.manifests.clone() {
            let entries = self.table.live_files(Some(&manifest)).await?;
            let starts = entries
                .iter()
                .filter_map(|entry| Some(*times(entry)?.start()));
            oldest = starts.chain(oldest).min();
            let has_expired =
                |entry: &&Entry| times(entry).is_some_and(|times| *times.start() < cutoff);
            let expired = entries.iter().filter(has_expired).cloned();
            let (whole, partly): (Vec<_>, Vec<_>) = expired.partition(|entry| {
                entry.statistics.nulls.get(&TIMESTAMP_COLUMN_ID) == Some(&0)
                    && times(entry).is_some_and(|times| *times.end() < cutoff)
            });
            let (change, _memory) = match (&whole[..], partly.first()) {
                ([], None) => continue,
                ([], Some(part)) => {
                    let Some(memory) = self.reserve_for_rewrite(part).await else {
                        return Ok(Retention::Unfinished);
                    };
                    let stored = self.table.data_file(part).await?;
                    let searched = stored.clone();
                    let expired = self
                        .compute(part, move || older_than(searched, cutoff))
                        .await?;
                    let rest = self.copy_without(&base, part, stored, expired).await?;
                    (Change::replace(&partly[..1], rest), Some(memory))
                }
                _ => (Change::replace(&whole, None), None),
            };
            current.full = (!manifest.has_small_files()).then_some((manifest, entries));
            self.expire(&mut base);
            let committed = self
                .table
                .commit_change(base, current, change, self.now_ms());
            let newest = committed.await?;
            self.update(|status| status.observe(&newest));
            return Ok(Retention::Unfinished);
        }
        Ok(Retention::Done(oldest))
    }

    fn plan_retention(&mut self, step: &Result<Retention, Error>) {
        self.maintenance.retention_failures =
            u32::from(step.is_err()) * (self.maintenance.retention_failures + 1);
        let wait = match step {
            Ok(Retention::Unfinished) => Some(Duration::ZERO),
            Ok(Retention::Done(oldest)) => {
                let cutoff = self.maintenance.cutoff.filter(|cutoff| *cutoff > i64::MIN);
                let left = oldest
                    .zip(cutoff)
                    .map_or(0, |(oldest, cutoff)| oldest.abs_diff(cutoff));
                let left = Duration::from_micros(left).min(RETENTION_WAIT_MAX);
                oldest
                    .and(self.retention_interval())
                    .map(|interval| interval.max(left))
            }
            Err(_) => Some(self.pause_after(self.maintenance.retention_failures)),
        };
        if !matches!(step, Ok(Retention::Done(_))) {
            self.plan_sweep();
        }
        if !matches!(step, Ok(Retention::Unfinished)) {
            self.maintenance.cutoff = None;
        }
        self.maintenance.next_retention = wait.map(|wait| self.now() + wait);
    }

    /// Builds one file with the rows of `parts`. Each part is freed once it has been copied.
    async fn join(&self, base: &Metadata, parts: &[Entry]) -> Result<DataFile, Error> {
        let stored = try_join_all(parts.iter().map(|part| self.table.data_file(part))).await?;
        let mut file = FileWriter::new(base.schema())?;
        for (part, bytes) in parts.iter().zip(stored) {
            file.copy(bytes)
                .map_err(|cause| Error::Unreadable(part.path.clone(), cause))?;
        }
        Ok(file.finish()?)
    }

    /// Expires snapshots and sweeps the table. Returns whether snapshots remain that will expire later.
    async fn sweep(&self) -> Result<bool, Error> {
        let mut newest = self.load_own().await?;
        if newest.version() == 0 {
            return Ok(false);
        }
        if self.expire(&mut newest) > 0 {
            newest = self
                .table
                .commit(Commit::new(newest, self.now_ms()))
                .await?;
        }
        let deleted = self.table.sweep(&newest).await?;
        tracing::debug!(target: LOGGER,
            event = "table_swept",
            topic = self.topic,
            deleted,
            "swept a table"
        );
        if erasure::clear_mark(&mut newest) {
            newest = self
                .table
                .commit(Commit::new(newest, self.now_ms()))
                .await?;
            tracing::info!(target: LOGGER,
                event = "table_erasure_completed",
                topic = self.topic,
                "deleted the last file with erased rows"
            );
        }
        self.update(|status| status.observe(&newest));
        Ok(newest.snapshots().len() > 1)
    }

    /// Loads the newest version. Fails if the table holds another topic.
    pub(super) async fn load_own(&self) -> Result<Metadata, Error> {
        let newest = self.table.load().await?;
        self.progress_of(&newest)?;
        Ok(newest)
    }

    fn plan_sweep(&mut self) {
        let at = self.now() + self.sweep_interval();
        self.maintenance.next_sweep.get_or_insert(at);
    }

    /// Schedules a sweep, so that files with erased rows are deleted as soon as their snapshots have expired.
    pub(super) fn plan_sweep_of_erased(&mut self) {
        let until_ms = self.controls.status.lock().erased_until_ms();
        if let Some((until_ms, now_ms)) = until_ms.zip(self.trusted_ms_ago(Duration::ZERO)) {
            let left =
                Duration::from_millis(until_ms.saturating_sub(now_ms).try_into().unwrap_or(0));
            let at = self.now()
                + left.min(SWEEP_INTERVAL_MAX)
                + self.pause_after(self.maintenance.sweep_failures);
            schedule_by(&mut self.maintenance.next_sweep, at);
        }
    }

    fn plan_retry(&mut self) {
        let at = self.now() + self.pause_after(self.maintenance.sweep_failures);
        schedule_by(&mut self.maintenance.next_sweep, at);
    }

    fn pause_after(&self, failures: u32) -> Duration {
        (INTERVAL_MIN * (1 << failures.min(10))).min(self.sweep_interval())
    }

    fn sweep_interval(&self) -> Duration {
        self.settings
            .history
            .clamp(INTERVAL_MIN, SWEEP_INTERVAL_MAX)
    }

    fn retention_interval(&self) -> Option<Duration> {
        Some(
            self.settings
                .retention?
                .clamp(INTERVAL_MIN, RETENTION_INTERVAL_MAX),
        )
    }

    pub(super) fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    fn trusted_ms_ago(&self, age: Duration) -> Option<i64> {
        let now = self.shared.clock.trusted_wall()?.as_millis();
        Some(now.saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX)))
    }
}

/// Schedules a step at `at`, unless it is due earlier.
fn schedule_by(due: &mut Option<Instant>, at: Instant) {
    *due = Some(due.map_or(at, |due| due.min(at)));
}

pub(super) fn bytes_of(entries: &[Entry]) -> usize {
    let bytes = entries
        .iter()
        .map(|entry| u32::try_from(entry.bytes).unwrap_or(u32::MAX));
    bytes.map(|bytes| bytes as usize).sum()
}
