//! Shows the notices, warnings and progress of a migration or a restore on standard error.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use chronik_import::{CopyProgress, Followed, Observer};
use chronik_types::words::{counted, span};
use clap::ArgMatches;

use super::metrics::Metrics;
use crate::output::{note, printable, size};
use crate::progress::ProgressLine;

/// The maximum number of warnings that are kept for `--json`. The limit is needed because a copy may run for months.
const WARNINGS_KEPT: usize = 1_000;
/// With `--service`, how often the warning about retrying partitions is repeated.
const REMINDER: Duration = Duration::from_secs(60);

pub(crate) struct Console {
    progress: ProgressLine,
    /// The last progress line. An unchanged line is not repeated, so that an idle copy does not fill a log.
    shown: RefCell<String>,
    warnings: RefCell<Vec<String>>,
    pub(super) metrics: Metrics,
    is_service: bool,
    /// With `--service`, the time of the last warning about retrying partitions. `None` while no partition is retrying.
    reminded_at: Cell<Option<Instant>>,
}

impl Console {
    pub(crate) fn new(args: &ArgMatches, is_service: bool) -> Self {
        Self {
            progress: ProgressLine::new(args),
            shown: RefCell::default(),
            warnings: RefCell::default(),
            metrics: Metrics::default(),
            is_service,
            reminded_at: Cell::default(),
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
        self.metrics.on_warning();
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_KEPT {
            warnings.push(text.to_owned());
        }
    }

    fn copying(&self, progress: &CopyProgress) {
        self.metrics.on_progress(progress);
        let line = describe(progress);
        if self.is_service {
            let is_due = self
                .reminded_at
                .get()
                .is_none_or(|at| at.elapsed() >= REMINDER);
            if progress.waiting.is_some() && is_due {
                self.reminded_at.set(Some(Instant::now()));
                self.warning(&line);
            } else if progress.waiting.is_none() && self.reminded_at.take().is_some() {
                self.notice(&line);
            }
        } else if *self.shown.borrow() != line {
            self.progress.show(&printable(&line));
            self.shown.replace(line);
        }
    }

    fn verifying(&self, done: usize, total: usize) {
        self.progress
            .show(&format!("compared {done} of {total} partitions"));
    }

    fn following(&self, followed: &Followed) {
        self.metrics.on_followed(followed);
    }

    fn planning(&self, done: usize, total: usize) {
        self.progress.show(&format!(
            "read the manifests of {done} of {total} partitions"
        ));
    }

    fn checking(&self, done: u64, total: u64) {
        self.progress
            .show(&format!("checked {} of {}", size(done), size(total)));
    }

    fn returning(&self, records: u64) {
        self.progress
            .show(&format!("copied back {records} records"));
    }
}

fn describe(progress: &CopyProgress) -> String {
    let bytes = size(progress.bytes);
    let rate = size(progress.bytes_per_second);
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
