//! `chronik alerts list|test|mute|unmute`.

use std::time::Duration;

use chronik_client::Client;
use chronik_client::diagnostics::Reported;
use chronik_client::each_node::Unavailable;
use chronik_client::health::{Health, Overview};
use chronik_config::name::ALERTS_URL;
use chronik_findings::ledger::{ALL_CODES, MUTE_MS_MAX, Mute, is_mutable};
use chronik_findings::report::Change;
use chronik_findings::{Finding, code};
use chronik_records::time::{parse_duration, rfc3339};
use chronik_types::ErrorCode;
use chronik_types::words::{shell_word, some_of};
use clap::{ArgMatches, Command};
use serde::Serialize;
use serde_json::json;

use crate::args::{args_of, parsed};
use crate::cluster::{self, explain, note_unavailable};
use crate::output::{self, note, printable};
use crate::{Failure, Outcome, failure};

#[derive(clap::Args)]
struct MuteOptions {
    /// How long, such as 2h; at most 90d
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = mute_ms)]
    duration_ms: i64,
}

#[derive(clap::Args)]
struct Selection {
    /// Code of a finding, such as group_stopped; a pattern, such as 'records_*'; or all
    #[arg(value_name = "CODE", value_parser = mutable_code)]
    code: String,
    /// Name of a group, topic or other subject, the id of a node, or a pattern, such as 'test-*' [default: every
    /// subject]
    #[arg(value_name = "SUBJECT")]
    subject: Option<String>,
}

pub(crate) fn command() -> Command {
    let selection = args_of::<Selection>();
    let commands = [
        Command::new("list")
            .about("List all findings with their remedies, whether each was sent, and the mutes"),
        Command::new("test").about("Have every node send a test message and a heartbeat"),
        Command::new("mute")
            .about("Send no new alerts with a code for some time; the status still shows them")
            .args(selection.clone())
            .args(args_of::<MuteOptions>()),
        Command::new("unmute")
            .about("End a mute, or all")
            .args(selection),
    ];
    Command::new("alerts")
        .about("List findings, and test and mute their alerts")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
}

fn mutable_code(text: &str) -> Result<String, String> {
    if is_mutable(text) {
        return Ok(text.to_owned());
    }
    let similar = code::ALL
        .iter()
        .map(|code| code.name)
        .find(|name| strsim::osa_distance(name, text) <= 2);
    Err(similar.map_or_else(
        || "no finding has such a code; `chronik alerts list` shows the codes of the current findings".to_owned(),
        |name| format!("no finding has such a code; did you mean {name}?"),
    ))
}

fn mute_ms(text: &str) -> Result<i64, String> {
    let millis =
        parse_duration(text).map(|duration: Duration| i64::try_from(duration.as_millis()))?;
    millis
        .ok()
        .filter(|ms| (1..=MUTE_MS_MAX).contains(ms))
        .ok_or_else(|| "it must be longer than 0, and at most 90d".to_owned())
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    cluster::run(async {
        let client = cluster::connect(args).await?;
        match name {
            "list" => list(args, &client).await,
            "test" => test(args, &client).await,
            "mute" => mute(args, &client, parsed::<MuteOptions>(args).duration_ms).await,
            _ => mute(args, &client, 0).await,
        }
    })
}

/// Fetches the findings. A user without Describe on the cluster gets only the findings about its own groups.
async fn findings(client: &Client) -> Result<(Vec<Finding>, Reported), Failure> {
    let (findings, reported) = match Box::pin(Overview::take(client, &[], cluster::words)).await {
        Ok(overview) => (Health::of(&overview).findings, overview.reported),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            note(
                "note: without Describe on the cluster, only the findings about this user's groups are shown",
            );
            let reported = client.findings(None).await;
            (reported.findings.clone(), reported)
        }
        Err(error) => return Err(explain(error)),
    };
    note_unavailable(&reported.unavailable, true)?;
    Ok((findings, reported))
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    finding: &'a Finding,
    /// The state of the finding's alert: `none`, `sent`, `muted`, `held`, `off` or `pending`.
    alert: &'static str,
}

async fn list(args: &ArgMatches, client: &Client) -> Outcome {
    let (findings, reported) = findings(client).await?;
    let listed: Vec<_> = findings
        .iter()
        .map(|finding| Listed {
            finding,
            alert: reported.alert_state(finding),
        })
        .collect();
    let mut lines = Vec::from_iter(listed.is_empty().then(|| "no findings".to_owned()));
    for Listed { finding, alert } in &listed {
        let since = finding
            .since_ms
            .map(|ms| format!(", since {}", rfc3339(ms)))
            .unwrap_or_default();
        let severity = finding.severity.name();
        let code = &finding.code;
        let subject = &finding.subject;
        lines.push(format!(
            "{severity} {code}: {subject}{since}, alert: {alert}\n  cause:  {}\n  remedy: {}",
            printable(&finding.summary()),
            printable(&finding.remedy)
        ));
    }
    lines.extend(reported.mutes.iter().map(|mute| {
        format!(
            "muted until {}: {}",
            rfc3339(mute.until_ms),
            selection(mute)
        )
    }));
    let without: Vec<_> = reported
        .has_url
        .iter()
        .filter(|(_, has_url)| !**has_url)
        .map(|(node, _)| node.get())
        .collect();
    lines.extend(match without.len() {
        _ if reported.has_url.is_empty() => {
            Some("no node has reported its own findings or the state of alerts".to_owned())
        }
        0 => None,
        count if count == reported.has_url.len() => {
            Some(format!("alerts are off: set {ALERTS_URL} on every node"))
        }
        _ => Some(format!(
            "node {} has no {ALERTS_URL}, and cannot report that the others are down",
            some_of(&without)
        )),
    });
    let json = json!({
        "findings": listed,
        "mutes": reported.mutes,
        "nodes_without_url": without,
        "unavailable": reported.unavailable
    });
    output::result(args, &json, &lines.join("\n"))
}

async fn test(args: &ArgMatches, client: &Client) -> Outcome {
    let mut unavailable = Unavailable::default();
    let results = client.alter_alerts(&Change::Test, &mut unavailable).await;
    note_unavailable(&unavailable, !results.is_empty())?;
    let mut items = Vec::new();
    let mut lines = Vec::new();
    let mut is_good = unavailable.is_empty();
    for (node, deliveries) in &results {
        let missing = deliveries
            .iter()
            .all(|delivery| delivery.setting != ALERTS_URL)
            .then_some((
                ALERTS_URL,
                Some("it is not set; add it to the node's settings, and restart the node"),
            ));
        for (setting, error) in missing.into_iter().chain(
            deliveries
                .iter()
                .map(|delivery| (&*delivery.setting, delivery.error.as_deref())),
        ) {
            is_good &= error.is_none();
            items.push(json!({ "node": node.get(), "setting": setting, "error": error }));
            lines.push(format!(
                "node {node}: {setting}: {}",
                error.unwrap_or("delivered")
            ));
        }
    }
    output::result(
        args,
        &json!({ "items": items, "unavailable": unavailable }),
        &lines.join("\n"),
    )?;
    if is_good {
        Ok(())
    } else {
        Err(failure("not every node has delivered the test"))
    }
}

async fn mute(args: &ArgMatches, client: &Client, duration_ms: i64) -> Outcome {
    let options: Selection = parsed(args);
    let now_ms = client.clock().wall().as_millis();
    let mute = Mute {
        code: options.code.clone(),
        subject: options.subject.clone(),
        set_ms: now_ms,
        until_ms: now_ms + duration_ms,
    };
    let (findings, reported) = findings(client).await?;
    let is_everything = mute.code == ALL_CODES && mute.subject.is_none();
    let ended = reported.mutes.iter().filter(|known| {
        is_everything || (&known.code, &known.subject) == (&mute.code, &mute.subject)
    });
    let changed = if duration_ms == 0 {
        ended.collect()
    } else {
        vec![&mute]
    };
    if changed.is_empty() {
        return Err(failure(format!(
            "there is no mute of {}; `chronik alerts list` shows the mutes",
            selection(&mute)
        )));
    }
    for Mute { code, subject, .. } in changed {
        let change = Change::Mute {
            code: code.clone(),
            subject: subject.clone(),
            duration_ms,
        };
        let mut unavailable = Unavailable::default();
        // Fail only if no node responds. One node is enough, because the others get the change from it when they come
        // back.
        if client
            .alter_alerts(&change, &mut unavailable)
            .await
            .is_empty()
        {
            note_unavailable(&unavailable, false)?;
        }
    }
    let matching = findings
        .iter()
        .filter(|finding| mute.matches(finding))
        .count();
    let text = match duration_ms {
        0 => format!("ended the mute of {}", selection(&mute)),
        _ => format!(
            "muted {} until {}; it matches {} now",
            selection(&mute),
            rfc3339(mute.until_ms),
            chronik_types::words::counted(matching, "finding")
        ),
    };
    output::result(
        args,
        &json!({ "code": mute.code, "subject": mute.subject, "until_ms": mute.until_ms, "matching": matching }),
        &text,
    )
}

/// Formats a mute's code and subject as arguments for `unmute`.
fn selection(mute: &Mute) -> String {
    mute.subject
        .iter()
        .fold(shell_word(&mute.code), |code, name| {
            format!("{code} {}", shell_word(printable(name)))
        })
}
