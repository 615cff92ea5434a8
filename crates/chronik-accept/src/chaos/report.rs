//! The text at the end of a chaos run: what was done, or the first anomaly and the faults around it.

use std::fmt::{self, Write};
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::client::Library;
use super::fault::Kind;
use super::ledger::{Anomaly, Ledger};

/// How many faults before the first anomaly are shown, and also how many further anomalies are shown.
const CONTEXT: usize = 4;

/// A fault and when it began.
#[derive(Debug)]
pub(super) struct Injected<K = Kind> {
    /// When the fault began, measured from the start of the run.
    at: Duration,
    /// The wall-clock time since the Unix epoch, for finding the fault in the logs.
    wall: Duration,
    kind: K,
    description: String,
}

impl<K> Injected<K> {
    pub(super) fn now(at: Duration, kind: K, fault: &impl fmt::Debug) -> Self {
        Self {
            at,
            wall: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
            kind,
            description: format!("{fault:?}"),
        }
    }
}

impl<K> fmt::Display for Injected<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.as_secs_f64();
        let wall = self.wall.as_secs();
        let hours = wall / 3600 % 24;
        let minutes = wall / 60 % 60;
        let seconds = wall % 60;
        let fault = &self.description;
        write!(
            f,
            "{at:7.1} s  {hours:02}:{minutes:02}:{seconds:02}Z  {fault}"
        )
    }
}

/// Formats the number of faults, in total and by kind.
pub(super) fn counts<K: PartialEq + fmt::Debug>(faults: &[Injected<K>], kinds: &[K]) -> String {
    let count = |kind: &K| {
        let count = faults.iter().filter(|fault| fault.kind == *kind).count();
        format!("{count} {kind:?}")
    };
    let kinds: Vec<String> = kinds.iter().map(count).collect();
    format!("{} faults: {}", faults.len(), kinds.join(", "))
}

pub(super) fn summary(ledger: &Ledger, faults: &[Injected]) -> String {
    let mut text = counts(faults, &Kind::ALL);
    for library in Library::ALL {
        let work = ledger.work(library);
        let acked: u64 = work.acked.values().sum();
        let read: u64 = work.read.values().sum();
        let _ = write!(text, "\n{library}: {acked} acknowledged, {read} read");
        if work.accepted > 0 {
            let _ = write!(text, ", {} accepted in the share group", work.accepted);
        }
        if work.deadlocks > 0 {
            let _ = write!(text, ", {} deadlocked consumers replaced", work.deadlocks);
        }
    }
    text
}

/// Formats the report of a failed run. `anomalies` must be sorted by time and not empty. `flags` are the command-line
/// flags that repeat the run.
pub(super) fn failure<K>(
    anomalies: &[Anomaly],
    faults: &[Injected<K>],
    flags: &str,
    work: &Path,
) -> String {
    let line = |anomaly: &Anomaly| format!("{:7.1} s  {}", anomaly.at.as_secs_f64(), anomaly.text);
    let first = &anomalies[0];
    let mut lines = vec!["first anomaly:".to_owned(), line(first)];
    lines.push("faults around it:".to_owned());
    let next = faults.partition_point(|fault| fault.at <= first.at);
    let around = faults.iter().take(next + 1);
    let around = around.skip(next.saturating_sub(CONTEXT));
    lines.extend(around.map(ToString::to_string));
    lines.push(format!("further anomalies: {}", anomalies.len() - 1));
    lines.extend(anomalies[1..].iter().take(CONTEXT).map(line));
    lines.push(format!("logs and data: {}", work.display()));
    lines.push(format!("the same faults: cargo xtask chaos {flags}"));
    lines.join("\n")
}
