//! The signature algorithms for certificates and handshakes. In addition to those of `ring`, it supports these that
//! Java accepts: ECDSA with SHA-512 or on P-521, and RSASSA-PSS with any salt length or with a PSS-only key.
//!
//! Out of scope: SHA-1, SHA-224, SHA-3, RSA keys below 2,048 bits, DSA, Ed448 and other curves.

use std::sync::LazyLock;

use p256::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::digest;
use ring::signature::{self, RsaParameters, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

use crate::certificate::Certificate;
use crate::der::Der;
use crate::pss::{Pss, RSASSA_PSS};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The ECDSA algorithms that `ring` lacks. P-521 comes first among those with SHA-512, because in TLS 1.3 only the
/// first algorithm of a signature scheme is used.
static ECDSA: [Ecdsa; 5] = [
    Ecdsa(Curve::P521, Hash::Sha512),
    Ecdsa(Curve::P384, Hash::Sha512),
    Ecdsa(Curve::P256, Hash::Sha512),
    Ecdsa(Curve::P521, Hash::Sha384),
    Ecdsa(Curve::P521, Hash::Sha256),
];

/// The schemes `rsa_pss_pss_*` of RFC 8446, for which rustls has no names.
static PSS_KEY_SCHEMES: [(u16, &RsaParameters); 3] = [
    (0x0809, &signature::RSA_PSS_2048_8192_SHA256),
    (0x080a, &signature::RSA_PSS_2048_8192_SHA384),
    (0x080b, &signature::RSA_PSS_2048_8192_SHA512),
];

/// All supported signature algorithms. Those of `ring` come first, so that a peer that has a choice uses them.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = ring_provider().signature_verification_algorithms;
    let added = || {
        ECDSA
            .iter()
            .map(|algorithm| (algorithm.1.scheme(), algorithm as Algorithm))
    };
    let sha512: (_, &[Algorithm]) = (Hash::Sha512.scheme(), &[]);
    let mapping = ring.mapping.iter().copied().chain([sha512]);
    let mapping = mapping.map(|(scheme, algorithms)| {
        let added = added().filter_map(|(own, algorithm)| (own == scheme).then_some(algorithm));
        let all: Vec<Algorithm> = algorithms.iter().copied().chain(added).collect();
        (scheme, &*all.leak())
    });
    let all = ring
        .all
        .iter()
        .copied()
        .chain(added().map(|(_, algorithm)| algorithm));
    WebPkiSupportedAlgorithms {
        all: all.collect::<Vec<_>>().leak(),
        mapping: mapping.collect::<Vec<_>>().leak(),
    }
});

/// ring's provider, with [`ALGORITHMS`].
pub(crate) fn provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        ..ring_provider()
    }
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange; see decision 0021"
)]
fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The schemes with which a peer may sign a handshake, in the order of preference.
pub(crate) fn schemes() -> Vec<SignatureScheme> {
    let mut schemes = ALGORITHMS.supported_schemes();
    schemes.extend(PSS_KEY_SCHEMES.map(|(code, _)| SignatureScheme::from(code)));
    schemes
}

/// Whether the key of `signer` has signed a handshake message.
pub(crate) fn has_signed_handshake(
    signer: &Certificate<'_>,
    scheme: SignatureScheme,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let mut schemes = PSS_KEY_SCHEMES.iter();
    if let Some((_, parameters)) = schemes.find(|(code, _)| *code == u16::from(scheme)) {
        let key = UnparsedPublicKey::new(*parameters, signer.key);
        return has_pss_key(signer) && key.verify(message, signature).is_ok();
    }
    let of_scheme = ALGORITHMS.mapping.iter().filter(|(own, _)| *own == scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
    algorithms.any(|algorithm| {
        *algorithm.public_key_alg_id() == *signer.key_algorithm
            && algorithm
                .verify_signature(signer.key, message, signature)
                .is_ok()
    })
}

/// Whether the key of `issuer` has signed a certificate; `None` if the algorithm or the key is not supported.
pub(crate) fn has_signed_certificate(
    issuer: &Certificate<'_>,
    certificate: &Certificate<'_>,
) -> Option<bool> {
    let key = issuer.key;
    let message = certificate.signed;
    let signature = certificate.signature;
    if has_short_key(issuer) {
        return None;
    }
    if let Some(pss) = Pss::parse(certificate.signature_algorithm) {
        return Some(has_rsa_key(issuer) && pss.verify(key, message, signature));
    }
    let is_of_key =
        |algorithm: &&Algorithm| *algorithm.public_key_alg_id() == *issuer.key_algorithm;
    let is_named =
        |algorithm: &&Algorithm| *algorithm.signature_alg_id() == *certificate.signature_algorithm;
    // Return `None` (unsupported) only if the key type or the signature algorithm is unknown. If both are known but do
    // not go together, the result is `Some(false)`, because the real issuer may be another CA with the same name and a
    // different key type.
    ALGORITHMS.all.iter().find(is_of_key)?;
    ALGORITHMS.all.iter().find(is_named)?;
    let mut algorithms = ALGORITHMS.all.iter().filter(is_of_key).filter(is_named);
    Some(algorithms.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok()))
}

/// Whether the certificate has an RSA key of fewer than 2,048 bits, judging by the size of the encoded key.
pub(crate) fn has_short_key(certificate: &Certificate<'_>) -> bool {
    has_rsa_key(certificate) && certificate.key.len() < 2048 / 8
}

fn has_rsa_key(certificate: &Certificate<'_>) -> bool {
    *certificate.key_algorithm == *alg_id::RSA_ENCRYPTION || has_pss_key(certificate)
}

/// Whether the key is an RSA key that may sign only with RSASSA-PSS.
pub(crate) fn has_pss_key(certificate: &Certificate<'_>) -> bool {
    let oid = Der(certificate.key_algorithm).oid();
    oid.is_ok_and(|oid| oid == RSASSA_PSS)
}

/// A combination of curve and hash function that is verified with the RustCrypto crates.
#[derive(Debug)]
struct Ecdsa(Curve, Hash);

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    /// The ECDSA signature scheme for this hash function. In TLS 1.2 a scheme specifies only the hash function, so the
    /// curve in its name does not matter.
    const fn scheme(self) -> SignatureScheme {
        match self {
            Self::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::Sha512 => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }
}

impl Ecdsa {
    fn verify(&self, key: &[u8], hash: &[u8], der: &[u8]) -> Result<(), p256::ecdsa::Error> {
        match self.0 {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p256::ecdsa::Signature::from_der(der)?),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p384::ecdsa::Signature::from_der(der)?),
            // The `p521` crate rejects a hash that is shorter than half of the field's 66 bytes. A leading zero
            // lengthens the hash without changing its value.
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?.verify_prehash(
                &[&[0], hash].concat(),
                &p521::ecdsa::Signature::from_der(der)?,
            ),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let function = match self.1 {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        let hash = digest::digest(function, message);
        let verified = self.verify(key, hash.as_ref(), signature);
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pem;

    #[test]
    fn a_pss_key_signs_a_handshake_only_with_its_own_scheme() {
        // keytool's self-signature has the same form as a handshake signature, so it can stand in for one.
        let store = pem::read(include_str!("../tests/data/chains/keytool-pss.pem")).unwrap();
        let own = Certificate::parse(&store.certificates[0]).unwrap();
        let is_signed = |scheme: u16, message: &[u8]| {
            has_signed_handshake(&own, scheme.into(), message, own.signature)
        };
        assert!(is_signed(0x0809, own.signed));
        assert!(!is_signed(0x0809, b"another message"));
        assert!(!is_signed(0x0804, own.signed) && !is_signed(0x080a, own.signed));
    }
}
