//! `chronik completions SHELL`.

use clap::{ArgMatches, Command};
use clap_complete::Shell;

use super::Outcome;
use super::output::Output;
use crate::args::{args_of, parsed};

#[derive(clap::Args)]
struct Options {
    /// Shell to generate the script for
    #[arg(value_name = "shell")]
    shell: Shell,
}

pub(crate) fn command() -> Command {
    Command::new("completions")
        .about("Print a shell completion script")
        .args(args_of::<Options>())
}

pub(crate) fn run(args: &ArgMatches, mut root: Command) -> Outcome {
    let shell = parsed::<Options>(args).shell;
    // The script goes to a buffer first, because the generator panics if its writer fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "chronik", &mut script);
    let mut out = Output::new();
    out.bytes(&script)?;
    out.flush()
}
