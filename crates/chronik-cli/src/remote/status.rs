//! `chronik remote status`: what would be lost now, and what is not backed up.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::health::{backup_problems, backup_warnings, counted, some_of, span};
use chronik_client::{Client, ClientError, ClientOptions, NodeBackup, Operations};
use chronik_types::{CollectBTree, NodeId, TopicName};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use crate::load_test::{duration, failure, option};
use crate::output::{self, printable, table};
use crate::{Outcome, cluster};

const POLL: Duration = Duration::from_millis(200);

pub(super) fn command() -> Command {
    let command = Command::new("status")
        .about("Show what the backup lacks, and whether all nodes write to one store")
        .after_help("Exit codes: 0 the backup works; 1 it is not set up, has a problem, or --wait has run out.")
        .arg(
            option("wait", "DURATION", "Start an upload at once, and wait this long until the backup has all that was committed before the command")
                .value_parser(duration),
        );
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let (target, wait) = (
        cluster::target(args)?,
        args.get_one::<Duration>("wait").copied(),
    );
    cluster::run(async {
        let client = cluster::connect_to(&target, ClientOptions::default()).await?;
        let (operations, has_all) = observe(&client, wait).await.map_err(cluster::explain)?;
        let mut status = Status::of(&operations);
        let topics = client.all_topics().await.map_err(cluster::explain)?;
        let topics = topics
            .iter()
            .filter(|(name, _)| !operations.opted_out_topics.contains(name));
        let backed_up = topics.clone().filter(|(name, _)| !is_internal(name));
        let leaders =
            backed_up.flat_map(|(_, topic)| topic.partitions.values().filter_map(|it| it.leader));
        let has_backup = |id: &NodeId| {
            operations
                .nodes
                .get(id)
                .is_some_and(|node| node.backup.is_some())
        };
        status.unknown = leaders.filter(|id| !has_backup(id)).count();
        let offline = topics.flat_map(|(name, topic)| {
            let offline = topic
                .partitions
                .iter()
                .filter(|(_, it)| it.leader.is_none());
            offline.map(move |(id, _)| format!("{name}-{id}"))
        });
        let offline: Vec<_> = offline.collect();
        status.unknown += offline.len();
        if !offline.is_empty() && !status.backups.is_empty() {
            let names = some_of(offline);
            (status.problems).push(format!("the backup may lack the last records of these partitions, which have no leader: {names}"));
        }
        output::result(args, &status.json(), &status.text())?;
        match (status.problems.first(), wait) {
            (None, _) if status.backups.is_empty() => Err(failure(
                "nothing is backed up: set chronik.remote.url on every node, such as s3://backups/chronik or file:///mnt/backup",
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

fn is_internal(name: &str) -> bool {
    name.parse().is_ok_and(|name: TopicName| name.is_internal())
}

/// With `wait`, begins a round and polls until every node has stored a round that began after the first poll.
async fn observe(
    client: &Client,
    wait: Option<Duration>,
) -> Result<(Operations, bool), ClientError> {
    let began = client.clock().now();
    let mut is_requested = false;
    loop {
        let waited = client.clock().now().since(began);
        let operations = client.describe_operations(false).await?;
        let status = Status::of(&operations);
        let is_current =
            |it: &&NodeBackup| it.round_age.is_some_and(|age| age.max(it.lag) < waited);
        let is_settled = operations
            .nodes
            .values()
            .all(|it| it.fenced || it.backup.is_some());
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

struct Status<'a> {
    operations: &'a Operations,
    backups: Vec<&'a NodeBackup>,
    problems: Vec<String>,
    incomplete: BTreeSet<&'a String>,
    shortened: BTreeSet<&'a String>,
    /// The partitions of which no node says what the backup has: their leader has no store, or is silent or absent.
    unknown: usize,
}

impl<'a> Status<'a> {
    fn of(operations: &'a Operations) -> Self {
        let nodes = operations.nodes.values();
        let backups: Vec<_> = nodes.filter_map(|node| node.backup.as_ref()).collect();
        let mut problems = backup_problems(operations);
        problems.extend(backup_warnings(operations));
        let silent = operations
            .nodes
            .iter()
            .filter(|(_, it)| it.version.is_none() && it.leaders > 0);
        problems.extend(
            silent.map(|(id, _)| format!("node {id} does not respond, so its backup is unknown")),
        );
        Self {
            incomplete: backups
                .iter()
                .flat_map(|it| &it.incomplete_topics)
                .collect_btree(),
            shortened: backups
                .iter()
                .flat_map(|it| &it.shortened_partitions)
                .collect_btree(),
            operations,
            backups,
            problems,
            unknown: 0,
        }
    }

    fn lag(&self) -> (u64, Duration) {
        let longest = self.backups.iter().map(|it| it.lag).max();
        (
            self.backups.iter().map(|it| it.lag_offsets).sum(),
            longest.unwrap_or_default(),
        )
    }

    /// The shortest of the nodes; `None` if none deletes.
    fn window(&self) -> Option<Duration> {
        self.backups.iter().filter_map(|it| it.window).min()
    }

    /// Whether all nodes that respond have reached a store, and the same one.
    fn is_shared(&self) -> bool {
        let responding = self
            .operations
            .nodes
            .values()
            .filter(|it| it.version.is_some());
        let ids: BTreeSet<_> = responding
            .map(|it| it.backup.as_ref()?.store_id)
            .collect_btree();
        ids.len() == 1 && !ids.contains(&None)
    }

    fn json(&self) -> Value {
        let nodes = self.operations.nodes.iter().map(|(id, node)| {
            let backup = node.backup.as_ref();
            json!({
                "id": id.get(),
                "responds": node.version.is_some(),
                "url": backup.map(|it| &it.url),
                "store_id": backup.and_then(|it| it.store_id).map(|id| id.to_string()),
                "interval_ms": backup.map(|it| it.interval.as_millis()),
                "partitions": backup.map(|it| it.partitions),
                "lag_offsets": backup.map(|it| it.lag_offsets),
                "lag_ms": backup.map(|it| it.lag.as_millis()),
                "lagging_partition": backup.and_then(|it| it.lagging_partition.as_ref()),
                "last_round_ms": backup.and_then(|it| it.round_age).map(|age| age.as_millis()),
                "behind": backup.map(|it| it.is_behind),
                "error": backup.and_then(|it| it.error.as_ref()),
            })
        });
        let (enabled, (offsets, lag)) = (!self.backups.is_empty(), self.lag());
        let is_known = enabled && self.unknown == 0;
        json!({
            "enabled": enabled,
            "healthy": enabled && self.problems.is_empty(),
            "restore_window_ms": self.window().map(|it| it.as_millis()),
            "same_store": self.is_shared(),
            "lag_offsets": is_known.then_some(offsets),
            "lag_ms": is_known.then_some(lag.as_millis()),
            "unknown_partitions": self.unknown,
            "opted_out_topics": self.operations.opted_out_topics,
            "incomplete_topics": self.incomplete,
            "shortened_partitions": self.shortened,
            "nodes": nodes.collect::<Vec<_>>(),
            "problems": self.problems,
        })
    }

    fn text(&self) -> String {
        let Some(first) = self.backups.first() else {
            let problems = self
                .problems
                .iter()
                .map(|problem| format!("\nproblem: {}", printable(problem)));
            return problems.fold("backup: off".to_owned(), |text, problem| text + &problem);
        };
        let shared = if self.is_shared() {
            ", the same store on all nodes"
        } else {
            ""
        };
        let mut lines = vec![format!(
            "backup: {} every {}{shared}",
            first.url,
            span(first.interval)
        )];
        let ages: Option<Vec<_>> = self.backups.iter().map(|it| it.round_age).collect();
        let has_all_nodes = self
            .operations
            .nodes
            .values()
            .all(|node| node.backup.is_some() || node.leaders == 0);
        let groups = match ages.and_then(|ages| ages.into_iter().max()) {
            _ if !has_all_nodes => {
                "the commits of the groups on nodes that back nothing up".to_owned()
            }
            Some(age) => format!("group commits of the last {}", span(age)),
            None => "group commits since the nodes' start".to_owned(),
        };
        let (offsets, lag) = self.lag();
        let unknown = (self.unknown > 0).then(|| {
            let partitions = counted(self.unknown, "partition");
            format!("up to all records of {partitions} that no node backs up now")
        });
        let lacking = (offsets > 0).then(|| format!("{offsets} offsets of the last {}", span(lag)));
        let records = match (unknown, lacking) {
            (None, None) => "no records".to_owned(),
            (Some(unknown), Some(lacking)) => format!("{unknown}; {lacking}"),
            (Some(one), None) | (None, Some(one)) => one,
        };
        lines.push(format!("would be lost now: {records}; {groups}"));
        lines.push(match self.window() {
            Some(window) => format!("restore window: {}", span(window)),
            None => "restore window: unlimited; nothing is deleted".to_owned(),
        });
        let opted_out = self.operations.opted_out_topics.iter().collect_btree();
        for (names, text) in [
            (
                &opted_out,
                "not backed up, because of chronik.remote.backup=false",
            ),
            (&self.incomplete, "first backup not finished"),
            (
                &self.shortened,
                "lost records that the backup still has, which `chronik remote restore --as` returns",
            ),
        ] {
            lines.extend((!names.is_empty()).then(|| format!("{text}: {}", some_of(names))));
        }
        lines.extend(
            self.problems
                .iter()
                .map(|problem| format!("problem: {problem}")),
        );
        let rows = self.operations.nodes.iter().map(|(id, node)| {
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
}
