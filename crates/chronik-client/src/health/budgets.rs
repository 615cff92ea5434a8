//! Reports the nodes' budgets that are nearly or fully used up, as warnings and problems.

use chronik_findings::{Finding, Severity, Subject, code};

use super::Overview;

/// A warning is reported when a budget's usage reaches this percentage. The alert rule has the same threshold.
const WARNING_PERCENT: u64 = 90;
/// A budget counts as exhausted when its usage reaches this percentage, because the remaining capacity is too small to
/// rely on.
const EXHAUSTED_PERCENT: u64 = 99;

pub(super) fn findings(overview: &Overview) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (id, node) in &overview.nodes {
        let budgets = overview.image_of(*id).into_iter();
        for budget in budgets.flat_map(|image| &image.budgets) {
            let percent = budget.used.saturating_mul(100).checked_div(budget.limit);
            let name = &budget.name;
            let remedy = &budget.remedy;
            let mut add = |severity, cause| {
                findings.push(
                    Finding::new(code::BUDGET_USED, Subject::node(*id), cause)
                        .with_severity(severity),
                )
            };
            match percent.unwrap_or(0) {
                // A full disk is reported separately.
                _ if name == "disk_space" && node.is_full() => {}
                _ if name == "rebuild_space" => {
                    let needed = budget.used.div_ceil(1 << 20);
                    let available = budget.limit >> 20;
                    add(
                        Severity::Problem,
                        format!(
                            "node {id} cannot rebuild a replica beside its old log: it needs {needed} MiB more and \
                             can use {available} MiB; {remedy}"
                        ),
                    );
                }
                EXHAUSTED_PERCENT.. if budget.is_critical => {
                    let problem = format!("node {id} has used up its {name} budget: {remedy}");
                    add(Severity::Problem, problem);
                }
                percent @ WARNING_PERCENT.. => {
                    let warning =
                        format!("node {id} uses {percent}% of its {name} budget: {remedy}");
                    add(Severity::Warning, warning);
                }
                _ => {}
            }
        }
    }
    findings
}
