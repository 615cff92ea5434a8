//! Only the user who deleted a topic, or an admin, learns of it and can undo the deletion.

use super::Secured;

#[test]
fn the_next_owner_of_a_name_gets_nothing_of_the_deleted_topic() {
    let node = Secured::start("");
    let admin = |line: &str| node.ok(&format!("{line} --bootstrap @OPEN"));
    let user = |name: &str, line: &str| {
        let login = format!("--sasl-username {name} --sasl-password-file alice.secret");
        node.run(&format!(
            "{line} --bootstrap @SASL --tls-ca pki/ca.pem {login}"
        ))
    };
    admin("user create bob --password-file alice.secret");
    admin("acl add --principal alice --principal bob --topic * --operation all");
    admin("topic create pay");
    node.write("records", "a\nb\n");
    admin("produce pay --file records");
    assert_eq!(user("alice", "topic delete pay").0, 0);
    assert!(user("alice", "undo").1.contains("User:alice"));

    assert_eq!(user("bob", "topic create pay").0, 0);
    assert_eq!(user("bob", "undo").1, "nothing to undo\n");
    for line in ["undo topic pay", "undo purge pay --yes"] {
        let (code, text) = user("bob", line);
        assert!(code == 1 && text.contains("no change of pay"), "{text}");
    }
    assert!(!user("bob", "topic list").1.contains("deleted"));
    let list: serde_json::Value = serde_json::from_str(&admin("undo --json")).unwrap();
    let hidden = format!("pay.deleted.{}", list["changes"][0]["id"].as_str().unwrap());
    let (code, text) = user(
        "bob",
        &format!("consume {hidden} --from-beginning --exit-at-end"),
    );
    assert!(code == 1 && text.contains("does not exist"), "{text}");

    // A user who has lost the right to delete has also lost the undo.
    admin("acl remove --principal alice --topic * --operation all");
    assert_eq!(user("alice", "undo").1, "nothing to undo\n");
    assert!(admin("undo topic pay").contains("is back"));
}
