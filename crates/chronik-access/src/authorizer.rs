//! The settings of a cluster's authorizer, and the resources that they open when their last ACL is removed.

use std::collections::BTreeSet;

use chronik_client::{Client, ConfigTarget};
use chronik_config::name;
use chronik_config::name::ADMIN_USER;
use chronik_controller::acl::{Acl, AuthorizerConfig, PatternType, WILDCARD};
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, Principal};

/// The setting that names the super users.
pub const SUPER_USERS: &str = name::SUPER_USERS;
/// The setting that opens the resources without an ACL.
pub const ALLOW_EVERYONE: &str = name::ALLOW_EVERYONE_IF_NO_ACL_FOUND;

/// Reads the authorizer settings of one broker. Also returns the names of the settings that the broker hides; Apache
/// Kafka hides both `super.users` and `allow.everyone.if.no.acl.found`.
pub async fn authorizer_config(client: &Client) -> (AuthorizerConfig, Vec<&'static str>) {
    let broker = client.cluster().brokers.keys().next().copied();
    let target = broker.map_or(ConfigTarget::Cluster, ConfigTarget::Broker);
    let entries = client.describe_configs(&target).await;
    let mut hidden = Vec::new();
    let mut setting = |name: &'static str| {
        let value = match &entries {
            Ok(entries) => entries
                .iter()
                .find(|entry| entry.name == name)
                .map(|entry| (!entry.sensitive).then(|| entry.value.clone().unwrap_or_default())),
            Err(_) => Some(None),
        };
        if value == Some(None) {
            hidden.push(name);
        }
        value.flatten().unwrap_or_default()
    };
    let mut config = AuthorizerConfig {
        super_users: AuthorizerConfig::parse_super_users(&setting(SUPER_USERS)).unwrap_or_default(),
        allow_everyone_if_no_acl_found: setting(ALLOW_EVERYONE).eq_ignore_ascii_case("true"),
    };
    let first_admin = entries.iter().flatten().find(|e| e.name == ADMIN_USER);
    let first_admin = first_admin.and_then(|entry| entry.value.as_deref());
    let first_admin = first_admin.filter(|name| !name.is_empty());
    config.super_users.extend(first_admin.map(Principal::user));
    (config, hidden)
}

/// Returns the removed ACLs whose resources none of the ACLs in `after` covers.
pub(crate) fn uncovered<'a>(
    removed: impl Iterator<Item = &'a Acl>,
    after: &[&Acl],
) -> Vec<&'a Acl> {
    let patterns: BTreeSet<_> = after
        .iter()
        .map(|acl| (acl.resource_type, acl.pattern_type, acl.name.as_str()))
        .collect_btree();
    let is_covered = |acl: &Acl| {
        let prefixes = (1..=acl.name.len())
            .filter_map(|end| Some((PatternType::Prefixed, acl.name.get(..end)?)));
        let mut covering = prefixes.chain([
            (acl.pattern_type, &*acl.name),
            (PatternType::Literal, WILDCARD),
        ]);
        covering
            .any(|(pattern_type, name)| patterns.contains(&(acl.resource_type, pattern_type, name)))
    };
    removed.filter(|acl| !is_covered(acl)).collect()
}

/// Lists the first few resources of these ACLs.
pub(crate) fn resources(acls: &[&Acl]) -> String {
    let names = acls
        .iter()
        .map(|acl| format!("{} {}", acl.resource_type.name().to_lowercase(), acl.name));
    some_of(names.collect_btree::<BTreeSet<_>>())
}

/// Returns a warning about the resources that no ACL covers any more, if there are any.
pub fn opening_risk<'a>(removed: impl Iterator<Item = &'a Acl>, after: &[&Acl]) -> Option<String> {
    let open = uncovered(removed, after);
    (!open.is_empty()).then(|| {
        format!(
            "these lose their last ACL, which opens them to every client where {ALLOW_EVERYONE} is true: {}",
            resources(&open)
        )
    })
}
