//! `--share-group`: consuming topics as a queue (KIP-932).
//!
//! A record is accepted only after it has been written to standard output and flushed, so it may be
//! printed twice. A record that was acquired but not printed is released.

use std::time::Duration;

use chronik_client::{Acquire, Client, ClientError, ShareConsumer};
use chronik_types::ErrorCode;
use chronik_types::words::shell_word;
use clap::ArgMatches;

use super::super::cluster::{explain, words};
use super::super::connection::advice;
use super::super::output::note;
use super::super::{Failure, Outcome};
use super::Options;
use super::printer::Printer;
use super::selection::Contents;
use crate::args::parsed;
use crate::failure;

/// The maximum number of records to request in one poll. It equals Kafka's default `max.poll.records`.
const RECORDS_PER_POLL: u32 = 500;
/// The timeout for each step of closing: sending the last acknowledgements, and leaving the group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ShareMember {
    consumer: ShareConsumer,
    group: String,
    /// The number of records from the last poll that were passed to the printer and are not accepted yet.
    unflushed: usize,
}

impl ShareMember {
    pub(super) fn new(client: Client, group: &str, topics: Vec<String>) -> Self {
        Self {
            consumer: ShareConsumer::join(client, group, topics),
            group: group.to_owned(),
            unflushed: 0,
        }
    }

    /// Prints until `--count` is reached. It may be cancelled at any point.
    pub(super) async fn read(&mut self, printer: &mut Printer) -> Outcome {
        while !printer.is_done() {
            let acquire = match printer.remaining() {
                Some(count) => Acquire::AtMost(count.min(RECORDS_PER_POLL.into()) as u32),
                None => Acquire::About(RECORDS_PER_POLL),
            };
            let polled = self.consumer.poll(acquire).await;
            if let Some(error) = self.consumer.take_acknowledgement_error() {
                note(&format!("chronik: warning: {}", not_acknowledged(&error)));
            }
            for record in polled.map_err(|error| explain_to_member(error, &self.group))? {
                if !printer.is_done() {
                    // Count the record before printing it. If `print` is cancelled, the final flush still prints the
                    // record, so it must be accepted too.
                    self.unflushed += 1;
                    printer.print(record).await?;
                }
            }
            printer.flush().await?;
            self.consumer.accept(std::mem::take(&mut self.unflushed));
        }
        Ok(())
    }

    /// Accepts the last records, unless the output failed, and leaves the group.
    pub(super) async fn close(mut self, is_printed: bool) -> Outcome {
        if is_printed && self.unflushed > 0 {
            self.consumer.accept(self.unflushed);
        }
        let closed = self.consumer.close(CLOSE_TIMEOUT).await;
        closed.map_err(|error| failure(not_acknowledged(&error)))
    }
}

/// Turns the error of a share group's member into a failure that says what to do.
pub(crate) fn explain_to_member(error: ClientError, group: &str) -> Failure {
    if let Some(advice) = advice::explain_to_member(&error, group) {
        return failure(advice);
    }
    match (error.code(), error.root()) {
        (Some(ErrorCode::GroupIdNotFound), _) => failure(format!(
            "group {group} exists and is not a share group: use another name, or --group for a consumer group"
        )),
        (Some(ErrorCode::UnsupportedVersion), _) | (_, ClientError::Version { .. }) => {
            failure(format!(
                "share groups are not enabled in this cluster; they need the feature share.version: {}",
                words(&error)
            ))
        }
        _ => explain(error),
    }
}

fn not_acknowledged(error: &ClientError) -> String {
    format!(
        "cannot acknowledge printed records, so they may be delivered again: {}",
        words(error)
    )
}

/// Refuses the options that have no meaning for a queue.
pub(super) fn check_options(args: &ArgMatches, group: &str) -> Result<(), String> {
    let group = shell_word(group);
    let start = format!(
        "the brokers keep its position. Before its first use, run `chronik config set --group {group} \
         share.auto.offset.reset=earliest`; afterwards, `chronik group reset-offsets` moves it"
    );
    let isolation = format!(
        "it is a setting of the group: `chronik config set --group {group} share.isolation.level=read_committed`"
    );
    let options: Options = parsed(args);
    let contents: Contents = parsed(args);
    let no_end = "a queue has no end; stop with --count or --timeout";
    let lost = "the records that do not match would be lost to the group";
    let refused: [(&str, bool, &str); 10] = [
        ("from-beginning", options.from_beginning, &start),
        ("offset", options.offset.is_some(), &start),
        ("from", options.from.is_some(), &start),
        ("last", options.last.is_some(), &start),
        ("to", options.to.is_some(), no_end),
        ("exit-at-end", options.exit_at_end, no_end),
        (
            "partition",
            !crate::partitions::chosen(args).is_empty(),
            "the coordinator assigns the partitions",
        ),
        ("filter", contents.filter.is_some(), lost),
        ("search", contents.search.is_some(), lost),
        (
            "isolation-level",
            options.isolation_level.is_some(),
            &isolation,
        ),
    ];
    if let Some((name, _, reason)) = refused.iter().find(|(_, is_given, _)| *is_given) {
        return Err(format!(
            "--{name} cannot be used with a share group: {reason}"
        ));
    }
    Ok(())
}
