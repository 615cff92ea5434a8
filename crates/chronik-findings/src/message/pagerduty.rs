//! Events for PagerDuty's Events API v2.
//!
//! Findings with the same code that start together share one incident, which is resolved when the last of them ends. A
//! finding that starts later or gets worse has a new incident, because an event for an open one sends no page.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Message, Request, Sender, paging_severity};
use crate::Severity;
use crate::ledger::Entry;

const SUMMARY_BYTES_MAX: usize = 1024;
/// PagerDuty allows 255 bytes. The rest is left for a number that makes the key unique.
const KEY_BYTES_MAX: usize = 240;
/// PagerDuty accepts about 120 events a minute for each integration.
const EVENTS_PER_ROUND: usize = 20;
const DETAILS_MAX: usize = 50;

/// Splits the configured URL into that of the API and the integration key. The key is either the query parameter
/// `routing_key`, or part of the path, as in PagerDuty's integration URLs: `/integration/KEY/enqueue`.
pub(super) fn destination(url: &str) -> (String, Option<String>) {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    if let Some((origin, rest)) = address.split_once("/integration/") {
        return (
            format!("{origin}/v2/enqueue"),
            rest.split('/').next().map(str::to_owned),
        );
    }
    let key = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "routing_key");
    (address.to_owned(), key.map(|(_, key)| key.into_owned()))
}

pub(super) fn requests(
    sender: &Sender<'_>,
    unsent: Vec<Entry>,
    announced: &[Entry],
) -> Vec<Request> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    let mut left = BTreeMap::<String, usize>::new();
    for mut entry in unsent {
        let is_worse = entry.state.is_open() && entry.state.confirmed() < entry.state.announced();
        if let Some(key) = entry.incident.take_if(|_| is_worse) {
            *left.entry(key).or_default() += 1;
        }
        let batch = (
            !entry.state.is_open(),
            entry.finding.code.clone(),
            entry.incident.clone(),
        );
        batches.entry(batch).or_default().push(entry);
    }
    let in_use: BTreeSet<_> = announced
        .iter()
        .filter_map(|entry| entry.incident.as_ref())
        .collect();
    let members = |key: &String| {
        announced
            .iter()
            .filter(|entry| entry.incident.as_ref() == Some(key))
            .count()
    };
    let emptied = left.iter().filter(|(key, count)| members(key) <= **count);
    let emptied = emptied.map(|(key, _)| Request {
        message: Some(resolve(sender, key)),
        entries: Vec::new(),
    });
    let requests = batches
        .into_iter()
        .map(|((has_ended, _, incident), mut entries)| {
            if has_ended {
                let finished = incident.filter(|key| members(key) <= entries.len());
                return Request {
                    message: finished.map(|key| resolve(sender, &key)),
                    entries,
                };
            }
            entries.sort_by_key(|entry| (entry.finding.severity, entry.finding.subject.clone()));
            let key = incident.unwrap_or_else(|| new_key(sender, &entries[0], &in_use));
            for entry in &mut entries {
                entry.incident = Some(key.clone());
            }
            Request {
                message: Some(trigger_for(sender, &key, &entries)),
                entries,
            }
        });
    let emptied = emptied.take(EVENTS_PER_ROUND / 2);
    emptied.chain(requests).take(EVENTS_PER_ROUND).collect()
}

pub(super) fn test(sender: &Sender<'_>, text: &str) -> Vec<Message> {
    let key = format!("chronik/{}/test/{}", sender.cluster, sender.node);
    vec![
        trigger(sender, &key, text, Severity::Note, &json!({})),
        resolve(sender, &key),
    ]
}

/// The key has no time or random part, so that a repeated request, or one from another node, finds the same incident.
fn new_key(sender: &Sender<'_>, first: &Entry, in_use: &BTreeSet<&String>) -> String {
    let name = format!(
        "chronik/{}/{}/{}",
        sender.cluster, first.finding.code, first.finding.subject
    );
    let name = truncated(&name, KEY_BYTES_MAX);
    let mut key = name.to_owned();
    let mut number = 1;
    while in_use.contains(&key) {
        number += 1;
        key = format!("{name}/{number}");
    }
    key
}

fn trigger_for(sender: &Sender<'_>, key: &str, entries: &[Entry]) -> Message {
    let first = &entries[0].finding;
    let count = if entries.len() > 1 {
        format!("{} findings, the first: ", entries.len())
    } else {
        String::new()
    };
    let summary = format!(
        "Chronik {}: {count}{} [{}]",
        sender.cluster,
        first.summary(),
        first.code
    );
    let lines: Vec<_> = entries
        .iter()
        .take(DETAILS_MAX)
        .map(|entry| entry.finding.line())
        .collect();
    trigger(
        sender,
        key,
        &summary,
        first.severity,
        &json!({ "code": first.code, "findings": lines }),
    )
}

fn trigger(
    sender: &Sender<'_>,
    key: &str,
    summary: &str,
    severity: Severity,
    details: &Value,
) -> Message {
    Message::json(&json!({
        "routing_key": sender.routing_key,
        "event_action": "trigger",
        "dedup_key": key,
        "client": "Chronik",
        "payload": {
            "summary": truncated(summary, SUMMARY_BYTES_MAX),
            "source": format!("Chronik {}", sender.cluster),
            "severity": paging_severity(severity),
            "custom_details": details
        }
    }))
}

fn resolve(sender: &Sender<'_>, key: &str) -> Message {
    Message::json(
        &json!({ "routing_key": sender.routing_key, "event_action": "resolve", "dedup_key": key }),
    )
}

fn truncated(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max)
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}
