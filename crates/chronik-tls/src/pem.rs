//! Reads PEM text. Line breaks are optional, because a value in a properties file has none.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::der::{self, Der};
use crate::error::StoreError;
use crate::keystore::{Entries, Key};

pub(crate) const BEGIN: &str = "-----BEGIN ";

/// The certificates and private keys of a text. Other blocks and the text between blocks are skipped.
pub(crate) fn read(text: &str) -> der::Result<Entries> {
    let mut entries = Entries::default();
    for block in text.split(BEGIN).skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(StoreError::Malformed)?;
        let (body, _) = rest.split_once("-----END ").ok_or(StoreError::Malformed)?;
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                // Keep only the first DER element, because OpenSSL appends its trust settings to a `TRUSTED
                // CERTIFICATE`.
                let certificate = Der(&decode(body)?).any()?.encoded.to_vec();
                entries.certificates.push(certificate.into());
            }
            "PRIVATE KEY" => entries.keys.push(Key::Pkcs8(decode(body)?)),
            "ENCRYPTED PRIVATE KEY" => entries.keys.push(Key::Encrypted(decode(body)?)),
            "RSA PRIVATE KEY" => entries.keys.push(Key::Pkcs1(decode(body)?)),
            "EC PRIVATE KEY" => entries.keys.push(Key::Sec1(decode(body)?)),
            _ => {}
        }
    }
    Ok(entries)
}

fn decode(body: &str) -> der::Result<Vec<u8>> {
    if body.contains("Proc-Type:") {
        return Err(StoreError::TraditionalEncryption);
    }
    // An environment variable often contains a literal backslash and `n` instead of a line break.
    let body = body.replace("\\n", "").replace("\\r", "");
    let digits: String = body.split_whitespace().collect();
    STANDARD.decode(digits).map_err(|_| StoreError::Malformed)
}
