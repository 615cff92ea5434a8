//! Tests of valid tokens, and of each reason for rejecting a token. The tokens in `rsa.json` were signed with OpenSSL.

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::json;

use super::*;

const NOW: Timestamp = Timestamp::from_millis(1_000_000);

fn config() -> OAuthConfig {
    OAuthConfig {
        issuer: "issuer".to_owned(),
        audiences: vec!["other".to_owned(), "kafka".to_owned()],
        subject_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
        ..OAuthConfig::default()
    }
}

struct Provider(EcdsaKeyPair);

impl Provider {
    fn new() -> Self {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap())
    }

    /// Returns a key set with the provider's key, to which the fields in `more` are added.
    fn keys(&self, more: &Value) -> KeySet {
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| URL_SAFE_NO_PAD.encode(part));
        let key = json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y});
        KeySet::parse(json!({"keys": [with(key, more)]}).to_string().as_bytes()).unwrap()
    }

    /// A valid token, with these fields replaced.
    fn sign(&self, header: &Value, claims: &Value) -> String {
        let valid = json!({"iss": "issuer", "aud": ["x", "kafka"], "sub": "alice", "exp": 2000});
        let parts = [
            with(json!({"alg": "ES256", "kid": "k"}), header),
            with(valid, claims),
        ];
        let signed = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self
            .0
            .sign(&SystemRandom::new(), signed.as_bytes())
            .unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn with(mut object: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().into_iter().flatten() {
        object[name] = value.clone();
    }
    object
}

#[test]
fn rsa_tokens_of_another_implementation_are_accepted_unless_changed() {
    let sample = include_bytes!("rsa.json");
    let keys = KeySet::parse(sample).unwrap();
    let sample: Value = serde_json::from_slice(sample).unwrap();
    for index in 0..2 {
        let token = sample["tokens"][index].as_str().unwrap();
        assert_eq!(keys.verify(token, &config(), NOW).unwrap().subject, "alice");
        let changed = token.replacen(".e", ".f", 1);
        assert_eq!(
            keys.verify(&changed, &config(), NOW),
            Err(TokenError::Signature)
        );
    }
}

#[test]
fn each_claim_is_checked() {
    let provider = Provider::new();
    let keys = provider.keys(&Value::Null);
    for (claims, expected) in [
        (json!({}), Ok(2_000_000)),
        (json!({"exp": 971, "nbf": 1030}), Ok(1_001_000)),
        (json!({"exp": 970}), Err(TokenError::Expired)),
        (json!({"exp": null}), Err(TokenError::Malformed)),
        (json!({"nbf": 1031}), Err(TokenError::NotYetValid)),
        (json!({"iss": "issuer2"}), Err(TokenError::Issuer)),
        (json!({"iss": null}), Err(TokenError::Issuer)),
        (json!({"aud": "x"}), Err(TokenError::Audience)),
        (json!({"aud": null}), Err(TokenError::Audience)),
        (json!({"sub": " "}), Err(TokenError::Subject)),
    ] {
        let verified = keys.verify(&provider.sign(&Value::Null, &claims), &config(), NOW);
        assert_eq!(verified.map(|c| c.expiry.as_millis()), expected, "{claims}");
    }
}

#[test]
fn the_key_decides_the_algorithm_and_the_signature_must_be_its_own() {
    let provider = Provider::new();
    let none = json!({});
    for (key, header, error) in [
        (&none, json!({"kid": null}), None),
        (&none, json!({"alg": "none"}), Some(TokenError::Algorithm)),
        (&none, json!({"alg": "HS256"}), Some(TokenError::Algorithm)),
        (&none, json!({"alg": "RS256"}), Some(TokenError::Algorithm)),
        (&none, json!({"kid": "new"}), Some(TokenError::UnknownKey)),
        (&none, json!({"crit": ["b64"]}), Some(TokenError::Malformed)),
        (
            &json!({"alg": "ES384"}),
            json!({}),
            Some(TokenError::Algorithm),
        ),
        (
            &json!({"use": "enc"}),
            json!({}),
            Some(TokenError::UnknownKey),
        ),
    ] {
        let verified = provider
            .keys(key)
            .verify(&provider.sign(&header, &none), &config(), NOW);
        assert_eq!(verified.err(), error, "{key} {header}");
    }
    let keys = provider.keys(&none);
    let forged = Provider::new().sign(&none, &none);
    assert_eq!(
        keys.verify(&forged, &config(), NOW),
        Err(TokenError::Signature)
    );
    for token in ["", "a.b", "..", "e30.e30.e30.e30.e30", "W10.W10."] {
        assert!(keys.verify(token, &config(), NOW).is_err(), "{token}");
    }
}

#[test]
fn without_an_expected_audience_or_issuer_only_that_claim_is_unchecked() {
    let provider = Provider::new();
    let keys = provider.keys(&Value::Null);
    let mut any_audience = config();
    let mut any_issuer = config();
    any_audience.audiences.clear();
    any_issuer.issuer.clear();
    for (config, claims, error) in [
        (&any_audience, json!({"aud": null}), None),
        (&any_audience, json!({"aud": "x"}), None),
        (&any_audience, json!({"iss": "x"}), Some(TokenError::Issuer)),
        (&any_issuer, json!({"iss": null}), None),
        (
            &any_issuer,
            json!({"aud": null}),
            Some(TokenError::Audience),
        ),
    ] {
        let verified = keys.verify(&provider.sign(&Value::Null, &claims), config, NOW);
        assert_eq!(verified.err(), error, "{claims}");
    }
}
