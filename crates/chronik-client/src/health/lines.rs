//! Renders the findings of the cluster status as lines of text.

use chronik_findings::{Finding, Severity};

use super::Health;

/// The maximum number of node-reported findings that are printed for one finding code. The rest are only counted.
const LINES_MAX: usize = 5;

impl Health {
    /// Returns the lines of text for the findings of one severity. For a finding from this crate's health rules, only
    /// the cause is printed. For a finding that a node reported, the remedy and the finding code are printed too.
    pub fn lines(&self, severity: Severity) -> Vec<String> {
        let findings: Vec<_> = self
            .findings
            .iter()
            .filter(|finding| finding.severity == severity)
            .collect();
        let is_reported = |finding: &Finding| finding.node.is_some();
        let mut lines = Vec::new();
        for alike in findings.chunk_by(|first, next| {
            first.code == next.code && is_reported(first) == is_reported(next)
        }) {
            if !is_reported(alike[0]) {
                lines.extend(alike.iter().map(|finding| finding.cause.clone()));
                continue;
            }
            lines.extend(alike.iter().take(LINES_MAX).map(|finding| finding.line()));
            if alike.len() > LINES_MAX {
                let omitted = alike.len() - LINES_MAX;
                let code = &alike[0].code;
                lines.push(format!(
                    "{omitted} more of this kind; see `chronik alerts list` [{code}]"
                ));
            }
        }
        lines
    }
}
