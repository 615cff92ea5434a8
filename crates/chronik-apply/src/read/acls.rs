//! Reads a rule in `acls` or `grants`. A rule stands for every combination of its resources and operations.

use chronik_controller::acl::{
    Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, Role, WILDCARD,
};

use super::Reader;
use crate::spec::Account;
use crate::yaml::{Fields, Node};

const ACL_MIB_MAX: usize = 64;
pub(crate) const RESOURCES: [(&str, ResourceType); 6] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("cluster", ResourceType::Cluster),
    ("transactional_id", ResourceType::TransactionalId),
    ("delegation_token", ResourceType::DelegationToken),
    ("user_principal", ResourceType::User),
];
pub(super) const PERMISSIONS: [(&str, Permission); 2] =
    [("allow", Permission::Allow), ("deny", Permission::Deny)];

impl Reader {
    pub(super) fn rules(
        &mut self,
        principal: &str,
        fields: &Fields<'_>,
        account: &mut Account,
    ) -> Result<(), String> {
        account.is_shared = fields.get("grants").is_some() && fields.get("acls").is_none();
        let mut rules = fields.items("acls").iter().chain(fields.items("grants"));
        rules.try_for_each(|rule| self.rule(principal, rule, account))
    }

    fn rule(&mut self, principal: &str, rule: &Node, account: &mut Account) -> Result<(), String> {
        let resource_keys = RESOURCES.map(|(key, _)| key);
        let fields = rule.fields(
            &[
                &resource_keys[..],
                &["allow", "deny", "role", "prefixed", "host"],
            ]
            .concat(),
        )?;
        let host = fields.read("host", Node::name)?.unwrap_or(WILDCARD);
        let role = fields.read("role", |node| node.choice(&Role::NAMED))?;
        let resource_count = resource_keys
            .iter()
            .filter_map(|key| fields.get(key))
            .count();
        // A role applies to all resources only if the rule has no keys besides `role` and `host`. A rule with other
        // keys but no resource is probably incomplete, so it must not grant the role everywhere.
        let covers_all = role.is_some()
            && rule.entries()?.len() == 1 + usize::from(fields.get("host").is_some());
        let revokes = PERMISSIONS
            .iter()
            .any(|(word, _)| fields.get(word).is_some() && fields.items(word).is_empty());
        let mut has_resource = false;
        for (key, resource_type) in RESOURCES {
            let is_cluster = resource_type == ResourceType::Cluster;
            let of_role = Role::RESOURCES
                .into_iter()
                .find(|(known, _)| covers_all && *known == resource_type);
            let names = match (fields.get(key), of_role) {
                (Some(node), _) if is_cluster => {
                    Vec::from_iter(node.boolean()?.then_some(CLUSTER_NAME))
                }
                (Some(node), _) => node
                    .one_or_more()
                    .iter()
                    .map(Node::name)
                    .collect::<Result<_, _>>()?,
                (None, Some((_, name))) => vec![name],
                (None, None) => continue,
            };
            // If a rule names the cluster and another resource, `prefixed` applies only to the other resource.
            let is_prefixed = fields.is_true("prefixed")? && (!is_cluster || resource_count == 1);
            let pattern_type = if is_prefixed {
                PatternType::Prefixed
            } else {
                PatternType::Literal
            };
            let preset = role
                .into_iter()
                .flat_map(|role| role.operations(resource_type));
            let mut rights =
                Vec::from_iter(preset.map(|operation| (Permission::Allow, *operation)));
            for (word, permission) in PERMISSIONS {
                let named = operations(fields.items(word), resource_type)?;
                if account.is_shared
                    && (fields.get(word).is_some()
                        || (role.is_some() && permission == Permission::Allow))
                {
                    account.granted.extend(
                        names.iter().map(|name| {
                            (resource_type, pattern_type, (*name).to_owned(), permission)
                        }),
                    );
                }
                rights.extend(named.into_iter().map(|operation| (permission, operation)));
            }
            if rights.is_empty() && !(account.is_shared && revokes) {
                return rule.error(format!(
                    "the rule needs `allow` or `deny` with an operation on its {key}"
                ));
            }
            has_resource |= !names.is_empty();
            for name in names {
                for &(permission, operation) in &rights {
                    let name = name.to_owned();
                    let principal = principal.to_owned();
                    let host = host.to_owned();
                    let acl = Acl {
                        resource_type,
                        pattern_type,
                        name,
                        principal,
                        host,
                        operation,
                        permission,
                    };
                    let exceptions = role.map(|role| role.exceptions(&acl)).unwrap_or_default();
                    for acl in exceptions.into_iter().chain([acl]) {
                        self.acl(acl, rule, account)?;
                    }
                }
            }
        }
        if !has_resource {
            return rule.error(format!(
                "the rule needs one of {}",
                resource_keys.join(", ")
            ));
        }
        Ok(())
    }

    pub(super) fn acl(
        &mut self,
        acl: Acl,
        rule: &Node,
        account: &mut Account,
    ) -> Result<(), String> {
        self.acl_bytes += size_of::<Acl>() + acl.text_bytes();
        if self.acl_bytes > ACL_MIB_MAX << 20 {
            return rule.error(format!(
                "the ACLs of the files take more than {ACL_MIB_MAX} MiB"
            ));
        }
        account.acls.insert(acl, rule.origin.clone());
        Ok(())
    }
}

pub(super) fn operations(
    words: &[Node],
    resource_type: ResourceType,
) -> Result<Vec<AclOperation>, String> {
    let (producer, consumer) = chronik_controller::acl::client_operations(resource_type);
    let single = AclOperation::VALUES
        .iter()
        .map(|operation| (operation.name(), std::slice::from_ref(operation)));
    let choices = Vec::from_iter(single.chain([("producer", producer), ("consumer", consumer)]));
    Ok(words
        .iter()
        .map(|word| word.choice(&choices))
        .collect::<Result<Vec<_>, _>>()?
        .concat())
}
