//! Logins, ACLs and the console.

use super::*;

rows! {
    Node AUTHORIZER_CLASS_NAME = "authorizer.class.name": String = text().null_on_brokers(false),
        "Set to org.apache.kafka.metadata.authorizer.StandardAuthorizer to check every request against the ACLs. That \
         is implied in a cluster that requires ACLs, and in a new cluster with an admin. Empty, every client has full \
         access.";
    Node SUPER_USERS = "super.users": String = text(),
        "Principals that may do everything whatever the ACLs say, separated by semicolons, such as \
         User:admin;User:backup.";
    Node ALLOW_EVERYONE_IF_NO_ACL_FOUND = "allow.everyone.if.no.acl.found": bool = boolean().default("false"),
        "Allow every client to use a resource that no ACL covers.";
    Node SASL_ENABLED_MECHANISMS = "sasl.enabled.mechanisms":
        String = text().reported_as(List).default("SCRAM-SHA-256,SCRAM-SHA-512").mode(PerBroker),
        "Mechanisms that clients of a SASL listener may use: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER. \
         GSSAPI (Kerberos) is not supported.";
    Node SASL_JAAS_CONFIG = "sasl.jaas.config": String = password().mode(PerBroker),
        "JAAS entry of a mechanism: user_NAME=\"PASSWORD\" options list users of PLAIN, and ssl.* options configure \
         the connection to the JWKS endpoint of OAUTHBEARER.";
    Node SASL_SERVER_CALLBACK_HANDLER_CLASS = "sasl.server.callback.handler.class": String = text().reported_as(Class),
        "Only Kafka's own handlers for PLAIN and SCRAM and its OAuthBearerValidatorCallbackHandler are accepted; none \
         is needed.";
    Node SASL_SERVER_MAX_RECEIVE_SIZE = "sasl.server.max.receive.size": u64 = int(256, MAX).default("524288"),
        "Maximum size of a request before the client has logged in, in bytes.";
    Node SASL_LOGIN_TIMEOUT_MS = "chronik.sasl.login.timeout.ms": u64 = int(1, MAX).default("10000"),
        "Time within which a client must complete a SASL login or re-authentication, in milliseconds.";
    Node CONNECTION_FAILED_AUTHENTICATION_DELAY_MS = "connection.failed.authentication.delay.ms":
        u64 = int(0, MAX).default("100"),
        "Delay before the response to a failed login, in milliseconds.";
    Node CONNECTIONS_MAX_REAUTH_MS = "connections.max.reauth.ms": i64 = long(-1, MAX).default("0"),
        "Maximum lifetime of a SASL session, in milliseconds; the client must re-authenticate within it. 0 sets no \
         maximum.";
    Node ADMIN_USER = "chronik.admin.user": String = text(),
        "Name of the first admin, which is a super user. Default: admin, if a password or credentials are set for it.";
    Node ADMIN_PASSWORD = "chronik.admin.password": String = password(),
        "Initial password of the first admin. It becomes SCRAM credentials once; a later password change or deletion \
         of the user stays in effect.";
    Node ADMIN_PASSWORD_FILE = "chronik.admin.password.file": String = path(),
        "File that contains chronik.admin.password.";
    Node ADMIN_CREDENTIALS_FILE = "chronik.admin.credentials.file": String = path(),
        "File with the first admin's salted SCRAM keys, as `chronik cluster init` writes it. It replaces \
         chronik.admin.password, so that no node has the password.";
    Node HTTP_METRICS_OPEN = "chronik.http.metrics.open": bool = boolean().default("false"),
        "Whether /metrics is served without a login and without ACLs. The metrics name topics and groups.";
    Node HTTP_ALLOW_PLAINTEXT_LOGINS = "chronik.http.allow.plaintext.logins": bool = boolean().default("false"),
        "Whether the HTTP listener and the schema registry accept passwords and tokens without TLS from other \
         machines, such as a proxy that terminates TLS. It is implied in a cluster that was formed before 0.8.0.";
    Node REGISTRY_ALLOW_ANONYMOUS = "chronik.registry.allow.anonymous": bool = boolean().default("false"),
        "Whether the schema registry also serves clients without a login and without TLS, as a PLAINTEXT listener \
         does. They have the ACLs of User:ANONYMOUS. For the time in which a running cluster is being secured.";
    Node CONSOLE_MODE = "chronik.console.mode": String = choice("auto|read-only|read-write|off").default("auto"),
        "What the web console and its API allow. With auto, a user needs a login or a browser on the node's own \
         machine; --dev also lets other machines read. With read-only, anonymous users can read from anywhere; with \
         read-write, they can also make changes and write records over HTTP. Users with a login can write records \
         over HTTP in every mode, and ACLs always apply.";
    Node CONSOLE_HOSTS = "chronik.console.hosts": String = text(),
        "Further host names under which the console, and an HTTP listener or schema registry on loopback, are served, \
         separated by commas, or * for any. IP addresses, localhost, the machine's name and the node's advertised \
         hosts always work.";
    Node SASL_OAUTHBEARER_JWKS_ENDPOINT_URL = "sasl.oauthbearer.jwks.endpoint.url": String = text(),
        "Location of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens: an https, http or file URL.";
    Node SASL_OAUTHBEARER_EXPECTED_ISSUER = "sasl.oauthbearer.expected.issuer": String = text(),
        "Value that a token's iss claim must have; required for OAUTHBEARER.";
    Node SASL_OAUTHBEARER_EXPECTED_AUDIENCE = "sasl.oauthbearer.expected.audience":
        String = text().reported_as(List).null_on_brokers(false),
        "Comma-separated audiences, one of which a token's aud claim must contain; required for OAUTHBEARER.";
    Node SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER = "sasl.oauthbearer.allow.unverified.issuer":
        bool = boolean().default("false"),
        "Whether sasl.oauthbearer.expected.issuer may be unset. A token with any iss claim, or none, is then \
         accepted.";
    Node SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE = "sasl.oauthbearer.allow.unverified.audience":
        bool = boolean().default("false"),
        "Whether sasl.oauthbearer.expected.audience may be unset. A token with any aud claim, or none, is then \
         accepted.";
    Node SASL_OAUTHBEARER_SUB_CLAIM_NAME = "sasl.oauthbearer.sub.claim.name": String = text().default("sub"),
        "Claim of a token that holds the user name.";
    Node SASL_OAUTHBEARER_GROUPS_CLAIM = "chronik.sasl.oauthbearer.groups.claim": String = text(),
        "Claim of a token that lists the user's groups, such as groups or realm_access.roles. With it, ACLs of \
         Group:NAME apply.";
    Node SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS = "sasl.oauthbearer.clock.skew.seconds": u64 = int(0, MAX).default("30"),
        "Allowed clock difference between the node and the identity provider, in seconds.";
    Node SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS = "sasl.oauthbearer.jwks.endpoint.refresh.ms":
        u64 = long(1, MAX).default("3600000"),
        "Interval between refreshes of the JWKS, in milliseconds. A token with an unknown key also causes one, at \
         most once a second.";
    Node SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS = "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms":
        u64 = long(1, MAX).default("100"),
        "Initial backoff after a failed fetch of the JWKS, in milliseconds.";
    Node SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS = "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms":
        u64 = long(1, MAX).default("10000"),
        "Maximum backoff after a failed fetch of the JWKS, in milliseconds.";
    Node SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS = "sasl.oauthbearer.jwt.validator.class":
        String = text().reported_as(Class).default("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"),
        "Only Kafka's DefaultJwtValidator and BrokerJwtValidator are accepted.";
    Node DELEGATION_TOKEN_SECRET_KEY = "delegation.token.secret.key": String = password(),
        "Secret from which the HMACs of delegation tokens are computed; use the same value on every node. Unset, \
         delegation tokens are disabled.";
    Node DELEGATION_TOKEN_MAX_LIFETIME_MS = "delegation.token.max.lifetime.ms": u64 = long(1, MAX).default("604800000"),
        "Time after its creation beyond which a delegation token cannot be renewed, in milliseconds.";
    Node DELEGATION_TOKEN_EXPIRY_TIME_MS = "delegation.token.expiry.time.ms": u64 = long(1, MAX).default("86400000"),
        "Time after its creation or renewal at which a delegation token expires, in milliseconds.";
    Node DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS = "delegation.token.expiry.check.interval.ms":
        u64 = long(1, MAX).default("3600000"),
        "Interval between removals of expired delegation tokens from the metadata, in milliseconds.";
    Node OIDC_ISSUER = "chronik.oidc.issuer": String = text(),
        "Issuer URL of an OpenID Connect provider. It turns on single sign-on, whose users are the principals \
         Oidc:NAME.";
    Node OIDC_CLIENT_ID = "chronik.oidc.client.id": String = text(),
        "Id of the console's client at the provider. Applications must use other clients.";
    Node OIDC_CLIENT_SECRET = "chronik.oidc.client.secret": String = password(),
        "Secret of chronik.oidc.client.id.";
    Node OIDC_CLIENT_SECRET_FILE = "chronik.oidc.client.secret.file": String = path(),
        "File that contains chronik.oidc.client.secret; a change applies without a restart.";
    Node OIDC_CONSOLE_URL = "chronik.oidc.console.url": String = text(),
        "URL at which users open the console. The provider must allow the redirect URI URL/oidc-callback. Default: \
         that of the page on which a login begins.";
    Node OIDC_PROVIDER_NAME = "chronik.oidc.provider.name": String = text(),
        "Name of the provider on the console's login button. Default: the issuer's host.";
    Node OIDC_SCOPE = "chronik.oidc.scope": String = text(),
        "Scopes that the console requests besides the usual ones, separated by spaces or commas. A list with openid, \
         profile, email or offline_access replaces those.";
    Node OIDC_NAME_CLAIM = "chronik.oidc.name.claim": String = text().default("sub"),
        "Claim that holds the NAME of Oidc:NAME. It must be unique, and users must not be able to change it.";
    Node OIDC_GROUPS_CLAIM = "chronik.oidc.groups.claim": String = text(),
        "Claim that lists the groups of a single sign-on. Default: chronik.sasl.oauthbearer.groups.claim, or else \
         groups, with Cognito's and Zitadel's claims as fallbacks.";
    Node OIDC_CLI_CLIENT_ID = "chronik.oidc.cli.client.id": String = text().default("chronik-cli"),
        "Id of the provider's client for `chronik login`. On a listener with OAUTHBEARER, its tokens are single \
         sign-ons too.";
    Node OIDC_APPLICATION_USERS = "chronik.oidc.application.users": String = text(),
        "Comma-separated names that OAuth tokens may have although they are those of super users or, with single \
         sign-on, of users with a password. Other such tokens are refused.";
    Node OIDC_LOGIN_PARAMETERS = "chronik.oidc.login.parameters": String = text(),
        "Further parameters for the provider's login page, as a query, such as access_type=offline&prompt=consent.";
    Node OIDC_TRUSTSTORE_LOCATION = "chronik.oidc.truststore.location": String = path(),
        "PEM file with the CA certificates that verify the provider, also for a listener's JWKS at the issuer's host. \
         Default: the system's.";
    Node OIDC_REFRESH_INTERVAL_MS = "chronik.oidc.refresh.interval.ms": u64 = int(500, 180_000).default("180000"),
        "Interval at which the provider must confirm a console session that is in use, in milliseconds. A \
         confirmation holds for three intervals.";
    Node CONSOLE_REGISTRY_URL = "chronik.console.registry.url": String = text(),
        "http or https URL of an external schema registry, which the console and the tables then use instead of the \
         built-in one.";
    Node CONSOLE_REGISTRY_USER = "chronik.console.registry.user": String = text(),
        "User name or API key with which the console and the tables log in to the external schema registry.";
    Node CONSOLE_REGISTRY_PASSWORD = "chronik.console.registry.password": String = password(),
        "Password of chronik.console.registry.user.";
    Node CONSOLE_REGISTRY_PASSWORD_FILE = "chronik.console.registry.password.file": String = path(),
        "File that contains chronik.console.registry.password; a change applies without a restart.";
    Node CONSOLE_REGISTRY_TRUSTSTORE_LOCATION = "chronik.console.registry.truststore.location": String = path(),
        "PEM file with the CA certificates that verify the external schema registry. Default: the system's.";
}
