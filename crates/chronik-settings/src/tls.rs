//! The settings of listener protocols and TLS.

use std::str::FromStr;

use crate::setting::{Kind, Setting, plain};

/// The name of the internal listener in per-listener settings, as in `listener.name.chronik.internal.`.
pub const INTERNAL_LISTENER: &str = "chronik.internal";
/// The name of the HTTP listener in per-listener settings, as in `listener.name.chronik.http.`.
pub const HTTP_LISTENER: &str = "chronik.http";
/// The name of the schema registry's listener in logs. It has the TLS settings of the HTTP listener.
pub const REGISTRY_LISTENER: &str = "chronik.registry";

pub(crate) const INTERNAL_TLS: &str = "chronik.internal.tls";
pub(crate) const HTTP_TLS: &str = "chronik.http.tls";

/// `chronik.internal.tls`. Two nodes can communicate if their values are equal or adjacent in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum InternalTls {
    /// Plaintext only.
    Off,
    /// Accepts both plaintext and TLS, and connects in plaintext.
    Accept,
    /// Accepts both plaintext and TLS, and connects with TLS.
    Connect,
    /// TLS only.
    Require,
}

impl FromStr for InternalTls {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "off" => Ok(Self::Off),
            "accept" => Ok(Self::Accept),
            "connect" => Ok(Self::Connect),
            "require" => Ok(Self::Require),
            _ => Err(()),
        }
    }
}

const STORE_TYPE: Kind = Kind::Choice(&["JKS", "PKCS12", "PEM"]);
const PRINCIPAL_BUILDER: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
const ENGINE_FACTORY: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        "listener.security.protocol.map",
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        Kind::Text,
        "Security protocol of each listener, as NAME:PROTOCOL pairs. A listener named after a protocol needs no \
         entry; while neither the map nor any TLS or SASL setting for clients is set, any other listener is PLAINTEXT.",
    ),
    plain(
        INTERNAL_TLS,
        "off",
        Kind::Choice(&["off", "accept", "connect", "require"]),
        "TLS between nodes: off; accept (accept both, connect in plaintext); connect (accept both, connect with \
         TLS); or require, which TLS for clients implies in a new cluster. On a running cluster, go one step per \
         rolling restart.",
    ),
    plain(
        HTTP_TLS,
        "false",
        Kind::Bool,
        "Whether the HTTP listener and the schema registry serve HTTPS instead of HTTP. TLS for clients implies it in \
         a new cluster.",
    ),
    plain(
        "ssl.keystore.location",
        "",
        Kind::Path,
        "PEM, PKCS#12 or JKS file with the node's certificate chain and private key; reloaded when it changes.",
    ),
    plain(
        "chronik.ssl.key.location",
        "",
        Kind::Path,
        "PEM file with the private key, if ssl.keystore.location holds only certificates; reloaded when it changes.",
    ),
    plain(
        "ssl.keystore.type",
        "JKS",
        STORE_TYPE,
        "Format of the key store. The content decides whether it is PEM, PKCS#12 or JKS.",
    ),
    plain(
        "ssl.keystore.password",
        "",
        Kind::Password,
        "Password of the key store.",
    ),
    plain(
        "ssl.key.password",
        "",
        Kind::Password,
        "Password of the private key. Default: ssl.keystore.password.",
    ),
    plain(
        "ssl.keystore.certificate.chain",
        "",
        Kind::Password,
        "The node's certificate chain as PEM text, instead of ssl.keystore.location.",
    ),
    plain(
        "ssl.keystore.key",
        "",
        Kind::Password,
        "The node's private key as PEM text.",
    ),
    plain(
        "ssl.truststore.location",
        "",
        Kind::Path,
        "PEM, PKCS#12 or JKS file with the CAs that sign the certificates of clients and other nodes; reloaded when \
         it changes.",
    ),
    plain(
        "ssl.truststore.type",
        "JKS",
        STORE_TYPE,
        "Format of the trust store. The content decides whether it is PEM, PKCS#12 or JKS.",
    ),
    plain(
        "ssl.truststore.password",
        "",
        Kind::Password,
        "Password of the trust store.",
    ),
    plain(
        "ssl.truststore.certificates",
        "",
        Kind::Password,
        "The trusted certificates as PEM text, instead of ssl.truststore.location.",
    ),
    plain(
        "ssl.client.auth",
        "none",
        Kind::Choice(&["required", "requested", "none"]),
        "Whether clients must or may present a certificate (mutual TLS). On a SASL_SSL listener, as in Kafka, and on \
         the HTTP listener it applies only with the listener's prefix.",
    ),
    plain(
        "ssl.principal.mapping.rules",
        "DEFAULT",
        Kind::Text,
        "Rules that map the subject of a client certificate to a user name: RULE:PATTERN/REPLACEMENT/ with an \
         optional L or U, or DEFAULT for the whole subject. The first match applies.",
    ),
    plain(
        "ssl.enabled.protocols",
        "TLSv1.2,TLSv1.3",
        Kind::Text,
        "Allowed versions of TLS; versions before 1.2 are never used.",
    ),
    plain(
        "ssl.cipher.suites",
        "",
        Kind::Text,
        "Allowed cipher suites, by their IANA names. Default: all with ECDHE and AES-GCM or ChaCha20-Poly1305; \
         others are never used.",
    ),
    plain(
        "ssl.endpoint.identification.algorithm",
        "https",
        Kind::Choice(&["https", "none", ""]),
        "Whether a node verifies that another node's certificate names the host that it connected to; empty or none \
         turns the check off.",
    ),
    plain(
        "principal.builder.class",
        PRINCIPAL_BUILDER,
        Kind::Choice(&[PRINCIPAL_BUILDER]),
        "Only Kafka's default is accepted; use ssl.principal.mapping.rules to change principals.",
    ),
    plain(
        "ssl.engine.factory.class",
        "",
        Kind::Choice(&[ENGINE_FACTORY, ""]),
        "Only Kafka's default is accepted.",
    ),
];
