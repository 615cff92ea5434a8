//! Renders the status's findings as lines of text.

use chronik_findings::{Finding, Severity};

use super::Health;

/// The maximum number of lines for the findings of one code that the nodes report.
const LINES_MAX: usize = 5;

impl Health {
    /// The lines for the findings of one severity. A finding of the status's own rules is printed as its cause. One
    /// that a node has reported also gets its remedy and its code.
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
