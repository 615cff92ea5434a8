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

#[test]
fn a_deleted_user_leaves_only_its_denies_and_the_acls_that_close_a_resource() {
    for (allows_everyone, printed, left) in [
        (false, "deleted user alice, 2 ACLs and 1 quota\n", 1),
        (
            true,
            "deleted user alice, 1 ACL and 1 quota\nchronik: warning: its ACLs on topic own stay",
            2,
        ),
    ] {
        let node = Secured::start(&format!("allow.everyone.if.no.acl.found={allows_everyone}"));
        let admin = |line: &str| node.ok(&format!("{line} --bootstrap @OPEN"));
        admin("acl add --principal alice --operation read --topic own --topic shared");
        admin("acl add --principal alice --operation read --topic secret --deny");
        admin("acl add --principal alice2 --operation read --topic shared");
        admin("quota set --user alice --client-id etl producer_byte_rate=1MB");
        admin("quota set --user alice2 producer_byte_rate=1MB");
        let deleted = admin("user delete alice --yes");
        assert!(deleted.starts_with(printed), "{deleted}");
        let acls = admin("acl list");
        assert_eq!(acls.matches("User:alice ").count(), left, "{acls}");
        assert!(
            acls.contains("DENY") && acls.contains("User:alice2"),
            "{acls}"
        );
        assert_eq!(admin("quota list").matches("alice").count(), 1);
    }
}

#[test]
fn the_last_admin_cannot_be_deleted() {
    let node = Secured::start("");
    let admin = |line: &str| node.ok(&format!("{line} --bootstrap @OPEN"));
    let alice = |line: &str| node.run(&format!("{line} {ALICE}"));
    admin("acl add --principal alice --role admin");
    admin("user create bob --password-file alice.secret");
    assert!(
        alice("user delete alice --yes")
            .1
            .contains("cannot delete itself")
    );
    let credentials = "user delete alice --yes --mechanism SCRAM-SHA-256 --mechanism SCRAM-SHA-512";
    let (code, refusal) = alice(credentials);
    assert!(code == 1 && refusal.contains("last admin"), "{refusal}");
    assert_eq!(alice("acl add --principal bob --role admin").0, 0);
    alice("user delete alice --yes --mechanism SCRAM-SHA-256");
    alice("user delete alice --yes --mechanism SCRAM-SHA-512");
    assert!(!admin("user list").contains("alice"));
}
