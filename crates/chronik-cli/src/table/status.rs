//! `chronik table status`: the rows, the lag and the errors of each table.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::Client;
use chronik_client::health::{TableState, TableStatus, TablesStatus};
use chronik_types::words::{some_of, span};
use clap::{ArgMatches, Command};
use serde::Serialize;

use super::POLL;
use crate::args::{args_of, duration, given, parsed};
use crate::output::{self, printable, table};
use crate::{Failure, Outcome, cluster, failure};

#[derive(clap::Args)]
struct Options {
    /// The topics [default: all that are tables]
    #[arg(value_name = "TOPIC", num_args = 1..)]
    topics: Vec<String>,
    /// Start a commit at once, and wait this long until the tables have all that was committed before the command
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
}

pub(super) fn command() -> Command {
    let command = Command::new("status")
        .about("Show the rows, the lag and the errors of tables")
        .after_help("Exit codes: 0 the tables work; 1 there is no table, one has a problem, or --wait has run out.")
        .args(args_of::<Options>());
    cluster::with_json_and_bootstrap(command)
}

#[derive(Serialize)]
struct Report<'a> {
    healthy: bool,
    #[serde(flatten)]
    status: &'a TablesStatus,
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let topics: Option<Vec<String>> = given(&options.topics).map(|names| names.cloned().collect());
    let wait = options.wait;
    cluster::run(async {
        let client = cluster::connect(args).await?;
        let (status, pending) = match wait {
            Some(wait) => await_records(&client, topics.as_deref(), wait).await?,
            None => (
                super::observe(&client, topics.as_deref()).await?,
                Vec::new(),
            ),
        };
        let is_held = |table: &TableStatus| {
            table.lag_offsets == Some(0)
                && table.state == TableState::Current
                && pending.contains(&table.topic)
        };
        let hint = if status.tables.iter().any(is_held) {
            "; a transaction may still be open, which `chronik txn list` shows"
        } else {
            ""
        };
        let verdict = match (status.problems.first(), wait) {
            _ if status.tables.is_empty() => Err(failure(format!(
                "no topic that this user may describe is a table: set {}chronik.table=append on a topic",
                if status.url.is_some() {
                    ""
                } else {
                    "chronik.table.url on every node, and "
                }
            ))),
            (Some(problem), _) => Err(failure(printable(problem))),
            (None, Some(wait)) if !pending.is_empty() => Err(failure(format!(
                "not caught up within {}: {}{hint}",
                span(wait),
                some_of(&pending)
            ))),
            (None, _) => Ok(()),
        };
        let report = Report {
            healthy: verdict.is_ok(),
            status: &status,
        };
        output::result(
            args,
            &report,
            &text(&status, client.cluster().brokers.len()),
        )?;
        verdict
    })
}

/// Waits up to `wait` for the tables to catch up. Returns the latest status, and the tables that may still lack a
/// record written before the call.
async fn await_records(
    client: &Client,
    topics: Option<&[String]>,
    wait: Duration,
) -> Result<(TablesStatus, Vec<String>), Failure> {
    let clock = client.clock();
    let mut done = BTreeSet::new();
    let began = clock.now();
    loop {
        let waited = clock.now().since(began);
        let status = super::observe(client, topics).await?;
        let has_all = |table: &&TableStatus| table.lag_ms.is_some_and(|lag| millis(lag) < waited);
        done.extend(
            status
                .tables
                .iter()
                .filter(has_all)
                .map(|table| table.topic.clone()),
        );
        let pending = status
            .tables
            .iter()
            .filter(|table| !done.contains(&table.topic));
        let pending: Vec<_> = pending.map(|table| table.topic.clone()).collect();
        if (pending.is_empty() && status.problems.is_empty()) || waited >= wait {
            return Ok((status, pending));
        }
        client.tables(Some(&pending), true).await;
        tokio::time::sleep(POLL).await;
        // Refresh the metadata, because a writer may have moved to a node that has come back. If the refresh fails, the
        // nodes already known are polled.
        drop(client.metadata(&[]).await);
    }
}

fn millis(count: i64) -> Duration {
    Duration::from_millis(count.unsigned_abs())
}

fn text(status: &TablesStatus, nodes: usize) -> String {
    let url = status.url.as_deref();
    let mut lines = vec![format!("store: {}", url.unwrap_or("not set"))];
    if status.tables.is_empty() {
        return printable(&lines[0]).into_owned();
    }
    let is_waiting = |table: &&TableStatus| table.state == TableState::Waiting;
    let waiting = some_of(
        status
            .tables
            .iter()
            .filter(is_waiting)
            .map(|table| &table.topic),
    );
    let silent = some_of(&status.silent_nodes);
    let notes = [
        (nodes > 1 && url.is_some_and(|url| url.starts_with("file:")))
            .then(|| "all nodes must share this directory, which is not checked".to_owned()),
        (!status.has_registry)
            .then(|| "without a schema registry, rows have no typed columns".to_owned()),
        (!waiting.is_empty()).then(|| format!("waiting until their import ends: {waiting}")),
        (!silent.is_empty()).then(|| format!("no response from node {silent}")),
    ];
    lines.extend(
        notes
            .into_iter()
            .flatten()
            .map(|note| format!("note: {note}")),
    );
    lines.extend(
        status
            .problems
            .iter()
            .map(|problem| format!("problem: {problem}")),
    );
    lines.extend(
        status
            .warnings
            .iter()
            .map(|warning| format!("warning: {warning}")),
    );
    for table in &status.tables {
        let seconds = table
            .second_columns
            .iter()
            .map(|column| column.text.clone());
        let notes = seconds.chain(table.erased_until_ms.map(super::erase::old_files));
        lines.extend(notes.map(|note| format!("note on {}: {note}", table.topic)));
        lines.extend(
            table
                .gaps
                .iter()
                .map(|gap| format!("gap in {}: {}", table.topic, gap.text)),
        );
    }
    let rows = status.tables.iter().map(|table| {
        let shown = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let number = |count: Option<i64>| shown(count.map(|count| count.to_string()));
        vec![
            table.topic.clone(),
            table.state.name().to_owned(),
            number(table.rows),
            number(table.bad_rows),
            number(table.lag_offsets),
            shown(table.lag_ms.map(|lag| span(millis(lag)))),
            number(table.writer.map(i64::from)),
        ]
    });
    let header = [
        "TOPIC",
        "STATE",
        "ROWS",
        "BAD ROWS",
        "OFFSETS BEHIND",
        "LAG",
        "WRITER",
    ];
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    format!(
        "{}\n\n{}",
        lines.join("\n"),
        table(&header, &[2, 3, 4, 5, 6], rows)
    )
}
