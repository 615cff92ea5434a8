//! Access control lists: Kafka's model of resources, operations and permissions.
//!
//! [`Acls`] is the indexed set in the metadata image. [`authorize`] is the only function that allows or denies an
//! access. [`AclFilter`] selects ACLs to describe or delete. The node and the command line both use them. Out of scope:
//! which operation a request needs, because the request's handler declares that.

mod filter;
mod host;
pub mod review;
mod role;
mod ruling;
mod set;
#[cfg(test)]
pub(crate) mod tests;
mod wire;

use chronik_types::Principal;
use std::fmt;

use chronik_types::{AclBinding, ErrorCode, Groups, TopicName};

pub use self::filter::{AclFilter, PatternFilter};
use self::host::Network;
pub use self::host::is_address_range;
pub use self::role::{Role, client_operations};
pub use self::ruling::{Action, AuthorizerConfig, Ruling, authorize, authorize_any_topic_write};
pub use self::set::Acls;

/// The client id that `chronik acl` uses for a change that deliberately locks out its own user.
pub const UNGUARDED_CLIENT_ID: &str = "chronik-unguarded";
/// The start of the POLICY_VIOLATION message for a change that would lock out the user who makes it. The command line
/// tools of earlier releases match on this text, so it must not change.
pub const LOCK_OUT_PREFIX: &str = "This locks out";

/// The only name of the cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The wildcard. As a literal resource name it matches every resource of the type, and as a host it matches every
/// address.
pub const WILDCARD: &str = "*";
/// The principal of an ACL that applies to every client.
pub const WILDCARD_PRINCIPAL: &str = "User:*";

/// Returns the wildcard principal whose ALLOW ACLs apply to `principal`. OIDC accounts have their own wildcard, because
/// an identity provider may admit anyone. A DENY for [`WILDCARD_PRINCIPAL`] still applies to OIDC accounts.
#[must_use]
pub fn allowing_wildcard(principal: &Principal) -> &'static str {
    if principal.is_oidc() {
        "Oidc:*"
    } else {
        WILDCARD_PRINCIPAL
    }
}

/// Defines an enum with Kafka's wire codes and names.
macro_rules! coded {
    ($(#[$doc:meta])* $kind:ident { $($variant:ident = $code:literal, $name:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[repr(i8)]
        pub enum $kind {
            $(#[doc = concat!("`", $name, "`")] $variant = $code,)*
        }

        impl $kind {
            /// Every value, in the order of the codes.
            pub const VALUES: &[Self] = &[$(Self::$variant,)*];

            /// The code in Kafka's protocol.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// Returns `None` for UNKNOWN, for the codes that only filters have, and for unassigned codes.
            #[must_use]
            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Kafka's name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

coded! {
    /// The kinds of resources that ACLs protect.
    ResourceType {
        Topic = 2, "TOPIC";
        Group = 3, "GROUP";
        Cluster = 4, "CLUSTER";
        TransactionalId = 5, "TRANSACTIONAL_ID";
        DelegationToken = 6, "DELEGATION_TOKEN";
        User = 7, "USER";
    }
}

coded! {
    /// How an ACL's resource name is compared.
    PatternType {
        Literal = 3, "LITERAL";
        Prefixed = 4, "PREFIXED";
    }
}

coded! {
    /// What a principal does to a resource. In an ACL, `ALL` stands for every operation.
    AclOperation {
        All = 2, "ALL";
        Read = 3, "READ";
        Write = 4, "WRITE";
        Create = 5, "CREATE";
        Delete = 6, "DELETE";
        Alter = 7, "ALTER";
        Describe = 8, "DESCRIBE";
        ClusterAction = 9, "CLUSTER_ACTION";
        DescribeConfigs = 10, "DESCRIBE_CONFIGS";
        AlterConfigs = 11, "ALTER_CONFIGS";
        IdempotentWrite = 12, "IDEMPOTENT_WRITE";
        CreateTokens = 13, "CREATE_TOKENS";
        DescribeTokens = 14, "DESCRIBE_TOKENS";
        TwoPhaseCommit = 15, "TWO_PHASE_COMMIT";
    }
}

coded! {
    /// Whether an ACL grants or forbids.
    Permission {
        Deny = 2, "DENY";
        Allow = 3, "ALLOW";
    }
}

impl ResourceType {
    /// The operations that Kafka defines for resources of this type.
    #[must_use]
    pub const fn operations(self) -> &'static [AclOperation] {
        use AclOperation as Op;
        match self {
            Self::Topic => &[
                Op::Read,
                Op::Write,
                Op::Create,
                Op::Delete,
                Op::Alter,
                Op::Describe,
                Op::DescribeConfigs,
                Op::AlterConfigs,
            ],
            Self::Group => &[
                Op::Read,
                Op::Delete,
                Op::Describe,
                Op::DescribeConfigs,
                Op::AlterConfigs,
            ],
            Self::Cluster => &[
                Op::Create,
                Op::Alter,
                Op::Describe,
                Op::ClusterAction,
                Op::DescribeConfigs,
                Op::AlterConfigs,
                Op::IdempotentWrite,
            ],
            Self::TransactionalId => &[Op::Write, Op::Describe, Op::TwoPhaseCommit],
            Self::DelegationToken => &[Op::Describe],
            Self::User => &[Op::CreateTokens, Op::DescribeTokens],
        }
    }

    /// The error code of a denied access to a resource of this type.
    #[must_use]
    pub const fn denial_code(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ErrorCode::DelegationTokenAuthorizationFailed,
        }
    }
}

/// One resource that a request names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resource<'a> {
    /// Its type.
    pub resource_type: ResourceType,
    /// The resource's name. The resource need not exist.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Self = Self::new(ResourceType::Cluster, CLUSTER_NAME);

    /// Creates a resource of any type. A delegation token's name is its id, and a user's name is its principal
    /// (`User:NAME`).
    #[must_use]
    pub const fn new(resource_type: ResourceType, name: &'a str) -> Self {
        Self {
            resource_type,
            name,
        }
    }

    /// A topic.
    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self::new(ResourceType::Topic, name)
    }

    /// A consumer group.
    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self::new(ResourceType::Group, name)
    }
}

/// One rule (Kafka: `AclBinding`). It has no id: two ACLs are the same if all fields are equal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Acl {
    /// The type of the resources that it covers.
    pub resource_type: ResourceType,
    /// How `name` is compared.
    pub pattern_type: PatternType,
    /// A resource name, a prefix, or [`WILDCARD`].
    pub name: String,
    /// `TYPE:NAME`, or [`WILDCARD_PRINCIPAL`].
    pub principal: String,
    /// An IP address, a network in CIDR notation, or [`WILDCARD`]. Any other text matches no client.
    pub host: String,
    /// The operation that it grants or forbids.
    pub operation: AclOperation,
    /// Whether it grants or forbids.
    pub permission: Permission,
}

impl Acl {
    /// Converts from the protocol's form. Returns `None` if a code is unknown.
    #[must_use]
    pub fn from_binding(binding: AclBinding) -> Option<Self> {
        Some(Self {
            resource_type: ResourceType::from_code(binding.resource_type)?,
            pattern_type: PatternType::from_code(binding.pattern_type)?,
            name: binding.name,
            principal: binding.principal,
            host: binding.host,
            operation: AclOperation::from_code(binding.operation)?,
            permission: Permission::from_code(binding.permission)?,
        })
    }

    /// Converts to the protocol's form, which has numeric codes.
    #[must_use]
    pub fn binding(&self) -> AclBinding {
        AclBinding {
            resource_type: self.resource_type.code(),
            pattern_type: self.pattern_type.code(),
            name: self.name.clone(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.code(),
            permission: self.permission.code(),
        }
    }

    /// The total length of the name, principal and host, which counts towards [`Acls::TEXT_BYTES_MAX`].
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }

    /// Whether the host is empty, or has a slash but is not a valid network. A cluster rejects new ACLs with such a
    /// host.
    #[must_use]
    pub fn has_invalid_host(&self) -> bool {
        is_invalid_host(&self.host)
    }

    /// Whether the ACL's principal is a group. Such an ACL matches a client only through the groups claim in the
    /// client's token.
    #[must_use]
    pub fn is_of_group(&self) -> bool {
        self.principal.starts_with(Groups::PREFIX)
    }

    /// Whether the principal has a type that authentication can produce.
    #[must_use]
    pub fn has_known_principal_type(&self) -> bool {
        ["User:", Groups::PREFIX, Principal::OIDC_PREFIX]
            .iter()
            .any(|prefix| self.principal.starts_with(prefix))
    }

    /// Returns the reason why this ACL can never match a request, or `None` if it can match.
    #[must_use]
    pub fn why_unmatchable(&self) -> Option<&'static str> {
        let is_wildcard = self.pattern_type == PatternType::Literal && self.name == WILDCARD;
        let is_topic = self.resource_type == ResourceType::Topic && !is_wildcard;
        if Network::parse(&self.host).is_none() {
            Some("its host is not an IP address, a network or *")
        } else if self.principal == "Group:*" {
            Some("groups have no wildcard; use User:* or Oidc:*")
        } else if !self.has_known_principal_type() {
            Some("a principal begins with User:, Group: or Oidc:")
        } else if is_topic && self.name.contains('*') {
            Some("no topic has * in its name; use a prefix without it, or the literal name *")
        } else if is_topic && !self.name.chars().all(TopicName::is_legal_char) {
            Some(
                "a topic's name has only letters, digits and . _ -; give each topic an ACL of its own",
            )
        } else {
            None
        }
    }

    /// Whether the ACL's pattern matches this resource name. The caller checks the resource type.
    fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

/// Whether a host is empty, or has a slash but is not a valid network.
#[must_use]
pub fn is_invalid_host(host: &str) -> bool {
    host.is_empty() || (host.contains('/') && Network::parse(host).is_none())
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} from host {} to {} on {}:{}:{}",
            self.permission,
            self.principal,
            self.host,
            self.operation,
            self.resource_type,
            self.pattern_type,
            self.name
        )
    }
}
