//! Removes a right to read at the target once the source has revoked it, also if no copy was running then.
//!
//! An ACL that the source never had stays, and so do the rights of producers: an operator may fence the source by
//! removing those there. The right to a promoted topic stays too, because its clients have moved to the target.

use std::collections::BTreeSet;

use chronik_access::{authorizer_config, opening_risk};
use chronik_controller::acl::{Acl, AclOperation, PatternType, Permission, ResourceType, WILDCARD};
use chronik_types::words::some_of;
use chronik_types::{AclBinding, CollectBTree, ErrorCode};

use super::{ACLS_PER_REQUEST, Warnings};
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
    warnings: &mut Warnings<'_>,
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
    let revoked: Vec<_> = readers(existing)
        .filter(|(binding, _)| was_copied(binding) && !current.contains(binding))
        .map(|(_, acl)| acl)
        .collect();
    let mut checksums: BTreeSet<_> = readers(current)
        .map(|(acl, _)| checksum(acl))
        .collect_btree();
    if !revoked.is_empty() {
        let kept = remove(migration, &source, &revoked, existing).await?;
        checksums.extend(kept.iter().map(|acl| checksum(&acl.binding())));
        if !kept.is_empty() {
            warnings.add(format!(
                "the target keeps rights that the source has revoked, because this command needs them or their \
                 removal would open a topic to every client: {}",
                describe(&kept)
            ));
        }
    }
    if checksums != stored {
        let recorded = target.record_copied_acls(&source, Some(Vec::from_iter(checksums)));
        recorded.await.map_err(Error::Target)?;
    }
    Ok(())
}

/// Deletes ACLs from the target and from `existing`. Returns those that should go but cannot.
async fn remove<'a>(
    migration: &Migration<'_>,
    source: &str,
    revoked: &'a [Acl],
    existing: &mut BTreeSet<AclBinding>,
) -> Result<Vec<&'a Acl>, Error> {
    let target = &migration.target.client;
    let names = Vec::from_iter(
        target
            .all_topics()
            .await
            .map_err(Error::Target)?
            .into_keys(),
    );
    let copies = migration.target.existing(&names).await?;
    let copies = copies
        .values()
        .flatten()
        .filter(|copy| copy.source_cluster() == Some(source));
    let (promoted, following): (Vec<_>, Vec<_>) = copies.partition(|copy| copy.is_promoted());
    let allows_everyone = authorizer_config(target)
        .await
        .0
        .allow_everyone_if_no_acl_found;
    let mut removed = Vec::new();
    let mut kept = Vec::new();
    for acl in revoked {
        let moved = Vec::from_iter(promoted.iter().filter(|copy| covers(acl, &copy.name)));
        if !moved.is_empty() && !following.iter().any(|copy| covers(acl, &copy.name)) {
            continue;
        }
        let binding = acl.binding();
        if allows_everyone && opens_a_resource(acl, existing) {
            kept.push(acl);
            continue;
        }
        // An ACL for several topics is replaced by one for each promoted topic.
        let narrower = moved
            .iter()
            .filter(|_| acl.resource_type == ResourceType::Topic)
            .map(|copy| AclBinding {
                pattern_type: PatternType::Literal.code(),
                name: copy.name.clone(),
                ..binding.clone()
            });
        for acls in Vec::from_iter(narrower).chunks(ACLS_PER_REQUEST) {
            target.create_acls(acls).await.map_err(Error::Target)?;
        }
        match target.delete_acls(std::slice::from_ref(&binding)).await {
            // The target refuses to lock this command out.
            Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => kept.push(acl),
            deleted => {
                deleted.map_err(Error::Target)?;
                existing.remove(&binding);
                removed.push(acl);
            }
        }
    }
    if !removed.is_empty() {
        let text = format!(
            "removed the rights that the source has revoked: {}",
            describe(&removed)
        );
        migration.observer.notice(&text);
    }
    Ok(kept)
}

fn opens_a_resource(acl: &Acl, existing: &BTreeSet<AclBinding>) -> bool {
    let all = Vec::from_iter(existing.iter().cloned().filter_map(Acl::from_binding));
    let others = Vec::from_iter(all.iter().filter(|other| *other != acl));
    opening_risk(std::iter::once(acl), &others).is_some()
}

fn describe(acls: &[&Acl]) -> String {
    some_of(
        acls.iter()
            .map(|acl| format!("{} on {}", acl.principal, acl.name)),
    )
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
        assert_eq!(checksum(&acl), -1_640_058_587_485_946_938);
    }
}
