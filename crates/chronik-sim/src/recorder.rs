//! The history recorder of `chronik-verify`, on the simulated clock. Every operation and violation is also written to
//! the run's event log.

use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_verify::Observation;
use chronik_verify::history::{History, Operation, Outcome};

use crate::event_log::EventLog;

/// Records the history and the event log of a run. Clones are cheap and share their state.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    history: chronik_verify::Recorder,
    events: Arc<Mutex<Events>>,
}

#[derive(Debug, Default)]
struct Events {
    log: EventLog,
    /// The virtual time to use while no host is running, such as between two steps.
    now: Duration,
}

impl Events {
    fn note(&mut self, event: impl Display) {
        let now = self.now();
        self.log.note(now, event);
    }

    fn observe(&mut self, observation: Observation<'_>) {
        match observation {
            Observation::Operation(entry) => {
                let described = describe(entry.outcome, &entry.operation);
                let process = entry.process.0;
                let invoked_ns = entry.invoked_ns;
                self.note(format_args!("{process} {invoked_ns} {described}"));
            }
            Observation::Violation(what) => self.note(format_args!("VIOLATION {what}")),
            Observation::Note(what) => self.note(what),
        }
    }

    fn now(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or(self.now)
    }
}

fn lock(events: &Mutex<Events>) -> MutexGuard<'_, Events> {
    events.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Recorder {
    fn default() -> Self {
        let events = Arc::new(Mutex::default());
        let clock = Arc::clone(&events);
        let log = Arc::clone(&events);
        let history = chronik_verify::Recorder::with_observer(
            move || lock(&clock).now(),
            move |observation| lock(&log).observe(observation),
        );
        Self { history, events }
    }
}

impl Recorder {
    /// Sets the time for callers outside of any host.
    pub(crate) fn set_now(&self, now: Duration) {
        lock(&self.events).now = now;
    }

    /// The underlying history recorder, for the clients of `chronik-verify`.
    pub(crate) fn history(&self) -> chronik_verify::Recorder {
        self.history.clone()
    }

    /// Returns a timestamp that marks the beginning of an operation.
    pub(crate) fn stamp(&self) -> u64 {
        self.history.stamp()
    }

    pub(crate) fn note(&self, event: impl Display) {
        lock(&self.events).note(event);
    }

    /// The current length of the event log, for use as `since` in [`Self::has_noted`].
    pub(crate) fn noted(&self) -> usize {
        lock(&self.events).log.text().len()
    }

    /// Whether the event log contains `words` after the position `since`.
    pub(crate) fn has_noted(&self, since: usize, words: &str) -> bool {
        lock(&self.events).log.text()[since..].contains(words)
    }

    /// How often the event log contains `words` after the position `since`.
    pub(crate) fn count_noted(&self, since: usize, words: &str) -> usize {
        lock(&self.events).log.text()[since..]
            .matches(words)
            .count()
    }

    /// Records a violation that the history does not show.
    pub(crate) fn violation(&self, what: impl Display) {
        self.history.violation(what);
    }

    /// Records an operation that ends now.
    pub(crate) fn ended(
        &self,
        process: u32,
        invoked_ns: u64,
        outcome: Outcome,
        operation: Operation,
    ) {
        self.history.ended(process, invoked_ns, outcome, operation);
    }

    /// How many records were acknowledged so far.
    pub(crate) fn acknowledged(&self) -> usize {
        self.history.acknowledged()
    }

    /// Records that every partition was read to its end.
    pub(crate) fn read_to_the_end(&self) {
        self.history.read_to_the_end();
    }

    /// Takes the event log, the history and the violations that were recorded.
    pub(crate) fn take(&self) -> (EventLog, History, Vec<String>) {
        let (history, violations) = self.history.take();
        let events = std::mem::take(&mut *lock(&self.events));
        (events.log, history, violations)
    }
}

fn describe(outcome: Outcome, operation: &Operation) -> String {
    let outcome = match outcome {
        Outcome::Ok => "ok",
        Outcome::Fail => "failed",
        Outcome::Unknown => "unknown",
    };
    match operation {
        Operation::Produce {
            at,
            value,
            offset,
            transaction: Some(transaction),
        } => {
            format!(
                "produce {value} to {at} in transaction {} {outcome} {offset:?}",
                transaction.0
            )
        }
        Operation::Produce {
            at, value, offset, ..
        } => format!("produce {value} to {at} {outcome} {offset:?}"),
        Operation::Poll {
            at, sought, reads, ..
        } => {
            let reads: Vec<String> = reads
                .iter()
                .map(|read| format!("{}@{}", read.value, read.offset))
                .collect();
            format!("poll {at} {sought:?} {outcome} {}", reads.join(" "))
        }
        Operation::LogEnd { at, offset } => format!("end of {at} {outcome} {offset:?}"),
        Operation::EndTransaction {
            transaction,
            commit,
        } => {
            let request = if *commit { "commit" } else { "abort" };
            format!("{request} transaction {} {outcome}", transaction.0)
        }
        Operation::Transform { input, output, .. } => format!("transform {input} into {output}"),
        Operation::CommitTxnOffset {
            transaction,
            at,
            offset,
            ..
        } => {
            format!(
                "send offset {offset} of {at} in transaction {}",
                transaction.0
            )
        }
        Operation::AwaitStableOffset {
            at,
            high_watermark,
            last_stable_offset,
        } => {
            format!("{at} is stable below {last_stable_offset} of {high_watermark}")
        }
        Operation::EnableCleanup { at, cleanup } => format!("{at} has {cleanup:?}"),
        Operation::CommitOffset {
            group,
            at,
            offset,
            generation,
            ..
        } => format!("commit {group} {at} {offset} in {generation:?} {outcome}"),
        Operation::FetchOffset {
            group, at, offset, ..
        }
        | Operation::FetchTxnOffset {
            group, at, offset, ..
        } => format!("committed {group} {at} {outcome} {offset:?}"),
        Operation::Own {
            group,
            generation,
            member,
            from_ns,
            partitions,
        } => {
            let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            let partitions = partitions.join(" ");
            format!("{member} owned {partitions} of {group} in {generation} from {from_ns}")
        }
        Operation::GroupLives { group, .. } => format!("{group} lives"),
        other @ (Operation::Assign { .. }
        | Operation::Acquire { .. }
        | Operation::Accept { .. }
        | Operation::Reject { .. }) => format!("{other:?}"),
    }
}
