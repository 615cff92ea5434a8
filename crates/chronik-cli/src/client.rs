//! `chronik client list`: lists the clients that produce and consume, including clients that have disconnected.

use std::collections::BTreeMap;

use chronik_client::IfMissing;
use chronik_client::diagnostics::ClientList;
use chronik_findings::clients::{Amount, ClientUse};
use chronik_findings::text::span;
use chronik_types::words::some_of;
use clap::{ArgMatches, Command};

use crate::args::{args_of, given, parsed};
use crate::output::{self, size};
use crate::{Outcome, cluster};

#[derive(clap::Args)]
struct Options {
    /// List only the clients that write or read this topic; repeatable
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
}

pub(crate) fn command() -> Command {
    let list = Command::new("list")
        .about(
            "List clients with their topics, rates and refused requests, also those that have left",
        )
        .after_help(
            "Rates are those of the last minute. A node forgets its clients when it restarts.",
        )
        .args(args_of::<Options>());
    Command::new("client")
        .about("Show the clients that produce and consume")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(cluster::with_json_and_bootstrap(list))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    cluster::run(list(
        args.subcommand().expect("clap requires a subcommand").1,
    ))
}

async fn list(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let client = cluster::connect(args).await?;
    let topics: Option<Vec<_>> = given(&options.topic).map(|names| names.cloned().collect());
    for name in topics.iter().flatten() {
        if let Err(error) = client.topic(name, IfMissing::Fail).await {
            return Err(cluster::explain_existing(&client, &error).await);
        }
    }
    let list = client.client_list(topics.as_deref()).await;
    cluster::note_unavailable(&list.unavailable, list.watched_ms.is_some())?;
    output::result(args, &list, &text(&list, &list.items))
}

/// Returns the clients that use one topic, with their traffic limited to that topic.
pub(crate) fn of_topic(list: &ClientList, topic: &str) -> Vec<ClientUse> {
    let only = |all: &BTreeMap<String, Amount>| {
        BTreeMap::from_iter(all.get(topic).map(|amount| (topic.to_owned(), *amount)))
    };
    let users = list.items.iter().filter(|client| client.uses(topic));
    users
        .map(|client| ClientUse {
            identity: client.identity.clone(),
            writes: only(&client.writes),
            reads: only(&client.reads),
            refused: client.refused.clone(),
            ..*client
        })
        .collect()
}

/// Formats `clients` as a table, below a line that says how complete `list` is.
pub(crate) fn text(list: &ClientList, clients: &[ClientUse]) -> String {
    let whose = if list.only_own {
        "clients of this user (others need Describe on the cluster)"
    } else {
        "clients"
    };
    let mut text = format!("{whose} in the last {}", ago(list.watched_ms.unwrap_or(0)));
    if !list.unavailable.is_empty() {
        text += &format!(
            ", without those of node {}",
            some_of(list.unavailable.nodes())
        );
    }
    if list.left_out > 0 {
        text += &format!(
            ", without at least {} that have been idle the longest",
            list.left_out
        );
    }
    let header = [
        "CLIENT ID",
        "USER",
        "ADDRESS",
        "SOFTWARE",
        "CONNECTIONS",
        "REQUESTS/S",
        "WRITES",
        "READS",
        "REFUSED",
    ];
    match clients {
        [] => text + ": none",
        _ => format!(
            "{text}:\n{}",
            output::table(&header, &[5], clients.iter().map(row))
        ),
    }
}

fn row(client: &ClientUse) -> Vec<String> {
    let identity = client.identity.clone();
    let connections = match (client.connections, client.closed_connections) {
        (0, _) => format!("left {} ago", ago(client.last_request_ms_ago)),
        (open, 0) => format!("{open} open"),
        (open, closed) => format!("{open} open, {closed} closed"),
    };
    let refused = some_of(
        client
            .refused
            .iter()
            .map(|refusal| format!("{} {} ({})", refusal.api, refusal.error, refusal.count)),
    );
    let rate = format!("{:.1}", client.requests.per_second);
    let cells = [
        identity.client_id,
        identity.principal,
        identity.address,
        identity.software.unwrap_or_default(),
        connections,
        rate,
        topics(&client.writes),
        topics(&client.reads),
        refused,
    ];
    cells
        .map(|cell| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                cell
            }
        })
        .to_vec()
}

fn topics(bytes: &BTreeMap<String, Amount>) -> String {
    let mut busiest = Vec::from_iter(bytes);
    busiest.sort_by(|(_, amount), (_, other)| other.per_second.total_cmp(&amount.per_second));
    some_of(
        busiest
            .into_iter()
            .map(|(topic, amount)| match amount.per_second.ceil() as u64 {
                0 => format!("{topic} ({} in all)", size(amount.total)),
                rate => format!("{topic} ({}/s)", size(rate)),
            }),
    )
}

fn ago(ms: u64) -> String {
    span(ms.try_into().unwrap_or(i64::MAX))
}
