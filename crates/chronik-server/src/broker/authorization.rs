//! Authorizes a client's operations, using this node's authorizer settings and the ACLs in its metadata image.
//!
//! Every decision reads the current metadata image, so a changed ACL applies to open connections. After a start, only
//! super users are allowed until the image contains this process's own broker registration, because an older image may
//! lack ACLs. Out of scope: the matching rules (`chronik_controller::acl`), and the permissions that each request needs
//! (`api/access.rs`).

use std::time::Duration;

use chronik_config::name::SUPER_USERS;
use chronik_controller::MetadataImage;
use chronik_controller::acl::{
    AclOperation, Action, PatternType, Permission, Resource, ResourceType, Ruling,
    allowing_wildcard, authorize, authorize_any_topic_write,
};
use chronik_security::audit::Caller;
use chronik_types::{ErrorCode, Principal};

use super::Broker;

/// How long a request waits for a starting node to load the ACLs.
const ACL_WAIT_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Whether the principal is exempt from ACLs: it is a super user, or there is no authorizer.
    pub(crate) fn is_unrestricted(&self, principal: &Principal) -> bool {
        let authorizer = self.config.authorizer.as_ref();
        authorizer.is_none_or(|config| config.super_users.contains(principal))
            || principal.is_startup_files()
    }

    /// Waits briefly until this node has the ACLs to authorize the principal's requests. Returns false if the wait
    /// times out.
    pub(crate) async fn wait_for_acls(&self, principal: &Principal) -> bool {
        if self.is_unrestricted(principal) || self.has_current_acls(&self.image()) {
            return true;
        }
        let mut images = self.image.clone();
        let loaded = images.wait_for(|image| self.has_current_acls(image));
        matches!(tokio::time::timeout(ACL_WAIT_MAX, loaded).await, Ok(Ok(_)))
    }

    /// Whether the caller may perform an operation. A denial is not logged. Use this method to filter results, or to
    /// test a permission when another permission would also be enough.
    pub(crate) fn may(
        &self,
        caller: Caller<'_>,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> bool {
        self.config.authorizer.is_none()
            || self
                .ruling(&self.image(), caller, operation, resource)
                .is_none_or(Ruling::is_allowed)
    }

    /// Checks an operation that `request` needs. A denial is counted and goes to the audit log.
    pub(crate) fn authorize(
        &self,
        caller: Caller<'_>,
        request: &'static str,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.config.authorizer.is_none() {
            return Ok(());
        }
        let image = self.image();
        match self.ruling(&image, caller, operation, resource) {
            Some(ruling) if !ruling.is_allowed() => {
                self.metrics.authorization_denied(request);
                let action = (operation, resource);
                self.security.audit.denied(caller, request, action, ruling);
                Err(resource.resource_type.denial_code())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the user group whose ALLOW ACL permits the operation, or `None` if any other rule decides it.
    pub(crate) fn allowing_group(
        &self,
        caller: Caller<'_>,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Option<String> {
        match self.ruling(&self.image(), caller, operation, resource)? {
            Ruling::Acl(acl) if acl.is_of_group() && acl.permission == Permission::Allow => {
                Some(acl.principal.clone())
            }
            _ => None,
        }
    }

    /// Whether the caller may write to at least one topic.
    pub(crate) fn may_write_any_topic(&self, caller: Caller<'_>) -> bool {
        self.config.authorizer.as_ref().is_none_or(|config| {
            let image = self.image();
            let principal = caller.principal;
            (self.is_unrestricted(principal) || self.has_current_acls(&image))
                && authorize_any_topic_write(config, image.acls(), principal, caller.peer.ip())
        })
    }

    /// Whether there is at least one topic name that the caller may create. This scans all ACLs.
    pub(crate) fn may_create_some_topic(&self, caller: Caller<'_>) -> bool {
        let may_create = |name: &str| self.may(caller, AclOperation::Create, Resource::topic(name));
        let image = self.image();
        let is_own = |principal: &String| {
            [
                caller.principal.as_str(),
                allowing_wildcard(caller.principal),
            ]
            .contains(&principal.as_str())
                || caller
                    .principal
                    .groups()
                    .principals()
                    .binary_search(principal)
                    .is_ok()
        };
        let mut grants = image.acls().iter().filter(|acl| {
            acl.resource_type == ResourceType::Topic
                && is_own(&acl.principal)
                && acl.permission == Permission::Allow
                && matches!(acl.operation, AclOperation::Create | AclOperation::All)
        });
        // Test wildcard and prefix ACLs with a made-up topic name that ends in a space. No real topic name contains a
        // space, so no narrower ACL covers the made-up name. It therefore stands for all names without a narrower ACL.
        may_create(" ")
            || grants.any(|acl| match acl.pattern_type {
                PatternType::Literal => may_create(&acl.name),
                PatternType::Prefixed => may_create(&format!("{} ", acl.name)),
            })
    }

    /// Warns if ACLs or super users exist but this node has no authorizer to apply them.
    pub(crate) fn warn_of_unenforced_acls(&self) {
        let acls = self.image().acls().len();
        let has_super_users = !self.config.text(SUPER_USERS).is_empty();
        if self.config.authorizer.is_none() && (acls > 0 || has_super_users) {
            tracing::warn!(
                event = "acls_not_enforced",
                acls,
                "ACLs and super.users have no effect on this node, so every client has full access; set \
                 authorizer.class.name"
            );
        }
    }

    /// Decides whether the caller may perform an operation. Returns `None` if there is no authorizer.
    fn ruling<'a>(
        &self,
        image: &'a MetadataImage,
        caller: Caller<'_>,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Option<Ruling<'a>> {
        let action = Action {
            principal: caller.principal,
            address: caller.peer.ip(),
            operation,
            resource,
        };
        let config = self.config.authorizer.as_ref()?;
        if caller.principal.is_startup_files() {
            return Some(Ruling::SuperUser);
        }
        if caller.principal.is_table_writer() {
            // The table writer may read and describe every topic, and nothing else; ACLs do not apply to it. This is
            // safe because the user who enables a table must have Read on its topic.
            let reads = matches!(operation, AclOperation::Read | AclOperation::Describe);
            return Some(if reads && resource.resource_type == ResourceType::Topic {
                Ruling::SuperUser
            } else {
                Ruling::NoMatchingAcl
            });
        }
        let ruling = authorize(config, image.acls(), action);
        let is_final = ruling == Ruling::SuperUser || self.has_current_acls(image);
        Some(if is_final {
            ruling
        } else {
            Ruling::NoMatchingAcl
        })
    }

    /// Whether the image has every ACL that was committed before this process started.
    fn has_current_acls(&self, image: &MetadataImage) -> bool {
        self.replicas.broker_epoch(image).is_some()
    }
}
