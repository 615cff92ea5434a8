//! Derives the keys for SCRAM (RFC 5802) and for delegation tokens. Also builds decoys, which are fake credentials that
//! make an unknown user look like an existing one.
//!
//! As in Kafka, a password is its UTF-8 bytes, without SASLprep.

use std::num::NonZeroU32;

use chronik_controller::{
    Credentials, ScramCredential, ScramCredentials, ScramMechanism, SecretBytes,
};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

const BASE36: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const HEX: &[u8] = b"0123456789abcdef";
/// A decoy imitates a stored credential, called its model. This is the maximum number of stored credentials from which
/// the model is picked.
const MODELS_MAX: usize = 32;

pub(super) fn hmac(mechanism: ScramMechanism, key: &[u8], data: &[u8]) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    };
    let tag = hmac::sign(&hmac::Key::new(algorithm, key), data);
    tag.as_ref().to_vec()
}

const fn digest_algorithm(mechanism: ScramMechanism) -> &'static digest::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => &digest::SHA256,
        ScramMechanism::Sha512 => &digest::SHA512,
    }
}

pub(super) fn hash(mechanism: ScramMechanism, data: &[u8]) -> Vec<u8> {
    let digest = digest::digest(digest_algorithm(mechanism), data);
    digest.as_ref().to_vec()
}

/// Compares in a time that depends only on the lengths.
pub(super) fn is_equal(left: &[u8], right: &[u8]) -> bool {
    left.ct_eq(right).into()
}

/// Returns random bytes from the operating system. `Env::rng` is predictable, so it must not be used for secrets.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("getrandom does not fail once the node runs");
    bytes
}

/// Random letters and digits, for a nonce or a salt.
pub fn random_text() -> String {
    let text = kafka_salt(random::<25>().into_iter());
    text.into_iter().map(char::from).collect()
}

/// Builds a salt in the format of Kafka's tools, a 130-bit number in base 36. It has at most 26 digits, and the first
/// two together are below 61. Consumes 25 bytes.
fn kafka_salt(mut bytes: impl Iterator<Item = u8>) -> Vec<u8> {
    let top = bytes.next().unwrap_or(0) % 61;
    let digits = [top / 36, top % 36].into_iter().chain(bytes.take(24));
    let digits = digits.map(|byte| letter(BASE36, byte));
    digits.skip_while(|digit| *digit == b'0').collect()
}

fn letter(alphabet: &[u8], byte: u8) -> u8 {
    alphabet[usize::from(byte) % alphabet.len()]
}

/// Generates a random candidate for the cluster's decoy key, the secret from which fake credentials for unknown users
/// are derived.
pub fn new_decoy_key() -> SecretBytes {
    SecretBytes(random::<32>().into())
}

/// The credential to store for a salted password.
pub fn credential(
    mechanism: ScramMechanism,
    salted_password: &[u8],
    salt: &[u8],
    iterations: i32,
) -> ScramCredential {
    let client_key = hmac(mechanism, salted_password, b"Client Key");
    ScramCredential {
        salt: SecretBytes(salt.to_vec()),
        iterations,
        stored_key: SecretBytes(hash(mechanism, &client_key)),
        server_key: SecretBytes(hmac(mechanism, salted_password, b"Server Key")),
    }
}

/// Runs PBKDF2. This takes milliseconds, so it must not run on a connection's worker thread.
pub fn derive(
    mechanism: ScramMechanism,
    password: &[u8],
    salt: &[u8],
    iterations: i32,
) -> ScramCredential {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let count = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
    let mut salted = vec![0; digest_algorithm(mechanism).output_len()];
    pbkdf2::derive(algorithm, count, salt, password, &mut salted);
    credential(mechanism, &salted, salt, iterations)
}

/// [`derive()`] for both mechanisms, with new salts.
pub(super) fn derive_new(password: &[u8]) -> ScramCredentials {
    ScramMechanism::ALL.map(|mechanism| {
        let salt = random_text();
        let iterations = ScramCredential::ITERATIONS_MIN;
        derive(mechanism, password, salt.as_bytes(), iterations)
    })
}

/// Returns a user's credential, or a decoy that no password matches. Both cases take the same amount of work.
pub fn credential_or_decoy(
    stored: &Credentials,
    user: &str,
    mechanism: ScramMechanism,
) -> ScramCredential {
    let seed = decoy_seed(stored, "user", user, mechanism);
    // The decoy imitates one stored credential, its model. The model is picked by rendezvous hashing, so that adding a
    // user changes only a few decoys.
    let models = stored.users(mechanism).take(MODELS_MAX);
    let model = models.max_by_key(|(name, _)| rank(&seed, name));
    let decoy = decoy(mechanism, &seed, model.map(|(_, model)| model));
    stored.scram(user, mechanism).cloned().unwrap_or(decoy)
}

/// The decoy for an unknown delegation token.
pub fn token_decoy(stored: &Credentials, id: &str, mechanism: ScramMechanism) -> ScramCredential {
    decoy(mechanism, &decoy_seed(stored, "token", id, mechanism), None)
}

fn decoy_seed(stored: &Credentials, kind: &str, name: &str, mechanism: ScramMechanism) -> Vec<u8> {
    let label = format!("{kind}:{name}");
    hmac(mechanism, stored.decoy_key(), label.as_bytes())
}

/// Hashes with FNV-1a, which suffices because the seed is secret and the result only selects a model.
fn rank(seed: &[u8], name: &str) -> u64 {
    chronik_types::fnv1a(name.bytes().chain(seed.iter().copied().take(16)))
}

/// Builds a fake credential with the same iteration count and salt format as `model`. No password matches it, because
/// its stored key is all zeros, a hash for which no preimage is known.
fn decoy(
    mechanism: ScramMechanism,
    seed: &[u8],
    model: Option<&ScramCredential>,
) -> ScramCredential {
    let bytes = (0_u32..).flat_map(|block| hmac(mechanism, seed, &block.to_be_bytes()));
    let is_in = |alphabet: &[u8], salt: &[u8]| salt.iter().all(|byte| alphabet.contains(byte));
    let salt = match model.map(|model| &model.salt.0) {
        Some(salt) if is_in(HEX, salt) => bytes.take(salt.len()).map(|b| letter(HEX, b)).collect(),
        Some(salt) if !is_in(BASE36, salt) => bytes.take(salt.len()).collect(),
        Some(_) | None => kafka_salt(bytes),
    };
    let zeros = SecretBytes(vec![0; digest_algorithm(mechanism).output_len()]);
    ScramCredential {
        salt: SecretBytes(salt),
        iterations: model.map_or(ScramCredential::ITERATIONS_MIN, |model| model.iterations),
        stored_key: zeros.clone(),
        server_key: zeros,
    }
}

/// A delegation token's HMAC, as Kafka computes it from `delegation.token.secret.key`.
pub fn token_hmac(secret: &SecretBytes, id: &str) -> Vec<u8> {
    hmac(ScramMechanism::Sha512, &secret.0, id.as_bytes())
}

/// The digest of a token's HMAC, which is what the metadata log stores.
pub fn token_digest(hmac: &[u8]) -> SecretBytes {
    SecretBytes(hash(ScramMechanism::Sha256, hmac))
}

#[cfg(test)]
mod tests {
    use chronik_controller::CredentialRecord;

    use super::*;

    const SHA256: ScramMechanism = ScramMechanism::Sha256;

    fn stored(key: &str, salt: &[u8], iterations: i32) -> Credentials {
        let mut stored = Credentials::default();
        stored.replay(&CredentialRecord::DecoyKeySet(SecretBytes(key.into())));
        stored.replay(&CredentialRecord::ScramChanged {
            user: "alice".to_owned(),
            mechanism: SHA256,
            credential: Some(credential(SHA256, b"salted", salt, iterations)),
        });
        stored
    }

    #[test]
    fn a_decoy_is_stable_depends_on_the_key_and_resembles_the_stored_credentials() {
        let decoy = |stored, user| credential_or_decoy(stored, user, SHA256);
        let binary = stored("k", &[200; 40], 8192);
        let other_key = stored("l", &[200; 40], 8192);
        let bob = decoy(&binary, "bob");
        assert_eq!((bob.salt.0.len(), bob.iterations), (40, 8192));
        assert!(!bob.salt.0.is_ascii());
        assert_eq!(decoy(&binary, "bob"), bob);
        assert_ne!(decoy(&binary, "carol").salt, bob.salt);
        assert_ne!(decoy(&other_key, "bob").salt, bob.salt);
        assert_eq!(decoy(&binary, "alice").salt.0, [200; 40]);

        let text = stored("k", b"0a1b2c3d4e", 4096);
        let salt = decoy(&text, "bob").salt.0;
        assert!(salt.len() == 10 && salt.iter().all(|byte| HEX.contains(byte)));
    }
}
