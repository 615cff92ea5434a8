//! The body of a request to `chronik.alerts.url`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;

use crate::ledger::Entry;
use crate::text::span;
use crate::{Finding, Severity};

/// The body format that the receiver expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// The text for chat services, and each finding as a JSON object.
    Json,
    /// Only the text, because some chat services reject other JSON keys.
    Slack,
    /// Plain text.
    Ntfy,
}

impl Format {
    /// Chooses the format from `chronik.alerts.format`, or else from the URL.
    pub fn of(setting: &str, host: &str, url: &str) -> Self {
        match setting {
            "json" => Self::Json,
            "slack" => Self::Slack,
            "ntfy" => Self::Ntfy,
            _ if host.contains("ntfy") => Self::Ntfy,
            _ if ["hooks.slack.com", "chat.googleapis.com"].contains(&host)
                || url.ends_with("/slack") =>
            {
                Self::Slack
            }
            _ => Self::Json,
        }
    }
}

/// A POST request.
#[derive(Debug)]
pub struct Message {
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: String,
}

#[derive(Serialize)]
struct Alert<'a> {
    status: &'static str,
    ended_ms: Option<i64>,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// The parameters that all messages from one node share.
pub struct Sender<'a> {
    pub format: Format,
    pub cluster: &'a str,
    pub node: i32,
    /// The maximum size of a message's text.
    pub bytes_max: usize,
}

/// The longest text that a receiver shows: Discord takes 2,000 characters, and ntfy and Google Chat 4,096 bytes.
pub fn text_bytes_max(format: Format, host: &str) -> usize {
    match format {
        _ if host.contains("discord") => 1900,
        Format::Ntfy | Format::Slack => 3900,
        Format::Json => 15_000,
    }
}

impl Sender<'_> {
    pub fn test(&self) -> Message {
        self.wrap(
            &self.escape(&format!(
                "Chronik {}: this is a test of alerts from node {}",
                self.cluster, self.node
            )),
            "test",
            &[],
        )
    }

    /// Builds one alert message from `entries`. The first finding of each code is written in full. Further findings are
    /// written if they fit, and are otherwise only counted. If even the first finding of a code does not fit, that
    /// code's entries are removed from `entries`, to be sent in the next message.
    pub fn message(&self, entries: &mut Vec<Entry>) -> Message {
        const FRAME_BYTES: usize = 250;
        entries.sort_by_key(|entry| (entry.ended_ms.is_some(), entry.finding.severity));
        let mut bytes_left = self.bytes_max - FRAME_BYTES;
        let mut lines = BTreeMap::new();
        let mut shown = BTreeMap::new();
        let kind = |entry: &Entry| (entry.finding.code.clone(), entry.ended_ms.is_some());
        for is_first_pass in [true, false] {
            for (index, entry) in entries.iter().enumerate() {
                if shown.get(&kind(entry)) == (!is_first_pass).then_some(&true)
                    && !lines.contains_key(&index)
                {
                    let mut line = self.escape(&line(entry));
                    while lines.is_empty() && line.len() >= bytes_left {
                        line.pop();
                    }
                    shown.entry(kind(entry)).or_insert(line.len() < bytes_left);
                    if line.len() < bytes_left {
                        bytes_left -= line.len() + 1;
                        lines.insert(index, line);
                    }
                }
            }
        }
        entries.retain(|entry| shown[&kind(entry)]);
        let mut text = self.escape(&format!("Chronik {}", self.cluster));
        text.extend(lines.values().map(|line| format!("\n{line}")));
        if entries.len() > lines.len() {
            text += &format!(
                "\nand {} more of these kinds: see `chronik alerts list`",
                entries.len() - lines.len()
            );
        }
        let is_firing = entries.iter().any(|entry| entry.ended_ms.is_none());
        self.wrap(&text, status(is_firing), entries)
    }

    /// Escapes mentions and links. Slack interprets `<…>` as a mention or a link. Mattermost and Discord interpret
    /// `@name` and `[…](…)`, which an inserted zero-width space prevents.
    fn escape(&self, text: &str) -> String {
        if self.format == Format::Ntfy {
            return text.to_owned();
        }
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('@', "@\u{200b}")
            .replace("](", "]\u{200b}(")
    }

    fn wrap(&self, text: &str, overall: &str, entries: &[Entry]) -> Message {
        let body = match self.format {
            Format::Ntfy => {
                let is_urgent = entries.iter().any(|entry| {
                    entry.ended_ms.is_none() && entry.finding.severity == Severity::Problem
                });
                let headers = vec![
                    ("Content-Type", "text/plain; charset=utf-8"),
                    ("Title", "Chronik"),
                    ("Priority", if is_urgent { "4" } else { "3" }),
                ];
                return Message {
                    headers,
                    body: text.to_owned(),
                };
            }
            Format::Slack => json!({ "text": text }),
            Format::Json => {
                let alerts = entries.iter().map(|entry| Alert {
                    status: status(entry.ended_ms.is_none()),
                    ended_ms: entry.ended_ms,
                    finding: &entry.finding,
                });
                json!({
                    "version": 1,
                    "text": text,
                    "status": overall,
                    "cluster": self.cluster,
                    "node": self.node,
                    "alerts": alerts.collect::<Vec<_>>()
                })
            }
        };
        // Escape `<` and `@`, so that they trigger no mentions if the receiver posts the raw body to a chat. The
        // decoded JSON value is unchanged.
        let body = body
            .to_string()
            .replace('<', "\\u003c")
            .replace('@', "\\u0040");
        Message {
            headers: vec![("Content-Type", "application/json")],
            body,
        }
    }
}

const fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

fn line(
    Entry {
        finding,
        ended_ms,
        announced,
        still_open,
        ..
    }: &Entry,
) -> String {
    let Some(ended_ms) = ended_ms else {
        return format!(
            "{}: {}",
            finding.severity.name().to_uppercase(),
            finding.line()
        );
    };
    let lasted = span(ended_ms.saturating_sub(finding.since_ms.unwrap_or(*ended_ms)));
    match (announced, still_open) {
        (Some(_), Some(other)) => format!(
            "ENDED after {lasted}: {} [{}], but it still has [{other}]",
            finding.subject, finding.code
        ),
        (Some(_), None) => format!(
            "RESOLVED after {lasted}: {} [{}]",
            finding.subject, finding.code
        ),
        (None, _) => format!(
            "RESOLVED after {lasted}, before it could be sent: {}",
            finding.line()
        ),
    }
}
