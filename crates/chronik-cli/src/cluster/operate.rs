//! Code shared by all commands that submit an operation: their options, the output of the plan, and `--wait`.
//!
//! Out of scope: checks of the operation. The controller refuses unsafe operations.

mod goal;
pub(super) mod plan;
mod progress;
mod wait;

use std::time::Duration;

use chronik_client::{Client, ClientError, Operation, Plan};
use chronik_io::ExitCode;
use chronik_types::{ErrorCode, NodeId};
use clap::{Arg, ArgMatches, value_parser};

use super::super::output::{self, Output};
use super::super::time::parse_duration;
use super::super::{Failure, Outcome};
use super::words;
use crate::args::{arg_of, args_of, parsed};
use crate::json;
pub(super) use goal::Goal;
pub(super) use wait::Waiter;

pub(crate) fn json_flag() -> Arg {
    output::json_flag().help("Print one line of JSON instead of text")
}

#[derive(clap::Args)]
struct NodeArg {
    /// The node's id
    #[arg(value_name = "NODE", value_parser = value_parser!(i32).range(0..))]
    node: i32,
}

pub(super) fn node_arg() -> Arg {
    arg_of::<NodeArg>()
}

pub(super) fn node(args: &ArgMatches) -> NodeId {
    NodeId::new(parsed::<NodeArg>(args).node)
}

#[derive(clap::Args)]
pub(super) struct WaitOptions {
    /// Show the progress until the moves are complete; Ctrl-C ends only the waiting
    #[arg(long)]
    pub(super) wait: bool,
    /// Fail if the moves are not complete after this long; they continue
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "wait")]
    pub(super) timeout: Option<Duration>,
}

/// The options `--wait` and `--timeout`.
pub(super) fn wait_options() -> Vec<Arg> {
    args_of::<WaitOptions>()
}

#[derive(clap::Args)]
pub(crate) struct DryRunFlag {
    /// Show the moves and the load of each node afterwards, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The options of a command that moves replicas, which [`Mode::of`] reads.
pub(crate) fn move_options() -> Vec<Arg> {
    let dry_run = arg_of::<DryRunFlag>();
    [vec![dry_run.conflicts_with("wait")], wait_options()].concat()
}

/// Whether a command only previews its operation, submits it, or also waits for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    DryRun,
    Submit,
    /// Submits the operation and waits until it is complete, or until the timeout if there is one.
    Wait(Option<Duration>),
}

impl Mode {
    pub(crate) fn of(args: &ArgMatches) -> Self {
        let options: WaitOptions = parsed(args);
        match (parsed::<DryRunFlag>(args).dry_run, options.wait) {
            (true, _) => Self::DryRun,
            (false, true) => Self::Wait(options.timeout),
            (false, false) => Self::Submit,
        }
    }
}

/// Submits an operation and prints its plan and outcome. With `as_json`, prints a single line of JSON when the command
/// ends.
pub(crate) async fn run(
    client: &Client,
    operation: &Operation,
    mode: Mode,
    as_json: bool,
) -> Outcome {
    let dry_run = mode == Mode::DryRun;
    let plan = client.operate(operation, dry_run).await.map_err(explain)?;
    // The waiter installs its signal handlers before the plan is printed, because a user may press Ctrl-C right after
    // reading it.
    let waiter = match (mode, &plan.refusal, Goal::of(operation)) {
        (Mode::Wait(timeout), None, Some(goal)) => Some(Waiter::new(goal, &plan.moves, timeout)?),
        _ => None,
    };
    let mut out = Output::new();
    let mut say = |text: &str| {
        if as_json || text.is_empty() {
            Ok(())
        } else {
            out.line(text).and_then(|()| out.flush())
        }
    };
    say(&text(operation, &plan, mode))?;
    let has_waited = waiter.is_some();
    let outcome = match (&plan.refusal, waiter) {
        (Some(refusal), _) => Err(refused(refusal)),
        (None, Some(waiter)) => waiter.run(client).await.and_then(|done| say(&done)),
        (None, None) => Ok(()),
    };
    if as_json {
        out.json(&json::Operation {
            plan: plan.json(),
            operation: name(operation),
            node: operation.node().map(NodeId::get),
            dry_run,
            accepted: plan.refusal.is_none(),
            complete: has_waited.then_some(outcome.is_ok()),
            error: outcome.as_ref().err().map(|failure| &failure.message),
        })?;
        out.flush()?;
    }
    outcome
}

/// Converts a client error to a failure, like [`super::explain`]. Used for requests that only recent Chronik versions
/// serve: a version error is reported as "needs a newer Chronik".
pub(super) fn explain(error: ClientError) -> Failure {
    Failure::new(ExitCode::Failure, reason(&error))
}

/// Returns only the message of the failure that [`explain`] builds.
pub(super) fn reason(error: &ClientError) -> String {
    match (error.root(), error.code()) {
        (ClientError::Version { addr, .. }, _) => format!(
            "this command needs a newer Chronik: {addr} is Apache Kafka, or a Chronik version without cluster \
             operations"
        ),
        (_, Some(ErrorCode::NotController)) => {
            "there is no active controller; `chronik cluster status` shows the voters".to_owned()
        }
        (_, Some(ErrorCode::RequestTimedOut)) => {
            format!("{error}; the change may still take effect, and repeating the command is safe")
        }
        _ => words(error),
    }
}

/// Converts the controller's refusal to a failure that shows the controller's message. It adds no advice to retry, even
/// if the error code is retriable in other APIs.
fn refused(refusal: &ClientError) -> Failure {
    let text = match refusal {
        ClientError::Refused {
            code,
            message: Some(message),
            ..
        } => format!("{message} ({code})"),
        _ => refusal.to_string(),
    };
    Failure::new(ExitCode::Failure, text)
}

const fn name(operation: &Operation) -> &'static str {
    match operation {
        Operation::AddVoter(_) => "add-voter",
        Operation::RemoveVoter(_) => "remove-voter",
        Operation::Maintenance(_, true) => "maintenance-on",
        Operation::Maintenance(_, false) => "maintenance-off",
        Operation::Drain(_) => "drain",
        Operation::Undrain(_) => "undrain",
        Operation::RemoveNode(_) | Operation::RemoveNodeAndShrink(_) => "remove-node",
        Operation::RecreatePartitions { .. } => "recreate-partitions",
        Operation::SetReplicationFactor(..) => "replication-factor",
        Operation::Reassign { .. } => "reassign",
        Operation::Rebalance => "rebalance",
        Operation::CancelMoves(..) | Operation::CancelAllMoves => "cancel-moves",
    }
}

fn text(operation: &Operation, plan: &Plan, mode: Mode) -> String {
    let sections = match (mode, &plan.refusal) {
        (Mode::DryRun, None) => vec![
            plan::moves_table(&plan.moves),
            plan::nodes_table(&plan.nodes),
            plan::unplaced_table(&plan.unplaced),
            format!("dry run: {}; nothing was changed", plan::total(&plan.moves)),
        ],
        (Mode::DryRun, Some(_)) => vec![
            plan::moves_table(&plan.moves),
            plan::nodes_table(&plan.nodes),
            plan::unplaced_table(&plan.unplaced),
        ],
        (_, Some(_)) => vec![plan::unplaced_table(&plan.unplaced)],
        (_, None) => vec![
            plan::unplaced_table(&plan.unplaced),
            accepted(operation, plan, mode),
        ],
    };
    let sections: Vec<_> = sections.into_iter().filter(|s| !s.is_empty()).collect();
    sections.join("\n\n")
}

fn accepted(operation: &Operation, plan: &Plan, mode: Mode) -> String {
    let mut total = plan::total(&plan.moves);
    if mode == Mode::Submit && !plan.moves.is_empty() {
        total += "\n`chronik cluster moves --wait` shows the progress";
    }
    let cancelled = format!("cancelled {}", plan::counted(plan.moves.len(), "move"));
    match operation {
        Operation::AddVoter(node) => format!("node {node} is a voter"),
        Operation::RemoveVoter(node) => format!("node {node} is not a voter"),
        Operation::Maintenance(node, true) => format!("node {node} is in maintenance"),
        Operation::Maintenance(node, false) => format!("node {node} is not in maintenance"),
        Operation::Drain(node) => format!("draining node {node}: {total}"),
        Operation::Undrain(node) => format!("node {node} takes replicas; {cancelled}"),
        Operation::RemoveNode(node) | Operation::RemoveNodeAndShrink(node) => {
            format!("removing node {node}: {total}")
        }
        Operation::RecreatePartitions { .. } => {
            let count = plan::counted(plan.moves.len(), "partition");
            format!("recreated {count} without records")
        }
        Operation::SetReplicationFactor(topic, factor) => {
            format!("changing the replication factor of {topic} to {factor}: {total}")
        }
        Operation::Reassign { topic, .. } => format!("reassigning {topic}: {total}"),
        Operation::Rebalance => format!("rebalancing: {total}"),
        Operation::CancelMoves(..) | Operation::CancelAllMoves => cancelled,
    }
}
