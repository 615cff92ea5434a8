//! The findings of `chronik security check` about single sign-on: settings that cannot work, and ways in which a person
//! can evade a DENY.
//!
//! Out of scope: detecting errors that a provider shows only on a page with status 200, or only after a login.

use std::collections::BTreeSet;

use chronik_controller::acl::{
    Acl, AclOperation, Acls, PatternType, Permission, ResourceType, WILDCARD, WILDCARD_PRINCIPAL,
};
use chronik_http::oidc::{Dialect, Provider, is_same_issuer};
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, Principal};

use super::{Discovery, Oidc, OidcError, REQUEST_MAX};
use crate::sasl::jwt::algorithms;
use crate::sessions::random_secret;

const EVERYONE: &str = "Oidc:*";
const CHANGEABLE_CLAIMS: [&str; 5] = ["preferred_username", "email", "name", "nickname", "upn"];

/// A code and a message.
pub type Finding = (&'static str, String);

impl Oidc {
    /// Tests the provider and returns it, or returns the reason why no login can succeed.
    pub async fn probe(&self) -> Result<Provider, String> {
        let tried = tokio::time::timeout(REQUEST_MAX, Box::pin(self.try_provider())).await;
        tried.map_err(|_| format!("the provider has not responded within {REQUEST_MAX:?}"))?
    }

    /// Like [`Self::probe`], but only fetches the provider's description. It does not try the client secret, because
    /// the provider logs each such attempt as a failed login.
    pub async fn reach(&self) -> Result<Provider, String> {
        let tried = tokio::time::timeout(REQUEST_MAX, Box::pin(self.discover())).await;
        let discovery =
            tried.map_err(|_| format!("the provider has not responded within {REQUEST_MAX:?}"))?;
        discovery
            .map(|discovery| discovery.provider)
            .map_err(|error| error.to_string())
    }

    async fn try_provider(&self) -> Result<Provider, String> {
        let Discovery { provider, keys } =
            self.discover().await.map_err(|error| error.to_string())?;
        if keys.count() == 0
            || algorithms()
                .all(|name| provider.lacks("id_token_signing_alg_values_supported", name))
        {
            return Err(
                "the provider signs ID tokens with no public key; give it or the client a \
                        signing key"
                    .to_owned(),
            );
        }
        let claim = self.config.name_claim.as_str();
        let dialect = provider.dialect();
        if claim == "email" && dialect == Dialect::Entra {
            return Err(
                "Entra ID verifies no email address; set chronik.oidc.name.claim=oid".to_owned(),
            );
        }
        if claim == "preferred_username" && dialect == Dialect::Google {
            return Err(
                "Google has no preferred_username; set chronik.oidc.name.claim=email".to_owned(),
            );
        }
        // Test the client secret by redeeming a nonexistent code. If the secret is right, the provider rejects only the
        // code.
        let secret = self.new_secret("http://localhost/");
        if let Err(OidcError::Unavailable(why)) =
            self.redeem(&provider, &random_secret(), &secret).await
            && !self.accepts_client_without_url(&provider).await
        {
            return Err(why);
        }
        let url = self
            .login_url(&provider, &secret, false)
            .map_err(|error| error.to_string())?;
        // A timeout is ignored, because only browsers need to reach the login page.
        if !self.config.console_url.is_empty()
            && let Ok(Some(error)) =
                tokio::time::timeout(REQUEST_MAX / 3, provider.refusal_of_login(&url)).await
        {
            return Err(format!(
                "the provider's login page responds with {error}; the client must allow the redirect URI {} and the \
                 scopes {}, or set chronik.oidc.scope",
                self.redirect_uri(&secret),
                self.scope(&provider)
            ));
        }
        Ok(provider)
    }

    /// Tests the client secret with a refresh request, which needs no redirect URI. Without `chronik.oidc.console.url`
    /// that URI is a guess, and Authentik reports a wrong one as an invalid client. Returns `false` if the console URL
    /// is set.
    async fn accepts_client_without_url(&self, provider: &Provider) -> bool {
        let Some(secret) = self
            .client_secret()
            .await
            .ok()
            .filter(|_| self.config.console_url.is_empty())
        else {
            return false;
        };
        let refreshed = provider
            .refresh(
                self.registration(&secret),
                &random_secret(),
                &self.scope(provider),
            )
            .await;
        refreshed.is_err_and(|error| error.is_final())
    }

    /// Returns the findings about single sign-on. `probed` is the result of [`Self::probe`] or [`Self::reach`], and
    /// `issuers` has the expected issuer of each listener with OAUTHBEARER.
    pub fn findings(
        &self,
        probed: Result<Provider, String>,
        acls: &Acls,
        issuers: &[&str],
    ) -> Vec<Finding> {
        let dialect = probed.as_ref().ok().map(Provider::dialect);
        let mut found = match probed {
            Ok(provider) => {
                let own = provider.issuer();
                let mut found = self.missing_claims(&provider, acls);
                if issuers
                    .iter()
                    .any(|issuer| *issuer != own && is_same_issuer(issuer, own))
                {
                    found.push((
                        "oidc_incomplete",
                        format!(
                            "a listener refuses every token; \
                        sasl.oauthbearer.expected.issuer must be exactly {own}"
                        ),
                    ));
                }
                found
            }
            Err(cause) => vec![(
                "oidc_unavailable",
                format!("no single sign-on can succeed: {cause}"),
            )],
        };
        let claim = self.config.name_claim.as_str();
        let denied = acls
            .iter()
            .filter(|acl| denies_people(acl) && !acl.is_of_group() && acl.principal != EVERYONE);
        let denied: BTreeSet<_> = denied.map(|acl| &acl.principal).collect_btree();
        let has_two_names = !issuers.is_empty()
            && claim == "sub"
            && matches!(dialect, Some(Dialect::Entra | Dialect::Okta));
        if has_two_names && !denied.is_empty() {
            found.push(("escapable_deny", "the provider can give a person another sub on a listener than in the \
                                           console; choose a chronik.oidc.name.claim that is equal in both, such as \
                                           Entra ID's oid".to_owned()));
        }
        if dialect == Some(Dialect::Okta) && self.logins.lock().any_had_100_groups {
            found.push((
                "escapable_deny",
                "a login had exactly 100 groups, where Okta may cut the claim; narrow its filter"
                    .to_owned(),
            ));
        }
        if CHANGEABLE_CLAIMS.contains(&claim) && !denied.is_empty() {
            found.push(("escapable_deny", format!(
                "a new {claim} ends the DENY for {}; deny a group, or choose a chronik.oidc.name.claim that cannot \
                 change",
                some_of(denied)
            )));
        }
        let of_everyone = acls
            .iter()
            .filter(|acl| acl.principal == EVERYONE && acl.permission == Permission::Allow);
        let broad =
            some_of(of_everyone.filter(|acl| dialect == Some(Dialect::Google) || is_broad(acl)));
        if !broad.is_empty() {
            found.push((
                "oidc_broad_rights",
                format!(
                    "every account that the provider admits, which with Google can \
                be anyone, has these rights; give them to groups or to named accounts: {broad}"
                ),
            ));
        }
        found
    }

    fn missing_claims(&self, provider: &Provider, acls: &Acls) -> Vec<Finding> {
        let claim = self.config.name_claim.as_str();
        let logins = *self.logins.lock();
        let mut messages = Vec::new();
        match logins.refusal {
            _ if logins.any_succeeded => {}
            Some(error) => messages.push(format!(
                "no single sign-on has succeeded since this node's start, and an ID token was \
                                      refused: {error}"
            )),
            None if claim == "preferred_username" && provider.lacks("claims_supported", claim) => {
                messages.push(format!(
                    "the \
    provider does not list the claim {claim}; choose another chronik.oidc.name.claim"
                ))
            }
            None => {}
        }
        if logins.was_unrenewable {
            messages.push("the latest single sign-on got no refresh token, so sessions end within nine minutes; \
                           allow the client refresh tokens".to_owned());
        }
        if self.config.console_url.is_empty() && !logins.any_succeeded {
            messages.push("the redirect URI and the scopes were not tried; set chronik.oidc.console.url, or log in \
                           at this node first".to_owned());
        }
        let needs_groups = acls.iter().any(Acl::is_of_group) && !logins.any_had_groups;
        if needs_groups && (logins.any_succeeded || provider.dialect() == Dialect::Google) {
            messages.push(format!(
                "no single sign-on has had the claim {} since this node's start, so people get the DENY of every \
                 group and the ALLOW of none; unless those people are in no group, check chronik.oidc.groups.claim \
                 and the provider",
                self.config.groups_claim
            ));
        }
        let usual = provider.scope(None);
        let own = self.scope(provider);
        let needs = [
            ("offline_access", true, "a refresh token"),
            ("groups", needs_groups, "groups"),
            (
                "profile",
                !own.contains("email") && claim == "sub",
                "showing that an account is still enabled",
            ),
            (
                if claim == "email" { claim } else { "profile" },
                claim != "sub" && !logins.any_succeeded,
                "a name",
            ),
        ];
        for (scope, is_needed, purpose) in needs {
            let has = |scopes: &str| scopes.split(' ').any(|listed| listed == scope);
            if is_needed && has(&usual) && !has(&own) && provider.dialect() != Dialect::Keycloak {
                messages.push(format!(
                    "chronik.oidc.scope lacks {scope}, which the provider needs for {purpose}"
                ));
            }
        }
        messages
            .into_iter()
            .map(|message| ("oidc_incomplete", message))
            .collect()
    }
}

/// Finds the DENY ACLs that a person can evade on a node with OAUTHBEARER. On such a node, a token that was issued to
/// another OAuth client authenticates the person as a `User:` principal instead of an `Oidc:` principal, possibly
/// without the person's groups.
pub fn escape_as_user(acls: &Acls, has_groups: bool) -> Option<Finding> {
    let grants = Vec::from_iter(
        acls.iter()
            .filter(|acl| acl.permission == Permission::Allow),
    );
    let open = Vec::from_iter(
        grants
            .iter()
            .filter(|grant| grant.principal == WILDCARD_PRINCIPAL),
    );
    let is_escapable = |denial: &&Acl| {
        open.iter().any(|grant| overlap(denial, grant))
            || (has_groups
                && !denial.is_of_group()
                && grants
                    .iter()
                    .any(|grant| grant.is_of_group() && overlap(denial, grant)))
    };
    let escapable = some_of(
        acls.iter()
            .filter(|acl| denies_people(acl))
            .filter(is_escapable),
    );
    (!escapable.is_empty()).then(|| ("escapable_deny", format!("a token of another client or scope has the rights of \
        User:* or of its groups without these DENYs; deny a group instead of an account, and take those rights from \
        User:*: {escapable}")))
}

fn denies_people(acl: &Acl) -> bool {
    acl.permission == Permission::Deny
        && (acl.is_of_group() || acl.principal.starts_with(Principal::OIDC_PREFIX))
}

/// Whether the two ACLs can apply to the same request. A DENY of Describe or DescribeConfigs overlaps with an ALLOW of
/// any operation, because allowing other operations implicitly allows those two.
fn overlap(deny: &Acl, allow: &Acl) -> bool {
    let covers = |wide: &Acl, narrow: &Acl| match wide.pattern_type {
        PatternType::Literal => wide.name == WILDCARD || wide.name == narrow.name,
        PatternType::Prefixed => narrow.name.starts_with(&wide.name),
    };
    deny.resource_type == allow.resource_type
        && (covers(deny, allow) || covers(allow, deny))
        && (matches!(
            deny.operation,
            AclOperation::Describe | AclOperation::DescribeConfigs
        ) || deny.operation == allow.operation
            || [deny.operation, allow.operation].contains(&AclOperation::All))
}

/// Whether the ACL allows more than reading one named resource.
fn is_broad(acl: &Acl) -> bool {
    acl.name == WILDCARD
        || acl.pattern_type == PatternType::Prefixed
        || acl.resource_type == ResourceType::Cluster
        || !matches!(
            acl.operation,
            AclOperation::Read | AclOperation::Describe | AclOperation::DescribeConfigs
        )
}
