//! `chronik security check`, and the warnings about files that every user can read.

use expect_test::expect;
use serde_json::Value;

use super::Secured;

const ALICE: &str =
    "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret";

#[test]
fn the_check_lists_every_entry_point_and_fails_on_weak_settings_and_expiring_certificates() {
    let node = Secured::start("");
    node.chmod("pki/node-localhost.pem", 0o644);
    node.chmod("server.properties", 0o644);
    let (code, text) = node.run("security check --bootstrap @OPEN");
    let text = text.replace(node.dir.path().to_str().unwrap(), "");
    // Removes the parts that vary between runs: the dates, the random name of the CA, and the alignment, which depends
    // on the ports.
    let lines = text.lines().map(|line| {
        let line = line.split_once(" CA ").map_or(line, |(start, _)| start);
        let words = line.split_whitespace().filter(|word| !word.ends_with('Z'));
        words.collect::<Vec<_>>().join(" ") + "\n"
    });
    expect![[r#"
        NODE KIND NAME ADDRESS TLS REQUIRES
        1 kafka PLAINTEXT @OPEN no nothing
        1 kafka SASL_SSL @SASL yes a login (SCRAM-SHA-256, SCRAM-SHA-512, PLAIN)
        1 kafka SSL @MTLS yes a client certificate
        1 http probes 127.0.0.1:0 yes nothing
        1 http /metrics 127.0.0.1:0 yes a password
        1 http /groups 127.0.0.1:0 yes a password
        1 http console (auto) 127.0.0.1:0 yes a password

        NODE LISTENER STORE FIRST EXPIRY SUBJECT
        1 SASL_SSL keystore CN=localhost
        1 SASL_SSL truststore CN=Chronik
        1 SSL keystore CN=localhost
        1 SSL truststore CN=Chronik
        1 chronik.http keystore CN=localhost
        1 chronik.http truststore CN=Chronik

        required of every node: acls, client-certificates, internal-tls, http-tls

        anonymous_listener (node 1): the listener PLAINTEXT accepts clients without authentication; use SASL, or require a client certificate
        anonymous_super_user (node 1): clients without authentication are super users; remove User:ANONYMOUS from super.users
        world_readable (node 1): /pki/node-localhost.pem contains a secret and is world-readable; run `chmod 600 /pki/node-localhost.pem`, or `chmod 640` if the node reads it through its group
        world_readable (node 1): /server.properties contains a secret and is world-readable; run `chmod 600 /server.properties`, or `chmod 640` if the node reads it through its group
        chronik: 4 findings
    "#]]
    .assert_eq(&lines.collect::<String>());
    assert_eq!(code, 1);

    let (_, text) = node.run("security check --bootstrap @OPEN --expires-within 900d --json");
    let report: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let expiring = findings.filter(|finding| finding["code"] == "certificate_expiring");
    assert_eq!(
        expiring.count(),
        3,
        "each key store, and not the CA: {report}"
    );
    assert_eq!(report["passed"], false);
    assert_eq!(
        report["nodes"][0]["entry_points"][2]["requires"],
        "a client certificate"
    );

    let (code, text) = node.run(&format!("security check {ALICE}"));
    assert!(
        code == 1 && text.contains("not authorized") && !text.contains("REQUIRES"),
        "{text}"
    );
}

#[test]
fn a_command_warns_of_each_secret_that_every_user_can_read() {
    let node = Secured::start("");
    node.write(
        "client.properties",
        "security.protocol=SSL\nssl.truststore.location=pki/ca.pem\nssl.key.password=s3cret",
    );
    for (file, options) in [
        ("alice.secret", ALICE),
        (
            "pki/client-root.pem",
            "--bootstrap @MTLS --tls-ca pki/ca.pem --tls-cert pki/client-root.pem",
        ),
        (
            "client.properties",
            "--bootstrap @MTLS --command-config client.properties --tls-cert pki/client-root.pem",
        ),
    ] {
        let warns = || {
            node.ok(&format!("topic list {options}"))
                .matches("world-readable")
                .count()
        };
        assert_eq!(warns(), 0, "{file}");
        node.chmod(file, 0o644);
        assert_eq!(warns(), 1, "{file}");
        node.chmod(file, 0o640);
    }
}

#[test]
fn deleting_the_only_usable_credential_deletes_the_user() {
    let node = Secured::start("listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-256");
    node.ok("user create bob --password-file alice.secret --bootstrap @OPEN");
    let lines = [
        "user set-password bob --password-file alice.secret",
        "user set-password bob --mechanism SCRAM-SHA-512 --password-file alice.secret",
        "user delete bob --mechanism SCRAM-SHA-256",
        "user delete alice",
        "user list",
    ];
    expect![[r#"
        $ user set-password bob --password-file alice.secret
        changed the password of bob
        $ user set-password bob --mechanism SCRAM-SHA-512 --password-file alice.secret
        changed the password of bob
        chronik: warning: the SCRAM-SHA-256 credential keeps its password, which logs in wherever that mechanism is enabled
        $ user delete bob --mechanism SCRAM-SHA-256
        deleted user bob
        $ user delete alice
        deleted user alice
        $ user list
        no users; create one with `chronik user create NAME`
    "#]].assert_eq(&node.transcript("--bootstrap @OPEN", &lines));
}
