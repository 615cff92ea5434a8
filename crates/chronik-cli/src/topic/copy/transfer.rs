//! The loop of a copy: it reads, selects and sends the records, shows the progress and commits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, FetchedRecord, Fetcher, FetcherOptions, Producer};
use chronik_copy::{Copier, Prepared, Skip};
use chronik_io::Clock;
use chronik_types::words::counted;
use chronik_types::{IsolationLevel, Offset, PartitionId};
use clap::ArgMatches;
use tokio::time::{Instant, sleep};

use super::claim::Claim;
use super::explain;
use super::options::CopyFlags;
use super::options::RangeFlags;
use super::ranges::Ranges;
use super::reader::{MERGED_PARTITIONS_MAX, Reader};
use super::report::{Report, Skipped};
use super::sender::{Origin, Sender};
use crate::args::parsed;
use crate::consume::last;
use crate::consume::selection::Selection;
use crate::output::{note, printable, size};
use crate::progress::ProgressLine;
use crate::signals::Signals;
use crate::{Failure, Outcome, cluster, failure};

/// How often the progress is shown and committed.
const INTERVAL: Duration = Duration::from_secs(1);
/// The offsets of each partition that are checked before anything is written.
const CHECKED_OFFSETS: i64 = 20;
const CHECK_FETCH_BYTES: i32 = 64 << 10;
const FETCH_BYTES: i32 = 8 << 20;
/// After an interruption, the time to wait for the results of the copies that were sent.
const FLUSH_AFTER_SIGNAL_MAX: Duration = Duration::from_secs(20);

pub(super) struct Transfer {
    source: Client,
    ranges: Ranges,
    selection: Selection,
    copier: Copier,
    sender: Sender,
    /// The group to commit to. A dry run has none.
    claim: Option<Claim>,
    /// For each partition, the offset below which every record is sent or skipped.
    positions: BTreeMap<PartitionId, Offset>,
    /// The records that `--count` still allows.
    left: u64,
    is_forced: bool,
    skipped: Skipped,
    progress: ProgressLine,
    reported_at: Instant,
    warnings: Vec<String>,
}

impl Transfer {
    pub(super) fn new(
        args: &ArgMatches,
        source: Client,
        mut ranges: Ranges,
        selection: Selection,
        copier: Copier,
    ) -> Self {
        Self {
            source,
            selection,
            copier,
            sender: Sender::new(None),
            claim: None,
            positions: ranges
                .offsets
                .iter()
                .map(|(id, offsets)| (*id, offsets.start))
                .collect(),
            left: parsed::<RangeFlags>(args).count.unwrap_or(u64::MAX),
            is_forced: parsed::<CopyFlags>(args).force,
            skipped: Skipped::default(),
            progress: ProgressLine::new(args),
            reported_at: Instant::now(),
            warnings: std::mem::take(&mut ranges.warnings),
            ranges,
        }
    }

    pub(super) async fn run(mut self, args: &ArgMatches, target: Client) -> Outcome {
        let flags: CopyFlags = parsed(args);
        let range: RangeFlags = parsed(args);
        let newest = self.newest(&range).await?;
        self.check(newest.as_deref(), flags.redrive)
            .await
            .map_err(|cause| failure(format!("nothing was copied: {}", cause.message)))?;
        // This fails before anything is written if the group has members, or the user may not commit to it.
        if !flags.dry_run {
            if let Some(group) = &flags.group {
                self.claim = Some(Box::pin(Claim::take(&self.source, group, &self.ranges)).await?);
            }
            let producer = Producer::new(target, self.copier.producer_options()).await;
            self.sender = Sender::new(Some(producer.map_err(cluster::explain)?));
        }
        let signals = Signals::install()?;
        let mut outcome = signals.unless(1, self.send_all(newest)).await;
        let impatience = async {
            signals.wait_for(1).await;
            tokio::select! {
                () = signals.wait_for(2) => {}
                () = sleep(FLUSH_AFTER_SIGNAL_MAX) => {}
            }
        };
        tokio::select! {
            () = self.sender.flush() => {}
            () = impatience => outcome = Err(failure("interrupted before the target had acknowledged all records")),
        }
        if let Some((origin, error)) = &self.sender.failure {
            outcome = Err(self.stopped_at(*origin, &cluster::words(&error.cause)));
        }
        let outcome = outcome.and(self.commit(true).await);
        self.progress.erase();
        self.selection.finish();
        self.warnings.extend(self.copier.take_warnings());
        let report = Report {
            source: &self.ranges.topic,
            sender: &self.sender,
            copier: &self.copier,
            skipped: &self.skipped,
            warnings: self.warnings,
        };
        report.print(args, outcome)
    }

    /// The records of `--last`.
    async fn newest(&mut self, flags: &RangeFlags) -> Result<Option<Vec<FetchedRecord>>, Failure> {
        let Some(count) = flags.last.as_ref() else {
            return Ok(None);
        };
        let bounds = self
            .ranges
            .offsets
            .iter()
            .map(|(id, offsets)| (self.ranges.topic.clone(), *id, offsets.clone()));
        let bounds: Vec<_> = bounds.collect();
        let options = fetcher_options();
        let newest = last::newest(
            &self.source,
            &bounds,
            *count as usize,
            &options,
            &mut self.selection,
        )
        .await;
        Ok(Some(newest.map_err(cluster::explain)?.into()))
    }

    /// Checks the first records of every partition. Most reasons to stop show there, before a part is copied. A
    /// redrive checks all letters, because each names its own target, and then lists the targets.
    async fn check(&mut self, newest: Option<&[FetchedRecord]>, is_redrive: bool) -> Outcome {
        if self.copier.needs_merge()
            && self.ranges.offsets.len() > MERGED_PARTITIONS_MAX
            && !self.is_forced
        {
            return Err(failure(format!(
                "a key may be in several partitions of {}, and more than {MERGED_PARTITIONS_MAX} partitions cannot be \
                 merged in order. Pass --force to keep the order only within each partition",
                self.ranges.topic
            )));
        }
        let mut routes = BTreeMap::<_, usize>::new();
        for record in newest.into_iter().flatten() {
            *routes.entry(self.check_record(record).await?).or_default() += 1;
        }
        let (offsets, options) = match newest {
            None if is_redrive => (i64::MAX, fetcher_options()),
            _ => (
                if newest.is_some() { 0 } else { CHECKED_OFFSETS },
                FetcherOptions {
                    partition_max_bytes: CHECK_FETCH_BYTES,
                    ..fetcher_options()
                },
            ),
        };
        let ranges = self.ranges.first(offsets);
        let mut fetcher = Fetcher::open(self.source.clone(), &ranges, options)
            .await
            .map_err(cluster::explain)?;
        while let Some(record) = fetcher.next().await.map_err(cluster::explain)? {
            let (record, decodings) = self.selection.decode(record).await;
            if self.selection.is_match(&record, &decodings) {
                *routes.entry(self.check_record(&record).await?).or_default() += 1;
            }
        }
        if routes.keys().eq([&Err(Skip::NoOrigin)]) && !self.is_forced {
            return Err(failure(format!(
                "the records of {} lack the headers of a dead letter. Name a target topic instead of --redrive, \
                 or pass --force to skip such records",
                self.ranges.topic
            )));
        }
        for (route, letters) in routes.into_iter().filter(|_| is_redrive) {
            if let Ok(topic) = route {
                note(&format!(
                    "{} for the topic {topic}",
                    counted(letters, "letter")
                ));
            }
        }
        self.copier.find_superseded().await.map_err(explain)
    }

    async fn check_record(
        &mut self,
        record: &FetchedRecord,
    ) -> Result<Result<Arc<str>, Skip>, Failure> {
        let checked = self.copier.check(record, Clock::real().wall()).await;
        let name = || self.name((record.partition, record.offset));
        checked.map_err(|error| failure(format!("{}: {}", name(), explain(error).message)))
    }

    /// Returns early if a copy has failed. The future is safe to cancel.
    async fn send_all(&mut self, newest: Option<Vec<FetchedRecord>>) -> Outcome {
        if let Some(records) = newest {
            for record in records {
                if self.sender.failure.is_none() {
                    self.send(record).await?;
                }
            }
            return Ok(());
        }
        let options = FetcherOptions {
            shows_transactions: true,
            ..fetcher_options()
        };
        let ranges = self.ranges.first(i64::MAX);
        let is_merged = self.copier.needs_merge() && ranges.len() <= MERGED_PARTITIONS_MAX;
        let mut reader = Reader::open(&self.source, &ranges, options, is_merged)
            .await
            .map_err(cluster::explain)?;
        while self.left > 0 && self.sender.failure.is_none() {
            let Some((record, transaction)) = reader.next().await.map_err(cluster::explain)? else {
                self.positions = self
                    .ranges
                    .offsets
                    .iter()
                    .map(|(id, offsets)| (*id, offsets.end))
                    .collect();
                break;
            };
            let FetchedRecord {
                partition, offset, ..
            } = record;
            match transaction {
                Some(batch) if batch.is_marker => {}
                Some(batch) if batch.is_aborted => self.skipped.aborted += 1,
                _ => self.send_if_selected(record).await?,
            }
            self.positions.insert(partition, offset.next());
            if self.reported_at.elapsed() >= INTERVAL {
                self.report_progress().await?;
            }
        }
        Ok(())
    }

    async fn send_if_selected(&mut self, record: FetchedRecord) -> Outcome {
        if self.selection.selects_all() {
            return self.send(record).await;
        }
        let (record, decodings) = self.selection.decode(record).await;
        if let Some(cause) = self
            .selection
            .missing_schema(&record, &decodings)
            .filter(|_| !self.is_forced)
        {
            let text = format!(
                "the filter cannot read it: {}. Pass --no-decode to filter the bytes of all records, or --force for \
                 those without a schema",
                printable(&cause)
            );
            return Err(self.stopped_at((record.partition, record.offset), &text));
        }
        if !self.selection.matches(&record, &decodings) {
            self.skipped.not_selected += 1;
            return Ok(());
        }
        // A rare match must not keep its whole fetch response in memory while it waits to be sent.
        self.send(record.detached()).await
    }

    async fn send(&mut self, record: FetchedRecord) -> Outcome {
        let origin = (record.partition, record.offset);
        match self
            .copier
            .prepare(&record, self.source.clock().wall())
            .await
        {
            Ok(Prepared::Send(outgoing)) => {
                self.sender.send(origin, outgoing).await;
                self.left -= 1;
            }
            Ok(Prepared::Skip(reason)) => *self.skipped.letters.entry(reason).or_default() += 1,
            Err(error) => return Err(self.stopped_at(origin, &explain(error).message)),
        }
        Ok(())
    }

    async fn report_progress(&mut self) -> Outcome {
        self.sender.collect();
        self.reported_at = Instant::now();
        let offsets = self.ranges.offsets.iter();
        let (done, total) = offsets.fold((0, 0), |(done, total), (id, offsets)| {
            let start = offsets.start.get();
            (
                done + self.positions[id].get() - start,
                total + offsets.end.get() - start,
            )
        });
        self.progress.show(&format!(
            "read {done} of {total} offsets; {} records, {}",
            self.sender.copied.values().sum::<u64>(),
            size(self.sender.copied_bytes)
        ));
        self.commit(false).await
    }

    /// Commits, for each partition, the offset of its first record that is neither acknowledged nor skipped.
    async fn commit(&mut self, is_last: bool) -> Outcome {
        let Some(claim) = &mut self.claim else {
            return Ok(());
        };
        let mut offsets = self.positions.clone();
        offsets.extend(self.sender.first_unacknowledged());
        Box::pin(claim.commit(&offsets, is_last)).await
    }

    fn stopped_at(&self, origin: Origin, cause: &str) -> Failure {
        failure(format!("stopped at {}: {cause}", self.name(origin)))
    }

    fn name(&self, (partition, offset): Origin) -> String {
        format!(
            "the record at offset {offset} of {}-{partition}",
            self.ranges.topic
        )
    }
}

fn fetcher_options() -> FetcherOptions {
    FetcherOptions {
        isolation: IsolationLevel::ReadCommitted,
        max_bytes: FETCH_BYTES,
        ..FetcherOptions::default()
    }
}
