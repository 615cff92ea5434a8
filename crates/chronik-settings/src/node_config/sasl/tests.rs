//! Tests that the SASL settings of a Kafka broker are either accepted, or rejected with a reason that reveals no
//! secret.

use super::*;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

type Given<'a> = &'a [(&'a str, &'a str)];

fn resolve(given: Given<'_>) -> Result<SaslConfig, String> {
    let listeners = [
        ("listeners", "A://h:1,B://h:2"),
        (
            "listener.security.protocol.map",
            "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT",
        ),
    ];
    let given = listeners.iter().chain(given);
    let given = given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned(), Source::File));
    let config = NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())?;
    Ok(config.sasl)
}

#[test]
fn each_listener_has_its_own_mechanisms_users_and_session_lifetime() {
    let jaas = format!(r#"{PLAIN_MODULE} required username="k" password="l" user_alice="m";"#);
    let handler = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
    let config = resolve(&[
        ("listener.name.a.sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.a.plain.sasl.jaas.config", &jaas),
        (
            "listener.name.a.plain.sasl.server.callback.handler.class",
            handler,
        ),
        (
            "listener.name.b.scram-sha-512.connections.max.reauth.ms",
            "1s",
        ),
        ("chronik.admin.password", "n"),
    ]);
    let config = config.unwrap();
    let a = &config.listeners["A"];
    let b = &config.listeners["B"];
    assert_eq!(a.mechanisms, [(Mechanism::Plain, None)]);
    assert!(a.plain_users.keys().eq(["alice"]) && b.plain_users.is_empty());
    let lifetimes = b.mechanisms.iter().map(|(_, lifetime)| *lifetime);
    assert!(lifetimes.eq([None, Some(Duration::from_secs(1))]));
    assert_eq!(config.admin_user.as_deref(), Some("admin"));
}

#[test]
fn unsupported_settings_are_rejected_without_showing_a_secret() {
    let unclosed = format!(r#"{PLAIN_MODULE} required user_a="hunter2;"#);
    let oauth = (MECHANISMS, "OAUTHBEARER");
    let url = ("sasl.oauthbearer.jwks.endpoint.url", "file:/k");
    let issuer = ("sasl.oauthbearer.expected.issuer", "i");
    let cases: [(Given<'_>, &str); 11] = [
        (&[(MECHANISMS, "PLAIN,GSSAPI")], "Kerberos"),
        (&[(MECHANISMS, "CRAM-MD5")], "not a known mechanism"),
        (&[(MECHANISMS, "")], "needs a mechanism"),
        (&[(JAAS, &unclosed)], "quote"),
        (&[(JAAS, "hunter2 required;")], "login module"),
        (&[("sasl.server.callback.handler.class", "a.Ldap")], "Java"),
        (&[oauth], "jwks.endpoint.url (default): is required"),
        (&[oauth, url], "expected.issuer (default): is required"),
        (
            &[oauth, url, issuer],
            "expected.audience (default): is required",
        ),
        (&[("chronik.admin.user", "ANONYMOUS")], "super user"),
        (
            &[
                ("chronik.admin.password", "hunter2"),
                ("chronik.admin.password.file", "f"),
            ],
            "only one",
        ),
    ];
    for (given, cause) in cases {
        let error = resolve(given).err().expect(cause);
        assert!(
            error.contains(cause) && !error.contains("hunter2"),
            "{error}"
        );
    }
}
