//! Tests of reading stores, and of which certificates a handshake accepts.

use chronik_tls::rustls::{ClientConnection, Connection, ServerConnection};
use chronik_tls::{Certificate, ClientAuth, Store, TlsSettings};

pub(crate) fn file(name: &str) -> Option<Store> {
    let path = format!("{}/tests/data/{name}", env!("CARGO_MANIFEST_DIR"));
    (!name.is_empty()).then(|| Store::File(path.into()))
}

pub(crate) fn settings(keystore: &str, key: &str, truststore: &str) -> TlsSettings {
    TlsSettings {
        keystore: file(keystore),
        key: file(key),
        truststore: file(truststore),
        keystore_password: Some("store-secret".to_owned()),
        key_password: (!key.is_empty()).then(|| "key-secret".to_owned()),
        truststore_password: Some("store-secret".to_owned()),
        ..TlsSettings::default()
    }
}

fn subjects(settings: &TlsSettings) -> Result<Vec<String>, String> {
    let loaded = settings.load().map_err(|error| error.to_string())?;
    let all = loaded.chain().iter().chain(loaded.trusted());
    Ok(all
        .map(|der| Certificate::parse(der).unwrap().subject())
        .collect())
}

/// Runs a handshake in memory in which the server requires a client certificate.
pub(crate) fn handshake(
    client: &TlsSettings,
    server: &TlsSettings,
    host: &'static str,
) -> Result<(), String> {
    let client = ClientConnection::new(client.client_config().unwrap(), host.try_into().unwrap());
    let server = server.load().unwrap().server_config(ClientAuth::Required);
    let server = ServerConnection::new(server.unwrap());
    let mut ends: [Connection; 2] = [client.unwrap().into(), server.unwrap().into()];
    while ends.iter().any(|end| end.is_handshaking()) {
        let mut wire = Vec::new();
        ends[0].write_tls(&mut wire).unwrap();
        let mut wire = &wire[..];
        while !wire.is_empty() {
            ends[1].read_tls(&mut wire).unwrap();
            ends[1]
                .process_new_packets()
                .map_err(|error| format!("{error:?}"))?;
        }
        ends.swap(0, 1);
    }
    Ok(())
}

#[test]
fn the_stores_of_openssl_and_keytool_are_read() {
    let chain = ["CN=node,O=Example", "CN=intermediate", "CN=root"];
    for (keystore, key, truststore, expected) in [
        ("openssl.p12", "", "", &chain[..]),
        ("openssl-legacy.p12", "", "", &chain),
        ("node.pem", "node-key.pem", "", &chain[..1]),
        ("node.pem", "node-key-pkcs1.pem", "", &chain[..1]),
        ("node.pem", "node-key-aes.pem", "", &chain[..1]),
        ("node.pem", "node-key-3des.pem", "", &chain[..1]),
        ("keytool.p12", "", "trust.p12", &["CN=localhost", "CN=root"]),
        // When a key store is used as a trust store, the issuers of its key are not trusted.
        ("", "", "openssl.p12", &chain[..1]),
    ] {
        let read = subjects(&settings(keystore, key, truststore));
        assert_eq!(read.unwrap(), expected, "{keystore} {key}");
    }
}

#[test]
fn jks_stores_are_read_with_their_two_passwords() {
    let mut both = settings("chains/node.jks", "", "trust.jks");
    assert!(subjects(&both).unwrap_err().contains("(ssl.key.password)"));
    both.key_password = Some("key-secret".to_owned());
    let read = subjects(&both).unwrap();
    assert_eq!(read, ["CN=localhost", "CN=upper", "CN=p256", "CN=root"]);
    both.truststore_password = None;
    assert_eq!(subjects(&both).unwrap(), read);
    both.truststore_password = Some("wrong-secret".to_owned());
    let error = subjects(&both).unwrap_err();
    assert!(error.contains("(ssl.truststore.password)"), "{error}");

    // The store's imported CA and its own certificate are trusted, but the issuer in the key's chain is not.
    let trusted = subjects(&settings("", "", "chains/node.jks")).unwrap();
    assert!(trusted.len() == 2 && !trusted.contains(&"CN=upper".to_owned()));
}

#[test]
fn a_password_loses_its_line_end_and_is_otherwise_taken_literally() {
    let mut settings = settings("chains/p521.jks", "", "");
    for (password, opens) in [
        (r"störe\secret", true),
        (r"störe\\secret", false),
        ("störe\\secret\n", true),
        ("störesecret", false),
    ] {
        settings.keystore_password = Some(password.to_owned());
        assert_eq!(subjects(&settings).is_ok(), opens, "{password}");
    }
}

#[test]
fn pem_is_read_with_any_line_breaks_and_in_any_order() {
    let text = concat!(
        "\u{feff}",
        include_str!("../data/intermediate.pem"),
        include_str!("../data/keytool.pem"),
        include_str!("../data/node-key.pem"),
        include_str!("../data/node.pem"),
    );
    for line_break in ["\r\n", " ", "", "\\n"] {
        let text = text.replace('\n', line_break);
        let get = |name: &str| (name == "ssl.keystore.certificate.chain").then_some(text.as_str());
        let read = subjects(&TlsSettings::from_properties(get).unwrap());
        assert_eq!(read.unwrap(), ["CN=node,O=Example", "CN=intermediate"]);
    }
}

#[test]
fn a_store_that_cannot_be_used_is_refused_with_the_cause_and_without_secrets() {
    let wrong = Some("wrong-secret".to_owned());
    let changed = |change: &dyn Fn(&mut TlsSettings)| {
        let mut settings = settings("openssl.p12", "", "");
        change(&mut settings);
        settings
    };
    for (settings, cause) in [
        (
            settings("", "", "chains/trust.jceks"),
            "keytool -importkeystore",
        ),
        (settings("node.pem", "", ""), "no private key"),
        (settings("node-key.pem", "", ""), "no certificate"),
        (
            settings("root.pem", "node-key.pem", ""),
            "matches no certificate",
        ),
        (
            settings("root.pem", "version-1-key.pem", ""),
            "matches no certificate",
        ),
        (
            settings("node.pem", "node-key-traditional.pem", ""),
            "openssl pkcs8",
        ),
        (
            settings("generate.sh", "", ""),
            "not valid PEM, PKCS#12 or JKS",
        ),
        (settings("missing.pem", "", ""), "No such file"),
        (
            changed(&|s| s.keystore_password.clone_from(&wrong)),
            "(ssl.keystore.password)",
        ),
        (
            changed(&|s| s.key_password.clone_from(&wrong)),
            "(ssl.key.password)",
        ),
        (
            changed(&|s| s.protocols = vec!["TLSv1.1".to_owned()]),
            "must include TLSv1.2",
        ),
        (
            changed(&|s| s.cipher_suites = vec!["RC4".to_owned()]),
            "TLS_AES_128_GCM_SHA256",
        ),
    ] {
        let error = subjects(&settings).unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
        assert!(
            !format!("{error} {settings:?}").contains("-secret"),
            "{error}"
        );
    }
}

#[test]
fn a_subject_is_written_as_java_writes_it() {
    let java = r#"1.2.840.113549.1.9.1=#16076140622e6f7267,CN=localhost,2.5.4.5=#13023132,OU=x\=y+UID=\#7,O=A\, B\; \"C\" \<D\>,ST=Köln,C=DE,DC=org"#;
    assert_eq!(
        subjects(&settings("", "", "version-1.pem")).unwrap(),
        [java]
    );
}

#[test]
fn a_damaged_certificate_is_parsed_or_refused_without_a_panic() {
    let loaded = settings("", "", "version-1.pem").load().unwrap();
    let der = loaded.trusted()[0].to_vec();
    for index in 0..der.len() {
        assert!(Certificate::parse(&der[..index]).is_none());
        for byte in [0, 0x1e, 0x7f, 0x84, 0xff] {
            let mut damaged = der.clone();
            damaged[index] = byte;
            let _ = Certificate::parse(&damaged)
                .map(|certificate| (certificate.subject(), certificate.common_name()));
        }
    }
}

#[test]
fn both_ends_accept_the_certificates_that_java_accepts_and_no_others() {
    for (keystore, key, truststore, expected) in [
        ("openssl.p12", "", "root.pem", "Ok"),
        ("node.pem", "node-key.pem", "root.pem", "UnknownIssuer"),
        ("keytool.p12", "", "keytool.pem", "Ok"),
        ("keytool.p12", "", "root.pem", "UnknownIssuer"),
        (
            "signed-by-leaf.pem",
            "node-key.pem",
            "keytool.pem",
            "UnknownIssuer",
        ),
        ("version-1.pem", "version-1-key.pem", "root.pem", "Ok"),
        (
            "foreign-version-1.pem",
            "version-1-key.pem",
            "root.pem",
            "UnknownIssuer",
        ),
        (
            "expired-version-1.pem",
            "version-1-key.pem",
            "root.pem",
            "Expired",
        ),
    ] {
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let tested = settings(keystore, key, "node.pem");
            let mut other = settings("node.pem", "node-key.pem", truststore);
            other.protocols = vec![protocol.to_owned()];
            for (client, server) in [(&tested, &other), (&other, &tested)] {
                let outcome = format!("{:?}", handshake(client, server, "localhost"));
                assert!(
                    outcome.contains(expected),
                    "{keystore} {protocol}: {outcome}"
                );
            }
        }
    }
}

#[test]
fn a_host_name_is_verified_unless_that_is_turned_off() {
    let mut client = settings("openssl.p12", "", "root.pem");
    let modern = client.clone();
    let version_1 = settings("version-1.pem", "version-1-key.pem", "root.pem");
    assert_eq!(handshake(&client, &modern, "127.0.0.1"), Ok(()));
    // `node` is the common name, which is ignored if the certificate has alternative names.
    for server in [&modern, &version_1] {
        assert!(
            handshake(&client, server, "node")
                .unwrap_err()
                .contains("NotValidForName")
        );
    }
    client.skip_host_name_check = true;
    assert_eq!(handshake(&client, &modern, "node"), Ok(()));
}
