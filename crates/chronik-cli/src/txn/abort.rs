//! `chronik txn abort`: aborts a transaction through its coordinator, by transactional id, or aborts a hanging
//! transaction by its start offset.
//!
//! The command writes an abort marker directly only for a hanging transaction. Any other transaction could still be
//! committed by its coordinator in its other partitions, so the marker would break its atomicity. After the user
//! confirms, both forms of the command check the transaction again.

use chronik_client::{Client, DescribedTransaction, OpenTransaction, OpenTransactions};
use chronik_types::words::shell_word;
use chronik_types::{Offset, PartitionId};
use clap::{ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::cluster::{self, explain};
use super::super::confirm::{confirm, yes_flag};
use super::super::output::{self, printable};
use super::super::{Failure, Outcome};
use super::{existing, hanging, summary};
use crate::args::{args_of, parsed};
use crate::confirm::YesFlag;
use crate::failure;

#[derive(clap::Args)]
struct Options {
    /// Transactional id whose open transaction to abort
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// Topic of the hanging transaction
    #[arg(long, value_name = "TOPIC", requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// Partition of the hanging transaction
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(0..), conflicts_with = "id")]
    partition: Option<i32>,
    /// First offset of the hanging transaction
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(0..), conflicts_with = "id")]
    start_offset: Option<i64>,
}

pub(super) fn command() -> Command {
    Command::new("abort")
        .about("Abort an open transaction and fence its producer, or abort a hanging transaction")
        .after_help(
            "Examples:\n  \
             chronik txn abort payments-1                                       through the coordinator, in all its \
             partitions\n  \
             chronik txn abort --topic orders --partition 3 --start-offset 1200   a hanging transaction of `chronik \
             txn find-hanging`\n\
             The second form refuses a transaction that a coordinator still manages.",
        )
        .args(args_of::<Options>())
        .arg(yes_flag())
        .group(ArgGroup::new("transaction")
        .args(["id", "topic"]).required(true))
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let client = cluster::connect(args).await?;
    match &options.id {
        Some(id) => through_coordinator(args, &client, id).await,
        None => with_marker(args, &client).await,
    }
}

async fn through_coordinator(args: &ArgMatches, client: &Client, id: &str) -> Outcome {
    let open = ongoing(client, id).await?;
    if !parsed::<YesFlag>(args).yes {
        let plan = format!(
            "{}\npartitions: {}\nThe transaction will be aborted and its producer fenced: the application must \
             create a new producer.",
            summary(&open),
            open.partitions.len()
        );
        confirm(&plan, "abort")?;
        let now = ongoing(client, id).await?;
        if (now.producer, now.started) != (open.producer, open.started) {
            return Err(failure(
                "nothing was changed: that transaction has ended, and the producer has started another",
            ));
        }
    }
    let fenced = client.fence_producer(id).await.map_err(explain)?;
    let as_json = json!({
        "transactional_id": id,
        "producer_id": fenced.id.get(),
        "producer_epoch": fenced.epoch.get(),
    });
    let text = format!(
        "fenced the producer of {}; what it had not committed is aborted",
        printable(id)
    );
    output::result(args, &as_json, &text)
}

async fn ongoing(client: &Client, id: &str) -> Result<DescribedTransaction, Failure> {
    let described = existing(client, id).await?;
    let reason = match described.state.as_str() {
        "Ongoing" => return Ok(described),
        "PrepareCommit" => "has a committed transaction, which waits only for its markers",
        "PrepareAbort" | "PrepareEpochFence" => {
            "has an aborted transaction, which waits only for its markers"
        }
        _ => "has no open transaction",
    };
    let id = printable(id);
    let state = &described.state;
    Err(failure(format!(
        "nothing was changed: {id} {reason} (state {state})"
    )))
}

/// Where a transaction starts.
struct Position {
    topic: String,
    partition: PartitionId,
    offset: Offset,
}

async fn with_marker(args: &ArgMatches, client: &Client) -> Outcome {
    let options: Options = parsed(args);
    let named = options
        .topic
        .zip(options.partition)
        .zip(options.start_offset);
    let ((topic, partition), offset) = named.expect("clap requires all three without an id");
    let at = Position {
        topic,
        partition: PartitionId::new(partition),
        offset: Offset::new(offset),
    };
    let find = async || {
        let found = hanging::search(client, Some(&at.topic)).await?;
        hanging_at(&found, &at).map_err(|reason| failure(format!("nothing was changed: {reason}")))
    };
    let mut open = find().await?;
    if !parsed::<YesFlag>(args).yes {
        let plan = format!(
            "{}\nAn abort marker will be written: read_committed consumers will never get this transaction's records.",
            hanging::to_table(&[&open])
        );
        confirm(&plan, "abort")?;
        open = find().await?;
    }
    let producer = open.producer;
    let written = client.write_abort_marker(
        &at.topic,
        at.partition,
        producer.identity,
        producer.coordinator_epoch,
    );
    written.await.map_err(|error| {
        let cause = cluster::words(&error);
        failure(format!(
            "{cause}; `chronik txn find-hanging` shows whether the transaction is still open"
        ))
    })?;
    let text = format!(
        "aborted the transaction of producer {} that starts at offset {} of {}-{}",
        producer.identity.id, at.offset, at.topic, at.partition
    );
    output::result(args, &open.json(), &text)
}

/// Returns the hanging transaction that starts at a position, or the reason why no abort marker may be written.
fn hanging_at(found: &OpenTransactions, at: &Position) -> Result<OpenTransaction, String> {
    let name = format!("{}-{}", at.topic, at.partition);
    if found.unchecked.contains(&(at.topic.clone(), at.partition)) {
        let reason = found.unchecked_reason.as_deref().unwrap_or_default();
        return Err(format!("{name} could not be checked ({reason})"));
    }
    let is_there =
        |open: &&OpenTransaction| open.partition == at.partition && open.start_offset == at.offset;
    let Some(open) = found.open.iter().find(is_there) else {
        return Err(format!(
            "no open transaction starts at offset {} of {name}: `chronik txn find-hanging --all` lists them",
            at.offset
        ));
    };
    match (open.hanging, &open.transactional_id) {
        (Some(_), _) => Ok(open.clone()),
        (None, Some(id)) => Err(format!(
            "the transaction is not hanging, and could still commit: abort it in all its partitions with `chronik \
             txn abort {}`",
            shell_word(printable(id))
        )),
        (None, None) => Err("the transaction has only just started".to_owned()),
    }
}
