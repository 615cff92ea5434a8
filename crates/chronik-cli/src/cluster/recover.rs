//! `chronik cluster recover`: after a majority of the voters is lost, makes the surviving voters the new metadata
//! quorum.
//!
//! The command connects to one node and sends no Metadata request, because that node may never have become ready.
//! Out of scope: checks in the command itself; the broker refuses an unsafe recovery.

use std::time::Duration;

use chronik_client::{Connection, ConnectionOptions};
use chronik_io::ExitCode;
use chronik_protocol::generated::{RecoverQuorumRequest, RecoverQuorumResponse};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::super::connection::Target;
use super::super::output::{self, Output, table};
use super::super::{Failure, Outcome, confirm};
use super::{address, explain};
use crate::args::{args_of, parsed};
use crate::confirm::YesFlag;

/// How long the recovered quorum may take to elect a controller.
const ELECTION_TIMEOUT_MS: i32 = 30_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of partitions that are listed without `--json`.
const LISTED_MAX: usize = 20;

#[derive(clap::Args)]
struct Options {
    /// Show what would be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    Command::new("recover")
        .about("Recover the metadata quorum on a survivor, after a majority of the voters is lost for good")
        .args(args_of::<Options>())
        .arg(confirm::yes_flag())
        .arg(output::json_flag().help("Print one line of JSON instead of text"))
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let survivor = connect(target).await?;
    let is_dry_run = parsed::<Options>(args).dry_run;
    if !is_dry_run && !parsed::<YesFlag>(args).yes {
        confirm(&survivor).await?;
    }
    let response = request(&survivor, is_dry_run).await?;
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&to_json(&response, !is_dry_run))?;
    } else {
        out.line(&to_text(&response))?;
        out.line(if is_dry_run {
            "dry run: nothing was changed"
        } else {
            "recovered: the lost nodes must be replaced or removed; `chronik cluster status` names each next step"
        })?;
    }
    out.flush()
}

/// Connects to the first address that responds.
async fn connect(target: &Target) -> Result<Connection, Failure> {
    let options = ConnectionOptions {
        request_timeout: REQUEST_TIMEOUT,
        security: target.security.clone(),
        ..ConnectionOptions::default()
    };
    let mut failure = Failure::new(ExitCode::Usage, "pass a survivor with --bootstrap");
    for address in &target.addresses {
        let connected = async {
            let connection = Connection::connect_with(address, options.clone()).await?;
            connection.negotiate().await?;
            Ok(connection)
        };
        match connected.await {
            Ok(connection) => return Ok(connection),
            Err(error) => failure = explain(error),
        }
    }
    Err(failure)
}

/// Shows the plan, and fails unless the operator accepts it.
async fn confirm(survivor: &Connection) -> Outcome {
    let plan = request(survivor, true).await?;
    confirm::confirm(&to_text(&plan), "recover")?;
    if request(survivor, true).await?.lost_voters != plan.lost_voters {
        let text = "nothing was changed: other voters respond by now, so run the command again";
        return Err(Failure::new(ExitCode::Failure, text));
    }
    Ok(())
}

async fn request(
    survivor: &Connection,
    validate_only: bool,
) -> Result<RecoverQuorumResponse, Failure> {
    let request = RecoverQuorumRequest {
        validate_only,
        timeout_ms: ELECTION_TIMEOUT_MS,
    };
    let response = survivor.ask(&request).await.map_err(explain)?;
    if response.error_code == 0 {
        return Ok(response);
    }
    let why = response.error_message.as_deref().unwrap_or("refused");
    let text = format!("node {}: {why}", response.node_id);
    Err(Failure::new(ExitCode::Failure, text))
}

fn to_text(plan: &RecoverQuorumResponse) -> String {
    let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let contact = match plan.leader_contact_ms {
        ..0 => "none since the node started".to_owned(),
        millis => format!("{} s ago", millis / 1000),
    };
    let mut lines = vec![
        format!(
            "metadata log of node {}: end offset {}, known to be committed up to {}",
            plan.node_id, plan.end_offset, plan.committed_offset
        ),
        format!("last contact with a controller: {contact}"),
        format!("new voters: {}", ids(&plan.voters)),
        format!(
            "lost voters: {} (their data directories can never be used again)",
            ids(&plan.lost_voters)
        ),
        format!(
            "partitions without a surviving in-sync replica: {}",
            plan.partitions.len()
        ),
    ];
    if !plan.partitions.is_empty() {
        let rows = plan.partitions.iter().take(LISTED_MAX).map(|p| {
            let partition = p.partition.to_string();
            vec![p.topic.to_string(), partition, p.reason.to_string()]
        });
        lines.push(table(&["TOPIC", "PARTITION", "CONSEQUENCE"], &[1], rows));
    }
    if plan.partitions.len() > LISTED_MAX {
        lines.push("--json lists all of them".to_owned());
    }
    lines.extend(plan.warnings.iter().map(|text| format!("warning: {text}")));
    lines.join("\n")
}

fn to_json(plan: &RecoverQuorumResponse, is_recovered: bool) -> Value {
    let partitions = plan.partitions.iter();
    let partitions = partitions
        .map(|p| json!({"topic": &*p.topic, "partition": p.partition, "reason": &*p.reason}));
    json!({
        "recovered": is_recovered,
        "node_id": plan.node_id,
        "end_offset": plan.end_offset,
        "committed_offset": plan.committed_offset,
        "leader_contact_ms": (plan.leader_contact_ms >= 0).then_some(plan.leader_contact_ms),
        "voters": plan.voters,
        "lost_voters": plan.lost_voters,
        "partitions": partitions.collect::<Vec<_>>(),
        "warnings": plan.warnings.iter().map(|text| &**text).collect::<Vec<&str>>(),
    })
}
