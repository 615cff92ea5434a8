//! Counts the records that a search has read, and shows that count on a terminal while nothing matches.

use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use chronik_types::words::counted;

use crate::output::note;
use crate::progress::ProgressLine;

/// The count appears once nothing has matched for this long, and is then updated at this interval.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SearchProgress {
    line: ProgressLine,
    read: usize,
    matched: usize,
    changed_at: Instant,
}

impl SearchProgress {
    pub(super) fn new() -> Self {
        Self {
            line: ProgressLine::unless(!stderr().is_terminal()),
            read: 0,
            matched: 0,
            changed_at: Instant::now(),
        }
    }

    pub(super) fn count(&mut self, is_match: bool) {
        self.read += 1;
        if is_match {
            self.matched += 1;
            self.line.erase();
            self.changed_at = Instant::now();
        } else if self.changed_at.elapsed() >= INTERVAL {
            self.line.show(&format!(
                "searched {}, found {}",
                counted(self.read, "record"),
                self.matched
            ));
            self.changed_at = Instant::now();
        }
    }

    pub(super) fn finish(&self) {
        self.line.erase();
        if self.matched == 0 {
            note(&format!(
                "note: no match in {}",
                counted(self.read, "record")
            ));
        }
    }
}
