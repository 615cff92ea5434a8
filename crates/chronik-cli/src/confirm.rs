//! The confirmation prompt for commands that delete data.

use std::io::{self, IsTerminal as _};

use chronik_io::ExitCode;
use clap::{Arg, ArgMatches};

use super::output::note;
use super::{Failure, Outcome};
use crate::args::{arg_of, parsed};

#[derive(clap::Args)]
pub(crate) struct YesFlag {
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

pub(crate) fn yes_flag() -> Arg {
    arg_of::<YesFlag>()
}

/// Whether to prompt for confirmation: standard input and standard error are terminals, and `--yes` was not passed.
pub(crate) fn asks(args: &ArgMatches) -> bool {
    !parsed::<YesFlag>(args).yes && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Shows the plan of an action that cannot be undone, and fails unless the operator accepts it. `verb` names the action
/// in the prompt.
pub(crate) fn confirm(plan: &str, verb: &str) -> Outcome {
    note(plan);
    prompt("This cannot be undone. ", verb)
}

/// The failure of a command that needs a confirmation, and has no terminal.
pub(crate) fn unconfirmed() -> Failure {
    let stream = if io::stdin().is_terminal() {
        "error"
    } else {
        "input"
    };
    let text = format!(
        "nothing was changed: standard {stream} is not a terminal, so pass --yes to confirm"
    );
    Failure::new(ExitCode::Usage, text)
}

/// Fails unless the operator types "yes".
pub(crate) fn prompt(remark: &str, verb: &str) -> Outcome {
    if !io::stdin().is_terminal() {
        return Err(unconfirmed());
    }
    note(&format!("{remark}Type \"yes\" to {verb}:"));
    let mut response = String::new();
    if io::stdin().read_line(&mut response).is_err() || response.trim() != "yes" {
        return Err(Failure::new(ExitCode::Failure, "nothing was changed"));
    }
    Ok(())
}
