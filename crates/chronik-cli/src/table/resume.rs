//! `chronik table resume`: lets a topic continue the table of a former topic of its name.

use std::time::Duration;

use chronik_client::health::{TableState, TableStatus};
use chronik_client::{Client, ConfigChange};
use chronik_controller::table::{RESUME, Resume};
use clap::{Arg, ArgMatches, Command};
use serde_json::json;

use crate::args::{flag, value};
use crate::output::{self, printable};
use crate::{Failure, Outcome, cluster, failure};

/// How long a writer has to read a table that it has just taken.
const FIRST_ROUND_MAX: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);

pub(super) fn command() -> Command {
    let command = Command::new("resume")
        .about("Let a restored, migrated or recreated topic continue the table of its name")
        .after_help("The table keeps its rows, and gains the records that it lacks. To begin a new table instead, set chronik.table=off, remove the table's folder, and set chronik.table=append.")
        .arg(Arg::new("topic").value_name("TOPIC").required(true).help("The topic whose table is stopped"))
        .arg(flag("from-beginning", "Add all records, also restored or migrated ones: their source was not the table's topic"));
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let topic: String = value(args, "topic");
    cluster::run(async {
        let client = cluster::connect(args).await?;
        let table = settled(&client, &topic).await?;
        let Some(former) = table.former_topic else {
            let cause = table.error.map(|error| format!(": {}", printable(&error)));
            let (state, cause) = (table.state.name(), cause.unwrap_or_default());
            return Err(failure(format!(
                "table {topic} is not stopped by a former topic; it is {state}{cause}"
            )));
        };
        let from_beginning = args.get_flag("from-beginning") || !table.is_imported;
        let resume = Resume {
            former,
            from_beginning,
        };
        let change = [ConfigChange::Set(RESUME.to_owned(), resume.encode())];
        (client.alter_topic_configs(&topic, &change).await).map_err(cluster::explain)?;
        let gains = match from_beginning {
            true => "all records of the topic",
            false => "the imported records that it lacks, and all later ones",
        };
        let report = json!({"topic": topic, "former_topic_id": former.to_string(), "from_beginning": from_beginning});
        output::result(
            args,
            &report,
            &format!("table {topic} keeps its rows, and gains {gains}"),
        )
    })
}

/// The table's state once its writer has read it.
async fn settled(client: &Client, topic: &str) -> Result<TableStatus, Failure> {
    let (topics, deadline) = ([topic.to_owned()], client.clock().now() + FIRST_ROUND_MAX);
    loop {
        let table = super::observe(client, Some(&topics))
            .await?
            .tables
            .remove(0);
        let is_unread = table.state == TableState::Starting && table.rows.is_none();
        if !is_unread || client.clock().now() >= deadline {
            return Ok(table);
        }
        tokio::time::sleep(POLL).await;
    }
}
