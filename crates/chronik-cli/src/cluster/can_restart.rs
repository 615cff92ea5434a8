//! `chronik cluster can-restart`: whether stopping a node now would interrupt the service.

use std::time::Duration;

use chronik_client::{Client, ClientOptions};
use chronik_io::ExitCode;
use chronik_types::NodeId;
use clap::{ArgMatches, Command};
use serde_json::json;
use tokio::time::Instant;

use super::super::connection::{Target, advice};
use super::super::output::{self, Output, node_ids};
use super::super::time::parse_duration;
use super::super::{Failure, Outcome};
use super::operate::{self, json_flag, node_arg};
use super::{address, explain_at};
use crate::args::{args_of, parsed};

const POLL: Duration = Duration::from_millis(250);

const HELP: &str = "\
The answer is no if a partition would fall below min.insync.replicas, or the
metadata quorum below a majority, or if there is no controller. It is also no if
the node has rejected a changed TLS file, or a certificate between nodes has expired.

Exit codes: 0 yes; 1 no, or the cluster is unreachable.
Example: chronik cluster can-restart 2 --wait 5m";

#[derive(clap::Args)]
struct Options {
    /// Wait up to this long, such as 5m, for the answer to become yes
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub(super) fn command() -> Command {
    Command::new("can-restart")
        .about("Check whether a node can be stopped now without interrupting the service")
        .after_help(HELP)
        .arg(node_arg())
        .args(args_of::<Options>())
        .arg(json_flag())
        .args(address::options())
}

/// The result of one check.
struct Readiness {
    blockers: Vec<String>,
    /// Whether the node has caught up, or `None` if the cluster did not respond.
    is_caught_up: Option<bool>,
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let node = operate::node(args);
    let wait_max = parsed::<Options>(args).wait;
    let wait_max = wait_max.unwrap_or_default();
    let started = Instant::now();
    let client = loop {
        // The connection is retried, because the only bootstrap server may be the node that was just restarted.
        match target.connect(ClientOptions::default()).await {
            Ok(client) => break client,
            Err(error)
                if advice::explain(&error).is_none() && started.elapsed() + POLL < wait_max =>
            {
                tokio::time::sleep(POLL).await;
            }
            Err(error) => return Err(explain_at(&target.addresses, &error)),
        }
    };
    let mut readiness = check(&client, node).await?;
    while !readiness.blockers.is_empty() {
        let left = wait_max.saturating_sub(started.elapsed());
        let again = async {
            tokio::time::sleep(POLL).await;
            check(&client, node).await
        };
        match tokio::time::timeout(left, again).await {
            Ok(checked) => readiness = checked?,
            Err(_) => break,
        }
    }
    let blockers = &readiness.blockers;
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&json!({
            "node": node.get(),
            "can_restart": blockers.is_empty(),
            "blockers": blockers,
            "caught_up": readiness.is_caught_up,
        }))?;
    } else if blockers.is_empty() {
        out.line(&format!("node {node} can be restarted"))?;
    }
    out.flush()?;
    if blockers.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(
            ExitCode::Failure,
            format!("do not stop node {node} now: {}", blockers.join("; ")),
        ))
    }
}

/// Checks once whether the node can be restarted. A retriable error counts as a blocker, so this fails only if waiting
/// cannot help.
async fn check(client: &Client, id: NodeId) -> Result<Readiness, Failure> {
    let operations = match client.poll_operations(false).await {
        Ok(operations) => operations,
        Err(error) if error.is_retriable() => {
            return Ok(Readiness {
                blockers: vec![operate::reason(&error)],
                is_caught_up: None,
            });
        }
        Err(error) => return Err(operate::explain(error)),
    };
    let node = operations.nodes.get(&id).ok_or_else(|| {
        let known = node_ids(operations.nodes.keys().copied());
        let text = format!("node {id} is not part of the cluster, whose nodes are {known}");
        Failure::new(ExitCode::Failure, text)
    })?;
    Ok(Readiness {
        blockers: node.restart_blockers.clone(),
        is_caught_up: Some(node.is_caught_up()),
    })
}
