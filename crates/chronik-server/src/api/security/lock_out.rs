//! Refuses an ACL change that would take away the caller's own permission to alter ACLs. This applies only to Chronik's
//! own clients: its commands, the console, a migration and a restore.
//!
//! The check runs on the node and not in the client, because only the node knows the caller's groups and address. Out
//! of scope: Kafka's clients, which may lock themselves out as they can in Kafka.

use chronik_controller::acl::{
    Acl, AclFilter, AclOperation, Acls, Action, LOCK_OUT_PREFIX, Resource, ResourceType,
    UNGUARDED_CLIENT_ID, authorize,
};
use chronik_controller::{ApiError, ItemResult};
use chronik_types::ErrorCode;

use crate::api::Context;

pub(super) fn check(context: &Context, added: &[Acl], removed: &[AclFilter]) -> ItemResult<()> {
    let node = &context.node;
    let connection = &context.connection;
    let principal = &context.principal;
    let is_ours = connection.activity.is_none()
        || connection
            .software
            .get()
            .is_some_and(|(name, _)| name == "chronik");
    let is_guarded = is_ours && context.client_id.as_deref() != Some(UNGUARDED_CLIENT_ID);
    let Some(config) = node
        .config
        .authorizer
        .as_ref()
        .filter(|_| is_guarded && !node.is_unrestricted(principal))
    else {
        return Ok(());
    };
    let image = node.image();
    let is_on_cluster = |acl: &&Acl| acl.resource_type == ResourceType::Cluster;
    let kept = image
        .acls()
        .iter()
        .filter(is_on_cluster)
        .filter(|acl| !removed.iter().any(|filter| filter.matches(acl)));
    let after: Acls = kept
        .chain(added.iter().filter(is_on_cluster))
        .cloned()
        .collect();
    let action = Action {
        principal,
        address: connection.peer.ip(),
        operation: AclOperation::Alter,
        resource: Resource::CLUSTER,
    };
    if authorize(config, &after, action).is_allowed() {
        return Ok(());
    }
    let text = format!(
        "{LOCK_OUT_PREFIX} {principal}: no ACL would allow it ALTER on the cluster, so it could not undo the change."
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, text))
}
