//! The commands about one node: `add-voter`, `remove-voter`, `maintenance`, `drain`, `undrain` and
//! `remove-node`.

use chronik_client::{ClientOptions, Operation};
use clap::{Arg, ArgMatches, Command};

use super::super::Outcome;
use super::super::connection::Target;
use super::operate::{self, Mode, json_flag, move_options, node_arg};
use super::{address, connect_to};
use crate::args::flag;

const REMOVE_NODE_HELP: &str = "\
Works for a running or a dead node, and for the controller. A running node exits
with code 7 at the end, and its data directory is refused from then on. The
command is refused if a topic has more replicas than running nodes would remain,
unless --shrink is given.
Example: chronik cluster remove-node 4 --wait";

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
        .arg(
            Arg::new("STATE")
                .required(true)
                .value_parser(["on", "off"])
                .help("The mode, which lasts across restarts"),
        ),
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
        .arg(flag(
            "shrink",
            "Lower the replication factor of partitions whose replica no other node can take",
        ))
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
            let is_on = args.get_one::<String>("STATE").is_some_and(|s| s == "on");
            (Operation::Maintenance(node, is_on), Mode::Submit)
        }
        "drain" => (Operation::Drain(node), Mode::of(args)),
        "undrain" => (Operation::Undrain(node), Mode::Submit),
        "remove-node" if args.get_flag("shrink") => {
            (Operation::RemoveNodeAndShrink(node), Mode::of(args))
        }
        "remove-node" => (Operation::RemoveNode(node), Mode::of(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    };
    let client = connect_to(target, ClientOptions::default()).await?;
    operate::run(&client, &operation, mode, args.get_flag("json")).await
}
