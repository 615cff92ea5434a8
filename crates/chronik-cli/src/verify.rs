//! `chronik verify`: runs the clients of `chronik-verify` on a temporary topic and prints the verdict.
//!
//! The first signal ends the writing phase early and still leads to a verdict. A second signal abandons the run.

use std::time::{Duration, Instant};

use chronik_client::ClientOptions;
use chronik_types::TransactionVersion;
use chronik_verify::group::Protocol;
use chronik_verify::run::{Options, Run, Status, Transactions, Verdict};
use chronik_verify::{History, TemporaryTopic};
use clap::{ArgMatches, Command, value_parser};

use super::connection::Target;
use super::load_test::{self, ResultFile};
use super::output::{self, Output, note};
use super::{Failure, Outcome, cluster};
use crate::args::{args_of, parsed, positive_duration};
use crate::load_test::TopicFlags;
use crate::progress::ProgressLine;
use crate::signals::Signals;
use crate::{failure, os, usage};

/// The maximum number of operations in a run. All operations are recorded in memory, and checking them takes several
/// hundred bytes each.
const OPERATIONS_MAX: f64 = 10e6;

#[derive(clap::Args)]
struct Flags {
    /// How long the producers write
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = positive_duration)]
    duration: Duration,
    /// Maximum records per second over all producers; one producer sends at most about 500
    #[arg(long, value_name = "N", default_value = "200", value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Number of producers
    #[arg(long, value_name = "N", default_value = "2", value_parser = value_parser!(u32).range(1..=1000))]
    producers: u32,
    /// Number of consumer groups
    #[arg(long, value_name = "N", default_value = "2", value_parser = value_parser!(u32).range(0..=100))]
    groups: u32,
    /// Protocol of the consumer groups; consumer is that of KIP-848
    #[arg(long, value_name = "PROTOCOL", default_value = "classic", value_parser = ["classic", "consumer"])]
    group_protocol: String,
    /// Number of share groups (KIP-932)
    #[arg(long, value_name = "N", default_value = "0", value_parser = value_parser!(u32).range(0..=100))]
    share_groups: u32,
    /// The share groups' chronik.share.order; key also gives the records keys
    #[arg(long, value_name = "ORDER", default_value = "off", value_parser = ["off", "key"])]
    share_order: String,
    /// Members of each group; all but one leave and rejoin regularly
    #[arg(long, value_name = "N", default_value = "2", value_parser = value_parser!(u32).range(1..=100))]
    consumers: u32,
    /// Write transactions, which the groups copy exactly once to a second topic
    #[arg(long)]
    transactions: bool,
    /// Transaction protocol, 1 or 2 (KIP-890) [default: both, if the cluster has both]
    #[arg(long, value_name = "1|2", requires = "transactions", value_parser = value_parser!(i16).range(1..=2))]
    protocol: Option<i16>,
    /// Time limit for each step after the duration: pending sends, final read, group commits
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = positive_duration)]
    recovery_timeout: Duration,
    /// Write every operation as JSON lines; entry N of the verdict is line N+1
    #[arg(long, value_name = "FILE")]
    history: Option<String>,
    /// Do not show progress
    #[arg(long)]
    quiet: bool,
}

pub(crate) fn command() -> Command {
    let command = Command::new("verify")
        .about("Check a Kafka-compatible cluster for lost, duplicated or reordered records")
        .after_help(
            "Idempotent producers (acks=all) and consumer groups run on a new topic. Meanwhile, kill brokers or cut \
             the network or the power, \
             and let the cluster recover. Ctrl-C ends the duration early and still prints the verdict.\n\
             Exit codes: 0 no anomaly; 1 an anomaly was found, or the check could not be completed.",
        )
        .args(args_of::<Flags>());
    load_test::with_topic_options(command, "6", u8::MAX.into()).args([
        output::json_flag().help("Print the verdict as JSON"),
        cluster::bootstrap(),
    ])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let flags: Flags = parsed(args);
    let target = cluster::target(args)?;
    let options = Options {
        duration: flags.duration,
        rate: flags.rate,
        producers: flags.producers,
        groups: flags.groups,
        protocol: match flags.group_protocol.as_str() {
            "consumer" => Protocol::Consumer,
            _ => Protocol::Classic,
        },
        share_groups: flags.share_groups,
        has_key_order: flags.share_order == "key",
        consumers: flags.consumers,
        recovery_timeout: flags.recovery_timeout,
        security: target.security.clone(),
        transactions: flags.transactions.then(|| Transactions {
            protocol: flags.protocol.map(TransactionVersion::from_level),
        }),
    };
    if options.transactions.is_some()
        && (options.protocol != Protocol::Classic || options.share_groups > 0)
    {
        return Err(usage(
            "--transactions runs only classic groups: drop --group-protocol and --share-groups",
        ));
    }
    if options.has_key_order && options.share_groups == 0 {
        return Err(usage("--share-order key needs --share-groups 1 or more"));
    }
    // Estimate the operations per record and group. Transactions add more, because the history also records the group's
    // output for the record, the send of that output and its read.
    let per_group = if options.transactions.is_some() { 5 } else { 1 };
    let per_second = f64::from(options.rate)
        * f64::from(options.groups * per_group + options.share_groups * 3 + 2)
        + f64::from(options.groups * Options::COMMITS_PER_SECOND)
            * f64::from(parsed::<TopicFlags>(args).partitions);
    if per_second * options.duration.as_secs_f64() > OPERATIONS_MAX {
        return Err(usage(format!(
            "the history would exceed {OPERATIONS_MAX} operations: lower --duration, --rate or --groups"
        )));
    }
    let history_file = ResultFile::open("history", parsed::<Flags>(args).history)?;
    // Raise the limit on open files. A failure is ignored, because a connection that cannot be opened reports its own
    // error.
    let _ = os::raise_open_files();
    cluster::run(async {
        let (verdict, history) = Box::pin(verify(args, &target, options)).await?;
        let written = history_file.map_or(Ok(()), |file| file.write(&history.to_json_lines()));
        let mut out = Output::new();
        if output::is_json(args) {
            out.json(&verdict)?
        } else {
            print(&mut out, &verdict)?
        }
        out.flush()?;
        let names: Vec<_> = verdict.anomalies.iter().map(|found| found.name).collect();
        match verdict.status {
            Status::Passed => written,
            Status::Violated => Err(failure(format!("anomalies found: {}", names.join(", ")))),
            Status::Inconclusive => Err(failure("the check could not be completed")),
        }
    })
}

async fn verify(
    args: &ArgMatches,
    target: &Target,
    options: Options,
) -> Result<(Verdict, History), Failure> {
    let signals = Signals::install()?;
    let client = signals
        .unless(1, cluster::connect_to(target, ClientOptions::default()))
        .await?;
    let topic = TemporaryTopic::new(&client, "chronik-verify", &load_test::topic_options(args));
    let addresses = client
        .cluster()
        .brokers
        .values()
        .map(|broker| broker.addr.clone())
        .collect();
    let duration = options.duration;
    let output = options.transactions.as_ref().map(|_| TemporaryTopic {
        name: Transactions::output_topic(&topic.name),
        ..topic.clone()
    });
    let run = Run::new(addresses, &topic, options);
    let work = async {
        if !parsed::<Flags>(args).quiet {
            let name = &topic.name;
            let factor = topic.replication_factor;
            note(&format!(
                "writing to {name} (replication factor {factor}) for {duration:?}; cause faults now"
            ));
        }
        let checked = async {
            tokio::select! {
                checked = Box::pin(run.execute(signals.wait_for(1))) => checked.map_err(cluster::explain),
                never = show_progress(args, &run, duration, &signals) => match never {},
            }
        };
        let checked = signals.unless(2, checked).await;
        if !parsed::<TopicFlags>(args).keep_topic
            && let Err(cause) = load_test::clean_up(&signals, run.delete_groups(&client)).await
        {
            note(&format!(
                "chronik: the groups {}-group-* were not deleted ({cause}); they expire with their offsets",
                topic.name
            ));
        }
        checked
    };
    let work = async {
        match &output {
            Some(output) => {
                load_test::with_topic(args, &client, output, &signals, Box::pin(work)).await
            }
            None => Box::pin(work).await,
        }
    };
    load_test::with_topic(args, &client, &topic, &signals, Box::pin(work)).await
}

async fn show_progress(
    args: &ArgMatches,
    run: &Run,
    duration: Duration,
    signals: &Signals,
) -> std::convert::Infallible {
    let line = ProgressLine::new(args);
    let begin = Instant::now();
    let mut before = 0;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let is_writing = begin.elapsed() < duration && signals.count() == 0;
        let phase = if is_writing { "writing" } else { "checking" };
        let seconds = begin.elapsed().as_secs();
        let acknowledged = run.acknowledged();
        let new = acknowledged - std::mem::replace(&mut before, acknowledged);
        line.show(&format!(
            "{phase} {seconds} s | {acknowledged} records acknowledged (+{new})"
        ));
    }
}

fn print(out: &mut Output, verdict: &Verdict) -> Outcome {
    let counts = &verdict.operations;
    out.line(&format!(
        "records   {} acknowledged, {} rejected, {} with unknown outcome, {} reads",
        counts.acknowledged, counts.failed, counts.unknown, counts.read
    ))?;
    out.line(&match counts.transactions {
        Some(all) => format!(
            "txns      {} committed, {} aborted, {} with unknown outcome",
            all.committed, all.aborted, all.unknown
        ),
        None => format!(
            "groups    {} commits, {} assignments",
            counts.commits, counts.assignments
        ),
    })?;
    if let Some(accepted) = counts.accepted {
        out.line(&format!("shares    {accepted} records accepted"))?;
    }
    for finding in &verdict.anomalies {
        out.line(&format!(
            "\n{} ({}): {}",
            finding.name, finding.count, finding.example
        ))?;
        for evidence in &finding.evidence {
            out.line(&format!("  {evidence}"))?;
        }
    }
    if let Some(reason) = &verdict.incomplete {
        out.line(&format!("\nincomplete: {reason}"))?;
    }
    out.line(match verdict.status {
        Status::Passed => "\nverdict   passed: no anomaly",
        Status::Violated => "\nverdict   VIOLATED",
        Status::Inconclusive => "\nverdict   INCONCLUSIVE",
    })
}
