//! The groups claim of OAuth tokens: after a re-authentication, in console sessions, with delegation tokens, and before
//! the feature level is upgraded.

use chronik_protocol::Codec;

use super::super::http::{AUTHORIZER, add_acl};
use super::super::tokens::{KEY, create, with_token};
use super::*;

const DENY: i8 = 2;
const ALLOW: i8 = 3;
const ALL: i8 = 2;
const ORDERS: (i8, &str) = (2, "orders");
const DENIED: i16 = 29;

fn with_groups<'a>(launcher: &'a mut Launcher, dir: &Path) -> &'a mut Launcher {
    let file = dir.join("jwks.json");
    std::fs::write(&file, jwks(1)).unwrap();
    secure(launcher)
        .setting("sasl.enabled.mechanisms", "SCRAM-SHA-256,OAUTHBEARER")
        .setting(
            "sasl.oauthbearer.jwks.endpoint.url",
            format!("file://{}", file.display()),
        )
        .setting("sasl.oauthbearer.expected.issuer", "idp")
        .setting("sasl.oauthbearer.expected.audience", "kafka")
        .setting("chronik.sasl.oauthbearer.groups.claim", "groups")
        .setting("authorizer.class.name", AUTHORIZER)
        .setting("chronik.create.topics", "orders")
        .setting(KEY, "key-hunter2")
}

fn start(dir: &Path) -> Node {
    with_groups(&mut launcher(dir, &[]), dir).start().unwrap()
}

/// Adds ACLs that allow the staff group and deny the guests group. Returns the admin's connection.
fn allow_staff_and_deny_guests(node: &Node) -> Client {
    let mut admin = log_in(node, "admin", ADMIN_PASSWORD);
    add_acl(&mut admin, "Group:guests", DENY, ALL, ORDERS);
    add_acl(&mut admin, "Group:staff", ALLOW, ALL, ORDERS);
    admin
}

fn member_of(groups: &[&str]) -> String {
    let expiry = wire::recent() / 1000 + 3600;
    sign(
        1,
        &json!({"iss": "idp", "aud": "kafka", "sub": "alice", "exp": expiry, "groups": groups}),
    )
}

fn produce(client: &mut Client) -> i16 {
    let request = wire::produce_request("orders", 0, wire::batch(Codec::None, b"v"));
    client.call(&request, 9).unwrap().responses[0].partition_responses[0].error_code
}

#[test]
fn a_reauthentication_applies_the_new_groups_even_to_an_open_fetch_session() {
    let dir = data_dir();
    let node = start(dir.path());
    allow_staff_and_deny_guests(&node);
    let mut client = connect(&node);
    client.bearer(&member_of(&["staff"])).unwrap();
    assert_eq!(produce(&mut client), 0);
    let trim = m::DeleteRecordsRequest {
        topics: vec![m::delete_records_request::DeleteRecordsTopic {
            name: "orders".into(),
            partitions: vec![m::delete_records_request::DeleteRecordsPartition {
                partition_index: 0,
                offset: 1,
            }],
        }],
        timeout_ms: 30_000,
    };
    client.call(&trim, 2).unwrap();
    node.wait_for_line(r#"allowed_by="Group:staff""#).unwrap();

    let mut fetch = m::FetchRequest {
        session_epoch: 0,
        max_wait_ms: 0,
        ..wire::fetch_request("orders", 1, 1000)
    };
    fetch.session_id = client.call(&fetch, 12).unwrap().session_id;

    client.bearer(&member_of(&["staff", "guests"])).unwrap();
    fetch.session_epoch = 1;
    fetch.topics.clear();
    assert_eq!(
        client.call(&fetch, 12).unwrap().responses[0].partitions[0].error_code,
        DENIED
    );
    assert_eq!(produce(&mut client), DENIED);
    assert_eq!(
        connect(&node).bearer(&member_of(&["g"; 501])),
        failed(INVALID)
    );
    node.wait_for_line("more than 500 groups").unwrap();
}

#[test]
fn group_deny_acls_apply_to_a_delegation_token_but_group_allow_acls_do_not() {
    let dir = data_dir();
    let node = start(dir.path());
    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    let mut owner = connect(&node);
    owner.bearer(&member_of(&["staff"])).unwrap();
    let mut delegate = with_token(&node, SHA256, &create(&mut owner, None, -1)).unwrap();
    for (principal, permission, expected) in [
        ("Group:staff", ALLOW, DENIED),
        ("User:alice", ALLOW, 0),
        ("Group:guests", DENY, DENIED),
    ] {
        add_acl(&mut admin, principal, permission, ALL, ORDERS);
        assert_eq!(
            (produce(&mut owner), produce(&mut delegate)),
            (0, expected),
            "{principal}"
        );
    }
}

#[test]
fn a_console_session_has_its_groups_on_every_node() {
    let dir = data_dir();
    let mut cluster =
        Cluster::of_voters(Addresses::loopback(1).unwrap(), BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        with_groups(cluster.launcher_mut(id), dir.path());
    }
    cluster.start_all().unwrap();
    let nodes = [1, 2, 3].map(|id| cluster.node(id).unwrap());
    // The ACLs are created through every node. A node has applied the ACLs by the time it responds, so all nodes have
    // them after this loop.
    for node in nodes {
        allow_staff_and_deny_guests(node);
    }
    for (groups, is_allowed) in [(&["staff"][..], true), (&["staff", "guests"], false)] {
        let session = console_session(nodes[0], &format!("Bearer {}", member_of(groups))).unwrap();
        for node in nodes {
            assert_eq!(status(node, "/api/v1/session", &session), 200);
            assert_eq!(
                status(node, "/api/v1/topics/orders", &session) == 200,
                is_allowed
            );
        }
    }
}

fn with_claims(subject: &str, mut claims: serde_json::Value) -> String {
    let expiry = wire::recent() / 1000 + 3600;
    for (name, value) in [
        ("iss", json!("idp")),
        ("aud", json!("kafka")),
        ("sub", json!(subject)),
        ("exp", json!(expiry)),
    ] {
        claims[name] = value;
    }
    sign(1, &claims)
}

#[test]
fn a_misspelt_claim_lifts_no_deny_and_a_token_without_groups_keeps_its_rights() {
    let dir = data_dir();
    let node = start(dir.path());
    let mut admin = allow_staff_and_deny_guests(&node);
    add_acl(&mut admin, "User:alice", ALLOW, ALL, ORDERS);
    for (claims, expected) in [
        (json!({}), 0),
        (json!({"roles": ["staff"]}), 0),
        (json!({"groups": [], "roles": ["guests"]}), 0),
        (json!({"Groups": ["staff", "guests"]}), DENIED),
        (json!({"realm_access": {"roles": ["guests"]}}), DENIED),
        (json!({"_claim_names": {"roles": "src1"}}), DENIED),
    ] {
        let mut client = connect(&node);
        client
            .bearer(&with_claims("alice", claims.clone()))
            .unwrap();
        assert_eq!(produce(&mut client), expected, "{claims}");
    }
}

#[test]
fn a_token_is_a_super_user_only_if_its_subject_is_listed_as_an_application() {
    let dir = data_dir();
    let mut launcher = launcher(dir.path(), &[("super.users", "User:root;User:deploy")]);
    let launcher = with_groups(&mut launcher, dir.path());
    let node = launcher
        .setting("chronik.oidc.application.users", "deploy")
        .start()
        .unwrap();
    for subject in ["admin", "root", "ANONYMOUS"] {
        assert_eq!(
            connect(&node).bearer(&with_claims(subject, json!({}))),
            failed(INVALID)
        );
    }
    let mut client = connect(&node);
    client.bearer(&with_claims("deploy", json!({}))).unwrap();
    assert_eq!(produce(&mut client), 0);
}
