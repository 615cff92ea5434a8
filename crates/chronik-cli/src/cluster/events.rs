//! `chronik cluster events`: fetches the notable log events that each node has kept, and merges them into one list.

use std::collections::BTreeSet;

use chronik_client::ClientOptions;
use chronik_client::diagnostics::{EventList, NodeEvent};
use chronik_records::time::{parse_duration, parse_time, rfc3339};
use clap::{ArgAction, ArgMatches, Command};

use super::{Target, address, connect_to, note_unavailable};
use crate::args::{option, value};
use crate::output::{self, json_flag, note, table};
use crate::{Outcome, usage};

pub(super) fn command() -> Command {
    Command::new("events")
        .about(
            "Show starts, crashes, elections, rebalances, changed settings, findings and warnings",
        )
        .arg(
            option(
                "since",
                "TIME",
                "Show events from this long ago, such as 12h, or from this time, such as \
                              2026-11-21T03:00:00Z",
            )
            .default_value("12h")
            .allow_hyphen_values(true),
        )
        .arg(
            option(
                "kind",
                "KIND",
                "Show only this kind of event, such as group_rebalance; \
                             repeatable",
            )
            .action(ArgAction::Append),
        )
        .arg(json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let since: String = value(args, "since");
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
    if let Some(kinds) = args.get_many::<String>("kind") {
        keep_kinds(&mut list, &kinds.cloned().collect());
    }
    let text = if list.items.is_empty() {
        format!("no events since {}", rfc3339(since_ms))
    } else {
        table(
            &["TIME", "NODE", "LEVEL", "KIND", "EVENT"],
            &[1],
            list.items.iter().map(row),
        )
    };
    output::result(args, &list, &text)?;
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
