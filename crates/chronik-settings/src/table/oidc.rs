//! The rows of the settings table for single sign-on.

use crate::setting::{Kind, Setting, plain};

/// The setting that turns single sign-on on.
pub const ISSUER: &str = "chronik.oidc.issuer";
pub(crate) const CLIENT_ID: &str = "chronik.oidc.client.id";
pub(crate) const SECRET: &str = "chronik.oidc.client.secret";
pub(crate) const SECRET_FILE: &str = "chronik.oidc.client.secret.file";
pub(crate) const CONSOLE_URL: &str = "chronik.oidc.console.url";
pub(crate) const PROVIDER_NAME: &str = "chronik.oidc.provider.name";
pub(crate) const SCOPE: &str = "chronik.oidc.scope";
pub(crate) const NAME_CLAIM: &str = "chronik.oidc.name.claim";
pub(crate) const GROUPS_CLAIM: &str = "chronik.oidc.groups.claim";
pub(crate) const CLI_CLIENT_ID: &str = "chronik.oidc.cli.client.id";
pub(crate) const LOGIN_PARAMETERS: &str = "chronik.oidc.login.parameters";
pub(crate) const APPLICATION_USERS: &str = "chronik.oidc.application.users";
pub(crate) const TRUSTSTORE: &str = "chronik.oidc.truststore.location";
pub(crate) const REFRESH_INTERVAL: &str = "chronik.oidc.refresh.interval.ms";

/// The default OIDC client id with which `chronik login` requests tokens.
pub const DEFAULT_CLI_CLIENT: &str = "chronik-cli";

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        ISSUER,
        "",
        Kind::Text,
        "Issuer URL of an OpenID Connect provider. It turns on single sign-on, whose users are the principals \
         Oidc:NAME.",
    ),
    plain(
        CLIENT_ID,
        "",
        Kind::Text,
        "Id of the console's client at the provider. Applications must use other clients.",
    ),
    plain(
        SECRET,
        "",
        Kind::Password,
        "Secret of chronik.oidc.client.id.",
    ),
    plain(
        SECRET_FILE,
        "",
        Kind::Path,
        "File that contains chronik.oidc.client.secret; a change applies without a restart.",
    ),
    plain(
        CONSOLE_URL,
        "",
        Kind::Text,
        "URL at which users open the console. The provider must allow the redirect URI URL/oidc-callback. Default: \
         that of the page on which a login begins.",
    ),
    plain(
        PROVIDER_NAME,
        "",
        Kind::Text,
        "Name of the provider on the console's login button. Default: the issuer's host.",
    ),
    plain(
        SCOPE,
        "",
        Kind::Text,
        "Scopes that the console requests besides the usual ones, separated by spaces or commas. A list with openid, \
         profile, email or offline_access replaces those.",
    ),
    plain(
        NAME_CLAIM,
        "sub",
        Kind::Text,
        "Claim that holds the NAME of Oidc:NAME. It must be unique, and users must not be able to change it.",
    ),
    plain(
        GROUPS_CLAIM,
        "",
        Kind::Text,
        "Claim that lists the groups of a single sign-on. Default: chronik.sasl.oauthbearer.groups.claim, or else \
         groups, with Cognito's and Zitadel's claims as fallbacks.",
    ),
    plain(
        CLI_CLIENT_ID,
        DEFAULT_CLI_CLIENT,
        Kind::Text,
        "Id of the provider's client for `chronik login`. On a listener with OAUTHBEARER, its tokens are single \
         sign-ons too.",
    ),
    plain(
        APPLICATION_USERS,
        "",
        Kind::Text,
        "Comma-separated names that OAuth tokens may have although they are those of super users or, with single \
         sign-on, of users with a password. Other such tokens are refused.",
    ),
    plain(
        LOGIN_PARAMETERS,
        "",
        Kind::Text,
        "Further parameters for the provider's login page, as a query, such as access_type=offline&prompt=consent.",
    ),
    plain(
        TRUSTSTORE,
        "",
        Kind::Path,
        "PEM file with the CA certificates that verify the provider, also for a listener's JWKS at the issuer's \
         host. Default: the system's.",
    ),
    plain(
        REFRESH_INTERVAL,
        "180000",
        Kind::Int(500, 180_000),
        "Interval at which the provider must confirm a console session that is in use, in milliseconds. A \
         confirmation holds for three intervals.",
    ),
];
