//! The producers and consumers of topics that are about to be deleted.

use std::collections::BTreeSet;

use chronik_client::Client;
use chronik_client::diagnostics::ClientList;
use chronik_client::each_node::{NODE_TIMEOUT, Position, Topics, Unavailable};
use chronik_findings::clients::ClientUse;
use chronik_findings::text::span;
use chronik_types::words::{counted, some_of};

const LINES_MAX: usize = 10;

pub(crate) fn describe(topics: &[String], clients: &ClientList) -> Vec<String> {
    // An earlier `chronik` command that has already exited does not count as a user of the topic.
    let users = clients
        .items
        .iter()
        .filter(|client| client.connections > 0 || client.identity.client_id != "chronik");
    let mut lines = topics.iter().filter_map(|topic| {
        let writers = some_of(
            users
                .clone()
                .filter(|client| client.writes.contains_key(topic))
                .map(name),
        );
        let readers = some_of(
            users
                .clone()
                .filter(|client| client.reads.contains_key(topic))
                .map(name),
        );
        let parts = [("written", writers), ("read", readers)]
            .into_iter()
            .filter(|(_, names)| !names.is_empty());
        let parts: Vec<_> = parts
            .map(|(verb, names)| format!("{verb} by {names}"))
            .collect();
        (!parts.is_empty()).then(|| format!("topic {topic} is {}", parts.join(", and ")))
    });
    let mut shown: Vec<_> = lines.by_ref().take(LINES_MAX).collect();
    shown.extend(Some(lines.count()).filter(|more| *more > 0).map(|more| {
        format!("{more} more of these topics have clients; see `chronik client list`")
    }));
    shown
}

/// Names the groups that have not read all records of these topics. Groups that cannot be listed in time are left out.
pub(crate) async fn unread(client: &Client, topics: &Topics) -> Option<String> {
    let groups = tokio::time::timeout(NODE_TIMEOUT, client.list_groups())
        .await
        .ok()?
        .ok()?;
    let names: BTreeSet<_> = topics.keys().map(String::as_str).collect();
    let commits = client.commits_of(&groups, &names, false).await;
    let mut unavailable = Unavailable::default();
    let ends = client
        .offsets_of_all(topics, Position::End, &mut unavailable)
        .await;
    let lagging = commits.iter().filter_map(|(group, commits)| {
        let lags = commits
            .as_ref()
            .ok()?
            .iter()
            .filter_map(|(partition, commit)| {
                usize::try_from(ends.get(partition)? - commit.offset.get()).ok()
            });
        let lag = Some(lags.sum()).filter(|lag| *lag > 0)?;
        Some(format!("{group} (up to {})", counted(lag, "record")))
    });
    let lagging = some_of(lagging);
    (!lagging.is_empty()).then(|| format!("these groups have not read everything: {lagging}"))
}

fn name(client: &ClientUse) -> String {
    match client.connections {
        0 => format!(
            "{} until {} ago",
            client.identity,
            span(client.last_request_ms_ago.try_into().unwrap_or(i64::MAX))
        ),
        _ => client.identity.to_string(),
    }
}
