//! `chronik table`: the state of the topics' Iceberg tables.

mod erase;
mod resume;
mod status;

use std::time::Duration;

use chronik_client::Client;
use chronik_client::health::{TableState, TableStatus, TablesStatus};
use clap::{ArgMatches, Command};

use crate::{Failure, Outcome, failure};

/// How long to wait for a newly assigned writer to read its table.
const FIRST_ROUND_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(250);

pub(crate) fn command() -> Command {
    Command::new("table")
        .about("Check the Iceberg tables of topics, resume them, and erase rows")
        .after_help("A topic becomes a table in the nodes' chronik.table.url with:\n  chronik topic alter orders \
                     --config chronik.table=append")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([status::command(), resume::command(), erase::command()])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand().expect("clap requires a subcommand") {
        ("status", args) => status::run(args),
        ("erase", args) => erase::run(args),
        (_, args) => resume::run(args),
    }
}

/// Returns the state of the tables once their writers have read them, or have failed to.
async fn settled(client: &Client, topics: Option<&[String]>) -> Result<Vec<TableStatus>, Failure> {
    let deadline = client.clock().now() + FIRST_ROUND_MAX;
    loop {
        let tables = observe(client, topics).await?.tables;
        let is_unread =
            |table: &TableStatus| table.state == TableState::Starting && table.rows.is_none();
        if !tables.iter().any(is_unread) || client.clock().now() >= deadline {
            return Ok(tables);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the current status of the tables. Fails if no node responds, or if a named topic is not a table.
async fn observe(client: &Client, topics: Option<&[String]>) -> Result<TablesStatus, Failure> {
    let status = client.tables(topics, false).await;
    if status.silent_nodes.len() >= client.cluster().brokers.len() {
        return Err(failure(
            "no node responds at the address that it advertises",
        ));
    }
    let is_table = |name: &&String| status.tables.iter().any(|table| table.topic == **name);
    match topics.into_iter().flatten().find(|name| !is_table(name)) {
        Some(name) => Err(failure(format!(
            "{name:?} is no table: the topic lacks chronik.table=append, does not exist, or this user may not \
             describe it"
        ))),
        None => Ok(status),
    }
}
