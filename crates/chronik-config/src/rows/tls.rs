//! TLS.

use super::*;

rows! {
    Node LISTENER_SECURITY_PROTOCOL_MAP = "listener.security.protocol.map":
        String = text().default("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT")
            .mode(PerBroker),
        "Security protocol of each listener, as NAME:PROTOCOL pairs. A listener named after a protocol needs no \
         entry; while neither the map nor any TLS or SASL setting for clients is set, any other listener is \
         PLAINTEXT.";
    Node INTERNAL_TLS = "chronik.internal.tls": String = choice("off|accept|connect|require").default("off"),
        "TLS between nodes: off; accept (accept both, connect in plaintext); connect (accept both, connect with TLS); \
         or require, which TLS for clients implies in a new cluster. On a running cluster, go one step per rolling \
         restart.";
    Node HTTP_TLS = "chronik.http.tls": bool = boolean().default("false"),
        "Whether the HTTP listener and the schema registry serve HTTPS instead of HTTP. TLS for clients implies it in \
         a new cluster.";
    Node SSL_KEYSTORE_LOCATION = "ssl.keystore.location": String = path().mode(PerListener),
        "PEM, PKCS#12 or JKS file with the node's certificate chain and private key; reloaded when it changes.";
    Node SSL_KEY_LOCATION = "chronik.ssl.key.location": String = path(),
        "PEM file with the private key, if ssl.keystore.location holds only certificates; reloaded when it changes.";
    Node SSL_KEYSTORE_TYPE = "ssl.keystore.type": String = choice("JKS|PKCS12|PEM").default("JKS").mode(PerListener),
        "Format of the key store. The content decides whether it is PEM, PKCS#12 or JKS.";
    Node SSL_KEYSTORE_PASSWORD = "ssl.keystore.password": String = password().mode(PerListener),
        "Password of the key store.";
    Node SSL_KEY_PASSWORD = "ssl.key.password": String = password().mode(PerListener),
        "Password of the private key. Default: ssl.keystore.password.";
    Node SSL_KEYSTORE_CERTIFICATE_CHAIN = "ssl.keystore.certificate.chain": String = password().mode(PerListener),
        "The node's certificate chain as PEM text, instead of ssl.keystore.location.";
    Node SSL_KEYSTORE_KEY = "ssl.keystore.key": String = password().mode(PerListener),
        "The node's private key as PEM text.";
    Node SSL_TRUSTSTORE_LOCATION = "ssl.truststore.location": String = path().mode(PerListener),
        "PEM, PKCS#12 or JKS file with the CAs that sign the certificates of clients and other nodes; reloaded when \
         it changes.";
    Node SSL_TRUSTSTORE_TYPE = "ssl.truststore.type":
        String = choice("JKS|PKCS12|PEM").default("JKS").mode(PerListener),
        "Format of the trust store. The content decides whether it is PEM, PKCS#12 or JKS.";
    Node SSL_TRUSTSTORE_PASSWORD = "ssl.truststore.password": String = password().mode(PerListener),
        "Password of the trust store.";
    Node SSL_TRUSTSTORE_CERTIFICATES = "ssl.truststore.certificates": String = password().mode(PerListener),
        "The trusted certificates as PEM text, instead of ssl.truststore.location.";
    Node SSL_CLIENT_AUTH = "ssl.client.auth":
        String = choice("required|requested|none").default("none").mode(PerBroker),
        "Whether clients must or may present a certificate (mutual TLS). On a SASL_SSL listener, as in Kafka, and on \
         the HTTP listener it applies only with the listener's prefix.";
    Node SSL_PRINCIPAL_MAPPING_RULES = "ssl.principal.mapping.rules": String = text().default("DEFAULT"),
        "Rules that map the subject of a client certificate to a user name: RULE:PATTERN/REPLACEMENT/ with an \
         optional L or U, or DEFAULT for the whole subject. The first match applies.";
    Node SSL_ENABLED_PROTOCOLS = "ssl.enabled.protocols":
        String = text().reported_as(List).default("TLSv1.2,TLSv1.3").mode(PerBroker),
        "Allowed versions of TLS; versions before 1.2 are never used.";
    Node SSL_CIPHER_SUITES = "ssl.cipher.suites":
        String = text().reported_as(List).mode(PerBroker).null_on_brokers(false),
        "Allowed cipher suites, by their IANA names. Default: all with ECDHE and AES-GCM or ChaCha20-Poly1305; others \
         are never used.";
    Node SSL_ENDPOINT_IDENTIFICATION_ALGORITHM = "ssl.endpoint.identification.algorithm":
        String = choice("https|none|").default("https").mode(PerBroker),
        "Whether a node verifies that another node's certificate names the host that it connected to; empty or none \
         turns the check off.";
    Node PRINCIPAL_BUILDER_CLASS = "principal.builder.class":
        String = choice("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
            .reported_as(Class)
            .default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder").mode(PerBroker),
        "Only Kafka's default is accepted; use ssl.principal.mapping.rules to change principals.";
    Node SSL_ENGINE_FACTORY_CLASS = "ssl.engine.factory.class":
        String = choice("org.apache.kafka.common.security.ssl.DefaultSslEngineFactory|").reported_as(Class)
            .mode(PerBroker),
        "Only Kafka's default is accepted.";
}
