//! `chronik bench`: runs a workload of `chronik-bench` on a temporary topic and prints the result.

mod args;
mod compare;

use std::time::Duration;

use chronik_bench::report::{MEASUREMENT_HEADER, Sample, number};
use chronik_bench::{Fault, LocalCluster, Options, Progress, Report, Workload};
use chronik_client::Client;
use chronik_verify::TemporaryTopic;
use clap::{ArgMatches, Command};

use super::load_test::{self, ResultFile};
use super::output::{self, Output, printable};
use super::{Failure, Outcome, cluster};
use crate::args::{parsed, parsed_or_default};
use crate::bench::args::FaultOptions;
use crate::bench::args::LoadOptions;
use crate::progress::ProgressLine;
use crate::signals::Signals;
use crate::{failure, os, usage};

/// The workload of `chronik bench` without a subcommand.
const DEFAULT: Workload = Workload::Mixed;

const NOTES: &str = "\
Every run creates a topic, reads it back and deletes it, also after Ctrl-C.
Exit codes: 0 passed; 1 a record was lost, duplicated or corrupt, or the run failed or was interrupted.";

const FAILOVER_NOTES: &str = "\
Without --command, starts three Chronik nodes on this machine and kills the one that leads the most partitions.
--command runs in `sh -c` with BENCH_TOPIC, and with BENCH_LEADER_ID and BENCH_LEADER_ADDRESS of that broker. Example:
  chronik bench failover --bootstrap kafka1:9092 --command 'docker kill kafka$BENCH_LEADER_ID'";

pub(crate) fn command() -> Command {
    args::add_to(Command::new("bench"), DEFAULT)
        .about("Measure throughput and latency of any Kafka-compatible cluster")
        .after_help(format!(
            "Without a subcommand, runs `{}`.\n{NOTES}",
            DEFAULT.name()
        ))
        .args_conflicts_with_subcommands(true)
        .subcommands(Workload::ALL.map(workload_command))
        .subcommand(compare::command())
}

fn workload_command(workload: Workload) -> Command {
    let about = match workload {
        Workload::Produce => "Measure produce throughput and latency",
        Workload::Consume => "Fill a topic, then measure how fast consumers read it",
        Workload::EndToEnd => "Measure the latency from producer to consumer at a fixed rate",
        Workload::Share => "Fill a topic, then measure how fast a share group consumes it",
        Workload::Mixed => "Measure producers and consumers that run at the same time",
        Workload::Failover => {
            "Cause a fault under load and measure how long partitions are unavailable"
        }
        Workload::Transactions(_) => "Measure transactions per second and commit latency",
    };
    let notes = match workload {
        Workload::Failover => format!("{FAILOVER_NOTES}\n{NOTES}"),
        _ => NOTES.to_owned(),
    };
    args::add_to(Command::new(workload.name()), workload)
        .about(about)
        .after_help(notes)
}

pub(crate) fn run(args: &ArgMatches, version: &str) -> Outcome {
    let (name, args) = args.subcommand().unwrap_or_else(|| (DEFAULT.name(), args));
    let Some(workload) = Workload::ALL
        .into_iter()
        .find(|workload| workload.name() == name)
    else {
        return compare::run(args);
    };
    let options = args::options(workload, args)?;
    let fault_after = (workload == Workload::Failover)
        .then(|| fault_after(args))
        .transpose()?;
    let html = ResultFile::open("report", parsed::<args::RunOptions>(args).report)?;
    if let Some(notice) = crate::UNOPTIMISED {
        eprintln!("chronik: warning: {notice}");
    }
    // Ignore a failure to raise the open-file limit. If the limit is then reached, the affected connection reports the
    // error.
    let _ = os::raise_open_files();
    os::keep_free_memory();
    cluster::run(async {
        let mut report = match fault_after {
            Some(after) if parsed::<FaultOptions>(args).command.is_none() => {
                let mut report =
                    on_local_cluster(args, &options, after, &Signals::install()?).await?;
                report.broker.version = format!("Chronik {version}");
                report
            }
            _ => on_cluster(args, &options, fault_after).await?,
        };
        report.bench_version = version.to_owned();
        let written = html.map_or(Ok(()), |file| file.write(&report.to_html()));
        print(&report, output::is_json(args))?;
        if report.passed {
            written
        } else {
            Err(failure(report.errors.join("; ")))
        }
    })
}

/// Checks the options of `failover`, and returns the time from the end of the warm-up to the fault.
fn fault_after(args: &ArgMatches) -> Result<Duration, Failure> {
    let flags: FaultOptions = parsed(args);
    if flags.command.is_none()
        && let Some(flag) = crate::connection::option_naming_cluster(args)
    {
        return Err(usage(format!(
            "failover with --{flag} needs --command, which causes the fault; without both, it starts a local cluster",
        )));
    }
    let duration = parsed::<LoadOptions>(args).duration;
    match &flags.fault_after {
        Some(after) if *after >= duration => {
            Err(usage("--fault-after must be shorter than --duration"))
        }
        Some(after) => Ok(*after),
        None => Ok(duration / 4),
    }
}

async fn on_cluster(
    args: &ArgMatches,
    options: &Options,
    fault_after: Option<Duration>,
) -> Result<Report, Failure> {
    let flags: FaultOptions = parsed_or_default(args);
    // The signal handlers are installed after the password prompt, so that Ctrl-C at the prompt still ends the process.
    let target = cluster::target(args)?;
    let signals = &Signals::install()?;
    let client = signals
        .unless(1, cluster::connect_to(&target, options.client()))
        .await?;
    let topic = new_topic(args, &client);
    let fault =
        fault_after.and_then(|after| Some((after, Fault::Command(flags.command.as_ref()?))));
    let work = signals.unless(1, measure(args, &client, &topic, options, fault));
    load_test::with_topic(args, &client, &topic, signals, work).await
}

/// Runs the workload on a temporary local cluster. The topic needs no deletion, because it is removed with the cluster.
async fn on_local_cluster(
    args: &ArgMatches,
    options: &Options,
    fault_after: Duration,
    signals: &Signals,
) -> Result<Report, Failure> {
    let binary = std::env::current_exe();
    let binary =
        binary.map_err(|error| failure(format!("cannot find this program's file: {error}")))?;
    let parent = parsed::<FaultOptions>(args)
        .data_dir
        .unwrap_or_else(std::env::temp_dir);
    let work = async {
        let mut local = LocalCluster::start(&binary, &parent, options.timeout)
            .await
            .map_err(failure)?;
        let client = local.connect(options.client()).await.map_err(failure)?;
        let topic = new_topic(args, &client);
        topic.create(&client).await.map_err(cluster::explain)?;
        let fault = Some((fault_after, Fault::Kill(&mut local)));
        measure(args, &client, &topic, options, fault).await
    };
    signals.unless(1, Box::pin(work)).await
}

fn new_topic(args: &ArgMatches, client: &Client) -> TemporaryTopic {
    TemporaryTopic::new(client, "chronik-bench", &load_test::topic_options(args))
}

async fn measure(
    args: &ArgMatches,
    client: &Client,
    topic: &TemporaryTopic,
    options: &Options,
    fault: Option<(Duration, Fault<'_>)>,
) -> Result<Report, Failure> {
    let line = ProgressLine::new(args);
    let show = |progress: Progress| line.show(&describe(progress));
    Box::pin(chronik_bench::run(client, topic, options, fault, &show))
        .await
        .map_err(failure)
}

fn describe(progress: Progress) -> String {
    let side = |name, sample: Option<Sample>| {
        let sample = sample?;
        let p99 = sample
            .latency_ms
            .map_or_else(|| "-".to_owned(), |latency| number(latency.p99));
        let records = sample.records_per_second;
        let megabytes = number(sample.mb_per_second);
        Some(format!(
            " | {name} {records:.0}/s, {megabytes} MB/s, p99 {p99} ms"
        ))
    };
    let sides = [
        side("produce", progress.produce),
        side("consume", progress.consume),
    ];
    let sides: String = sides.into_iter().flatten().collect();
    format!(
        "{} {:.0} s{sides}",
        progress.phase,
        progress.elapsed.as_secs_f64()
    )
}

fn print(report: &Report, as_json: bool) -> Outcome {
    let mut out = Output::new();
    if as_json {
        out.json(report)?;
        return out.flush();
    }
    let lines = |facts: Vec<(&str, String)>| {
        let line = |(name, text): &(&str, String)| format!("{name:<12}{}", printable(text));
        facts.iter().map(line).collect::<Vec<_>>().join("\n")
    };
    let numbers: Vec<usize> = (1..MEASUREMENT_HEADER.len()).collect();
    let table = output::table(&MEASUREMENT_HEADER, &numbers, report.measurement_rows());
    out.line(&[lines(report.conditions()), table, lines(report.findings())].join("\n\n"))?;
    out.flush()
}
