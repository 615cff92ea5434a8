//! Tests against a mock identity provider with HTTPS, redirects, client credentials and tokens without an audience.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use chronik_tls::rustls::{ServerConnection, StreamOwned};
use chronik_tls::{ClientAuth, Store, TlsSettings};

use super::*;
use crate::tls::{NODE, init};

const CLIENT_SECRET: &str = "a+b:hunter2";
const LIFETIME_SECONDS: u64 = 2;

struct Provider {
    url: String,
    ca: PathBuf,
    issued: Arc<AtomicUsize>,
}

impl Provider {
    fn start(dir: &Path) -> Self {
        let pki = init(dir, "idp", &[]);
        let settings = TlsSettings {
            keystore: Some(Store::File(pki.join(NODE))),
            ..TlsSettings::default()
        };
        let config = settings
            .load()
            .unwrap()
            .server_config(ClientAuth::None)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let issued = Arc::default();
        let counter = Arc::clone(&issued);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let session = ServerConnection::new(Arc::clone(&config)).unwrap();
                let mut stream = StreamOwned::new(session, socket);
                // The read fails if the client does not trust the provider, because such a client sends no request. The
                // mock sends its response without a Content-Length, and closes the connection without a TLS
                // close_notify.
                if let Ok(request) = read_request(&mut stream) {
                    let response = respond(&request, &address.to_string(), &counter);
                    let _ = write!(stream, "HTTP/1.1 {response}").and_then(|()| stream.flush());
                }
            }
        });
        Self {
            url: format!("https://{address}"),
            ca: pki.join("ca.pem"),
            issued,
        }
    }

    /// Starts a node that fetches its keys from `path` of this provider and expects `audience`. If `audience` is empty,
    /// the node expects none.
    fn node(&self, dir: &Path, path: &str, audience: &str) -> Node {
        let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
        let jaas = format!("{module} required ssl.truststore.location={:?};", self.ca);
        let mut launcher = with_jwks(dir, &format!("{}{path}", self.url));
        launcher.setting("sasl.jaas.config", jaas);
        launcher.setting("sasl.oauthbearer.expected.audience", audience);
        launcher.setting("sasl.oauthbearer.allow.unverified.audience", "true");
        launcher.start().unwrap()
    }
}

fn read_request(stream: impl Read) -> std::io::Result<String> {
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while reader.read_line(&mut request)? > "\r\n".len() {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().unwrap());
    reader.take(length).read_to_string(&mut request)?;
    Ok(request)
}

fn respond(request: &str, address: &str, issued: &AtomicUsize) -> String {
    let basic = format!(
        "Basic {}\r\n",
        STANDARD.encode(format!("app:{CLIENT_SECRET}"))
    );
    let is_granted = request.contains(&basic)
        && request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=kafka%2Fall");
    match request.split(" HTTP/").next().unwrap() {
        "GET /moved" => format!("301 Moved\r\nLocation: https://{address}/again\r\n\r\n"),
        "GET /again" => "307 Moved\r\nLocation: /keys\r\n\r\n".to_owned(),
        "GET /insecure" => format!("302 Found\r\nLocation: http://{address}/keys\r\n\r\n"),
        "GET /keys" => format!("200 OK\r\n\r\n{}", jwks(1)),
        "POST /token" if is_granted => {
            issued.fetch_add(1, Ordering::Relaxed);
            let body = json!({"access_token": without_audience(), "expires_in": LIFETIME_SECONDS});
            format!("200 OK\r\n\r\n{body}")
        }
        _ => format!(
            "401 Unauthorized\r\n\r\n{}",
            json!({"error": "invalid_client"})
        ),
    }
}

fn without_audience() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let expiry = now.as_secs_f64() + LIFETIME_SECONDS as f64;
    sign(1, &json!({"iss": "idp", "sub": "app", "exp": expiry}))
}

#[test]
fn redirects_must_keep_https_and_an_expected_audience_is_always_verified() {
    let dir = data_dir();
    let provider = Provider::start(dir.path());
    let node = provider.node(dir.path(), "/moved", "kafka");
    assert_eq!(connect(&node).bearer(&token(1, "kafka")), Ok(()));
    assert_eq!(connect(&node).bearer(&without_audience()), failed(INVALID));
    node.terminate().unwrap();

    let node = provider.node(dir.path(), "/insecure", "");
    assert_eq!(
        connect(&node).bearer(&token(1, "kafka")),
        Err(Refusal::Closed)
    );
    let log = node.log.clone();
    node.terminate().unwrap();
    assert!(log.lock().unwrap().concat().contains("from HTTPS to HTTP"));
}

#[test]
fn a_command_fetches_its_token_and_refreshes_it_before_it_expires() {
    let dir = data_dir();
    let provider = Provider::start(dir.path());
    let node = provider.node(dir.path(), "/keys", "");
    let url = format!("{}/token", provider.url);
    let ca = provider.ca.display();
    let command = |line: &str, secret: &str| {
        let mut command = Command::new(BINARY);
        command
            .args(line.split(' '))
            .args(["--bootstrap", &node.kafka]);
        command.env("CHRONIK_SASL_CLIENT_SECRET", secret);
        command
    };
    let flags = format!(
        "--security-protocol SASL_PLAINTEXT --sasl-token-url {url} --sasl-client-id app --sasl-scope kafka/all"
    );
    let trusting = format!("{flags} --sasl-token-ca {ca}");
    // These errors must not be retried: with `--wait-healthy 1d`, a command that retried would run for a day.
    for (options, secret, code, expected_text) in [
        (
            &trusting,
            "wrong-hunter2",
            1,
            "HTTP status 401, invalid_client",
        ),
        (&trusting, "", 2, "CHRONIK_SASL_CLIENT_SECRET"),
        (
            &format!(
                "{flags} --sasl-token-ca {}",
                init(dir.path(), "other", &[]).join("ca.pem").display()
            ),
            CLIENT_SECRET,
            1,
            "no OAuth token from",
        ),
    ] {
        let line = format!("cluster status --wait-healthy 1d {options}");
        let output = command(&line, secret).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(
            text.contains(expected_text) && !text.contains(SECRET),
            "{text}"
        );
        assert_eq!(output.status.code(), Some(code), "{text}");
    }
    let mut create = command(&format!("topic create t {trusting}"), CLIENT_SECRET);
    assert!(create.output().unwrap().status.success());

    let file = dir.path().join("client.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.oauthbearer.token.endpoint.url={url}\n\
         sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
         clientId=app clientSecret=\"{CLIENT_SECRET}\" scope=\"kafka/all\" ssl.truststore.location=\"{ca}\";"
    );
    std::fs::write(&file, properties).unwrap();
    let before = provider.issued.load(Ordering::Relaxed);
    let mut produce = command(
        &format!("produce t --command-config {}", file.display()),
        "",
    );
    produce.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut produce = produce.stderr(Stdio::piped()).spawn().unwrap();
    let mut input = produce.stdin.take().unwrap();
    input.write_all(b"first\n").unwrap();
    // Waits until the third token is fetched, because by then the first one has expired.
    let deadline = Instant::now() + wire::READ_MAX;
    while provider.issued.load(Ordering::Relaxed) < before + 3 {
        assert!(Instant::now() < deadline, "the token is not refreshed");
        std::thread::sleep(Duration::from_millis(10));
    }
    input.write_all(b"second\n").unwrap();
    drop(input);
    let output = produce.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let renewed = r#"chronik_reauthentications_total{mechanism="OAUTHBEARER",result="success"}"#;
    assert!(count(&node, renewed) >= 1);
}
