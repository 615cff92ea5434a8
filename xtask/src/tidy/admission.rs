//! Checks that request handlers look up topics only through `api/access.rs`, which applies the ACLs.

use super::code::product_code;
use super::{Finding, SourceFile};

const HANDLERS: &str = "crates/chronik-server/src/api/";
const RESOLVER: &str = "access.rs";
const LOOKUPS: [&str; 3] = [".topic(", ".topic_by_id(", ".topics()"];
/// Calls that match a pattern in `LOOKUPS` but do not look up a topic that a client named.
const EXEMPT: [&str; 3] = [
    ".topic(CONSUMER_OFFSETS)",
    ".topic(TRANSACTION_STATE)",
    "entries.topic(",
];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files
        .iter()
        .filter(|file| file.is_rust() && !file.is_test())
    {
        if file
            .path
            .strip_prefix(HANDLERS)
            .is_none_or(|name| name == RESOLVER)
        {
            continue;
        }
        let code = product_code(&file.text);
        // A handler that checks a permission on the whole cluster is exempt, because that permission covers all topics
        // in its response.
        if code.contains("Access::cluster(") {
            continue;
        }
        for (index, line) in code.lines().enumerate() {
            let has = |calls: &[&str]| calls.iter().any(|call| line.contains(call));
            if has(&LOOKUPS) && !has(&EXEMPT) {
                findings.push(Finding {
                    path: file.path.clone(),
                    line: index + 1,
                    what: "look up topics through api/access.rs, which checks the ACLs".to_owned(),
                });
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_outside_the_resolver_needs_a_cluster_wide_check() {
        let findings = |name: &str, text: &str| {
            let path = format!("{HANDLERS}{name}");
            let text = text.to_owned();
            check(&[SourceFile { path, text }]).len()
        };
        assert_eq!(findings("fetch/read.rs", "image.topic_by_id(id)"), 1);
        assert_eq!(findings(RESOLVER, "image.topic_by_id(id)"), 0);
        assert_eq!(findings("a.rs", "Access::cluster(x);\nimage.topics()"), 0);
    }
}
