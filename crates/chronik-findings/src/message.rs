//! The requests to `chronik.alerts.url`. This file has the formats that carry a text for people, and its modules have
//! those of receivers that keep track of alerts.

mod alertmanager;
mod pagerduty;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use crate::ledger::Entry;
use crate::text::span;
use crate::{Finding, Now, Severity};

/// The body format that the receiver expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// The text for chat services, and each finding as a JSON object.
    Json,
    /// Only the text, because some chat services reject other JSON keys.
    Slack,
    /// Plain text.
    Ntfy,
    /// An Adaptive Card for a workflow of Microsoft Teams.
    Teams,
    Discord,
    /// PagerDuty's Events API v2.
    PagerDuty,
    /// Alertmanager's API v2.
    Alertmanager,
}

impl Format {
    /// Chooses the format from `chronik.alerts.format`, or else from the URL.
    pub fn of(setting: &str, host: &str, url: &str) -> Self {
        let host = host.to_ascii_lowercase();
        let is_in = |domains: &[&str]| {
            domains.iter().any(|domain| {
                host.strip_suffix(domain)
                    .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            })
        };
        let path = url.split('?').next().unwrap_or(url).trim_end_matches('/');
        match setting {
            "json" => Self::Json,
            "slack" => Self::Slack,
            "ntfy" => Self::Ntfy,
            "teams" => Self::Teams,
            "discord" => Self::Discord,
            "pagerduty" => Self::PagerDuty,
            "alertmanager" => Self::Alertmanager,
            _ if path.ends_with(alertmanager::PATH) => Self::Alertmanager,
            _ if host.contains("ntfy") => Self::Ntfy,
            _ if is_in(&["hooks.slack.com", "chat.googleapis.com"]) || path.ends_with("/slack") => {
                Self::Slack
            }
            _ if is_in(&["discord.com", "discordapp.com"]) => Self::Discord,
            _ if is_in(&["pagerduty.com"]) => Self::PagerDuty,
            _ if is_in(&[
                "logic.azure.com",
                "api.powerplatform.com",
                "webhook.office.com",
            ]) =>
            {
                Self::Teams
            }
            _ => Self::Json,
        }
    }

    /// Returns the URL to post to, and PagerDuty's integration key, given the configured URL.
    pub fn destination(self, url: &str) -> (String, Option<String>) {
        match self {
            Self::PagerDuty => pagerduty::destination(url),
            Self::Alertmanager if !url.contains(alertmanager::PATH) => (
                format!("{}{}", url.trim_end_matches('/'), alertmanager::PATH),
                None,
            ),
            _ => (url.to_owned(), None),
        }
    }
}

/// Entries of the ledger, and the message that reports them. They count as sent once the receiver has accepted it.
#[derive(Debug)]
pub struct Request {
    /// `None` if the receiver needs no message for these entries.
    pub message: Option<Message>,
    pub entries: Vec<Entry>,
}

/// A POST request.
#[derive(Debug)]
pub struct Message {
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: String,
}

impl Message {
    fn json(body: &Value) -> Self {
        // Escape `<` and `@`, so that they trigger no mentions if the receiver posts the raw body to a chat. The
        // decoded JSON value is unchanged.
        Self {
            headers: vec![("Content-Type", "application/json")],
            body: body
                .to_string()
                .replace('<', "\\u003c")
                .replace('@', "\\u0040"),
        }
    }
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
    /// PagerDuty's integration key.
    pub routing_key: &'a str,
    pub now: Now,
}

/// The longest text that a receiver shows: Discord takes 2,000 characters, and ntfy and Google Chat 4,096 bytes.
/// Teams takes 28 KB, including the JSON around each line.
pub fn text_bytes_max(format: Format, host: &str) -> usize {
    match format {
        _ if host.contains("discord") => 1900,
        Format::Discord => 1900,
        Format::Ntfy | Format::Slack => 3900,
        Format::Teams => 6000,
        Format::Json | Format::PagerDuty | Format::Alertmanager => 15_000,
    }
}

impl Sender<'_> {
    /// The messages of a test. A receiver that keeps track of alerts gets one that ends by itself or at once.
    pub fn test(&self) -> Vec<Message> {
        let text = format!(
            "Chronik {}: this is a test of alerts from node {}",
            self.cluster, self.node
        );
        match self.format {
            Format::PagerDuty => pagerduty::test(self, &text),
            Format::Alertmanager => vec![alertmanager::test(self, &text)],
            _ => vec![self.wrap(&self.escape(&text), "test", &[])],
        }
    }

    /// Builds the requests of one round. `announced` has the entries that the receiver regards as open. Entries of
    /// `unsent` that are in no request are left for the next round.
    pub fn requests(&self, unsent: Vec<Entry>, announced: &[Entry]) -> Vec<Request> {
        match self.format {
            Format::PagerDuty => pagerduty::requests(self, unsent, announced),
            Format::Alertmanager => Vec::from_iter(alertmanager::request(self, unsent, announced)),
            _ => {
                let (displaced, mut entries): (Vec<_>, Vec<_>) = unsent
                    .into_iter()
                    .partition(|entry| entry.state.is_displaced());
                let message = (!entries.is_empty()).then(|| self.message(&mut entries));
                entries.extend(displaced);
                Vec::from_iter((!entries.is_empty()).then_some(Request { message, entries }))
            }
        }
    }

    /// Builds one alert message from `entries`. The first finding of each code is written in full. Further findings are
    /// written if they fit, and are otherwise only counted. If even the first finding of a code does not fit, that
    /// code's entries are removed from `entries`, to be sent in the next message.
    fn message(&self, entries: &mut Vec<Entry>) -> Message {
        const FRAME_BYTES: usize = 250;
        entries.sort_by_key(|entry| (!entry.state.is_open(), entry.finding.severity));
        let mut bytes_left = self.bytes_max - FRAME_BYTES;
        let mut lines = BTreeMap::new();
        let mut shown = BTreeMap::new();
        let kind = |entry: &Entry| (entry.finding.code.clone(), !entry.state.is_open());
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
        let is_firing = entries.iter().any(|entry| entry.state.is_open());
        self.wrap(&text, status(is_firing), entries)
    }

    /// Escapes mentions and links. Slack interprets `<…>` as a mention or a link. Mattermost and Discord interpret
    /// `@name` and `[…](…)`, which an inserted zero-width space prevents.
    fn escape(&self, text: &str) -> String {
        let text = match self.format {
            Format::Ntfy | Format::Teams | Format::PagerDuty | Format::Alertmanager => {
                return text.to_owned();
            }
            Format::Discord => text.to_owned(),
            Format::Json | Format::Slack => text
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;"),
        };
        text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
    }

    fn wrap(&self, text: &str, overall: &str, entries: &[Entry]) -> Message {
        let body = match self.format {
            Format::Ntfy => {
                let is_urgent = entries.iter().any(|entry| {
                    entry.state.is_open() && entry.finding.severity == Severity::Problem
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
            Format::Discord => json!({ "content": text, "allowed_mentions": { "parse": [] } }),
            Format::Teams => adaptive_card(text),
            Format::Json | Format::PagerDuty | Format::Alertmanager => {
                let alerts = entries.iter().map(|entry| Alert {
                    status: status(entry.state.is_open()),
                    ended_ms: entry.state.ended_ms(),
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
        Message::json(&body)
    }
}

/// A message with one card, which has a paragraph for each line. Teams does not interpret Markdown in a `TextRun`.
fn adaptive_card(text: &str) -> Value {
    let paragraphs = text.lines().enumerate().map(|(index, line)| {
        let weight = if index == 0 { "Bolder" } else { "Default" };
        json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line, "weight": weight }] })
    });
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": paragraphs.collect::<Vec<_>>(),
                "msteams": { "width": "Full" }
            }
        }]
    })
}

/// The name of a severity in PagerDuty, and by convention in Alertmanager.
const fn paging_severity(severity: Severity) -> &'static str {
    match severity {
        Severity::Problem => "critical",
        Severity::Warning => "warning",
        Severity::Note => "info",
    }
}

const fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

fn line(
    Entry {
        finding,
        state,
        still_open,
        quiet_ms,
        ..
    }: &Entry,
) -> String {
    let Some(ended_ms) = state.ended_ms() else {
        return format!(
            "{}: {}",
            finding.severity.name().to_uppercase(),
            finding.line()
        );
    };
    let lasted = span(ended_ms.saturating_sub(finding.since_ms.unwrap_or(ended_ms)));
    let mut line = match (state.announced(), still_open) {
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
    };
    if let Some(quiet_ms) = quiet_ms {
        line += &format!(
            "; it keeps returning, so for {} it is only sent again if it lasts longer or is worse",
            span(*quiet_ms)
        );
    }
    line
}

#[cfg(test)]
mod tests;
