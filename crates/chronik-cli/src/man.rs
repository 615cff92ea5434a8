//! `chronik man DIR`: writes a manual page for every command.

use clap::{Arg, ArgMatches, Command, ValueHint};

use super::Outcome;
use crate::args::value;
use crate::failure;

pub(crate) fn command() -> Command {
    Command::new("man")
        .about("Write a manual page for every command")
        .arg(
            Arg::new("DIR")
                .required(true)
                .value_hint(ValueHint::DirPath)
                .help("Directory for the pages, such as /usr/local/share/man/man1; created if missing"),
        )
}

pub(crate) fn run(args: &ArgMatches, root: Command) -> Outcome {
    let dir: String = value(args, "DIR");
    std::fs::create_dir_all(&dir)
        .and_then(|()| clap_mangen::generate_to(root, &dir))
        .map_err(|error| failure(format!("cannot write the manual pages to {dir}: {error}")))
}
