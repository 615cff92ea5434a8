//! `chronik user`, `acl` and `quota`, and the error messages for missing permissions.

use expect_test::expect;

use super::Secured;

const ADMIN: &str = "--bootstrap @OPEN";
const ALICE: &str =
    "--bootstrap @SASL --tls-ca pki/ca.pem --sasl-username alice --sasl-password-file alice.secret";

#[test]
fn users_and_quotas_are_created_changed_and_deleted() {
    let node = Secured::start("");
    let transcript = node.transcript(
        ADMIN,
        &[
            "user create bob",
            "CHRONIK_NEW_PASSWORD=s3cret user create bob --mechanism scram-sha-256 --iterations 8192",
            "user create bob",
            "user create bob --if-not-exists --json",
            "CHRONIK_NEW_PASSWORD=s3cret2 user set-password alice",
            "user set-password carol",
            "user list",
            "user delete bob",
            "user delete bob",
            "user list --json",
            "quota set --user alice producer_byte_rate=1MiB request_percentage=50",
            "quota set --default-user --client-id etl consumer_byte_rate=2MB",
            "quota set --ip 10.0.0.1 connection_creation_rate=20 --json",
            "quota list",
            "quota delete --user User:alice request_percentage",
            "quota list --user alice --json",
            "quota delete --default-user --client-id etl",
            "quota delete --default-user --client-id etl",
        ],
    );
    expect![[r#"
        $ user create bob
        chronik: no new password: pass --password-file FILE or set CHRONIK_NEW_PASSWORD, or pass --generate-password
        [exit 2]
        $ CHRONIK_NEW_PASSWORD=s3cret user create bob --mechanism scram-sha-256 --iterations 8192
        created user bob
        $ user create bob
        chronik: user bob already exists: `chronik user set-password bob` changes the password
        [exit 1]
        $ user create bob --if-not-exists --json
        {"user":"bob","credentials":[{"mechanism":"SCRAM-SHA-256","iterations":8192}],"changed":false}
        $ CHRONIK_NEW_PASSWORD=s3cret2 user set-password alice
        changed the password of alice
        $ user set-password carol
        chronik: user carol does not exist: `chronik user list` lists the users
        [exit 1]
        $ user list
        USER   MECHANISMS
        alice  SCRAM-SHA-256,SCRAM-SHA-512
        bob    SCRAM-SHA-256
        $ user delete bob
        deleted user bob
        $ user delete bob
        chronik: user bob does not exist: `chronik user list` lists the users
        [exit 1]
        $ user list --json
        [{"user":"alice","credentials":[{"mechanism":"SCRAM-SHA-256","iterations":4096},{"mechanism":"SCRAM-SHA-512","iterations":4096}]}]
        $ quota set --user alice producer_byte_rate=1MiB request_percentage=50
        set producer_byte_rate=1048576, request_percentage=50 for user alice
        $ quota set --default-user --client-id etl consumer_byte_rate=2MB
        set consumer_byte_rate=2000000 for the default user with client-id etl
        $ quota set --ip 10.0.0.1 connection_creation_rate=20 --json
        {"entity":{"ip":"10.0.0.1"},"limits":{"connection_creation_rate":20.0}}
        $ quota list
        USER       CLIENT ID  IP        LIMIT                       VALUE
        (default)  etl        -         consumer_byte_rate        2000000
        -          -          10.0.0.1  connection_creation_rate       20
        alice      -          -         producer_byte_rate        1048576
        alice      -          -         request_percentage             50
        $ quota delete --user User:alice request_percentage
        deleted request_percentage=50 of user alice
        $ quota list --user alice --json
        [{"entity":{"user":"alice"},"limits":{"producer_byte_rate":1048576.0}}]
        $ quota delete --default-user --client-id etl
        deleted consumer_byte_rate=2000000 of the default user with client-id etl
        $ quota delete --default-user --client-id etl
        chronik: the default user with client-id etl has no such quota: `chronik quota list` lists the quotas
        [exit 1]
    "#]].assert_eq(&transcript);
    assert_eq!(node.run(&format!("topic list {ALICE}")).0, 1);
    node.write("alice.secret", "s3cret2");
    node.ok(&format!("topic list {ALICE}"));
}

#[test]
fn acls_are_added_checked_and_removed() {
    let transcript = Secured::start("").transcript(
        ADMIN,
        &[
            "acl add --principal alice --producer --topic shop. --prefixed",
            "acl add --principal User:bob --consumer --topic shop.orders --group g --host 10.0.0.1",
            "acl add --principal User:* --deny --operation Write --topic shop.secret --json",
            "acl add --principal alice --operation write --group g",
            "acl add --principal alice --operation read --topic shop.*",
            "acl list --topic shop.secret",
            "acl check --principal alice --producer --topic shop.secret",
            "acl check --principal bob --operation read --topic shop.orders",
            "acl check --principal bob --operation read --group g --address 10.0.0.1 --json",
            "acl check --principal User:CN=root --operation alter --cluster",
            "acl remove",
            "acl remove --topic shop.secret",
            "acl remove --topic shop.secret --deny --dry-run",
            "acl remove --principal bob",
            "acl remove --principal alice --operation create,describe --topic shop. --prefixed",
            "acl list",
        ],
    );
    expect![[r#"
        $ acl add --principal alice --producer --topic shop. --prefixed
        added 3 ACLs
        RESOURCE  NAME   PATTERN   PRINCIPAL   HOST  OPERATION  PERMISSION
        TOPIC     shop.  PREFIXED  User:alice  *     WRITE      ALLOW
        TOPIC     shop.  PREFIXED  User:alice  *     CREATE     ALLOW
        TOPIC     shop.  PREFIXED  User:alice  *     DESCRIBE   ALLOW
        $ acl add --principal User:bob --consumer --topic shop.orders --group g --host 10.0.0.1
        added 3 ACLs
        RESOURCE  NAME         PATTERN  PRINCIPAL  HOST      OPERATION  PERMISSION
        TOPIC     shop.orders  LITERAL  User:bob   10.0.0.1  READ       ALLOW
        TOPIC     shop.orders  LITERAL  User:bob   10.0.0.1  DESCRIBE   ALLOW
        GROUP     g            LITERAL  User:bob   10.0.0.1  READ       ALLOW
        note: no user with a password is named bob; that is right only if it logs in otherwise, or is created later
        $ acl add --principal User:* --deny --operation Write --topic shop.secret --json
        [{"host":"*","operation":"WRITE","pattern_type":"LITERAL","permission":"DENY","principal":"User:*","resource_name":"shop.secret","resource_type":"TOPIC"}]
        $ acl add --principal alice --operation write --group g
        chronik: write does not apply to --group, whose operations are read, delete, describe, describe-configs, alter-configs
        [exit 2]
        $ acl add --principal alice --operation read --topic shop.*
        chronik: the ACL of User:alice on shop.* could match no request: no topic has * in its name; use a prefix without it, or the literal name *
        [exit 2]
        $ acl list --topic shop.secret
        RESOURCE  NAME         PATTERN   PRINCIPAL   HOST  OPERATION  PERMISSION
        TOPIC     shop.secret  LITERAL   User:*      *     WRITE      DENY
        TOPIC     shop.        PREFIXED  User:alice  *     WRITE      ALLOW
        TOPIC     shop.        PREFIXED  User:alice  *     CREATE     ALLOW
        TOPIC     shop.        PREFIXED  User:alice  *     DESCRIBE   ALLOW
        $ acl check --principal alice --producer --topic shop.secret
        denied: User:alice WRITE on TOPIC shop.secret: DENY User:* from host * to WRITE on TOPIC:LITERAL:shop.secret
        allowed: User:alice CREATE on TOPIC shop.secret: ALLOW User:alice from host * to CREATE on TOPIC:PREFIXED:shop.
        allowed: User:alice DESCRIBE on TOPIC shop.secret: ALLOW User:alice from host * to WRITE on TOPIC:PREFIXED:shop.
        chronik: denied
        [exit 1]
        $ acl check --principal bob --operation read --topic shop.orders
        denied: User:bob READ on TOPIC shop.orders: no ACL allows it
        note: ACLs for single hosts were not applied; pass --address
        chronik: denied
        [exit 1]
        $ acl check --principal bob --operation read --group g --address 10.0.0.1 --json
        {"allowed":true,"checks":[{"acl":{"host":"10.0.0.1","operation":"READ","pattern_type":"LITERAL","permission":"ALLOW","principal":"User:bob","resource_name":"g","resource_type":"GROUP"},"allowed":true,"operation":"READ","principal":"User:bob","resource_name":"g","resource_type":"GROUP","rule":"acl"}],"notes":[]}
        $ acl check --principal User:CN=root --operation alter --cluster
        allowed: User:CN=root ALTER on CLUSTER kafka-cluster: the principal is in super.users
        $ acl remove
        chronik: name a --principal, or a resource such as --topic NAME
        [exit 2]
        $ acl remove --topic shop.secret
        chronik: no ACL matches: `chronik acl list` lists them; DENY needs --deny, and PREFIXED needs --prefixed
        [exit 1]
        $ acl remove --topic shop.secret --deny --dry-run
        dry run: would remove 1 ACL
        RESOURCE  NAME         PATTERN  PRINCIPAL  HOST  OPERATION  PERMISSION
        TOPIC     shop.secret  LITERAL  User:*     *     WRITE      DENY
        $ acl remove --principal bob
        removed 3 ACLs
        RESOURCE  NAME         PATTERN  PRINCIPAL  HOST      OPERATION  PERMISSION
        TOPIC     shop.orders  LITERAL  User:bob   10.0.0.1  READ       ALLOW
        TOPIC     shop.orders  LITERAL  User:bob   10.0.0.1  DESCRIBE   ALLOW
        GROUP     g            LITERAL  User:bob   10.0.0.1  READ       ALLOW
        $ acl remove --principal alice --operation create,describe --topic shop. --prefixed
        removed 2 ACLs
        RESOURCE  NAME   PATTERN   PRINCIPAL   HOST  OPERATION  PERMISSION
        TOPIC     shop.  PREFIXED  User:alice  *     CREATE     ALLOW
        TOPIC     shop.  PREFIXED  User:alice  *     DESCRIBE   ALLOW
        $ acl list
        RESOURCE  NAME         PATTERN   PRINCIPAL   HOST  OPERATION  PERMISSION
        TOPIC     shop.secret  LITERAL   User:*      *     WRITE      DENY
        TOPIC     shop.        PREFIXED  User:alice  *     WRITE      ALLOW
    "#]].assert_eq(&transcript);
}

#[test]
fn the_check_knows_that_the_first_admin_is_a_super_user() {
    for (settings, admin, other) in [
        ("", "admin", "boss"),
        ("chronik.admin.user=\n", "admin", "boss"),
        ("chronik.admin.user=boss\n", "boss", "admin"),
    ] {
        let node = Secured::start(&format!("chronik.admin.password=s3cret\n{settings}"));
        let check = |user| {
            node.run(&format!(
                "acl check --principal {user} --operation alter --cluster {ADMIN}"
            ))
            .0
        };
        assert_eq!((check(admin), check(other)), (0, 1), "{settings}");
    }
}

#[test]
fn a_denied_command_names_the_missing_permission() {
    let node = Secured::start("");
    node.ok(&format!("topic create t {ADMIN}"));
    node.ok(&format!("topic create hidden {ADMIN}"));
    node.ok(&format!(
        "acl add --principal alice --operation describe --topic t --group visible {ADMIN}"
    ));
    let transcript = node.transcript(
        ALICE,
        &[
            "topic create new",
            "topic describe hidden",
            "topic describe t",
            "topic alter t --config retention.ms=1",
            "topic delete t",
            "produce t",
            "consume t",
            "consume t --group visible --commit",
            "txn list",
            "group describe g",
            "group delete g",
            "config set --cluster log.retention.ms=1",
            "cluster status --wait-healthy 1d",
            "cluster can-restart 1 --wait 1d",
            "cluster rebalance",
            "user list",
            "acl add --principal alice --operation all --cluster",
            "quota list",
        ],
    );
    expect![[r#"
        $ topic create new
        chronik: not authorized for create on topic new: an administrator can allow it with `chronik acl add --principal User:alice --operation create --topic new` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ topic describe hidden
        chronik: not authorized for describe on topic hidden: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --topic hidden` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ topic describe t
        chronik: not authorized for describe-configs on topic t: an administrator can allow it with `chronik acl add --principal User:alice --operation describe-configs --topic t` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ topic alter t --config retention.ms=1
        chronik: not authorized for alter-configs on topic t: an administrator can allow it with `chronik acl add --principal User:alice --operation alter-configs --topic t` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ topic delete t
        chronik: not authorized for delete on topic t: an administrator can allow it with `chronik acl add --principal User:alice --operation delete --topic t` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ produce t
        chronik: not authorized for write on any topic: an administrator can allow it with `chronik acl add --principal User:alice --operation write --topic TOPIC` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ consume t
        chronik: not authorized for read on topic t: an administrator can allow it with `chronik acl add --principal User:alice --operation read --topic t` (TOPIC_AUTHORIZATION_FAILED)
        [exit 1]
        $ consume t --group visible --commit
        chronik: not authorized for read on group visible: an administrator can allow it with `chronik acl add --principal User:alice --operation read --group visible` (GROUP_AUTHORIZATION_FAILED)
        [exit 1]
        $ txn list
        no transactional ids; one is created when a producer with a transactional.id starts
        note: the brokers leave out what this user may not describe
        $ group describe g
        chronik: not authorized for describe on group g: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --group g` (GROUP_AUTHORIZATION_FAILED)
        [exit 1]
        $ group delete g
        chronik: warning: this deletes the committed offsets of g
        this can be undone for 24 h
        chronik: not authorized for describe on group g: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --group g` (GROUP_AUTHORIZATION_FAILED)
        [exit 1]
        $ config set --cluster log.retention.ms=1
        chronik: not authorized for alter-configs on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation alter-configs --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ cluster status --wait-healthy 1d
        chronik: not authorized for describe on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ cluster can-restart 1 --wait 1d
        chronik: not authorized for describe on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ cluster rebalance
        chronik: Cluster authorization failed: OperateCluster needs the ALTER permission on the cluster. (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ user list
        chronik: not authorized for describe on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation describe --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ acl add --principal alice --operation all --cluster
        chronik: not authorized for alter on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation alter --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
        $ quota list
        chronik: not authorized for describe-configs on the cluster: an administrator can allow it with `chronik acl add --principal User:alice --operation describe-configs --cluster` (CLUSTER_AUTHORIZATION_FAILED)
        [exit 1]
    "#]].assert_eq(&transcript);

    node.ok(&format!(
        "acl add --principal alice --operation all --topic chronik- --prefixed {ADMIN}"
    ));
    let (code, text) = node.run(&format!("verify --quiet {ALICE}"));
    assert!(
        code == 1 && text.contains("on group chronik-verify-") && !text.contains("VIOLATED"),
        "{text}"
    );
}

#[test]
fn a_denied_share_consumer_works_once_it_has_followed_the_advice() {
    let node = Secured::start("");
    node.ok(&format!("topic create jobs {ADMIN}"));
    let mut advised = Vec::new();
    let consume = format!("consume jobs --share-group workers --commit --timeout 3s {ALICE}");
    for _ in 0..4 {
        let (_, output) = node.run(&consume);
        let Some((_, advice)) = output.split_once("--principal User:alice ") else {
            break;
        };
        let (right, _) = advice.split_once('`').unwrap();
        node.ok(&format!("acl add --principal alice {right} {ADMIN}"));
        advised.push(right.to_owned());
    }
    let expected = [
        "--operation describe --topic jobs",
        "--operation read --group workers",
        "--operation read --topic jobs",
    ];
    assert_eq!(advised, expected);
}
