//! Alerts for Alertmanager's API v2. Alertmanager groups and routes them by their labels.
//!
//! Alertmanager forgets its alerts when it restarts, so every round sends all open alerts again.

use chrono::DateTime;
use serde_json::{Value, json};

use super::{Message, Request, Sender, paging_severity};
use crate::ledger::Entry;
use crate::{Finding, Severity};

pub(super) const PATH: &str = "/api/v2/alerts";
/// An alert ends by itself if it is not sent again for this long. The time is long, so that the alerts of a cluster
/// that goes down completely do not seem resolved.
const VALID_MS: i64 = 6 * 3_600_000;
/// How long a test alert lasts. It must outlast the route's `group_wait`, which is 30 s by default.
const TEST_MS: i64 = 120_000;

pub(super) fn request(
    sender: &Sender<'_>,
    unsent: Vec<Entry>,
    announced: &[Entry],
) -> Option<Request> {
    let now_ms = sender.now.ms;
    let mut alerts = Vec::new();
    for entry in &unsent {
        // The severity is a label, so a finding that has become worse ends one alert and starts another.
        alerts.extend(
            entry
                .state
                .announced()
                .map(|severity| alert(sender, &entry.finding, severity, now_ms)),
        );
        if let Some(severity) = entry.state.confirmed().filter(|_| entry.state.is_open()) {
            alerts.push(alert(sender, &entry.finding, severity, now_ms + VALID_MS));
        }
    }
    for entry in announced {
        let is_unchanged = unsent
            .iter()
            .all(|changed| changed.finding.key() != entry.finding.key());
        if let Some(severity) = entry.state.announced().filter(|_| is_unchanged) {
            alerts.push(alert(sender, &entry.finding, severity, now_ms + VALID_MS));
        }
    }
    let message = (!alerts.is_empty()).then(|| Message::json(&alerts.into()));
    (message.is_some() || !unsent.is_empty()).then_some(Request {
        message,
        entries: unsent,
    })
}

pub(super) fn test(sender: &Sender<'_>, text: &str) -> Message {
    Message::json(&json!([{
        "labels": {
            "alertname": "test",
            "service": "chronik",
            "cluster": sender.cluster,
            "subject": format!("node {}", sender.node),
            "severity": paging_severity(Severity::Warning)
        },
        "annotations": { "summary": text },
        "startsAt": rfc3339(sender.now.ms),
        "endsAt": rfc3339(sender.now.ms + TEST_MS)
    }]))
}

fn alert(sender: &Sender<'_>, finding: &Finding, severity: Severity, ends_ms: i64) -> Value {
    // Alertmanager refuses an alert that ends before it starts, which the clock of another node could cause.
    let starts_ms = finding.since_ms.unwrap_or(i64::MAX).min(sender.now.ms);
    json!({
        "labels": {
            "alertname": finding.code,
            "service": "chronik",
            "cluster": sender.cluster,
            "subject": finding.subject.to_string(),
            "severity": paging_severity(severity)
        },
        "annotations": { "summary": finding.summary(), "description": finding.remedy },
        "startsAt": rfc3339(starts_ms),
        "endsAt": rfc3339(ends_ms)
    })
}

fn rfc3339(ms: i64) -> String {
    DateTime::from_timestamp_millis(ms)
        .unwrap_or_default()
        .format("%Y-%m-%dT%H:%M:%S%.3fZ")
        .to_string()
}
