//! Deletes a user with its rights, so that the next user of that name inherits none.
//!
//! Callers remove the rights before the credentials. An interrupted deletion then leaves a user that can be deleted
//! again. DENY ACLs stay, because the name may also log in without a password.

use std::collections::BTreeSet;

use chronik_client::{Client, ClientError, ScramMechanism};
use chronik_controller::acl::{Acl, Permission};
use chronik_types::{ErrorCode, Principal};

use crate::authorizer::{ALLOW_EVERYONE, authorizer_config, resources, uncovered};

/// What was removed with a user.
#[derive(Default, Debug)]
pub struct RemovedRights {
    /// The number of ALLOW ACLs.
    pub acls: usize,
    /// The number of quota limits.
    pub quotas: usize,
    /// What stays, and why.
    pub warnings: Vec<String>,
}

/// Refuses to delete the caller's own user. That someone else has to do it proves that an admin remains.
pub fn check_deletion(name: &str, caller: Option<&str>) -> Result<(), String> {
    if caller == Some(name) {
        Err(format!(
            "user {name} cannot delete itself; log in as another admin"
        ))
    } else {
        Ok(())
    }
}

/// Removes a user's ALLOW ACLs and quotas. An ACL stays if its removal could open a resource to every client.
pub async fn remove_rights(client: &Client, name: &str) -> Result<RemovedRights, ClientError> {
    let mut removed = RemovedRights::default();
    match remove_acls(client, name, &mut removed).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {}
        result => result?,
    }
    // Quotas need other rights than users do, and their lack must not keep a password valid.
    match remove_quotas(client, name, &mut removed).await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            let text = "its quotas, if any, stay: they need DescribeConfigs and AlterConfigs on the cluster";
            removed.warnings.push(text.to_owned());
        }
        result => result?,
    }
    Ok(removed)
}

async fn remove_acls(
    client: &Client,
    name: &str,
    removed: &mut RemovedRights,
) -> Result<(), ClientError> {
    let principal = Principal::user(name);
    // The ACLs of `User:*` belong to all users, also if one of them has that name.
    if name == "*" {
        return Ok(());
    }
    let bindings = client.acls().await?;
    let stored = Vec::from_iter(bindings.into_iter().filter_map(Acl::from_binding));
    let (mut own, others): (Vec<_>, Vec<_>) = stored.iter().partition(|acl| {
        acl.principal == principal.as_str() && acl.permission == Permission::Allow
    });
    let last = uncovered(own.iter().copied(), &others);
    if !last.is_empty() {
        let (config, hidden) = authorizer_config(client).await;
        if config.allow_everyone_if_no_acl_found || hidden.contains(&ALLOW_EVERYONE) {
            removed.warnings.push(format!(
                "its ACLs on {} stay, because {ALLOW_EVERYONE} could otherwise open them to every client",
                resources(&last)
            ));
            let last = BTreeSet::from_iter(last);
            own.retain(|acl| !last.contains(acl));
        }
    }
    if !own.is_empty() {
        let bindings = Vec::from_iter(own.iter().map(|acl| acl.binding()));
        client.delete_acls(&bindings).await?;
    }
    removed.acls = own.len();
    Ok(())
}

async fn remove_quotas(
    client: &Client,
    name: &str,
    removed: &mut RemovedRights,
) -> Result<(), ClientError> {
    for (entity, limits) in client.quotas().await? {
        if entity.get("user").and_then(Option::as_deref) == Some(name) {
            let limits = Vec::from_iter(limits.into_keys().map(|key| (key, None)));
            client.alter_quota(&entity, &limits).await?;
            removed.quotas += limits.len();
        }
    }
    Ok(())
}

/// Deletes a user's credentials in this order.
pub async fn delete_credentials(
    client: &Client,
    name: &str,
    mechanisms: &[ScramMechanism],
) -> Result<(), ClientError> {
    for (index, mechanism) in mechanisms.iter().enumerate() {
        match client.delete_credential(name, *mechanism).await {
            // If this credential's mechanism is disabled, the broker has deleted it together with the previous one.
            Err(error) if index > 0 && error.code() == Some(ErrorCode::ResourceNotFound) => {}
            deleted => deleted?,
        }
    }
    Ok(())
}
