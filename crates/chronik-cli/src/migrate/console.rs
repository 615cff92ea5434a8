//! Shows the notices, warnings and progress of a migration or a restore on standard error.

use std::cell::RefCell;
use std::time::Duration;

use chronik_client::health::{counted, span};
use chronik_import::{CopyProgress, Observer};
use clap::ArgMatches;

use crate::load_test::ProgressLine;
use crate::output::{note, printable, size};

/// The warnings that `--json` repeats; a copy may run for months.
const WARNINGS_KEPT: usize = 1_000;

pub(crate) struct Console {
    progress: ProgressLine,
    /// An unchanged line is not repeated, so that an idle copy fills no log.
    shown: RefCell<String>,
    warnings: RefCell<Vec<String>>,
}

impl Console {
    pub(crate) fn new(args: &ArgMatches) -> Self {
        Self {
            progress: ProgressLine::new(args),
            shown: RefCell::default(),
            warnings: RefCell::default(),
        }
    }

    /// Erases the progress line, and returns the warnings.
    pub(crate) fn finish(&self) -> Vec<String> {
        self.progress.erase();
        self.warnings.take()
    }

    fn line(&self, text: &str) {
        self.progress.erase();
        self.shown.take();
        note(&printable(text));
    }
}

impl Observer for Console {
    fn notice(&self, text: &str) {
        self.line(text);
    }

    fn warning(&self, text: &str) {
        self.line(&format!("warning: {text}"));
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_KEPT {
            warnings.push(text.to_owned());
        }
    }

    fn copying(&self, progress: &CopyProgress) {
        let line = describe(progress);
        if *self.shown.borrow() != line {
            self.progress.show(&printable(&line));
            self.shown.replace(line);
        }
    }

    fn verifying(&self, done: usize, total: usize) {
        (self.progress).show(&format!("compared {done} of {total} partitions"));
    }
}

fn describe(progress: &CopyProgress) -> String {
    let (bytes, rate) = (size(progress.bytes), size(progress.bytes_per_second));
    let mut line = format!("copied {bytes}, {rate}/s");
    if progress.stopped > 0 {
        line = format!(
            "{} stopped; the others: {line}",
            counted(progress.stopped, "partition")
        );
    }
    let behind = format!("{} offsets behind", progress.lag);
    match (&progress.waiting, progress.time_left) {
        (Some((1, cause)), _) => format!("{line}; retrying {cause}"),
        (Some((count, cause)), _) => {
            format!("{line}; retrying {count} partitions, such as {cause}")
        }
        (None, _) if progress.lag == 0 => format!("{line}, caught up"),
        (None, Some(left)) => format!(
            "{line}, {behind}, about {} left",
            span(left.max(Duration::from_secs(1)))
        ),
        (None, None) => format!("{line}, {behind}"),
    }
}
