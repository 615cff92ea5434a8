//! Verifies a JSON Web Token (RFC 7519) with a JSON Web Key Set (RFC 7517), without I/O.
//!
//! Only asymmetric algorithms are accepted, and each only with a key of the matching type. This rejects `alg: none`,
//! and HMAC signatures that use a public key as the secret. Keys and key URLs in a token's header are ignored. Out of
//! scope: encrypted tokens, ES512 and RSA keys below 2048 bits.

pub mod groups;
#[cfg(test)]
mod tests;

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_settings::sasl::OAuthConfig;
use chronik_types::{Groups, Timestamp};
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// Limits the parsing that an unauthenticated client can cause.
const TOKEN_BYTES_MAX: usize = 64 << 10;
const HEADER_BYTES_MAX: usize = 8 << 10;
/// The number of keys that are tried for a token without `kid`.
const CANDIDATES_MAX: usize = 4;

static RSA: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];

/// A curve's name, and the only algorithm of its keys.
type Curve = (
    &'static str,
    &'static str,
    &'static dyn signature::VerificationAlgorithm,
);

static CURVES: [Curve; 3] = [
    ("P-256", "ES256", &signature::ECDSA_P256_SHA256_FIXED),
    ("P-384", "ES384", &signature::ECDSA_P384_SHA384_FIXED),
    ("Ed25519", "EdDSA", &signature::ED25519),
];

/// Why a token is not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenError {
    Malformed,
    Algorithm,
    UnknownKey,
    Signature,
    Issuer,
    Audience,
    Expired,
    NotYetValid,
    Subject,
    AccountName,
    UnverifiedEmail,
    LocalUser,
    MalformedGroups,
    IncompleteGroups,
    TooManyGroups,
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "it is not a signed JWT with an exp claim",
            Self::Algorithm => "its algorithm is not accepted, or not that of its key",
            Self::UnknownKey => "its key is not in the JWKS",
            Self::Signature => "its signature is wrong",
            Self::Issuer => "its issuer is not sasl.oauthbearer.expected.issuer",
            Self::Audience => "its audience is not in sasl.oauthbearer.expected.audience",
            Self::MalformedGroups => "its groups claim is not a name or a list of names",
            Self::IncompleteGroups => {
                "its groups are incomplete: the provider has replaced them with a link"
            }
            Self::TooManyGroups => {
                return write!(
                    f,
                    "it has more than {} groups, or their names exceed {} KiB",
                    groups::COUNT_MAX,
                    groups::KIB_MAX
                );
            }
            Self::AccountName => "the claim of chronik.oidc.name.claim is missing or too long",
            Self::UnverifiedEmail => {
                "chronik.oidc.name.claim is email, and the provider has not verified the address"
            }
            Self::LocalUser => {
                "it has the name of a super user or of a user with a password; if it is an application's, add the \
                 name to chronik.oidc.application.users"
            }
            Self::Expired => "it has expired",
            Self::NotYetValid => "it is not valid yet",
            Self::Subject => "it lacks the claim of sasl.oauthbearer.sub.claim.name",
        })
    }
}

/// The claims of a valid token.
#[derive(PartialEq, Eq, Debug)]
pub struct Claims {
    pub subject: String,
    pub groups: Groups,
    /// The `exp` claim. If that time has already passed, the allowed clock skew is added.
    pub expiry: Timestamp,
    /// Every claim, for the checks of a single sign-on.
    pub all: Value,
}

/// The usable signing keys of a JWKS.
#[derive(Default)]
pub struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve(&'static Curve, Vec<u8>),
}

impl KeySet {
    /// Parses a JWKS, skipping encryption keys and keys of unsupported types. Returns `None` if the text is not a JWKS.
    pub fn parse(json: &[u8]) -> Option<Self> {
        Self::of(&serde_json::from_slice(json).ok()?)
    }

    /// Like [`Self::parse`], but takes parsed JSON.
    pub fn of(set: &Value) -> Option<Self> {
        let keys = set["keys"].as_array()?.iter();
        Some(Self(keys.filter_map(Key::parse).collect()))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Checks the signature, and then the claims.
    pub fn verify(
        &self,
        token: &str,
        config: &OAuthConfig,
        now: Timestamp,
    ) -> Result<Claims, TokenError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        if token.len() > TOKEN_BYTES_MAX || header.len() > HEADER_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let header = json_of(header)?;
        let signature = decode(signature);
        let signature = signature.filter(|_| header.get("crit").is_none());
        let signature = signature.ok_or(TokenError::Malformed)?;
        let algorithm = header["alg"].as_str().unwrap_or_default();
        if !algorithms().any(|name| name == algorithm) {
            return Err(TokenError::Algorithm);
        }
        let id = header["kid"].as_str();
        let candidates = self.0.iter();
        let candidates = candidates.filter(|key| id.is_none() || key.id.as_deref() == id);
        let mut error = TokenError::UnknownKey;
        for key in candidates.take(CANDIDATES_MAX) {
            match key.verify(algorithm, signed.as_bytes(), &signature) {
                Ok(()) => return check_claims(json_of(payload)?, config, now),
                // Without a key id, a wrong signature looks the same as a signature by a new key, so the error stays
                // `UnknownKey`.
                Err(_) if id.is_none() => {}
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| decode(text(name)?);
        if text("use").is_some_and(|usage| usage != "sig") {
            return None;
        }
        let curve = CURVES.iter().find(|(name, ..)| Some(*name) == text("crv"));
        // Strip leading zero bytes. Some providers encode a sign byte, which the `ring` crate rejects.
        let unsigned = |bytes: Vec<u8>| bytes.into_iter().skip_while(|b| *b == 0).collect();
        let material = match text("kty")? {
            "RSA" => Material::Rsa(RsaPublicKeyComponents {
                n: unsigned(bytes("n")?),
                e: unsigned(bytes("e")?),
            }),
            "EC" => Material::Curve(curve?, [vec![4], bytes("x")?, bytes("y")?].concat()),
            "OKP" => Material::Curve(curve?, bytes("x")?),
            _ => return None,
        };
        Some(Self {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(str::to_owned),
            material,
        })
    }

    fn verify(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> Result<(), TokenError> {
        if self.algorithm.as_ref().is_some_and(|own| own != algorithm) {
            return Err(TokenError::Algorithm);
        }
        let verified = match &self.material {
            Material::Rsa(key) => {
                let found = RSA.iter().find(|(name, _)| *name == algorithm);
                let (_, parameters) = found.ok_or(TokenError::Algorithm)?;
                key.verify(parameters, signed, signature)
            }
            Material::Curve((_, name, verifier), point) if *name == algorithm => {
                UnparsedPublicKey::new(*verifier, point).verify(signed, signature)
            }
            Material::Curve(..) => return Err(TokenError::Algorithm),
        };
        verified.map_err(|_| TokenError::Signature)
    }
}

/// The accepted signature algorithms.
pub(crate) fn algorithms() -> impl Iterator<Item = &'static str> {
    RSA.iter()
        .map(|(name, _)| *name)
        .chain(CURVES.iter().map(|(_, name, _)| *name))
}

/// The `aud` claim, which is one name or a list.
pub(crate) fn audiences(claims: &Value) -> impl Iterator<Item = &str> {
    let listed = match &claims["aud"] {
        Value::Array(several) => several.as_slice(),
        one => std::slice::from_ref(one),
    };
    listed.iter().filter_map(Value::as_str)
}

fn check_claims(claims: Value, config: &OAuthConfig, now: Timestamp) -> Result<Claims, TokenError> {
    if !config.issuer.is_empty() && claims["iss"].as_str() != Some(&config.issuer) {
        return Err(TokenError::Issuer);
    }
    let is_expected = |audience: &str| config.audiences.iter().any(|ours| ours == audience);
    if !config.audiences.is_empty() && !audiences(&claims).any(is_expected) {
        return Err(TokenError::Audience);
    }
    let millis = |seconds: &Value| {
        let millis = seconds.as_f64().map(|seconds| (seconds * 1000.0) as i64);
        millis.ok_or(TokenError::Malformed)
    };
    let now = now.as_millis();
    let skew = config.clock_skew_ms;
    let expiry = millis(&claims["exp"])?;
    if expiry.saturating_add(skew) <= now {
        return Err(TokenError::Expired);
    }
    if claims.get("nbf").map(millis).transpose()? > Some(now.saturating_add(skew)) {
        return Err(TokenError::NotYetValid);
    }
    let subject = claims[config.subject_claim.as_str()].as_str();
    let subject = subject.filter(|name| !name.trim().is_empty());
    Ok(Claims {
        subject: subject.ok_or(TokenError::Subject)?.to_owned(),
        groups: config
            .groups_claim
            .as_ref()
            .map_or(Ok(Groups::None), |path| groups::read(&claims, path))?,
        expiry: Timestamp::from_millis(if expiry > now { expiry } else { expiry + skew }),
        all: claims,
    })
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn json_of(part: &str) -> Result<Value, TokenError> {
    let value = decode(part).and_then(|bytes| serde_json::from_slice(&bytes).ok());
    value.ok_or(TokenError::Malformed)
}
