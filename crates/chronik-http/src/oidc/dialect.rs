//! The provider-specific behaviour that goes beyond the standard. A provider is recognised by the paths of its
//! endpoints, which stay the same under a custom domain.

use super::Provider;

const STANDARD_SCOPES: [&str; 4] = ["openid", "profile", "email", "offline_access"];

/// A provider that needs special handling.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// Keycloak advertises scopes that a client may not be allowed to use. The `offline_access` scope is not requested
    /// by default, because an offline token requires a role and stays valid after a logout at Keycloak.
    Keycloak,
    /// Entra ID accepts only one `prompt` value, and its UserInfo response has no groups.
    Entra,
    /// Google has its own parameters for requesting a refresh token, and issues only opaque access tokens.
    Google,
    /// Cognito does not allow a newly registered client to use the `profile` scope. It sends every user attribute if
    /// only the `openid` scope is requested.
    Cognito,
    /// Okta's access tokens have a different `sub` than its ID tokens.
    Okta,
    /// Any other provider.
    Standard,
}

impl Provider {
    /// Detects the provider's [`Dialect`] from its discovery document.
    pub fn dialect(&self) -> Dialect {
        let signs = [
            (
                "token_endpoint",
                "/protocol/openid-connect/token",
                Dialect::Keycloak,
            ),
            ("token_endpoint", "/oauth2/v2.0/token", Dialect::Entra),
            ("issuer", "/v2.0", Dialect::Entra),
            ("jwks_uri", "/v1/keys", Dialect::Okta),
            (
                "authorization_endpoint",
                "/o/oauth2/v2/auth",
                Dialect::Google,
            ),
            ("userinfo_endpoint", "/oauth2/userInfo", Dialect::Cognito),
        ];
        let found = signs.into_iter().find(|(name, end, _)| {
            self.document[name]
                .as_str()
                .is_some_and(|url| url.ends_with(end))
        });
        found.map_or(Dialect::Standard, |(_, _, dialect)| dialect)
    }

    /// Returns the scopes to request: the `chosen` scopes, plus the default scopes that provide the user's name, the
    /// user's groups and a refresh token. If `chosen` contains a standard scope, `openid` is the only default scope
    /// that is added.
    pub fn scope(&self, chosen: Option<&str>) -> String {
        let chosen = chosen.unwrap_or_default().split([' ', ',']);
        let usual = match self.dialect() {
            _ if chosen.clone().any(|scope| STANDARD_SCOPES.contains(&scope)) => "",
            Dialect::Cognito => "",
            Dialect::Keycloak => "profile email",
            Dialect::Entra | Dialect::Google | Dialect::Okta | Dialect::Standard => {
                "profile email offline_access groups"
            }
        };
        let mut scopes = vec!["openid"];
        for scope in usual
            .split(' ')
            .filter(|scope| self.lists("scopes_supported", scope))
            .chain(chosen)
        {
            if !scope.is_empty() && !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }
        scopes.join(" ")
    }

    /// The `prompt` parameter of a login. After a logout, the provider must not log the same user in again without
    /// prompting.
    pub fn prompt(&self, chosen: &str, follows_logout: bool) -> String {
        let has_consent = chosen.split(' ').any(|value| value == "consent");
        let prompt = match (self.dialect(), follows_logout) {
            (Dialect::Google, false) if !chosen.contains("select_account") => "consent",
            (Dialect::Google, _) => "consent select_account",
            (_, false) => chosen,
            (dialect, true) if has_consent && dialect != Dialect::Entra => "consent login",
            (_, true) => "login",
        };
        prompt.to_owned()
    }

    /// Whether the provider is Entra ID, or `scope` names an API in Entra ID's syntax.
    pub fn is_entra(&self, scope: &str) -> bool {
        self.dialect() == Dialect::Entra || scope.contains("api://") || scope.contains("/.default")
    }
}
