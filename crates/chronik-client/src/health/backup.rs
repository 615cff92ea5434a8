//! Finds the problems of a cluster's backup. Having no backup is a problem only if topics are tiered.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_findings::{Finding, Severity, code};
use chronik_types::Uuid;
use chronik_types::words::{some_of, span};

use super::cluster_finding;
use crate::{NodeBackup, Operations};

pub(super) fn findings(operations: &Operations) -> impl Iterator<Item = Finding> {
    let finding = |cause| cluster_finding(code::BACKUP_FAILING, cause);
    let problems = backup_problems(operations).into_iter().map(finding);
    let warnings = backup_warnings(operations).into_iter().map(finding);
    problems.chain(warnings.map(|finding| finding.with_severity(Severity::Warning)))
}

/// Reports each responding node that has no backup store. Nothing is reported unless another node has a store or the
/// cluster has tiered topics.
fn nodes_without_store(operations: &Operations) -> impl Iterator<Item = String> {
    let nodes = operations.nodes.iter();
    let is_used = !operations.tiered_topics.is_empty()
        || nodes.clone().any(|(_, node)| node.backup.is_some());
    nodes
        .filter(move |(_, node)| is_used && node.backup.is_none() && node.version.is_some())
        .map(|(id, _)| format!("node {id} backs nothing up: it has no chronik.remote.url"))
}

/// Warns of nodes that have no store yet, for example while the backup is being enabled node by node.
pub(super) fn backup_warnings(operations: &Operations) -> Vec<String> {
    let warnings = nodes_without_store(operations).filter(|_| operations.tiered_topics.is_empty());
    warnings.collect()
}

/// Describes the problems of the backup, which can be:
/// - A node's backup lags or fails.
/// - The nodes write to different stores.
/// - A node has a shorter restore window than the other nodes.
/// - A node has no store, although the cluster has tiered topics.
pub(super) fn backup_problems(operations: &Operations) -> Vec<String> {
    let tiered = &operations.tiered_topics;
    let without = nodes_without_store(operations).filter(|_| !tiered.is_empty());
    let without = without.map(|text| {
        format!(
            "{text}, and so serves no evicted records of the tiered topics: {}",
            some_of(tiered)
        )
    });
    let mut problems = without.collect::<Vec<_>>();
    let mut stores = BTreeMap::<Uuid, Vec<String>>::new();
    for (id, node) in &operations.nodes {
        let Some(backup) = &node.backup else {
            continue;
        };
        if let Some(store) = backup.store_id {
            stores.entry(store).or_default().push(id.to_string());
        }
        let behind = backup.is_behind.then(|| delay(backup));
        problems.extend(match (behind, &backup.error) {
            (Some(behind), Some(error)) => {
                Some(format!("the backup of node {id} {behind}: {error}"))
            }
            (Some(behind), None) => Some(format!("the backup of node {id} {behind}")),
            (None, Some(error)) => Some(format!("the backup of node {id} fails: {error}")),
            (None, None) => None,
        });
    }
    if stores.len() > 1 {
        let mut groups: Vec<_> = stores
            .values()
            .map(|ids| format!("node {}", ids.join(", ")))
            .collect();
        groups.sort();
        problems.push(format!(
            "the nodes back up to different stores ({}): chronik.remote.url must name one bucket, or a directory \
             that all share",
            groups.join("; ")
        ));
    }
    let windows = operations
        .nodes
        .iter()
        .filter_map(|(id, node)| Some((node.backup.as_ref()?.window, id)));
    let length = |(window, _): &(Option<Duration>, _)| window.unwrap_or(Duration::MAX);
    let longest = windows.clone().map(|entry| length(&entry)).max();
    if let Some((Some(window), id)) = windows
        .min_by_key(length)
        .filter(|shortest| shortest.0 < longest)
    {
        problems.push(format!(
            "node {id} deletes from the backup after {}, sooner than other nodes: set \
             chronik.remote.restore.window.ms with `chronik config set --cluster`",
            span(window)
        ));
    }
    problems
}

fn delay(backup: &NodeBackup) -> String {
    match (&backup.lagging_partition, backup.round_age) {
        (_, None) => "is behind: it has stored nothing since its start".to_owned(),
        (Some(partition), Some(age)) if backup.lag > age + backup.interval => {
            format!("is {} behind in {partition}", span(backup.lag))
        }
        (_, Some(age)) => format!("is {} behind", span(age.max(backup.lag))),
    }
}
