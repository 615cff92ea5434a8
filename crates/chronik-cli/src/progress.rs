//! The progress line of a long command.

use std::cell::Cell;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use clap::{Arg, ArgMatches};

use crate::args::{arg_of, parsed};
use crate::output::note;

#[derive(clap::Args)]
struct QuietFlag {
    /// Do not show progress
    #[arg(long)]
    quiet: bool,
}

pub(crate) fn quiet_flag() -> Arg {
    arg_of::<QuietFlag>()
}

/// Shows progress on standard error. On a terminal, one line is rewritten in place; otherwise, at most one line is
/// printed per second.
pub(crate) struct ProgressLine {
    is_quiet: bool,
    is_terminal: bool,
    last: Cell<Option<Instant>>,
}

impl ProgressLine {
    const ERASE: &str = "\r\x1b[K";

    pub(crate) fn new(args: &ArgMatches) -> Self {
        Self::unless(parsed::<QuietFlag>(args).quiet)
    }

    pub(crate) fn unless(is_quiet: bool) -> Self {
        Self {
            is_quiet,
            is_terminal: std::io::stderr().is_terminal(),
            last: Cell::new(None),
        }
    }

    pub(crate) fn show(&self, line: &str) {
        let is_recent = |last: Instant| last.elapsed() < Duration::from_millis(990);
        if self.is_quiet || (!self.is_terminal && self.last.get().is_some_and(is_recent)) {
            return;
        }
        self.last.set(Some(Instant::now()));
        if self.is_terminal {
            // Line wrapping is turned off while the line is printed, because a narrow terminal would otherwise scroll.
            drop(write!(
                std::io::stderr(),
                "{}\x1b[?7l{line}\x1b[?7h",
                Self::ERASE
            ))
        } else {
            note(line)
        }
    }

    /// Clears the line on a terminal, so that other output can follow.
    pub(crate) fn erase(&self) {
        if self.is_terminal && self.last.take().is_some() {
            let _ = write!(std::io::stderr(), "{}", Self::ERASE);
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.erase();
    }
}
