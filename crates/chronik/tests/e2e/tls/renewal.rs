//! Certificate renewals that a single node rejects on its own, and an expired certificate for connections between
//! nodes.

use std::time::{Duration, Instant};

use super::*;

/// Polls `/can-restart` until it reports this reason.
#[track_caller]
fn until_blocked_by(node: &Node, reason: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let page = node.get("/can-restart");
        if page.contains(reason) {
            return assert!(page.starts_with("HTTP/1.1 503"), "{page}");
        }
        assert!(Instant::now() < deadline, "{reason}: {page}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[tokio::test]
async fn a_certificate_must_keep_the_advertised_host_and_a_shared_one_the_internal_host() {
    let dir = data_dir();
    let hosts = [
        "--host",
        "localhost,127.0.0.1",
        "--host",
        "a,localhost",
        "--host",
        "b",
    ];
    let pki = init(dir.path(), "pki", &hosts);
    let own = pki.join("own");
    replace(&own, &[pki.join(NODE)]);
    let settings = [
        "listener.security.protocol.map=SHARED:SSL,OWN:SSL",
        "advertised.listeners=SHARED://localhost:1,OWN://localhost:2",
        "chronik.internal.listener=127.0.0.1:0",
        "chronik.internal.tls=require",
        &format!("listener.name.own.ssl.keystore.location={}", own.display()),
    ];
    let listeners = "SHARED://127.0.0.1:0,OWN://127.0.0.1:0";
    let node = start(dir.path(), &pki, listeners, &settings);
    let rejected = || {
        let metric = |name| format!("chronik_tls_reload_failed{{listener=\"{name}\"}}");
        ["chronik.internal", "SHARED", "OWN"].map(|name| node.metric(&metric(name)))
    };

    replace(&pki.join(NODE), &[pki.join("node-a.pem")]);
    until_blocked_by(&node, "does not name the host 127.0.0.1");
    replace(&own, &[pki.join("node-b.pem")]);
    until_blocked_by(&node, "does not name the host localhost");
    assert_eq!(rejected(), [1.0; 3]);
    assert!(is_served(&address_of(&node, "OWN"), &client(&pki, None)).await);

    std::fs::write(&own, &std::fs::read(pki.join("node-a.pem")).unwrap()[..100]).unwrap();
    until_blocked_by(&node, "it is incomplete");
    replace(&own, &[sample("node.pem"), sample("node-key.pem")]);
    assert!(
        node.wait_for_line("tls_issuer_changed")
            .contains("CN=intermediate")
    );
    assert_eq!(rejected(), [1.0, 1.0, 0.0]);
}

#[test]
fn an_expired_certificate_between_nodes_blocks_restarts() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let expired = ["expired-version-1.pem", "version-1-key.pem"].map(sample);
    replace(&pki.join(NODE), &expired);
    let node = start(
        dir.path(),
        &pki,
        "127.0.0.1:0",
        &["chronik.internal.tls=require"],
    );
    until_blocked_by(&node, "node 1 has an expired certificate");
    let (code, status) = node.command(&["cluster", "status"]);
    assert!(
        code == Some(1) && status.contains("expired certificate"),
        "{status}"
    );
}

#[test]
fn a_node_that_starts_with_a_certificate_for_another_host_logs_that() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--host", "elsewhere"]);
    let mut launcher = chronik_testkit::Launcher::new(BINARY, dir.path().join("data"));
    launcher.setting("chronik.internal.listener", "127.0.0.1:0");
    launcher.setting("chronik.internal.tls", "require");
    launcher.setting("ssl.keystore.location", pki.join("node-elsewhere.pem"));
    launcher.setting("ssl.truststore.location", pki.join("ca.pem"));
    let node = Node(launcher.spawn().unwrap());
    let line = node.wait_for_line("tls_certificate_unusable");
    assert!(line.contains("does not name the host 127.0.0.1"), "{line}");
}

#[test]
fn the_check_of_a_configuration_warns_of_a_certificate_that_would_be_refused() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &[]);
    let other = init(dir.path(), "other", &[]);
    let file = dir.path().join("server.properties");
    let warnings = |host: &str, trusted: &Path| {
        let settings = format!(
            "listeners=SSL://127.0.0.1:9093\nadvertised.listeners=SSL://{host}:9093\n\
             chronik.internal.listener=127.0.0.1:9094\nchronik.internal.tls=require\n\
             ssl.keystore.location={}\nssl.truststore.location={}\n",
            pki.join(NODE).display(),
            trusted.join("ca.pem").display()
        );
        std::fs::write(&file, settings).unwrap();
        let mut check = std::process::Command::new(BINARY);
        let output = check.args(["config", "check"]).arg(&file).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let lines = text.lines();
        let lines = lines.filter_map(|line| line.strip_prefix("Warning: the certificate of "));
        lines.collect::<Vec<_>>().join("\n")
    };
    assert_eq!(warnings("127.0.0.1", &pki), "");
    let unnamed = warnings("elsewhere", &pki);
    assert!(
        unnamed.contains("SSL does not name the host elsewhere"),
        "{unnamed}"
    );
    let untrusted = warnings("127.0.0.1", &other);
    assert!(untrusted.contains("trust store"), "{untrusted}");
    let expired = ["expired-version-1.pem", "version-1-key.pem"].map(sample);
    replace(&pki.join(NODE), &expired);
    let expired = warnings("127.0.0.1", &pki);
    assert!(expired.contains("SSL has expired"), "{expired}");
}
