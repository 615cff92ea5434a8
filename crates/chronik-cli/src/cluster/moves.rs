//! The commands that move replicas between nodes: `rebalance`, `reassign`, and `moves`, which lists,
//! follows and cancels all moves.

use chronik_client::health::moved_bytes;
use chronik_client::{Client, ClientOptions, IfMissing, MoveProgress, Operation, Operations};
use chronik_types::{NodeId, PartitionId};
use clap::{ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::Outcome;
use super::super::connection::Target;
use super::super::output::{self, Output, size};
use super::operate::WaitOptions;
use super::operate::plan::{counted, move_cells, page};
use super::operate::{self, Goal, Mode, Waiter, json_flag, move_options, wait_options};
use super::{address, connect_to, explain_existing};
use crate::args::{args_of, parsed};
use crate::json;

#[derive(clap::Args)]
struct MovesOptions {
    /// Cancel the moves; without --topic, also unfinished drains and removals
    #[arg(long, conflicts_with = "wait")]
    cancel: bool,
    /// Cancel only the moves of this topic
    #[arg(
        long,
        value_name = "NAME",
        requires = "cancel",
        conflicts_with = "wait"
    )]
    topic: Option<String>,
    /// Cancel only the moves of these partitions of the topic
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    #[arg(requires = "topic", conflicts_with = "wait")]
    partition: Vec<i32>,
}

#[derive(clap::Args)]
struct ReassignOptions {
    /// Topic name
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Partitions to move [default: all]
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Their replicas afterwards, preferred leader first
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    #[arg(required = true)]
    replicas: Vec<i32>,
}

pub(super) fn commands() -> [Command; 3] {
    let rebalance = Command::new("rebalance")
        .about("Even out replicas, leaders and bytes between the nodes, respecting racks")
        .args(move_options());
    let reassign = Command::new("reassign")
        .about("Move partitions of a topic to the given nodes")
        .after_help(
            "Example: chronik cluster reassign orders --partition 0 --replicas 2,3,4 --wait",
        )
        .args(args_of::<ReassignOptions>())
        .args(move_options());
    let moves = Command::new("moves")
        .about("List, follow or cancel the partition moves in progress")
        .args(wait_options())
        .args(args_of::<MovesOptions>());
    [rebalance, reassign, moves].map(|command| command.arg(json_flag()).args(address::options()))
}

pub(super) fn ids<T>(numbers: &[i32], new: fn(i32) -> T) -> Vec<T> {
    numbers.iter().copied().map(new).collect()
}

pub(super) async fn rebalance(args: &ArgMatches, target: &Target) -> Outcome {
    let client = connect_to(target, ClientOptions::default()).await?;
    let as_json = output::is_json(args);
    operate::run(&client, &Operation::Rebalance, Mode::of(args), as_json).await
}

pub(super) async fn reassign(args: &ArgMatches, target: &Target) -> Outcome {
    let options: ReassignOptions = parsed(args);
    let topic = &options.topic;
    let client = connect_to(target, ClientOptions::default()).await?;
    let known = match client.topic(topic, IfMissing::Fail).await {
        Ok(known) => known,
        Err(error) => return Err(explain_existing(&client, &error).await),
    };
    let mut partitions = ids(&options.partition, PartitionId::new);
    if partitions.is_empty() {
        partitions.extend(known.partitions.keys());
    }
    let operation = Operation::Reassign {
        topic: topic.clone(),
        partitions,
        replicas: ids(&options.replicas, NodeId::new),
    };
    operate::run(&client, &operation, Mode::of(args), output::is_json(args)).await
}

pub(super) async fn moves(args: &ArgMatches, target: &Target) -> Outcome {
    let options: MovesOptions = parsed(args);
    let client = connect_to(target, ClientOptions::default()).await?;
    let as_json = output::is_json(args);
    if options.cancel {
        let operation = match &options.topic {
            Some(topic) => {
                Operation::CancelMoves(topic.clone(), ids(&options.partition, PartitionId::new))
            }
            None => Operation::CancelAllMoves,
        };
        return operate::run(&client, &operation, Mode::Submit, as_json).await;
    }
    if parsed::<WaitOptions>(args).wait {
        wait(&client, args).await
    } else {
        list(&client, as_json).await
    }
}

async fn wait(client: &Client, args: &ArgMatches) -> Outcome {
    let waiter = Waiter::new(Goal::Idle, &[], parsed::<WaitOptions>(args).timeout)?;
    let ended = waiter.run(client).await;
    let mut out = Output::new();
    if output::is_json(args) {
        let error = ended.as_ref().err().map(|failure| &failure.message);
        out.json(&json!({ "complete": ended.is_ok(), "error": error }))?;
    } else if let Ok(reached) = &ended {
        out.line(reached)?;
    }
    out.flush()?;
    ended.map(drop)
}

async fn list(client: &Client, as_json: bool) -> Outcome {
    let described = client.describe_operations(true).await;
    let mut operations = described.map_err(operate::explain)?;
    // The table may be truncated, so stalled and running moves come first.
    let moves = &mut operations.moves;
    moves.sort_by_key(|progress| (progress.stall.is_none(), !progress.started));
    let mut out = Output::new();
    if as_json {
        out.json(&to_json(&operations))?
    } else {
        out.line(&text(&operations))?
    }
    out.flush()
}

/// A one-line summary of the number of moves and the bytes copied.
pub(super) fn summary(moves: &[MoveProgress]) -> String {
    let running = moves.iter().filter(|progress| progress.started).count();
    let (copied, total) = moved_bytes(moves);
    let mut text = format!("{running} running, {} queued", moves.len() - running);
    match moves.iter().filter(|m| m.stall.is_some()).count() {
        0 => {}
        stalled => text += &format!(" ({stalled} stalled)"),
    }
    format!("{text}, {} of {} copied", size(copied), size(total))
}

fn text(operations: &Operations) -> String {
    let mut lines = Vec::new();
    for (id, node) in operations.nodes.iter().filter(|(_, n)| n.is_leaving()) {
        let replicas = counted(usize::try_from(node.replicas).unwrap_or(0), "replica");
        let stall = node.stall.as_ref();
        let stall = stall.map_or_else(String::new, |stall| format!("; stalled: {stall}"));
        lines.push(format!("node {id} is draining, {replicas} left{stall}"));
    }
    if operations.moves.is_empty() {
        lines.push("no moves in progress".to_owned());
        return lines.join("\n");
    }
    let throttle = operations.move_bytes_per_second;
    let throttle = throttle.map_or_else(|| "none".to_owned(), |rate| format!("{}/s", size(rate)));
    lines.push(format!("moves: {}", summary(&operations.moves)));
    lines.push(format!(
        "throttle: {throttle}, at most {} partitions at a time\n",
        operations.concurrent_moves_max
    ));
    let row = |progress: &MoveProgress| {
        let state = match (&progress.stall, progress.started) {
            (Some(stall), _) => format!("stalled: {stall}"),
            (None, true) => "running".to_owned(),
            (None, false) => "queued".to_owned(),
        };
        let copied = size(progress.copied_bytes);
        let total = size(progress.planned.bytes);
        let mut cells = move_cells(&progress.planned);
        cells.extend([progress.cause.clone(), copied, total, state]);
        cells
    };
    let header = [
        "TOPIC",
        "PARTITION",
        "FROM",
        "TO",
        "CAUSE",
        "COPIED",
        "TOTAL",
        "STATE",
    ];
    lines.push(page(&header, &[1, 5, 6], operations.moves.iter().map(row)));
    lines.join("\n")
}

fn to_json(operations: &Operations) -> json::Moves<'_> {
    let leaving = operations.nodes.iter().filter(|(_, n)| n.is_leaving());
    let leaving = leaving.map(|(id, node)| json::DrainingNode {
        node: id.get(),
        replicas: node.replicas,
        stall: node.stall.as_deref(),
    });
    let (copied, total) = moved_bytes(&operations.moves);
    json::Moves {
        moves: operations.moves.iter().map(MoveProgress::json).collect(),
        bytes: total,
        copied_bytes: copied,
        draining_nodes: leaving.collect(),
        bytes_per_second_max: operations.move_bytes_per_second,
        concurrent_moves_max: operations.concurrent_moves_max,
    }
}
