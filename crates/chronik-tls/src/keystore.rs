//! The entries of a store, and the certificate chain that belongs to a private key.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::der;
use crate::error::StoreError;
use crate::{jks, pbe, pem, pkcs12, private_key};

/// The content of a store.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) keys: Vec<Key>,
    /// The positions in `certificates` of those that a PKCS#12 or JKS store contains only as issuers in a key's chain,
    /// and not as entries of their own.
    pub(crate) issuers: Vec<usize>,
}

/// A private key in one of its encodings.
pub(crate) enum Key {
    Pkcs8(Vec<u8>),
    /// Encrypted PKCS#8, which is also the form of a key in a JKS store.
    Encrypted(Vec<u8>),
    Pkcs1(Vec<u8>),
    Sec1(Vec<u8>),
}

/// Why a store has no matching key and certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyError {
    NoKey,
    NoCertificate,
    Decryption(StoreError),
    /// No key both has a supported type and matches a certificate.
    Mismatch,
}

impl Entries {
    /// Reads a store, detecting its format from the content. The configured store type is unreliable: Kafka's default
    /// is JKS, and Java also reads PKCS#12 files under that type.
    pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> der::Result<Self> {
        // Tolerate invalid text, because the comments between PEM blocks may be in any encoding.
        let text = chronik_io::text::decode(bytes);
        let text = text.unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
        let entries = match bytes {
            _ if bytes.starts_with(&jks::MAGIC) => jks::read(bytes, password),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Jceks),
            _ if text.contains(pem::BEGIN) => pem::read(&text),
            _ if Certificate::parse(bytes).is_some() => Ok(Self {
                certificates: vec![bytes.to_vec().into()],
                ..Self::default()
            }),
            _ => pkcs12::read(bytes, password),
        }?;
        let is_valid = |der: &CertificateDer<'_>| Certificate::parse(der).is_some();
        if entries.certificates.iter().all(is_valid) {
            Ok(entries)
        } else {
            Err(StoreError::Malformed)
        }
    }

    /// The certificates to trust. As in Java, the issuers of a store's own key are not among them.
    pub(crate) fn into_trusted(self) -> Vec<CertificateDer<'static>> {
        let is_trusted = |at: &usize| self.keys.is_empty() || !self.issuers.contains(at);
        let all = self.certificates.into_iter().enumerate();
        all.filter(|(at, _)| is_trusted(at))
            .map(|(_, der)| der)
            .collect()
    }

    /// Returns the first key that has a certificate, together with that certificate and its issuers. If the key has
    /// several certificates, the one that expires last is used.
    pub(crate) fn certified_key(&self, password: &str) -> Result<CertifiedKey, KeyError> {
        let all = self.certificates.iter();
        let all: Vec<_> = all
            .filter_map(|der| Some((der, Certificate::parse(der)?)))
            .collect();
        let mut error = match (self.keys.is_empty(), all.is_empty()) {
            (true, _) => return Err(KeyError::NoKey),
            (_, true) => return Err(KeyError::NoCertificate),
            _ => KeyError::Mismatch,
        };
        for key in &self.keys {
            let key = match key.decrypt(password) {
                Ok(key) => key,
                Err(cause) => {
                    error = KeyError::Decryption(cause);
                    continue;
                }
            };
            let matching = all
                .iter()
                .filter_map(|entry| Some((*entry, private_key::signer(&key, &entry.1)?)));
            if let Some((leaf, signer)) = matching.max_by_key(|(entry, _)| entry.1.not_after) {
                return Ok(CertifiedKey::new(chain(leaf, &all), signer));
            }
        }
        Err(error)
    }
}

impl Key {
    fn decrypt(&self, password: &str) -> der::Result<PrivateKeyDer<'static>> {
        Ok(match self {
            Self::Pkcs8(der) => PrivateKeyDer::Pkcs8(der.clone().into()),
            Self::Encrypted(der) => PrivateKeyDer::Pkcs8(pbe::decrypt_key(der, password)?.into()),
            Self::Pkcs1(der) => PrivateKeyDer::Pkcs1(der.clone().into()),
            Self::Sec1(der) => PrivateKeyDer::Sec1(der.clone().into()),
        })
    }
}

type Entry<'a> = (&'a CertificateDer<'static>, Certificate<'a>);

/// Collects the leaf and its issuers. A key store may also hold unrelated and duplicate certificates, which are
/// skipped.
fn chain<'a>(leaf: Entry<'a>, all: &[Entry<'a>]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![leaf];
    let mut next = 0;
    while let Some(issuer) = chain.get(next).map(|(_, certificate)| certificate.issuer) {
        for entry in all.iter().filter(|entry| entry.1.subject == issuer) {
            if entry.1.key != leaf.1.key && chain.iter().all(|known| known.0 != entry.0) {
                chain.push(*entry);
            }
        }
        next += 1;
    }
    chain.into_iter().map(|(der, _)| der.clone()).collect()
}
