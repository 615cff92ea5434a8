//! `chronik table resume`: lets a topic continue writing to the table of an earlier topic that had the same name.

use chronik_client::health::{TableState, TableStatus};
use chronik_client::{Client, ConfigChange};
use chronik_controller::table::{RESUME, Resume};
use chronik_types::words::some_of;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use crate::args::{args_of, parsed};
use crate::output::{self, printable};
use crate::{Failure, Outcome, cluster, failure};

#[derive(clap::Args)]
struct Options {
    /// The topic whose table is stopped
    #[arg(value_name = "TOPIC", required_unless_present = "all")]
    topic: Option<String>,
    /// Resume the stopped tables of all restored or migrated topics
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    /// Add all records, also restored or migrated ones: their source was not the table's topic
    #[arg(long)]
    from_beginning: bool,
}

pub(super) fn command() -> Command {
    let command = Command::new("resume")
        .about("Let a restored, migrated or recreated topic continue the table of its name")
        .after_help("The table keeps its rows, and gains the records that it lacks. To begin a new table instead, \
                     set chronik.table=off, remove the table's folder, and set chronik.table=append.")
        .args(args_of::<Options>());
    cluster::with_json_and_bootstrap(command.arg(crate::confirm::yes_flag()))
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let named = options.topic.as_ref().map(std::slice::from_ref);
    cluster::run(async {
        let client = cluster::connect(args).await?;
        let tables = super::settled(&client, named).await?;
        if named.is_some() {
            let (report, text) = resume(args, &client, &tables[0]).await?;
            return output::result(args, &report, &text);
        }
        let mut reports = Vec::new();
        let mut lines = Vec::new();
        let mut others = Vec::new();
        for table in &tables {
            if table.state == TableState::Stopped && table.is_imported {
                let (report, text) = resume(args, &client, table).await?;
                reports.push(report);
                lines.push(text);
            } else if table.rows.is_none() {
                others.push(format!("{} ({})", table.topic, table.state.name()));
            }
        }
        lines.extend(
            reports
                .is_empty()
                .then(|| "no table of a restored or migrated topic is stopped".to_owned()),
        );
        output::result(args, &json!({"tables": reports}), &lines.join("\n"))?;
        if others.is_empty() {
            Ok(())
        } else {
            Err(failure(format!(
                "not resumed: {}; see `chronik table status`, and resume each by its name",
                some_of(others)
            )))
        }
    })
}

/// Resumes one table, and returns the result as JSON and as text.
async fn resume(
    args: &ArgMatches,
    client: &Client,
    table: &TableStatus,
) -> Result<(Value, String), Failure> {
    let topic = &table.topic;
    let Some(former) = table.former_topic else {
        let cause = table
            .error
            .as_ref()
            .map(|error| format!(": {}", printable(error)));
        let state = table.state.name();
        let cause = cause.unwrap_or_default();
        return Err(failure(format!(
            "table {topic} is not stopped by a former topic; it is {state}{cause}"
        )));
    };
    crate::guard::before_takeover(args, client, topic).await?;
    let from_beginning = parsed::<Options>(args).from_beginning || !table.is_imported;
    let resume = Resume {
        former,
        from_beginning,
    };
    let change = [ConfigChange::Set(RESUME.to_owned(), resume.encode())];
    client
        .alter_topic_configs(topic, &change)
        .await
        .map_err(cluster::explain)?;
    let gains = if from_beginning {
        "all records of the topic"
    } else {
        "the imported records that it lacks, and all later ones"
    };
    let report = json!({"topic": topic, "former_topic_id": former.to_string(), "from_beginning": from_beginning});
    Ok((
        report,
        format!("table {topic} keeps its rows, and gains {gains}"),
    ))
}
