//! Reads the groups from a token's claims. The token is rejected if the list cannot be read in full, because a DENY
//! could otherwise be missed.

use std::collections::BTreeSet;

use chronik_controller::acl::{Acls, Permission};
use chronik_types::{CollectBTree, Groups};
use serde_json::Value;

use super::TokenError;

/// The limits on the number of groups and on the total size of their names. They are needed because each connection and
/// each console session holds its groups in memory.
pub(super) const COUNT_MAX: usize = 500;
pub(super) const KIB_MAX: usize = 16;

/// Reads the groups at `path`. A missing claim means no groups, because providers omit an empty list.
pub fn read(claims: &Value, path: &str) -> Result<Groups, TokenError> {
    // Reject a token that only links to its groups. Above 200 groups, Entra ID replaces the list with an OpenID Connect
    // distributed claim (`_claim_names`) or with the `hasgroups` flag.
    let is_linked = splits(path).any(|(name, _)| claims["_claim_names"].get(name).is_some());
    if is_linked || (path == "groups" && claims.get("hasgroups").is_some_and(|flag| flag != false))
    {
        return Err(TokenError::IncompleteGroups);
    }
    let names: Option<Vec<_>> = match find(claims, path)? {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
        // Only Zitadel lists roles as the keys of an object. With other providers, an object means that the path is
        // incomplete.
        Some(Value::Object(roles)) if path.starts_with("urn:zitadel:") => {
            Some(roles.keys().map(String::as_str).collect())
        }
        Some(single) => single.as_str().map(|name| vec![name]),
    };
    let names = names.ok_or(TokenError::MalformedGroups)?;
    if names.len() > COUNT_MAX || names.iter().map(|name| name.len()).sum::<usize>() > KIB_MAX << 10
    {
        return Err(TokenError::TooManyGroups);
    }
    Ok(Groups::named(names))
}

/// Whether a token that lacks the configured claim names, in any other claim, a group that has a DENY ACL. That shows
/// that the configured name may be wrong. The lack alone does not, because providers omit an empty list.
pub fn may_be_denied(claims: &Value, acls: &Acls) -> bool {
    let denied: BTreeSet<_> = acls
        .iter()
        .filter(|acl| acl.permission == Permission::Deny)
        .filter_map(|acl| acl.principal.strip_prefix(Groups::PREFIX))
        .collect_btree();
    let is_linked = ["_claim_names", "hasgroups"]
        .iter()
        .any(|name| claims.get(name).is_some());
    // These claims name the token's owner, client and audience, which often share their name with a group.
    let is_identity = |name: &str| {
        matches!(
            name,
            "sub" | "aud" | "azp" | "client_id" | "preferred_username"
        )
    };
    let mut others = claims
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, _)| !is_identity(name));
    !denied.is_empty() && (is_linked || others.any(|(_, value)| names_any(value, &denied)))
}

fn names_any(value: &Value, names: &BTreeSet<&str>) -> bool {
    match value {
        Value::String(text) => names.contains(text.as_str()),
        Value::Array(items) => items.iter().any(|item| names_any(item, names)),
        Value::Object(fields) => fields
            .iter()
            .any(|(key, value)| names.contains(key.as_str()) || names_any(value, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether the token has a claim at `path`.
pub fn has_claim(claims: &Value, path: &str) -> bool {
    matches!(find(claims, path), Ok(Some(value)) if !value.is_null())
}

/// Looks up a dotted path. A claim's own name can contain dots, as a URL does, so the longest name that exists is used.
fn find<'a>(object: &'a Value, path: &str) -> Result<Option<&'a Value>, TokenError> {
    match splits(path).find_map(|(name, rest)| Some((object.get(name)?, rest))) {
        None => Ok(None),
        Some((value, None)) => Ok(Some(value)),
        Some((inner @ (Value::Object(_) | Value::Null), Some(rest))) => find(inner, rest),
        Some(_) => Err(TokenError::MalformedGroups),
    }
}

/// Returns every way to split a dotted path into a claim name and the remaining path, with the longest name first.
fn splits(path: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let shorter = path
        .rmatch_indices('.')
        .map(|(at, _)| (&path[..at], Some(&path[at + 1..])));
    std::iter::once((path, None)).chain(shorter)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn groups_are_read_in_full_or_refused() {
        use TokenError::{IncompleteGroups, MalformedGroups, TooManyGroups};
        for (path, claims, expected) in [
            (
                "groups",
                json!({"groups": ["b", "/a c"]}),
                Ok(vec!["/a c", "b"]),
            ),
            ("groups", json!({"groups": "a"}), Ok(vec!["a"])),
            ("groups", json!({}), Ok(vec![])),
            (
                "https://a.example/groups",
                json!({"https://a.example/groups": ["a"]}),
                Ok(vec!["a"]),
            ),
            (
                "access.my.app.roles",
                json!({"access": {"my.app": {"roles": ["a"]}}}),
                Ok(vec!["a"]),
            ),
            (
                "roles",
                json!({"roles": ["a"], "_claim_names": {"groups": "src1"}}),
                Ok(vec!["a"]),
            ),
            (
                "groups",
                json!({"groups": ["a"], "_claim_names": {"groups": "src1"}}),
                Err(IncompleteGroups),
            ),
            ("groups", json!({"hasgroups": true}), Err(IncompleteGroups)),
            ("groups", json!({"groups": ["a", 7]}), Err(MalformedGroups)),
            (
                "groups.name",
                json!({"groups": [{"name": "a"}]}),
                Err(MalformedGroups),
            ),
            (
                "groups",
                json!({"groups": vec!["a"; 501]}),
                Err(TooManyGroups),
            ),
            (
                "groups",
                json!({"groups": "a".repeat(16_385)}),
                Err(TooManyGroups),
            ),
        ] {
            assert_eq!(read(&claims, path), expected.map(Groups::named), "{claims}");
        }
    }
}
