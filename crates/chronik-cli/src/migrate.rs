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

use std::time::Duration;

use chronik_client::{Client, ClientError, ClientOptions};
use chronik_import::{Error, Finding, Migration, Pattern, QuietOptions, Selection};
use chronik_settings::quota_value;
use chronik_types::CollectBTree;
use clap::{Arg, ArgGroup, ArgMatches, Command, ValueHint, value_parser};
use serde_json::{Value, json};

pub(crate) use self::console::Console;
use crate::args::{arg_of, args_of, duration, given, parsed, with_help};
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

#[derive(clap::Args)]
struct SourceOptions {
    /// Topic names
    #[arg(value_name = "TOPIC", num_args = 1.., value_delimiter = ',')]
    topic: Vec<String>,
    /// All topics of the source, except those of its brokers and of its vendor
    #[arg(long)]
    all: bool,
    /// The topics whose whole name matches
    #[arg(long = "match", value_name = "REGEX", value_parser = Pattern::parse)]
    pattern: Option<Pattern>,
    /// Brokers of the source cluster
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,
    /// A Kafka client.properties with the TLS and SASL settings for the source
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_config: Option<String>,
}

/// Adds the options for the source and the topics. Unless `needs_topics` is set, the command applies to all topics by
/// default, which suits a read-only command.
fn with_source_and_topics(command: Command, needs_topics: bool) -> Command {
    let command = command
        .args(args_of::<SourceOptions>())
        .args([exclude_option(), crate::progress::quiet_flag()])
        .group(
            ArgGroup::new("topics")
                .args(["topic", "all", "pattern"])
                .required(needs_topics),
        );
    cluster::with_json_and_bootstrap(command)
}

#[derive(clap::Args)]
struct ExcludeFlag {
    /// Leave out these topics: names or regular expressions, separated by commas; repeatable
    #[arg(long, value_name = "TOPIC")]
    #[arg(value_parser = |text: &str| Selection::default().exclude(text).map(|()| text.to_owned()))]
    exclude: Vec<String>,
}

pub(crate) fn exclude_option() -> Arg {
    arg_of::<ExcludeFlag>()
}

fn findings_json(findings: &[Finding]) -> Value {
    let findings = findings.iter().map(|finding| {
        json!({ "kind": finding.kind, "blocker": finding.is_blocker, "text": finding.text, "names": finding.names })
    });
    findings.collect()
}

#[derive(clap::Args)]
struct ReplicationFactorFlag {
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
}

fn replicas_option() -> Arg {
    let help = "Replicas of the topics that are created [default: the target's default, or the source's if higher]";
    arg_of::<ReplicationFactorFlag>().help(help)
}

#[derive(clap::Args)]
pub(crate) struct RateFlag {
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    pub(crate) rate: Option<u64>,
}

pub(crate) fn rate_option(help: &'static str) -> Arg {
    arg_of::<RateFlag>().help(help)
}

fn parse_rate(text: &str) -> Result<u64, String> {
    match quota_value("consumer_byte_rate", text)? {
        // Reject a rate below 1 kB, because a small number such as `50` almost always means that the unit was
        // forgotten.
        rate if rate < 1000.0 => Err("the minimum is 1kB; write a unit, as in 50MB".to_owned()),
        rate => Ok(rate as u64),
    }
}

#[derive(clap::Args)]
struct QuietFlags {
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration)]
    idle: Duration,
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    timeout: Duration,
    #[arg(long)]
    no_groups: bool,
}

/// Adds the options of `promote` and `back`, which both wait until clients have stopped using the cluster that is being
/// left. The parameters are the help texts of `--idle` and `--no-groups`.
fn quiet_args(idle: &'static str, no_groups: &'static str) -> Vec<Arg> {
    with_help::<QuietFlags>(&[idle, "How long to wait for that", no_groups])
}

fn quiet_options(args: &ArgMatches) -> QuietOptions {
    let options: QuietFlags = parsed(args);
    QuietOptions {
        idle: options.idle,
        timeout: options.timeout,
        brings_groups: !options.no_groups,
    }
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    match name {
        "plan" => return plan::run(args),
        "status" => return status::run(args),
        "promote" if parsed::<promote::Options>(args).force => return promote::force(args),
        _ => {}
    }
    let source = source(&parsed::<SourceOptions>(args))?.expect("clap requires --from");
    let target = cluster::target(args)?;
    cluster::run(async {
        let target = cluster::connect_to(&target, ClientOptions::default()).await?;
        let is_service = name == "copy" && parsed::<copy::Options>(args).service;
        let console = Console::new(args, is_service);
        let migration = Migration::new(connect_source(&source).await?, target, &console);
        match name {
            "copy" => Box::pin(copy::run(args, &migration, &console)).await,
            "verify" => Box::pin(verify::run(args, &migration, &console)).await,
            "promote" => Box::pin(promote::run(args, &migration, &console)).await,
            _ => Box::pin(back::run(args, &migration, &console)).await,
        }
    })
}

fn source(options: &SourceOptions) -> Result<Option<Target>, Failure> {
    let config = options.source_config.as_deref();
    let from = options.from.as_ref();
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

/// The topics that the options of a `migrate` command select.
fn selection(args: &ArgMatches) -> Selection {
    let options: SourceOptions = parsed(args);
    Selection {
        pattern: options.pattern,
        ..named_selection(args, &options.topic)
    }
}

/// The topics in `names`, or all if there are none, without those of `--exclude`.
pub(crate) fn named_selection(args: &ArgMatches, names: &[String]) -> Selection {
    let mut selection = Selection {
        names: given(names).map(|names| names.cloned().collect_btree()),
        ..Selection::default()
    };
    for text in parsed::<ExcludeFlag>(args).exclude {
        selection
            .exclude(&text)
            .expect("clap has checked the value");
    }
    selection
}
