//! Checks that each application's committed output has every input exactly once, in order.
//!
//! Input `n` is in partition `n % PARTITIONS`, so the outputs for input partition `p` must be `p`, `p + PARTITIONS` and
//! so on. Times are measured from the start of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::program::Application;
use crate::chaos::ledger::Anomaly;

pub(super) const PARTITIONS: usize = 6;

/// Substrings of error messages that no injected fault can explain, in lower case and without separators.
const UNEXPECTED_ERRORS: [&str; 4] = [
    "unknownserver",
    "unknownbrokererror",
    "outofordersequence",
    "unsupported",
];

#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) is_feeding: bool,
    /// When each input was sent.
    inputs: Vec<Duration>,
    outputs: BTreeMap<Application, Output>,
    is_rereading: bool,
    /// The anomalies found, oldest first.
    pub(super) anomalies: Vec<Anomaly>,
}

#[derive(Debug, Default)]
struct Output {
    /// The number of outputs read, indexed by input partition.
    read: [usize; PARTITIONS],
    delay_max: Duration,
    /// The producer ids and epochs of the outputs that were read.
    epochs: BTreeSet<String>,
    committed: usize,
    aborted: usize,
    errors: BTreeMap<String, usize>,
}

impl Tally {
    pub(super) fn new(applications: &[Application]) -> Self {
        let outputs = applications.iter().map(|name| (*name, Output::default()));
        Self {
            is_feeding: true,
            outputs: outputs.collect(),
            ..Self::default()
        }
    }

    pub(super) fn next_input(&mut self, now: Duration) -> Option<usize> {
        self.is_feeding.then(|| {
            self.inputs.push(now);
            self.inputs.len() - 1
        })
    }

    pub(super) fn fail(&mut self, at: Duration, text: String) {
        self.anomalies.push(Anomaly { at, text });
    }

    /// Handles an application's event.
    pub(super) fn handle_application_event(
        &mut self,
        now: Duration,
        application: Application,
        line: &str,
    ) {
        let output = self.outputs.entry(application).or_default();
        match line.split_once(' ').unwrap_or((line, "")) {
            ("committed", _) => output.committed += 1,
            ("aborted", _) => output.aborted += 1,
            ("error", text) if !is_unexpected(text) => {
                // Digits are removed, so that errors that differ only in ids are counted together.
                let kind = text.chars().filter(|c| !c.is_ascii_digit()).take(140);
                *output.errors.entry(kind.collect()).or_default() += 1;
            }
            _ => self.fail(now, format!("{application}: {line}")),
        }
    }

    /// Handles the observer's event.
    pub(super) fn handle_observer_event(&mut self, now: Duration, line: &str) {
        if let Err(reason) = self.read(now, line) {
            self.fail(now, format!("{reason}: {line}"));
        }
    }

    fn read(&mut self, now: Duration, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split(' ').collect();
        let ["read", topic, _, _, epoch, value, ref count @ ..] = words[..] else {
            return Err("the observer failed".to_owned());
        };
        let mut outputs = self.outputs.iter_mut();
        let found = outputs.find(|(application, _)| application.to_string() == topic);
        let (_, output) = found.ok_or("a record of an unknown topic")?;
        if value == "aborted" {
            return Err("a record of an aborted transaction is visible".to_owned());
        }
        let sent = |input: usize| Some((input, *self.inputs.get(input)?));
        let input = value.parse().ok().and_then(sent);
        let (input, sent) = input.ok_or("an output has no input")?;
        let read = &mut output.read[input % PARTITIONS];
        let position = input / PARTITIONS;
        if position < *read {
            return Err(format!("input {input} is duplicated"));
        }
        let expected = std::mem::replace(read, position + 1);
        if position > expected {
            let missing = expected * PARTITIONS + input % PARTITIONS;
            return Err(format!("input {missing} is lost or reordered"));
        }
        // The Kafka Streams application appends a count to each output: the number of inputs that its state store has
        // seen for the partition.
        if count.iter().any(|count| count.parse() != Ok(position + 1)) {
            return Err(format!("the count is not {}", position + 1));
        }
        output.epochs.insert(epoch.to_owned());
        if !self.is_rereading {
            output.delay_max = output.delay_max.max(now.saturating_sub(sent));
        }
        Ok(())
    }

    /// Describes an input that was sent before `limit` and lacks an output, if there is one.
    pub(super) fn missing_before(&self, limit: Duration) -> Option<String> {
        self.outputs.iter().find_map(|(application, output)| {
            let next = |partition| output.read[partition] * PARTITIONS + partition;
            let input = (0..PARTITIONS).map(next).min()?;
            let sent = self.inputs.get(input).filter(|sent| **sent <= limit)?;
            Some(format!(
                "{application} has no output for input {input}, which was sent at {sent:.1?}"
            ))
        })
    }

    /// Resets the read counts, so that all outputs are expected again from the start.
    pub(super) fn rewind(&mut self) {
        self.is_rereading = true;
        for output in self.outputs.values_mut() {
            output.read = [0; PARTITIONS];
        }
    }

    /// Checks that the applications did use version 2 of the transaction protocol. A client falls back to version 1
    /// silently, which would leave version 2 untested.
    pub(super) fn check_protocols(&mut self, now: Duration) {
        let fell_back = self.outputs.iter().find(|(application, output)| {
            application.uses_second_protocol() && output.epochs.len() < output.committed / 2
        });
        if let Some((application, _)) = fell_back {
            let text = format!("{application} did not use an epoch per transaction");
            self.fail(now, text);
        }
    }
}

fn is_unexpected(error: &str) -> bool {
    let letters = error.to_lowercase().replace(['_', ' '], "");
    UNEXPECTED_ERRORS.iter().any(|part| letters.contains(part))
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} inputs", self.inputs.len())?;
        for (application, output) in &self.outputs {
            let read = output.read.iter().sum::<usize>();
            let epochs = output.epochs.len();
            let committed = output.committed;
            let aborted = output.aborted;
            let delay = output.delay_max;
            write!(f, "\n{application}: {read} outputs in {epochs} epochs")?;
            write!(f, ", the latest after {delay:.1?}")?;
            if committed > 0 {
                write!(f, "; {committed} commits, {aborted} aborts")?;
            }
            for (error, count) in &output.errors {
                write!(f, "\n    {count} times: {error}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(60);

    /// Returns a tally that has observed these output values. Input `n` is sent at second `n`.
    fn after_reading(values: &[&str]) -> Tally {
        let mut tally = Tally::new(&[Application::Java]);
        for second in 0..13 {
            tally.next_input(Duration::from_secs(second));
        }
        for value in values {
            tally.handle_observer_event(NOW, &format!("read java 0 0 7/0 {value}"));
        }
        tally
    }

    #[test]
    fn every_kind_of_wrong_output_is_an_anomaly() {
        for (values, expected) in [
            (&["0", "6", "0"][..], "input 0 is duplicated"),
            (&["0", "12"], "input 6 is lost or reordered"),
            (&["aborted"], "a record of an aborted transaction"),
            (&["13"], "an output has no input"),
            (&["0 1", "6 3"], "the count is not 2"),
        ] {
            let anomalies = after_reading(values).anomalies;
            assert_eq!(anomalies.len(), 1, "{values:?}");
            assert!(anomalies[0].text.starts_with(expected), "{anomalies:?}");
        }
        assert!(after_reading(&["1 1", "0 1", "6 2"]).anomalies.is_empty());
    }

    #[test]
    fn the_oldest_input_without_an_output_is_reported_before_and_after_a_rewind() {
        let mut tally = after_reading(&["0", "1", "2", "4"]);
        assert_eq!(tally.missing_before(Duration::from_secs(2)), None);
        assert!(tally.missing_before(NOW).unwrap().contains("input 3,"));
        tally.rewind();
        assert!(tally.missing_before(NOW).unwrap().contains("input 0,"));
    }

    #[test]
    fn an_unexpected_error_or_a_fallback_to_the_first_protocol_is_an_anomaly() {
        let mut tally = after_reading(&["0"]);
        tally.handle_application_event(NOW, Application::Java, "error ProducerFencedException");
        tally.check_protocols(NOW);
        assert!(tally.anomalies.is_empty());
        tally.handle_application_event(NOW, Application::Java, "error UNKNOWN_SERVER_ERROR: ...");
        for _ in 0..4 {
            tally.handle_application_event(NOW, Application::Java, "committed");
        }
        tally.check_protocols(NOW);
        assert_eq!(tally.anomalies.len(), 2);
    }
}
