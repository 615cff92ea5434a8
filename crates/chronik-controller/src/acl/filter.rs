//! The filters of DescribeAcls and DeleteAcls.

use super::{Acl, AclOperation, PatternType, Permission, ResourceType};

/// Selects ACLs. A field that is `None` matches any value; the others are compared exactly.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AclFilter {
    /// The resource type.
    pub resource_type: Option<ResourceType>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The resource name.
    pub name: Option<String>,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<AclOperation>,
    /// The permission.
    pub permission: Option<Permission>,
}

/// Which resource patterns a filter selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PatternFilter {
    /// Patterns of any type that have exactly the filter's name.
    #[default]
    Any,
    /// All patterns that cover the resource of that name: literal, wildcard and prefixed.
    Match,
    /// Patterns of this type that have exactly the filter's name.
    Exactly(PatternType),
}

impl PatternFilter {
    /// The code in Kafka's protocol.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Any => 1,
            Self::Match => 2,
            Self::Exactly(pattern) => pattern.code(),
        }
    }

    /// Returns `None` for UNKNOWN and for unassigned codes.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            1 => Some(Self::Any),
            2 => Some(Self::Match),
            _ => PatternType::from_code(code).map(Self::Exactly),
        }
    }
}

impl AclFilter {
    /// The code of ANY, for resource types, operations and permissions.
    pub const ANY_CODE: i8 = 1;

    /// Whether the filter selects an ACL.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        fn admits<T: PartialEq>(wanted: Option<T>, value: T) -> bool {
            wanted.is_none_or(|wanted| wanted == value)
        }
        let name = self.name.as_deref();
        let has_pattern = match self.pattern {
            PatternFilter::Any => admits(name, &acl.name),
            PatternFilter::Match => name.is_none_or(|name| acl.covers(name)),
            PatternFilter::Exactly(kind) => kind == acl.pattern_type && admits(name, &acl.name),
        };
        has_pattern
            && admits(self.resource_type, acl.resource_type)
            && admits(self.principal.as_deref(), &acl.principal)
            && admits(self.host.as_deref(), &acl.host)
            && admits(self.operation, acl.operation)
            && admits(self.permission, acl.permission)
    }
}
