//! Consumer groups over the wire: what survives a `kill -9`, which requests of non-members are refused, and what an
//! operator can observe.

mod command;
mod consumer_protocol;
mod damage;
mod share;
mod streams;

use bytes::Bytes;
use chronik_client::{Connection, ConnectionOptions};
use chronik_protocol::{BatchBuilder, Codec, generated as m};
use chronik_types::ErrorCode;
use tokio::task::JoinSet;

use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, produce};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Starts a node that has no initial rebalance delay and allows short session timeouts.
fn start(dir: &tempfile::TempDir) -> Node {
    let file = dir.path().join("chronik.toml");
    let settings = "[group]\ninitial.rebalance.delay.ms = 0\nmin.session.timeout.ms = 100\n";
    std::fs::write(&file, settings).unwrap();
    Node::start_with(
        &dir.path().join("data"),
        &["--config", file.to_str().unwrap()],
    )
}

pub(crate) async fn connect(node: &Node) -> Connection {
    let connection = Connection::connect(&node.kafka).await.unwrap();
    find(&connection).await;
    connection
}

/// Sends FindCoordinator, which creates `__consumer_offsets` if necessary.
async fn find(connection: &Connection) {
    let request = m::FindCoordinatorRequest {
        coordinator_keys: vec!["any".into()],
        ..Default::default()
    };
    let found = connection.call(&request, 6).await.unwrap();
    assert_eq!(found.coordinators[0].error_code, 0, "{found:?}");
}

fn name(code: i16) -> &'static str {
    ErrorCode::from_code(code).map_or("?", ErrorCode::name)
}

/// The sender of a commit or heartbeat: a member of a generation, or [`NO_MEMBER`].
#[derive(Clone, Copy)]
struct Membership<'a> {
    generation: i32,
    member: &'a str,
}

const NO_MEMBER: Membership<'_> = Membership {
    generation: -1,
    member: "",
};

async fn commit(
    connection: &Connection,
    group: &str,
    membership: Membership<'_>,
    topic: &str,
    offset: i64,
) -> &'static str {
    let request = m::OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: membership.generation,
        member_id: membership.member.into(),
        topics: vec![m::offset_commit_request::OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![m::offset_commit_request::OffsetCommitRequestPartition {
                committed_offset: offset,
                committed_leader_epoch: -1,
                committed_metadata: Some("so far".into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 9).await.unwrap();
    name(response.topics[0].partitions[0].error_code)
}

/// The committed offset of partition 0; -1 if there is none.
async fn committed(connection: &Connection, group: &str, topic: &str) -> i64 {
    let request = m::OffsetFetchRequest {
        groups: vec![m::offset_fetch_request::OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(vec![m::offset_fetch_request::OffsetFetchRequestTopics {
                name: topic.into(),
                partition_indexes: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 9).await.unwrap();
    assert_eq!(response.groups[0].error_code, 0, "{response:?}");
    response.groups[0].topics[0].partitions[0].committed_offset
}

fn join_request(group: &str, member: &str, metadata: Bytes) -> m::JoinGroupRequest {
    m::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        member_id: member.into(),
        protocol_type: "consumer".into(),
        protocols: vec![m::join_group_request::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata,
        }],
        ..Default::default()
    }
}

/// Joins as the only member, with an empty assignment. Returns the member id and the generation.
pub(crate) async fn join_alone(connection: &Connection, group: &str) -> (String, i32) {
    join_with_assignment(connection, group, Bytes::new()).await
}

/// Joins as the only member, and gives itself `assignment`. Returns the member id and the generation.
async fn join_with_assignment(
    connection: &Connection,
    group: &str,
    assignment: Bytes,
) -> (String, i32) {
    let first = join_request(group, "", Bytes::new());
    let requested = connection.call(&first, 9).await.unwrap();
    assert_eq!(name(requested.error_code), "MEMBER_ID_REQUIRED");
    let member = requested.member_id.to_string();
    let again = join_request(group, &member, Bytes::new());
    let joined = connection.call(&again, 9).await.unwrap();
    assert_eq!(name(joined.error_code), "NONE", "{joined:?}");
    let sync = m::SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: member.as_str().into(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: vec![m::sync_group_request::SyncGroupRequestAssignment {
            member_id: member.as_str().into(),
            assignment,
        }],
        ..Default::default()
    };
    let synced = connection.call(&sync, 5).await.unwrap();
    assert_eq!(name(synced.error_code), "NONE");
    (member, joined.generation_id)
}

async fn heartbeat(
    connection: &Connection,
    group: &str,
    membership: Membership<'_>,
) -> &'static str {
    let request = m::HeartbeatRequest {
        group_id: group.into(),
        generation_id: membership.generation,
        member_id: membership.member.into(),
        ..Default::default()
    };
    name(connection.call(&request, 4).await.unwrap().error_code)
}

#[tokio::test]
async fn offsets_and_members_survive_a_kill() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "kept", &[]).await;
    for number in 0..200 {
        let group = format!("group-{number}");
        assert_eq!(
            commit(&connection, &group, NO_MEMBER, "kept", number).await,
            "NONE"
        );
    }
    let (member, generation) = join_alone(&connection, "living").await;
    let membership = Membership {
        generation,
        member: &member,
    };
    for offset in [5, 9, 7] {
        assert_eq!(
            commit(&connection, "living", membership, "kept", offset).await,
            "NONE"
        );
    }
    node.kill();

    let node = start(&dir);
    let connection = connect(&node).await;
    for number in 0..200 {
        let group = format!("group-{number}");
        assert_eq!(committed(&connection, &group, "kept").await, number);
    }
    assert_eq!(committed(&connection, "living", "kept").await, 7);
    assert_eq!(heartbeat(&connection, "living", membership).await, "NONE");
    assert_eq!(
        commit(&connection, "living", membership, "kept", 8).await,
        "NONE"
    );
}

#[tokio::test]
async fn a_group_whose_record_exceeds_max_message_bytes_settles_and_survives_a_kill() {
    let dir = data_dir();
    let node = start(&dir);
    let assignment = Bytes::from(vec![7; 5 << 20]);
    let (member, generation) =
        join_with_assignment(&connect(&node).await, "large", assignment).await;
    node.kill();

    let node = start(&dir);
    let membership = Membership {
        generation,
        member: &member,
    };
    assert_eq!(
        heartbeat(&connect(&node).await, "large", membership).await,
        "NONE"
    );
}

#[tokio::test]
async fn a_commit_from_outside_the_current_generation_is_refused() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "fenced", &[]).await;
    let (member, generation) = join_alone(&connection, "g").await;
    let of = |generation, member| Membership { generation, member };
    let cases = [
        (of(generation - 1, member.as_str()), "ILLEGAL_GENERATION"),
        (of(generation + 1, member.as_str()), "ILLEGAL_GENERATION"),
        (of(generation, "somebody"), "UNKNOWN_MEMBER_ID"),
        (NO_MEMBER, "UNKNOWN_MEMBER_ID"),
    ];
    for (membership, response) in cases {
        assert_eq!(
            commit(&connection, "g", membership, "fenced", 3).await,
            response
        );
        assert_eq!(committed(&connection, "g", "fenced").await, -1);
    }
    let no_group = commit(&connection, "none", of(1, "somebody"), "fenced", 3).await;
    assert_eq!(no_group, "GROUP_ID_NOT_FOUND");
    let no_topic = commit(&connection, "g", of(generation, &member), "no-topic", 3).await;
    assert_eq!(no_topic, "UNKNOWN_TOPIC_OR_PARTITION");
    // An offset beyond the end of the log is accepted, as in Kafka.
    let beyond = commit(&connection, "g", of(generation, &member), "fenced", 1 << 40).await;
    assert_eq!(beyond, "NONE");
    assert_eq!(committed(&connection, "g", "fenced").await, 1 << 40);
}

#[tokio::test]
async fn any_group_name_and_a_megabyte_of_metadata_are_taken_or_refused_and_nothing_breaks() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "odd", &[]).await;
    for group in ["a b/c", "\u{1f600}", "\"\n\\", "..", &"x".repeat(30_000)] {
        assert_eq!(
            commit(&connection, group, NO_MEMBER, "odd", 4).await,
            "NONE"
        );
        assert_eq!(committed(&connection, group, "odd").await, 4);
    }
    let empty = join_request("", "", Bytes::new());
    let refused = connection.call(&empty, 9).await.unwrap();
    assert_eq!(name(refused.error_code), "INVALID_GROUP_ID");

    let blob = Bytes::from(vec![7; 1 << 20]);
    let requested = join_request("blob", "", blob.clone());
    let member = connection.call(&requested, 9).await.unwrap().member_id;
    let joined = join_request("blob", &member, blob.clone());
    let joined = connection.call(&joined, 9).await.unwrap();
    assert_eq!(name(joined.error_code), "NONE");
    assert_eq!(joined.members[0].metadata, blob);
    // An assignment that is too large for a record is not stored, and the error makes the group retry.
    let sync = m::SyncGroupRequest {
        group_id: "blob".into(),
        generation_id: joined.generation_id,
        member_id: member.clone(),
        assignments: vec![m::sync_group_request::SyncGroupRequestAssignment {
            member_id: member,
            assignment: Bytes::from(vec![7; 64 << 20]),
        }],
        ..Default::default()
    };
    let synced = connection.call(&sync, 3).await.unwrap();
    assert_eq!(name(synced.error_code), "UNKNOWN_SERVER_ERROR");
    assert_eq!(
        commit(&connection, "after", NO_MEMBER, "odd", 1).await,
        "NONE"
    );
}

#[tokio::test]
async fn a_member_that_goes_silent_is_removed_and_the_events_say_so() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    let requested = join_request("silent", "", Bytes::new());
    let member = connection.call(&requested, 9).await.unwrap().member_id;
    let mut joining = join_request("silent", &member, Bytes::new());
    joining.session_timeout_ms = 150;
    joining.rebalance_timeout_ms = 150;
    let joined = connection.call(&joining, 9).await.unwrap();
    assert_eq!(name(joined.error_code), "NONE");
    // The first member never sends SyncGroup. A second one joins, and the group continues without the first.
    let (second, generation) = join_alone(&connection, "silent").await;
    assert!(generation > joined.generation_id);
    let membership = Membership {
        generation: joined.generation_id,
        member: &member,
    };
    assert_eq!(
        heartbeat(&connection, "silent", membership).await,
        "UNKNOWN_MEMBER_ID"
    );

    let page = node.get("/groups/silent");
    assert!(page.contains("application/json"), "{page}");
    let body = page.split("\r\n\r\n").nth(1).unwrap();
    let json: serde_json::Value = serde_json::from_str(body).unwrap();
    let group = &json["groups"][0];
    assert_eq!(group["state"], "Stable");
    assert_eq!(group["members"][0]["id"], second.as_str());
    assert_eq!(group["members"][0]["assigned"], serde_json::json!([]));
    let events = group["events"].to_string();
    for printed in [&*member, "joined", second.as_str()] {
        assert!(events.contains(printed), "{printed}: {events}");
    }
}

#[tokio::test]
async fn a_group_deletion_is_logged_with_the_client_address() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    for group in ["a", "b"] {
        assert_eq!(commit(&connection, group, NO_MEMBER, "t", 1).await, "NONE");
    }
    let request = m::DeleteGroupsRequest {
        groups_names: vec!["a".into(), "b".into(), "none".into()],
    };
    let response = connection.call(&request, 2).await.unwrap();
    let refused = response
        .results
        .iter()
        .filter(|group| group.error_code != 0);
    assert_eq!(refused.count(), 1, "{response:?}");
    let line = node.wait_for_line("event=\"group_deleted\"");
    assert!(line.contains("peer=127.0.0.1:"), "{line}");
    // The order depends on the shards that own the groups.
    let both = ["groups=\"a,b\"", "groups=\"b,a\""];
    assert!(both.iter().any(|groups| line.contains(groups)), "{line}");
}

#[tokio::test]
async fn an_unreadable_record_is_skipped_and_counted() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    // As in Kafka, only the client id `__admin_client` may write to the offsets topic.
    let garbage = batch(Codec::None, b"no key");
    let refused = produce(&connection, OFFSETS_TOPIC, garbage).await.unwrap();
    assert_eq!(name(refused.0), "INVALID_TOPIC_EXCEPTION");
    let options = ConnectionOptions {
        client_id: "__admin_client".into(),
        ..Default::default()
    };
    let admin = Connection::connect_with(&node.kafka, options)
        .await
        .unwrap();
    // Group "a" is in partition 47 of 50. Unreadable records are written both before and after its first commit.
    let garbage = [
        (&b"\x00\x63"[..], &b"unknown type"[..]),
        (b"\x00\x01\x00\x09cut", b"malformed key"),
        (b"\x00\x02\x00\x01a", b"\x00\x63unknown version"),
        (b"\x00", b"no whole type"),
    ];
    for round in 0..2 {
        let mut builder = BatchBuilder::new(Codec::None);
        for (key, value) in garbage {
            builder.push(0, Some(key), Some(value), &[]).unwrap();
        }
        let request = m::ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![m::produce_request::TopicProduceData {
                name: OFFSETS_TOPIC.into(),
                partition_data: vec![m::produce_request::PartitionProduceData {
                    index: 47,
                    records: Some(builder.build().unwrap()),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let written = admin.call(&request, 9).await.unwrap();
        let code = written.responses[0].partition_responses[0].error_code;
        assert_eq!(name(code), "NONE");
        assert_eq!(
            commit(&connection, "a", NO_MEMBER, "t", 20 + round).await,
            "NONE"
        );
    }
    node.kill();
    let node = start(&dir);
    let connection = connect(&node).await;
    assert_eq!(committed(&connection, "a", "t").await, 21);
    assert_eq!(node.metric("chronik_group_records_unreadable"), 8.0);
}

#[tokio::test]
async fn offsets_of_a_deleted_topic_go_with_it() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "short-lived", &[]).await;
    create_topic(&connection, "other", &[]).await;
    for topic in ["short-lived", "other"] {
        assert_eq!(commit(&connection, "g", NO_MEMBER, topic, 3).await, "NONE");
    }
    let delete = m::DeleteTopicsRequest {
        topic_names: vec!["short-lived".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let deleted = connection.call(&delete, 5).await.unwrap();
    assert_eq!(deleted.responses[0].error_code, 0);
    // No wait is needed. The coordinator's shards get metadata changes in log order, so they handle this request after
    // the topic deletion.
    assert_eq!(committed(&connection, "g", "short-lived").await, -1);
    assert_eq!(committed(&connection, "g", "other").await, 3);
}

/// Gets a member id and leaves the group without completing the join. Then gets another member id, completes the join,
/// and leaves again.
async fn come_and_go(connection: Connection) {
    let metadata = Bytes::from_static(&[1; 2000]);
    for joins in [false, true] {
        let first = join_request("crowd", "", metadata.clone());
        let requested = connection.call(&first, 9).await.unwrap();
        assert_eq!(name(requested.error_code), "MEMBER_ID_REQUIRED");
        if joins {
            let again = join_request("crowd", &requested.member_id, metadata.clone());
            let joined = connection.call(&again, 9).await.unwrap();
            assert_eq!(name(joined.error_code), "NONE");
        }
        let leave = m::LeaveGroupRequest {
            group_id: "crowd".into(),
            members: vec![m::leave_group_request::MemberIdentity {
                member_id: requested.member_id,
                ..Default::default()
            }],
            ..Default::default()
        };
        let left = connection.call(&leave, 5).await.unwrap();
        assert_eq!(name(left.members[0].error_code), "NONE");
    }
}

/// The members join a hundred at a time. The group's memory stays bounded, another group keeps working, and the group
/// can be deleted afterwards.
#[tokio::test]
async fn ten_thousand_members_that_come_and_go_leave_nothing_behind() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    create_topic(&connection, "t", &[]).await;
    // Each concurrent member needs its own connection, because a waiting JoinGroup blocks its connection.
    let mut clients = Vec::new();
    for _ in 0..100 {
        clients.push(Connection::connect(&node.kafka).await.unwrap());
    }
    let before = node.vm_hwm_kib();
    for round in 0..100 {
        let mut members = JoinSet::new();
        for client in &clients {
            members.spawn(come_and_go(client.clone()));
        }
        members.join_all().await;
        assert_eq!(
            commit(&connection, "calm", NO_MEMBER, "t", round).await,
            "NONE"
        );
    }
    let grown = node.vm_hwm_kib() - before;
    assert!(grown < 16 << 10, "{grown} KiB for members that are gone");
    let metrics = node.metrics();
    let members = metrics.select("chronik_group_members");
    let are_empty = members.iter().all(|sample| sample.value == 0.0);
    assert!(members.len() == 2 && are_empty, "{members:?}");
    assert_eq!(node.metric("chronik_group_held_bytes"), 0.0);
    // The deletion succeeds only if no member is left.
    let delete = m::DeleteGroupsRequest {
        groups_names: vec!["crowd".into()],
    };
    let deleted = connection.call(&delete, 2).await.unwrap();
    assert_eq!(name(deleted.results[0].error_code), "NONE");
}
