//! Which credentials the commands send to a schema registry.

use super::Secured;

#[test]
fn the_kafka_login_goes_to_the_clusters_registry_and_to_a_named_one_only_on_request() {
    let secured = Secured::start(
        "chronik.registry.listener=@DOWN\nchronik.http.tls=true\n\
         listener.name.chronik.http.ssl.client.auth=requested\nallow.everyone.if.no.acl.found=true\n",
    );
    secured.write("a.avsc", "\"string\"");
    let kafka =
        "-b @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret";
    secured.ok(&format!("schema register a a.avsc {kafka}"));

    let named = "schema list --registry-url https://@DOWN";
    for (options, advice) in [
        (kafka.to_owned(), "--registry-ca FILE"),
        (
            format!("{kafka} --registry-ca pki/ca.pem"),
            "--registry-kafka-login",
        ),
    ] {
        let (code, text) = secured.run(&format!("{named} {options}"));
        assert!(code == 1 && text.contains(advice), "{options}: {text}");
    }
    for options in [
        &format!("{kafka} --registry-kafka-login"),
        "--registry-ca pki/ca.pem --registry-username alice --registry-password-file alice.secret",
        "--registry-ca pki/ca.pem --registry-cert pki/client-root.pem",
    ] {
        assert!(secured.ok(&format!("{named} {options}")).contains("AVRO"));
    }

    let import = format!("schema import https://@DOWN --source-ca pki/ca.pem {kafka}");
    let (code, text) = secured.run(&import);
    assert!(code == 1 && text.contains("--source-username"), "{text}");
    secured.ok(&format!(
        "{import} --source-username alice --source-password-file alice.secret"
    ));
}
