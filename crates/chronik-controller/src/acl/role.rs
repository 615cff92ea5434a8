//! Roles, which are presets of ACLs for human users, and the presets for clients. A role itself is not stored: it
//! expands to ordinary ACLs.

use super::{Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD};

const PROTECTED_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "_schemas"];

/// Returns two lists of operations on a resource type: the operations that a producer needs, and those that a consumer
/// needs. They match `kafka-acls.sh`.
#[must_use]
pub const fn client_operations(
    resource_type: ResourceType,
) -> (&'static [AclOperation], &'static [AclOperation]) {
    use AclOperation::{Create, Describe, Read, Write};
    match resource_type {
        ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
        ResourceType::TransactionalId => (&[Write, Describe], &[]),
        ResourceType::Group => (&[], &[Read]),
        ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => (&[], &[]),
    }
}

/// A preset of `chronik acl add` and `chronik apply`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Can read everything, including records, and can change nothing.
    Viewer,
    /// A viewer that can also write to and manage topics, schemas and consumer groups.
    Editor,
    /// An editor that can also manage the cluster, its users and its ACLs.
    Admin,
}

impl Role {
    /// Each role with its name.
    pub const NAMED: [(&str, Self); 3] = [
        ("viewer", Self::Viewer),
        ("editor", Self::Editor),
        ("admin", Self::Admin),
    ];

    /// What a role covers if no resource is named.
    pub const RESOURCES: [(ResourceType, &str); 4] = [
        (ResourceType::Topic, WILDCARD),
        (ResourceType::Group, WILDCARD),
        (ResourceType::Cluster, CLUSTER_NAME),
        (ResourceType::TransactionalId, WILDCARD),
    ];

    /// The DENY ACLs that accompany one of the role's ALLOW ACLs. They keep an editor from changing the cluster's
    /// internal topics when its ALLOW covers them through the wildcard or a prefix.
    #[must_use]
    pub fn exceptions(self, allowed: &Acl) -> Vec<Acl> {
        use AclOperation::{All, AlterConfigs, Create, Delete, Write};
        let grants_all = (allowed.resource_type, allowed.operation, allowed.permission)
            == (ResourceType::Topic, All, Permission::Allow);
        let is_covered = |topic: &&str| match allowed.pattern_type {
            PatternType::Literal => allowed.name == WILDCARD,
            PatternType::Prefixed => topic.starts_with(&allowed.name),
        };
        let topics = PROTECTED_TOPICS
            .into_iter()
            .filter(|_| self == Self::Editor && grants_all)
            .filter(is_covered);
        let denials = |topic: &str| {
            [Write, Create, Delete, AlterConfigs].map(|operation| Acl {
                pattern_type: PatternType::Literal,
                name: topic.to_owned(),
                operation,
                permission: Permission::Deny,
                ..allowed.clone()
            })
        };
        topics.flat_map(denials).collect()
    }

    /// The role's operations on a resource type. A viewer lacks READ on consumer groups, because READ would let it
    /// change the offsets.
    #[must_use]
    pub const fn operations(self, resource_type: ResourceType) -> &'static [AclOperation] {
        use AclOperation::{All, Describe, DescribeConfigs, Read};
        use ResourceType::{Cluster, DelegationToken, Group, Topic, TransactionalId, User};
        match (self, resource_type) {
            (_, DelegationToken | User) => &[],
            (Self::Admin, _) | (Self::Editor, Topic | Group | TransactionalId) => &[All],
            (Self::Viewer, Topic) => &[Read, Describe, DescribeConfigs],
            (Self::Viewer, Group | Cluster) | (Self::Editor, Cluster) => {
                &[Describe, DescribeConfigs]
            }
            (Self::Viewer, TransactionalId) => &[Describe],
        }
    }
}
