//! Fuzzes X.509 certificates, including their certification paths and signatures, because any peer can send them. Also
//! fuzzes PEM, PKCS#12 and JKS stores.
//!
//! The private modules of `chronik-tls` are included by path. That crate's test stores are the initial corpus.

#![no_main]
#![allow(
    dead_code,
    reason = "only the parsers and the path validation are fuzzed"
)]

#[path = "../../../crates/chronik-tls/src"]
mod tls {
    pub(crate) mod certificate;
    pub(crate) mod der;
    pub(crate) mod distinguished_name;
    pub(crate) mod error;
    pub(crate) mod jks;
    pub(crate) mod keystore;
    pub(crate) mod path;
    pub(crate) mod pbe;
    pub(crate) mod pem;
    pub(crate) mod pkcs12;
    pub(crate) mod private_key;
    pub(crate) mod pss;
    pub(crate) mod signature;
}

use self::certificate::{Certificate, Purpose};
use self::keystore::Entries;
use self::tls::{
    certificate, der, distinguished_name, error, jks, keystore, path, pbe, pem, pkcs12,
    private_key, pss, signature,
};

/// The password of the test stores.
const PASSWORD: &str = "store-secret";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // Without a password the MAC is not checked, so a mutated store is still parsed.
    for password in [None, Some(PASSWORD)] {
        let Ok(entries) = Entries::read(input, password) else {
            continue;
        };
        let parse = |der| Certificate::parse(der).expect("a store has only valid certificates");
        let all: Vec<_> = entries
            .certificates
            .iter()
            .map(|der| parse(der.as_ref()))
            .collect();
        for one in &all {
            let _ = (one.subject(), one.issuer(), one.common_name());
            let _ = one.alternative_names();
        }
        if let Some((leaf, issuers)) = all.split_first() {
            let search = path::Search {
                anchors: &all[all.len() - 1..],
                intermediates: issuers,
                purpose: Purpose::Client,
                now: path::at(2_000_000_000),
            };
            let _ = search.validate(leaf);
        }
        let _ = entries.certified_key(PASSWORD);
    }
});
