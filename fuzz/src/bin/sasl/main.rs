//! Fuzzes SASL messages: PLAIN, both messages of a SCRAM client, OAUTHBEARER with its JWT, and a JWKS. The first byte
//! selects the message type.
//!
//! The parsers are included by path, which keeps their crate's dependencies out of this build.

#![no_main]
#![allow(dead_code, reason = "only the parsers are fuzzed")]

// This crate stands in for `chronik_settings`, and provides the few settings that the included modules need.
extern crate self as chronik_settings;

#[path = "../../../../crates/chronik-security/src/sasl"]
mod sasl {
    pub(crate) mod failure;
    pub(crate) mod jwt;
    pub(crate) mod keys;
    pub(crate) mod oauthbearer;
    pub(crate) mod plain;
    pub(crate) mod scram;
    pub(crate) use crate::settings::sasl::{Mechanism, OAuthConfig};
}
mod settings;

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_controller::{ScramCredential, ScramMechanism, SecretBytes};
use chronik_types::Timestamp;
use ring::signature::{Ed25519KeyPair, KeyPair};

use self::sasl::jwt::KeySet;
use self::sasl::oauthbearer::Bearer;
use self::sasl::scram::ClientFirst;
use self::settings::sasl::OAuthConfig;

const HEADER: &[u8] = br#"{"alg":"EdDSA"}"#;
const CLAIMS: &[u8] = br#""iss":"i","aud":"a","sub":"s","exp":2000"#;

/// An identity provider's signing key, and the key set with which a node verifies its tokens.
static PROVIDER: LazyLock<(Ed25519KeyPair, KeySet)> = LazyLock::new(|| {
    let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("the seed has 32 bytes");
    let public = URL_SAFE_NO_PAD.encode(key.public_key());
    let jwks = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{public}"}}]}}"#);
    let keys = KeySet::parse(jwks.as_bytes()).expect("it is a JWKS");
    assert!(verify(
        &keys,
        &signed(&key, HEADER, &[b"{", CLAIMS, b"}"].concat())
    ));
    (key, keys)
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [kind, message @ ..] = input else {
        return;
    };
    let (key, keys) = &*PROVIDER;
    match kind % 7 {
        0 => _ = sasl::plain::parse(message),
        1 => scram(message, b"c=biws,r=cs,p=AAAA"),
        2 => scram(b"n,,n=user,r=c", message),
        3 => {
            if let Ok(bearer) = Bearer::parse(message) {
                let _ = bearer.check_subject("s");
                assert!(!verify(keys, bearer.token), "a forged token is accepted");
            }
        }
        // These tokens are signed with the provider's key, so that the fuzzer reaches the checks that follow the
        // signature check.
        4 => _ = verify(keys, &signed(key, message, b"{}")),
        5 => {
            _ = verify(
                keys,
                &signed(key, HEADER, &[b"{", CLAIMS, message, b"}"].concat()),
            )
        }
        _ => drop(KeySet::parse(message)),
    }
});

/// Runs a SCRAM exchange. Authentication must always fail, because no password matches the stored key of the credential
/// below.
fn scram(first: &[u8], last: &[u8]) {
    let credential = ScramCredential {
        salt: SecretBytes(vec![1; 16]),
        iterations: 4096,
        stored_key: SecretBytes(vec![2; 32]),
        server_key: SecretBytes(vec![3; 32]),
    };
    if let Ok(first) = ClientFirst::parse(first) {
        let challenge = first.challenge(ScramMechanism::Sha256, credential, "s");
        assert!(
            challenge.verify(last).is_err(),
            "a forged proof is accepted"
        );
    }
}

fn signed(key: &Ed25519KeyPair, header: &[u8], payload: &[u8]) -> String {
    let text = [header, payload]
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .join(".");
    format!(
        "{text}.{}",
        URL_SAFE_NO_PAD.encode(key.sign(text.as_bytes()))
    )
}

fn verify(keys: &KeySet, token: &str) -> bool {
    let config = OAuthConfig {
        issuer: "i".to_owned(),
        audiences: vec!["a".to_owned()],
        subject_claim: "sub".to_owned(),
        groups_claim: Some("groups".to_owned()),
        clock_skew_ms: 30_000,
    };
    keys.verify(token, &config, Timestamp::from_millis(1_000_000))
        .is_ok()
}
