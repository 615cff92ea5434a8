//! `chronik backup status`: shows which data would be lost right now, and which topics are not backed up.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::health::BackupStatus;
use chronik_client::{Client, ClientError, ClientOptions, NodeBackup, Operations};
use chronik_types::CollectBTree;
use chronik_types::words::{some_of, span};
use clap::{ArgMatches, Command};

use crate::args::{args_of, duration, parsed};
use crate::output::{self, printable, table};
use crate::{Outcome, cluster, failure};

const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
struct Options {
    /// Start an upload at once, and wait this long until the backup has all that was committed before the command
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
}

pub(super) fn command() -> Command {
    let command = Command::new("status")
        .about("Show what the backup lacks, and whether all nodes write to one store")
        .after_help("Exit codes: 0 the backup works; 1 it is not set up, has a problem, or --wait has run out.")
        .args(args_of::<Options>());
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let target = cluster::target(args)?;
    let wait = parsed::<Options>(args).wait;
    cluster::run(async {
        let client = cluster::connect_to(&target, ClientOptions::default()).await?;
        let (operations, has_all) = observe(&client, wait).await.map_err(cluster::explain)?;
        let topics = client.all_topics().await.map_err(cluster::explain)?;
        let status = BackupStatus::of(&operations, &topics);
        output::result(args, &status.report(), &text(&status))?;
        match (status.problems.first(), wait) {
            (None, _) if status.backups.is_empty() => Err(failure(
                "nothing is backed up: set chronik.remote.url on every node, such as s3://backups/chronik or \
                 file:///mnt/backup",
            )),
            (Some(problem), _) => Err(failure(problem)),
            (None, Some(wait)) if !has_all => Err(failure(format!(
                "the backup has not caught up within {}",
                span(wait)
            ))),
            (None, _) => Ok(()),
        }
    })
}

/// Reads the cluster's backup state. Also returns whether the backup has caught up. With `wait`, it triggers an upload
/// round, and polls for up to that long until each node has finished an upload round that began after the first poll.
async fn observe(
    client: &Client,
    wait: Option<Duration>,
) -> Result<(Operations, bool), ClientError> {
    let began = client.clock().now();
    let mut is_requested = false;
    loop {
        let waited = client.clock().now().since(began);
        let operations = client.describe_operations(false).await?;
        let status = BackupStatus::of(&operations, &BTreeMap::new());
        let is_current = |backup: &&NodeBackup| {
            backup
                .round_age
                .is_some_and(|age| age.max(backup.lag) < waited)
        };
        let is_settled = operations
            .nodes
            .values()
            .all(|node| node.fenced || node.backup.is_some());
        let has_all =
            is_settled && status.incomplete.is_empty() && status.backups.iter().all(is_current);
        if has_all || status.backups.is_empty() || wait.is_none_or(|wait| waited >= wait) {
            return Ok((operations, has_all));
        }
        if !std::mem::replace(&mut is_requested, true) {
            client.begin_backup_round().await;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn text(status: &BackupStatus<'_>) -> String {
    let Some(first) = status.backups.first() else {
        let problems = status
            .problems
            .iter()
            .map(|problem| format!("\nproblem: {}", printable(problem)));
        return problems.fold("backup: off".to_owned(), |text, problem| text + &problem);
    };
    let shared = if status.is_shared() {
        ", the same store on all nodes"
    } else {
        ""
    };
    let mut lines = vec![format!(
        "backup: {} every {}{shared}",
        first.url,
        span(first.interval)
    )];
    lines.push(format!("would be lost now: {}", status.loss()));
    lines.push(match status.window() {
        Some(window) => format!("restore window: {}", span(window)),
        None => "restore window: unlimited; nothing is deleted".to_owned(),
    });
    let opted_out = status.operations.opted_out_topics.iter().collect_btree();
    for (names, text) in [
        (
            &opted_out,
            "not backed up, because of chronik.remote.backup=false",
        ),
        (&status.incomplete, "first backup not finished"),
        (
            &status.shortened,
            "lost records that the backup still has, which `chronik backup restore --as` returns",
        ),
    ] {
        lines.extend((!names.is_empty()).then(|| format!("{text}: {}", some_of(names))));
    }
    lines.extend(
        status
            .problems
            .iter()
            .map(|problem| format!("problem: {problem}")),
    );
    let rows = status.operations.nodes.iter().map(|(id, node)| {
        let cells = match (&node.backup, &node.version) {
            (Some(it), _) => [
                it.partitions.to_string(),
                it.lag_offsets.to_string(),
                span(it.lag),
                it.round_age
                    .map_or_else(|| "never".to_owned(), |age| format!("{} ago", span(age))),
                it.url.clone(),
            ],
            (None, Some(_)) => ["-", "-", "-", "-", "not set"].map(str::to_owned),
            (None, None) => ["-", "-", "-", "-", "no response"].map(str::to_owned),
        };
        [vec![id.to_string()], cells.to_vec()].concat()
    });
    let header = [
        "NODE",
        "PARTITIONS",
        "OFFSETS BEHIND",
        "LAG",
        "LAST ROUND",
        "STORE",
    ];
    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    format!(
        "{}\n\n{}",
        lines.join("\n"),
        table(&header, &[1, 2, 3], rows)
    )
}
