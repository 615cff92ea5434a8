//! `chronik kubernetes`: helper commands that the Helm chart runs in its pods, in place of the shell scripts that other
//! images use.
//!
//! Out of scope: a long-running Kubernetes controller. Each command runs to completion, and is safe to repeat.

mod api;
mod configure;
mod grow_volumes;
mod remove_nodes;
mod retry;

use clap::{ArgMatches, Command};

use super::{Outcome, cluster};

pub(crate) fn command() -> Command {
    Command::new("kubernetes")
        .about("Steps that the Helm chart runs in its pods")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(configure::command())
        .subcommand(grow_volumes::command())
        .subcommand(remove_nodes::command())
        .subcommand(retry::command())
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("configure", args)) => cluster::run(configure::run(args)),
        Some(("grow-volumes", args)) => cluster::run(grow_volumes::run(args)),
        Some(("remove-nodes", args)) => cluster::run(remove_nodes::run(args)),
        Some(("retry", args)) => retry::run(args),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}
