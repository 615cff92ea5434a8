//! Tests typical setups of certificates, proxies, profiles and encryption keys.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::PrivateKeyDer;
use tempfile::TempDir;

use super::*;

fn file(dir: &TempDir, name: &str, text: &str) -> String {
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Creates a certificate that is its own CA, like those from MinIO's `certgen` and `openssl req -x509`. Returns a
/// server configuration and the certificate's PEM.
fn self_signed(name: &str) -> (Arc<rustls::ServerConfig>, String) {
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let der = params.self_signed(&key).unwrap().der().clone();
    let encoded = BASE64_STANDARD.encode(&der);
    let pem = format!(
        "\u{feff}-----BEGIN CERTIFICATE-----\r\n{encoded}\r\n-----END CERTIFICATE-----\r\n"
    );
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    (
        Arc::new(config.with_single_cert(vec![der], key).unwrap()),
        pem,
    )
}

async fn tls_server(config: Arc<rustls::ServerConfig>) -> Server {
    let listener = net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let heads = Arc::<Mutex<Vec<String>>>::default();
    let kept = Arc::clone(&heads);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let accepted = tokio_rustls::TlsAcceptor::from(Arc::clone(&config)).accept(socket);
            let kept = Arc::clone(&kept);
            tokio::spawn(
                async move { serve(accepted.await?, |_| (200, String::new()), kept).await },
            );
        }
    });
    Server { url, heads }
}

/// Starts a proxy that opens tunnels for the user `a` with the password `hunter2`, and records the CONNECT requests.
async fn tunnelling_proxy() -> Server {
    let listener = net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = listener.local_addr().unwrap().to_string();
    let heads = Arc::<Mutex<Vec<String>>>::default();
    let kept = Arc::clone(&heads);
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(socket.read_u8().await.unwrap().into());
            }
            kept.lock().push(head.clone());
            if !head.contains(&BASE64_STANDARD.encode("a:hunter2")) {
                socket.write_all(b"HTTP/1.1 407 X\r\n\r\n").await.unwrap();
                continue;
            }
            let mut store = net::connect(head.split(' ').nth(1).unwrap()).await.unwrap();
            socket.write_all(b"HTTP/1.1 200 X\r\n\r\n").await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut socket, &mut store).await },
            );
        }
    });
    Server { url, heads }
}

impl Server {
    /// Uploads an object with these variables set. Returns any error as text.
    async fn put(&self, variables: &[(&str, &str)]) -> Result<(), String> {
        let stored = self
            .store("s3://logs", variables)
            .put("a", vec!["a".into()])
            .await;
        stored.map_err(|error| error.to_string())
    }

    async fn put_with_keys(&self, variables: &[(&str, &str)]) -> Result<(), String> {
        self.put(&[&KEYS, variables].concat()).await
    }
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_from_the_bundle_for_its_name_only() {
    let dir = tempfile::tempdir().unwrap();
    let (config, pem) = self_signed("127.0.0.1");
    let (misnamed, other) = self_signed("minio");
    let own = file(&dir, "own.pem", &pem);
    let other = file(&dir, "other.pem", &other);
    let server = tls_server(config).await;
    let misnamed = tls_server(misnamed).await;
    server
        .put_with_keys(&[("AWS_CA_BUNDLE", &own)])
        .await
        .unwrap();
    for (server, bundle) in [(&server, ""), (&server, &other), (&misnamed, &other)] {
        let error = server
            .put_with_keys(&[("AWS_CA_BUNDLE", bundle)])
            .await
            .unwrap_err();
        assert!(
            error.contains("certificate") && error.contains("AWS_CA_BUNDLE"),
            "{error}"
        );
    }
    assert_eq!(
        (server.heads.lock().len(), misnamed.heads.lock().len()),
        (1, 0)
    );
}

#[tokio::test]
async fn https_goes_through_one_tunnel_unless_the_store_is_excluded() {
    let dir = tempfile::tempdir().unwrap();
    let (config, pem) = self_signed("127.0.0.1");
    let server = tls_server(config).await;
    let proxy = tunnelling_proxy().await;
    let bundle = file(&dir, "ca.pem", &pem);
    let bundle = ("AWS_CA_BUNDLE", &*bundle);
    let url = format!("http://a:hunter2@{}", proxy.url);
    let store = server.store(
        "s3://logs",
        &[KEYS[0], KEYS[1], bundle, ("HTTPS_PROXY", &url)],
    );
    for key in ["a", "b", "c"] {
        store.put(key, vec!["a".into()]).await.unwrap();
    }
    assert_eq!(proxy.heads.lock().len(), 1);
    assert!(
        proxy.last().starts_with("CONNECT 127.0.0.1:") && !server.last().contains("proxy-auth")
    );
    for excluded in ["*", "example.org, 127.0.0.1", "127.0.0.0/8"] {
        let variables = [bundle, ("https_proxy", &url), ("NO_PROXY", excluded)];
        server.put_with_keys(&variables).await.unwrap();
    }
    assert_eq!(proxy.heads.lock().len(), 1);
    for (url, cause) in [
        (
            format!("http://a:hunter3@{}", proxy.url),
            "(HTTPS_PROXY): tunnel error: proxy authorization required",
        ),
        (
            format!("socks5://a:hunter3@{}", proxy.url),
            "HTTPS_PROXY must be a URL",
        ),
        (
            format!("http://a:hunter3 @{}", proxy.url),
            "HTTPS_PROXY must be a URL",
        ),
    ] {
        let error = server
            .put_with_keys(&[bundle, ("HTTPS_PROXY", &url)])
            .await
            .unwrap_err();
        assert!(
            error.contains(cause) && !error.contains("hunter3"),
            "{error}"
        );
    }
    assert_eq!(server.heads.lock().len(), 6);
}

#[tokio::test]
async fn plain_http_is_handed_to_its_proxy_with_the_whole_url() {
    let ok: Script = |_| (200, String::new());
    let server = Server::start(ok).await;
    let proxy = Server::start(ok).await;
    let url = proxy.url.replace("//", "//a:hunter2@");
    server.put_with_keys(&[("HTTP_PROXY", &url)]).await.unwrap();
    assert!(
        proxy
            .last()
            .starts_with(&format!("PUT {}/logs/a ", server.url))
    );
    assert!(proxy.last().contains("proxy-authorization: Basic") && server.heads.lock().is_empty());
}

#[tokio::test]
async fn credential_process_runs_once_and_again_before_its_keys_expire() {
    let server = Server::start(|_| (200, String::new())).await;
    let dir = tempfile::tempdir().unwrap();
    let script = r#"echo run >> "$1"; printf '{"Version":1,"AccessKeyId":"id%s","SecretAccessKey":"s","SessionToken":"t","Expiration":"%s"}' $(wc -l < "$1") $(date -u -d '4 seconds' +%FT%TZ)"#;
    let script = file(&dir, "my keys.sh", script);
    let runs = file(&dir, "runs", "");
    let config = file(
        &dir,
        "config",
        &format!("[profile p]\r\ncredential_process = sh \"{script}\" {runs}\r\n"),
    );
    let store = server.store(
        "s3://logs",
        &[("AWS_CONFIG_FILE", &config), ("AWS_PROFILE", "p")],
    );
    let puts = (0..20).map(|_| store.put("a", Vec::new()));
    futures_util::future::try_join_all(puts).await.unwrap();
    assert!(
        server.last().contains("x-amz-security-token: t")
            && server.heads.lock()[0].contains("Credential=id1/")
    );
    assert!(std::fs::read_to_string(&runs).unwrap().lines().count() < 5);
    for _ in 0..1_000 {
        store.put("a", Vec::new()).await.unwrap();
        if !server.last().contains("Credential=id1/") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the keys are never renewed");
}

#[tokio::test]
async fn a_profile_that_cannot_be_used_is_refused_by_name_and_no_other_identity_is_tried() {
    let server = Server::start(|_| (200, String::new())).await;
    let dir = tempfile::tempdir().unwrap();
    let config = "[profile sso]\nsso_session = company\n[profile role]\nrole_arn = arn:r\nsource_profile = default\n\
        [profile absent]\ncredential_process = /no/such/tool\n\
        [profile failing]\ncredential_process = sh -c 'echo hunter2; echo log in first >&2; exit 3'\n\
        [profile chatty]\ncredential_process = echo hunter2\n[default]\naws_access_key_id=a\naws_secret_access_key=b\n";
    let config = file(&dir, "config", config);
    for (profile, cause) in [
        ("typo", "the profile \"typo\" is not in"),
        ("sso", "\"sso\" needs an SSO login"),
        ("role", "\"role\" needs a role"),
        ("absent", "credential_process /no/such/tool cannot be run"),
        (
            "failing",
            "credential_process sh has failed (exit status: 3): log in first",
        ),
        ("chatty", "credential_process echo prints no JSON"),
    ] {
        let store = server.store_with(
            "s3://logs",
            &[("AWS_CONFIG_FILE", &config), ("AWS_PROFILE", profile)],
            true,
        );
        let error = store.list("").await.unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let federated = file(
        &dir,
        "google.json",
        r#"{"type":"external_account","audience":"a"}"#,
    );
    let store = server.store(
        "gs://logs",
        &[("GOOGLE_APPLICATION_CREDENTIALS", &federated)],
    );
    let error = store.list("").await.unwrap_err().to_string();
    assert!(error.contains("of the type external_account"), "{error}");
    assert!(server.heads.lock().is_empty());
}

#[tokio::test]
async fn the_web_identity_token_goes_to_the_custom_endpoint_or_nowhere() {
    let refuse: Script = |_| (400, String::new());
    let server = Server::start(refuse).await;
    let proxy = tunnelling_proxy().await;
    let dir = tempfile::tempdir().unwrap();
    let token = file(&dir, "token", "hunter2");
    // A request to Amazon would go to the proxy, which would reject and record it.
    let identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token),
        ("AWS_ROLE_ARN", "arn:r"),
        ("HTTPS_PROXY", &proxy.url),
    ];
    let error = server.put(&identity).await.unwrap_err();
    assert!(
        server.last().contains("WebIdentityToken=hunter2") && !error.contains("hunter2"),
        "{error}"
    );
    let only_s3 = [
        ("AWS_ENDPOINT_URL", ""),
        ("AWS_ENDPOINT_URL_S3", &*server.url),
    ];
    let error = server
        .put(&[&identity[..], &only_s3].concat())
        .await
        .unwrap_err();
    assert!(error.contains("set AWS_ENDPOINT_URL_STS"), "{error}");
    assert!(proxy.heads.lock().is_empty());
}

#[tokio::test]
async fn an_encryption_key_is_sent_or_rejected_but_never_ignored() {
    let server = Server::start(|_| (200, String::new())).await;
    let kind = "AWS_SERVER_SIDE_ENCRYPTION";
    let key = BASE64_STANDARD.encode([7; 32]);
    let id = ("AWS_SSE_KMS_KEY_ID", "alias/backup");
    let key = ("AWS_SSE_CUSTOMER_KEY_BASE64", &*key);
    for (variables, cause) in [
        (
            &[id][..],
            "AWS_SSE_KMS_KEY_ID would be ignored: set AWS_SERVER_SIDE_ENCRYPTION=aws:kms",
        ),
        (
            &[id, (kind, "AES256")],
            "AWS_SSE_KMS_KEY_ID would be ignored",
        ),
        (
            &[key, (kind, "aws:kms")],
            "AWS_SSE_CUSTOMER_KEY_BASE64 would be ignored",
        ),
        (
            &[("AWS_SSE_KMS_KEY", "a"), (kind, "aws:kms")],
            "AWS_SSE_KMS_KEY would be ignored",
        ),
        (&[(kind, "sse-c")], "AWS_SSE_CUSTOMER_KEY_BASE64 must be"),
    ] {
        let error = server.put_with_keys(variables).await.unwrap_err();
        assert!(error.starts_with(cause), "{error}");
    }
    assert!(server.heads.lock().is_empty());
    server
        .put_with_keys(&[id, (kind, "aws:kms")])
        .await
        .unwrap();
    assert!(server.last().contains("aws-kms-key-id: alias/backup"));
    server.put_with_keys(&[key, (kind, "sse-c")]).await.unwrap();
    assert!(server.last().contains(&format!("customer-key: {}", key.1)));
}
