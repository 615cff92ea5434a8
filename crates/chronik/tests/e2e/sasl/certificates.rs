//! If the Kafka listener requires both a client certificate and a password, the HTTP listener requires both too.

use chronik_tls::{Store, TlsSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;

use super::http::{basic, status};
use super::*;
use crate::tls::{NODE, init};

/// Sends an HTTPS request, and returns the status and the body of the response.
pub(super) async fn call(
    address: &str,
    tls: &TlsSettings,
    route: &str,
    login: &str,
) -> (u16, String) {
    let socket = tokio::net::TcpStream::connect(address).await.unwrap();
    let connector = TlsConnector::from(tls.client_config().unwrap());
    let stream = connector.connect("localhost".try_into().unwrap(), socket);
    let mut stream = stream.await.unwrap();
    let login = match login {
        "" => String::new(),
        login => format!("Authorization: {login}\r\n"),
    };
    let request = format!(
        "{route} HTTP/1.1\r\nHost: localhost\r\n{login}Connection: close\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    let body = page.split_once("\r\n\r\n").unwrap().1;
    (page[9..12].parse().unwrap(), body.to_owned())
}

#[tokio::test]
async fn issue_31_http_accepts_neither_the_password_nor_the_certificate_alone() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--client", "ada"]);
    let trust = dir.path().join("trust.pem");
    std::fs::copy(pki.join("ca.pem"), &trust).unwrap();
    let settings = [
        ("listener.security.protocol.map", "PLAINTEXT:SASL_SSL"),
        ("listener.name.plaintext.ssl.client.auth", "required"),
        ("chronik.http.tls", "false"),
    ];
    let mut launcher = launcher(dir.path(), &settings);
    launcher.setting("ssl.keystore.location", pki.join(NODE));
    launcher.setting("ssl.truststore.location", &trust);
    let password = basic("admin", ADMIN_PASSWORD);
    let node = launcher.start().unwrap();
    assert_eq!(status(&node, "/groups", &password), 401);
    node.wait_for_line("it requires a client certificate too")
        .unwrap();
    assert!(
        node.log
            .lock()
            .unwrap()
            .iter()
            .any(|line| line.contains("nobody can log in"))
    );
    node.terminate().unwrap();

    launcher.setting("chronik.http.tls", "true");
    launcher.setting("listener.name.chronik.http.ssl.client.auth", "requested");
    let node = launcher.start().unwrap();
    let [without, with] = [None, Some(pki.join("client-ada.pem"))].map(|keystore| TlsSettings {
        keystore: keystore.map(Store::File),
        truststore: Some(Store::File(pki.join("ca.pem"))),
        ..TlsSettings::default()
    });
    for route in ["GET /groups", "GET /api/v1/session"] {
        for (tls, login, expected) in [
            (&without, &*password, 401),
            (&with, "", 401),
            (&with, &basic("admin", "wrong"), 401),
            (&with, &password, 200),
        ] {
            assert_eq!(
                call(&node.http, tls, route, login).await.0,
                expected,
                "{route} {login}"
            );
        }
    }

    // A session stays valid when a CA is added to the trust store, but ends when a CA is removed.
    let (_, body) = call(&node.http, &with, "POST /api/v1/session", &password).await;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    let session = format!("Session {}", body["token"].as_str().unwrap());
    let [old, new] =
        [pki, init(dir.path(), "next", &[])].map(|pki| std::fs::read(pki.join("ca.pem")).unwrap());
    for (trusted, expected) in [([&old[..], &new].concat(), 200), (new, 401)] {
        std::fs::write(dir.path().join("next.pem"), trusted).unwrap();
        std::fs::rename(dir.path().join("next.pem"), &trust).unwrap();
        while !node
            .wait_for_line("tls_reloaded")
            .unwrap()
            .contains("chronik.http")
        {}
        assert_eq!(
            call(&node.http, &without, "GET /api/v1/session", &session)
                .await
                .0,
            expected
        );
    }
}
