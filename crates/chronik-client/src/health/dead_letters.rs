//! Reports the share groups that cannot write to their dead-letter topic. The finding starts as a warning, and becomes
//! a problem once that topic has refused a letter.

use std::collections::BTreeMap;

use chronik_findings::Finding;

use super::Overview;
use crate::ShareDelivery;

pub(super) fn findings(overview: &Overview) -> Vec<Finding> {
    let mut groups = BTreeMap::<&str, ShareDelivery>::new();
    for report in overview
        .nodes
        .values()
        .flat_map(|node| &node.dead_letter_faults)
    {
        let sum = groups
            .entry(&report.group)
            .and_modify(|sum| sum.add(report));
        sum.or_insert_with(|| report.clone());
    }
    groups.values().filter_map(ShareDelivery::finding).collect()
}
