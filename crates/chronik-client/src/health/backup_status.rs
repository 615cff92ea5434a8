//! How complete the backup currently is, for `chronik backup status` and the console.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_config::name;
use chronik_types::words::{counted, some_of, span};
use chronik_types::{CollectBTree, NodeId, TopicName};
use serde::Serialize;

use super::backup::{backup_problems, backup_warnings};
use crate::{NodeBackup, NodeState, Operations, Topic};

/// The backup of a cluster at one moment.
pub struct BackupStatus<'a> {
    /// The nodes' reports.
    pub operations: &'a Operations,
    /// The backup state of each node that responds and has a store.
    pub backups: Vec<&'a NodeBackup>,
    /// The problems, each as a sentence.
    pub problems: Vec<String>,
    /// The topics whose first backup is not finished.
    pub incomplete: BTreeSet<&'a String>,
    /// The partitions that have lost records which the backup still has.
    pub shortened: BTreeSet<&'a String>,
    /// The number of partitions whose backup state is unknown. The state is unknown if the partition has no leader, if
    /// the leader has no store, or if the leader does not respond.
    unknown: usize,
}

/// A [`BackupStatus`] as JSON.
#[derive(Serialize)]
pub struct BackupReport<'a> {
    enabled: bool,
    healthy: bool,
    would_be_lost: Option<String>,
    restore_window_ms: Option<u128>,
    same_store: bool,
    lag_offsets: Option<u64>,
    lag_ms: Option<u128>,
    unknown_partitions: usize,
    opted_out_topics: &'a [String],
    incomplete_topics: &'a BTreeSet<&'a String>,
    shortened_partitions: &'a BTreeSet<&'a String>,
    nodes: Vec<NodeReport<'a>>,
    problems: &'a [String],
}

#[derive(Serialize)]
struct NodeReport<'a> {
    id: i32,
    responds: bool,
    url: Option<&'a str>,
    store_id: Option<String>,
    interval_ms: Option<u128>,
    partitions: Option<u64>,
    lag_offsets: Option<u64>,
    lag_ms: Option<u128>,
    lagging_partition: Option<&'a str>,
    last_round_ms: Option<u128>,
    behind: Option<bool>,
    error: Option<&'a str>,
}

impl<'a> BackupStatus<'a> {
    /// Combines the nodes' reports with the leaders of all `topics`.
    pub fn of(operations: &'a Operations, topics: &BTreeMap<String, Topic>) -> Self {
        let nodes = &operations.nodes;
        let backups: Vec<_> = nodes.values().flat_map(|node| &node.backup).collect();
        let mut problems = backup_problems(operations);
        problems.extend(backup_warnings(operations));
        let silent = nodes
            .iter()
            .filter(|(_, node)| node.version.is_none() && node.leaders > 0);
        problems.extend(
            silent.map(|(id, _)| format!("node {id} does not respond, so its backup is unknown")),
        );
        let has_backup = |id: NodeId| nodes.get(&id).is_some_and(|node| node.backup.is_some());
        let mut offline = Vec::new();
        let mut without_backup = 0;
        for (name, topic) in topics {
            if operations.opted_out_topics.contains(name) {
                continue;
            }
            let is_internal = name.parse().is_ok_and(|name: TopicName| name.is_internal());
            for (id, partition) in &topic.partitions {
                match partition.leader {
                    Some(leader) => {
                        without_backup += usize::from(!is_internal && !has_backup(leader));
                    }
                    None => offline.push(format!("{name}-{id}")),
                }
            }
        }
        if !offline.is_empty() && !backups.is_empty() {
            problems.push(format!(
                "the backup may lack the last records of these partitions, which have no leader: {}",
                some_of(&offline)
            ));
        }
        let incomplete = backups.iter().flat_map(|backup| &backup.incomplete_topics);
        let shortened = backups
            .iter()
            .flat_map(|backup| &backup.shortened_partitions);
        Self {
            incomplete: incomplete.collect_btree(),
            shortened: shortened.collect_btree(),
            operations,
            backups,
            problems,
            unknown: offline.len() + without_backup,
        }
    }

    fn lag_offsets(&self) -> u64 {
        self.backups.iter().map(|backup| backup.lag_offsets).sum()
    }

    fn lag(&self) -> Duration {
        let lags = self.backups.iter().map(|backup| backup.lag);
        lags.max().unwrap_or_default()
    }

    /// The shortest restore window of the nodes, or `None` if no node deletes from the backup.
    pub fn window(&self) -> Option<Duration> {
        self.backups.iter().filter_map(|backup| backup.window).min()
    }

    /// Whether all responding nodes have connected to the same store.
    pub fn is_shared(&self) -> bool {
        let responding = self
            .operations
            .nodes
            .values()
            .filter(|node| node.version.is_some());
        let ids = responding.map(|node| node.backup.as_ref()?.store_id);
        let ids: BTreeSet<_> = ids.collect_btree();
        ids.len() == 1 && !ids.contains(&None)
    }

    /// Describes the records and consumer group commits that would be lost if the cluster were lost now.
    pub fn loss(&self) -> String {
        let mut parts = Vec::new();
        if self.unknown > 0 {
            let partitions = counted(self.unknown, "partition");
            parts.push(format!(
                "up to all records of {partitions} that no node backs up now"
            ));
        }
        if self.lag_offsets() > 0 {
            let lag = span(self.lag());
            parts.push(format!("{} offsets of the last {lag}", self.lag_offsets()));
        }
        if parts.is_empty() {
            parts.push("no records".to_owned());
        }
        let mut nodes = self.operations.nodes.values();
        let has_all_nodes = nodes.all(|node| node.backup.is_some() || node.leaders == 0);
        let ages: Option<Vec<_>> = self.backups.iter().map(|backup| backup.round_age).collect();
        parts.push(match ages.and_then(|ages| ages.into_iter().max()) {
            _ if !has_all_nodes => {
                "the commits of the groups on nodes that back nothing up".to_owned()
            }
            Some(age) => format!("group commits of the last {}", span(age)),
            None => "group commits since the nodes' start".to_owned(),
        });
        parts.join("; ")
    }

    /// The status in machine-readable form.
    pub fn report(&self) -> BackupReport<'_> {
        let enabled = !self.backups.is_empty();
        let is_known = enabled && self.unknown == 0;
        BackupReport {
            enabled,
            healthy: enabled && self.problems.is_empty(),
            would_be_lost: enabled.then(|| self.loss()),
            restore_window_ms: self.window().map(|window| window.as_millis()),
            same_store: self.is_shared(),
            lag_offsets: is_known.then(|| self.lag_offsets()),
            lag_ms: is_known.then(|| self.lag().as_millis()),
            unknown_partitions: self.unknown,
            opted_out_topics: &self.operations.opted_out_topics,
            incomplete_topics: &self.incomplete,
            shortened_partitions: &self.shortened,
            nodes: self.operations.nodes.iter().map(NodeReport::of).collect(),
            problems: &self.problems,
        }
    }
}

impl<'a> NodeReport<'a> {
    fn of((id, node): (&NodeId, &'a NodeState)) -> Self {
        let backup = node.backup.as_ref();
        Self {
            id: id.get(),
            responds: node.version.is_some(),
            url: backup.map(|backup| backup.url.as_str()),
            store_id: backup.and_then(|backup| Some(backup.store_id?.to_string())),
            interval_ms: backup.map(|backup| backup.interval.as_millis()),
            partitions: backup.map(|backup| backup.partitions),
            lag_offsets: backup.map(|backup| backup.lag_offsets),
            lag_ms: backup.map(|backup| backup.lag.as_millis()),
            lagging_partition: backup.and_then(|backup| backup.lagging_partition.as_deref()),
            last_round_ms: backup.and_then(|backup| Some(backup.round_age?.as_millis())),
            behind: backup.map(|backup| backup.is_behind),
            error: backup.and_then(|backup| backup.error.as_deref()),
        }
    }
}

/// A requested restore window that is shorter than the current one, so that more data would be deleted from the backup.
pub struct ShorterWindow<'a> {
    /// The backup state of the node that currently has the shortest window.
    pub backup: &'a NodeBackup,
    requested: Duration,
    effective: Duration,
}

impl<'a> ShorterWindow<'a> {
    /// The name of the setting that configures the restore window.
    pub const SETTING: &'static str = name::REMOTE_RESTORE_WINDOW_MS;

    /// Returns `None` if there is no backup, or if the window does not become shorter.
    pub fn of(operations: &'a Operations, requested: Duration) -> Option<Self> {
        let window = |backup: &NodeBackup| backup.window.unwrap_or(Duration::MAX);
        let backups = operations.nodes.values().flat_map(|node| &node.backup);
        let backup = backups.min_by_key(|backup| window(backup))?;
        let effective = requested.max(2 * backup.interval);
        (effective < window(backup)).then_some(Self {
            backup,
            requested,
            effective,
        })
    }

    /// Where the window would begin, in milliseconds since 1970.
    pub fn start_ms(&self, now_ms: i64) -> i64 {
        let window = i64::try_from(self.effective.as_millis()).unwrap_or(i64::MAX);
        now_ms.saturating_sub(window).max(0)
    }

    /// Returns the text of the warning. `start` is [`Self::start_ms`] as text. `lost` lists the topics that were
    /// deleted before `start`, and is `None` if those topics are unknown.
    pub fn warning(&self, start: &str, lost: Option<Vec<String>>) -> String {
        let before = self
            .backup
            .window
            .map_or_else(|| "unlimited".to_owned(), span);
        let after = span(self.effective);
        let mut text = format!("the restore window shrinks from {before} to {after}");
        if self.requested < self.effective {
            text += &format!(
                " (the value is in milliseconds, and {} is less than two upload intervals)",
                span(self.requested)
            );
        }
        text += &format!(
            ". The backup deletes for good the topics and records that were deleted before {start}, and no earlier \
             time can be restored"
        );
        match lost {
            None => text + ". `chronik backup list` shows the deleted topics",
            Some(names) if names.is_empty() => text,
            Some(names) => format!("{text}. These deleted topics are lost: {}", some_of(names)),
        }
    }
}
