//! `chronik migrate`: copies topics from a Kafka cluster while preserving their offsets, compares the copies with the
//! source, and promotes them so that they accept writes.
//!
//! `chronik-import` does the work. The source has its own connection settings, so that the target's credentials are
//! never sent to the source.

mod back;
mod console;
mod copy;
mod metrics;
mod plan;
mod promote;
mod status;
mod verify;

use std::collections::BTreeSet;

use chronik_client::{Client, ClientError, ClientOptions};
use chronik_import::{Error, Finding, Migration, Pattern, QuietOptions, Selection};
use chronik_settings::quota_value;
use chronik_types::CollectBTree;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, ValueHint, value_parser};
use serde_json::{Value, json};

pub(crate) use self::console::Console;
use crate::args::{duration, flag, option, value};
use crate::connection::Target;
use crate::{Failure, Outcome, cluster, failure};

pub(crate) fn command() -> Command {
    let from = |command: Command| command.mut_arg("from", |from| from.required(true));
    let named = |command| with_source_and_topics(command, true);
    Command::new("migrate")
        .about("Move topics from Kafka or another Chronik cluster, with the same offsets")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            from(with_source_and_topics(plan::command(), false)),
            from(named(copy::command())),
            with_source_and_topics(status::command(), false),
            from(named(verify::command())),
            named(promote::command()).mut_arg("from", |from| from.required_unless_present("force")),
            from(named(back::command())),
        ])
}

/// Adds the options for the source and the topics. Unless `needs_topics` is set, the command applies to all topics by
/// default, which suits a read-only command.
fn with_source_and_topics(command: Command, needs_topics: bool) -> Command {
    let command = command
        .args([
            Arg::new("TOPIC")
                .num_args(1..)
                .value_delimiter(',')
                .help("Topic names"),
            flag(
                "all",
                "All topics of the source, except those of its brokers and of its vendor",
            ),
            option("match", "REGEX", "The topics whose whole name matches")
                .value_parser(Pattern::parse),
            exclude_option(),
            option("from", "HOST:PORT,...", "Brokers of the source cluster"),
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
                .args(["TOPIC", "all", "match"])
                .required(needs_topics),
        );
    cluster::with_json_and_bootstrap(command)
}

pub(crate) fn exclude_option() -> Arg {
    let help =
        "Leave out these topics: names or regular expressions, separated by commas; repeatable";
    let check = |text: &str| Selection::default().exclude(text).map(|()| text.to_owned());
    option("exclude", "TOPIC", help)
        .action(ArgAction::Append)
        .value_parser(check)
}

fn findings_json(findings: &[Finding]) -> Value {
    let findings = findings.iter().map(|finding| {
        json!({ "kind": finding.kind, "blocker": finding.is_blocker, "text": finding.text, "names": finding.names })
    });
    findings.collect()
}

fn replicas_option() -> Arg {
    let help = "Replicas of the topics that are created [default: the target's default, or the source's if higher]";
    option("replication-factor", "N", help).value_parser(value_parser!(i16).range(1..))
}

pub(crate) fn rate_option(help: &'static str) -> Arg {
    let parse = |text: &str| match quota_value("consumer_byte_rate", text)? {
        // Reject a rate below 1 kB, because a small number such as `50` almost always means that the unit was
        // forgotten.
        rate if rate < 1000.0 => Err("the minimum is 1kB; write a unit, as in 50MB".to_owned()),
        rate => Ok(rate as u64),
    };
    option("rate", "BYTES", help).value_parser(parse)
}

/// Returns the options of `promote` and `back`, which both wait until clients have stopped using the cluster that is
/// being left. The parameters are the help texts of `--idle` and `--no-groups`.
fn quiet_args(idle: &'static str, no_groups: &'static str) -> [Arg; 3] {
    [
        option("idle", "DURATION", idle)
            .default_value("2s")
            .value_parser(duration),
        option("timeout", "DURATION", "How long to wait for that")
            .default_value("10m")
            .value_parser(duration),
        flag("no-groups", no_groups),
    ]
}

fn quiet_options(args: &ArgMatches) -> QuietOptions {
    QuietOptions {
        idle: value(args, "idle"),
        timeout: value(args, "timeout"),
        brings_groups: !args.get_flag("no-groups"),
    }
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    match name {
        "plan" => return plan::run(args),
        "status" => return status::run(args),
        "promote" if args.get_flag("force") => return promote::force(args),
        _ => {}
    }
    let source = source(args)?.expect("clap requires --from");
    let target = cluster::target(args)?;
    cluster::run(async {
        let target = cluster::connect_to(&target, ClientOptions::default()).await?;
        let console = Console::new(args);
        let migration = Migration::new(connect_source(&source).await?, target, &console);
        match name {
            "copy" => Box::pin(copy::run(args, &migration, &console)).await,
            "verify" => Box::pin(verify::run(args, &migration, &console)).await,
            "promote" => Box::pin(promote::run(args, &migration, &console)).await,
            _ => Box::pin(back::run(args, &migration, &console)).await,
        }
    })
}

fn source(args: &ArgMatches) -> Result<Option<Target>, Failure> {
    let config = args.get_one::<String>("source-config").map(String::as_str);
    let from = args.get_one::<String>("from");
    from.map(|from| Target::of_source(from, config)).transpose()
}

async fn connect_source(source: &Target) -> Result<Client, Failure> {
    let connected = source.connect(ClientOptions::default()).await;
    connected.map_err(|error| explain(Error::Source(error)))
}

/// Converts a migration error to a failure with advice. Errors from the source cluster get their own advice, because
/// the usual advice names options that apply only to the target cluster.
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
        Error::Ambiguous(_) | Error::NameTaken(..) | Error::Failed(_) => error.to_string(),
    })
}

pub(crate) fn selection(args: &ArgMatches) -> Selection {
    let names = |id| -> Option<BTreeSet<String>> {
        Some(args.get_many::<String>(id)?.cloned().collect_btree())
    };
    let mut selection = Selection {
        names: names("TOPIC"),
        // `--match` may be undefined, because the restore command also calls this function and has no such option.
        pattern: args.try_get_one("match").ok().flatten().cloned(),
        ..Selection::default()
    };
    for text in names("exclude").unwrap_or_default() {
        selection
            .exclude(&text)
            .expect("clap has checked the value");
    }
    selection
}
