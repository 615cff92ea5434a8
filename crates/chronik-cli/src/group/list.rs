//! `chronik group list`: the groups with their state and their total lag.

use std::collections::BTreeSet;

use chronik_client::{Client, ListedGroup, lag};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::super::output::{self, Output, note, table};
use super::super::{Outcome, cluster};
use super::{RESPONSE_TIMEOUT, json_flag};

pub(super) fn command() -> Command {
    Command::new("list")
        .about("List groups with their type and lag")
        .arg(json_flag())
        .arg(cluster::bootstrap())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let client = cluster::connect(args).await?;
    let groups = client.list_groups().await.map_err(cluster::explain)?;
    let lags = lags(&client, &groups).await;
    let mut out = Output::new();
    if output::is_json(args) {
        let groups = groups.iter().zip(lags).map(|(group, lag)| {
            json!({
                "group": group.group,
                "state": group.state,
                "type": group.group_type,
                "protocol_type": group.protocol_type,
                "lag": lag,
            })
        });
        out.json(&groups.collect::<Vec<_>>())?;
    } else if groups.is_empty() {
        cluster::note_hidden(&client);
        out.line("no groups; a group is created when a consumer with a group.id connects")?;
    } else {
        if lags.contains(&None) {
            note(
                "note: a lag of - is unknown: the coordinator or a partition's leader does not respond, or this user \
                 may not describe the group",
            );
        }
        let or_dash = |text: String| {
            if text.is_empty() {
                "-".to_owned()
            } else {
                text
            }
        };
        let rows = groups.into_iter().zip(lags).map(|(group, lag)| {
            let lag = lag.map(|lag| lag.to_string()).unwrap_or_default();
            let cells = [group.group_type, group.protocol_type, lag].map(or_dash);
            [group.group, group.state]
                .into_iter()
                .chain(cells)
                .collect()
        });
        let header = ["GROUP", "STATE", "TYPE", "PROTOCOL", "LAG"];
        out.line(&table(&header, &[4], rows))?;
    }
    out.flush()
}

/// The total lag of each group.
async fn lags(client: &Client, groups: &[ListedGroup]) -> Vec<Option<i64>> {
    let states = client.group_states(groups, RESPONSE_TIMEOUT).await;
    let read: Vec<_> = groups
        .iter()
        .map(|group| states.partitions(&group.group))
        .collect();
    let mut partition_keys = BTreeSet::new();
    partition_keys.extend(
        read.iter()
            .flatten()
            .flatten()
            .map(|row| row.partition_key.clone()),
    );
    let bounds = client.log_bounds(partition_keys, RESPONSE_TIMEOUT).await;
    let totals = read.into_iter().map(|partitions| {
        let mut partitions = partitions?;
        lag::set_bounds(&mut partitions, &bounds);
        lag::total(&partitions)
    });
    totals.collect()
}
