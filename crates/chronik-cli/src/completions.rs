//! `chronik completions SHELL`.

use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;

use super::Outcome;
use super::output::Output;

pub(crate) fn command() -> Command {
    Command::new("completions")
        .about("Print a shell completion script")
        .arg(
            Arg::new("shell")
                .required(true)
                .value_parser(value_parser!(Shell))
                .help("Shell to generate the script for"),
        )
}

pub(crate) fn run(args: &ArgMatches, mut root: Command) -> Outcome {
    let shell = *args
        .get_one::<Shell>("shell")
        .expect("clap requires the shell");
    // The script goes to a buffer first, because the generator panics if its writer fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "chronik", &mut script);
    let mut out = Output::new();
    out.bytes(&script)?;
    out.flush()
}
