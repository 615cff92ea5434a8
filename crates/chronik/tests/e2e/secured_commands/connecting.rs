//! Connection settings from flags, environment variables, profiles and client.properties, and the error messages for
//! wrong settings.

use std::os::unix::fs::PermissionsExt as _;

use expect_test::expect;

use super::{SECRET, Secured};

const ALICE: &str =
    "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret";

#[test]
fn every_source_of_settings_connects_with_its_own_principal() {
    let node = Secured::start("");
    node.ok("topic create hers --bootstrap @OPEN");
    node.ok("topic create hidden --bootstrap @OPEN");
    node.ok("acl add --principal alice --operation describe --topic hers --bootstrap @OPEN");
    let sees_all = |line: &str| {
        let topics = node.ok(line);
        assert!(topics.contains("hers"), "{line}: {topics}");
        topics.contains("hidden")
    };
    for mechanism in ["SCRAM-SHA-256", "scram-sha-512", "PLAIN"] {
        assert!(!sees_all(&format!(
            "topic list {ALICE} --sasl-mechanism {mechanism}"
        )));
    }
    assert!(sees_all(
        "topic list --bootstrap @MTLS --tls-ca pki/ca.pem --tls-cert pki/client-root.pem"
    ));

    let token = node.ok(&format!(
        "user token create --hmac-file hmac --json {ALICE}"
    ));
    let hmac = node.read("hmac");
    let listed = node.ok(&format!("user token list {ALICE}"));
    assert!(!token.contains(hmac.trim()) && !listed.contains(hmac.trim()));
    let token: serde_json::Value = serde_json::from_str(&token).unwrap();
    let id = token["id"].as_str().unwrap();
    let with_token = format!(
        "CHRONIK_BOOTSTRAP=@SASL CHRONIK_TLS_CA=pki/ca.pem CHRONIK_SASL_USERNAME={id} CHRONIK_SASL_PASSWORD={} topic \
         list --sasl-delegation-token",
        hmac.trim()
    );
    assert!(!sees_all(&with_token));
    node.ok(&format!("user token renew {id} {ALICE}"));
    node.ok(&format!("user token expire {id} {ALICE}"));
    assert_eq!(node.run(&with_token).0, 1);

    node.write(
        "java.properties",
        "\u{feff}bootstrap.servers=@SASL\r\nsecurity.protocol=SASL_SSL\r\nssl.truststore.location=pki/ca.pem\r\n\
         sasl.mechanism=SCRAM-SHA-256\r\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \\\r\n\
         required username=\"alice\" password=\"s3cret, with=signs \\u00e9\";\r\n",
    );
    assert!(!sees_all("topic list --command-config java.properties"));
    node.write(
        "rd.conf",
        "security.protocol=ssl\nssl.ca.location=pki/ca.pem\nssl.certificate.location=pki/client-root.pem\n\
         ssl.key.location=pki/client-root.pem",
    );
    assert!(sees_all(
        "topic list --command-config rd.conf --bootstrap SSL://@MTLS"
    ));

    node.ok(&format!("profile set alice --use --save-password {ALICE}"));
    std::fs::remove_file(node.dir.path().join("alice.secret")).unwrap();
    let file = node.dir.path().join(".config/chronik/profiles.toml");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(
        node.ok("profile list --json")
            .contains(r#""sasl-password":"[hidden]""#)
    );
    assert!(!sees_all("topic list"));
    assert!(!sees_all("topic list --bootstrap @SASL"));
    assert!(!sees_all(
        "CHRONIK_BOOTSTRAP=@OPEN topic list --profile alice"
    ));
    // In these commands `--config` is a topic setting, not a node's configuration file.
    node.ok("topic create profiled --config retention.ms=1d --bootstrap @OPEN");
    let (_, denied) = node.run("topic alter profiled --config retention.ms=1h");
    assert!(denied.contains("not authorized"), "{denied}");
    // The default profile does not apply when `--bootstrap` names other brokers.
    assert!(sees_all("topic list --bootstrap @OPEN"));
    node.ok("profile delete alice");
    assert_eq!(node.run("topic list --profile alice").0, 2);
    std::fs::write(file, "[profiles.x]\nsasl-password = s3cret").unwrap();
    assert!(node.run("profile list").1.contains("line 2 is invalid"));
}

#[test]
fn wrong_settings_fail_at_once_and_say_what_to_change() {
    let node = Secured::start("listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512");
    node.ok("tls init --dir other --client root");
    let status = |options: &str| format!("cluster status {options}");
    let lines = [
        "--bootstrap @SASL",
        "--bootstrap @SASL --tls-ca other/ca.pem",
        "--bootstrap @SASL,@DOWN --tls-ca pki/ca.pem",
        "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice",
        "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username bob --sasl-password-file alice.secret",
        &format!("{ALICE} --sasl-mechanism SCRAM-SHA-256"),
        &format!("{ALICE} --sasl-mechanism GSSAPI"),
        "--bootstrap @OPEN --tls-ca pki/ca.pem",
        "--bootstrap @OPEN --sasl-username alice --sasl-password-file alice.secret",
        "--bootstrap @OPEN --sasl-username alice --sasl-mechanism PLAIN",
        "--bootstrap @MTLS --tls-ca pki/ca.pem",
        "--bootstrap @MTLS --tls-ca pki/ca.pem --tls-cert other/client-root.pem",
        "--bootstrap @MTLS --tls-ca missing.pem",
    ]
    .map(status);
    // These errors must not be retried: with `--wait-healthy 1d`, a command that retried would run for a day.
    let transcript = node.transcript("--wait-healthy 1d", &lines.each_ref().map(String::as_str));
    expect![[r#"
        $ cluster status --bootstrap @SASL
        chronik: cannot connect to @SASL: the listener requires TLS: pass --tls-ca FILE (or --tls for a public CA), --profile NAME or --command-config FILE
        [exit 1]
        $ cluster status --bootstrap @SASL --tls-ca other/ca.pem
        chronik: cannot connect to @SASL: the broker's certificate is not signed by a trusted CA: pass the cluster's CA with --tls-ca FILE
        [exit 1]
        $ cluster status --bootstrap @SASL,@DOWN --tls-ca pki/ca.pem
        chronik: cannot connect to @SASL: the listener requires a SASL login with SCRAM-SHA-512: pass --sasl-username NAME (or --sasl-token-file FILE), --profile NAME or --command-config FILE
        [exit 1]
        $ cluster status --bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice
        chronik: no password for alice: pass --sasl-password-file FILE or set CHRONIK_SASL_PASSWORD
        [exit 2]
        $ cluster status --bootstrap @SASL --tls-ca pki/ca.pem --sasl-username bob --sasl-password-file alice.secret
        chronik: cannot connect to @SASL: the SCRAM-SHA-512 login of bob was rejected (Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512): check the user name, the password and --sasl-mechanism
        [exit 1]
        $ cluster status --bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret --sasl-mechanism SCRAM-SHA-256
        chronik: cannot connect to @SASL: the listener accepts SCRAM-SHA-512, not SCRAM-SHA-256: choose one with --sasl-mechanism
        [exit 1]
        $ cluster status --bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret --sasl-mechanism GSSAPI
        chronik: Kerberos (GSSAPI) is not supported: use SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or AWS_MSK_IAM
        [exit 2]
        $ cluster status --bootstrap @OPEN --tls-ca pki/ca.pem
        chronik: cannot connect to @OPEN: the listener does not use TLS: connect to its TLS port, or remove the TLS options
        [exit 1]
        $ cluster status --bootstrap @OPEN --sasl-username alice --sasl-password-file alice.secret
        chronik: cannot connect to @OPEN: the listener does not use SASL: connect to its SASL port, or remove the SASL options
        [exit 1]
        $ cluster status --bootstrap @OPEN --sasl-username alice --sasl-mechanism PLAIN
        chronik: PLAIN without TLS sends the secret unencrypted: pass --tls or --tls-ca FILE, or confirm with --security-protocol SASL_PLAINTEXT
        [exit 2]
        $ cluster status --bootstrap @MTLS --tls-ca pki/ca.pem
        chronik: cannot connect to @MTLS: the listener requires a client certificate: pass --tls-cert FILE and --tls-key FILE
        [exit 1]
        $ cluster status --bootstrap @MTLS --tls-ca pki/ca.pem --tls-cert other/client-root.pem
        chronik: cannot connect to @MTLS: the broker rejected the client certificate (UnknownCA): pass --tls-cert FILE with an unexpired certificate from a CA that the broker trusts
        [exit 1]
        $ cluster status --bootstrap @MTLS --tls-ca missing.pem
        chronik: cannot read the trust store in missing.pem: No such file or directory (os error 2)
        [exit 2]
    "#]].assert_eq(&transcript);
}

#[test]
fn bench_and_verify_run_with_a_login_that_expires_meanwhile() {
    let node = Secured::start(
        "connections.max.reauth.ms=2000\nchronik.http.metrics.open=true\nchronik.http.tls=false",
    );
    node.ok("acl add --principal alice --operation all --topic chronik- --group chronik- --prefixed --bootstrap @OPEN");
    std::thread::scope(|scope| {
        let verify = format!(
            "verify --duration 3s --rate 20 --groups 1 --consumers 1 --partitions 1 --history history {ALICE}"
        );
        let node = &node;
        scope.spawn(move || node.ok(&verify));
        node.ok(&format!(
            "bench e2e --duration 3s --warmup 0 --rate 50 --partitions 1 --json --report report {ALICE}"
        ));
    });
    assert!(!(node.read("report") + &node.read("history")).contains(SECRET));
    let process = node.node.as_ref().unwrap().lock().unwrap();
    let renewed = r#"chronik_reauthentications_total{mechanism="SCRAM-SHA-512",result="success"}"#;
    assert!(process.metric(renewed) >= 1.0);
}
