//! `chronik migrate`: copies topics from Kafka with the same offsets, compares them, and promotes them.
//!
//! The work is in `chronik-import`. The source has its own connection settings, so the target's
//! credentials never go to it.

mod console;

use std::collections::BTreeSet;

use chronik_client::health::{counted, some_of};
use chronik_client::{Client, ClientError, ClientOptions};
use chronik_import::{
    Copier, CopyReport, Error, IfAbsent, Migration, PromoteOptions, Selection, Until,
};
use chronik_types::CollectBTree;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, ValueHint, value_parser};
use serde_json::json;

pub(crate) use self::console::Console;
use crate::connection::Target;
use crate::load_test::{Signals, duration, failure, flag, option, value};
use crate::output::{self, size, table};

use crate::{Failure, Outcome, cluster};

pub(crate) fn command() -> Command {
    let replicas = option(
        "replication-factor",
        "N",
        "Replicas of the topics that are created [default: the target's default, or the source's if higher]",
    )
    .value_parser(value_parser!(i16).range(1..));
    let copy = Command::new("copy")
        .about("Copy topics with their offsets and settings, and keep following them")
        .after_help(
            "The copies can be read, and refuse writes until they are promoted. After an interruption, run it again. Example:\n  \
             chronik migrate copy --from kafka1:9092 --all\n\
             Exit codes: 0 it has caught up, was stopped, or the topics were promoted; 1 a partition has stopped, or another error.",
        )
        .args([flag("once", "End when the copy has what the source had at the start"), replicas.clone()]);
    let verify = Command::new("verify")
        .about("Compare what the source and the target hold, and name the first difference")
        .after_help(
            "Reads all records on both sides. Compacted topics are compared by each key's last value. Example:\n  \
             chronik migrate verify --from kafka1:9092 orders\n\
             Exit codes: 0 no difference; 1 a difference, or another error.",
        );
    let promote = Command::new("promote")
        .about("Finish the copy, bring the groups' offsets, and open the topics for writes")
        .after_help(
            "Stop the source's producers and consumers first; the command waits for that. It cannot be undone. Example:\n  \
             chronik migrate promote --from kafka1:9092 --all\n\
             Exit codes: 0 the topics take writes; 1 an error, which says whether they do.",
        )
        .args([
            option("idle", "DURATION", "How long the source must be without writes and commits")
                .default_value("2s")
                .value_parser(duration),
            option("timeout", "DURATION", "How long to wait for that")
                .default_value("10m")
                .value_parser(duration),
            flag("no-verify", "Do not compare compacted topics and retention settings first"),
            flag("no-groups", "Neither wait for the source's groups nor bring their offsets"),
            replicas,
        ]);
    Command::new("migrate")
        .about("Move topics from Kafka or another Chronik cluster, with the same offsets")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([copy, verify, promote].map(with_source_and_topics))
}

fn with_source_and_topics(command: Command) -> Command {
    let command = command
        .args([
            Arg::new("TOPIC").num_args(1..).help("Topic names"),
            flag(
                "all",
                "All topics of the source, except those of its brokers",
            ),
            option("exclude", "TOPIC", "Leave out this topic; repeatable")
                .action(ArgAction::Append),
            option("from", "HOST:PORT,...", "Brokers of the source cluster").required(true),
            option(
                "source-config",
                "FILE",
                "A Kafka client.properties with the TLS and SASL settings for the source",
            )
            .value_hint(ValueHint::FilePath),
            flag("quiet", "Do not show progress"),
        ])
        .group(
            ArgGroup::new("topics")
                .args(["TOPIC", "all"])
                .required(true),
        );
    cluster::with_json_and_bootstrap(command)
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    let config = args.get_one::<String>("source-config");
    let source = Target::of_source(&value::<String>(args, "from"), config.map(String::as_str))?;
    let target = cluster::target(args)?;
    cluster::run(async {
        let target = cluster::connect_to(&target, ClientOptions::default()).await?;
        let console = Console::new(args);
        let migration = Migration::new(connect_source(&source).await?, target, &console);
        (migration
            .warn_of_hidden(&selection(args), name != "promote")
            .await)
            .map_err(explain)?;
        match name {
            "copy" => Box::pin(copy(args, &migration, &console)).await,
            "verify" => Box::pin(verify(args, &migration, &console)).await,
            _ => Box::pin(promote(args, &migration, &console)).await,
        }
    })
}

async fn connect_source(source: &Target) -> Result<Client, Failure> {
    let connected = source.connect(ClientOptions::default()).await;
    connected.map_err(|error| explain(Error::Source(error)))
}

/// The usual advice names the target's options, so the source has its own.
pub(crate) fn explain(error: Error) -> Failure {
    failure(match &error {
        Error::Source(cause) => match cause.root() {
            ClientError::Connect { .. } | ClientError::NotKafka { .. } => {
                format!(
                    "{error}; check --from, and the addresses that the source's brokers advertise"
                )
            }
            ClientError::Security { .. } | ClientError::Closed { .. } => {
                format!("{error}; check the TLS and SASL settings in --source-config")
            }
            _ => error.to_string(),
        },
        Error::Target(cause) => format!("target: {}", cluster::words(cause)),
        Error::Failed(_) => error.to_string(),
    })
}

pub(crate) fn selection(args: &ArgMatches) -> Selection {
    let names = |id| -> Option<BTreeSet<String>> {
        Some(args.get_many::<String>(id)?.cloned().collect_btree())
    };
    Selection {
        names: names("TOPIC"),
        excluded: names("exclude").unwrap_or_default(),
    }
}

async fn copy(args: &ArgMatches, migration: &Migration<'_>, console: &Console) -> Outcome {
    let if_absent = IfAbsent::Create(args.get_one("replication-factor").copied());
    let topics = migration.open(&selection(args), if_absent).await;
    let topics = topics.map_err(explain)?;
    let until = match args.get_flag("once") {
        true => Until::CaughtUp,
        false => Until::Promoted,
    };
    let signals = Signals::install()?;
    let mut copier = Copier::new(migration, &topics, until);
    let is_interrupted = tokio::select! {
        () = copier.run() => false,
        () = migration.watch_partitions(&topics) => false,
        () = signals.wait_for(1) => true,
    };
    let report = copier.report();
    let stopped = report.stopped.iter().map(|(topic, partition, reason)| {
        json!({ "topic": topic, "partition": partition, "reason": reason })
    });
    let json = json!({
        "topics": topics.iter().map(|topic| &topic.name).collect::<Vec<_>>(),
        "partitions": report.partitions,
        "promoted_partitions": report.promoted,
        "bytes": report.bytes,
        "elapsed_ms": report.elapsed.as_millis(),
        "lag": report.lag,
        "stopped": stopped.collect::<Vec<_>>(),
        "warnings": console.finish(),
    });
    output::result(args, &json, &copy_summary(topics.len(), &report))?;
    if let Some((_, _, reason)) = report.stopped.first() {
        let names = (report.stopped.iter()).map(|(topic, id, _)| format!("{topic}-{id}"));
        return Err(failure(format!(
            "{} stopped: {reason}. What was copied is kept",
            some_of(names)
        )));
    }
    match is_interrupted && until == Until::CaughtUp {
        true => Err(failure("interrupted; run the command again to continue")),
        false => Ok(()),
    }
}

fn copy_summary(topics: usize, report: &CopyReport) -> String {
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

async fn verify(args: &ArgMatches, migration: &Migration<'_>, console: &Console) -> Outcome {
    let topics = migration.open(&selection(args), IfAbsent::Refuse).await;
    let verdicts = migration.verify(&topics.map_err(explain)?).await;
    let verdicts = verdicts.map_err(explain)?;
    console.finish();
    let rows = verdicts.iter().map(|(topic, verdict)| {
        let difference = verdict.difference.as_ref().map(|found| {
            let (partition, offset) = found.place.unzip();
            json!({ "partition": partition, "offset": offset, "reason": found.what })
        });
        json!({ "topic": topic, "records": verdict.records, "lag": verdict.lag, "difference": difference })
    });
    let first = verdicts.values().find_map(|it| it.difference.as_ref());
    let json = json!({ "equal": first.is_none(), "topics": rows.collect::<Vec<_>>() });
    let rows = verdicts.iter().map(|(topic, verdict)| {
        let result = match &verdict.difference {
            Some(difference) => difference.to_string(),
            None => "no difference".to_owned(),
        };
        let (records, lag) = (verdict.records.to_string(), verdict.lag.to_string());
        vec![topic.clone(), records, lag, result]
    });
    let header = ["TOPIC", "EQUAL RECORDS", "NOT COPIED YET", "RESULT"];
    output::result(args, &json, &table(&header, &[1, 2], rows))?;
    first.map_or(Ok(()), |difference| {
        Err(failure(format!("the copy differs: {difference}")))
    })
}

async fn promote(args: &ArgMatches, migration: &Migration<'_>, console: &Console) -> Outcome {
    let options = PromoteOptions {
        replication_factor: args.get_one("replication-factor").copied(),
        idle: value(args, "idle"),
        timeout: value(args, "timeout"),
        verifies: !args.get_flag("no-verify"),
        brings_groups: !args.get_flag("no-groups"),
    };
    let promoted = migration.promote(&selection(args), options).await;
    let promoted = promoted.map_err(explain)?;
    let json = json!({
        "promoted": promoted.topics,
        "already_promoted": promoted.earlier,
        "groups": promoted.groups,
        "warnings": console.finish(),
    });
    let mut lines = Vec::new();
    if !promoted.earlier.is_empty() {
        lines.push(format!("already promoted: {}", some_of(&promoted.earlier)));
    }
    if !promoted.topics.is_empty() {
        lines.push(format!(
            "promoted {}, with the offsets of {}; start the clients against the target",
            some_of(&promoted.topics),
            counted(promoted.groups.len(), "group"),
        ));
    }
    output::result(args, &json, &lines.join("\n"))
}
