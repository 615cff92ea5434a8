//! The APIs of share groups, Streams groups and client telemetry, and the checks of ApiVersions v5.

use chronik_types::{ErrorCode, Uuid};

use super::*;

pub(super) async fn call_apis(
    c: &Connection,
    a: &[(i16, i16, i16)],
    covered: &mut Vec<i16>,
    id: Uuid,
) {
    let groups = || vec!["share".into(), "streams".into(), "none".into()];
    call_every_version(c, a, covered, |_| m::ShareGroupHeartbeatRequest {
        group_id: "share".into(),
        member_id: "member".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::ShareFetchRequest {
        group_id: Some("share".into()),
        member_id: Some("member".into()),
        max_records: 1,
        topics: vec![m::share_fetch_request::FetchTopic {
            topic_id: id,
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::ShareAcknowledgeRequest {
        group_id: Some("share".into()),
        member_id: Some("member".into()),
        share_session_epoch: version.into(),
        topics: vec![m::share_acknowledge_request::AcknowledgeTopic {
            topic_id: id,
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::DescribeShareGroupOffsetsRequest {
        include_failed_jobs: false,
        groups: vec![
            m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                group_id: "share".into(),
                topics: None,
            },
        ],
    })
    .await;
    call_every_version(c, a, covered, |_| m::StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        topology: Some(Default::default()),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::ShareGroupDescribeRequest {
        group_ids: groups(),
        include_authorized_operations: true,
    })
    .await;
    call_every_version(c, a, covered, |version| m::StreamsGroupDescribeRequest {
        group_ids: groups(),
        include_authorized_operations: true,
        include_topology_description: version >= 1,
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::AlterShareGroupOffsetsRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::DeleteShareGroupOffsetsRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::StreamsGroupTopologyDescriptionUpdateRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::UnregisterControllerRequest::default()).await;
    call_every_version(c, a, covered, |_| {
        m::GetTelemetrySubscriptionsRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::PushTelemetryRequest::default()).await;

    let cluster = c
        .call(&m::DescribeClusterRequest::default(), 0)
        .await
        .unwrap()
        .cluster_id;
    for (cluster_id, node_id, code) in [
        (Some(cluster.clone()), 1, ErrorCode::None),
        (Some(cluster), 2, ErrorCode::RebootstrapRequired),
        (Some("other".into()), 1, ErrorCode::RebootstrapRequired),
        (None, 1, ErrorCode::InvalidRequest),
    ] {
        let request = m::ApiVersionsRequest {
            client_software_name: "test".into(),
            client_software_version: "1".into(),
            cluster_id,
            node_id,
        };
        assert_eq!(
            c.call(&request, 5).await.unwrap().error_code,
            code.code(),
            "{request:?}"
        );
    }
}
