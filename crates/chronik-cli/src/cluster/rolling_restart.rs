//! `chronik cluster rolling-restart`: restarts or upgrades the nodes one by one, with a command that the user gives.
//!
//! The command keeps no state, so it can always be repeated. It begins with the nodes that are down, such as the one at
//! which an earlier run has stopped.

mod node_command;
mod steps;

use std::time::Duration;

use chronik_client::health::{Levels, Status};
use chronik_findings::Severity;
use chronik_types::words::counted;
use chronik_types::{ChronikVersion, NodeId};
use clap::{ArgMatches, Args as _, Command};
use serde::Serialize;

use self::node_command::NodeCommand;
use self::steps::Steps;
use super::{address, connect_to, operate, status, upgrade};
use crate::args::{parsed, positive_duration};
use crate::connection::Target;
use crate::output::{self, node_ids, note};
use crate::signals::Signals;
use crate::{Failure, Outcome, failure, usage};

const HELP: &str = "\
For each node, it waits until the cluster can do without the node, moves the leaderships away, and runs COMMAND. It then
waits until the node has restarted and caught up, and the cluster has no new problem. It stops at the first failure.

No shell runs COMMAND. {host} and {id} in an argument become the node's advertised host and its id. A script gets them
in the variables NODE_HOST and NODE_ID.

Exit codes: 0 every node has restarted; 1 a step has failed, or the command was interrupted.
Example: chronik cluster rolling-restart -- ssh {host} sudo systemctl restart chronik";

#[derive(clap::Args)]
struct Options {
    /// Program that restarts one node, with its arguments
    #[arg(value_name = "COMMAND", required = true, last = true)]
    command: Vec<String>,
    /// Restart only these nodes
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    nodes: Vec<i32>,
    /// Time limit for each wait; COMMAND itself has none
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = positive_duration)]
    timeout: Duration,
    /// Finalise the upgrade at the end, as `chronik cluster upgrade` does; the old release cannot run after that
    #[arg(long)]
    upgrade: bool,
    /// Restart a node even if that interrupts the service, as it does with one node or one replica
    #[arg(long)]
    allow_outage: bool,
    /// Print the command for each node, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The result. The fields are keys of the JSON output.
#[derive(Default, Serialize)]
struct Progress {
    dry_run: bool,
    restarted: Vec<i32>,
    remaining: Vec<i32>,
    error: Option<String>,
}

pub(super) fn command() -> Command {
    Options::augment_args(Command::new("rolling-restart"))
        .about("Restart or upgrade the nodes one by one with a command of yours, such as ssh")
        .after_help(HELP)
        .arg(operate::json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let options: Options = parsed(args);
    let steps = Steps {
        client: connect_to(target, status::short_timeouts()).await?,
        timeout: options.timeout,
        allows_outage: options.allow_outage,
        signals: Signals::install()?,
    };
    let before = steps.status().await?;
    let commands = plan(&options, &before)?;
    for problem in before.health.lines(Severity::Problem) {
        note(&format!(
            "warning: the cluster is not healthy before the restart: {problem}"
        ));
    }
    if commands.len() > 1
        && !options
            .command
            .iter()
            .any(|word| word.contains("{host}") || word.contains("{id}"))
    {
        note(
            "note: the command has neither {host} nor {id}, so it must read NODE_HOST or NODE_ID to find its node",
        );
    }
    let mut progress = Progress {
        dry_run: options.dry_run,
        remaining: commands.iter().map(|command| command.node.get()).collect(),
        ..Progress::default()
    };
    if options.dry_run {
        let lines = commands
            .iter()
            .map(|command| format!("node {}: {command}\n", command.node));
        let text = lines.collect::<String>() + "dry run: nothing was changed";
        return output::result(args, &progress, &text);
    }
    for (number, command) in (1..).zip(&commands) {
        note(&format!(
            "node {} ({number} of {})",
            command.node,
            commands.len()
        ));
        if let Err(stopped) = steps.restart(command).await {
            return Err(stop(args, progress, command.node, &stopped));
        }
        progress.restarted.push(progress.remaining.remove(0));
    }
    let mut text = format!("restarted {}", counted(commands.len(), "node"));
    if options.upgrade {
        let (levels, _) = upgrade::finalise(&steps.client, false).await?;
        if let Some(obstacle) = levels.obstacle() {
            return Err(failure(format!("{text}, but {obstacle}")));
        }
        if levels.possible == levels.finalised && levels.newest < ChronikVersion::NEWEST as i16 {
            return Err(failure(format!(
                "{text}, but nothing was upgraded: the nodes still run an older release than this command; install \
                 the new one on each host"
            )));
        }
        text += &if levels.possible > levels.finalised {
            format!(
                ", and upgraded chronik.version from {} to {}",
                levels.finalised, levels.possible
            )
        } else {
            format!(
                "; chronik.version stays {}, the highest that they support",
                levels.finalised
            )
        };
    }
    output::result_with_warnings(args, &progress, &text, &unfinished(&steps.status().await?))
}

/// Returns the command for each node, in the order of the restarts: first the nodes that are down, and last the
/// controller, so that its role moves only once.
fn plan(options: &Options, status: &Status) -> Result<Vec<NodeCommand>, Failure> {
    let overview = &status.overview;
    let controller = match &overview.quorum {
        Ok(quorum) => quorum.leader,
        Err(why) => {
            return Err(failure(format!(
                "there is no active controller ({why}); start the voters first"
            )));
        }
    };
    let registered = overview
        .nodes
        .iter()
        .filter_map(|(id, node)| Some((*id, node.registered.as_ref()?)));
    let mut nodes: Vec<_> = registered.collect();
    if let Some(unknown) = options
        .nodes
        .iter()
        .find(|id| nodes.iter().all(|(known, _)| known.get() != **id))
    {
        let known = node_ids(nodes.iter().map(|(id, _)| *id));
        return Err(usage(format!(
            "node {unknown} is not part of the cluster, whose nodes are {known}"
        )));
    }
    nodes.retain(|(id, _)| options.nodes.is_empty() || options.nodes.contains(&id.get()));
    nodes.sort_by_key(|(id, node)| (!node.fenced, *id == controller));
    let commands = nodes
        .into_iter()
        .map(|(id, node)| NodeCommand::new(&options.command, id, &node.addr));
    commands.collect::<Result<_, _>>().map_err(usage)
}

/// Prints the progress as JSON if that is wanted, and returns the failure with the way to continue.
fn stop(args: &ArgMatches, mut progress: Progress, node: NodeId, cause: &Failure) -> Failure {
    let remaining: Vec<_> = progress.remaining.iter().map(i32::to_string).collect();
    let text = format!(
        "stopped at node {node}: {}. Correct that, then repeat the command with --nodes {}",
        cause.message,
        remaining.join(",")
    );
    if output::is_json(args) {
        progress.error = Some(text.clone());
        // The failure of the restart matters more than one to print it.
        let _ = output::result(args, &progress, "");
    }
    failure(text)
}

/// Returns a line for everything that the operator still has to do.
fn unfinished(status: &Status) -> Vec<String> {
    let problems = status.health.lines(Severity::Problem).into_iter();
    let mut lines: Vec<_> = problems
        .map(|problem| format!("warning: the cluster is not healthy: {problem}"))
        .collect();
    let Some(operations) = &status.overview.operations else {
        return lines;
    };
    for (id, _) in operations.nodes.iter().filter(|(_, node)| node.maintenance) {
        lines.push(format!(
            "note: node {id} stays in maintenance until `chronik cluster maintenance {id} off`"
        ));
    }
    let pending = Levels::of(operations).pending();
    lines.extend(pending.map(|pending| format!("note: {pending}")));
    lines
}
