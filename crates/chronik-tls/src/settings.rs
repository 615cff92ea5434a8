//! Kafka's `ssl.*` settings, and reading the stores that they name.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_config::name;
use chronik_io::fs::{Disk, OpenMode, RealDisk, read_up_to};
use chronik_types::words::shell_word;
use ring::digest;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use crate::config::Credentials;
use crate::error::{StoreError, TlsError};
use crate::keystore::{Entries, KeyError};

/// The maximum size of a store file, which is far more than a bundle of all public roots.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The source of keys or certificates.
#[derive(Clone, PartialEq, Eq)]
pub enum Store {
    /// A PEM, PKCS#12 or JKS file.
    File(PathBuf),
    /// PEM text.
    Pem(String),
}

/// Selects the key store or the trust store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreKind {
    /// This end's certificate and its private key.
    Key,
    /// The trusted certificates.
    Trust,
}

impl StoreKind {
    /// Both kinds, in the order of their discriminants.
    pub const ALL: [Self; 2] = [Self::Key, Self::Trust];
}

/// The TLS settings of a listener or a client. The default verifies a server with the system's roots.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct TlsSettings {
    /// `ssl.keystore.location` or `ssl.keystore.certificate.chain`: this end's certificate, and its private key unless
    /// [`Self::key`] is set.
    pub keystore: Option<Store>,
    /// `ssl.keystore.key` or `ssl.key.location`.
    pub key: Option<Store>,
    /// `ssl.keystore.password`
    pub keystore_password: Option<String>,
    /// `ssl.key.password`; by default the key store's password.
    pub key_password: Option<String>,
    /// `ssl.truststore.location` or `ssl.truststore.certificates`; `None` means the system's root certificates.
    pub truststore: Option<Store>,
    /// `ssl.truststore.password`
    pub truststore_password: Option<String>,
    /// Whether a client accepts a trusted certificate for any host. An empty `ssl.endpoint.identification.algorithm`
    /// enables this.
    pub skip_host_name_check: bool,
    /// `ssl.enabled.protocols`; an empty list means TLS 1.2 and 1.3.
    pub protocols: Vec<String>,
    /// `ssl.cipher.suites`; an empty list means all supported suites.
    pub cipher_suites: Vec<String>,
}

impl TlsSettings {
    /// Reads the settings by their Kafka names. `get` returns `None` for a name that is not set.
    pub fn from_properties<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, TlsError> {
        let text = |name: &str| get(name).filter(|text| !text.is_empty()).map(str::to_owned);
        let store = |file: &str, inline: &str| match (text(file), text(inline)) {
            (Some(_), Some(_)) => Err(TlsError(format!(
                "{file} and {inline} are both set; set only one of them"
            ))),
            (Some(path), None) => Ok(Some(Store::File(path.into()))),
            (None, pem) => Ok(pem.map(Store::Pem)),
        };
        let list = |name: &str| {
            let items = get(name).unwrap_or_default().split(',').map(str::trim);
            items
                .filter(|item| !item.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let identification = get(name::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM).map(str::trim);
        Ok(Self {
            keystore: store(
                name::SSL_KEYSTORE_LOCATION,
                name::SSL_KEYSTORE_CERTIFICATE_CHAIN,
            )?,
            key: store("ssl.key.location", name::SSL_KEYSTORE_KEY)?,
            keystore_password: text(name::SSL_KEYSTORE_PASSWORD),
            key_password: text(name::SSL_KEY_PASSWORD),
            truststore: store(
                name::SSL_TRUSTSTORE_LOCATION,
                name::SSL_TRUSTSTORE_CERTIFICATES,
            )?,
            truststore_password: text(name::SSL_TRUSTSTORE_PASSWORD),
            skip_host_name_check: matches!(identification, Some("" | "none")),
            protocols: list(name::SSL_ENABLED_PROTOCOLS),
            cipher_suites: list(name::SSL_CIPHER_SUITES),
        })
    }

    /// Reads the stores and makes a client's configuration. Blocks on the file system.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.load()?.client_config()
    }

    /// Like [`Self::client_config`], but for connections to an identity provider. On a system without root
    /// certificates, such as the container image, it uses Mozilla's roots.
    pub fn web_client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.load()?.web_client_config()
    }

    /// Reads the stores. Blocks on the file system.
    pub fn load(&self) -> Result<Credentials, TlsError> {
        Credentials::new(self, self.load_identity()?, self.load_trusted()?)
    }

    /// Whether `self` and `other` name the same certificate and private key.
    pub fn has_same_key_as(&self, other: &Self) -> bool {
        (&self.keystore, &self.key, &self.key_password)
            == (&other.keystore, &other.key, &other.key_password)
    }

    /// A digest of a store's files, which changes when one of them does. Blocks on the file system.
    pub fn digest(&self, kind: StoreKind) -> Vec<u8> {
        let stores: &[_] = match kind {
            StoreKind::Key => &[&self.keystore, &self.key],
            StoreKind::Trust => &[&self.truststore],
        };
        let mut digest = digest::Context::new(&digest::SHA256);
        for store in stores {
            if let Some(Store::File(path)) = store {
                digest.update(&read_file(path).unwrap_or_default());
            }
        }
        digest.finish().as_ref().to_vec()
    }

    pub(crate) fn load_identity(&self) -> Result<Option<CertifiedKey>, TlsError> {
        let Some(store) = &self.keystore else {
            return match self.key {
                Some(_) => Err(TlsError(
                    "a private key is set without its certificate; set ssl.keystore.location or \
                                         ssl.keystore.certificate.chain"
                        .to_owned(),
                )),
                None => Ok(None),
            };
        };
        let password = self.keystore_password.as_deref();
        let mut entries = store.read("key store", name::SSL_KEYSTORE_PASSWORD, password)?;
        if let Some(key) = &self.key {
            entries.keys = key
                .read("private key", name::SSL_KEYSTORE_PASSWORD, password)?
                .keys;
        }
        let password = self.key_password.as_deref().or(password);
        let certified = entries.certified_key(password.map_or("", without_line_end));
        let of_key = self.key.as_ref().unwrap_or(store);
        certified.map(Some).map_err(|error| {
            TlsError(match error {
                KeyError::NoKey => format!("there is no private key in {of_key}; add it there, or set \
                                            ssl.key.location (on a node chronik.ssl.key.location)"),
                KeyError::NoCertificate => format!("there is no certificate in {store}"),
                KeyError::Decryption(error) => format!(
                    "cannot decrypt the private key in {of_key}: {}",
                    of_key.explain(error, name::SSL_KEY_PASSWORD)
                ),
                KeyError::Mismatch => format!(
                    "the private key in {of_key} matches no certificate in {store}, or is not RSA (2048 to 4096 \
                     bits), ECDSA (P-256, P-384, P-521) or Ed25519"
                ),
            })
        })
    }

    pub(crate) fn load_trusted(&self) -> Result<Option<Vec<CertificateDer<'static>>>, TlsError> {
        let Some(store) = &self.truststore else {
            return Ok(None);
        };
        let password = self.truststore_password.as_deref();
        let entries = store.read("trust store", name::SSL_TRUSTSTORE_PASSWORD, password)?;
        let trusted = entries.into_trusted();
        if trusted.is_empty() {
            Err(TlsError(format!("there is no certificate in {store}")))
        } else {
            Ok(Some(trusted))
        }
    }
}

/// The output omits passwords and keys.
impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("keystore", &self.keystore)
            .field("truststore", &self.truststore)
            .finish_non_exhaustive()
    }
}

impl Store {
    fn read(&self, role: &str, setting: &str, password: Option<&str>) -> Result<Entries, TlsError> {
        let failed = |why: String| TlsError(format!("cannot read the {role} in {self}: {why}"));
        let bytes = match self {
            Self::File(path) => read_file(path).map_err(|error| failed(error.to_string()))?,
            Self::Pem(text) => text.clone().into_bytes(),
        };
        Entries::read(&bytes, password.map(without_line_end))
            .map_err(|error| failed(self.explain(error, setting)))
    }

    fn explain(&self, error: StoreError, password_setting: &str) -> String {
        let file = match self {
            Self::File(path) => path.as_path(),
            Self::Pem(_) => Path::new("FILE"),
        };
        let shown = file.display();
        match error {
            StoreError::Malformed => {
                "it is incomplete, or not valid PEM, PKCS#12 or JKS".to_owned()
            }
            StoreError::Password => {
                format!("the password is wrong or missing ({password_setting})")
            }
            StoreError::Algorithm => {
                "its encryption is not supported; export it again with AES-256-CBC, PBKDF2 and \
                                      an HMAC"
                    .to_owned()
            }
            StoreError::TraditionalEncryption => format!(
                "OpenSSL's traditional key encryption is not supported; convert the key with `openssl pkcs8 -topk8 \
                 -in {} -out NEW_FILE`",
                shell_word(&shown)
            ),
            StoreError::Jceks => format!(
                "JCEKS stores are not supported; convert it with `keytool -importkeystore -srckeystore {shown} \
                 -destkeystore {} -deststoretype PKCS12`",
                file.with_extension("converted.p12").display()
            ),
        }
    }
}

/// Shows a file's path, but never inline text, which may contain a key.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Pem(_) => f.write_str("the inline PEM text"),
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A variable that is filled from a file often ends with that file's line end.
fn without_line_end(password: &str) -> &str {
    password.trim_end_matches(['\r', '\n'])
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let file = RealDisk::new().open(path, OpenMode::Read)?;
    let length = Some(file.len()?).filter(|length| *length <= FILE_BYTES_MAX);
    let length = length.and_then(|length| usize::try_from(length).ok());
    Ok(read_up_to(&*file, 0, length.ok_or(io::ErrorKind::FileTooLarge)?)?.into())
}
