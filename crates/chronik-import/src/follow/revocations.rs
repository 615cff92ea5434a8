//! Removes a right to read at the target once the source has revoked it, also if no copy was running then.
//!
//! The target's own ACLs stay, and so do the rights of producers: an operator may fence the source by removing those
//! there. A right to a promoted topic stays too, because its clients have moved to the target.

use std::collections::BTreeSet;

use chronik_controller::acl::{Acl, AclOperation, PatternType, Permission, ResourceType, WILDCARD};
use chronik_types::words::some_of;
use chronik_types::{AclBinding, CollectBTree, ErrorCode};

use crate::error::Error;
use crate::migration::Migration;

/// Whether an ACL lets a client read records, or grant itself that right.
fn grants_reading(acl: &Acl) -> bool {
    acl.permission == Permission::Allow
        && matches!(
            (acl.resource_type, acl.operation),
            (ResourceType::Topic, AclOperation::Read | AclOperation::All)
                | (
                    ResourceType::Cluster,
                    AclOperation::Alter | AclOperation::All
                )
        )
}

/// Whether an ACL affects a topic.
fn covers(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Cluster
        || match acl.pattern_type {
            PatternType::Literal => acl.name == WILDCARD || acl.name == topic,
            PatternType::Prefixed => topic.starts_with(&acl.name),
        }
}

/// The target stores these checksums, so the text must not change.
fn checksum(acl: &AclBinding) -> i64 {
    let AclBinding {
        resource_type,
        pattern_type,
        name,
        principal,
        host,
        operation,
        permission,
    } = acl;
    let text = format!(
        "{resource_type}\0{pattern_type}\0{name}\0{principal}\0{host}\0{operation}\0{permission}"
    );
    crc_fast::crc64_nvme(text.as_bytes()).cast_signed()
}

fn readers(acls: &BTreeSet<AclBinding>) -> impl Iterator<Item = (&AclBinding, Acl)> {
    let parsed = acls
        .iter()
        .filter_map(|binding| Some((binding, Acl::from_binding(binding.clone())?)));
    parsed.filter(|(_, acl)| grants_reading(acl))
}

/// Deletes the revoked rights from the target and from `existing`, and records the source's current ones. `known` has
/// the source's ACLs of the previous round.
pub(super) async fn follow(
    migration: &Migration<'_>,
    (known, current): (&BTreeSet<AclBinding>, &BTreeSet<AclBinding>),
    existing: &mut BTreeSet<AclBinding>,
) -> Result<(), Error> {
    let target = &migration.target.client;
    let source = migration
        .source
        .client
        .cluster()
        .id
        .clone()
        .unwrap_or_default();
    let stored = target.record_copied_acls(&source, None).await;
    let stored: BTreeSet<_> = stored.map_err(Error::Target)?.into_iter().collect_btree();
    let was_copied = |acl: &AclBinding| known.contains(acl) || stored.contains(&checksum(acl));
    let mut revoked: Vec<_> = readers(existing)
        .filter(|(binding, _)| was_copied(binding) && !current.contains(binding))
        .map(|(binding, acl)| (binding.clone(), acl))
        .collect();
    if !revoked.is_empty() {
        let names = Vec::from_iter(
            target
                .all_topics()
                .await
                .map_err(Error::Target)?
                .into_keys(),
        );
        let copies = migration.target.existing(&names).await?;
        let promoted = copies.values().flatten().filter(|copy| copy.is_promoted());
        let promoted: Vec<_> = promoted
            .filter(|copy| copy.source_cluster() == Some(&source))
            .collect();
        revoked.retain(|(_, acl)| !promoted.iter().any(|copy| covers(acl, &copy.name)));
    }
    let mut removed = Vec::new();
    for (binding, acl) in revoked {
        match target.delete_acls(std::slice::from_ref(&binding)).await {
            // The target keeps the right that this command itself needs.
            Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => continue,
            deleted => deleted.map_err(Error::Target)?,
        };
        existing.remove(&binding);
        removed.push(format!("{} on {}", acl.principal, acl.name));
    }
    if !removed.is_empty() {
        let text = format!(
            "removed the rights that the source has revoked: {}",
            some_of(removed)
        );
        migration.observer.notice(&text);
    }
    let checksums: BTreeSet<_> = readers(current)
        .map(|(acl, _)| checksum(acl))
        .collect_btree();
    if checksums != stored {
        let recorded = target.record_copied_acls(&source, Some(Vec::from_iter(checksums)));
        recorded.await.map_err(Error::Target)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_of_an_acl_is_the_stored_one() {
        let acl = AclBinding {
            resource_type: 2,
            pattern_type: 3,
            name: "orders".to_owned(),
            principal: "User:ada".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission: 3,
        };
        assert_eq!(checksum(&acl), 0);
    }
}
