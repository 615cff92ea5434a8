//! Runs one client library as a child process, which receives commands and reports events as lines of text. Record
//! values are encoded in base64.
//!
//! | command, on standard input | meaning |
//! |---|---|
//! | `send ID TOPIC PARTITION VALUE` | produce a record with the topic's producer; all topics share one at first |
//! | `join MEMBER PROTOCOL GROUP TOPIC...` | start a `classic` or `consumer` member that commits automatically |
//! | `leave MEMBER` | close the member's consumer |
//! | `share MEMBER SECONDS GROUP TOPIC...` | start a share consumer that accepts all records; reopen every `SECONDS` |
//! | `recreated TOPIC` | do what the library requires of an application after a topic's re-creation |
//!
//! | event, on standard output | meaning |
//! |---|---|
//! | `acked ID OFFSET` | the record is acknowledged; the offset is negative if it is unknown |
//! | `assigned MEMBER TOPIC PARTITION` | the consumer will start at the committed offset |
//! | `read MEMBER TOPIC PARTITION OFFSET VALUE` | the consumer received a record |
//! | `opening MEMBER` | the member's previous share consumer is closed, and its next one has not fetched yet |
//! | `accepted TOPIC PARTITION OFFSET` | the broker has confirmed a share consumer's acceptance of the record |
//! | `left MEMBER` | the consumer is closed |
//! | `deadlocked MEMBER` | librdkafka deadlocked internally; a new consumer takes over |
//! | `fatal TEXT` | a record was not delivered, or a client cannot continue |

use std::fmt;
use std::io::Write;
use std::process::{ChildStdin, Command};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use chronik_testkit::process::supervised;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::Options;
use super::ledger::{Event, SharedLedger, any_partition};
use super::processes::Program;
use crate::Failure;

/// The longest pause between two bursts of records. A client sends about 35 records per second.
const PAUSE_MS_MAX: u64 = 250;
const BURST_RECORDS_MAX: u32 = 10;

/// The interval between the records of a burst. It is longer than the libraries' default linger times, so that a burst
/// has several batches in flight.
const BURST_INTERVAL: Duration = Duration::from_millis(12);

/// A client library.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Library {
    Librdkafka,
    Java,
    FranzGo,
}

impl Library {
    pub(super) const ALL: [Self; 3] = [Self::Librdkafka, Self::Java, Self::FranzGo];

    pub(super) fn command(self, options: &Options) -> Command {
        match self {
            Self::Librdkafka => {
                let mut python = supervised(&options.python);
                python.arg(options.sources.join("librdkafka.py"));
                python
            }
            Self::Java => {
                let mut java = java();
                java.arg("-cp")
                    .arg(options.kafka_libs.join("*"))
                    .arg(options.sources.join("Chaos.java"));
                java
            }
            Self::FranzGo => supervised(&options.franz),
        }
    }
}

/// Returns the command for a small JVM that logs to standard error.
pub(super) fn java() -> Command {
    let mut java = supervised("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
        .arg("-Dorg.slf4j.simpleLogger.showDateTime=true")
        .arg("-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS")
        // By default the JVM prints its own warnings to standard output, which is reserved for events.
        .args(["-Xlog:disable", "-Xlog:all=warning:stderr"]);
    java
}

impl fmt::Display for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Librdkafka => "librdkafka",
            Self::Java => "java",
            Self::FranzGo => "franz-go",
        })
    }
}

/// A running client program that produces continuously. It is killed when dropped.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) library: Library,
    pub(super) program: Program,
    commands: mpsc::Sender<String>,
}

impl Client {
    pub(super) fn start(
        library: Library,
        options: &Options,
        bootstrap: &str,
        ledger: &SharedLedger,
        seed: u64,
    ) -> Result<Self, Failure> {
        let writing = ledger.clone();
        let reading = ledger.clone();
        let on_event = move |line: String| {
            let event = parse(&line).unwrap_or(Event::Fatal(&line));
            reading.lock().handle(library, event);
        };
        let mut command = library.command(options);
        let mut program = Program::start(
            library.to_string(),
            command.arg(bootstrap),
            options,
            on_event,
        )?;
        let input = program.child.stdin.take().expect("it is piped");
        let (commands, queued) = mpsc::channel();
        let rng = SmallRng::seed_from_u64(seed ^ ((library as u64 + 1) << 48));
        // The thread's result is ignored, because a write fails only if the program has exited. Every wait of the chaos
        // run checks for exited programs and reports them.
        std::thread::spawn(move || write_commands(library, input, &queued, &writing, rng));
        Ok(Self {
            library,
            program,
            commands,
        })
    }

    /// Queues a command; it is written before any later record.
    pub(super) fn command(&self, line: String) {
        // The result is ignored, because the send fails only if the program has exited. Every wait of the chaos run
        // checks for exited programs and reports them.
        let _ = self.commands.send(line);
    }
}

fn write_commands(
    library: Library,
    mut input: ChildStdin,
    queued: &mpsc::Receiver<String>,
    ledger: &SharedLedger,
    mut rng: SmallRng,
) -> std::io::Result<()> {
    loop {
        match queued.recv_timeout(Duration::from_millis(rng.random_range(0..PAUSE_MS_MAX))) {
            Ok(command) => writeln!(input, "{command}")?,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            Err(RecvTimeoutError::Timeout) => {}
        }
        let (topic, partition) = any_partition(&mut rng);
        for _ in 0..rng.random_range(1..=BURST_RECORDS_MAX) {
            let bytes_max = if rng.random_ratio(1, 100) {
                40_000
            } else {
                300
            };
            let bytes = rng.random_range(0..bytes_max);
            let Some((id, value)) = ledger.lock().send(library, topic, partition, bytes) else {
                break;
            };
            let value = BASE64_STANDARD.encode(value);
            let mut lines: String = queued.try_iter().map(|command| command + "\n").collect();
            lines += &format!("send {} {topic} {partition} {value}\n", id.0);
            input.write_all(lines.as_bytes())?;
            std::thread::sleep(BURST_INTERVAL);
        }
    }
}

fn parse(line: &str) -> Option<Event<'_>> {
    let words: Vec<&str> = line.split(' ').collect();
    Some(match words[..] {
        ["acked", id, offset] => Event::Acked {
            id: id.parse().ok()?,
            offset: offset.parse::<i64>().ok()?.try_into().ok(),
        },
        ["assigned", member, topic, partition] => Event::Assigned {
            member: member.parse().ok()?,
            topic,
            partition: partition.parse().ok()?,
        },
        ["read", member, topic, partition, offset, value] => Event::Read {
            member: member.parse().ok()?,
            topic,
            partition: partition.parse().ok()?,
            offset: offset.parse().ok()?,
            content: BASE64_STANDARD.decode(value).ok()?,
        },
        ["opening", member] => Event::Opening {
            member: member.parse().ok()?,
        },
        ["accepted", topic, partition, offset] => Event::Accepted {
            topic,
            partition: partition.parse().ok()?,
            offset: offset.parse().ok()?,
        },
        ["left", member] => Event::Left {
            member: member.parse().ok()?,
        },
        ["deadlocked", _] => Event::Deadlocked,
        _ => Event::Fatal(line.strip_prefix("fatal ")?),
    })
}
