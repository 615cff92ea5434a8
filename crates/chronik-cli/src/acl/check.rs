//! `chronik acl check`: decides whether an operation is allowed, by running the node's authorizer logic on the
//! cluster's ACLs and settings.

use std::net::{IpAddr, Ipv6Addr};

use chronik_access::{ALLOW_EVERYONE, SUPER_USERS, authorizer_config};
use chronik_controller::acl::{
    Acl, AclOperation, Acls, Action, AuthorizerConfig, Resource, ResourceType, Ruling, WILDCARD,
    authorize,
};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::super::output::{self, printable};
use super::super::{Outcome, cluster};
use super::selection::{self, Selected, Selection};
use crate::args::{args_of, parsed};
use crate::failure;
use chronik_types::Groups;

#[derive(clap::Args)]
struct Options {
    /// IP address of the client [default: only ACLs for all hosts count]
    #[arg(long, value_name = "ADDRESS", alias = "host")]
    address: Option<IpAddr>,
    /// A group in the principal's token; repeatable
    #[arg(long, value_name = "GROUP")]
    member_of: Vec<String>,
}

pub(super) fn command() -> Command {
    selection::with_options(Command::new("check"))
        .about("Show whether a principal may do something, and which rule decides")
        .after_help(
            "Exit codes: 0 everything is allowed; 1 something is denied, or the check failed.\n\
             Example: chronik acl check --principal User:bob --consumer --topic orders --group billing",
        )
        .args(args_of::<Options>())
        .mut_arg("principal", |principal| principal.required(true))
        .mut_group("resource", |group| group.required(true))
        .mut_group("operations", |group| group.required(true))
}

pub(super) async fn run(args: &ArgMatches, selection: &Selection) -> Outcome {
    let options: Options = parsed(args);
    let client = cluster::connect(args).await?;
    let mut acls = super::fetch(&client).await?;
    let (config, hidden) = authorizer_config(&client).await;
    let mut notes = Vec::from_iter(
        hidden
            .iter()
            .map(|name| format!("the broker does not reveal {name}, which may allow more")),
    );
    if acls
        .iter()
        .any(|acl| acl.is_of_group() && selection.is_affected_by(acl))
    {
        notes.extend(super::groups::warning(&client).await);
    } else if options.member_of.is_empty() && acls.iter().any(Acl::is_of_group) {
        notes.push("ACLs of groups were not applied; pass --member-of".to_owned());
    }
    let address = options.address;
    if address.is_none() {
        if acls
            .iter()
            .any(|acl| acl.host != WILDCARD && selection.is_affected_by(acl))
        {
            notes.push("ACLs for single hosts were not applied; pass --address".to_owned());
        }
        // Without `--address`, ACLs for specific hosts must not match. Clear their host instead of dropping them,
        // because `allow.everyone.if.no.acl.found` depends on whether a resource has any ACLs.
        let of_hosts = acls.iter_mut().filter(|acl| acl.host != WILDCARD);
        of_hosts.for_each(|acl| acl.host.clear());
    }
    let acls: Acls = acls.into_iter().collect();
    let member_of = options.member_of.iter();
    let groups =
        Groups::named(member_of.map(|name| name.strip_prefix(Groups::PREFIX).unwrap_or(name)));
    let principals = selection.principals.iter().cloned();
    let principals: Vec<_> = principals
        .map(|principal| principal.with_groups(groups.clone()))
        .collect();
    let mut decisions = Vec::new();
    for principal in &principals {
        for resource in &selection.resources {
            for operation in operations(resource) {
                let action = Action {
                    principal,
                    address: address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
                    operation,
                    resource: Resource::new(resource.resource_type, &resource.name),
                };
                decisions.push((action, decide(&config, &acls, action)));
            }
        }
    }
    let is_allowed = decisions.iter().all(|(_, ruling)| ruling.is_allowed());
    let checks: Vec<_> = decisions.iter().map(to_json).collect();
    let json = json!({ "allowed": is_allowed, "checks": checks, "notes": notes });
    let notes = notes.iter().map(|note| format!("note: {note}"));
    let lines: Vec<_> = decisions.iter().map(to_text).chain(notes).collect();
    output::result(args, &json, &lines.join("\n"))?;
    if is_allowed {
        Ok(())
    } else {
        Err(failure("denied"))
    }
}

/// Returns the selected operations, with ALL expanded to every operation of the resource's type.
fn operations(resource: &Selected) -> Vec<AclOperation> {
    if resource.operations.contains(&AclOperation::All) {
        resource.resource_type.operations().to_vec()
    } else {
        resource.operations.iter().copied().collect()
    }
}

/// Authorizes an action. Create or Delete on the cluster also allows that operation on every topic.
fn decide<'a>(config: &AuthorizerConfig, acls: &'a Acls, action: Action<'_>) -> Ruling<'a> {
    let ruling = authorize(config, acls, action);
    let is_covered = action.resource.resource_type == ResourceType::Topic
        && matches!(
            action.operation,
            AclOperation::Create | AclOperation::Delete
        );
    let resource = Resource::CLUSTER;
    let on_cluster = authorize(config, acls, Action { resource, ..action });
    if is_covered && !ruling.is_allowed() && on_cluster.is_allowed() {
        on_cluster
    } else {
        ruling
    }
}

fn to_text((action, ruling): &(Action<'_>, Ruling<'_>)) -> String {
    let verdict = if ruling.is_allowed() {
        "allowed"
    } else {
        "denied"
    };
    let Action {
        principal,
        operation,
        resource,
        ..
    } = action;
    let kind = resource.resource_type;
    let name = resource.name;
    let line = format!("{verdict}: {principal} {operation} on {kind} {name}: {ruling}");
    printable(&line).into_owned()
}

fn to_json((action, ruling): &(Action<'_>, Ruling<'_>)) -> Value {
    let (rule, acl) = match ruling {
        Ruling::SuperUser => (SUPER_USERS, None),
        Ruling::Acl(acl) => ("acl", Some(super::to_json(acl))),
        Ruling::AllowEveryone => (ALLOW_EVERYONE, None),
        Ruling::NoMatchingAcl => ("no matching acl", None),
    };
    json!({
        "principal": action.principal.as_str(),
        "operation": action.operation.name(),
        "resource_type": action.resource.resource_type.name(),
        "resource_name": action.resource.name,
        "allowed": ruling.is_allowed(),
        "rule": rule,
        "acl": acl,
    })
}
