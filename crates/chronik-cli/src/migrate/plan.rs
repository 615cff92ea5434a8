//! `chronik migrate plan`.

use chronik_client::ClientOptions;
use chronik_import::{Finding, MovePlan, PlanOptions};
use chronik_types::words::{counted, some_of, span};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::RateFlag;
use super::ReplicationFactorFlag;
use super::{
    connect_source, explain, findings_json, rate_option, replicas_option, selection, source,
};
use crate::args::parsed;
use crate::output::{self, printable, size, table};
use crate::{Outcome, cluster, failure};

pub(super) fn command() -> Command {
    Command::new("plan")
        .about("Report what a move would take, and what would stop it or be left behind")
        .after_help(
            "Changes nothing, and takes all topics unless some are chosen. Without a target it checks the source \
             alone. Example:\n  \
             chronik migrate plan --from kafka1:9092\n\
             Exit codes: 0 nothing stops the move; 1 something does, or an error.",
        )
        .args([
            replicas_option(),
            rate_option("The bytes that the copy will fetch in a second, for its time").default_value("50MB"),
        ])
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let source = source(&parsed(args))?.expect("clap requires --from");
    let target = cluster::target(args)?;
    let options = PlanOptions {
        replication_factor: parsed::<ReplicationFactorFlag>(args).replication_factor,
        rate: parsed::<RateFlag>(args).rate.expect("clap has a default"),
    };
    cluster::run(async {
        let source = connect_source(&source).await?;
        let is_named =
            target.addresses != [cluster::DEFAULT_ADDRESS] || crate::connection::has_address(args);
        // If the user named no target, the default address is only a guess. Plan without a target if no broker listens
        // there, or if the broker there belongs to the source cluster.
        let target = match cluster::connect_to(&target, ClientOptions::default()).await {
            connected if is_named => Some(connected?),
            connected => connected
                .ok()
                .filter(|client| client.cluster().id != source.cluster().id),
        };
        let has_target = target.is_some();
        let selection = selection(args);
        let plan = chronik_import::plan(source, target, &selection, options).await;
        let plan = plan.map_err(explain)?;
        output::result(
            args,
            &to_json(&plan, has_target),
            &to_text(&plan, has_target, options),
        )?;
        match plan
            .findings
            .iter()
            .filter(|finding| finding.is_blocker)
            .count()
        {
            0 => Ok(()),
            count => Err(failure(format!(
                "the move has {}",
                counted(count, "blocker")
            ))),
        }
    })
}

fn to_json(plan: &MovePlan, has_target: bool) -> Value {
    let topics = plan.topics.iter().map(|topic| {
        json!({
            "topic": topic.name,
            "partitions": topic.partitions,
            "replication_factor": topic.replicas,
            "bytes": topic.bytes,
            "copied_bytes": topic.copied_bytes,
        })
    });
    json!({
        "topics": topics.collect::<Value>(),
        "bytes": plan.bytes,
        "disk_bytes": plan.disk_bytes,
        "free_bytes": plan.free_bytes,
        "time_ms": plan.time.as_millis(),
        "target_checked": has_target,
        "findings": findings_json(&plan.findings),
    })
}

fn to_text(plan: &MovePlan, has_target: bool, options: PlanOptions) -> String {
    let rows = plan.topics.iter().map(|topic| {
        vec![
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.replicas.to_string(),
            topic.bytes.map_or_else(|| "-".to_owned(), size),
            size(topic.copied_bytes),
        ]
    });
    let free = plan
        .free_bytes
        .map(|free| format!(", of {} free", size(free)));
    let mut lines = vec![
        table(
            &["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", "COPIED"],
            &[1, 2, 3, 4],
            rows,
        ),
        String::new(),
        format!(
            "to copy: {}, about {} at {}/s",
            size(plan.bytes),
            span(plan.time),
            size(options.rate)
        ),
        format!(
            "disk: {} with all replicas{}",
            size(plan.disk_bytes),
            free.unwrap_or_default()
        ),
    ];
    if !has_target {
        lines.push("no target was checked: name it with --bootstrap".to_owned());
    }
    for (is_blocker, heading) in [(true, "Blockers:"), (false, "Before the move:")] {
        let mut findings = plan
            .findings
            .iter()
            .filter(|finding| finding.is_blocker == is_blocker)
            .peekable();
        if findings.peek().is_some() {
            lines.extend([String::new(), heading.to_owned()]);
            lines.extend(findings.map(line));
        }
    }
    lines.join("\n")
}

fn line(finding: &Finding) -> String {
    let Finding {
        kind, text, names, ..
    } = finding;
    let line = match (names.is_empty(), *kind) {
        (true, _) => format!("- {kind}: {text}"),
        // List all names instead of only a few, because the operator must act on each user and each broker.
        (false, "users" | "brokers") => format!("- {kind}: {text}: {}", names.join(", ")),
        (false, _) => format!("- {kind}: {text}: {}", some_of(names)),
    };
    printable(&line).into_owned()
}
