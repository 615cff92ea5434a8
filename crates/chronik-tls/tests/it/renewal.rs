//! Tests of reloading changed stores, and of which certificates may replace the current one.

use std::sync::Arc;

use chronik_tls::{ClientAuth, Role, Store, StoreKind, Stores, TlsContext, TlsSettings};

use crate::chains::NOW;
use crate::stores::settings;

fn stores(settings: TlsSettings) -> Arc<Stores> {
    let context = TlsContext::new(settings, ClientAuth::None, Role::Server);
    context.unwrap().stores()
}

fn of_chain(name: &str) -> TlsSettings {
    settings(&format!("chains/{name}.pem"), "chains/key.pem", "")
}

#[test]
fn a_certificate_cannot_replace_the_previous_one_if_existing_clients_would_reject_it() {
    let hosts = ["localhost", "never-named"].map(str::to_owned);
    let previous = stores(settings("openssl.p12", "", ""));
    let mut only_rsa = of_chain("p256-sha512");
    only_rsa.cipher_suites = vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned()];
    for (next, now, expected) in [
        (of_chain("p256-sha512"), NOW, "Ok"),
        (of_chain("v1-by-lower"), NOW, "Ok"),
        (of_chain("p256-sha512"), 0, "is not valid yet"),
        (of_chain("p256-sha512"), 3 * NOW, "has expired"),
        (of_chain("other-host"), NOW, "not name the host localhost"),
        (of_chain("client-only"), NOW, "usage serverAuth"),
        (of_chain("v1-by-expired"), NOW, "its issuer, CN=expired"),
        (
            settings("node.pem", "node-key.pem", ""),
            NOW,
            "its issuer, CN=intermediate",
        ),
        (only_rsa, NOW, "ssl.cipher.suites"),
    ] {
        let outcome = format!(
            "{:?}",
            stores(next).check_can_replace(&previous, &hosts, now)
        );
        assert!(outcome.contains(expected), "{expected}: {outcome}");
    }
}

#[test]
fn a_half_written_store_is_refused_and_does_not_hold_up_the_other_store() {
    let dir = tempfile::tempdir().unwrap();
    let keys = dir.path().join("keys");
    let trusted = dir.path().join("trusted");
    let jks = include_bytes!("../data/chains/node.jks");
    std::fs::write(&keys, jks).unwrap();
    std::fs::write(&trusted, include_bytes!("../data/root.pem")).unwrap();
    let settings = TlsSettings {
        keystore: Some(Store::File(keys.clone())),
        key_password: Some("key-secret".to_owned()),
        truststore: Some(Store::File(trusted.clone())),
        ..TlsSettings::default()
    };
    let context = TlsContext::new(settings, ClientAuth::Required, Role::Peer).unwrap();
    for length in (0..jks.len()).step_by(17).chain([jks.len() - 1]) {
        std::fs::write(&keys, &jks[..length]).unwrap();
        assert!(context.read_changed(StoreKind::Key).is_err(), "{length}");
    }
    assert!(context.read_changed(StoreKind::Trust).unwrap().is_none());

    std::fs::write(&trusted, include_bytes!("../data/chains/cas.pem")).unwrap();
    context.replace(context.read_changed(StoreKind::Trust).unwrap().unwrap());
    assert_eq!(context.credentials().trusted().len(), 9);
    assert_eq!(context.credentials().chain().len(), 3);
    std::fs::write(&keys, jks).unwrap();
    for kind in StoreKind::ALL {
        assert!(context.read_changed(kind).unwrap().is_none());
    }
}

#[test]
fn a_chain_expires_with_its_intermediate() {
    assert!(!stores(of_chain("v1-by-lower")).has_expired(NOW));
    assert!(stores(of_chain("v1-by-expired")).has_expired(NOW));
}
