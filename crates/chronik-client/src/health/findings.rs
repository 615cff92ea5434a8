//! Collects findings, and their lines of text.

use chronik_findings::code::{self, Code};
use chronik_findings::{Finding, Severity, Subject};

use super::Health;
use crate::diagnostics::{Reported, UNSUPPORTED};

/// The maximum number of text lines per finding code. The list of findings is not truncated.
const LINES_MAX: usize = 5;

impl Health {
    /// Adds a finding. Its cause is used as the complete line of text.
    pub(super) fn add(&mut self, finding: Finding) {
        self.lines(finding.severity).push(finding.cause.clone());
        self.findings.push(finding);
    }

    /// Adds findings about the cluster as a whole.
    pub(super) fn add_all(&mut self, code: &Code, causes: impl IntoIterator<Item = String>) {
        self.add_all_as(code.severity, code, causes);
    }

    pub(super) fn add_all_as(
        &mut self,
        severity: Severity,
        code: &Code,
        causes: impl IntoIterator<Item = String>,
    ) {
        for cause in causes {
            self.add(Finding::new(code, Subject::Cluster, cause).with_severity(severity));
        }
    }

    /// Adds the findings that the nodes reported, and gives every finding the start time that the nodes have recorded
    /// for it.
    pub(super) fn add_reported(&mut self, reported: &Reported) {
        for alike in reported.findings.chunk_by(|finding, other| {
            (&finding.code, finding.severity) == (&other.code, other.severity)
        }) {
            let lines = self.lines(alike[0].severity);
            lines.extend(alike.iter().take(LINES_MAX).map(Finding::line));
            lines.extend((alike.len() > LINES_MAX).then(|| {
                format!(
                    "{} more of this kind; see `chronik alerts list` [{}]",
                    alike.len() - LINES_MAX,
                    alike[0].code
                )
            }));
        }
        self.findings.extend_from_slice(&reported.findings);
        // Nodes that are too old for the check are left out, because the note about an unfinished upgrade already names
        // them.
        let missing = reported
            .unavailable
            .reasons()
            .filter(|(_, reason)| *reason != UNSUPPORTED);
        self.add_all(
            code::NOT_CHECKED,
            missing.map(|(node, reason)| {
                format!("the groups and clients of node {node} were not checked: {reason}")
            }),
        );
        for finding in &mut self.findings {
            finding.since_ms = reported
                .alert_of(finding)
                .and_then(|alert| alert.since_ms)
                .or(finding.since_ms);
        }
        self.findings.sort_by_key(|finding| finding.severity);
    }

    const fn lines(&mut self, severity: Severity) -> &mut Vec<String> {
        match severity {
            Severity::Problem => &mut self.problems,
            Severity::Warning => &mut self.warnings,
            Severity::Note => &mut self.remarks,
        }
    }
}
