//! The confirmation prompt for commands that cannot be undone.

use std::io::{self, IsTerminal as _};

use chronik_io::ExitCode;
use clap::{Arg, ArgMatches};

use super::output::note;
use super::{Failure, Outcome};
use crate::args::flag;

pub(crate) fn yes_flag() -> Arg {
    flag("yes", "Do not ask for confirmation")
}

/// Whether to prompt for confirmation: standard input and standard error are terminals, and `--yes` was not passed.
pub(crate) fn asks(args: &ArgMatches) -> bool {
    can_answer(args) && io::stderr().is_terminal()
}

/// Like [`asks`], but standard error need not be a terminal.
pub(crate) fn can_answer(args: &ArgMatches) -> bool {
    !args.get_flag("yes") && io::stdin().is_terminal()
}

/// Shows the plan, and fails unless the operator accepts it. `verb` names the action in the prompt.
pub(crate) fn confirm(plan: &str, verb: &str) -> Outcome {
    note(plan);
    if !io::stdin().is_terminal() {
        let text =
            "nothing was changed: standard input is not a terminal, so pass --yes to confirm";
        return Err(Failure::new(ExitCode::Usage, text));
    }
    note(&format!("This cannot be undone. Type \"yes\" to {verb}:"));
    let mut response = String::new();
    if io::stdin().read_line(&mut response).is_err() || response.trim() != "yes" {
        return Err(Failure::new(ExitCode::Failure, "nothing was changed"));
    }
    Ok(())
}
