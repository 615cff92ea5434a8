//! The producers and consumers of topics that are about to be deleted.

use chronik_client::diagnostics::ClientList;
use chronik_findings::clients::ClientUse;
use chronik_findings::text::span;
use chronik_types::words::some_of;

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
