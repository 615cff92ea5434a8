//! `chronik migrate back`.

use chronik_import::Migration;
use chronik_types::words::{counted, some_of};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{Console, explain, quiet_args, quiet_options, selection};
use crate::{Outcome, open_target, output};

pub(super) fn command() -> Command {
    Command::new("back")
        .about("Copy the committed records since the promotion back to the source, with the groups' offsets")
        .after_help(
            "Stop the target's producers and consumers first; the command waits for that. It refuses if the source \
             has had other writes. \
             After an interruption, run it again. Example:\n  \
             chronik migrate back --from kafka1:9092 --all\n\
             Exit codes: 0 the source has all records and offsets; 1 an error.",
        )
        .args(quiet_args(
            "How long the target must be without writes and commits",
            "Neither wait for the target's groups nor bring their offsets",
        ))
        .arg(open_target::allowing_flag())
}

pub(super) async fn run(
    args: &ArgMatches,
    migration: &Migration<'_>,
    console: &Console,
) -> Outcome {
    // The source still has the ACLs that it had before the migration.
    let (source, target) = migration.clients();
    open_target::check(args, target, source, true).await?;
    let returned = migration.back(&selection(args), quiet_options(args)).await;
    let returned = returned.map_err(explain)?;
    let json = json!({
        "topics": returned.topics,
        "records": returned.records,
        "earlier_records": returned.earlier_records,
        "groups": returned.groups,
        "warnings": console.finish(),
    });
    let records = usize::try_from(returned.records).unwrap_or(usize::MAX);
    let earlier = match returned.earlier_records {
        0 => String::new(),
        earlier => format!(" (and {earlier} before)"),
    };
    let text = format!(
        "copied back {}{earlier} of {}, with the offsets of {}; start the clients against the source",
        counted(records, "record"),
        some_of(&returned.topics),
        counted(returned.groups.len(), "group"),
    );
    output::result(args, &json, &text)
}
