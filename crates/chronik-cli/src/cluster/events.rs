//! `chronik cluster events`: fetches the notable log events that each node has kept, and merges them into one list.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, stdout};

use chronik_client::ClientOptions;
use chronik_client::diagnostics::{EventList, NodeEvent};
use chronik_records::time::{parse_duration, parse_time, rfc3339};
use clap::{ArgMatches, Command};

use super::{Target, address, connect_to, note_unavailable};
use crate::args::{args_of, given, parsed};
use crate::output::{self, json_flag, note, table};
use crate::{Outcome, usage};

/// Similar events are folded into one row if there are more than this many.
const REPEATS_SHOWN_MAX: usize = 5;

#[derive(clap::Args)]
struct Options {
    /// Show events from this long ago, such as 12h, or from this time, such as 2026-11-21T03:00:00Z
    #[arg(
        long,
        value_name = "TIME",
        default_value = "12h",
        allow_hyphen_values = true
    )]
    since: String,
    /// Show only this kind of event, such as group_rebalance; repeatable
    #[arg(long, value_name = "KIND")]
    kind: Vec<String>,
}

pub(super) fn command() -> Command {
    Command::new("events")
        .about(
            "Show starts, crashes, elections, rebalances, changed settings, findings and warnings",
        )
        .args(args_of::<Options>())
        .arg(json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let options: Options = parsed(args);
    let since = options.since.clone();
    let now = chronik_io::Clock::real().wall().as_millis();
    let since_ms = match parse_duration(&since) {
        Ok(ago) => now
            .saturating_sub(ago.as_millis().try_into().unwrap_or(i64::MAX))
            .max(0),
        Err(_) => parse_time(&since, now).map_err(|error| {
            usage(format!(
                "--since takes a duration such as 12h, or a time: {error}"
            ))
        })?,
    };
    let client = connect_to(target, ClientOptions::default()).await?;
    let mut list = client.event_list(since_ms).await;
    note_unavailable(&list.unavailable, !list.nodes.is_empty())?;
    if let Some(kinds) = given(&options.kind) {
        keep_kinds(&mut list, &kinds.cloned().collect());
    }
    let folds = stdout().is_terminal() && options.kind.is_empty();
    let rows = if folds {
        folded_rows(&list.items)
    } else {
        list.items.iter().map(row).collect()
    };
    let is_folded = rows.len() < list.items.len() && !output::is_json(args);
    let text = if list.items.is_empty() {
        format!("no events since {}", rfc3339(since_ms))
    } else {
        table(&["TIME", "NODE", "LEVEL", "KIND", "EVENT"], &[1], rows)
    };
    output::result(args, &list, &text)?;
    if is_folded {
        note(
            "note: repeated events are counted at their last occurrence; --kind KIND lists each one",
        );
    }
    if !list.incomplete.is_empty() {
        note(&format!(
            "note: only the nodes' logs have the older events of {}",
            Vec::from_iter(list.incomplete).join(", ")
        ));
    }
    if list.hidden > 0 {
        note(&format!(
            "note: {} events need Alter on the cluster, or Describe on their topic or group",
            list.hidden
        ));
    }
    Ok(())
}

fn keep_kinds(list: &mut EventList, kinds: &BTreeSet<String>) {
    let present: BTreeSet<_> = list
        .items
        .iter()
        .map(|item| item.event.kind.as_str())
        .collect();
    for kind in kinds
        .iter()
        .filter(|kind| !present.is_empty() && !present.contains(kind.as_str()))
    {
        note(&format!(
            "note: no event in that time has the kind {kind}; there are {}",
            Vec::from_iter(present.clone()).join(", ")
        ));
    }
    list.items.retain(|item| kinds.contains(&item.event.kind));
    list.incomplete.retain(|kind| kinds.contains(kind));
}

/// Returns a row for each event, but only one for those that keep repeating on a node.
fn folded_rows(items: &[NodeEvent]) -> Vec<Vec<String>> {
    let mut similar = BTreeMap::<_, Vec<_>>::new();
    for (index, item) in items.iter().enumerate() {
        let fields: Vec<_> = item
            .event
            .fields
            .iter()
            .map(|(name, value)| (name, without_counts(value)))
            .collect();
        similar
            .entry((item.node, &item.event.kind, &item.event.message, fields))
            .or_default()
            .push(index);
    }
    let mut rows = BTreeMap::new();
    for indexes in similar.into_values() {
        match indexes[..] {
            [first, .., last] if indexes.len() > REPEATS_SHOWN_MAX => {
                let mut cells = row(&items[last]);
                let text = cells.pop().unwrap_or_default();
                cells.push(format!(
                    "{} times since {}: {text}",
                    indexes.len(),
                    rfc3339(items[first].event.at_ms)
                ));
                rows.insert(last, cells);
            }
            _ => rows.extend(indexes.into_iter().map(|index| (index, row(&items[index])))),
        }
    }
    rows.into_values().collect()
}

/// Removes what differs between repetitions of an event: a plain number, or the port of a client's address.
fn without_counts(value: &str) -> &str {
    let start = value.trim_end_matches(|c: char| c.is_ascii_digit());
    if start.is_empty() || start.ends_with(':') {
        start
    } else {
        value
    }
}

fn row(NodeEvent { node, event }: &NodeEvent) -> Vec<String> {
    let mut text = event.message.clone();
    for (name, value) in event.fields.iter().filter(|(name, _)| *name != "remedy") {
        text += &if value.contains([' ', '"']) {
            format!(" {name}={value:?}")
        } else {
            format!(" {name}={value}")
        };
    }
    vec![
        rfc3339(event.at_ms),
        node.to_string(),
        event.level.clone(),
        event.kind.clone(),
        text,
    ]
}

#[cfg(test)]
mod tests {
    use chronik_findings::events::Event;

    use super::*;

    #[test]
    fn the_repetitions_of_one_client_are_folded_and_other_events_stay() {
        let failure = |at_ms: i64, peer: String| NodeEvent {
            node: 1,
            event: Event {
                at_ms,
                fields: [("peer".to_owned(), peer)].into(),
                ..Event::default()
            },
        };
        let mut items: Vec<_> = (0..2500)
            .map(|n| failure(n, format!("10.0.0.1:{n}")))
            .collect();
        items.insert(7, failure(7, "10.0.0.2:5".to_owned()));
        let texts: Vec<_> = folded_rows(&items)
            .into_iter()
            .map(|row| row[4].clone())
            .collect();
        assert_eq!(
            texts,
            [
                " peer=10.0.0.2:5",
                "2500 times since 1970-01-01T00:00:00.000Z:  peer=10.0.0.1:2499"
            ]
        );
    }
}
