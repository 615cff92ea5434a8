//! Decides an access as Kafka's `StandardAuthorizer` does, and names the deciding rule.
//!
//! ```text
//! super user ─► any matching DENY ─► any matching ALLOW ─► no ACL on the resource: the default ─► denied
//! ```

use core::net::IpAddr;
use std::collections::BTreeSet;
use std::fmt;

use chronik_types::Principal;

use super::{Acl, AclOperation, Acls, PatternType, Permission, Resource};

/// The node settings that take part in every decision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuthorizerConfig {
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`. It does not apply to OIDC principals.
    pub allow_everyone_if_no_acl_found: bool,
}

impl AuthorizerConfig {
    /// Parses the value of `super.users`: principals separated by semicolons. The error is the first entry that is not
    /// a principal.
    pub fn parse_super_users(text: &str) -> Result<BTreeSet<Principal>, &str> {
        let entries = text.split(';').map(str::trim).filter(|e| !e.is_empty());
        entries
            .map(|entry| Principal::parse(entry).ok_or(entry))
            .collect()
    }
}

/// What a client wants to do.
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    /// The client's identity.
    pub principal: &'a Principal,
    /// The client's address.
    pub address: IpAddr,
    /// The operation.
    pub operation: AclOperation,
    /// The resource.
    pub resource: Resource<'a>,
}

/// The outcome of [`authorize`], as the rule that decides it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ruling<'a> {
    /// Allowed: the principal is in `super.users`.
    SuperUser,
    /// Allowed or denied by this ACL.
    Acl(&'a Acl),
    /// Allowed: the resource has no ACL, and `allow.everyone.if.no.acl.found` is true.
    AllowEveryone,
    /// Denied: no ACL allows the action.
    NoMatchingAcl,
}

impl Ruling<'_> {
    /// Whether the action is allowed.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser | Self::AllowEveryone => true,
            Self::Acl(acl) => acl.permission == Permission::Allow,
            Self::NoMatchingAcl => false,
        }
    }
}

impl fmt::Display for Ruling<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the principal is in super.users"),
            Self::Acl(acl) => acl.fmt(f),
            Self::AllowEveryone => {
                f.write_str("the resource has no ACL, and allow.everyone.if.no.acl.found is true")
            }
            Self::NoMatchingAcl => f.write_str("no ACL allows it"),
        }
    }
}

/// Authorizes an action. If several ACLs have the deciding permission, the result names the one with the most specific
/// pattern.
#[must_use]
pub fn authorize<'a>(config: &AuthorizerConfig, acls: &'a Acls, action: Action<'_>) -> Ruling<'a> {
    if config.super_users.contains(action.principal) {
        return Ruling::SuperUser;
    }
    let mut has_acls = false;
    let mut allowing = None;
    for entries in acls.covering(action.resource) {
        has_acls = true;
        let own = entries.of_client(action.principal, action.address);
        for acl in own.filter(|acl| applies_to(acl, action.operation)) {
            match acl.permission {
                Permission::Deny => return Ruling::Acl(acl),
                Permission::Allow => allowing = allowing.or(Some(acl)),
            }
        }
    }
    match allowing {
        Some(acl) => Ruling::Acl(acl),
        None if !has_acls
            && config.allow_everyone_if_no_acl_found
            && !action.principal.is_oidc() =>
        {
            Ruling::AllowEveryone
        }
        None => Ruling::NoMatchingAcl,
    }
}

/// Whether a client may write to at least one topic, which entitles it to a producer id (KIP-679).
#[must_use]
pub fn authorize_any_topic_write(
    config: &AuthorizerConfig,
    acls: &Acls,
    principal: &Principal,
    address: IpAddr,
) -> bool {
    let may_write = |name: &str| {
        let action = Action {
            principal,
            address,
            operation: AclOperation::Write,
            resource: Resource::topic(name),
        };
        authorize(config, acls, action).is_allowed()
    };
    // To test a prefix, authorize a made-up topic name: the prefix followed by a space. No real topic name has a space,
    // so this name represents the topics that no narrower ACL covers.
    let mut granted = acls.topic_writes(principal, address);
    may_write(" ")
        || granted.any(|acl| match acl.pattern_type {
            PatternType::Literal => may_write(&acl.name),
            PatternType::Prefixed => may_write(&format!("{} ", acl.name)),
        })
}

/// Whether an ACL applies to an operation. An ALLOW can imply DESCRIBE or DESCRIBE_CONFIGS; a DENY implies nothing.
fn applies_to(acl: &Acl, operation: AclOperation) -> bool {
    use AclOperation as Op;
    let is_implied = matches!(
        (acl.operation, operation),
        (Op::Read | Op::Write | Op::Delete | Op::Alter, Op::Describe)
            | (Op::AlterConfigs, Op::DescribeConfigs)
    );
    acl.operation == operation
        || acl.operation == Op::All
        || (is_implied && acl.permission == Permission::Allow)
}
