//! The `chronik cluster` command, and the code that all commands use to reach a cluster: the `--bootstrap` option,
//! connecting, and error messages with advice.
//!
//! Out of scope: retries, apart from those that the Kafka client makes itself.

mod add_host;
mod address;
mod can_restart;
mod elect_leaders;
mod events;
mod init;
mod moves;
mod nodes;
pub(crate) mod operate;
mod partitions;
mod recover;
mod recreate_partitions;
mod rolling_restart;
mod status;
mod upgrade;

use std::future::Future;
use std::time::Duration;

use chronik_client::each_node::Unavailable;
use chronik_client::{Client, ClientError, ClientOptions};
use chronik_config::TOPIC_CONFIGS;
use chronik_io::ExitCode;
use chronik_settings::nearest;
use chronik_types::ErrorCode;
use chronik_types::words::shell_word;
use clap::{Arg, ArgMatches, Command};

use super::connection::{Target, advice};
use super::{Failure, Outcome};

/// The commands about the cluster itself.
pub(crate) fn command() -> Command {
    Command::new("cluster")
        .about("Set up a cluster, check its health, change nodes, move replicas and upgrade")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(init::command())
        .subcommand(add_host::command())
        .subcommand(status::command())
        .subcommand(events::command())
        .subcommands(nodes::commands())
        .subcommands(moves::commands())
        .subcommand(can_restart::command())
        .subcommand(rolling_restart::command())
        .subcommand(upgrade::command())
        .subcommand(elect_leaders::command())
        .subcommand(recover::command())
        .subcommand(recreate_partitions::command())
}

pub(crate) fn run_command(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    match name {
        "init" => return init::run(args),
        "add-host" => return add_host::run(args),
        _ => {}
    }
    let target = Target::resolve(args, || address::find(args))?;
    match name {
        "status" => run(status::run(args, &target)),
        "events" => run(events::run(args, &target)),
        "elect-leaders" => run(elect_leaders::run(args, &target)),
        "recover" => run(recover::run(args, &target)),
        "recreate-partitions" => run(recreate_partitions::run(args, &target)),
        "rebalance" => run(moves::rebalance(args, &target)),
        "reassign" => run(moves::reassign(args, &target)),
        "moves" => run(moves::moves(args, &target)),
        "can-restart" => run(can_restart::run(args, &target)),
        "rolling-restart" => run(rolling_restart::run(args, &target)),
        "upgrade" => run(upgrade::run(args, &target)),
        name => run(nodes::run(name, args, &target)),
    }
}

/// The address that a command connects to if none is given.
pub(crate) const DEFAULT_ADDRESS: &str = address::DEFAULT;

/// The `--bootstrap` option for commands that work on a cluster's contents. It defaults to the address on which an
/// unconfigured node listens.
pub(crate) fn bootstrap() -> Arg {
    address::bootstrap().default_value(address::DEFAULT)
}

/// The addresses of `--bootstrap`.
pub(crate) fn named(args: &ArgMatches) -> Vec<String> {
    address::named(args)
}

/// Adds `--json` and `--bootstrap`.
pub(crate) fn with_json_and_bootstrap(command: Command) -> Command {
    command.args([super::output::json_flag(), bootstrap()])
}

/// Runs a command that talks to a cluster.
pub(crate) fn run(command: impl Future<Output = Outcome>) -> Outcome {
    run_erased(std::pin::pin!(command))
}

/// Implements [`run`] for a type-erased future. This saves compile time, because tokio's `block_on` is compiled three
/// times for each type of future.
fn run_erased(command: std::pin::Pin<&mut dyn Future<Output = Outcome>>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|e| {
            Failure::new(
                ExitCode::Failure,
                format!("cannot start the worker threads: {e}"),
            )
        })?;
    let outcome = runtime.block_on(command);
    // Stop the runtime explicitly. Dropping it would wait for its threads, and one of them may still be blocked on
    // standard input.
    chronik_io::thread::stop_runtime(runtime);
    outcome
}

/// Resolves the cluster to connect to from `--bootstrap` and the other connection options. This may prompt for a
/// password.
pub(crate) fn target(args: &ArgMatches) -> Result<Target, Failure> {
    Target::resolve(args, || Ok(address::named(args)))
}

/// Connects to the cluster of [`target`].
pub(crate) async fn connect(args: &ArgMatches) -> Result<Client, Failure> {
    connect_to(&target(args)?, ClientOptions::default()).await
}

/// As [`connect`], with a client whose requests and retries end within `limit`.
pub(crate) async fn connect_within(target: &Target, limit: Duration) -> Result<Client, Failure> {
    let mut options = ClientOptions {
        patience: limit,
        ..ClientOptions::default()
    };
    let connection = &mut options.connection;
    connection.request_timeout = connection.request_timeout.min(limit);
    // Connecting gets only half of the limit, so that an unresponsive address leaves time to try the next one.
    connection.connect_timeout = connection.connect_timeout.min(limit / 2);
    connect_to(target, options).await
}

/// As [`connect`], with these options.
pub(crate) async fn connect_to(target: &Target, options: ClientOptions) -> Result<Client, Failure> {
    let connected = target.connect(options).await;
    connected.map_err(|error| explain_at(&target.addresses, &error))
}

/// Like [`explain`], for a request that any of `addresses` could serve. If none is reachable, the message lists them
/// all.
fn explain_at(addresses: &[String], error: &ClientError) -> Failure {
    Failure::new(ExitCode::Failure, message_for_addresses(addresses, error))
}

fn message_for_addresses(addresses: &[String], error: &ClientError) -> String {
    match (error.root(), addresses) {
        (ClientError::Connect { .. }, [others @ .., last]) if !others.is_empty() => format!(
            "cannot reach a broker at {} or {last}: start them, or pass other brokers with --bootstrap \
             HOST:PORT,HOST:PORT",
            others.join(", ")
        ),
        _ => words(error),
    }
}

/// Turns an error into a failure with a one-line message that says what to do.
pub(crate) fn explain(error: ClientError) -> Failure {
    Failure::new(ExitCode::Failure, words(&error))
}

/// Like [`explain`], for commands that work on existing topics. A missing topic is treated as a typo, so the message
/// suggests a similar name.
pub(crate) async fn explain_existing(client: &Client, error: &ClientError) -> Failure {
    let text = match missing_topic(error) {
        Some(topic) => {
            // If the topics cannot be listed, the message is still useful without a suggestion.
            let known = client.all_topics().await.unwrap_or_default();
            mistyped(topic, known.keys().map(String::as_str))
        }
        None => words(error),
    };
    Failure::new(ExitCode::Failure, text)
}

/// Warns about each node that is missing from a result. Fails if no node has responded.
pub(crate) fn note_unavailable(unavailable: &Unavailable, has_response: bool) -> Outcome {
    let reasons: Vec<_> = unavailable
        .reasons()
        .map(|(node, reason)| format!("node {node}: {reason}"))
        .collect();
    if !has_response {
        return Err(crate::failure(format!(
            "the request failed on {}",
            reasons.join("; ")
        )));
    }
    for reason in reasons {
        super::output::note(&format!("chronik: warning: left out {reason}"));
    }
    Ok(())
}

/// Prints a note that a list may be incomplete if the connection uses TLS or SASL, because a broker silently omits
/// resources that the principal may not describe.
pub(crate) fn note_hidden(client: &Client) {
    let security = &client.options().connection.security;
    if security.tls.is_some() || security.sasl.is_some() {
        super::output::note("note: the brokers leave out what this user may not describe");
    }
}

fn mistyped<'a>(topic: &str, known: impl Iterator<Item = &'a str>) -> String {
    let advice = match nearest(topic, known) {
        Some(near) => format!("did you mean {near}? "),
        None => String::new(),
    };
    format!("topic {topic} does not exist: {advice}`chronik topic list` lists the topics")
}

/// Returns the topic's name if the error is about an unknown topic.
fn missing_topic(error: &ClientError) -> Option<&str> {
    match error.root() {
        ClientError::UnknownTopic(topic) => Some(topic),
        ClientError::Refused { subject, code, .. }
            if *code == ErrorCode::UnknownTopicOrPartition && !subject.is_empty() =>
        {
            Some(subject)
        }
        _ => None,
    }
}

/// Returns the message of [`explain`] as a string.
pub(crate) fn words(error: &ClientError) -> String {
    if let Some(text) = advice::explain(error) {
        return text;
    }
    if let Some(topic) = missing_topic(error) {
        return format!(
            "topic {topic} does not exist: create it with `chronik topic create {}`",
            shell_word(topic)
        );
    }
    match error.root() {
        ClientError::Connect { addr, kind, .. }
            if *kind == std::io::ErrorKind::ConnectionRefused =>
        {
            format!(
                "connection refused by {addr}: start that node, or pass other brokers with --bootstrap \
                 HOST:PORT,HOST:PORT"
            )
        }
        ClientError::Connect { addr, message, .. } => format!(
            "cannot reach {addr}: {message}; pass a reachable broker with --bootstrap HOST:PORT"
        ),
        ClientError::Refused { subject, code, .. } if *code == ErrorCode::TopicAlreadyExists => {
            format!("topic {subject} already exists; pass --if-not-exists to ignore this")
        }
        ClientError::Refused {
            code: code @ ErrorCode::InvalidConfig,
            message: Some(message),
            ..
        } => {
            // Kafka's message ends with the unknown name.
            let name = message.rsplit(' ').next().unwrap_or_default();
            let names = TOPIC_CONFIGS.iter().map(|config| config.name);
            let with_unit: Vec<_> = names
                .filter(|known| {
                    known
                        .rsplit_once('.')
                        .is_some_and(|(start, _)| start == name)
                })
                .collect();
            match &with_unit[..] {
                [] => format!("{message} ({code})"),
                names => format!("{message} ({code}); did you mean {}?", names.join(" or ")),
            }
        }
        // The server's own message explains best what is wrong with the request.
        ClientError::Refused {
            code,
            message: Some(message),
            ..
        } if !code.is_retriable() => format!("{message} ({code})"),
        ClientError::Refused { code, .. } if *code == ErrorCode::MessageTooLarge => format!(
            "the record batch is larger than the topic allows ({code}): raise its max.message.bytes with `chronik \
             topic alter`"
        ),
        ClientError::OffsetOutOfRange {
            topic,
            partition,
            offset,
        } => format!(
            "offset {offset} is out of range for {topic}-{partition}: `chronik topic describe {topic}` shows the \
             start and end offsets"
        ),
        other @ ClientError::NotKafka { .. } => format!(
            "{other}: pass the port for Kafka clients with --bootstrap HOST:PORT (a node's --listen, by default 9092)"
        ),
        ClientError::Closed { addr, .. } if matches!(error, ClientError::Closed { .. }) => {
            format!(
                "{error}; either the node is still waiting for other voters (its log names them), or {addr} is not a \
                 Kafka listener, such as the port between nodes in --voters"
            )
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_connection_advises_starting_the_node() {
        let error = ClientError::Connect {
            addr: "h:1".into(),
            kind: std::io::ErrorKind::ConnectionRefused,
            message: "refused".into(),
        };
        let expected = "connection refused by h:1: start that node, or pass other brokers with --bootstrap \
                        HOST:PORT,HOST:PORT";
        assert_eq!(words(&error), expected);
        let after_a_while = ClientError::GaveUp {
            after: std::time::Duration::from_secs(30),
            last: Box::new(error),
        };
        assert_eq!(words(&after_a_while), expected);
    }

    #[test]
    fn where_no_address_can_be_reached_all_are_named() {
        let error = ClientError::Connect {
            addr: "h:3".into(),
            kind: std::io::ErrorKind::ConnectionRefused,
            message: "refused".into(),
        };
        let all = ["h:1", "h:2", "h:3"].map(str::to_owned);
        let text = message_for_addresses(&all, &error);
        assert!(text.contains("at h:1, h:2 or h:3: start them"), "{text}");
        assert_eq!(message_for_addresses(&all[2..], &error), words(&error));
    }

    #[test]
    fn a_missing_topic_says_how_to_create_it() {
        let error = ClientError::UnknownTopic("orders".into());
        assert!(words(&error).contains("`chronik topic create orders`"));
    }

    #[test]
    fn a_mistyped_topic_gets_a_suggestion_instead_of_advice_to_create_it() {
        let known = ["orders", "payments"];
        assert_eq!(
            mistyped("order", known.into_iter()),
            "topic order does not exist: did you mean orders? `chronik topic list` lists the topics"
        );
        assert_eq!(
            mistyped("nope", known.into_iter()),
            "topic nope does not exist: `chronik topic list` lists the topics"
        );
    }
}
