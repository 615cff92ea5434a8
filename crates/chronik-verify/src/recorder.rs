//! Collects the history of a run from concurrent clients, on a real or a simulated clock.
//!
//! Invariant: timestamps increase strictly, so two operations never begin at the same time.

use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chronik_io::Clock;
use tokio::sync::watch;

use crate::history::{Entry, History, Operation, Outcome, Process};

/// Cheap to clone; all clones write to the same history.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    now: Box<dyn Fn() -> Duration + Send + Sync>,
    observe: Box<dyn Fn(Observation<'_>) + Send + Sync>,
    state: Mutex<State>,
    /// The number of acknowledged records.
    acknowledged: watch::Sender<usize>,
}

#[derive(Default)]
struct State {
    history: History,
    violations: Vec<Violation>,
    last_stamp: u64,
}

/// A broken guarantee that the history does not show.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The name of this kind of violation. The verdict counts violations by name.
    pub name: &'static str,
    /// The details.
    pub text: String,
}

/// What a recorder passes to its observer.
#[derive(Clone, Copy, Debug)]
pub enum Observation<'a> {
    /// An operation has ended.
    Operation(&'a Entry),
    /// A guarantee was broken.
    Violation(&'a str),
    /// Something that helps to explain the history, such as a client's error.
    Note(fmt::Arguments<'a>),
}

impl Recorder {
    /// A recorder on the machine's monotonic clock.
    pub fn real_time() -> Self {
        let clock = Clock::real();
        Self::with_clock(move || Duration::from_nanos(clock.now().as_nanos()))
    }

    /// A recorder on any clock; `now` returns the time since the run began.
    pub fn with_clock(now: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self::with_observer(now, |_| {})
    }

    /// Like [`Self::with_clock`], but also calls `observe` with everything that is recorded.
    pub fn with_observer(
        now: impl Fn() -> Duration + Send + Sync + 'static,
        observe: impl Fn(Observation<'_>) + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Shared {
            now: Box::new(now),
            observe: Box::new(observe),
            state: Mutex::default(),
            acknowledged: watch::Sender::new(0),
        }))
    }

    /// A new timestamp, for the start of an operation.
    pub fn stamp(&self) -> u64 {
        self.stamp_in(&mut self.lock())
    }

    /// Records an operation that ends now.
    pub fn ended(&self, process: u32, invoked_ns: u64, outcome: Outcome, operation: Operation) {
        let mut state = self.lock();
        let entry = Entry {
            process: Process(process),
            invoked_ns,
            returned_ns: self.stamp_in(&mut state),
            outcome,
            operation,
        };
        let is_acknowledgement = is_acknowledgement(&entry);
        (self.0.observe)(Observation::Operation(&entry));
        state.history.entries.push(entry);
        // The state is unlocked before the waiters are notified. A waiter locks the state while it holds the channel's
        // lock, so taking the two locks in the opposite order here could deadlock.
        drop(state);
        if is_acknowledgement {
            self.0.acknowledged.send_modify(|count| *count += 1);
        }
    }

    /// Records a broken guarantee that the history does not show.
    pub fn violation(&self, what: impl Display) {
        self.named_violation("client error", what);
    }

    /// Like [`Self::violation`], but takes the name under which the verdict counts the violation.
    pub fn named_violation(&self, name: &'static str, what: impl Display) {
        let text = what.to_string();
        (self.0.observe)(Observation::Violation(&text));
        self.lock().violations.push(Violation { name, text });
    }

    /// Passes a remark to the observer. It is not part of the history.
    pub fn note(&self, what: impl Display) {
        (self.0.observe)(Observation::Note(format_args!("{what}")));
    }

    /// Records that every partition was read to its end.
    pub fn read_to_the_end(&self) {
        self.lock().history.read_to_the_end = true;
    }

    /// The number of acknowledged records so far.
    pub fn acknowledged(&self) -> usize {
        *self.0.acknowledged.borrow()
    }

    /// Waits until `more` further records are acknowledged.
    pub async fn wait_for_acknowledgements(&self, more: usize) {
        let target = self.acknowledged() + more;
        let mut acknowledged = self.0.acknowledged.subscribe();
        // The sender is in `self`, so the channel stays open.
        let _ = acknowledged.wait_for(|count| *count >= target).await;
    }

    /// Waits until the entries satisfy a condition, which is checked after acknowledgements.
    pub async fn wait_for(&self, condition: impl Fn(&[Entry]) -> bool) {
        let mut acknowledged = self.0.acknowledged.subscribe();
        let holds = |_: &usize| condition(&self.lock().history.entries);
        let _ = acknowledged.wait_for(holds).await;
    }

    /// The recorded violations, followed by the anomalies that the checker finds in the history.
    pub fn check(&self) -> Vec<String> {
        let state = self.lock();
        let anomalies = crate::check(&state.history);
        let anomalies = anomalies.iter().map(ToString::to_string);
        let violations = state.violations.iter().map(|found| found.text.clone());
        violations.chain(anomalies).collect()
    }

    /// Takes the history and the recorded violations, and leaves the recorder empty.
    pub fn take(&self) -> (History, Vec<String>) {
        let (history, violations) = self.take_named();
        let texts = violations.into_iter().map(|found| found.text);
        (history, texts.collect())
    }

    /// Like [`Self::take`], but keeps the names of the violations.
    pub fn take_named(&self) -> (History, Vec<Violation>) {
        let state = std::mem::take(&mut *self.lock());
        (state.history, state.violations)
    }

    fn stamp_in(&self, state: &mut State) -> u64 {
        let now = u64::try_from((self.0.now)().as_nanos()).unwrap_or(u64::MAX);
        state.last_stamp = now.max(state.last_stamp + 1);
        state.last_stamp
    }

    /// Ignores lock poisoning, so that the history is still reported after a client has panicked.
    fn lock(&self) -> MutexGuard<'_, State> {
        let state = self.0.state.lock();
        state.unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

fn is_acknowledgement(entry: &Entry) -> bool {
    entry.outcome == Outcome::Ok && matches!(entry.operation, Operation::Produce { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{TopicPartition, Value};

    #[test]
    fn timestamps_increase_even_if_the_clock_does_not_advance() {
        let recorder = Recorder::with_clock(|| Duration::from_nanos(7));
        assert_eq!([recorder.stamp(), recorder.stamp()], [7, 8]);
    }

    #[test]
    fn only_acknowledged_records_count() {
        let recorder = Recorder::with_clock(|| Duration::ZERO);
        for (value, outcome) in [(1, Outcome::Ok), (3, Outcome::Unknown), (6, Outcome::Ok)] {
            let invoked = recorder.stamp();
            let produce = Operation::Produce {
                at: TopicPartition {
                    topic: "t".to_owned(),
                    partition: 0,
                },
                value: Value(value),
                offset: None,
                transaction: None,
            };
            recorder.ended(1, invoked, outcome, produce);
        }
        assert_eq!(recorder.acknowledged(), 2);
        recorder.violation("damaged");
        assert_eq!(recorder.check(), ["damaged"]);
    }
}
