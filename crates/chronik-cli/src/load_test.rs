//! What `chronik bench` and `chronik verify` share: a temporary topic, signals and a progress line.
//!
//! The command deletes its topic on success, failure and interruption, and prints the topic's name if it
//! cannot. The first SIGINT, SIGTERM or SIGHUP stops the run; a second one skips the deletion.

use std::cell::Cell;
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use chronik_client::{Client, ClientError};
use chronik_io::ExitCode;
use chronik_verify::{TemporaryTopic, TopicOptions};
use clap::{Arg, ArgAction, ArgMatches, value_parser};
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;

use super::output::note;
use super::time::parse_duration;
use super::{Failure, Outcome, cluster, os};

const DURATION_MAX: Duration = Duration::from_secs(7 * 86_400);
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// An option with a value.
pub(crate) fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

pub(crate) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}

/// The value of an option that has a default.
pub(crate) fn value<T: Clone + Send + Sync + 'static>(args: &ArgMatches, name: &str) -> T {
    args.get_one::<T>(name)
        .cloned()
        .expect("clap has a default")
}

/// A duration of at most a week, which may be a plain `0`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match text {
        "0" => Ok(Duration::ZERO),
        _ => parse_duration(text).and_then(|duration| match duration <= DURATION_MAX {
            true => Ok(duration),
            false => Err("the limit is 7d".to_owned()),
        }),
    }
}

pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    let positive = Some(duration(text)?).filter(|duration| !duration.is_zero());
    positive.ok_or_else(|| "it must be longer than 0".to_owned())
}

pub(crate) fn usage(message: impl Into<String>) -> Failure {
    Failure::new(ExitCode::Usage, message)
}

pub(crate) fn failure(message: impl Into<String>) -> Failure {
    Failure::new(ExitCode::Failure, message)
}

/// The options that [`topic_options`] and [`with_topic`] read.
pub(crate) fn topic_args(partitions: &'static str, partitions_max: i64) -> [Arg; 4] {
    let config = |text: &str| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE"),
    };
    [
        option("partitions", "N", "Partitions of the topic")
            .default_value(partitions)
            .value_parser(value_parser!(i32).range(1..=partitions_max)),
        option(
            "replication-factor",
            "N",
            "Replicas of each partition [default: 3, or the number of brokers if lower]",
        )
        .value_parser(value_parser!(i16).range(1..)),
        option(
            "topic-config",
            "NAME=VALUE",
            "Configuration of the topic, such as min.insync.replicas=2; repeatable",
        )
        .action(ArgAction::Append)
        .value_parser(config),
        flag("keep-topic", "Do not delete the topic afterwards"),
    ]
}

pub(crate) fn topic_options(args: &ArgMatches) -> TopicOptions {
    let configs = args.get_many::<(String, String)>("topic-config");
    TopicOptions {
        partitions: value(args, "partitions"),
        replication_factor: args.get_one("replication-factor").copied(),
        configs: configs.into_iter().flatten().cloned().collect(),
    }
}

/// Creates the topic, does the work and deletes the topic.
pub(crate) async fn with_topic<T>(
    args: &ArgMatches,
    client: &Client,
    topic: &TemporaryTopic,
    signals: &Signals,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    // One signal does not interrupt the creation, or the deletion could overtake it.
    let created = tokio::select! {
        created = topic.create(client) => created,
        () = signals.wait_for(2) => Err(ClientError::Stopped),
    };
    let result = match created {
        Ok(()) => work.await,
        Err(ClientError::Stopped) => Err(failure("interrupted")),
        Err(error) if error.outcome_unknown() => Err(cluster::explain(error)),
        Err(error) => return Err(cluster::explain(error)),
    };
    let name = &topic.name;
    if args.get_flag("keep-topic") {
        note(&format!("kept topic {name}"));
    } else if let Err(cause) = clean_up(signals, topic.delete(client)).await {
        note(&format!(
            "chronik: topic {name} was not deleted ({cause}): run `chronik topic delete {name}`"
        ));
    }
    result
}

/// Runs a step of the clean-up until a timeout or a further signal.
pub(crate) async fn clean_up(
    signals: &Signals,
    step: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), String> {
    tokio::select! {
        done = step => done.map_err(|error| error.to_string()),
        () = signals.wait_for(signals.count().max(1) + 1) => Err("interrupted".to_owned()),
        () = tokio::time::sleep(CLEAN_UP_TIMEOUT) => Err(format!("no response within {CLEAN_UP_TIMEOUT:?}")),
    }
}

/// Counts SIGINT, SIGTERM and SIGHUP, which no longer end the process.
pub(crate) struct Signals(watch::Sender<u32>);

impl Signals {
    pub(crate) fn install() -> Result<Self, Failure> {
        let count = watch::Sender::new(0);
        for kind in [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ] {
            let (mut signal, count) = (os::signals(kind)?, count.clone());
            chronik_io::task::spawn(async move {
                while signal.recv().await.is_some() {
                    count.send_modify(|count| *count += 1);
                }
            });
        }
        Ok(Self(count))
    }

    pub(crate) fn count(&self) -> u32 {
        *self.0.borrow()
    }

    /// Waits until this many signals have arrived.
    pub(crate) async fn wait_for(&self, count: u32) {
        // The sender is in `self`, so the channel stays open.
        let _ = self.0.subscribe().wait_for(|now| *now >= count).await;
    }

    /// Does the work unless this many signals arrive first.
    pub(crate) async fn unless<T>(
        &self,
        count: u32,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.wait_for(count) => Err(failure("interrupted")),
            result = work => result,
        }
    }
}

/// Progress on standard error: one line that is rewritten on a terminal, else a line per second.
pub(crate) struct ProgressLine {
    is_quiet: bool,
    is_terminal: bool,
    last: Cell<Option<Instant>>,
}

impl ProgressLine {
    const ERASE: &str = "\r\x1b[K";

    pub(crate) fn new(args: &ArgMatches) -> Self {
        Self {
            is_quiet: args.get_flag("quiet"),
            is_terminal: std::io::stderr().is_terminal(),
            last: Cell::new(None),
        }
    }

    pub(crate) fn show(&self, line: &str) {
        let is_recent = |last: Instant| last.elapsed() < Duration::from_millis(990);
        if self.is_quiet || (!self.is_terminal && self.last.get().is_some_and(is_recent)) {
            return;
        }
        self.last.set(Some(Instant::now()));
        match self.is_terminal {
            // Line wrapping is off meanwhile, or a narrow terminal would scroll.
            true => drop(write!(
                std::io::stderr(),
                "{}\x1b[?7l{line}\x1b[?7h",
                Self::ERASE
            )),
            false => note(line),
        }
    }

    /// Clears the line on a terminal, for other output.
    pub(crate) fn erase(&self) {
        if self.is_terminal && self.last.take().is_some() {
            let _ = write!(std::io::stderr(), "{}", Self::ERASE);
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.erase();
    }
}

/// A file for a result. It is opened before the run, so that a wrong path does not waste one, and
/// an existing file keeps its contents until there is a result.
pub(crate) struct ResultFile {
    path: String,
    is_new: bool,
}

impl ResultFile {
    pub(crate) fn open(args: &ArgMatches, name: &str) -> Result<Option<Self>, Failure> {
        let Some(path) = args.get_one::<String>(name).cloned() else {
            return Ok(None);
        };
        let is_new = std::fs::symlink_metadata(&path).is_err();
        match File::options().create(true).append(true).open(&path) {
            Ok(_) => Ok(Some(Self { path, is_new })),
            Err(error) => Err(usage(format!("cannot write {path} (--{name}): {error}"))),
        }
    }

    pub(crate) fn write(mut self, contents: &str) -> Outcome {
        self.is_new = false;
        std::fs::write(&self.path, contents)
            .map_err(|error| failure(format!("cannot write {}: {error}", self.path)))
    }
}

impl Drop for ResultFile {
    fn drop(&mut self) {
        if self.is_new {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
