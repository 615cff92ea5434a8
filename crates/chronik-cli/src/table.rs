//! `chronik table`: the state of the topics' Iceberg tables.

mod resume;
mod status;

use chronik_client::Client;
use chronik_client::health::TablesStatus;
use clap::{ArgMatches, Command};

use crate::{Failure, Outcome, failure};

pub(crate) fn command() -> Command {
    Command::new("table")
        .about("Check the Iceberg tables of topics")
        .after_help("A topic becomes a table in the nodes' chronik.table.url with:\n  chronik topic alter orders --config chronik.table=append")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([status::command(), resume::command()])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand().expect("clap requires a subcommand") {
        ("status", args) => status::run(args),
        (_, args) => resume::run(args),
    }
}

/// Fails if no node responds, or a named topic is no table.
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
            "{name:?} is no table: the topic lacks chronik.table=append, does not exist, or this user may not describe it"
        ))),
        None => Ok(status),
    }
}
