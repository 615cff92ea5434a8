//! `chronik txn find-hanging`: the open transactions that no coordinator will end.
//!
//! Exits with 0 only if every partition was checked and none has a hanging transaction.

use chronik_client::{Client, OpenTransaction, OpenTransactions};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::super::output::{self, table};
use super::super::{Failure, Outcome, cluster};
use super::or_dash;
use crate::args::{args_of, parsed};
use crate::failure;
use crate::time::rfc3339;

#[derive(clap::Args)]
struct Options {
    /// Check only this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Also show the open transactions that are not hanging
    #[arg(long)]
    all: bool,
}

pub(super) fn command() -> Command {
    Command::new("find-hanging")
        .about("Find open transactions that no coordinator will end; they block read_committed consumers")
        .after_help(
            "Compares the open transactions of every partition with those of the coordinators.\n\
             With ACLs, it checks only the topics that the user may describe.\n\
             Exit codes: 0 no transaction is hanging; 1 one is hanging, or a partition could not be checked.",
        )
        .args(args_of::<Options>())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let client = cluster::connect(args).await?;
    let topic = options.topic.as_deref();
    let found = search(&client, topic).await?;
    let is_shown = |open: &&OpenTransaction| open.hanging.is_some() || options.all;
    let shown: Vec<_> = found.open.iter().filter(is_shown).collect();
    if shown.is_empty() && topic.is_none() {
        cluster::note_hidden(&client);
    }
    let unchecked = found.unchecked.iter();
    let unchecked = unchecked.map(|(topic, id)| json!({ "topic": topic, "partition": id.get() }));
    let as_json = json!({
        "transactions": shown.iter().copied().map(OpenTransaction::json).collect::<Vec<_>>(),
        "unchecked": unchecked.collect::<Value>(),
    });
    let text = match (shown.len(), found.open.len()) {
        (0, 0) => "found no open transactions".to_owned(),
        (0, open) => {
            format!("found no hanging transactions; open transactions: {open} (--all shows them)")
        }
        _ => to_table(&shown),
    };
    output::result(args, &as_json, &text)?;
    verdict(&found)
}

pub(super) async fn search(
    client: &Client,
    topic: Option<&str>,
) -> Result<OpenTransactions, Failure> {
    match client.open_transactions(topic).await {
        Ok(found) => Ok(found),
        Err(error) => Err(cluster::explain_existing(client, &error).await),
    }
}

fn verdict(found: &OpenTransactions) -> Outcome {
    let mut problems = Vec::new();
    let hanging = found.open.iter().filter(|open| open.hanging.is_some());
    if let Some(first) = hanging.clone().next() {
        problems.push(format!(
            "hanging transactions: {}; abort the first with `chronik txn abort --topic {} --partition {} \
             --start-offset {}`",
            hanging.count(),
            first.topic,
            first.partition,
            first.start_offset
        ));
    }
    if let (Some((topic, partition)), Some(reason)) =
        (found.unchecked.first(), &found.unchecked_reason)
    {
        problems.push(format!(
            "partitions that could not be checked: {}, such as {topic}-{partition} ({reason})",
            found.unchecked.len()
        ));
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(failure(problems.join("; ")))
    }
}

pub(super) fn to_table(transactions: &[&OpenTransaction]) -> String {
    let rows = transactions.iter().map(|open| {
        let last_write = open.producer.last_timestamp;
        vec![
            open.topic.clone(),
            open.partition.to_string(),
            open.start_offset.to_string(),
            if open.holds_last_stable_offset {
                "yes"
            } else {
                "no"
            }
            .to_owned(),
            open.producer.identity.id.to_string(),
            open.producer.identity.epoch.to_string(),
            or_dash(open.transactional_id.as_ref()),
            or_dash(last_write.map(|at| rfc3339(at.as_millis()))),
            or_dash(open.hanging),
        ]
    });
    let header = [
        "TOPIC",
        "PARTITION",
        "START OFFSET",
        "HOLDS LSO",
        "PRODUCER ID",
        "EPOCH",
        "TRANSACTIONAL ID",
        "LAST RECORD",
        "HANGING BECAUSE",
    ];
    table(&header, &[1, 2, 4, 5], rows)
}
