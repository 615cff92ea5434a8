//! `chronik txn list|describe|find-hanging|abort`.
//!
//! Out of scope: writing transactions. `chronik produce` does not use transactions.

mod abort;
mod hanging;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{Client, DescribedTransaction, TransactionFilter};
use chronik_types::{CollectBTree, Offset, PartitionId, ProducerId, Timestamp};
use clap::{ArgMatches, Command, value_parser};
use serde_json::{Value, json};

use super::cluster::{self, explain, with_json_and_bootstrap};
use super::output::{self, printable, table};
use super::time::parse_duration;
use super::{Failure, Outcome};
use crate::args::{args_of, parsed};
use crate::failure;
use crate::time::rfc3339;

/// The states of a transactional id, by Kafka's names.
const STATES: [&str; 7] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];

/// How long `describe` waits for the leaders of a transaction's partitions.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
struct DescribeOptions {
    /// Transactional id
    #[arg(value_name = "ID")]
    id: String,
}

#[derive(clap::Args)]
struct ListOptions {
    /// List only this state; repeatable
    #[arg(long, value_name = "STATE", ignore_case = true, value_parser = STATES)]
    state: Vec<String>,
    /// List only this producer id; repeatable
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(0..))]
    producer_id: Vec<i64>,
    /// List only transactions that started longer ago, such as 5m; implies --state Ongoing unless --state is given
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    older_than: Option<Duration>,
}

pub(crate) fn command() -> Command {
    let list = Command::new("list")
        .about("List transactional ids and the state of their transactions")
        .args(args_of::<ListOptions>());
    let describe = Command::new("describe")
        .about("Show the producer, state and partitions of a transactional id")
        .args(args_of::<DescribeOptions>());
    let commands = [list, describe, hanging::command(), abort::command()];
    Command::new("txn")
        .about("List, describe and abort transactions, and find hanging ones")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(with_json_and_bootstrap))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("list", args)) => cluster::run(list(args)),
        Some(("describe", args)) => cluster::run(describe(args)),
        Some(("find-hanging", args)) => cluster::run(hanging::run(args)),
        Some(("abort", args)) => cluster::run(abort::run(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

async fn list(args: &ArgMatches) -> Outcome {
    let options: ListOptions = parsed(args);
    let states = options.state.iter();
    let kafka_name = |given: &String| STATES.into_iter().find(|s| s.eq_ignore_ascii_case(given));
    let ids = options.producer_id.iter();
    let mut filter = TransactionFilter {
        states: states.filter_map(kafka_name).map(str::to_owned).collect(),
        producer_ids: ids.copied().map(ProducerId::new).collect(),
        min_duration: options.older_than,
    };
    if filter.min_duration.is_some() && filter.states.is_empty() {
        filter.states.push("Ongoing".to_owned());
    }
    let client = cluster::connect(args).await?;
    let listed = client.list_transactions(&filter).await.map_err(explain)?;
    if listed.is_empty() {
        cluster::note_hidden(&client);
    }
    let as_json = listed.iter().map(|found| {
        json!({
            "transactional_id": found.transactional_id,
            "producer_id": found.producer_id.get(),
            "state": found.state,
            "coordinator": found.coordinator.get(),
            "coordinator_id": found.coordinator.get(),
        })
    });
    let rows = listed.iter().map(|found| {
        vec![
            found.transactional_id.clone(),
            found.state.clone(),
            found.producer_id.to_string(),
            found.coordinator.to_string(),
        ]
    });
    let header = ["TRANSACTIONAL ID", "STATE", "PRODUCER ID", "COORDINATOR"];
    let text = match (listed.is_empty(), filter == TransactionFilter::default()) {
        (false, _) => table(&header, &[2, 3], rows),
        (true, true) => {
            "no transactional ids; one is created when a producer with a transactional.id starts"
                .to_owned()
        }
        (true, false) => "no transactional id matches".to_owned(),
    };
    output::result(args, &as_json.collect::<Vec<_>>(), &text)
}

async fn describe(args: &ArgMatches) -> Outcome {
    let options: DescribeOptions = parsed(args);
    let client = cluster::connect(args).await?;
    let described = existing(&client, &options.id).await?;
    let starts = start_offsets(&client, &described).await;
    let mut text = summary(&described);
    let rows = described
        .partitions
        .iter()
        .map(|key| vec![key.0.clone(), key.1.to_string(), or_dash(starts.get(key))]);
    if !described.partitions.is_empty() {
        text += "\n\n";
        text += &table(&["TOPIC", "PARTITION", "START OFFSET"], &[1, 2], rows);
    }
    let partitions = described.partitions.iter().map(|key| {
        let start = starts.get(key).map(|offset| offset.get());
        json!({ "topic": key.0, "partition": key.1.get(), "start_offset": start })
    });
    let cluster = client.cluster();
    let mut brokers = cluster.brokers.iter();
    let coordinator = brokers.find(|(_, broker)| broker.addr == described.coordinator);
    let as_json = json!({
        "transactional_id": described.transactional_id,
        "state": described.state,
        "producer_id": described.producer.id.get(),
        "producer_epoch": described.producer.epoch.get(),
        "timeout_ms": described.timeout.as_millis(),
        "started_ms": described.started.map(Timestamp::as_millis),
        "coordinator": described.coordinator,
        "coordinator_id": coordinator.map(|(id, _)| id.get()),
        "partitions": partitions.collect::<Value>(),
    });
    output::result(args, &as_json, &text)
}

async fn existing(client: &Client, id: &str) -> Result<DescribedTransaction, Failure> {
    let described = client.describe_transaction(id).await.map_err(explain)?;
    described.ok_or_else(|| {
        let id = printable(id);
        failure(format!(
            "transactional id {id} does not exist: `chronik txn list` lists the transactional ids"
        ))
    })
}

/// Returns the transaction's first offset in each partition that has records of it. The map is empty if a request to a
/// leader fails.
async fn start_offsets(
    client: &Client,
    described: &DescribedTransaction,
) -> BTreeMap<(String, PartitionId), Offset> {
    let producers = client.describe_producers(&described.partitions);
    let Ok(Ok(producers)) = tokio::time::timeout(LEADER_WAIT_MAX, producers).await else {
        return BTreeMap::new();
    };
    let starts = producers.into_iter().filter_map(|(key, producers)| {
        let own = producers
            .iter()
            .find(|p| p.identity.id == described.producer.id);
        Some((key, own?.transaction_start?))
    });
    starts.collect_btree()
}

fn summary(described: &DescribedTransaction) -> String {
    let started = described
        .started
        .map(|at| format!(", started {}", rfc3339(at.as_millis())));
    format!(
        "transactional id {}: {}, coordinator {}\nproducer id {}, epoch {}, timeout {:?}{}",
        printable(&described.transactional_id),
        printable(&described.state),
        described.coordinator,
        described.producer.id,
        described.producer.epoch,
        described.timeout,
        started.unwrap_or_default(),
    )
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
