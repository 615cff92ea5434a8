//! `chronik migrate copy`.

use std::time::Duration;

use chronik_import::{
    CopyOptions, CopyReport, CopyRun, Migration, Observer, StoppedPartition, Until,
};
use chronik_types::words::{counted, some_of};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::RateFlag;
use super::ReplicationFactorFlag;
use super::{Console, explain, rate_option, replicas_option, selection};
use crate::args::{args_of, parsed, positive_duration};
use crate::output::{self, size};
use crate::signals::Signals;
use crate::{Outcome, failure, open_target};

#[derive(clap::Args)]
pub(super) struct Options {
    /// End when the copy has what the source had at the start
    #[arg(long)]
    pub(super) once: bool,
    /// Run under a supervisor: log faults instead of progress, skip topics that cannot be copied, and do nothing once
    /// all copies are promoted
    #[arg(long, conflicts_with = "once")]
    pub(super) service: bool,
    /// How often to copy the groups' offsets, and to look for new topics and partitions
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = positive_duration)]
    pub(super) interval: Duration,
    /// Do not copy the groups' offsets
    #[arg(long)]
    pub(super) no_groups: bool,
    /// Also copy the start offsets of share groups
    #[arg(long, conflicts_with = "no_groups")]
    pub(super) share_groups: bool,
    /// Also copy all ACLs of the source, before any record
    #[arg(long)]
    pub(super) acls: bool,
    /// Also copy all client quotas of the source
    #[arg(long)]
    pub(super) quotas: bool,
    /// Serve Prometheus metrics at /metrics on this address, without a login
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) metrics: Option<String>,
}

pub(super) fn command() -> Command {
    Command::new("copy")
        .about("Copy topics with their offsets, settings and groups, and keep following them")
        .after_help(
            "The copies can be read, and refuse writes until they are promoted. After an interruption, run it again. \
             Example:\n  \
             chronik migrate copy --from kafka1:9092 --all --rate 50MB\n\
             Exit codes: 0 it has caught up, was stopped, or the topics were promoted; 1 a partition has stopped, or \
             another error.",
        )
        .args(args_of::<Options>())
        .args([
            replicas_option(),
            rate_option("The most bytes to fetch in a second, such as 50MB [default: no limit]"),
            open_target::allowing_flag(),
        ])
}

pub(super) async fn run(
    args: &ArgMatches,
    migration: &Migration<'_>,
    console: &Console,
) -> Outcome {
    let flags: Options = parsed(args);
    let options = CopyOptions {
        replication_factor: parsed::<ReplicationFactorFlag>(args).replication_factor,
        until: if flags.once {
            Until::CaughtUp
        } else {
            Until::Promoted
        },
        is_service: flags.service,
        rate: parsed::<RateFlag>(args).rate,
        interval: flags.interval,
        brings_groups: !flags.no_groups,
        brings_share_groups: flags.share_groups,
        brings_acls: flags.acls,
        brings_quotas: flags.quotas,
    };
    if let Some(address) = &flags.metrics {
        console.metrics.serve(address).await?;
    }
    let (source, target) = migration.clients();
    open_target::check(args, source, target, options.brings_acls).await?;
    let checked =
        Box::pin(migration.check_selection(&selection(args), options.brings_groups)).await;
    if let Some(blocker) = checked.map_err(explain)? {
        console.warning(&blocker);
    }
    let started = Box::pin(CopyRun::start(migration, selection(args), options)).await;
    let mut copy = started.map_err(explain)?;
    let signals = Signals::install()?;
    let is_interrupted = tokio::select! {
        () = Box::pin(copy.run()) => false,
        () = signals.wait_for(1) => true,
    };
    let report = copy.report();
    let topics = copy.topics();
    let stopped = report.stopped.iter().map(
        |StoppedPartition {
             topic,
             partition,
             reason,
         }| { json!({ "topic": topic, "partition": partition, "reason": reason }) },
    );
    let json = json!({
        "topics": topics,
        "partitions": report.partitions,
        "promoted_partitions": report.promoted,
        "bytes": report.bytes,
        "elapsed_ms": report.elapsed.as_millis(),
        "lag": report.lag,
        "stopped": stopped.collect::<Vec<_>>(),
        "warnings": console.finish(),
    });
    output::result(args, &json, &summary(topics.len(), &report))?;
    if let Some(StoppedPartition { reason, .. }) = report.stopped.first() {
        let names = report
            .stopped
            .iter()
            .map(|stopped| format!("{}-{}", stopped.topic, stopped.partition));
        return Err(failure(format!(
            "{} stopped: {reason}. What was copied is kept",
            some_of(names)
        )));
    }
    if is_interrupted && options.until == Until::CaughtUp {
        Err(failure("interrupted; run the command again to continue"))
    } else {
        Ok(())
    }
}

fn summary(topics: usize, report: &CopyReport) -> String {
    let state = if report.promoted == report.partitions {
        "all are promoted".to_owned()
    } else if report.lag > 0 {
        format!("{} offsets behind", report.lag)
    } else if report.stopped.is_empty() {
        "caught up".to_owned()
    } else {
        format!("{} stopped", counted(report.stopped.len(), "partition"))
    };
    format!(
        "copied {} of {} with {} in {:.1} s; {state}",
        size(report.bytes),
        counted(topics, "topic"),
        counted(report.partitions, "partition"),
        report.elapsed.as_secs_f64(),
    )
}
