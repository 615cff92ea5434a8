//! The events of a run, in virtual time. Two runs of the same seed must produce identical text.
//!
//! Out of scope: addresses, paths of the machine and real durations, which would differ between runs.

use std::fmt::{Display, Write as _};
use std::time::Duration;

/// Lines of text, each with the virtual time at which it was recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventLog(String);

impl EventLog {
    /// Adds a line.
    pub fn note(&mut self, at: Duration, event: impl Display) {
        let micros = at.as_micros();
        writeln!(self.0, "{micros:>10} {event}").expect("writing to a String cannot fail");
    }

    /// All lines.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// The FNV-1a hash of the text, for comparing two logs.
    #[must_use]
    pub fn hash(&self) -> u64 {
        chronik_types::fnv1a(self.0.bytes())
    }
}
