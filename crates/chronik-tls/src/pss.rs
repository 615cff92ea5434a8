//! Verifies a certificate's RSASSA-PSS signature (RFC 8017) with the parameters that the certificate specifies.
//!
//! The `ring` crate supports only a salt that is as long as the digest, but OpenSSL before 3.1 signs with the longest
//! salt that fits. This module therefore implements the verification for other salt lengths. All inputs are public, so
//! nothing here needs to run in constant time. Out of scope: SHA-1, a mask with another hash function, and other salt
//! lengths with keys above 4,096 bits.

use crypto_bigint::modular::runtime_mod::{DynResidue, DynResidueParams};
use crypto_bigint::{Encoding as _, U64, U4096};
use ring::digest::{self, Algorithm, digest};
use ring::signature::{self, RsaParameters, UnparsedPublicKey};

use crate::der::{CONTEXT, Der, INTEGER};

/// The object identifier of both the signature algorithm and a key that is restricted to that algorithm.
pub(crate) const RSASSA_PSS: &str = "1.2.840.113549.1.1.10";
const MGF1: &str = "1.2.840.113549.1.1.8";
const SALT_BYTES_DEFAULT: u32 = 20;
const MODULUS_BITS_MIN: usize = 2048;

static HASHES: [(&str, &Algorithm, &RsaParameters); 3] = [
    (
        "2.16.840.1.101.3.4.2.1",
        &digest::SHA256,
        &signature::RSA_PSS_2048_8192_SHA256,
    ),
    (
        "2.16.840.1.101.3.4.2.2",
        &digest::SHA384,
        &signature::RSA_PSS_2048_8192_SHA384,
    ),
    (
        "2.16.840.1.101.3.4.2.3",
        &digest::SHA512,
        &signature::RSA_PSS_2048_8192_SHA512,
    ),
];

/// The parameters of a signature.
pub(crate) struct Pss {
    hash: &'static Algorithm,
    /// The verification algorithm of `ring` for the same hash function.
    standard: &'static RsaParameters,
    salt_bytes: usize,
}

impl Pss {
    /// Reads the content of an AlgorithmIdentifier; `None` for other algorithms.
    pub(crate) fn parse(algorithm: &[u8]) -> Option<Self> {
        let mut algorithm = Der(algorithm);
        algorithm.oid().ok().filter(|oid| oid == RSASSA_PSS)?;
        let mut fields = algorithm.sequence().ok()?;
        let hash = fields.enter(CONTEXT).ok()?.sequence().ok()?.oid().ok()?;
        let mut mask = fields.enter(CONTEXT + 1).ok()?.sequence().ok()?;
        if mask.oid().ok()? != MGF1 || mask.sequence().ok()?.oid().ok()? != hash {
            return None;
        }
        let salt = fields.optional(CONTEXT + 2).ok()?;
        let salt = salt.map_or(Ok(SALT_BYTES_DEFAULT), |salt| Der(salt).number());
        let &(_, hash, standard) = HASHES.iter().find(|(oid, ..)| *oid == hash)?;
        Some(Self {
            hash,
            standard,
            salt_bytes: usize::try_from(salt.ok()?).ok()?,
        })
    }

    /// Verifies `signature` over `message`. `key` is a DER-encoded RSAPublicKey.
    pub(crate) fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        if self.salt_bytes == self.hash.output_len() {
            let key = UnparsedPublicKey::new(self.standard, key);
            return key.verify(message, signature).is_ok();
        }
        let encoded = recover(key, signature);
        let is_valid = encoded.and_then(|(encoded, bits)| self.matches(&encoded, bits, message));
        is_valid == Some(true)
    }

    /// EMSA-PSS-VERIFY (RFC 8017, section 9.1.2) for an encoded message that is `bits` bits long.
    fn matches(&self, encoded: &[u8], bits: usize, message: &[u8]) -> Option<bool> {
        let rest = encoded.strip_suffix(&[0xbc])?;
        let (masked, seed) = rest.split_at(rest.len().checked_sub(self.hash.output_len())?);
        let mask = (0_u32..).flat_map(|counter| {
            let input = [seed, &counter.to_be_bytes()].concat();
            digest(self.hash, &input).as_ref().to_vec()
        });
        let mut block: Vec<u8> = masked.iter().zip(mask).map(|(a, b)| a ^ b).collect();
        *block.first_mut()? &= 0xff >> (8 * encoded.len() - bits);
        let (padding, salt) = block.split_at(block.len().checked_sub(self.salt_bytes)?);
        let is_padded = padding.strip_suffix(&[1])?.iter().all(|byte| *byte == 0);
        let salted = [&[0; 8], digest(self.hash, message).as_ref(), salt].concat();
        Some(is_padded && digest(self.hash, &salted).as_ref() == seed)
    }
}

/// RSAVP1 (RFC 8017, section 5.2.2). Returns the encoded message and its length in bits, which is one less than the
/// length of the modulus.
fn recover(key: &[u8], signature: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut fields = Der(key).sequence().ok()?;
    let modulus = U4096::from_be_slice(&padded(fields.take(INTEGER).ok()?, U4096::BYTES)?);
    let exponent = U64::from_be_slice(&padded(fields.take(INTEGER).ok()?, U64::BYTES)?);
    let value = U4096::from_be_slice(&padded(signature, U4096::BYTES)?);
    let is_valid = modulus.bits() >= MODULUS_BITS_MIN
        && modulus.bit_vartime(0)
        && exponent > U64::ONE
        && signature.len() == modulus.bits().div_ceil(8)
        && value < modulus;
    if !is_valid {
        return None;
    }
    let value = DynResidue::new(&value, DynResidueParams::new(&modulus));
    let encoded = value.pow_bounded_exp(&exponent, exponent.bits()).retrieve();
    let bits = modulus.bits() - 1;
    let bytes = encoded.to_be_bytes()[U4096::BYTES - bits.div_ceil(8)..].to_vec();
    (encoded.bits() <= bits).then_some((bytes, bits))
}

/// Pads a big-endian number to exactly `bytes` bytes. Returns `None` if it does not fit.
fn padded(number: &[u8], bytes: usize) -> Option<Vec<u8>> {
    let digits = number.strip_prefix(&[0]).unwrap_or(number);
    Some([&vec![0; bytes.checked_sub(digits.len())?], digits].concat())
}
