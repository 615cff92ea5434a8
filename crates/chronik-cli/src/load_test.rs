//! The parts that `chronik bench` and `chronik verify` share: a temporary topic, and a file for the result.
//!
//! Each command deletes its topic on success, failure and interruption. If the deletion fails, it prints the topic's
//! name. The first SIGINT, SIGTERM or SIGHUP stops the run; a second one skips the deletion.

use std::fs::File;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_verify::{TemporaryTopic, TopicOptions};
use clap::{Arg, ArgAction, ArgMatches, value_parser};

use super::output::note;
use super::{Failure, Outcome, cluster};
use crate::args::{flag, option, value};
use crate::signals::Signals;
use crate::{failure, usage};

const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(30);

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
    // Only a second signal interrupts the topic's creation. If the first did, the deletion could reach the cluster
    // before the creation, and the topic would be left behind.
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

/// Runs one clean-up step. Gives up after a timeout, or on a signal other than the one that stopped the run.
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

/// The file to which a run's result is written. It is opened before the run, so that a wrong path is reported before
/// any time is spent. An existing file keeps its contents until the result is written.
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
