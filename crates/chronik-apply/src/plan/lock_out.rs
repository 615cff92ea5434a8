//! Checks whether a change of ACLs could lock out the caller.
//!
//! The caller must keep the right to alter ACLs, so that it can undo any ACL change. It must also keep the rights to
//! read the resources that the files list. Out of scope: checking the read rights if the caller's principal is unknown,
//! or if its rights depend on its address or groups.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use chronik_controller::acl::{
    Acl, AclOperation, Acls, Action, AuthorizerConfig, Permission, Resource, ResourceType,
    WILDCARD, WILDCARD_PRINCIPAL, allowing_wildcard, authorize,
};
use chronik_types::{CollectBTree, Principal};

use crate::spec::{Origin, Spec};
use crate::state::{Caller, State};

pub(super) type Rules<'a> = Vec<(&'a Acl, &'a Origin)>;

/// A change of ACLs by a caller that is not known to be a super user.
pub(super) struct LockOut<'a> {
    pub(super) state: &'a State,
    pub(super) caller: &'a Caller,
    pub(super) added: &'a Rules<'a>,
    pub(super) removed: &'a Rules<'a>,
    pub(super) after: &'a [&'a Acl],
}

impl LockOut<'_> {
    pub(super) fn problem(&self, spec: &Spec) -> Option<String> {
        let Some(own) = &self.caller.principal else {
            let text = "this takes the right to alter ACLs from a principal that may be this command's own; name its \
                        own with --caller User:NAME";
            return Some(self.loss_of_administration()?.message(text));
        };
        let administration = self
            .loss_of_administration()
            .map(|origin| (origin, AclOperation::Alter, Resource::CLUSTER));
        let (origin, operation, resource) =
            administration.or_else(|| self.loss_of_read_access(spec, own))?;
        let hint = if self.state.is_chronik {
            ""
        } else {
            "; if it is in super.users, pass --super-user"
        };
        Some(origin.message(format!(
            "this could lock out {own}, as which this command runs; the files must allow it {operation} on {} {}{hint}",
            resource.resource_type, resource.name
        )))
    }

    /// Finds a change that could take away the caller's right to alter ACLs. It assumes the worst about anything
    /// unknown: the caller's address, its principal, and the authorizer's settings.
    fn loss_of_administration(&self) -> Option<&Origin> {
        let own = self.caller.principal.as_ref().map(Principal::as_str);
        let wildcard = match &self.caller.principal {
            Some(own) => Some(allowing_wildcard(own)),
            // Do not rely on the ALLOWs of `User:*` if the caller has a token. It may have logged in through single
            // sign-on, and those ALLOWs do not apply to such users.
            None => (!self.caller.may_have_groups).then_some(WILDCARD_PRINCIPAL),
        };
        let may_apply = |acl: &Acl| {
            (acl.is_of_group() && self.caller.may_have_groups)
                || wildcard == Some(&acl.principal)
                || own.is_none_or(|own| [own, WILDCARD_PRINCIPAL].contains(&acl.principal.as_str()))
        };
        let grants = self.after.iter().filter(|acl| grants_administration(acl));
        let grants: BTreeSet<_> = grants
            .map(|acl| (acl.principal.as_str(), acl.host.as_str()))
            .collect_btree();
        let is_granted = |principal: &str, host: &str| {
            let mut principals = [Some(principal), wildcard, own].into_iter().flatten();
            principals.any(|principal| {
                grants.contains(&(principal, host)) || grants.contains(&(principal, WILDCARD))
            })
        };
        let is_open =
            self.caller.may_rely_on_open_access && !self.state.acls.iter().any(is_on_cluster);
        let excludes = |acl: &Acl| {
            let is_needed = matches!(
                acl.operation,
                AclOperation::Alter | AclOperation::Describe | AclOperation::All
            );
            let denies = acl.permission == Permission::Deny && is_needed && may_apply(acl);
            is_on_cluster(acl) && (denies || (is_open && !is_granted(WILDCARD_PRINCIPAL, WILDCARD)))
        };
        let is_missed = |acl: &Acl| {
            grants_administration(acl) && may_apply(acl) && !is_granted(&acl.principal, &acl.host)
        };
        let cause = self
            .added
            .iter()
            .find(|(acl, _)| excludes(acl))
            .or_else(|| self.removed.iter().find(|(acl, _)| is_missed(acl)));
        cause.map(|(_, origin)| *origin)
    }

    fn loss_of_read_access<'a>(
        &self,
        spec: &'a Spec,
        principal: &Principal,
    ) -> Option<(&'a Origin, AclOperation, Resource<'a>)> {
        use AclOperation::{Describe, DescribeConfigs};
        let config = AuthorizerConfig {
            allow_everyone_if_no_acl_found: self.caller.may_rely_on_open_access,
            ..AuthorizerConfig::default()
        };
        let before: Acls = self.state.acls.iter().cloned().collect();
        let after: Acls = self.after.iter().copied().cloned().collect();
        let topics = spec.topics.iter().flat_map(|(name, topic)| {
            [Describe, DescribeConfigs]
                .map(|operation| (&topic.origin, operation, Resource::topic(name)))
        });
        let groups = spec
            .groups
            .iter()
            .map(|(name, group)| (&group.origin, DescribeConfigs, Resource::group(name)));
        let cluster = spec
            .cluster
            .iter()
            .map(|cluster| &cluster.origin)
            .chain(spec.quotas.values().map(|quota| &quota.origin));
        let mut needs = topics
            .chain(groups)
            .chain(cluster.map(|origin| (origin, DescribeConfigs, Resource::CLUSTER)));
        needs.find(|&(_, operation, resource)| {
            let action = Action {
                principal,
                address: Ipv6Addr::UNSPECIFIED.into(),
                operation,
                resource,
            };
            authorize(&config, &before, action).is_allowed()
                && !authorize(&config, &after, action).is_allowed()
        })
    }
}

fn is_on_cluster(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Cluster
}

pub(super) fn grants_administration(acl: &Acl) -> bool {
    is_on_cluster(acl)
        && acl.permission == Permission::Allow
        && matches!(acl.operation, AclOperation::Alter | AclOperation::All)
}
