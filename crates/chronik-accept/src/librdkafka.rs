//! Drives the librdkafka program in `tests/clients/rdkafka`, to measure what a third-party client sees while nodes stop
//! and start. The program uses librdkafka's own reconnection and retry logic.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use serde::Deserialize;
use tokio::sync::watch;

use crate::{Failure, Setup, tools};

/// How long a wait for acknowledgements may take before the run fails.
const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// The librdkafka client program.
#[derive(Clone, Debug)]
pub(crate) struct Librdkafka {
    program: PathBuf,
    /// The file that receives the program's error output, including reports of lost connections.
    log: PathBuf,
}

impl Librdkafka {
    /// Returns `None` if the program is not built on this machine.
    pub(crate) fn of(setup: &Setup) -> Option<Self> {
        Some(Self {
            program: setup.librdkafka.clone()?,
            log: setup.work.join("librdkafka.log"),
        })
    }

    /// Runs one of the program's commands to completion, and parses its output as JSON.
    pub(crate) fn run<T: for<'a> Deserialize<'a>>(&self, words: &[&str]) -> Result<T, Failure> {
        let output = tools::run(Command::new(&self.program).args(words))?;
        let read = serde_json::from_str(&output);
        read.map_err(|e| Failure::new(format!("{words:?} printed {output}: {e}")))
    }

    fn spawn(&self, words: &[&str]) -> Result<(Child, ChildStdin, Lines), Failure> {
        let log = File::options().create(true).append(true).open(&self.log);
        let mut command = Command::new(&self.program);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let spawned = piped
            .args(words)
            .stderr(log.map_err(Failure::io(self.log.display()))?)
            .spawn();
        let mut child = spawned.map_err(Failure::io(self.program.display()))?;
        let stdin = child.stdin.take().expect("it is piped");
        let stdout = child.stdout.take().expect("it is piped");
        let lines: Lines = BufReader::new(stdout).lines().map_while(Result::ok);
        Ok((child, stdin, lines))
    }
}

/// One record that was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Acknowledged {
    pub(crate) number: u64,
    pub(crate) offset: u64,
    pub(crate) sent: Instant,
    pub(crate) at: Instant,
}

/// The delivery results of a sender's records so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deliveries {
    /// The acknowledged records, in the order in which the acknowledgements arrived.
    pub(crate) acknowledged: Vec<Acknowledged>,
    /// The record number and the reason of each failed delivery.
    pub(crate) failed: Vec<(u64, String)>,
    ended: bool,
}

/// An idempotent producer that reports the result of every record.
#[derive(Debug)]
pub(crate) struct Sender {
    child: Child,
    stdin: Option<ChildStdin>,
    deliveries: watch::Receiver<Deliveries>,
}

impl Sender {
    /// Starts sending a record of 12 bytes every 5 ms to one partition. `stream` identifies the sender in its records,
    /// and `extra_args` are passed on to the program.
    pub(crate) fn start(
        program: &Librdkafka,
        bootstrap: &str,
        (topic, partition): (&str, i32),
        stream: u32,
        extra_args: &[&str],
    ) -> Result<Self, Failure> {
        let partition = partition.to_string();
        let stream = stream.to_string();
        let place = ["--topic", topic, "--partition", &partition];
        let words = ["steady", "--bootstrap", bootstrap, "--stream", &stream];
        Self::spawn(program, &[&words[..], &place, extra_args].concat())
    }

    /// Starts any command of the program that prints a line for each record.
    pub(crate) fn spawn(program: &Librdkafka, words: &[&str]) -> Result<Self, Failure> {
        let (child, stdin, lines) = program.spawn(words)?;
        let (sender, deliveries) = watch::channel(Deliveries::default());
        std::thread::spawn(move || {
            let mut began = Instant::now();
            for line in lines {
                if line == "began" {
                    began = Instant::now();
                } else {
                    sender.send_modify(|deliveries| deliveries.take(began, &line));
                }
            }
            sender.send_modify(|deliveries| deliveries.ended = true);
        });
        Ok(Self {
            child,
            stdin: Some(stdin),
            deliveries,
        })
    }

    /// Waits until `more` further records are acknowledged.
    pub(crate) async fn progress(&mut self, more: usize) -> Result<(), Failure> {
        self.reach(self.acknowledged() + more).await
    }

    /// The number of records acknowledged so far.
    pub(crate) fn acknowledged(&self) -> usize {
        self.deliveries.borrow().acknowledged.len()
    }

    /// Waits until `wanted` records are acknowledged in total.
    pub(crate) async fn reach(&mut self, wanted: usize) -> Result<(), Failure> {
        let enough =
            |deliveries: &Deliveries| deliveries.ended || deliveries.acknowledged.len() >= wanted;
        let reached = self.until(enough).await?;
        if reached {
            Ok(())
        } else {
            Err(Failure::new("a sender ended by itself"))
        }
    }

    /// Waits until `holds` is true. Returns whether the sender was still running at that point.
    async fn until(&mut self, holds: impl FnMut(&Deliveries) -> bool) -> Result<bool, Failure> {
        let reached = tokio::time::timeout(WAIT_LIMIT, self.deliveries.wait_for(holds)).await;
        match reached {
            Ok(Ok(deliveries)) => Ok(!deliveries.ended),
            _ => Err(Failure::new(format!(
                "timed out after {WAIT_LIMIT:?} waiting for acknowledgements"
            ))),
        }
    }

    /// Stops sending, and waits until every record has its result.
    pub(crate) async fn finish(mut self) -> Result<Deliveries, Failure> {
        drop(self.stdin.take());
        self.until(|deliveries| deliveries.ended).await?;
        let status = self.child.wait().map_err(Failure::io("a sender"))?;
        if status.success() {
            Ok(self.deliveries.borrow().clone())
        } else {
            Err(Failure::new(format!("a sender exited with {status}")))
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Deliveries {
    /// Parses one output line: `acked NUMBER OFFSET SENT ACKED` with times in microseconds, or `failed NUMBER REASON`.
    fn take(&mut self, began: Instant, line: &str) {
        let words: Vec<&str> = line.splitn(5, ' ').collect();
        let number = |at: usize| words.get(at).and_then(|word| word.parse().ok());
        let time = |at: usize| number(at).map(|micros| began + Duration::from_micros(micros));
        match (words[0], number(1), number(2), time(3).zip(time(4))) {
            ("acked", Some(number), Some(offset), Some((sent, at))) => {
                self.acknowledged.push(Acknowledged {
                    number,
                    offset,
                    sent,
                    at,
                });
            }
            (_, number, ..) => self.failed.push((number.unwrap_or(0), line.to_owned())),
        }
    }

    /// The longest time between two consecutive acknowledgements, among the gaps that end between `from` and `to`.
    pub(crate) fn gap(&self, from: Instant, to: Instant) -> Duration {
        let pairs = self.acknowledged.windows(2);
        let within = pairs.filter(|pair| from <= pair[1].at && pair[1].at <= to);
        let gaps = within.map(|pair| pair[1].at.saturating_duration_since(pair[0].at));
        gaps.max().unwrap_or_default()
    }

    /// The latencies of the records that were sent between `from` and `to`.
    pub(crate) fn latencies(&self, from: Instant, to: Instant) -> Vec<Duration> {
        let all = self.acknowledged.iter();
        let within = all.filter(|record| (from..to).contains(&record.sent));
        within
            .map(|record| record.at.saturating_duration_since(record.sent))
            .collect()
    }
}

/// A member of a consumer group that reads a topic.
#[derive(Debug)]
pub(crate) struct GroupConsumer {
    child: Child,
    stdin: ChildStdin,
    lines: Lines,
}

/// The result that a group consumer reports when it finishes.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub(crate) struct ConsumerReport {
    /// The number of distinct records read.
    pub(crate) records: usize,
    /// The number of records read, including those read again after the consumer rejoined its group.
    pub(crate) polled: usize,
    /// How often librdkafka reported a lost connection. It reconnects by itself.
    pub(crate) disconnects: usize,
    /// The other errors that librdkafka reported to the application.
    pub(crate) errors: Vec<String>,
}

impl GroupConsumer {
    /// Starts the consumer, and waits until it has read a record.
    pub(crate) fn start(
        program: &Librdkafka,
        bootstrap: &str,
        topic: &str,
        group: &str,
    ) -> Result<Self, Failure> {
        let words = ["follow", "--bootstrap", bootstrap, "--topic", topic];
        let (child, stdin, lines) = program.spawn(&[&words[..], &["--group", group]].concat())?;
        let mut consumer = Self {
            child,
            stdin,
            lines,
        };
        match consumer.lines.next().as_deref() {
            Some("reading") => Ok(consumer),
            other => Err(Failure::new(format!(
                "a consumer did not start reading: {other:?}"
            ))),
        }
    }

    /// Lets the consumer read until it has seen `records` distinct records or gives up.
    pub(crate) fn finish(mut self, records: usize) -> Result<ConsumerReport, Failure> {
        writeln!(self.stdin, "{records}").map_err(Failure::io("a consumer"))?;
        let line = self.lines.next().unwrap_or_default();
        serde_json::from_str(&line).map_err(|e| Failure::new(format!("a consumer: {e}: {line}")))
    }
}

impl Drop for GroupConsumer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

type Lines = std::iter::MapWhile<
    std::io::Lines<BufReader<ChildStdout>>,
    fn(std::io::Result<String>) -> Option<String>,
>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_between_two_acknowledgements_and_counts_where_it_ends() {
        let began = Instant::now();
        let after = |millis| began + Duration::from_millis(millis);
        let mut deliveries = Deliveries::default();
        for (number, millis) in [(0, 10), (1, 15), (2, 515), (3, 516), (4, 900)] {
            deliveries.take(began, &format!("acked {number} {number} 0 {millis}000"));
        }
        assert_eq!(deliveries.gap(began, after(16)), Duration::from_millis(5));
        assert_eq!(
            deliveries.gap(after(100), after(600)),
            Duration::from_millis(500)
        );
        assert_eq!(
            deliveries.gap(after(600), after(1000)),
            Duration::from_millis(384)
        );
        assert_eq!(deliveries.gap(after(910), after(1000)), Duration::ZERO);
        assert_eq!(
            deliveries.latencies(began, after(1))[2],
            Duration::from_millis(515)
        );
        assert!(deliveries.latencies(after(1), after(1000)).is_empty());
        deliveries.take(began, "failed 5 Local: Message timed out");
        assert_eq!(
            (deliveries.acknowledged.len(), deliveries.failed.len()),
            (5, 1)
        );
        assert_eq!(deliveries.failed[0].0, 5);
    }
}
