//! `chronik remote`: the state of the backup, and restoring from it.

mod restore;
mod status;

use clap::{ArgMatches, Command};

use crate::Outcome;

pub(crate) fn command() -> Command {
    Command::new("remote")
        .about("Check the backup in chronik.remote.url, and restore topics from it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([status::command(), restore::command()])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand().expect("clap requires a subcommand") {
        ("status", args) => status::run(args),
        (_, args) => restore::run(args),
    }
}
