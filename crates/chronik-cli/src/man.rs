//! `chronik man DIR`: writes a manual page for every command.

use clap::{ArgMatches, Command, ValueHint};

use super::Outcome;
use crate::args::{args_of, parsed};
use crate::failure;

#[derive(clap::Args)]
struct Options {
    /// Directory for the pages, such as /usr/local/share/man/man1; created if missing
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    dir: String,
}

pub(crate) fn command() -> Command {
    Command::new("man")
        .about("Write a manual page for every command")
        .args(args_of::<Options>())
}

pub(crate) fn run(args: &ArgMatches, root: Command) -> Outcome {
    let dir = parsed::<Options>(args).dir;
    std::fs::create_dir_all(&dir)
        .and_then(|()| clap_mangen::generate_to(root, &dir))
        .map_err(|error| failure(format!("cannot write the manual pages to {dir}: {error}")))
}
