//! Streams groups on a node: internal topics, tasks, a restart and the commands.

use std::time::Duration;

use chronik_protocol::generated::streams_group_heartbeat_request::{
    KeyValue, Subtopology, TopicInfo, Topology,
};

use super::*;

type Beat = m::StreamsGroupHeartbeatRequest;

fn beat(member_epoch: i32) -> Beat {
    Beat {
        group_id: "count".into(),
        member_id: "a".into(),
        member_epoch,
        ..Default::default()
    }
}

/// Builds the join request of a topology that reads `words`, repartitions the records, and counts them.
fn join(cleanup_policy: &str) -> Beat {
    let internal = |name: &str, policy: &str| TopicInfo {
        name: name.into(),
        topic_configs: vec![KeyValue {
            key: "cleanup.policy".into(),
            value: policy.into(),
        }],
        ..Default::default()
    };
    let subtopologies = vec![
        Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["words".into()],
            repartition_sink_topics: vec!["count-repartition".into()],
            ..Default::default()
        },
        Subtopology {
            subtopology_id: "1".into(),
            repartition_source_topics: vec![internal("count-repartition", "delete")],
            state_changelog_topics: vec![internal("count-changelog", cleanup_policy)],
            ..Default::default()
        },
    ];
    Beat {
        rebalance_timeout_ms: 30_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies,
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..beat(0)
    }
}

/// Repeats the request while the coordinator loads.
async fn send(connection: &Connection, request: &Beat) -> m::StreamsGroupHeartbeatResponse {
    loop {
        let response = connection.call(request, 1).await.unwrap();
        if name(response.error_code) != "COORDINATOR_LOAD_IN_PROGRESS" {
            assert_eq!(name(response.error_code), "NONE", "{response:?}");
            return response;
        }
    }
}

async fn status(connection: &Connection, request: &Beat) -> String {
    let statuses = send(connection, request).await.status.unwrap();
    statuses.last().unwrap().status_detail.to_string()
}

#[tokio::test]
async fn a_topology_gets_its_internal_topics_and_tasks_and_survives_a_kill() {
    let dir = data_dir();
    let node = start(&dir);
    let connection = connect(&node).await;
    node.run("config set --group count streams.initial.rebalance.delay.ms=0 streams.assignment.interval.ms=0", "");
    assert_eq!(
        status(&connection, &join("compact")).await,
        "Source topics words are missing."
    );
    create_topic(&connection, "words", &[]).await;
    let refused = status(&connection, &join("shrink")).await;
    assert!(
        refused.contains("Creation of count-changelog failed: INVALID_CONFIG"),
        "{refused}"
    );
    assert_eq!(
        status(&connection, &join("compact")).await,
        "Internal topics are missing: count-changelog"
    );
    let assigned = async {
        let mut epoch = send(&connection, &join("compact")).await.member_epoch;
        while !node
            .run("group describe count --json", "")
            .contains("\"count-repartition\"")
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
            epoch = send(&connection, &beat(epoch)).await.member_epoch;
        }
        epoch
    };
    let epoch = tokio::time::timeout(crate::wire::READ_MAX, assigned)
        .await
        .unwrap();
    assert!(
        node.run("config describe --topic count-changelog", "")
            .contains("compact")
    );
    node.kill();

    let node = start(&dir);
    let connection = connect(&node).await;
    assert_eq!(send(&connection, &beat(epoch)).await.member_epoch, epoch);
    let request = m::StreamsGroupDescribeRequest {
        group_ids: vec!["count".into()],
        ..Default::default()
    };
    let group = connection.call(&request, 1).await.unwrap().groups.remove(0);
    assert_eq!(
        (
            &*group.group_state,
            group.members[0].assignment.active_tasks.len()
        ),
        ("Stable", 2)
    );
    let member = Membership {
        generation: epoch,
        member: "a",
    };
    assert_eq!(
        commit(&connection, "count", member, "words", 5).await,
        "NONE"
    );
    assert_eq!(node.metric("chronik_streams_groups"), 1.0);
}
