//! The commands about one node: `add-voter`, `remove-voter`, `maintenance`, `drain`, `undrain` and
//! `remove-node`.

use chronik_client::{ClientOptions, Operation};
use clap::{ArgMatches, Command};

use super::super::Outcome;
use super::super::connection::Target;
use super::operate::{self, Mode, json_flag, move_options, node_arg};
use super::{address, connect_to};
use crate::args::{args_of, parsed};
use crate::output;

const REMOVE_NODE_HELP: &str = "\
Works for a running or a dead node, and for the controller. A running node exits
with code 7 at the end, and its data directory is refused from then on. The
command is refused if a topic has more replicas than running nodes would remain,
unless --shrink is given.
Example: chronik cluster remove-node 4 --wait";

#[derive(clap::Args)]
struct RemoveNodeOptions {
    /// Lower the replication factor of partitions whose replica no other node can take
    #[arg(long)]
    shrink: bool,
}

#[derive(clap::Args)]
struct MaintenanceOptions {
    /// The mode, which lasts across restarts
    #[arg(value_name = "STATE", value_parser = ["on", "off"])]
    state: String,
}

pub(super) fn commands() -> [Command; 6] {
    let command = |name, about| Command::new(name).about(about).arg(node_arg());
    let commands = [
        command("add-voter", "Make a node a voter of the metadata quorum"),
        command(
            "remove-voter",
            "Make a voter an observer; it remains a broker",
        ),
        command(
            "maintenance",
            "Move the leaderships off a node before a restart, or give them back; no data moves",
        )
        .args(args_of::<MaintenanceOptions>()),
        command(
            "drain",
            "Move all replicas off a node, and place no new ones on it",
        )
        .args(move_options()),
        command(
            "undrain",
            "Cancel a drain or removal, and let the node take replicas again",
        ),
        command(
            "remove-node",
            "Decommission a node: drain it, take its vote away and unregister it",
        )
        .after_help(REMOVE_NODE_HELP)
        .args(args_of::<RemoveNodeOptions>())
        .args(move_options()),
    ];
    commands.map(|command| command.arg(json_flag()).args(address::options()))
}

/// Runs the command of [`commands`] with this name.
pub(super) async fn run(name: &str, args: &ArgMatches, target: &Target) -> Outcome {
    let node = operate::node(args);
    let (operation, mode) = match name {
        "add-voter" => (Operation::AddVoter(node), Mode::Submit),
        "remove-voter" => (Operation::RemoveVoter(node), Mode::Submit),
        "maintenance" => {
            let is_on = parsed::<MaintenanceOptions>(args).state == "on";
            (Operation::Maintenance(node, is_on), Mode::Submit)
        }
        "drain" => (Operation::Drain(node), Mode::of(args)),
        "undrain" => (Operation::Undrain(node), Mode::Submit),
        "remove-node" if parsed::<RemoveNodeOptions>(args).shrink => {
            (Operation::RemoveNodeAndShrink(node), Mode::of(args))
        }
        "remove-node" => (Operation::RemoveNode(node), Mode::of(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    };
    let client = connect_to(target, ClientOptions::default()).await?;
    operate::run(&client, &operation, mode, output::is_json(args)).await
}
