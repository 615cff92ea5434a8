//! The task that writes one table. In each interval it runs a round, which copies new records into the table. It also
//! merges small files after each commit, and runs maintenance when it is due.
//!
//! Invariant: an idle table makes no request to the store until rows expire. The task's in-memory state decides only
//! when it loads the table, and never what it commits.

mod backlog;
mod erase;
mod maintenance;
mod origins;
mod rewrite;
mod time_slice;

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::table::TableSettings;
use chronik_iceberg::{Change, Commit, Format, Metadata};
use chronik_io::task::isolated;
use chronik_types::{Instant, PartitionId};

use self::backlog::Backlog;
use self::maintenance::Maintenance;
use self::origins::Origins;
use self::time_slice::TimeSlices;
use crate::progress::{Gap, Progress};
use crate::round::{Logs, Previous, Read, Source};
use crate::rows::Identity;

use crate::status::{self, Status};
use crate::table::Table;
use crate::typed::Columns;
use crate::writer::{Controls, Shared};
use crate::{Error, Node, node};

/// The backoff after a failure doubles from `RETRY_MIN` up to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// The minimum time between rounds that clients request.
const REQUESTED_ROUND_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct Task {
    shared: Arc<Shared>,
    node: Arc<dyn Node>,
    controls: Arc<Controls>,
    topic: String,
    settings: TableSettings,
    table: Table,
    /// The table's progress after the latest round; `None` after a failure.
    seen: Option<Progress>,
    /// The highest version that this task has seen; 0 before the first.
    version_seen: u64,
    origins: Origins,
    previous: Previous,
    /// The partitions whose leaders did not respond in the latest round.
    unavailable: Vec<PartitionId>,
    backlog: Backlog,
    slices: TimeSlices,
    /// After an erasure step has failed, the next step waits until this time.
    erasure_pause: Instant,
    /// The records that were erased from an earlier table of this topic; `None` until the lists have been read.
    erased: Option<Vec<Identity>>,
    maintenance: Maintenance,
}

impl Task {
    pub(crate) fn new(
        shared: Arc<Shared>,
        node: Arc<dyn Node>,
        controls: Arc<Controls>,
        topic: &str,
        settings: TableSettings,
    ) -> Self {
        Self {
            table: Table::new(&shared.store, topic, shared.rng.clone()),
            shared,
            node,
            controls,
            topic: topic.to_owned(),
            settings,
            seen: None,
            version_seen: 0,
            origins: Origins::default(),
            previous: Previous::ReachedStops,
            unavailable: Vec::new(),
            backlog: Backlog::default(),
            maintenance: Maintenance::default(),
            slices: TimeSlices::default(),
            erasure_pause: Instant::default(),
            erased: None,
        }
    }

    pub(crate) async fn run(mut self) {
        let clock = self.shared.clock.clone();
        let interval = self.settings.interval;
        let mut next_round = clock.now();
        let mut retry = RETRY_MIN;
        let mut start = next_round;
        loop {
            self.plan_sweep_of_erased();
            let next = [self.maintenance.next(), self.next_erasure()]
                .into_iter()
                .flatten()
                .fold(next_round, Instant::min);
            tokio::select! {
                () = clock.sleep_until(next) => {
                    self.run_maintenance().await;
                    self.run_erasure().await;
                }
                () = self.controls.commit_now.notified() => {
                    // A requested commit reloads the table's metadata from the store, even if the topic has no new
                    // records.
                    (self.seen, next_round) = (None, next_round.min(start + REQUESTED_ROUND_PAUSE));
                }
            }
            if next_round > clock.now() {
                continue;
            }
            start = clock.now();
            let Round { added, error } = match guarded(Box::pin(self.round(start))).await {
                Ok(round) => round,
                Err(error) => Round {
                    added: None,
                    error: Some(error),
                },
            };
            let is_partial = !self.unavailable.is_empty();
            self.previous = Previous::LeftBacklog;
            if error.is_some() {
                // Clear the stop offsets. New stops are set only once all partitions have reached theirs, so a failing
                // partition would otherwise block the others.
                self.seen = None;
                self.previous = Previous::Failed;
                self.backlog.stops.clear();
                next_round = clock.now() + retry.min(RETRY_MAX);
            } else if self.backlog.stops.is_empty() {
                self.previous = Previous::ReachedStops;
                next_round = start
                    + if is_partial {
                        retry.min(interval)
                    } else {
                        interval
                    };
            }
            retry = if error.is_some() || is_partial {
                (retry * 2).min(interval.max(RETRY_MAX))
            } else {
                RETRY_MIN
            };
            self.controls.status.lock().other_topic = match error {
                Some(Error::OtherTopic(id)) => Some(id),
                Some(_) | None => None,
            };
            self.report("write", error, |status| &mut status.error);
            if let Some(metadata) = added {
                let merged = guarded(Box::pin(self.merge(metadata))).await;
                self.report_merge(merged);
            }
        }
    }

    async fn round(&mut self, start: Instant) -> Result<Round, Error> {
        let shared = Arc::clone(&self.shared);
        let topic = self.topic.clone();
        let source = Source {
            client: node::connect(&self.node).await?,
            registry: self.node.registry(),
            limits: &shared.limits,
            topic: &topic,
            id: self.settings.topic_id,
        };
        let logs = source.logs().await?;
        self.origins.observe(&logs.known);
        // A partition is reported as unavailable only after two rounds in a row, because a single round can coincide
        // with a leader election.
        let mut lasting = std::mem::replace(&mut self.unavailable, logs.unavailable.clone());
        lasting.retain(|id| logs.unavailable.binary_search(id).is_ok());
        self.update(|status| status.unavailable = lasting);
        if let Some(mut seen) = self.seen.clone() {
            let has_gaps = !seen.fit(&logs.known).is_empty();
            let lag = seen.lag(&logs.known);
            self.update(|status| status.lag = Some(lag));
            if !has_gaps && lag == 0 {
                self.backlog.stops.clear();
                self.record(start, &seen, &logs);
                return Ok(Round::default());
            }
        }
        shared.check_store(&self.table).await?;
        let (mut base, mut progress) = self.open().await?;
        let columns = Columns::of(&base)?;
        if source.registry.is_none() && columns.needs_registry() {
            return Err(Error::NoRegistry);
        }
        let current = self.table.current(&base).await?;
        self.plan_maintenance();
        let mut gaps = progress.fit(&logs.known);
        self.observe(&base, &progress, &logs);
        self.backlog.plan(&progress, &logs);
        if self.erased.is_none() {
            self.erased = Some(
                self.table
                    .erased_ahead(&base, &self.settings, &progress)
                    .await?,
            );
        }
        let before = progress.clone();

        let read = self.read(&source, &mut progress, columns).await?;
        source.check_id().await?;
        for (partition, log) in &logs.known {
            let position = progress
                .positions
                .get_mut(partition)
                .expect("`fit` adds a position for every known log");
            if *position != before.positions[partition] {
                position.epoch = position.epoch.max(log.epoch);
            }
        }
        check_round(
            &before,
            &progress,
            read.file.as_ref().map_or(0, |file| file.statistics.rows),
        );
        let now_ms = self.now_ms();
        gaps.extend(origins::lost(&base, read.compacted));
        status::add_gaps(&mut base, &gaps, now_ms);
        let has_changed = progress.store(&mut base);
        let has_file = read.file.is_some();
        let metadata = if let Some(file) = read.file {
            read.columns.store(&mut base);
            status::count_bad_rows(&mut base, &file.statistics, now_ms);
            let change = Change::append(file);
            self.expire(&mut base);
            self.table
                .commit_change(base, current, change, now_ms)
                .await?
        } else if has_changed {
            self.table.commit(Commit::new(base, now_ms)).await?
        } else {
            self.table.repair_hint(base.version()).await?;
            base
        };
        self.version_seen = metadata.version();
        self.log_gaps(gaps);
        self.observe(&metadata, &progress, &logs);
        let stops = &mut self.backlog.stops;
        stops.retain(|id, stop| progress.positions[id].offset < *stop);
        if progress == before {
            stops.clear();
        }
        self.record(start, &progress, &logs);
        self.seen = Some(progress);
        Ok(Round {
            added: has_file.then_some(metadata),
            error: read.error,
        })
    }

    /// Reads the oldest part of the backlog.
    async fn read<'a>(
        &mut self,
        source: &Source<'a>,
        progress: &mut Progress,
        columns: Columns,
    ) -> Result<Read<'a>, Error> {
        let before = progress.clone();
        let stops = &self.backlog.stops;
        let stops = match self.previous {
            // Skip time slicing after a failure. A slice ends only when all partitions have reached its end, so an
            // unreadable partition would block the others.
            Previous::Failed => stops.clone(),
            Previous::ReachedStops | Previous::LeftBacklog => {
                self.slices
                    .next(source, progress, stops, self.now_ms())
                    .await
            }
        };
        let read = source
            .read(
                progress,
                &stops,
                columns,
                self.previous,
                self.erased.as_deref().unwrap_or_default(),
            )
            .await?;
        if let Some(file) = &read.file {
            self.slices.observe(&before, progress, file.bytes.len());
        }
        Ok(read)
    }

    /// Loads the newest version, and creates the table if it does not exist. The first version is committed without
    /// files. Data files in a folder without metadata therefore always mean that metadata was lost.
    async fn open(&mut self) -> Result<(Metadata, Progress), Error> {
        let mut base = self.table.load().await?;
        if self.version_seen == 0 || base.version() < self.version_seen {
            self.table.check_complete(base.version()).await?;
        }
        let mut progress = self.progress_of(&base)?;
        self.origins.add_new(&mut progress, &mut base);
        if base.format == Format::V1 {
            base.format = Format::V2;
            Columns::of(&base)?.store(&mut base);
        }
        if base.version() == 0 {
            if self.version_seen > 0 {
                return Err(Error::Vanished);
            }
            progress.store(&mut base);
            base = self.table.commit(Commit::new(base, self.now_ms())).await?;
            tracing::info!(
                event = "table_created",
                topic = self.topic,
                location = base.location(),
                "created a table, from the topic's earliest offsets"
            );
        }
        self.version_seen = base.version();
        Ok((base, progress))
    }

    /// Reads the progress from `metadata`. Fails if the table holds another topic.
    fn progress_of(&self, metadata: &Metadata) -> Result<Progress, Error> {
        Progress::of(
            metadata,
            self.settings.topic_id,
            self.settings.takeover.as_ref(),
        )
    }

    /// Updates the times at which the table was caught up and complete, after a round that began at `start`.
    fn record(&mut self, start: Instant, progress: &Progress, logs: &Logs) {
        let [caught_up, complete] = self.backlog.reached(start, progress, logs);
        self.update(|status| {
            status.caught_up = status.caught_up.max(caught_up);
            status.complete = status.complete.max(complete);
        });
    }

    fn observe(&self, newest: &Metadata, progress: &Progress, logs: &Logs) {
        self.update(|status| {
            status.observe(newest);
            status.progress = Some(progress.clone());
            status.lag = Some(progress.lag(&logs.known));
        });
    }

    fn now_ms(&self) -> i64 {
        // Subtract excessive clock skew, because a snapshot dated in the future would keep all later snapshots from
        // expiring.
        let clock = &self.shared.clock;
        clock
            .wall()
            .as_millis()
            .saturating_sub(clock.excessive_skew_ms().unwrap_or(0))
    }

    fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.controls.status.lock());
    }

    /// Records the outcome of a step in the status, and logs a failure once. A commit conflict is not treated as a
    /// failure, because it is expected whenever the table moves to another writer.
    fn report(&self, step: &str, error: Option<Error>, of: fn(&mut Status) -> &mut Option<String>) {
        if matches!(error, Some(Error::Conflict)) {
            return;
        }
        let error = error.map(|error| error.to_string());
        let mut former = None;
        self.update(|status| former = std::mem::replace(of(status), error.clone()));
        match (former, error) {
            (None, Some(error)) => {
                tracing::warn!(
                    event = "table_failed",
                    topic = self.topic,
                    error,
                    "cannot {step} a table; retrying"
                );
            }
            (Some(_), None) => {
                tracing::info!(
                    event = "table_recovered",
                    topic = self.topic,
                    "can {step} a table again"
                );
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn log_gaps(&self, gaps: Vec<Gap>) {
        for Gap {
            partition,
            from,
            to,
        } in gaps
        {
            tracing::warn!(
                event = "table_gap",
                topic = self.topic,
                %partition,
                %from,
                %to,
                "a table differs from its topic, whose log has removed or lost records"
            );
        }
    }
}

#[derive(Default)]
struct Round {
    /// The new version, if the round has added a file.
    added: Option<Metadata>,
    /// The error that kept some records out of this round.
    error: Option<Error>,
}

/// Converts a panic in `step` into an error. Stored files and records are external input, so a panic fails only the
/// step.
async fn guarded<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let outcome = isolated(step).await;
    outcome.unwrap_or_else(|| Err(Error::Internal("a panic; the log has its cause".to_owned())))
}

/// Asserts I21 before a commit: no position moves back, and the positions have advanced by at least the number of new
/// rows.
fn check_round(before: &Progress, after: &Progress, rows: i64) {
    let mut offsets = 0_i64;
    for (partition, from) in &before.positions {
        let from = from.offset;
        let to = after.positions[partition].offset;
        assert!(
            from <= to,
            "I21: partition {partition} went back from offset {from} to {to}"
        );
        offsets = offsets.saturating_add(to.get() - from.get());
    }
    assert!(
        rows <= offsets,
        "I21: {rows} rows would be committed for {offsets} offsets"
    );
}
