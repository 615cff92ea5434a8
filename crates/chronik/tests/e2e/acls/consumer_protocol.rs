//! Consumer groups of KIP-848 do not show topics to clients that may not describe them.

use super::*;

#[tokio::test]
async fn a_regular_expression_and_a_description_leave_out_hidden_topics() {
    let dir = data_dir();
    let (_node, mut admin, mut client) = secured(dir.path()).await;
    admin.create_topic("hidden").await;
    admin.succeed(&rows::find_coordinator(), 4).await;
    let rights = [READ, (ResourceType::Group, AclOperation::Read)];
    admin.grant(&rights, &[]).await;
    let join = |group: &str| m::ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_regex: Some("app-.*|hidden".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let of_admin = admin.succeed(&join("app-admin"), 1).await;
    let of_client = client.call(&join("app-client"), 1).await;
    let topics =
        [of_admin, of_client].map(|response| response.assignment.unwrap().topic_partitions.len());
    assert_eq!(topics, [2, 1]);

    let describe = m::ConsumerGroupDescribeRequest {
        group_ids: vec!["app-admin".into(), "app-client".into()],
        include_authorized_operations: false,
    };
    let groups = client.call(&describe, 1).await.groups;
    assert_eq!((groups[0].error_code, groups[0].members.len()), (DENIED, 0));
    assert_eq!((groups[1].error_code, groups[1].members.len()), (0, 1));
    let describe = m::DescribeGroupsRequest {
        groups: vec!["app-admin".into()],
        include_events: true,
        ..Default::default()
    };
    let groups = client.call(&describe, 5).await.groups;
    let assignment = &groups[0].members[0].member_assignment;
    let shown = chronik_protocol::decode_assignment(assignment, Limits::default()).unwrap();
    assert!(
        shown
            .assigned_partitions
            .iter()
            .map(|assigned| &*assigned.topic)
            .eq([TOPIC])
    );
}
