//! The HTTP pages require a login and obey the ACLs. The health probes need no login.

use super::*;

pub(super) const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Adds an ACL that allows a user an operation on a resource. The operation and the resource type are given as Kafka's
/// numeric codes.
pub(super) fn allow(admin: &mut Client, user: &str, operation: i8, resource: (i8, &str)) {
    add_acl(admin, &format!("User:{user}"), 3, operation, resource);
}

pub(super) fn add_acl(
    admin: &mut Client,
    principal: &str,
    permission_type: i8,
    operation: i8,
    resource: (i8, &str),
) {
    let creations = vec![m::create_acls_request::AclCreation {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        resource_pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type,
    }];
    let response = admin.call(&m::CreateAclsRequest { creations }, 3).unwrap();
    assert_eq!(response.results[0].error_code, 0);
}

fn get(node: &Node, path: &str, authorization: &str) -> String {
    let line = format!("GET {path}");
    let headers = format!("Authorization: {authorization}\r\n");
    chronik_testkit::http::send(&node.http, &line, &headers, "")
        .unwrap()
        .text
}

pub(super) fn status(node: &Node, path: &str, authorization: &str) -> u16 {
    get(node, path, authorization)[9..12].parse().unwrap()
}

pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Commits an offset for the topic `orders`.
fn commit(admin: &mut Client, group: &str) {
    let topic = m::offset_commit_request::OffsetCommitRequestTopic {
        name: "orders".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit = m::OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let find = m::FindCoordinatorRequest {
        key: group.into(),
        ..Default::default()
    };
    let deadline = Instant::now() + wire::READ_MAX;
    while admin.call(&commit, 8).unwrap().topics[0].partitions[0].error_code != 0 {
        admin.call(&find, 3).unwrap();
        assert!(Instant::now() < deadline);
    }
}

/// Adds a member to the group, and assigns it a partition of `orders`. The member's join reason also names that
/// partition.
fn join_with_orders(admin: &mut Client, group: &str) {
    let mut join = m::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![m::join_group_request::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: b"\0\0\0\0\0\x01\0\x06orders\0\0\0\0"[..].into(),
        }],
        reason: Some("need to revoke partitions [orders-0] and re-join".into()),
        ..Default::default()
    };
    join.member_id = admin.call(&join, 8).unwrap().member_id;
    let sync = m::SyncGroupRequest {
        group_id: group.into(),
        generation_id: admin.call(&join, 8).unwrap().generation_id,
        member_id: join.member_id.clone(),
        assignments: vec![m::sync_group_request::SyncGroupRequestAssignment {
            member_id: join.member_id,
            assignment: b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0\0\0"[..].into(),
        }],
        ..Default::default()
    };
    assert_eq!(admin.call(&sync, 4).unwrap().error_code, 0);
}

#[test]
fn pages_need_a_login_and_show_only_what_the_acls_allow() {
    let dir = data_dir();
    let settings = [
        ("authorizer.class.name", AUTHORIZER),
        ("chronik.http.metrics.open", "false"),
        ("offsets.topic.num.partitions", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let node = launcher(dir.path(), &settings).start().unwrap();
    for path in ["/livez", "/readyz", "/caught-up", "/can-restart/99"] {
        assert_ne!(node.get(path).unwrap().status(), Some(401), "{path}");
    }
    for path in ["/metrics", "/groups", "/groups/mine"] {
        let response = node.get(path).unwrap();
        assert_eq!(response.status(), Some(401), "{path}");
        assert!(response.text.contains("www-authenticate: Basic"));
        assert_eq!(status(&node, path, &basic("admin", ADMIN_PASSWORD)), 200);
    }
    for wrong in [
        &basic("admin", "wrong"),
        &basic("nobody", ""),
        "Basic !",
        "Bearer a.b.c",
    ] {
        assert_eq!(status(&node, "/metrics", wrong), 401, "{wrong}");
    }

    let mut admin = log_in(&node, "admin", ADMIN_PASSWORD);
    let topic = m::metadata_request::MetadataRequestTopic {
        name: Some("orders".into()),
        ..Default::default()
    };
    let create = m::MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    admin.call(&create, 9).unwrap();
    commit(&mut admin, "mine");
    commit(&mut admin, "theirs");
    let user = basic("jaas", "jaas-hunter2");
    let visible = || {
        let page = get(&node, "/groups", &user);
        ["mine", "theirs", "orders"].map(|name| page.contains(name))
    };
    let statuses = || ["/metrics", "/groups/mine"].map(|path| status(&node, path, &user));
    assert_eq!((visible(), statuses()), ([false; 3], [403; 2]));
    const DESCRIBE: i8 = 8;
    let topic = (2, "orders");
    let group = (3, "mine");
    let cluster = (4, "kafka-cluster");
    allow(&mut admin, "jaas", DESCRIBE, group);
    assert_eq!((visible(), statuses()), ([true, false, false], [403, 200]));
    join_with_orders(&mut admin, "mine");
    let [seen, whole] =
        [&user, &basic("admin", ADMIN_PASSWORD)].map(|login| get(&node, "/groups/mine", login));
    assert!(
        seen.contains("need to revoke partitions") && !seen.contains("orders"),
        "{seen}"
    );
    assert!(
        whole.contains("[orders-0]") && whole.contains(r#""assigned":[{"#),
        "{whole}"
    );
    allow(&mut admin, "jaas", DESCRIBE, topic);
    allow(&mut admin, "jaas", DESCRIBE, cluster);
    assert_eq!((visible(), statuses()), ([true, false, true], [200; 2]));

    // Restarting the only node would take the topic offline.
    let reasons = get(&node, "/can-restart", &user);
    assert!(reasons.contains("\r\nno: "), "{reasons}");
    assert_eq!(node.get("/can-restart").unwrap().body(), "no\n");
}
