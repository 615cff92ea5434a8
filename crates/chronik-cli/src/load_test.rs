//! The parts that `chronik bench` and `chronik verify` share: a temporary topic, and a file for the result.
//!
//! Each command deletes its topic on success, failure and interruption. If the deletion fails, it prints the topic's
//! name. The first SIGINT, SIGTERM or SIGHUP stops the run; a second one skips the deletion.

use std::fs::File;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_verify::{TemporaryTopic, TopicOptions};
use clap::{ArgMatches, Command, value_parser};

use super::output::note;
use super::{Failure, Outcome, cluster};
use crate::args::{args_of, parsed};
use crate::signals::Signals;
use crate::topic::parse_config;
use crate::{failure, usage};

const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(clap::Args)]
pub(crate) struct TopicFlags {
    /// Partitions of the topic
    #[arg(long, value_name = "N", default_value = "1", value_parser = value_parser!(i32).range(1..))]
    pub(crate) partitions: i32,
    /// Replicas of each partition [default: 3, or the number of brokers if lower]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    pub(crate) replication_factor: Option<i16>,
    /// Configuration of the topic, such as min.insync.replicas=2; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_config)]
    pub(crate) topic_config: Vec<(String, String)>,
    /// Do not delete the topic afterwards
    #[arg(long)]
    pub(crate) keep_topic: bool,
}

/// Adds the options of the test's topic, with the default and the limit of `--partitions`.
pub(crate) fn with_topic_options(
    command: Command,
    partitions: &'static str,
    partitions_max: i64,
) -> Command {
    command
        .args(args_of::<TopicFlags>())
        .mut_arg("partitions", |arg| {
            arg.default_value(partitions)
                .value_parser(value_parser!(i32).range(1..=partitions_max))
        })
}

pub(crate) fn topic_options(args: &ArgMatches) -> TopicOptions {
    let options: TopicFlags = parsed(args);

    TopicOptions {
        partitions: options.partitions,
        replication_factor: options.replication_factor,
        configs: options.topic_config,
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
    if parsed::<TopicFlags>(args).keep_topic {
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
    pub(crate) fn open(name: &str, path: Option<String>) -> Result<Option<Self>, Failure> {
        let Some(path) = path else {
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
