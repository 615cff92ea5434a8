//! The editor role cannot harm internal topics, and administrators are warned before they lock themselves out.

use super::Secured;

const ALICE: &str =
    "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret";

#[test]
fn the_editor_role_protects_internal_topics_and_the_check_reports_acls_that_do_not() {
    let node = Secured::start("");
    let admin = |line: &str| node.run(&format!("{line} --bootstrap @OPEN"));
    let may_delete = |topic: &str| {
        admin(&format!(
            "acl check --principal alice --topic {topic} --operation delete"
        ))
        .0 == 0
    };
    let finding = || {
        admin("security check")
            .1
            .lines()
            .find(|line| line.starts_with("internal_topics_unprotected"))
            .map(str::to_owned)
    };
    admin("acl add --principal alice --role editor");
    assert!(may_delete("orders") && !may_delete("__consumer_offsets") && !may_delete("_schemas"));
    assert_eq!(finding(), None);
    admin("acl remove --principal alice --role editor");
    assert!(!admin("acl list").1.contains("alice"));

    admin("acl add --principal alice --topic * --operation all");
    assert!(may_delete("__consumer_offsets"));
    admin(&finding().unwrap().split('`').nth(1).unwrap()[8..]);
    assert!(finding().is_none() && !may_delete("__consumer_offsets"));
}

#[test]
fn an_administrator_is_warned_before_it_locks_itself_out() {
    let node = Secured::start("");
    node.ok("acl add --principal alice --principal bob --role admin --bootstrap @OPEN");
    let remove = |user: &str| node.ok(&format!("acl remove --principal {user} {ALICE}"));
    assert!(!remove("bob").contains("locks out"));
    assert!(remove("alice").contains("locks out User:alice"));
}
