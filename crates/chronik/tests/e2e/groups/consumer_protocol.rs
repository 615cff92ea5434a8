//! Consumer groups of KIP-848 on a node: metadata and configurations, a restart, the commands, and the
//! feature level.

use serde_json::Value;

use super::*;

type Response = m::ConsumerGroupHeartbeatResponse;

fn beat(member: &str, member_epoch: i32) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

fn join(member: &str, pattern: &str) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 30_000,
        subscribed_topic_regex: Some(pattern.into()),
        topic_partitions: Some(Vec::new()),
        ..beat(member, 0)
    }
}

/// Repeats the request while the coordinator loads.
async fn send(connection: &Connection, request: m::ConsumerGroupHeartbeatRequest) -> Response {
    let sent = async {
        loop {
            let response = connection.call(&request, 1).await.unwrap();
            if name(response.error_code) != "COORDINATOR_LOAD_IN_PROGRESS" {
                return response;
            }
        }
    };
    tokio::time::timeout(crate::wire::READ_MAX, sent)
        .await
        .unwrap()
}

/// The error, the member epoch and the number of assigned partitions.
fn summary(response: &Response) -> (&'static str, i32, Option<usize>) {
    let topics = response
        .assignment
        .as_ref()
        .map(|assignment| assignment.topic_partitions.iter());
    let assigned = topics.map(|topics| topics.map(|topic| topic.partitions.len()).sum());
    (name(response.error_code), response.member_epoch, assigned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_follows_its_topics_and_configuration_and_survives_a_kill() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    set_group_version(&connection, 1).await;
    for topic in ["orders-1", "orders-1x"] {
        create_topic(&connection, topic, &[]).await;
    }
    let invalid = send(&connection, join("a", "orders-[")).await;
    assert_eq!(name(invalid.error_code), "INVALID_REGULAR_EXPRESSION");
    let joined = send(&connection, join("a", r"orders-\d")).await;
    assert_eq!(
        (summary(&joined), joined.heartbeat_interval_ms),
        (("NONE", 2, Some(1)), 5_000)
    );
    node.run(
        "config set --group app consumer.heartbeat.interval.ms=7000",
        "",
    );
    let request = m::CreatePartitionsRequest {
        topics: vec![m::create_partitions_request::CreatePartitionsTopic {
            name: "orders-1".into(),
            count: 3,
            assignments: None,
        }],
        timeout_ms: 30_000,
        validate_only: false,
    };
    connection.call(&request, 3).await.unwrap();
    let grown = send(&connection, beat("a", 2)).await;
    assert_eq!(
        (summary(&grown), grown.heartbeat_interval_ms),
        (("NONE", 3, Some(3)), 7_000)
    );
    let in_epoch = |generation| Membership {
        generation,
        member: "a",
    };
    assert_eq!(
        commit(&connection, "app", in_epoch(2), "orders-1", 5).await,
        "NONE"
    );
    let stale = commit(&connection, "app", in_epoch(2), "orders-1x", 5).await;
    assert_eq!(stale, "STALE_MEMBER_EPOCH");

    let shown: Value = serde_json::from_str(&node.run("group describe app --json", "")).unwrap();
    assert_eq!(
        [&shown["type"], &shown["state"], &shown["protocol"]],
        ["consumer", "Stable", "uniform"]
    );
    assert_eq!(shown["partitions"][2]["members"][0], "a");
    let events = node.run("group describe app --events", "");
    assert!(
        events.contains("a subscribed topic was created, deleted or expanded"),
        "{events}"
    );
    assert_eq!(node.metric("chronik_consumer_protocol_groups"), 1.0);
    node.kill();

    let node = start(&dir);
    let connection = connect(&node).await;
    let resumed = send(&connection, beat("a", 3)).await;
    assert_eq!(
        (summary(&resumed), resumed.heartbeat_interval_ms),
        (("NONE", 3, None), 7_000)
    );
    assert_eq!(committed(&connection, "app", "orders-1").await, 5);
}

async fn set_group_version(connection: &Connection, level: i16) {
    let request = m::UpdateFeaturesRequest {
        timeout_ms: 30_000,
        feature_updates: vec![m::update_features_request::FeatureUpdateKey {
            feature: "group.version".into(),
            max_version_level: level,
            upgrade_type: if level == 0 { 2 } else { 1 },
            ..Default::default()
        }],
        validate_only: false,
    };
    assert_eq!(connection.call(&request, 2).await.unwrap().error_code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_the_feature_refuses_members_until_it_is_upgraded() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    set_group_version(&connection, 0).await;
    let refused = send(&connection, join("a", ".*")).await;
    assert_eq!(name(refused.error_code), "UNSUPPORTED_VERSION");
    assert!(
        refused
            .error_message
            .unwrap()
            .contains("chronik cluster upgrade")
    );
    let upgraded = node.run("cluster upgrade", "");
    assert!(
        upgraded.contains("upgraded group.version from 0 to 1"),
        "{upgraded}"
    );
    assert_eq!(send(&connection, join("a", ".*")).await.error_code, 0);
}
