//! Reads a PKCS#12 store (RFC 7292) as keytool and openssl write it.
//!
//! ```text
//! PFX: version, [ content: plain or encrypted [ bag: key, encrypted key or certificate ] ], MAC
//! ```
//! Out of scope: aliases, secret keys, and stores that are protected by a public key.

use ring::hmac;

use crate::der::{self, CONTEXT, Der, INTEGER, OCTET_STRING, SEQUENCE, SET};
use crate::error::StoreError;
use crate::keystore::{Entries, Key};
use crate::pbe::{self, Purpose};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attributes that mark a certificate as an entry of the store: a key's own certificate, or one that keytool has
/// imported as trusted.
const ENTRY_ATTRIBUTES: [&str; 2] = ["1.2.840.113549.1.9.21", "2.16.840.1.113894.746875.1.1"];

/// Reads the entries of a store. As in Java, the integrity check is skipped if there is no password.
pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> der::Result<Entries> {
    let mut pfx = Der(bytes).sequence()?;
    pfx.take(INTEGER)?;
    let mut safe = pfx.sequence()?;
    if safe.oid()? != DATA {
        return Err(StoreError::Algorithm);
    }
    let contents = safe.enter(CONTEXT)?.take(OCTET_STRING)?;
    if let Some((mac, password)) = pfx.optional(SEQUENCE)?.zip(password) {
        verify_mac(Der(mac), contents, password)?;
    }
    let mut contents = Der(contents).sequence()?;
    let mut entries = Entries::default();
    while !contents.is_empty() {
        let mut content = contents.sequence()?;
        let kind = content.oid()?;
        let mut content = content.enter(CONTEXT)?;
        match kind.as_str() {
            DATA => read_bags(content.take(OCTET_STRING)?, &mut entries)?,
            ENCRYPTED_DATA => {
                let mut encrypted = content.sequence()?;
                encrypted.take(INTEGER)?;
                let mut info = encrypted.sequence()?;
                info.oid()?;
                let algorithm = info.sequence()?;
                let data = info.take(0x80)?;
                let bags = pbe::decrypt(algorithm, data, password.unwrap_or_default())?;
                read_bags(&bags, &mut entries)?;
            }
            _ => return Err(StoreError::Algorithm),
        }
    }
    Ok(entries)
}

fn read_bags(bags: &[u8], entries: &mut Entries) -> der::Result<()> {
    let mut bags = Der(bags).sequence()?;
    while !bags.is_empty() {
        let mut bag = bags.sequence()?;
        let kind = bag.oid()?;
        let value = bag.take(CONTEXT)?;
        match kind.as_str() {
            KEY_BAG => entries.keys.push(Key::Pkcs8(value.to_vec())),
            ENCRYPTED_KEY_BAG => entries.keys.push(Key::Encrypted(value.to_vec())),
            CERTIFICATE_BAG => {
                let mut value = Der(value).sequence()?;
                value.oid()?;
                let certificate = value.enter(CONTEXT)?.take(OCTET_STRING)?;
                let mut attributes = Der(bag.optional(SET)?.unwrap_or_default());
                let mut is_entry = false;
                while !attributes.is_empty() {
                    is_entry |= ENTRY_ATTRIBUTES.contains(&attributes.sequence()?.oid()?.as_str());
                }
                if !is_entry {
                    entries.issuers.push(entries.certificates.len());
                }
                entries.certificates.push(certificate.to_vec().into());
            }
            _ => {}
        }
    }
    Ok(())
}

fn verify_mac(mut mac: Der<'_>, contents: &[u8], password: &str) -> der::Result<()> {
    let mut info = mac.sequence()?;
    let algorithm = match info.sequence()?.oid()?.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        _ => return Err(StoreError::Algorithm),
    };
    let tag = info.take(OCTET_STRING)?;
    let salt = mac.take(OCTET_STRING)?;
    let iterations = if mac.is_empty() { 1 } else { mac.number()? };
    let hash = algorithm.digest_algorithm();
    let key = pbe::derive(
        hash,
        Purpose::Mac,
        password,
        salt,
        iterations,
        hash.output_len(),
    )?;
    hmac::verify(&hmac::Key::new(algorithm, &key), contents, tag).map_err(|_| StoreError::Password)
}
