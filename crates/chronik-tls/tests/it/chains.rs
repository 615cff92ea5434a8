//! Tests which of the certificate chains from openssl and keytool are accepted.

use chronik_tls::rustls::pki_types::CertificateDer;
use chronik_tls::{ClientAuth, Role, TlsContext, TlsSettings};

use crate::stores::{handshake, settings};

/// A time in 2033, in seconds since 1970.
pub(crate) const NOW: u64 = 2_000_000_000;

const ACCEPTED: [&str; 16] = [
    "p256-sha512",
    "p384-sha512",
    "p521-sha256",
    "p521-sha384",
    "p521-sha512",
    "rsa-sha512",
    "ed25519-signed",
    "pss-digest-salt",
    "pss-longest-salt",
    "pss-key-signed",
    "v1-by-upper",
    "v1-by-lower",
    "ca-true",
    "critical-policies",
    "any-usage",
    "address-only",
];

/// The settings of the other end of a test connection, which has an ordinary certificate and trusts the roots of all
/// test chains.
fn verifier() -> TlsSettings {
    settings("openssl.p12", "", "chains/cas.pem")
}

fn chain(name: &str) -> Vec<CertificateDer<'static>> {
    let loaded = settings("", "", &format!("chains/{name}.pem")).load();
    loaded.unwrap().trusted().to_vec()
}

fn check(chain: &[CertificateDer<'_>]) -> Result<(), String> {
    let settings = settings("node.pem", "node-key.pem", "chains/cas.pem");
    let context = TlsContext::new(settings, ClientAuth::Required, Role::Peer).unwrap();
    context.stores().check_peer(chain, Some("localhost"), NOW)
}

#[track_caller]
fn assert_connects_both_ways(tested: &TlsSettings, mut other: TlsSettings, protocol: &str) {
    other.protocols = vec![protocol.to_owned()];
    for (client, server) in [(tested, &other), (&other, tested)] {
        let outcome = handshake(client, server, "localhost");
        assert_eq!(outcome, Ok(()), "{tested:?} {protocol}");
    }
}

#[test]
fn the_ordinary_chains_of_openssl_identify_clients_and_servers() {
    for (name, protocol) in ACCEPTED.iter().zip(["TLSv1.2", "TLSv1.3"].iter().cycle()) {
        let tested = settings(&format!("chains/{name}.pem"), "chains/key.pem", "root.pem");
        assert_connects_both_ways(&tested, verifier(), protocol);
    }
}

#[test]
fn p521_keys_and_the_keys_of_jks_stores_sign_handshakes() {
    let mut jks = settings("chains/node.jks", "", "trust.jks");
    jks.key_password = Some("key-secret".to_owned());
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let p521 = settings("chains/p521-key.pem", "", "root.pem");
        assert_connects_both_ways(&p521, verifier(), protocol);
        assert_connects_both_ways(&jks, verifier(), protocol);
    }
}

#[test]
fn a_changed_certificate_or_signature_is_refused() {
    for name in ACCEPTED {
        let chain = chain(name);
        let leaf = &chain[0];
        let subject = leaf.windows(9).position(|bytes| bytes == b"localhost");
        for index in [subject.unwrap(), leaf.len() - 1] {
            let mut changed = chain.clone();
            let mut bytes = leaf.to_vec();
            bytes[index] ^= 0x20;
            changed[0] = bytes.into();
            let error = check(&changed).unwrap_err();
            assert!(error.contains("not signed by a CA"), "{name}: {error}");
        }
    }
}

#[test]
fn a_chain_that_breaks_a_rule_is_refused_with_the_cause() {
    for (name, cause) in [
        ("v1-by-no-ca", "not signed by a CA"),
        ("v1-by-version-1", "not signed by a CA"),
        ("v1-by-no-signer", "not signed by a CA"),
        ("v1-by-too-low", "not signed by a CA"),
        ("v1-by-expired", "has expired"),
        ("v1-by-limited", "is not accepted"),
        ("v1-by-constrained", "is not accepted"),
        ("critical-unknown", "CriticalExtension"),
        ("server-only", "usage clientAuth"),
        ("client-only", "usage serverAuth"),
        ("other-host", "does not name the host localhost"),
        ("rsa-sha1", "SHA-256"),
        ("rsa1024-sha256", "at least 2048 bits"),
        ("short-key", "fewer than 2048 bits"),
    ] {
        let error = check(&chain(name)).expect_err(name);
        assert!(error.contains(cause), "{name}: {error}");
    }
    let complete = chain("v1-by-lower");
    assert_eq!(check(&complete), Ok(()));
    assert!(check(&complete[..2]).is_err());
}
