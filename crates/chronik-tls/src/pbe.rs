//! Password-based decryption of keys and PKCS#12 stores: PBES2 (RFC 8018) and the older schemes of
//! PKCS#12 (RFC 7292), which Java 8 and OpenSSL 1 write.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipher, BlockDecryptMut, InnerIvInit, KeyInit};
use ring::{digest, pbkdf2};

use crate::der::{self, Der, INTEGER, OCTET_STRING, SEQUENCE};
use crate::error::StoreError;
use crate::jks;

/// The maximum iteration count of a key derivation. More iterations would delay a node's start by minutes.
const ITERATIONS_MAX: u32 = 10_000_000;

/// The purpose of a derived key, numbered as in RFC 7292.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

type Cipher = fn(&[u8], &[u8], &[u8]) -> der::Result<Vec<u8>>;

/// Decrypts the PKCS#8 key inside an EncryptedPrivateKeyInfo.
pub(crate) fn decrypt_key(encrypted: &[u8], password: &str) -> der::Result<Vec<u8>> {
    let mut info = Der(encrypted).sequence()?;
    let algorithm = info.sequence()?;
    let data = info.take(OCTET_STRING)?;
    match Der(algorithm.0).oid()?.as_str() {
        jks::KEY_PROTECTOR => jks::decrypt_key(data, password),
        _ => decrypt(algorithm, data, password),
    }
}

/// Decrypts one DER sequence with the scheme that `algorithm` names.
pub(crate) fn decrypt(mut algorithm: Der<'_>, data: &[u8], password: &str) -> der::Result<Vec<u8>> {
    let scheme = algorithm.oid()?;
    let mut parameters = algorithm.sequence()?;
    let mut legacy = |cipher: Cipher, key_bytes| {
        let salt = parameters.take(OCTET_STRING)?;
        let iterations = parameters.number()?;
        let sha1 = &digest::SHA1_FOR_LEGACY_USE_ONLY;
        let derive = |purpose, bytes| derive(sha1, purpose, password, salt, iterations, bytes);
        cipher(
            &derive(Purpose::Key, key_bytes)?,
            &derive(Purpose::Iv, 8)?,
            data,
        )
    };
    let plain = match scheme.as_str() {
        "1.2.840.113549.1.12.1.3" => legacy(cbc::<des::TdesEde3>, 24),
        "1.2.840.113549.1.12.1.5" => legacy(cbc::<rc2::Rc2>, 16),
        "1.2.840.113549.1.12.1.6" => legacy(cbc::<rc2::Rc2>, 5),
        "1.2.840.113549.1.5.13" => pbes2(parameters, data, password),
        _ => Err(StoreError::Algorithm),
    }?;
    // Check the structure too, because one wrong password in 256 yields valid padding.
    let mut content = Der(&plain);
    if content.take(SEQUENCE).is_ok() && content.is_empty() {
        Ok(plain)
    } else {
        Err(StoreError::Password)
    }
}

fn pbes2(mut parameters: Der<'_>, data: &[u8], password: &str) -> der::Result<Vec<u8>> {
    let mut derivation = parameters.sequence()?;
    let mut encryption = parameters.sequence()?;
    if derivation.oid()? != "1.2.840.113549.1.5.12" {
        return Err(StoreError::Algorithm);
    }
    let mut derivation = derivation.sequence()?;
    let salt = derivation.take(OCTET_STRING)?;
    let iterations = check_iterations(derivation.number()?)?;
    derivation.optional(INTEGER)?;
    let function = derivation.optional(SEQUENCE)?.map(|id| Der(id).oid());
    let function = match function.transpose()?.as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(_) => return Err(StoreError::Algorithm),
    };
    let (cipher, key_bytes): (Cipher, _) = match encryption.oid()?.as_str() {
        "2.16.840.1.101.3.4.1.2" => (cbc::<aes::Aes128>, 16),
        "2.16.840.1.101.3.4.1.22" => (cbc::<aes::Aes192>, 24),
        "2.16.840.1.101.3.4.1.42" => (cbc::<aes::Aes256>, 32),
        "1.2.840.113549.3.7" => (cbc::<des::TdesEde3>, 24),
        _ => return Err(StoreError::Algorithm),
    };
    let mut key = vec![0; key_bytes];
    pbkdf2::derive(function, iterations, salt, password.as_bytes(), &mut key);
    cipher(&key, encryption.take(OCTET_STRING)?, data)
}

fn cbc<C>(key: &[u8], iv: &[u8], data: &[u8]) -> der::Result<Vec<u8>>
where
    C: BlockCipher + BlockDecryptMut + KeyInit,
{
    let cipher = C::new_from_slice(key).map_err(|_| StoreError::Malformed)?;
    let mode = cbc::Decryptor::inner_iv_slice_init(cipher, iv);
    let mut buffer = data.to_vec();
    let plain = mode
        .map_err(|_| StoreError::Malformed)?
        .decrypt_padded_mut::<Pkcs7>(&mut buffer);
    plain.map(<[u8]>::to_vec).map_err(|_| StoreError::Password)
}

fn check_iterations(iterations: u32) -> der::Result<NonZeroU32> {
    let iterations = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
    iterations.ok_or(StoreError::Algorithm)
}

/// The key derivation of RFC 7292, appendix B.
pub(crate) fn derive(
    hash: &'static digest::Algorithm,
    purpose: Purpose,
    password: &str,
    salt: &[u8],
    iterations: u32,
    bytes: usize,
) -> der::Result<Vec<u8>> {
    let iterations = check_iterations(iterations)?.get();
    let block = hash.block_len();
    let fill = |part: &[u8]| -> Vec<u8> {
        let repeated = part.iter().copied().cycle();
        repeated.take(part.len().next_multiple_of(block)).collect()
    };
    let units = password.encode_utf16().chain([0]);
    let password: Vec<u8> = units.flat_map(u16::to_be_bytes).collect();
    let mut input = [vec![purpose as u8; block], fill(salt), fill(&password)].concat();
    let mut key = Vec::new();
    while key.len() < bytes {
        let mut digest = digest::digest(hash, &input);
        for _ in 1..iterations {
            digest = digest::digest(hash, digest.as_ref());
        }
        key.extend(digest.as_ref());
        let addend = fill(digest.as_ref());
        for part in input[block..].chunks_mut(block) {
            let mut carry = 1_u8;
            for (byte, other) in part.iter_mut().zip(&addend).rev() {
                [carry, *byte] =
                    (u16::from(*byte) + u16::from(*other) + u16::from(carry)).to_be_bytes();
            }
        }
    }
    key.truncate(bytes);
    Ok(key)
}
