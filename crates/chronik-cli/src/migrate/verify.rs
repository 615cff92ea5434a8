//! `chronik migrate verify`.

use chronik_import::{IfAbsent, Migration};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{Console, explain, findings_json, selection};
use crate::output::{self, table};
use crate::{Outcome, failure};

pub(super) fn command() -> Command {
    Command::new("verify")
        .about("Compare what the source and the target hold, and name the first difference")
        .after_help(
            "Reads all records on both sides. Compacted topics are compared by each key's last value. Settings and \
             groups that differ are warnings. Example:\n  \
             chronik migrate verify --from kafka1:9092 orders\n\
             Exit codes: 0 no difference; 1 a difference, or another error.",
        )
}

pub(super) async fn run(
    args: &ArgMatches,
    migration: &Migration<'_>,
    console: &Console,
) -> Outcome {
    let topics = migration.open(&selection(args), IfAbsent::Refuse).await;
    let verdicts = migration.verify(&topics.map_err(explain)?).await;
    let verdicts = verdicts.map_err(explain)?;
    let (findings, blockers) = Box::pin(migration.compare_clusters(&selection(args)))
        .await
        .map_err(explain)?;
    let warnings = console.finish();
    let rows = verdicts.iter().map(|(topic, verdict)| {
        let difference = verdict.difference.as_ref().map(|found| {
            let (partition, offset) = found.position.unzip();
            json!({ "partition": partition, "offset": offset, "reason": found.what })
        });
        json!({ "topic": topic, "records": verdict.records, "lag": verdict.lag, "difference": difference })
    });
    let first = verdicts
        .values()
        .find_map(|verdict| verdict.difference.as_ref());
    let json = json!({
        "equal": first.is_none() && blockers.is_none(),
        "topics": rows.collect::<Vec<_>>(),
        "findings": findings_json(&findings),
        "warnings": warnings,
    });
    let rows = verdicts.iter().map(|(topic, verdict)| {
        let result = match &verdict.difference {
            Some(difference) => difference.to_string(),
            None => "no difference".to_owned(),
        };
        let records = verdict.records.to_string();
        let lag = verdict.lag.to_string();
        vec![topic.clone(), records, lag, result]
    });
    let header = ["TOPIC", "EQUAL RECORDS", "NOT COPIED YET", "RESULT"];
    output::result(args, &json, &table(&header, &[1, 2], rows))?;
    let difference = first.map(ToString::to_string).or(blockers);
    difference.map_or(Ok(()), |difference| {
        Err(failure(format!("the copy differs: {difference}")))
    })
}
