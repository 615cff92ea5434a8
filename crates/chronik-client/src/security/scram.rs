//! The client's side of SCRAM (RFC 5802), as Kafka uses it: without SASLprep or channel binding.
//!
//! ```text
//! client-first  n,,n=USER,r=NONCE[,tokenauth=true]
//! server-first  r=NONCE+SERVER_NONCE,s=SALT,i=ITERATIONS
//! client-final  c=biws,r=NONCE+SERVER_NONCE,p=PROOF
//! server-final  v=SIGNATURE
//! ```

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use data_encoding::HEXLOWER;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use super::{Secret, SecurityError};

/// The range of PBKDF2 iteration counts that the client accepts from a broker. A lower count would let an attacker who
/// poses as a broker guess the password cheaply. A higher count would stall the client. Kafka's credentials use 4096 to
/// 16384 iterations.
const ITERATIONS: RangeInclusive<u32> = 4096..=262_144;

/// The hash function of a SCRAM credential. Each discriminant is the mechanism's id in the Kafka protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The name in SASL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Parses a mechanism name, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }

    const fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    /// Computes `SaltedPassword` as defined in RFC 5802.
    #[must_use]
    pub fn salt(self, password: &Secret, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.hmac().digest_algorithm().output_len()];
        let password = password.expose().as_bytes();
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }
}

/// Returns unpredictable text for a nonce or a salt. It uses the system's random generator, because the generator of
/// `chronik-io` is not cryptographically secure.
pub(crate) fn random_text() -> String {
    let mut bytes = [0; 24];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("getrandom does not fail on a running system");
    // Encode the bytes as hexadecimal, because some brokers accept only letters and digits in a nonce.
    HEXLOWER.encode(&bytes)
}

/// An exchange that waits for the server-first message.
pub(crate) struct Exchange {
    mechanism: ScramMechanism,
    nonce: String,
    first_bare: String,
}

/// An exchange that waits for the server-final message.
pub(crate) struct Verifier {
    server_key: hmac::Key,
    auth_message: String,
}

impl Exchange {
    pub(crate) fn new(
        mechanism: ScramMechanism,
        user: &str,
        is_delegation_token: bool,
        nonce: String,
    ) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let extension = if is_delegation_token {
            ",tokenauth=true"
        } else {
            ""
        };
        Self {
            mechanism,
            first_bare: format!("n={user},r={nonce}{extension}"),
            nonce,
        }
    }

    /// The client-first message.
    pub(crate) fn first(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Checks the server-first message. Returns the client-final message, and the verifier for the broker's next
    /// message.
    pub(crate) fn prove(
        self,
        password: &Secret,
        server_first: &[u8],
    ) -> Result<(String, Verifier), SecurityError> {
        const MALFORMED: SecurityError = SecurityError::Sasl("malformed SCRAM challenge");
        let server_first = str::from_utf8(server_first).map_err(|_| MALFORMED)?;
        let mut attributes = server_first.split(',');
        let mut next = |name: &str| {
            let value = attributes.next().and_then(|text| text.strip_prefix(name));
            value.ok_or(MALFORMED)
        };
        let nonce = next("r=")?;
        let salt = next("s=")?;
        let iterations = next("i=")?;
        if !nonce.starts_with(&self.nonce) || nonce == self.nonce {
            return Err(SecurityError::Sasl("the broker's nonce is not valid"));
        }
        let salt = BASE64.decode(salt).map_err(|_| MALFORMED)?;
        let iterations = iterations.parse::<NonZeroU32>().ok();
        let iterations = iterations.filter(|count| ITERATIONS.contains(&count.get()));
        let iterations = iterations.ok_or(SecurityError::Sasl(
            "the broker's iteration count is out of range",
        ))?;

        let algorithm = self.mechanism.hmac();
        let key = |bytes: &[u8]| hmac::Key::new(algorithm, bytes);
        let salted = key(&self.mechanism.salt(password, &salt, iterations));
        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
        let without_proof = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{server_first},{without_proof}", self.first_bare);
        let signature = hmac::sign(&key(stored_key.as_ref()), auth_message.as_bytes());
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(a, b)| a ^ b).collect();
        let verifier = Verifier {
            server_key: key(hmac::sign(&salted, b"Server Key").as_ref()),
            auth_message,
        };
        let proof = BASE64.encode(proof);
        Ok((format!("{without_proof},p={proof}"), verifier))
    }
}

impl Verifier {
    /// Checks the broker's signature in the server-final message.
    pub(crate) fn verify(&self, server_final: &[u8]) -> Result<(), SecurityError> {
        let first = server_final.split(|byte| *byte == b',').next();
        let signature = first.and_then(|first| BASE64.decode(first.strip_prefix(b"v=")?).ok());
        let signature = signature.ok_or(SecurityError::InvalidServerSignature)?;
        hmac::verify(&self.server_key, self.auth_message.as_bytes(), &signature)
            .map_err(|_| SecurityError::InvalidServerSignature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example of RFC 7677.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const NONCES: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

    fn prove(server_first: &str) -> Result<(String, Verifier), SecurityError> {
        let exchange = Exchange::new(ScramMechanism::Sha256, "user", false, NONCE.into());
        exchange.prove(&Secret::new("pencil"), server_first.as_bytes())
    }

    #[test]
    fn the_proof_is_that_of_the_rfc_and_only_its_signature_is_accepted() {
        let (last, verifier) = prove(&format!("r={NONCES},s={SALT},i=4096")).unwrap();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(last, format!("c=biws,r={NONCES},p={proof}"));
        let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(verifier.verify(signature.as_bytes()), Ok(()));
        for wrong in [&signature.replace('6', "7"), "v=", "", "e=other-error"] {
            let verified = verifier.verify(wrong.as_bytes());
            assert_eq!(verified, Err(SecurityError::InvalidServerSignature));
        }
    }

    #[test]
    fn a_weak_or_malformed_challenge_gets_no_proof() {
        for challenge in [
            format!("r={NONCES},s={SALT},i=1"),
            format!("r={NONCES},s={SALT},i=4000000000"),
            format!("r={NONCE},s={SALT},i=4096"),
            format!("r=x{NONCES},s={SALT},i=4096"),
            format!("r={NONCES},s=!,i=4096"),
            format!("m=x,r={NONCES},s={SALT},i=4096"),
            String::new(),
        ] {
            assert!(prove(&challenge).is_err(), "{challenge}");
        }
    }

    #[test]
    fn the_first_message_escapes_the_name_and_marks_a_delegation_token() {
        let exchange = Exchange::new(ScramMechanism::Sha512, "a=b,c", true, "N".into());
        assert_eq!(exchange.first(), "n,,n=a=3Db=2Cc,r=N,tokenauth=true");
    }
}
