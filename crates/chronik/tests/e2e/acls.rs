//! ACLs on running nodes: revocation, the audit log, forwarding and start-up.
//!
//! Every client is `User:ANONYMOUS`. The administrator connects from 127.0.0.1 and has ACLs for
//! everything; the client under test connects from 127.0.0.2.

mod consumer_protocol;
mod every_api;
mod rows;

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use chronik_protocol::generated as m;
use chronik_protocol::{Codec, Limits, Request, Response, Str, decode_response, encode_request};
use chronik_server::acl::{AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType};
use chronik_testkit::{Addresses, Cluster, Launcher};
use chronik_types::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::node::{BINARY, Node, data_dir, field};
use crate::wire::{READ_MAX, batch, fetch_request, produce_request};

const ADMIN: &str = "127.0.0.1";
const CLIENT: &str = "127.0.0.2";
/// The client's ACLs cover the names with this prefix.
const PREFIX: &str = "app-";
const TOPIC: &str = "app-topic";
const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

/// An operation on the cluster, or on all resources of one type whose names start with [`PREFIX`].
type Right = (ResourceType, AclOperation);

/// Turns the authorizer on. `allow.everyone.if.no.acl.found` lets the administrator create the first ACLs.
fn with_authorizer(launcher: &mut Launcher) -> &mut Launcher {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    launcher.setting("authorizer.class.name", class);
    launcher.setting("offsets.topic.num.partitions", "1");
    launcher.setting("transaction.state.log.num.partitions", "1");
    launcher.setting("allow.everyone.if.no.acl.found", "true")
}

/// A connection from a chosen loopback address.
struct Socket {
    stream: TcpStream,
    client_id: Option<Str>,
}

impl Socket {
    async fn connect(from: &str, to: &str) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(from.parse().unwrap(), 0))?;
        let stream = socket.connect(to.parse().unwrap()).await?;
        let client_id = None;
        Ok(Self { stream, client_id })
    }

    async fn receive(&mut self) -> io::Result<Bytes> {
        let read = async {
            let mut frame = vec![0; self.stream.read_u32().await? as usize];
            self.stream.read_exact(&mut frame).await?;
            Ok(frame.into())
        };
        tokio::time::timeout(READ_MAX, read).await.unwrap()
    }

    async fn send<R: Request>(&mut self, request: &R, version: i16) {
        let frame = encode(self.client_id.as_ref(), request, version);
        self.stream.write_all(&frame).await.unwrap();
    }

    async fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.send(request, version).await;
        decode(&self.receive().await.unwrap(), version)
    }

    async fn produce(&mut self, topic: &str) -> i16 {
        let request = produce_request(topic, 0, batch(Codec::None, b"v"));
        self.call(&request, 9).await.responses[0].partition_responses[0].error_code
    }
}

fn encode<R: Request>(client_id: Option<&Str>, request: &R, version: i16) -> Bytes {
    let frame = encode_request(7, client_id, version, request);
    frame.unwrap().into_bytes()
}

fn decode<R: Response>(frame: &Bytes, version: i16) -> R {
    let (_, response) = decode_response(version, frame, Limits::default()).unwrap();
    response
}

fn errors(response: &impl Response) -> Vec<i16> {
    let mut codes = Vec::new();
    response.visit_errors(&mut |code| codes.extend((code != 0).then_some(code)));
    codes
}

fn acl(
    host: &str,
    name: &str,
    right: Right,
    permission: Permission,
) -> m::create_acls_request::AclCreation {
    let name = match right.0 {
        ResourceType::Cluster => CLUSTER_NAME,
        _ => name,
    };
    let pattern = match name {
        PREFIX => PatternType::Prefixed,
        _ => PatternType::Literal,
    };
    m::create_acls_request::AclCreation {
        resource_type: right.0.code(),
        resource_name: name.into(),
        resource_pattern_type: pattern.code(),
        principal: "User:ANONYMOUS".into(),
        host: host.into(),
        operation: right.1.code(),
        permission_type: permission.code(),
    }
}

/// Matches the ACLs of one host.
fn of_host(host: &str) -> m::delete_acls_request::DeleteAclsFilter {
    m::delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: Some(host.into()),
        operation: 1,
        permission_type: 1,
    }
}

struct Admin(Socket);

impl Admin {
    /// Connects as the administrator and gives every resource an ACL, so that no other client has a right by default.
    async fn take_over(address: &str) -> Self {
        let mut admin = Self(Socket::connect(ADMIN, address).await.unwrap());
        let all =
            |kind: &ResourceType| acl(ADMIN, "*", (*kind, AclOperation::All), Permission::Allow);
        let creations = ResourceType::VALUES.iter().map(all).collect();
        admin.succeed(&m::CreateAclsRequest { creations }, 3).await;
        admin
    }

    async fn succeed<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let response = self.0.call(request, version).await;
        assert_eq!(errors(&response), [0; 0], "{}", R::KEY.name());
        response
    }

    async fn create_topic(&mut self, name: &str) -> chronik_types::Uuid {
        let created = self.succeed(&rows::create_topic(name, false), 7).await;
        created.topics[0].topic_id
    }

    /// Replaces the client's ACLs.
    async fn grant(&mut self, allowed: &[Right], denied: &[Right]) {
        let filters = vec![of_host(CLIENT)];
        self.succeed(&m::DeleteAclsRequest { filters }, 3).await;
        let allowed = allowed.iter().map(|right| (right, Permission::Allow));
        let all = allowed.chain(denied.iter().map(|right| (right, Permission::Deny)));
        let creations = all.map(|(right, permission)| acl(CLIENT, PREFIX, *right, permission));
        let creations = creations.collect();
        self.succeed(&m::CreateAclsRequest { creations }, 3).await;
    }
}

const READ: Right = (ResourceType::Topic, AclOperation::Read);
const WRITE: Right = (ResourceType::Topic, AclOperation::Write);

/// Starts a node with [`TOPIC`]. Returns the node, its administrator, and a client without rights.
async fn secured(dir: &std::path::Path) -> (Node, Admin, Socket) {
    let node = Node(
        with_authorizer(&mut Launcher::new(BINARY, dir))
            .start()
            .unwrap(),
    );
    let mut admin = Admin::take_over(&node.kafka).await;
    admin.create_topic(TOPIC).await;
    let client = Socket::connect(CLIENT, &node.kafka).await.unwrap();
    (node, admin, client)
}

#[tokio::test]
async fn a_revoked_right_ends_a_parked_fetch_its_session_and_a_producer_on_an_open_connection() {
    let dir = data_dir();
    let (node, mut admin, mut client) = secured(dir.path()).await;
    admin.grant(&[READ, WRITE], &[]).await;
    assert_eq!(client.produce(TOPIC).await, 0);
    let mut full = fetch_request(TOPIC, 1, 1 << 20);
    full.session_epoch = 0;
    let session_id = client.call(&full, 12).await.session_id;
    assert_ne!(session_id, 0);
    let incremental = |session_epoch| m::FetchRequest {
        session_id,
        session_epoch,
        max_wait_ms: i32::MAX,
        min_bytes: 1,
        max_bytes: 1 << 20,
        ..Default::default()
    };
    client.send(&incremental(1), 12).await;
    // This ACL change does not revoke the client's right to read, so the fetch must stay parked. The change also gives
    // the fetch time to reach the node.
    let creations = vec![acl(CLIENT, "other", READ, Permission::Allow)];
    admin.succeed(&m::CreateAclsRequest { creations }, 3).await;
    admin.grant(&[], &[]).await;
    let parked: m::FetchResponse = decode(&client.receive().await.unwrap(), 12);
    assert_eq!(errors(&parked), [DENIED]);
    assert_eq!(admin.0.produce(TOPIC).await, 0);
    let next = client.call(&incremental(2), 12).await;
    assert_eq!(errors(&next), [DENIED]);
    assert_eq!(next.responses[0].partitions[0].records, Some(Bytes::new()));
    assert_eq!(client.produce(TOPIC).await, DENIED);
    let denials = node.metric("chronik_authorization_denials_total{api=\"Fetch\"}");
    assert_eq!(denials, 2.0);
}

#[tokio::test]
async fn the_admin_client_id_does_not_open_an_internal_topic_without_the_right() {
    let dir = data_dir();
    let (_node, mut admin, mut client) = secured(dir.path()).await;
    admin.grant(&[WRITE], &[]).await;
    admin.succeed(&rows::find_coordinator(), 4).await;
    client.client_id = Some("__admin_client".into());
    assert_eq!(client.produce("__consumer_offsets").await, DENIED);
}

#[tokio::test]
async fn the_audit_log_escapes_names_omits_values_and_counts_a_flood() {
    let dir = data_dir();
    let (node, mut admin, mut client) = secured(dir.path()).await;
    let created = node.wait_for_line("change=\"create topic app-topic\"");
    for part in [
        "principal=\"User:ANONYMOUS\"",
        "peer=127.0.0.1:",
        "listener=\"PLAINTEXT\"",
        "outcome=\"ok\"",
    ] {
        assert!(created.contains(part), "{part} in {created}");
    }
    let secret = rows::alter_config(4, "", ("some.plugin.password", "hunter2"), false);
    admin.succeed(&secret, 1).await;
    node.wait_for_line("alter configs of cluster: some.plugin.password");
    admin.0.call(&rows::create_topic(TOPIC, false), 7).await;
    node.wait_for_line("outcome=\"TOPIC_ALREADY_EXISTS\"");

    let elect = m::ElectLeadersRequest {
        election_type: 1,
        topic_partitions: None,
        ..Default::default()
    };
    admin.0.call(&elect, 2).await;
    node.wait_for_line("change=\"unclean leader election on all topics\"");
    // A newline in a client's input must not start a new line in other log messages either.
    let id = "t\nforged";
    let (producer_id, producer_epoch) = every_api::init_transactions(&mut admin, id).await;
    let add = m::AddOffsetsToTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
    };
    admin.succeed(&add, 3).await;
    every_api::init_transactions(&mut admin, id).await;
    let fenced = node.wait_for_line("event=\"transaction_fenced\"");
    assert!(fenced.contains("forged"), "{fenced}");

    let forged = (0..200).map(|n| format!("g{n}\n\u{1b}[2Jevent=\"ready\"").into());
    let describe = m::DescribeGroupsRequest {
        groups: forged.collect(),
        ..Default::default()
    };
    assert_eq!(errors(&client.call(&describe, 5).await).len(), 200);
    let denied = node.wait_for_line("event=\"audit_denied\"");
    assert!(
        denied.contains(r#"resource="g0\n\u{1b}[2Jevent=\"ready\"""#),
        "{denied}"
    );
    node.signal(chronik_testkit::Signal::TERM);
    let dropped = node.wait_for_line("event=\"audit_dropped\"");
    assert_eq!(field(&dropped, "count=").as_deref(), Some("150"));
    let log = node.log.lock().unwrap().concat();
    assert_eq!(log.matches("event=\"audit_denied\"").count(), 50);
    assert!(!log.contains("hunter2"));
}

#[tokio::test]
async fn the_controller_logs_a_forwarded_client_and_a_restarted_node_waits_for_the_acls() {
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        with_authorizer(cluster.launcher_mut(id));
    }
    cluster.start_all().unwrap();
    let mut admin = Admin::take_over(cluster.addresses.kafka_of(1)).await;
    admin
        .grant(&[(ResourceType::Topic, AclOperation::Create), READ], &[])
        .await;
    // At least two of these three requests are forwarded to the controller.
    let mut peers = Vec::new();
    for id in 1..=3 {
        let mut client = Socket::connect(CLIENT, cluster.addresses.kafka_of(id))
            .await
            .unwrap();
        let describe = rows::describe_topic(TOPIC);
        every_api::until(async || errors(&client.call(&describe, 0).await) != [DENIED]).await;
        let create = rows::create_topic(&format!("{PREFIX}{id}"), false);
        assert_eq!(client.call(&create, 7).await.topics[0].error_code, 0);
        peers.push(format!("peer={}", client.stream.local_addr().unwrap()));
    }
    let is_logged = |peer: &String| {
        let mut lines = cluster
            .logs
            .iter()
            .flat_map(|(_, log)| log.lock().unwrap().clone());
        lines.any(|line| line.contains("event=\"change_applied\"") && line.contains(peer))
    };
    every_api::until(async || peers.iter().all(is_logged)).await;

    // Node 3 is stopped before the client's ACL is revoked, so node 3 still has that ACL on its disk. Node 3 then
    // restarts while the other nodes are down, so it cannot learn of the revocation.
    cluster.take(3).unwrap().terminate().unwrap();
    admin.grant(&[], &[]).await;
    for id in [1, 2] {
        cluster.take(id).unwrap().kill().unwrap();
    }
    cluster.spawn(3).unwrap();
    cluster
        .node(3)
        .unwrap()
        .wait_for_line("event=\"listening\"")
        .unwrap();
    let address = cluster.addresses.kafka_of(3).to_owned();
    let mut client = Socket::connect(CLIENT, &address).await.unwrap();
    client.call(&m::ApiVersionsRequest::default(), 0).await;
    client.send(&rows::describe_topic("app-1"), 0).await;
    assert!(client.receive().await.is_err(), "served from old ACLs");
    cluster.spawn(1).unwrap();
    cluster.spawn(2).unwrap();
    cluster.node_mut(3).unwrap().wait_ready().unwrap();
    let mut client = Socket::connect(CLIENT, &address).await.unwrap();
    assert_eq!(
        errors(&client.call(&rows::describe_topic("app-1"), 0).await),
        [DENIED]
    );
}
