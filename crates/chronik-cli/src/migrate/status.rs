//! `chronik migrate status`.

use chronik_client::ClientOptions;
use chronik_import::{Standby, Status, TopicState};
use chronik_types::Timestamp;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::promote::{stalest, time_and_age};
use super::{connect_source, explain, findings_json, selection, source};
use crate::args::parsed;
use crate::output::{self, printable, table};
use crate::{Outcome, cluster};

pub(super) fn command() -> Command {
    Command::new("status")
        .about("Show each topic's state and lag, and how the clusters differ")
        .after_help(
            "Takes all topics unless some are chosen. Without --from, or while the source is down, it lists the \
             copies without their lag. Example:\n  \
             chronik migrate status --from kafka1:9092\n\
             Exit codes: 0 the topics are shown; 1 an error.",
        )
}

const fn name(state: TopicState) -> &'static str {
    match state {
        TopicState::NotCopied => "not-copied",
        TopicState::Importing => "importing",
        TopicState::Stopped => "stopped",
        TopicState::Promoted => "promoted",
        TopicState::SourceDeleted => "source-deleted",
        TopicState::Conflict => "conflict",
    }
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let source = source(&parsed(args))?;
    let target = cluster::target(args)?;
    cluster::run(async {
        let standby = Standby::new(cluster::connect_to(&target, ClientOptions::default()).await?);
        let mut connected = None;
        let mut warnings = Vec::new();
        if let Some(source) = &source {
            match connect_source(source).await {
                Ok(client) => connected = Some(client),
                Err(failure) => warnings.push(format!("the lag is unknown: {}", failure.message)),
            }
        }
        let Status { topics, findings } = Box::pin(standby.status(&selection(args), connected))
            .await
            .map_err(explain)?;
        warnings.extend(
            findings
                .iter()
                .map(|finding| printable(&finding.to_string()).into_owned()),
        );
        let items = topics.iter().map(|topic| {
            json!({
                "topic": topic.name,
                "state": name(topic.state),
                "partitions": topic.partitions,
                "lag": topic.lag,
                "newest_record_ms": topic.newest.map(Timestamp::as_millis),
                "stalest_partition": topic.stalest.map(|stalest| stalest.partition),
                "stalest_record_ms": topic.stalest.map(|stalest| stalest.newest.as_millis()),
            })
        });
        let json =
            json!({ "topics": items.collect::<Vec<_>>(), "findings": findings_json(&findings) });
        let rows = topics.iter().map(|topic| {
            vec![
                topic.name.clone(),
                name(topic.state).to_owned(),
                topic.partitions.to_string(),
                topic
                    .lag
                    .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
                time_and_age(topic.newest),
                stalest(topic.stalest),
            ]
        });
        let text = if topics.is_empty() {
            "no topic has been copied from another cluster".to_owned()
        } else {
            table(
                &[
                    "TOPIC",
                    "STATE",
                    "PARTITIONS",
                    "LAG",
                    "NEWEST RECORD",
                    "STALEST PARTITION",
                ],
                &[2, 3],
                rows,
            )
        };
        output::result_with_warnings(args, json, &text, &warnings)
    })
}
