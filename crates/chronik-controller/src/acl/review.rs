//! Finds stored ACLs that do not do what their author is likely to expect, for `chronik security check` and the status.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::words::shell_word;

use super::{Acl, AclOperation, CLUSTER_NAME, PatternType, ResourceType, Role, WILDCARD};

/// Returns a message for each ACL that can match no request, whatever the nodes' settings are.
pub fn unmatchable(acls: &[Acl]) -> Vec<String> {
    let message = |acl: &Acl| {
        Some(format!(
            "{acl} matches no request: {}",
            acl.why_unmatchable()?
        ))
    };
    acls.iter().filter_map(message).collect()
}

/// Returns a message for each ACL that matches no request on a node without groups. `requirement` says how to turn
/// groups on.
pub fn needing_groups(acls: &[Acl], requirement: &str) -> Vec<String> {
    let of_groups = acls
        .iter()
        .filter(|acl| acl.is_of_group() && acl.why_unmatchable().is_none());
    of_groups
        .map(|acl| format!("{acl} matches no request: {requirement}"))
        .collect()
}

/// Returns a message, with a remedy, for each ACL that grants all rights on internal topics to a principal that does
/// not manage the cluster.
pub fn editors_of_internal_topics(acls: &[Acl]) -> Vec<String> {
    let mut by_principal = BTreeMap::<_, Vec<_>>::new();
    for acl in acls {
        by_principal.entry(&acl.principal).or_default().push(acl);
    }
    let has = |wanted: &Acl| {
        by_principal[&wanted.principal].iter().any(|acl| {
            let covers = match acl.pattern_type {
                PatternType::Literal => [&wanted.name, WILDCARD].contains(&acl.name.as_str()),
                PatternType::Prefixed => wanted.name.starts_with(&acl.name),
            };
            covers
                && (acl.resource_type, acl.permission) == (wanted.resource_type, wanted.permission)
                && [wanted.operation, AclOperation::All].contains(&acl.operation)
                && [&wanted.host, WILDCARD].contains(&acl.host.as_str())
        })
    };
    let unprotected = acls.iter().filter_map(|acl| {
        let denials = Role::Editor.exceptions(acl).into_iter();
        let lacking = denials.filter(|denial| !has(denial));
        let lacking: BTreeSet<_> = lacking.map(|denial| denial.name).collect();
        let admin = Acl {
            resource_type: ResourceType::Cluster,
            name: CLUSTER_NAME.to_owned(),
            operation: AclOperation::Alter,
            ..acl.clone()
        };
        if lacking.is_empty() || has(&admin) {
            return None;
        }
        Some(format!(
            "{acl} also allows changing and deleting internal topics; \
             run `chronik acl add --deny --principal {} \
             --topic {} --operation write,create,delete,alter-configs`",
            shell_word(&acl.principal),
            Vec::from_iter(lacking).join(" --topic ")
        ))
    });
    unprotected.collect()
}
