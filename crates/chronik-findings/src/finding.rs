//! A finding: one detected problem, warning or note about the cluster, a group or a client.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use chronik_types::NodeId;
use chronik_types::words::some_of;
use serde::{Deserialize, Serialize};

use crate::code::{self, Code};
use crate::text::plain;

/// The maximum number of findings per code that a node reports, and for which alerts are kept.
pub(crate) const PER_CODE_MAX: usize = 100;

/// The severity of a finding. The most severe sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The cluster is not healthy.
    Problem,
    /// An operator has to act, but exit codes are not affected.
    Warning,
    /// The finding is shown, but sends no alert.
    Note,
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// What a finding is about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "type", content = "name")]
pub enum Subject {
    Cluster,
    Node(String),
    Listener(String),
    Topic(String),
    Group(String),
    TransactionalId(String),
    /// A client, identified by its principal.
    Client(String),
}

impl Subject {
    pub fn node(id: NodeId) -> Self {
        Self::Node(id.to_string())
    }

    /// The subject's type and its unescaped name.
    pub fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Cluster => ("cluster", ""),
            Self::Node(name) => ("node", name),
            Self::Listener(name) => ("listener", name),
            Self::Topic(name) => ("topic", name),
            Self::Group(name) => ("group", name),
            Self::TransactionalId(name) => ("transactional id", name),
            Self::Client(name) => ("client", name),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (kind, "") => f.write_str(kind),
            (kind, name) => write!(f, "{kind} {}", plain(name)),
        }
    }
}

/// A finding, identified by its code and its subject. The field names are keys of the JSON output.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The name of a [`Code`]. It may come from a later release and be unknown here.
    pub code: String,
    pub subject: Subject,
    pub severity: Severity,
    /// When the finding began. `None` if no node has recorded a start time yet.
    pub since_ms: Option<i64>,
    pub cause: String,
    pub remedy: String,
    /// The clients that cause the finding.
    pub clients: BTreeSet<String>,
    /// How often the clients caused the finding, if that is counted.
    pub count: Option<u64>,
    /// The topics that the finding concerns besides its subject. The finding is shown only to users who may describe
    /// all of these topics.
    pub topics: Vec<String>,
    /// The record that the finding concerns: a partition of the first topic, and an offset.
    pub record: Option<(i32, i64)>,
    /// The node that reports the finding. `None` if the finding is derived from the responses of all nodes.
    pub node: Option<i32>,
}

impl Finding {
    /// Creates a finding with the default severity and remedy of its code.
    pub fn new(code: &Code, subject: Subject, cause: impl Into<String>) -> Self {
        Self {
            code: code.name.to_owned(),
            subject,
            severity: code.severity,
            since_ms: None,
            cause: cause.into(),
            remedy: code.remedy.to_owned(),
            clients: BTreeSet::new(),
            count: None,
            topics: Vec::new(),
            record: None,
            node: None,
        }
    }

    pub fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub fn as_note_if(self, is_note: bool) -> Self {
        if is_note {
            self.with_severity(Severity::Note)
        } else {
            self
        }
    }

    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self {
            remedy: remedy.into(),
            ..self
        }
    }

    pub fn since(self, ms: i64) -> Self {
        Self {
            since_ms: Some(ms),
            ..self
        }
    }

    pub fn in_topic(mut self, topic: &str) -> Self {
        self.topics.push(topic.to_owned());
        self
    }

    pub fn is(&self, code: &Code) -> bool {
        self.code == code.name
    }

    pub(crate) fn is_any(&self, codes: &[&Code]) -> bool {
        codes.iter().any(|code| self.is(code))
    }

    pub fn is_about_security(&self) -> bool {
        code::by_name(&self.code).is_some_and(Code::is_about_security)
    }

    pub fn key(&self) -> (String, Subject) {
        (self.code.clone(), self.subject.clone())
    }

    /// The cause, followed by the number of occurrences and the clients involved.
    pub fn summary(&self) -> String {
        let mut text = self.cause.clone();
        text.extend(
            self.count
                .filter(|count| *count > 1)
                .map(|count| format!(" ({count} times)")),
        );
        if !self.clients.is_empty() {
            text += &format!(", from {}", some_of(&self.clients));
        }
        text
    }

    /// The summary, the remedy and the code in one line.
    pub fn line(&self) -> String {
        format!("{}; {} [{}]", self.summary(), self.remedy, self.code)
    }
}

/// Merges the findings that have the same code and subject, as several nodes may report them. The most severe come
/// first.
pub fn combine(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut combined = BTreeMap::<_, Finding>::new();
    for mut finding in findings {
        if let Some(mut other) = combined.remove(&finding.key()) {
            if other.severity <= finding.severity {
                std::mem::swap(&mut finding, &mut other);
            }
            finding.clients.append(&mut other.clients);
            finding.count = finding
                .count
                .map(|count| count.saturating_add(other.count.unwrap_or(0)));
            finding.since_ms = finding.since_ms.into_iter().chain(other.since_ms).min();
        }
        combined.insert(finding.key(), finding);
    }
    let mut findings: Vec<_> = combined.into_values().collect();
    findings.sort_by_cached_key(|finding| {
        (
            finding.severity,
            code::ALL.iter().position(|code| finding.is(code)),
        )
    });
    findings
}

/// Keeps the most severe and newest findings of each code, and returns how many were dropped.
pub fn limit_per_code(findings: &mut Vec<Finding>) -> usize {
    let before = findings.len();
    let mut counts = BTreeMap::<String, usize>::new();
    findings.sort_by_key(|finding| (finding.severity, std::cmp::Reverse(finding.since_ms)));
    findings.retain(|finding| {
        let count = counts.entry(finding.code.clone()).or_default();
        *count += 1;
        *count <= PER_CODE_MAX
    });
    before - findings.len()
}
