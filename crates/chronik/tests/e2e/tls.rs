//! TLS on client listeners and on the HTTP listener, with the certificates of `chronik tls init`.

mod renewal;
mod variables;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_tls::{Store, TlsSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::node::{BINARY, Node, data_dir, field};
use crate::wire::{batch, create_topic, produce, read_all};

/// The key store that `chronik tls init` creates by default.
pub(crate) const NODE: &str = "node-localhost.pem";
/// An ApiVersions v0 request.
const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];

fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(BINARY).args(args).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

/// Runs `chronik tls init` for the directory `name` below `dir`.
pub(crate) fn init(dir: &Path, name: &str, more: &[&str]) -> PathBuf {
    let pki = dir.join(name);
    let (code, printed) = run(&[&["tls", "init", "--dir", pki.to_str().unwrap()], more].concat());
    assert_eq!(code, Some(0), "{printed}");
    pki
}

/// Atomically replaces `file` with the concatenated contents of `sources`.
pub(crate) fn replace(file: &Path, sources: &[PathBuf]) {
    let contents = sources.iter().flat_map(|path| std::fs::read(path).unwrap());
    let next = file.with_extension("next");
    std::fs::write(&next, contents.collect::<Vec<_>>()).unwrap();
    std::fs::rename(next, file).unwrap();
}

/// Returns the path of a sample key or trust store that openssl or keytool has written.
fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../chronik-tls/tests/data")
        .join(name)
}

fn start(dir: &Path, pki: &Path, listeners: &str, more: &[&str]) -> Node {
    let stores = [("keystore", NODE), ("truststore", "ca.pem")]
        .map(|(store, file)| format!("ssl.{store}.location={}", pki.join(file).display()));
    let settings = stores
        .iter()
        .map(String::as_str)
        // The tests read metrics over HTTP. A later setting overrides this one.
        .chain(["chronik.http.tls=false"])
        .chain(more.iter().copied());
    let mut node =
        Node::spawn_with_settings(listeners, &dir.join("data"), &Vec::from_iter(settings));
    node.until_ready();
    node
}

fn address_of(node: &Node, listener: &str) -> String {
    let log = node.log.lock().unwrap();
    let wanted = Some(listener.to_owned());
    let line = log
        .iter()
        .find(|line| line.contains("listening for Kafka") && field(line, "listener=") == wanted);
    field(line.unwrap(), "kafka=").unwrap()
}

fn client(pki: &Path, keystore: Option<PathBuf>) -> TlsSettings {
    TlsSettings {
        keystore: keystore.map(Store::File),
        truststore: Some(Store::File(pki.join("ca.pem"))),
        ..TlsSettings::default()
    }
}

async fn connect(address: &str, settings: &TlsSettings) -> std::io::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(settings.client_config().unwrap());
    let socket = TcpStream::connect(address).await?;
    connector
        .connect("localhost".try_into().unwrap(), socket)
        .await
}

async fn call(stream: &mut TlsStream<TcpStream>) -> std::io::Result<()> {
    stream.write_all(&REQUEST).await?;
    let mut response = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut response).await?;
    assert_eq!(response[..4], REQUEST[8..12]);
    Ok(())
}

async fn is_served(address: &str, settings: &TlsSettings) -> bool {
    async { call(&mut connect(address, settings).await?).await }
        .await
        .is_ok()
}

/// Opens a Kafka connection to the node through a local TLS tunnel that uses tokio-rustls.
async fn tunnel(address: &str, settings: &TlsSettings) -> Connection {
    let mut far = connect(address, settings).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut near, _) = listener.accept().await.unwrap();
        tokio::io::copy_bidirectional(&mut near, &mut far).await
    });
    Connection::connect(&near).await.unwrap()
}

#[tokio::test]
async fn records_cross_a_tls_listener_unchanged_and_the_wrong_protocol_is_named_in_the_log() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let node = start(
        dir.path(),
        &pki,
        "SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0",
        &[],
    );
    let secure = address_of(&node, "SSL");
    let open = address_of(&node, "PLAINTEXT");
    let settings = client(&pki, None);
    let connection = tunnel(&secure, &settings).await;
    create_topic(&connection, "t", &[]).await;
    for (offset, size) in (0..).zip([10, 900_000, 20_000, 900_001, 900_002, 300_000]) {
        let value: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
        let written = produce(&connection, "t", batch(Codec::None, &value)).await;
        assert_eq!(written, Some((0, offset)));
    }
    let plain = read_all(&Connection::connect(&open).await.unwrap(), "t").await;
    assert_eq!(plain.len(), 6);
    assert!(read_all(&connection, "t").await == plain);

    let mut socket = TcpStream::connect(&secure).await.unwrap();
    socket.write_all(&REQUEST).await.unwrap();
    node.wait_for_line("sent plaintext to a TLS port");
    assert!(!is_served(&open, &settings).await);
    node.wait_for_line("started a TLS handshake on a listener without TLS");
    assert!(connect(&node.http, &settings).await.is_err());
    node.wait_for_line("chronik.http.tls is false");
    assert_eq!(
        node.metric("chronik_tls_handshake_failures_total{listener=\"SSL\"}"),
        1.0
    );
}

#[tokio::test]
async fn abandoned_handshakes_raise_no_finding_and_plaintext_does() {
    const START_OF_A_HELLO: [u8; 3] = [22, 3, 1];
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let listeners = "OTHER://127.0.0.1:0,SSL://127.0.0.1:0";
    let settings = [
        "listener.security.protocol.map=OTHER:SSL,SSL:SSL",
        "chronik.findings.interval.ms=100",
    ];
    let node = start(dir.path(), &pki, listeners, &settings);
    for (listener, bytes) in [("OTHER", &START_OF_A_HELLO[..]), ("SSL", &REQUEST)] {
        for _ in 0..10 {
            let mut socket = TcpStream::connect(address_of(&node, listener))
                .await
                .unwrap();
            socket.write_all(bytes).await.unwrap();
            socket.shutdown().await.unwrap();
            drop(socket.read_to_end(&mut Vec::new()).await);
        }
    }
    node.wait_for_line("connections to listener SSL fail");
    let log = node.log.lock().unwrap();
    let is_finding = |line: &&String| line.contains("connections to listener OTHER fail");
    assert_eq!(log.iter().find(is_finding), None);
}

#[tokio::test]
async fn a_client_certificate_gives_the_principal_and_a_bad_one_is_refused_with_the_cause() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--client", "app-Ada,unmapped"]);
    let foreign = init(dir.path(), "foreign", &["--client", "app-Ada"]);
    let trust = [pki.join("ca.pem"), sample("root.pem")].map(|file| std::fs::read(file).unwrap());
    std::fs::write(pki.join("ca.pem"), trust.concat()).unwrap();
    let settings = [
        "listener.security.protocol.map=MUST:SSL,MAY:SSL",
        "ssl.client.auth=required",
        "listener.name.may.ssl.client.auth=requested",
        "listener.name.may.ssl.enabled.protocols=TLSv1.2",
        "listener.name.may.ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "ssl.principal.mapping.rules=RULE:^CN=app-(.*)$/$1/L",
        "chronik.log.level=info,chronik_server::listener=debug",
    ];
    let node = start(
        dir.path(),
        &pki,
        "MUST://127.0.0.1:0,MAY://127.0.0.1:0",
        &settings,
    );
    let must = address_of(&node, "MUST");
    let may = address_of(&node, "MAY");
    let ada = client(&pki, Some(pki.join("client-app-Ada.pem")));
    let untrusted = client(&pki, Some(foreign.join("client-app-Ada.pem")));
    let expired = TlsSettings {
        key: Some(Store::File(sample("version-1-key.pem"))),
        ..client(&pki, Some(sample("expired-version-1.pem")))
    };
    for (address, settings, expected, logged) in [
        (
            &must,
            &ada,
            true,
            "event=\"audit_login\" principal=\"User:ada\"",
        ),
        (
            &may,
            &ada,
            true,
            "event=\"audit_login\" principal=\"User:ada\"",
        ),
        (&may, &client(&pki, None), true, "User:ANONYMOUS"),
        (
            &must,
            &client(&pki, None),
            false,
            "presented no certificate",
        ),
        (
            &must,
            &untrusted,
            false,
            "not signed by a CA in the trust store",
        ),
        (
            &may,
            &untrusted,
            false,
            "not signed by a CA in the trust store",
        ),
        (&must, &expired, false, "certificate expired"),
        (
            &must,
            &client(&pki, Some(pki.join("client-unmapped.pem"))),
            false,
            "matches CN=unmapped",
        ),
    ] {
        assert_eq!(is_served(address, settings).await, expected, "{logged}");
        if !expected {
            node.wait_for_line("audit_login_failed");
        }
        node.wait_for_line(logged);
    }
    let suite = connect(&may, &ada)
        .await
        .unwrap()
        .get_ref()
        .1
        .negotiated_cipher_suite();
    assert_eq!(
        format!("{:?}", suite.unwrap()),
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    );
}

#[tokio::test]
async fn a_changed_key_store_serves_new_connections_and_a_bad_one_changes_nothing() {
    let dir = data_dir();
    let old = init(dir.path(), "old", &[]);
    let new = init(dir.path(), "new", &["--days", "7"]);
    let node = start(dir.path(), &old, "SSL://127.0.0.1:0", &[]);
    let expiry =
        || node.metric("chronik_tls_certificate_expiry_timestamp_seconds{store=\"keystore\"}");
    let first = expiry();
    let mut established = connect(&node.kafka, &client(&old, None)).await.unwrap();
    let replace = |bytes: Vec<u8>| {
        std::fs::write(old.join("next"), bytes).unwrap();
        std::fs::rename(old.join("next"), old.join(NODE)).unwrap();
    };
    let expired = ["expired-version-1.pem", "version-1-key.pem"]
        .map(|name| std::fs::read(sample(name)).unwrap());
    replace(expired.concat());
    assert!(
        node.wait_for_line("tls_reload_failed")
            .contains("has expired")
    );
    assert_eq!(node.metric("chronik_tls_reload_failed"), 1.0);
    assert!(is_served(&node.kafka, &client(&old, None)).await);

    replace(std::fs::read(new.join(NODE)).unwrap());
    node.wait_for_line("tls_reloaded");
    node.wait_for_line("tls_issuer_changed");
    assert!(is_served(&node.kafka, &client(&new, None)).await);
    assert!(!is_served(&node.kafka, &client(&old, None)).await);
    call(&mut established).await.unwrap();
    assert_eq!(((first - expiry()) / 86_400.0).round(), 825.0 - 7.0);
    assert_eq!(node.metric("chronik_tls_reload_failed"), 0.0);
}

#[tokio::test]
async fn https_has_its_own_key_store_whose_expiry_is_logged_and_whose_password_is_not_shown() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let settings = [
        "chronik.http.tls=true",
        "ssl.client.auth=requested",
        "listener.name.chronik.http.ssl.key.password=never-shown",
        &format!(
            "listener.name.chronik.http.ssl.keystore.location={}",
            sample("expired-version-1.pem").display()
        ),
        &format!(
            "listener.name.chronik.http.chronik.ssl.key.location={}",
            sample("version-1-key.pem").display()
        ),
    ];
    let node = start(dir.path(), &pki, "127.0.0.1:0", &settings);
    let refused = connect(&node.http, &client(&pki, None)).await;
    assert!(refused.is_err());
    node.wait_for_line("the peer rejected this node's certificate");
    assert!(
        node.log
            .lock()
            .unwrap()
            .iter()
            .any(|line| line.contains("certificate_expiring") && line.contains("has expired"))
    );
    let (_, described) = node.command(&["config", "describe", "--broker", "1", "--all"]);
    assert!(
        described.contains("chronik.http.ssl.key.password") && !described.contains("never-shown"),
        "{described}"
    );
    node.kill();

    let node = start(dir.path(), &pki, "127.0.0.1:0", &settings[..2]);
    let mut stream = connect(&node.http, &client(&pki, None)).await.unwrap();
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    assert!(
        page.starts_with("HTTP/1.1 200") && page.ends_with("# EOF\n"),
        "{page}"
    );
    assert_eq!(node.0.get("/livez").unwrap().status(), Some(400));
}

#[tokio::test]
async fn a_client_certificate_is_a_login_for_the_http_pages_and_the_console() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--client", "ada"]);
    let settings = [
        "chronik.http.tls=true",
        "ssl.client.auth=required",
        "listener.name.chronik.http.ssl.client.auth=requested",
    ];
    let node = start(dir.path(), &pki, "SSL://127.0.0.1:0", &settings);
    for path in ["/groups", "/api/v1/session"] {
        for (keystore, status) in [(None, "401"), (Some(pki.join("client-ada.pem")), "200")] {
            let mut stream = connect(&node.http, &client(&pki, keystore)).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut page = String::new();
            stream.read_to_string(&mut page).await.unwrap();
            assert_eq!(page.split(' ').nth(1), Some(status), "{page}");
            assert_eq!(
                page.contains("CN=ada"),
                (path, status) == ("/api/v1/session", "200"),
                "{page}"
            );
        }
    }
}

#[test]
fn a_node_that_cannot_honour_its_tls_settings_does_not_start() {
    let dir = data_dir();
    let data = dir.path().join("data");
    let store = format!("ssl.keystore.location={}", sample("openssl.p12").display());
    let jceks = format!(
        "ssl.keystore.location={}",
        sample("chains/trust.jceks").display()
    );
    let password = "ssl.keystore.password=store-secret";
    for (settings, cause) in [
        (&[][..], "chronik tls init"),
        (&[&*jceks], "keytool -importkeystore"),
        (
            &[&*store, "ssl.keystore.password=wrong-secret"],
            "password is wrong",
        ),
        (
            &[&*store, password, "ssl.client.auth=required"],
            "ssl.truststore.location",
        ),
        (
            &[&*store, password, "ssl.principal.mapping.rules=CN"],
            "RULE:PATTERN",
        ),
    ] {
        let node = Node::spawn_with_settings("SSL://127.0.0.1:0", &data, settings);
        let line = node.wait_for_line("cannot set up TLS for the listener SSL");
        assert!(line.contains(cause) && !line.contains("-secret"), "{line}");
        assert_eq!(node.ended(), Some(2));
    }
    assert!(!data.exists());
}

#[test]
fn tls_init_protects_its_keys_adds_to_its_ca_and_overwrites_nothing() {
    let dir = data_dir();
    let pki = dir.path().join("pki");
    let init =
        |more: &[&str]| run(&[&["tls", "init", "--dir", pki.to_str().unwrap()], more].concat());
    assert_eq!(init(&["--host", "a:9092"]).0, Some(2));
    assert!(!pki.exists());
    let (_, printed) = init(&[
        "--host",
        "a.example,10.0.0.1",
        "--host",
        "[::1]",
        "--client",
        "ada",
    ]);
    let mode = |name: &str| pki.join(name).metadata().unwrap().permissions().mode() & 0o077;
    assert_eq!(
        [
            "",
            "ca-key.pem",
            "node-a.example.pem",
            "node-__1.pem",
            "client-ada.pem"
        ]
        .map(mode),
        [0; 5]
    );

    let settings: Vec<_> = printed
        .lines()
        .filter(|line| line.contains(" = "))
        .collect();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, settings.join("\n")).unwrap();
    let (code, said) = run(&["config", "check", file.to_str().unwrap()]);
    assert!(code == Some(0) && said.contains(":9093 (SSL)"), "{said}");

    let before = ["ca.pem", "client-ada.pem"].map(|name| std::fs::read(pki.join(name)).unwrap());
    for refused in [&[][..], &["--client", "bob,ada"], &["--client", "../bob"]] {
        assert_eq!(init(refused).0, Some(2), "{refused:?}");
    }
    assert_eq!(init(&["--client", "bob"]).0, Some(0));
    assert_eq!(
        ["ca.pem", "client-ada.pem"].map(|name| std::fs::read(pki.join(name)).unwrap()),
        before
    );
    let chain = client(&pki, Some(pki.join("client-bob.pem")))
        .load()
        .unwrap();
    assert_eq!(chain.chain()[1..], *chain.trusted());
}
