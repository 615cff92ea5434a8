//! OAUTHBEARER with a JWKS in a file, and with a local JWKS server that fails and rotates its keys.

mod groups;
mod provider;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

use super::http::status;
use super::revocation::console_session;
use super::*;

const INVALID: &str = r#"{"status":"invalid_token"}"#;

fn key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
}

pub(super) fn jwks(id: u8) -> String {
    let x = URL_SAFE_NO_PAD.encode(key(id).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": x}]}).to_string()
}

/// Returns a token that is valid for an hour.
pub(super) fn token(key_id: u8, audience: &str) -> String {
    let expiry = wire::recent() / 1000 + 3600;
    sign(
        key_id,
        &json!({"iss": "idp", "aud": audience, "sub": "service", "exp": expiry}),
    )
}

fn sign(key_id: u8, claims: &serde_json::Value) -> String {
    let header = json!({"alg": "EdDSA", "kid": key_id.to_string()});
    let signed = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let signed = signed.join(".");
    let signature = URL_SAFE_NO_PAD.encode(key(key_id).sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

pub(super) fn with_jwks(dir: &Path, url: &str) -> Launcher {
    let settings = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", url),
        ("sasl.oauthbearer.expected.issuer", "idp"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "100"),
        ("authorizer.class.name", ""),
    ];
    launcher(dir, &settings)
}

#[test]
fn a_token_logs_in_over_sasl_and_http_and_a_bad_one_gets_the_error_of_the_rfc() {
    let dir = data_dir();
    let file = dir.path().join("jwks.json");
    let launcher = with_jwks(dir.path(), &format!("file://{}", file.display()));
    let mut refused = launcher.spawn().unwrap();
    refused.wait_for_line("jwks.json").unwrap();
    assert_eq!(refused.wait_exit().unwrap().code(), Some(2));

    std::fs::write(&file, jwks(1)).unwrap();
    let node = launcher.start().unwrap();
    let good = token(1, "kafka");
    let foreign = token(1, "other");
    let mut client = connect(&node);
    client.bearer(&good).unwrap();
    assert!(client.is_served() && (1..=3_600_000).contains(&client.lifetime_ms));
    assert_eq!(client.bearer(&good), Ok(()));
    node.wait_for_line("User:service").unwrap();
    assert_eq!(connect(&node).bearer(&foreign), failed(INVALID));
    node.wait_for_line("expected.audience").unwrap();

    let mut insistent = connect(&node);
    insistent.handshake("OAUTHBEARER").unwrap();
    assert_eq!(
        insistent.step("n,,\x01auth=Bearer a.b.c\x01\x01").unwrap(),
        INVALID
    );
    assert!(!insistent.is_served());

    for path in ["/groups", "/api/v1/topics"] {
        assert_eq!(status(&node, path, &format!("Bearer {good}")), 200);
        assert_eq!(status(&node, path, &format!("Bearer {foreign}")), 401);
    }
    let signatures = [&good, &foreign].map(|token| token.rsplit_once('.').unwrap().1);
    assert_shows_none_of(node, &signatures);
}

#[test]
fn a_console_session_ends_when_its_token_expires() {
    let dir = data_dir();
    let file = dir.path().join("jwks.json");
    std::fs::write(&file, jwks(1)).unwrap();
    let launcher = with_jwks(dir.path(), &format!("file://{}", file.display()));
    let node = launcher.start().unwrap();
    // The token expires in 2 s. If the login takes longer, it still succeeds because of the allowed clock skew of 30 s.
    let expiry = wire::recent() / 1000 + 2;
    let claims = json!({"iss": "idp", "aud": "kafka", "sub": "service", "exp": expiry});
    let [short, long] = [sign(1, &claims), token(1, "kafka")]
        .map(|token| console_session(&node, &format!("Bearer {token}")).unwrap());
    let deadline = Instant::now() + Duration::from_secs(60);
    while status(&node, "/api/v1/session", &short) != 401 {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(status(&node, "/api/v1/session", &long), 200);
}

#[test]
fn keys_rotate_with_bounded_fetches_and_an_outage_is_not_a_failed_login() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/keys?{SECRET}", listener.local_addr().unwrap());
    let served = Arc::new(Mutex::new(None::<u8>));
    let fetches = Arc::new(AtomicUsize::new(0));
    let state = (Arc::clone(&served), Arc::clone(&fetches));
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = socket.read(&mut [0; 4096]);
            state.1.fetch_add(1, Ordering::Relaxed);
            if let Some(id) = *state.0.lock().unwrap() {
                let _ = write!(socket, "HTTP/1.1 200 OK\r\n\r\n{}", jwks(id));
            }
        }
    });
    let serve = |id| *served.lock().unwrap() = id;
    let dir = data_dir();
    let node = with_jwks(dir.path(), &url).start().unwrap();
    let login = |id| connect(&node).bearer(&token(id, "kafka"));
    assert_eq!(login(1), Err(Refusal::Closed));
    serve(Some(1));
    node.wait_for_line("jwks_loaded").unwrap();
    let deadline = Instant::now() + wire::READ_MAX;
    while let Err(refusal) = login(1) {
        assert!(
            refusal == Refusal::Closed && Instant::now() < deadline,
            "{refusal:?}"
        );
    }

    serve(Some(2));
    assert_eq!(login(2), Ok(()));
    let before = fetches.load(Ordering::Relaxed);
    let began = Instant::now();
    let address = node.kafka.as_str();
    std::thread::scope(|scope| {
        for id in [1].into_iter().chain(3..30) {
            let login = move || Client::connect(address).bearer(&token(id, "kafka"));
            scope.spawn(move || assert_eq!(login(), failed(INVALID)));
        }
    });
    let fetched = fetches.load(Ordering::Relaxed) - before;
    assert!(fetched as u64 <= began.elapsed().as_secs() + 2, "{fetched}");

    serve(None);
    assert_eq!((login(3), login(2)), (Err(Refusal::Closed), Ok(())));
    assert_shows_none_of(node, &[SECRET]);
}
