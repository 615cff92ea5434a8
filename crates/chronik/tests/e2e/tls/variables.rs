//! A node that is configured with the environment variables and the JKS stores of a Kafka container.

use chronik_testkit::Launcher;

use super::*;

#[test]
fn variables_that_were_written_for_kafkas_image_log_in_and_map_principals() {
    let dir = data_dir();
    let pki = init(dir.path(), "pki", &["--client", "app"]);
    let trusted = pki.join("trusted");
    replace(&trusted, &[pki.join("ca.pem"), sample("chains/cas.pem")]);
    let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
    launcher.listen("SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0");
    launcher.envs([
        ("KAFKA_SSL_KEYSTORE_LOCATION", sample("chains/node.jks")),
        ("KAFKA_SSL_TRUSTSTORE_LOCATION", trusted.clone()),
    ]);
    launcher.envs([
        ("KAFKA_SSL_KEYSTORE_PASSWORD", "store-secret"),
        ("KAFKA_SSL_KEY_PASSWORD", "key-secret"),
        ("KAFKA_SSL_CLIENT_AUTH", "required"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        (
            "KAFKA_LISTENER_NAME_SASL__SSL_PLAIN_SASL_JAAS_CONFIG",
            "org.apache.kafka.common.security.plain.PlainLoginModule required \\\nuser_alice=\"example\";\n",
        ),
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"RULE:^CN=(\\w+)$/$1/,DEFAULT"),
    ]);
    let node = Node(launcher.start().unwrap());
    let app = pki.join("client-app.pem");
    let v1 = sample("chains/v1-by-lower.pem");
    let key = sample("chains/key.pem");
    let [app, v1, key] = [&app, &v1, &key].map(|path| path.to_str().unwrap());
    for (listener, options, principal) in [
        (
            "SASL_SSL",
            &["--sasl-mechanism", "PLAIN", "--sasl-username", "alice"][..],
            "alice",
        ),
        ("SSL", &["--tls-cert", app], "app"),
        ("SSL", &["--tls-cert", v1, "--tls-key", key], "localhost"),
    ] {
        let mut command = Command::new(BINARY);
        command.args(["topic", "list", "--bootstrap", &address_of(&node, listener)]);
        command
            .args(["--tls-no-hostname-check", "--tls-ca"])
            .arg(&trusted);
        let output = command
            .args(options)
            .env("CHRONIK_SASL_PASSWORD", "example")
            .output();
        let output = output.unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        node.wait_for_line(&format!("principal=\"User:{principal}\""));
    }
}
