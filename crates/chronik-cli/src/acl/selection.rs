//! The principals, resources and operations that the options of `chronik acl` select.

use std::collections::BTreeSet;

use chronik_access::{check_new_acl, parse_principal};
use chronik_controller::acl::{
    Acl, AclFilter, AclOperation, CLUSTER_NAME, PatternFilter, PatternType, Permission,
    ResourceType, Role, WILDCARD, WILDCARD_PRINCIPAL, allowing_wildcard, is_address_range,
};
use chronik_types::Principal;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command};

use super::super::{Failure, Outcome};
use crate::args::{args_of, parsed, parsed_or_default};
use crate::usage;

/// The options that `chronik user create` has too.
#[derive(clap::Args)]
struct Rights {
    /// What a producer needs: write, describe and create on --topic; write and describe on --transactional-id
    #[arg(long, requires = "topic")]
    producer: bool,
    /// What a consumer needs: read and describe on --topic; read on --group
    #[arg(long, requires_all = ["topic", "group"])]
    consumer: bool,
    /// The rights of a viewer, an editor or an admin: on the named resources, or else on all
    #[arg(long, value_name = "ROLE", value_parser = Role::NAMED.map(|(name, _)| name))]
    #[arg(conflicts_with_all = ["producer", "consumer"])]
    role: Option<String>,
    /// A topic, or '*' for all; repeatable
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; repeatable
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Vec<String>,
    /// A transactional id; repeatable
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    transactional_id: Vec<String>,
}

#[derive(clap::Args, Default)]
struct Options {
    /// User:NAME, just NAME, Group:NAME or Oidc:NAME; 'User:*' is every client, but allows a single sign-on nothing;
    /// repeatable
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    principal: Vec<Principal>,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action, idempotent-write,
    /// create-tokens, describe-tokens, two-phase-commit or all; repeatable
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', value_parser = parse_operation)]
    #[arg(conflicts_with_all = ["producer", "consumer", "role"])]
    operation: Vec<AclOperation>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// The id of a delegation token; repeatable
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    delegation_token: Vec<String>,
    /// An owner of delegation tokens, as User:NAME; repeatable
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user_principal: Vec<String>,
}

#[derive(clap::Args, Default)]
struct PrefixedFlag {
    /// The resource names are prefixes
    #[arg(long)]
    prefixed: bool,
}

#[derive(clap::Args, Default)]
struct RuleOptions {
    /// ACLs that deny, which override those that allow
    #[arg(long, conflicts_with = "role")]
    deny: bool,
    /// Only for clients at this IP address or in this CIDR network; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = parse_host)]
    host: Vec<String>,
}

pub(super) fn with_options(command: Command) -> Command {
    let group = |name| ArgGroup::new(name).multiple(true);
    let resources = [
        "topic",
        "group",
        "transactional_id",
        "delegation_token",
        "user_principal",
        "cluster",
        "role",
    ];
    command
        .args(args_of::<Options>())
        .args(args_of::<Rights>())
        .mut_arg("role", |role| role.requires("principal"))
        .group(group("resource").args(resources))
        .group(group("operations").args(["operation", "producer", "consumer", "role"]))
}

/// Adds the options with which `user create` grants the usual rights.
pub(crate) fn with_usual_rights(command: Command) -> Command {
    const RIGHTS: [&str; 3] = ["producer", "consumer", "role"];
    let options = args_of::<Rights>()
        .into_iter()
        .chain(args_of::<PrefixedFlag>());
    let options = options.map(|option| {
        if RIGHTS.contains(&option.get_id().as_str()) {
            option
        } else {
            option.requires("rights")
        }
    });
    command
        .args(options)
        .group(ArgGroup::new("rights").multiple(true).args(RIGHTS))
}

/// Returns the ACLs that the options of [`with_usual_rights`] give to a user.
pub(crate) fn usual_rights(args: &ArgMatches, user: &str) -> Result<Vec<Acl>, Failure> {
    let principals = vec![Principal::user(user)];
    Selection {
        principals,
        ..Selection::of(args)?
    }
    .new_acls()
}

/// The remaining options of an ACL: its pattern type, permission and hosts.
pub(super) fn rule_options() -> Vec<Arg> {
    [args_of::<PrefixedFlag>(), args_of::<RuleOptions>()].concat()
}

/// Accepts `describe-configs`, `DESCRIBE_CONFIGS` and `DescribeConfigs`.
fn parse_operation(text: &str) -> Result<AclOperation, String> {
    let plain = |name: &str| name.replace(['-', '_'], "").to_lowercase();
    let mut operations = AclOperation::VALUES.iter().copied();
    let found = operations.find(|operation| plain(operation.name()) == plain(text));
    found.ok_or_else(|| format!("the operations are {}", flag_values(AclOperation::VALUES)))
}

fn flag_values(operations: &[AclOperation]) -> String {
    let names: Vec<_> = operations
        .iter()
        .map(|operation| operation.name())
        .collect();
    names.join(", ").to_lowercase().replace('_', "-")
}

/// Accepts an IP address, a CIDR network or `*`. Host names are rejected, because a broker would store such an ACL but
/// never match a client with it.
fn parse_host(text: &str) -> Result<String, String> {
    if is_address_range(text) {
        Ok(text.to_owned())
    } else {
        Err("expected an IP address, a CIDR network or '*'".to_owned())
    }
}

/// The values selected on the command line. An empty list matches any value.
pub(super) struct Selection {
    pub(super) principals: Vec<Principal>,
    pub(super) resources: Vec<Selected>,
    /// The operations of `--operation`.
    operations: Vec<AclOperation>,
    hosts: Vec<String>,
    is_prefixed: bool,
    permission: Permission,
    pub(super) role: Option<Role>,
}

/// A resource and the operations on it.
pub(super) struct Selected {
    pub(super) resource_type: ResourceType,
    pub(super) name: String,
    pub(super) operations: BTreeSet<AclOperation>,
}

impl Selection {
    pub(super) fn of(args: &ArgMatches) -> Result<Self, Failure> {
        let rights: Rights = parsed(args);
        let options: Options = parsed_or_default(args);
        let rule: RuleOptions = parsed_or_default(args);
        let cluster = Vec::from_iter(options.cluster.then(|| CLUSTER_NAME.to_owned()));
        let named = [
            (ResourceType::Topic, "topic", &rights.topic),
            (ResourceType::Group, "group", &rights.group),
            (
                ResourceType::TransactionalId,
                "transactional-id",
                &rights.transactional_id,
            ),
            (
                ResourceType::DelegationToken,
                "delegation-token",
                &options.delegation_token,
            ),
            (
                ResourceType::User,
                "user-principal",
                &options.user_principal,
            ),
            (ResourceType::Cluster, "cluster", &cluster),
        ];
        let mut resources = Vec::new();
        for (resource_type, option, names) in named {
            for name in names {
                resources.push(Selected {
                    resource_type,
                    name: name.clone(),
                    operations: operations_on(resource_type, option, &rights, &options.operation)?,
                });
            }
        }
        if let Some(role) = role(&rights).filter(|_| resources.is_empty()) {
            resources.extend(Role::RESOURCES.map(|(resource_type, name)| Selected {
                resource_type,
                name: name.to_owned(),
                operations: role.operations(resource_type).iter().copied().collect(),
            }));
        }
        Ok(Self {
            principals: options.principal,
            resources,
            operations: options.operation,
            hosts: rule.host,
            role: role(&rights),
            is_prefixed: parsed_or_default::<PrefixedFlag>(args).prefixed,
            permission: if rule.deny {
                Permission::Deny
            } else {
                Permission::Allow
            },
        })
    }

    fn pattern(&self, resource_type: ResourceType) -> PatternType {
        if self.is_prefixed && resource_type != ResourceType::Cluster {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        }
    }

    /// Like [`Self::acls`], but refuses ACLs that would not apply as intended.
    pub(super) fn new_acls(&self) -> Result<Vec<Acl>, Failure> {
        let acls = self.acls();
        acls.iter().try_for_each(check_new_acl).map_err(usage)?;
        Ok(acls)
    }

    /// Returns an ACL for every combination of the selected resources, operations, principals and hosts, plus the DENY
    /// ACLs that the role adds.
    pub(super) fn acls(&self) -> Vec<Acl> {
        let any_host = [WILDCARD.to_owned()];
        let hosts = if self.hosts.is_empty() {
            &any_host[..]
        } else {
            &self.hosts[..]
        };
        let mut acls = BTreeSet::new();
        for resource in &self.resources {
            for principal in &self.principals {
                for host in hosts {
                    acls.extend(resource.operations.iter().map(|operation| Acl {
                        resource_type: resource.resource_type,
                        pattern_type: self.pattern(resource.resource_type),
                        name: resource.name.clone(),
                        principal: principal.to_string(),
                        host: host.clone(),
                        operation: *operation,
                        permission: self.permission,
                    }));
                }
            }
        }
        let exceptions: Vec<_> = acls.iter().flat_map(|acl| self.exceptions(acl)).collect();
        acls.extend(exceptions);
        acls.into_iter().collect()
    }

    /// Returns the DENY ACLs that the selected role creates together with `acl`, or none if no role is selected.
    pub(super) fn exceptions(&self, acl: &Acl) -> Vec<Acl> {
        self.role
            .map(|role| role.exceptions(acl))
            .unwrap_or_default()
    }

    /// Rejects a selection that names neither a principal nor a resource, because it would cover all ACLs.
    pub(super) fn check_is_narrow(&self) -> Outcome {
        if self.principals.is_empty() && self.resources.is_empty() {
            Err(usage(
                "name a --principal, or a resource such as --topic NAME",
            ))
        } else {
            Ok(())
        }
    }

    /// Whether the options match this ACL exactly, as if `acl add` had created it with the same options.
    pub(super) fn names(&self, acl: &Acl) -> bool {
        self.has_resource(acl, PatternFilter::Exactly(self.pattern(acl.resource_type)))
            && (!self.is_prefixed || acl.pattern_type == self.pattern(acl.resource_type))
            && self.has_principal(acl)
            && (self.hosts.is_empty() || self.hosts.contains(&acl.host))
            && self.permission == acl.permission
    }

    /// Whether this ACL applies to the selected principals and resources, including through a wildcard or a prefix.
    pub(super) fn is_affected_by(&self, acl: &Acl) -> bool {
        self.has_resource(acl, PatternFilter::Match)
            && (self.has_principal(acl)
                || (acl.principal == WILDCARD_PRINCIPAL && acl.permission == Permission::Deny)
                || self
                    .principals
                    .iter()
                    .any(|own| acl.principal == allowing_wildcard(own)))
    }

    fn has_principal(&self, acl: &Acl) -> bool {
        let mut principals = self.principals.iter();
        self.principals.is_empty()
            || principals.any(|named| {
                named.as_str() == acl.principal
                    || named.groups().principals().contains(&acl.principal)
            })
    }

    fn has_resource(&self, acl: &Acl, pattern: PatternFilter) -> bool {
        if self.resources.is_empty() {
            return self.operations.is_empty() || self.operations.contains(&acl.operation);
        }
        self.resources.iter().any(|resource| {
            let filter = AclFilter {
                resource_type: Some(resource.resource_type),
                pattern,
                name: Some(resource.name.clone()),
                ..AclFilter::default()
            };
            let operations = &resource.operations;
            filter.matches(acl) && (operations.is_empty() || operations.contains(&acl.operation))
        })
    }
}

fn role(rights: &Rights) -> Option<Role> {
    let wanted = rights.role.as_ref()?;
    Role::NAMED
        .into_iter()
        .find_map(|(name, role)| (name == wanted).then_some(role))
}

/// Returns the operations that the options select for the resources of one flag. `--producer` and `--consumer` expand
/// as in `kafka-acls.sh`.
fn operations_on(
    resource_type: ResourceType,
    option: &str,
    rights: &Rights,
    given: &[AclOperation],
) -> Result<BTreeSet<AclOperation>, Failure> {
    use AclOperation::All;
    let mut operations = BTreeSet::from_iter(given.iter().copied());
    let is_producer = rights.producer;
    let is_consumer = rights.consumer;
    let (producer, consumer) = chronik_controller::acl::client_operations(resource_type);
    operations.extend(producer.iter().filter(|_| is_producer));
    operations.extend(consumer.iter().filter(|_| is_consumer));
    operations.extend(
        role(rights)
            .into_iter()
            .flat_map(|role| role.operations(resource_type)),
    );
    if operations.is_empty() && (is_producer || is_consumer || role(rights).is_some()) {
        return Err(usage(format!(
            "--{option} needs --operation, in a command of its own"
        )));
    }
    let valid = resource_type.operations();
    match operations
        .iter()
        .find(|operation| **operation != All && !valid.contains(operation))
    {
        Some(invalid) => Err(usage(format!(
            "{} does not apply to --{option}, whose operations are {}",
            flag_values(&[*invalid]),
            flag_values(valid)
        ))),
        None => Ok(operations),
    }
}
