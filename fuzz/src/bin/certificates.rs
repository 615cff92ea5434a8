//! X.509 certificates, which any peer can send, and PEM and PKCS#12 stores.
//!
//! The private modules of `chronik-tls` are included by path. Its test stores are the first corpus.

#![no_main]
#![allow(dead_code, reason = "only the parsers are fuzzed")]

#[path = "../../../crates/chronik-tls/src"]
mod tls {
    pub(crate) mod certificate;
    pub(crate) mod der;
    pub(crate) mod distinguished_name;
    pub(crate) mod error;
    pub(crate) mod keystore;
    pub(crate) mod pbe;
    pub(crate) mod pem;
    pub(crate) mod pkcs12;
}

use self::certificate::Certificate;
use self::keystore::Entries;
use self::tls::{certificate, der, distinguished_name, error, keystore, pbe, pem, pkcs12};

/// The password of the test stores.
const PASSWORD: &str = "store-secret";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // Without a password the MAC is not checked, so a changed store is still read.
    for password in [None, Some(PASSWORD)] {
        let Ok(entries) = Entries::read(input, password) else {
            continue;
        };
        for der in &entries.certificates {
            let certificate = Certificate::parse(der).expect("a store has only valid certificates");
            let _ = (certificate.subject(), certificate.common_name());
        }
        let _ = entries.into_certified_key(PASSWORD);
    }
});
