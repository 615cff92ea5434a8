//! Serves one table: a round in each interval, a merge after each commit, and upkeep when it is due.
//!
//! Keeps: an idle table makes no request to the store until rows expire. What the task remembers only decides when
//! it looks at the table, and never what it commits.

mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_iceberg::{Change, Commit, Metadata};
use chronik_io::task::isolated;
use chronik_types::{Offset, PartitionId, TopicId};

use self::upkeep::Upkeep;
use crate::progress::Progress;
use crate::round::{Logs, Source};
use crate::table::Table;
use crate::typed::Columns;
use crate::writer::Shared;
use crate::{Error, Gap, Status, Takeover, status};

/// The pause after a failure doubles up to the greater of the interval and the maximum.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// What a topic's settings say of its table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    pub topic_id: TopicId,
    /// Between two commits, unless the table is behind by more than a file.
    pub interval: Duration,
    /// How long a superseded snapshot stays, for the queries that read it.
    pub history: Duration,
    /// How long after its record's timestamp a row stays. One without a timestamp never expires.
    pub retention: Option<Duration>,
    pub takeover: Option<Takeover>,
}

pub(crate) struct Task {
    shared: Arc<Shared>,
    topic: String,
    settings: Settings,
    table: Table,
    /// What the table had after the latest round; `None` after a failure.
    seen: Option<Progress>,
    /// Where the rounds stop. They stay until all are reached, so that no partition starves behind a busy one.
    stops: BTreeMap<PartitionId, Offset>,
    upkeep: Upkeep,
}

impl Task {
    pub(crate) fn new(shared: Arc<Shared>, topic: String, settings: Settings) -> Self {
        Self {
            table: Table::new(&shared.store, &topic, shared.rng.clone()),
            shared,
            topic,
            settings,
            seen: None,
            stops: BTreeMap::new(),
            upkeep: Upkeep::default(),
        }
    }

    pub(crate) async fn run(mut self) {
        let clock = self.shared.client.clock().clone();
        let (mut next_round, mut retry) = (clock.now(), RETRY_MIN);
        loop {
            let next = self
                .upkeep
                .next()
                .map_or(next_round, |at| at.min(next_round));
            clock.sleep_until(next).await;
            self.run_upkeep().await;
            let start = clock.now();
            if next_round > start {
                continue;
            }
            let (added, error) = match guarded(self.round()).await {
                Ok(Round { added, error }) => (added, error),
                Err(error) => (None, Some(error)),
            };
            if error.is_some() {
                // A partition that cannot reach its stop must not hold the others at theirs.
                (self.seen, self.stops) = (None, BTreeMap::new());
                next_round = clock.now() + retry;
                retry = (retry * 2).min(RETRY_MAX.max(self.settings.interval));
            } else {
                retry = RETRY_MIN;
                if self.stops.is_empty() {
                    next_round = start + self.settings.interval;
                }
            }
            self.report("write", error, |status| &mut status.error);
            if let Some(metadata) = added {
                let merged = guarded(self.merge(metadata)).await;
                self.report_merge(merged);
            }
        }
    }

    fn source(&self) -> Source<'_> {
        Source {
            client: &self.shared.client,
            registry: self.shared.registry.as_ref(),
            topic: &self.topic,
            id: self.settings.topic_id,
        }
    }

    async fn round(&mut self) -> Result<Round, Error> {
        let logs = self.source().logs().await?;
        let seen = self.seen.clone();
        self.update(|status| {
            status.unavailable.clone_from(&logs.unavailable);
            status.lag = seen.as_ref().map(|seen| seen.lag(&logs.known));
        });
        if seen
            .is_some_and(|mut seen| seen.fit(&logs.known).is_empty() && seen.lag(&logs.known) == 0)
        {
            self.stops.clear();
            return Ok(Round::default());
        }
        self.shared.check_store(&self.table).await?;
        let mut base = self.table.load().await?;
        let mut progress = Progress::of(&base, self.settings.topic_id, self.settings.takeover)?;
        let columns = Columns::of(&base)?;
        let current = self.table.current(&base).await?;
        self.plan_upkeep();
        let gaps = progress.fit(&logs.known);
        self.plan_stops(&progress, &logs);
        let before = progress.clone();

        let reader = self.shared.reader().await;
        let source = self.source();
        let read = source.read(&mut progress, &self.stops, columns).await?;
        let bytes = read.file.as_ref().map_or(0, |file| file.bytes.len());
        let _memory = self.shared.file_memory(bytes).await;
        drop(reader);

        source.check_id().await?;
        // A commit that fails may still take effect, and the next round would then find no gap.
        self.report_gaps(gaps);
        for (partition, log) in &logs.known {
            let position = progress.positions.get_mut(partition).expect("it is fitted");
            if *position != before.positions[partition] {
                position.epoch = position.epoch.max(log.epoch);
            }
        }
        let (has_changed, has_file) = (progress.store(&mut base), read.file.is_some());
        let metadata = if let Some(file) = read.file {
            read.columns.store(&mut base);
            status::count_bad_rows(&mut base, &file.statistics);
            let change = Change::append(file);
            self.expire(&mut base);
            let now_ms = self.now_ms();
            self.table
                .commit_change(base, current, change, now_ms)
                .await?
        } else if has_changed {
            self.table.commit(Commit::new(base, self.now_ms())).await?
        } else {
            self.table.repair_hint(base.version()).await?;
            base
        };
        self.update(|status| {
            status.rows = Some(metadata.rows());
            status.bad_rows = Some(status::bad_rows(&metadata));
            status.committed_ms = Some(metadata.last_updated_ms());
            status.lag = Some(progress.lag(&logs.known));
        });
        let has_advanced = progress != before;
        (self.stops).retain(|id, stop| has_advanced && progress.positions[id].offset < *stop);
        self.seen = Some(progress);
        Ok(Round {
            added: has_file.then_some(metadata),
            error: read.error,
        })
    }

    fn plan_stops(&mut self, progress: &Progress, logs: &Logs) {
        let is_behind = |id: &PartitionId, stop: Offset| progress.positions[id].offset < stop;
        let stable = logs.known.iter().map(|(id, log)| (*id, log.last_stable));
        let former = stable.clone().filter_map(|(id, stable)| {
            Some((id, stable.min(*self.stops.get(&id)?))).filter(|(id, stop)| is_behind(id, *stop))
        });
        self.stops = former.collect();
        if self.stops.is_empty() {
            self.stops = stable.filter(|(id, stop)| is_behind(id, *stop)).collect();
        }
    }

    fn now_ms(&self) -> i64 {
        // A date in the future would keep all later snapshots from expiring.
        let clock = self.shared.client.clock();
        (clock.wall().as_millis()).saturating_sub(clock.excessive_skew_ms().unwrap_or(0))
    }

    fn update(&self, change: impl FnOnce(&mut Status)) {
        self.shared.update(&self.topic, change);
    }

    /// Logs a failure once. A conflict is none: it follows each change of the writer.
    fn report(&self, step: &str, error: Option<Error>, of: fn(&mut Status) -> &mut Option<String>) {
        if matches!(error, Some(Error::Conflict)) {
            return;
        }
        let (error, mut former) = (error.map(|error| error.to_string()), None);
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

    fn report_gaps(&self, mut gaps: Vec<Gap>) {
        self.update(|status| status.add_gaps(&mut gaps));
        for Gap {
            partition,
            from,
            to,
        } in gaps
        {
            tracing::warn!(event = "table_gap", topic = self.topic, %partition, %from, %to, "a table's position was outside the log, and continues at its nearest end");
        }
    }
}

#[derive(Default)]
struct Round {
    /// The new version, if it has added a file.
    added: Option<Metadata>,
    /// What has kept some records from it.
    error: Option<Error>,
}

/// Stored files and records are input, so a panic fails only the step.
async fn guarded<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let outcome = isolated(step).await;
    outcome.unwrap_or_else(|| Err(Error::Internal("a panic; the log has its cause".to_owned())))
}
