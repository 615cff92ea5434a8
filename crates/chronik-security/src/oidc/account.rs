//! Reads a person's account from verified claims, without I/O.

use std::collections::BTreeSet;

use chronik_http::oidc::{excerpt, is_same_issuer};
use chronik_settings::oidc::OidcConfig;
use chronik_types::{Groups, Principal};
use serde_json::Value;

use crate::sasl::jwt::{TokenError, audiences, groups};
use crate::sessions::UserInfoParts;

const NAME_BYTES_MAX: usize = 512;
const FALLBACK_GROUPS_CLAIMS: [&str; 2] = ["cognito:groups", "urn:zitadel:iam:org:project:roles"];
/// The claims that name a token's client in OpenID Connect, RFC 9068, Okta and Entra ID, in this order.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// Whether a token that a listener has accepted was issued to `chronik login` or to the console.
pub fn is_of_person(config: &OidcConfig, claims: &Value) -> bool {
    let has_own_issuer = claims["iss"]
        .as_str()
        .is_some_and(|issuer| is_same_issuer(issuer, &config.issuer));
    // The CLI's client id matches with any issuer, because some providers issue access tokens under a second issuer.
    let is_own = |client: &str| {
        client == config.cli_client_id || (has_own_issuer && client == config.client_id)
    };
    match CLIENT_CLAIMS
        .into_iter()
        .find_map(|name| claims[name].as_str())
    {
        Some(client) => is_own(client),
        None => audiences(claims).any(is_own),
    }
}

/// The name of the claim that has the groups, if there is one.
fn groups_claim<'a>(config: &'a OidcConfig, claims: &Value) -> Option<&'a str> {
    let fallbacks = FALLBACK_GROUPS_CLAIMS
        .into_iter()
        .filter(|_| config.groups_claim == "groups");
    let mut names = std::iter::once(config.groups_claim.as_str()).chain(fallbacks);
    names.find(|name| groups::has_claim(claims, name))
}

/// Returns the principal `Oidc:NAME` with its groups. A missing groups claim gives `Groups::Unknown`, so that a person
/// cannot evade a group's DENY by requesting a scope that omits the claim.
pub fn principal(config: &OidcConfig, claims: &Value) -> Result<Principal, TokenError> {
    let name = claims[&config.name_claim].as_str();
    let name = name.filter(|name| !name.trim().is_empty() && name.len() <= NAME_BYTES_MAX);
    let name = name.ok_or(TokenError::AccountName)?;
    let verified = &claims["email_verified"];
    if config.name_claim == "email" && verified != true && verified != "true" {
        return Err(TokenError::UnverifiedEmail);
    }
    let groups = match groups_claim(config, claims) {
        Some(claim) => groups::read(claims, claim)?,
        // There is no groups claim. `groups::read` is still called, to reject a token that has a link to its groups
        // instead of the groups themselves.
        None => groups::read(claims, &config.groups_claim).map(|_| Groups::Unknown)?,
    };
    Ok(Principal::oidc(name).with_groups(groups))
}

/// The name to show in the console. It must not be used for anything else, because users may be able to choose it.
pub(super) fn display_name(claims: &Value) -> String {
    let mut names = ["name", "preferred_username", "email", "sub"]
        .into_iter()
        .filter_map(|claim| claims[claim].as_str());
    excerpt(
        names
            .find(|name| !name.trim().is_empty())
            .unwrap_or_default(),
    )
}

/// Returns whether a UserInfo response contains the person's name or email address, and whether it contains groups.
/// Authelia returns neither for a disabled account.
pub(super) fn parts(config: &OidcConfig, info: &Value) -> UserInfoParts {
    let mut names = ["name", "preferred_username", "email", "username"].into_iter();
    UserInfoParts {
        person: names.any(|claim| info[claim].as_str().is_some_and(|text| !text.is_empty())),
        groups: groups_claim(config, info).is_some(),
    }
}

pub(super) fn remove_groups(config: &OidcConfig, claims: &mut Value) {
    if let Some((path, all)) = groups_claim(config, claims).zip(claims.as_object_mut()) {
        all.retain(|name, _| name != path && !path.starts_with(&format!("{name}.")));
    }
}

/// Adds the groups of a signed ID token to claims whose own groups are from UserInfo. A group's DENY must apply even if
/// only one of the two sources names the group.
pub(super) fn add_signed_groups(
    config: &OidcConfig,
    claims: &mut Value,
    signed: &Value,
) -> Result<(), TokenError> {
    let Some(signed_claim) = groups_claim(config, signed) else {
        return Ok(());
    };
    let signed = match groups::read(signed, signed_claim) {
        Ok(groups) => groups,
        Err(TokenError::TooManyGroups) => return Err(TokenError::TooManyGroups),
        // The signed claim is only a link to the groups, or has an unsupported format, so there are no groups to add.
        Err(_) => return Ok(()),
    };
    let claim = groups_claim(config, claims).unwrap_or(signed_claim);
    let known = groups::read(claims, claim)?;
    let all = known.principals().iter().chain(signed.principals());
    let names: BTreeSet<_> = all
        .filter_map(|group| group.strip_prefix(Groups::PREFIX))
        .collect();
    // `claim` may be a dotted path. Writing it as a top-level claim still works, because a top-level claim with the
    // whole path as its name takes precedence over a nested claim.
    claims[claim] = names.into_iter().collect();
    Ok(())
}

/// Whether UserInfo names every group of the ID token. If so, a group that is later missing from UserInfo has been
/// removed.
pub(super) fn has_all_groups(config: &OidcConfig, info: &Value, signed: &Value) -> bool {
    let read = |claims| groups::read(claims, groups_claim(config, claims)?).ok();
    let known = read(info).unwrap_or(Groups::None);
    let signed = read(signed).unwrap_or(Groups::None);
    signed
        .principals()
        .iter()
        .all(|group| known.principals().contains(group))
}

/// Checks that a refreshed principal still has its name and all its groups. It may gain groups. The error describes
/// what has changed.
pub(super) fn check_successor(before: &Principal, after: &Principal) -> Result<(), String> {
    if before != after {
        return Err(format!("the account is now {after}"));
    }
    let current_groups = after.groups().principals();
    match before
        .groups()
        .principals()
        .iter()
        .find(|group| current_groups.binary_search(group).is_err())
    {
        Some(lost) => Err(format!("the account is no longer in {lost}")),
        None => Ok(()),
    }
}
