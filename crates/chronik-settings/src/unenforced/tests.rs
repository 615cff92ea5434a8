//! Tests which unenforced security settings keep a node from starting, and which configurations must still be accepted.

use super::*;
use crate::Source;
use crate::testing::resolve;

const OUT: &str = "listeners=OUT://:1";
const SSL: &str = "listeners=SSL://:1";
const SASL_SSL: &str = "listeners=SASL_SSL://:1";
const KEY: &str = "ssl.keystore.location=node.pem";
const MUTUAL: &str = "ssl.client.auth=required";
const SHARED: &str = "listener.security.protocol.map=OUT:SSL,FAR:SASL_SSL,SSL:SSL";
const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const INTERNAL: &str = "chronik.internal.tls=require";

#[test]
fn a_restriction_that_nothing_applies_refuses_the_start_and_names_the_remedy() {
    let unmapped = "add OUT:SSL";
    let prefix = "correct the prefix";
    let cases: &[(&[&str], &str)] = &[
        (&[OUT, KEY, MUTUAL], unmapped),
        (&[OUT, KEY], unmapped),
        (&[OUT, KEY, INTERNAL, ACLS], unmapped),
        (&[OUT, KEY, MUTUAL, INTERNAL], unmapped),
        (&[OUT, KEY, "listener.security.protocol.map="], unmapped),
        (&[OUT, "chronik.admin.password=p"], unmapped),
        (&[OUT, "sasl.enabled.mechanisms=PLAIN"], unmapped),
        (&["listeners=SSL://:2,OUT://:1"], unmapped),
        (&["listeners=SASL_SLL://:1"], "add SASL_SLL:SSL"),
        (&[KEY, MUTUAL], "give a listener the protocol SSL"),
        (
            &[SASL_SSL, MUTUAL],
            "write listener.name.sasl.ssl.ssl.client.auth",
        ),
        (
            &[MUTUAL, "chronik.http.tls=true"],
            "write listener.name.chronik.http.ssl.client.auth",
        ),
        (&["sasl.enabled.mechanisms=PLAIN"], "without a login"),
        (&[SSL, "sasl.jaas.config=x"], "without a login"),
        (
            &[OUT, "listener.name.out.ssl.keystore.location=k"],
            "OUT is PLAINTEXT",
        ),
        (
            &[SSL, "listener.name.ssl.plain.sasl.jaas.config=x"],
            "SSL is SSL",
        ),
        (
            &["listener.name.chronik.http.ssl.client.auth=required"],
            "set chronik.http.tls",
        ),
        (
            &["listener.name.chronik.internal.ssl.keystore.location=k"],
            "set chronik.internal.tls",
        ),
        (&[SSL, "listener.name.sll.ssl.client.auth=required"], prefix),
        (
            &[SSL, "listener.name.sll.ssl.truststore.location=t"],
            prefix,
        ),
        (&[SSL, "listener.name.sll.max.connections=1"], prefix),
        (
            &[OUT, SHARED, "listener.name.fra.max.connections=1"],
            prefix,
        ),
        (
            &[OUT, SHARED, "listener.name.ssl.max.connections=1"],
            prefix,
        ),
        (
            &[
                SASL_SSL,
                "listener.name.sasl_ssl.plain.ssl.client.auth=required",
            ],
            prefix,
        ),
        (
            &[
                SASL_SSL,
                "listener.name.sasl_ssl.scram.connections.max.reauth.ms=1",
            ],
            prefix,
        ),
        (
            &[
                SASL_SSL,
                "listener.name.sasl_ssl.plain.sasl.enabled.mechanisms=PLAIN",
            ],
            prefix,
        ),
        (
            &[
                SASL_SSL,
                "listener.name.chronik.http.sasl.enabled.mechanisms=PLAIN",
            ],
            prefix,
        ),
    ];
    for (settings, remedy) in cases {
        let error = resolve(&settings.join(" ")).expect_err(remedy);
        assert!(error.contains(remedy), "{settings:?}: {error}");
    }
}

#[test]
fn a_node_starts_with_settings_that_are_applied_intended_or_harmless() {
    let cases: &[&[&str]] = &[
        &[OUT],
        &[OUT, SHARED, "listener.name.far.ssl.truststore.location=t"],
        &[
            OUT,
            SHARED,
            "listener.name.far.plain.connections.max.reauth.ms=1",
        ],
        &[OUT, KEY, INTERNAL],
        &[OUT, KEY, "chronik.http.tls=true"],
        &[OUT, KEY, "listener.security.protocol.map=OUT:PLAINTEXT"],
        &[KEY, "chronik.admin.password=p", "super.users=User:a"],
        &[KEY, MUTUAL, INTERNAL],
        &[SSL, MUTUAL, "sasl.enabled.mechanisms=PLAIN"],
        &["listeners=SSL://:1,SASL_SSL://:2,PLAINTEXT://:3", MUTUAL],
        &[
            SASL_SSL,
            MUTUAL,
            "listener.name.sasl_ssl.ssl.client.auth=none",
        ],
        &[SASL_SSL, "ssl.client.auth=requested"],
        &[
            SASL_SSL,
            "listener.name.sasl_ssl.plain.connections.max.reauth.ms=1",
        ],
        &[SASL_SSL, "listener.name.gone.plain.sasl.jaas.config=x"],
        &[SSL, "listener.name.gone.ssl.keystore.location=k"],
        &["listener.name.plaintext.ssl.client.auth=none"],
        &[
            "chronik.http.listener=",
            "listener.name.chronik.http.ssl.client.auth=required",
        ],
        &["allow.everyone.if.no.acl.found=false"],
    ];
    for settings in cases {
        assert_eq!(resolve(&settings.join(" ")).err(), None, "{settings:?}");
    }
}

#[test]
fn only_a_flag_turns_off_the_authorizer_of_the_file() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let is_refused = |source| {
        let given = [(class, Source::File), ("", source)];
        let given = given
            .map(|(value, source)| ("authorizer.class.name".to_owned(), value.to_owned(), source));
        NodeConfig::resolve(given).is_err()
    };
    assert!(is_refused(Source::Environment) && !is_refused(Source::Flag));
}
