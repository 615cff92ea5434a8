//! `chronik backup`: the state of the backup, and restoring from it.

mod check;
mod damage;
mod list;
mod moment;
mod name_in_use;
mod restore;
mod status;
mod store;
mod verify;
mod window;

use clap::{ArgMatches, Command};

pub use self::store::{open_shared_store, open_store};
pub(crate) use self::window::{may_have_deleted_topics, shorter_window};
use crate::Outcome;

pub(crate) fn command() -> Command {
    Command::new("backup")
        .alias("remote")
        .about("Check the backup in chronik.remote.url, and restore topics from it")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            status::command(),
            check::command(),
            list::command(),
            verify::command(),
            restore::command(),
        ])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand().expect("clap requires a subcommand") {
        ("status", args) => status::run(args),
        ("check", args) => check::run(args),
        ("list", args) => list::run(args),
        ("verify", args) => verify::run(args),
        (_, args) => restore::run(args),
    }
}
