//! `chronik migrate copy`.

use chronik_import::{
    CopyOptions, CopyReport, CopyRun, Migration, Observer, StoppedPartition, Until,
};
use chronik_types::words::{counted, some_of};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{Console, explain, rate_option, replicas_option, selection};
use crate::args::{flag, option, positive_duration, value};
use crate::output::{self, size};
use crate::signals::Signals;
use crate::{Outcome, failure, open_target};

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
        .args([
            flag("once", "End when the copy has what the source had at the start"),
            flag("service", "Run under a supervisor: log faults instead of progress, skip topics that cannot be \
                             copied, and do nothing once all copies are promoted")
                .conflicts_with("once"),
            replicas_option(),
            rate_option("The most bytes to fetch in a second, such as 50MB [default: no limit]"),
            option("interval", "DURATION", "How often to copy the groups' offsets, and to look for new topics and \
                                            partitions")
                .default_value("5s")
                .value_parser(positive_duration),
            flag("no-groups", "Do not copy the groups' offsets"),
            flag("share-groups", "Also copy the start offsets of share groups").conflicts_with("no-groups"),
            flag("acls", "Also copy all ACLs of the source, before any record"),
            open_target::allowing_flag(),
            flag("quotas", "Also copy all client quotas of the source"),
            option("metrics", "HOST:PORT", "Serve Prometheus metrics at /metrics on this address, without a login"),
        ])
}

pub(super) async fn run(
    args: &ArgMatches,
    migration: &Migration<'_>,
    console: &Console,
) -> Outcome {
    let options = CopyOptions {
        replication_factor: args.get_one("replication-factor").copied(),
        until: if args.get_flag("once") {
            Until::CaughtUp
        } else {
            Until::Promoted
        },
        is_service: args.get_flag("service"),
        rate: args.get_one("rate").copied(),
        interval: value(args, "interval"),
        brings_groups: !args.get_flag("no-groups"),
        brings_share_groups: args.get_flag("share-groups"),
        brings_acls: args.get_flag("acls"),
        brings_quotas: args.get_flag("quotas"),
    };
    if let Some(address) = args.get_one::<String>("metrics") {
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
