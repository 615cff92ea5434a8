//! Copies the source's ACLs and quotas, and later also the ones that are added at the source.
//!
//! Invariant: all Deny ACLs are created before any Allow ACL. Out of scope: removing ACLs (`revocations`).

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{Client, ClientError, QuotaEntity, QuotaLimits};
use chronik_controller::acl::{Permission, is_invalid_host};
use chronik_types::words::{counted, some_of};
use chronik_types::{AclBinding, CollectBTree, ErrorCode};

use super::{ACLS_PER_REQUEST, Warnings};
use crate::error::Error;
use crate::migration::Migration;

/// The ACLs and quotas that the source had when they were last copied. A field is `None` if that kind is not copied.
pub(super) struct Security {
    acls: Option<BTreeSet<AclBinding>>,
    quotas: Option<BTreeMap<QuotaEntity, QuotaLimits>>,
}

impl Security {
    pub(super) fn new(acls: bool, quotas: bool) -> Self {
        Self {
            acls: acls.then(BTreeSet::new),
            quotas: quotas.then(BTreeMap::new),
        }
    }

    pub(super) async fn copy(
        &mut self,
        migration: &Migration<'_>,
        warnings: &mut Warnings<'_>,
    ) -> Result<(), Error> {
        if let Some(known) = &mut self.acls {
            *known = copy_acls(migration, known, warnings).await?;
        }
        if let Some(known) = &mut self.quotas {
            *known = copy_quotas(migration, known, warnings).await?;
        }
        Ok(())
    }
}

async fn acls_of(client: &Client) -> Result<Option<BTreeSet<AclBinding>>, ClientError> {
    match client.acls().await {
        Ok(acls) => Ok(Some(acls.into_iter().collect_btree())),
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        Err(error) => Err(error),
    }
}

fn describe(acl: &AclBinding) -> String {
    format!("{} on {}", acl.principal, acl.name)
}

/// Whether an ACL's host is invalid in both clusters: the target rejects it, and at the source it matches no client.
/// Returns false for networks with brackets, a zone or leading zeros, because Kafka can parse those.
fn matches_no_client(host: &str) -> bool {
    let has_leading_zero = |part: &str| part.len() > 1 && part.starts_with('0');
    is_invalid_host(host)
        && !host.contains(['[', '%', '+'])
        && !host.split(['.', '/']).any(has_leading_zero)
}

async fn copy_acls(
    migration: &Migration<'_>,
    known: &BTreeSet<AclBinding>,
    warnings: &mut Warnings<'_>,
) -> Result<BTreeSet<AclBinding>, Error> {
    let source = &migration.source.client;
    let target = &migration.target.client;
    let failed = |text: &str| Error::Failed(text.to_owned());
    let acls = acls_of(source).await.map_err(Error::Source)?;
    let acls = acls
        .ok_or_else(|| failed("the source has no authorizer, and so no ACLs: leave out --acls"))?;
    if acls == *known && !acls.is_empty() {
        return Ok(acls);
    }
    let mut existing = acls_of(target).await.map_err(Error::Target)?.ok_or_else(|| {
        failed("the target has no authorizer, so it cannot take ACLs, and every client could read the records: \
                secure it first")
    })?;
    Box::pin(super::revocations::follow(
        migration,
        (known, &acls),
        &mut existing,
        warnings,
    ))
    .await?;
    let revoked = known.difference(&acls).filter(|acl| existing.contains(acl));
    let revoked = some_of(revoked.map(describe));
    if !revoked.is_empty() {
        warnings.add(format!(
            "the source has removed ACLs that the target keeps; `chronik acl remove` removes them there: {revoked}"
        ));
    }
    let new = acls.difference(known).filter(|acl| !existing.contains(acl));
    let (unmatchable, new): (Vec<_>, Vec<_>) = new.partition(|acl| matches_no_client(&acl.host));
    if !unmatchable.is_empty() {
        warnings.add(format!(
            "not copied, because their hosts are invalid and match no client: the ACLs of {}",
            some_of(unmatchable.into_iter().map(describe))
        ));
    }
    let is_deny = |acl: &AclBinding| acl.permission == Permission::Deny.code();
    let (denies, allows): (Vec<_>, Vec<_>) = new.into_iter().cloned().partition(is_deny);
    if let Some((acl, error)) = create(target, &denies).await?.first() {
        return Err(Error::Failed(format!(
            "the target refuses the ACL that denies {acl} ({error}), so no ACL that allows something is copied"
        )));
    }
    let refused = create(target, &allows).await?;
    for (acl, error) in &refused {
        warnings.add(format!("the ACL that allows {acl} is not copied: {error}"));
    }
    let created = denies.len() + allows.len() - refused.len();
    if created > 0 {
        migration
            .observer
            .notice(&format!("copied {}", counted(created, "ACL")));
    }
    Ok(acls)
}

/// Creates the ACLs, and returns the ones that the target rejects as invalid.
async fn create(target: &Client, acls: &[AclBinding]) -> Result<Vec<(String, ClientError)>, Error> {
    let is_invalid = |error: &ClientError| error.code() == Some(ErrorCode::InvalidRequest);
    let mut refused = Vec::new();
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        match target.create_acls(acls).await {
            Err(error) if is_invalid(&error) => {}
            created => {
                created.map_err(Error::Target)?;
                continue;
            }
        }
        for acl in acls {
            match target.create_acls(std::slice::from_ref(acl)).await {
                Err(error) if is_invalid(&error) => refused.push((describe(acl), error)),
                created => created.map_err(Error::Target)?,
            }
        }
    }
    Ok(refused)
}

/// Copies the quotas that have changed since `known`. A limit that this run sees for the first time does not replace a
/// limit that the target already has.
async fn copy_quotas(
    migration: &Migration<'_>,
    known: &BTreeMap<QuotaEntity, QuotaLimits>,
    warnings: &mut Warnings<'_>,
) -> Result<BTreeMap<QuotaEntity, QuotaLimits>, Error> {
    let source = &migration.source.client;
    let target = &migration.target.client;
    let quotas = source.quotas().await.map_err(Error::Source)?;
    if quotas == *known {
        return Ok(quotas);
    }
    let existing = target.quotas().await.map_err(Error::Target)?;
    let mut copied = 0;
    for (entity, limits) in &quotas {
        for (key, limit) in limits {
            let limit_in =
                |quotas: &BTreeMap<_, QuotaLimits>| quotas.get(entity)?.get(key).copied();
            let is_new = match limit_in(known) {
                Some(before) => before.total_cmp(limit).is_ne(),
                None => limit_in(&existing).is_none(),
            };
            if !is_new {
                continue;
            }
            match target
                .alter_quota(entity, &[(key.clone(), Some(*limit))])
                .await
            {
                Ok(()) => copied += 1,
                Err(error) if error.code() != Some(ErrorCode::InvalidRequest) => {
                    return Err(Error::Target(error));
                }
                Err(error) => warnings.add(format!("the quota {key} is not copied: {error}")),
            }
        }
    }
    if copied > 0 {
        migration
            .observer
            .notice(&format!("copied {}", counted(copied, "quota")));
    }
    Ok(quotas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_kafka_cannot_read_either_is_left_out() {
        for host in ["", "127.0.0/8", "127.0.0.0/33", "::1/129"] {
            assert!(matches_no_client(host), "{host}");
        }
        for host in ["*", "10.0.0.0/8", "010.0.0.0/8", "[::1]/64", "fe80::1%1/64"] {
            assert!(!matches_no_client(host), "{host}");
        }
    }
}
