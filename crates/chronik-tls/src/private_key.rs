//! Creates a signer from a private key. The `ring` crate signs with RSA, P-256, P-384 and Ed25519, and the `p521` crate
//! with P-521.

use std::fmt;
use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use pkcs8::PrivateKeyInfo;
use pkcs8::der::Encode as _;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sec1::EcPrivateKey;

use crate::certificate::Certificate;

/// The signer of a key, if it is of a supported type and belongs to the certificate.
pub(crate) fn signer(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate<'_>,
) -> Option<Arc<dyn SigningKey>> {
    let signer: Arc<dyn SigningKey> = match elliptic_curve_key(key) {
        Some(key) if *certificate.key_algorithm == *alg_id::ECDSA_P521 => Arc::new(P521Key(
            p521::ecdsa::SigningKey::from_slice(key.private_key).ok()?,
        )),
        Some(key) => {
            // Add the public key from the certificate. Java stores an EC private key without it, but `ring` requires it
            // and checks that the two match.
            let complete = EcPrivateKey {
                private_key: key.private_key,
                parameters: None,
                public_key: Some(certificate.key),
            };
            any_supported_type(&PrivateKeyDer::Sec1(complete.to_der().ok()?.into())).ok()?
        }
        None => any_supported_type(key).ok()?,
    };
    let is_match = signer.public_key()?.as_ref() == certificate.key_info;
    is_match.then_some(signer)
}

/// Returns `None` if the key is not an elliptic curve key.
fn elliptic_curve_key<'a>(key: &'a PrivateKeyDer<'_>) -> Option<EcPrivateKey<'a>> {
    let encoded = match key {
        PrivateKeyDer::Pkcs8(_) => PrivateKeyInfo::try_from(key.secret_der()).ok()?.private_key,
        _ => key.secret_der(),
    };
    EcPrivateKey::try_from(encoded).ok()
}

#[derive(Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) {
            Some(Box::new(self.clone()))
        } else {
            None
        }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = p521::ecdsa::VerifyingKey::from(&self.0).to_encoded_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        let signature = signature.map_err(|_| Error::General("signing failed".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// The output omits the key.
impl fmt::Debug for P521Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("P521Key")
    }
}
