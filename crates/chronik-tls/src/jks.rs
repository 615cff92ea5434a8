//! Reads a JKS store, the default of keytool up to Java 8.
//!
//! ```text
//! store:       0xfeedfeed, version u32 (1 or 2), count u32, entries, SHA-1 of password, phrase and these
//! entry:       tag u32, alias text, date u64, then
//!              tag 1: protected key bytes, count u32, certificates; tag 2: one trusted certificate
//! certificate: type text (version 2 only), DER bytes
//! text, bytes: a length of u16 or u32, and the content
//! ```
//! Out of scope: aliases, and JCEKS stores.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

use crate::der;
use crate::error::StoreError;
use crate::keystore::{Entries, Key};

pub(crate) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The object identifier of the encryption scheme that [`decrypt_key`] handles.
pub(crate) const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
/// A constant of the JKS format, which is included in a store's digest.
const PHRASE: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;

type Digest = [u8; SHA1_OUTPUT_LEN];

/// Reads the entries of a store. As in Java, the integrity check is skipped if there is no password.
pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> der::Result<Entries> {
    let mut reader = Reader(bytes);
    reader.take(MAGIC.len())?;
    let version @ (1 | 2) = reader.number(4)? else {
        return Err(StoreError::Malformed);
    };
    let mut entries = Entries::default();
    for _ in 0..reader.number(4)? {
        let tag = reader.number(4)?;
        let _alias = reader.sized(2)?;
        let _date = reader.take(8)?;
        let count = match tag {
            KEY_ENTRY => {
                entries.keys.push(Key::Encrypted(reader.sized(4)?.to_vec()));
                reader.number(4)?
            }
            TRUSTED_ENTRY => 1,
            _ => return Err(StoreError::Malformed),
        };
        for index in 0..count {
            if version == 2 {
                reader.sized(2)?;
            }
            if index > 0 {
                entries.issuers.push(entries.certificates.len());
            }
            entries.certificates.push(reader.sized(4)?.to_vec().into());
        }
    }
    let content = &bytes[..bytes.len() - reader.0.len()];
    let stored = reader.take(SHA1_OUTPUT_LEN)?;
    if password.is_none_or(|password| digest(password, &[PHRASE, content]) == stored) {
        Ok(entries)
    } else {
        Err(StoreError::Password)
    }
}

/// Decrypts a protected key. `data` consists of a salt, the key XORed with a stream of chained digests, and the digest
/// of the plain key.
pub(crate) fn decrypt_key(data: &[u8], password: &str) -> der::Result<Vec<u8>> {
    let (salt, rest): (&Digest, _) = data.split_first_chunk().ok_or(StoreError::Malformed)?;
    let (encrypted, stored): (_, &Digest) = rest.split_last_chunk().ok_or(StoreError::Malformed)?;
    let blocks = std::iter::successors(Some(*salt), |last| Some(digest(password, &[last])));
    let stream = blocks.skip(1).flatten();
    let plain: Vec<u8> = encrypted.iter().zip(stream).map(|(a, b)| a ^ b).collect();
    if digest(password, &[&plain]) == *stored {
        Ok(plain)
    } else {
        Err(StoreError::Password)
    }
}

/// The SHA-1 of the password in UTF-16, followed by the parts.
fn digest(password: &str, parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for unit in password.encode_utf16() {
        context.update(&unit.to_be_bytes());
    }
    for part in parts {
        context.update(part);
    }
    let digest = context.finish();
    std::array::from_fn(|index| digest.as_ref()[index])
}

/// The bytes that are left to read.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> der::Result<&'a [u8]> {
        self.0.split_off(..bytes).ok_or(StoreError::Malformed)
    }

    /// A big-endian number of up to four bytes.
    fn number(&mut self, bytes: usize) -> der::Result<usize> {
        let digits = self.take(bytes)?.iter();
        Ok(digits.fold(0, |n, digit| (n << 8) | usize::from(*digit)))
    }

    /// Reads a length field of `length_bytes` bytes, and then that many bytes of content.
    fn sized(&mut self, length_bytes: usize) -> der::Result<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }
}
