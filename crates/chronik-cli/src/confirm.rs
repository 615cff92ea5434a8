//! The confirmation of a command that cannot be undone.

use std::io::{self, IsTerminal as _};

use chronik_io::ExitCode;
use clap::{Arg, ArgMatches};

use super::output::note;
use super::{Failure, Outcome};
use crate::args::flag;

pub(crate) fn yes_flag() -> Arg {
    flag("yes", "Do not ask for confirmation")
}

/// Whether somebody can see a question and answer it, and has not passed `--yes`.
pub(crate) fn asks(args: &ArgMatches) -> bool {
    can_answer(args) && io::stderr().is_terminal()
}

/// As [`asks`], wherever standard error goes.
pub(crate) fn can_answer(args: &ArgMatches) -> bool {
    !args.get_flag("yes") && io::stdin().is_terminal()
}

/// Shows the plan, and returns if the operator accepts it. `verb` names the action in the prompt.
pub(crate) fn confirm(plan: &str, verb: &str) -> Outcome {
    note(plan);
    if !io::stdin().is_terminal() {
        let text =
            "nothing was changed: standard input is not a terminal, so pass --yes to confirm";
        return Err(Failure::new(ExitCode::Usage, text));
    }
    note(&format!("This cannot be undone. Type \"yes\" to {verb}:"));
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer).is_err() || answer.trim() != "yes" {
        return Err(Failure::new(ExitCode::Failure, "nothing was changed"));
    }
    Ok(())
}
