//! The rows of the settings table for SASL, the first admin, delegation tokens and the HTTP login.

use crate::setting::{Kind, Setting, plain};

const INT_MAX: i64 = i32::MAX as i64;
const POSITIVE: Kind = Kind::Int(1, i64::MAX);

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        "sasl.enabled.mechanisms",
        "SCRAM-SHA-256,SCRAM-SHA-512",
        Kind::Text,
        "Mechanisms that clients of a SASL listener may use: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER. \
         GSSAPI (Kerberos) is not supported.",
    ),
    plain(
        "sasl.jaas.config",
        "",
        Kind::Password,
        "JAAS entry of a mechanism: user_NAME=\"PASSWORD\" options list users of PLAIN, and ssl.* options configure \
         the connection to the JWKS endpoint of OAUTHBEARER.",
    ),
    plain(
        "sasl.server.callback.handler.class",
        "",
        Kind::Text,
        "Only Kafka's own handlers for PLAIN and SCRAM and its OAuthBearerValidatorCallbackHandler are accepted; \
         none is needed.",
    ),
    plain(
        "sasl.server.max.receive.size",
        "524288",
        Kind::Int(256, INT_MAX),
        "Maximum size of a request before the client has logged in, in bytes.",
    ),
    plain(
        "chronik.sasl.login.timeout.ms",
        "10000",
        Kind::Int(1, INT_MAX),
        "Time within which a client must complete a SASL login or re-authentication, in milliseconds.",
    ),
    plain(
        "connection.failed.authentication.delay.ms",
        "100",
        Kind::Int(0, INT_MAX),
        "Delay before the response to a failed login, in milliseconds.",
    ),
    plain(
        "connections.max.reauth.ms",
        "0",
        Kind::Int(-1, i64::MAX),
        "Maximum lifetime of a SASL session, in milliseconds; the client must re-authenticate within it. 0 sets no \
         maximum.",
    ),
    plain(
        "chronik.admin.user",
        "",
        Kind::Text,
        "Name of the first admin, which is a super user. Default: admin, if a password or credentials are set for it.",
    ),
    plain(
        "chronik.admin.password",
        "",
        Kind::Password,
        "Initial password of the first admin. It becomes SCRAM credentials once; a later password change or deletion \
         of the user stays in effect.",
    ),
    plain(
        "chronik.admin.password.file",
        "",
        Kind::Path,
        "File that contains chronik.admin.password.",
    ),
    plain(
        "chronik.admin.credentials.file",
        "",
        Kind::Path,
        "File with the first admin's salted SCRAM keys, as `chronik cluster init` writes it. It replaces \
         chronik.admin.password, so that no node has the password.",
    ),
    plain(
        "chronik.http.metrics.open",
        "false",
        Kind::Bool,
        "Whether /metrics is served without a login and without ACLs. The metrics name topics and groups.",
    ),
    plain(
        "chronik.http.allow.plaintext.logins",
        "false",
        Kind::Bool,
        "Whether the HTTP listener and the schema registry accept passwords and tokens without TLS from other \
         machines, such as a proxy that terminates TLS. It is implied in a cluster that was formed before 0.8.0.",
    ),
    plain(
        "chronik.registry.allow.anonymous",
        "false",
        Kind::Bool,
        "Whether the schema registry also serves clients without a login and without TLS, as a PLAINTEXT listener \
         does. They have the ACLs of User:ANONYMOUS. For the time in which a running cluster is being secured.",
    ),
    plain(
        "chronik.console.mode",
        "auto",
        Kind::Choice(&["auto", "read-only", "read-write", "off"]),
        "What the web console and its API allow. With auto, a user needs a login or a browser on the node's own \
         machine; --dev also lets other machines read. With read-only, anonymous users can read from anywhere; with \
         read-write, they can also make changes. ACLs apply in every mode.",
    ),
    plain(
        "chronik.console.hosts",
        "",
        Kind::Text,
        "Further host names under which the console, and an HTTP listener or schema registry on loopback, are \
         served, separated by commas, or * for any. IP addresses, localhost, the machine's name and the node's \
         advertised hosts always work.",
    ),
    plain(
        "sasl.oauthbearer.jwks.endpoint.url",
        "",
        Kind::Text,
        "Location of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens: an https, http or file URL.",
    ),
    plain(
        "sasl.oauthbearer.expected.issuer",
        "",
        Kind::Text,
        "Value that a token's iss claim must have; required for OAUTHBEARER.",
    ),
    plain(
        "sasl.oauthbearer.expected.audience",
        "",
        Kind::Text,
        "Comma-separated audiences, one of which a token's aud claim must contain; required for OAUTHBEARER.",
    ),
    plain(
        "sasl.oauthbearer.allow.unverified.issuer",
        "false",
        Kind::Bool,
        "Whether sasl.oauthbearer.expected.issuer may be unset. A token with any iss claim, or none, is then accepted.",
    ),
    plain(
        "sasl.oauthbearer.allow.unverified.audience",
        "false",
        Kind::Bool,
        "Whether sasl.oauthbearer.expected.audience may be unset. A token with any aud claim, or none, is then \
         accepted.",
    ),
    plain(
        "sasl.oauthbearer.sub.claim.name",
        "sub",
        Kind::Text,
        "Claim of a token that holds the user name.",
    ),
    plain(
        "chronik.sasl.oauthbearer.groups.claim",
        "",
        Kind::Text,
        "Claim of a token that lists the user's groups, such as groups or realm_access.roles. With it, ACLs of \
         Group:NAME apply.",
    ),
    plain(
        "sasl.oauthbearer.clock.skew.seconds",
        "30",
        Kind::Int(0, INT_MAX),
        "Allowed clock difference between the node and the identity provider, in seconds.",
    ),
    plain(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        "3600000",
        POSITIVE,
        "Interval between refreshes of the JWKS, in milliseconds. A token with an unknown key also causes one, at \
         most once a second.",
    ),
    plain(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        "100",
        POSITIVE,
        "Initial backoff after a failed fetch of the JWKS, in milliseconds.",
    ),
    plain(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        "10000",
        POSITIVE,
        "Maximum backoff after a failed fetch of the JWKS, in milliseconds.",
    ),
    plain(
        "sasl.oauthbearer.jwt.validator.class",
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        Kind::Text,
        "Only Kafka's DefaultJwtValidator and BrokerJwtValidator are accepted.",
    ),
    plain(
        "delegation.token.secret.key",
        "",
        Kind::Password,
        "Secret from which the HMACs of delegation tokens are computed; use the same value on every node. Unset, \
         delegation tokens are disabled.",
    ),
    plain(
        "delegation.token.max.lifetime.ms",
        "604800000",
        POSITIVE,
        "Time after its creation beyond which a delegation token cannot be renewed, in milliseconds.",
    ),
    plain(
        "delegation.token.expiry.time.ms",
        "86400000",
        POSITIVE,
        "Time after its creation or renewal at which a delegation token expires, in milliseconds.",
    ),
    plain(
        "delegation.token.expiry.check.interval.ms",
        "3600000",
        POSITIVE,
        "Interval between removals of expired delegation tokens from the metadata, in milliseconds.",
    ),
];
