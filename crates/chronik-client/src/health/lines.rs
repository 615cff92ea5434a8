//! Renders the findings of the cluster status as lines of text.

use std::collections::BTreeSet;

use chronik_findings::{Finding, Severity, code};

use super::Health;

/// The maximum number of node-reported findings that are printed for one finding code. The rest are only counted.
const LINES_MAX: usize = 5;

impl Health {
    /// Returns the lines of text for the findings of one severity. For a finding from this crate's health rules, only
    /// the cause is printed. For a finding that a node reported, the remedy and the finding code are printed too.
    pub fn lines(&self, severity: Severity) -> Vec<String> {
        let (weak_settings, findings): (Vec<_>, Vec<_>) = self
            .findings
            .iter()
            .filter(|finding| finding.severity == severity)
            .partition(|finding| is_weak_setting(finding));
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
        if !weak_settings.is_empty() {
            let codes: BTreeSet<_> = weak_settings
                .iter()
                .map(|finding| finding.code.as_str())
                .collect();
            lines.push(format!(
                "`chronik security check` reports {}",
                Vec::from_iter(codes).join(", ")
            ));
        }
        lines
    }
}

/// Whether the finding is a note about a security setting that may be intended. All such notes share one line.
fn is_weak_setting(finding: &Finding) -> bool {
    finding.severity == Severity::Note
        && finding.is_about_security()
        && !finding.is(code::SECURITY_SETTINGS_DIFFER)
}
