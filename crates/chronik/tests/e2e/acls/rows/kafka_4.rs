//! The rows of share groups, Streams groups and client telemetry.

use super::*;

pub(super) fn add(t: &mut Table, fixture: &Fixture) {
    let id = || "app-queue".into();
    let member = || "unknown".into();
    let reads = [group(Read), topic(Read)];
    let describes = [group(Read), topic(Describe)];
    t.add(
        1,
        &describes,
        with!(ShareGroupHeartbeatRequest {
            group_id: id(),
            member_id: member(),
            member_epoch: 1,
            subscribed_topic_names: Some(vec![TOPIC.into()])
        }),
    );
    t.add(
        1,
        &[group(Describe)],
        with!(ShareGroupDescribeRequest {
            group_ids: vec![id()]
        }),
    );
    t.add(
        0,
        &[group(Describe)],
        with!(DescribeShareDeliveryRequest {
            group_id: Some(id())
        }),
    );
    t.add(
        2,
        &reads,
        with!(ShareFetchRequest {
            group_id: Some(id()),
            member_id: Some(member()),
            max_records: 1,
            topics: vec![with!(share_fetch_request::FetchTopic {
                topic_id: fixture.topic_id,
                partitions: vec![Default::default()]
            })]
        }),
    );
    // This request has no share session. The session is checked before the topics, so no topic right is needed.
    t.add(
        2,
        &[group(Read)],
        with!(ShareAcknowledgeRequest {
            group_id: Some(id()),
            member_id: Some(member())
        }),
    );
    let topics = vec![with!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
            partitions: vec![0]
        }
    )];
    t.add(
        1,
        &[group(Describe), topic(Describe)],
        with!(DescribeShareGroupOffsetsRequest {
            groups: vec![with!(
                describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                    group_id: id(),
                    topics: Some(topics)
                }
            )]
        }),
    );
    t.add(
        0,
        &reads,
        with!(AlterShareGroupOffsetsRequest {
            group_id: "app-reset".into(),
            topics: vec![with!(
                alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
                    topic_name: TOPIC.into(),
                    partitions: vec![Default::default()]
                }
            )]
        }),
    );
    t.add(
        0,
        &[group(Delete)],
        with!(DeleteShareGroupOffsetsRequest { group_id: id() }),
    );
    t.add(
        0,
        &[group(Describe), topic(Describe)],
        with!(DescribeShareJobsRequest {
            group_id: id(),
            topic_name: TOPIC.into()
        }),
    );
    t.add(
        0,
        &reads,
        with!(AlterShareJobsRequest {
            group_id: id(),
            topic_name: TOPIC.into()
        }),
    );
    let subtopology = with!(streams_group_heartbeat_request::Subtopology {
        source_topics: vec![TOPIC.into()]
    });
    t.add(
        1,
        &describes,
        with!(StreamsGroupHeartbeatRequest {
            group_id: id(),
            topology: Some(with!(streams_group_heartbeat_request::Topology {
                subtopologies: vec![subtopology]
            }))
        }),
    );
    t.add(
        1,
        &[group(Describe)],
        with!(StreamsGroupDescribeRequest {
            group_ids: vec![id()]
        }),
    );
    t.add(
        0,
        &[group(Read)],
        with!(StreamsGroupTopologyDescriptionUpdateRequest { group_id: id() }),
    );
    t.add(
        0,
        &[cluster(Alter)],
        m::UnregisterControllerRequest::default(),
    );
    t.add(0, &[], m::GetTelemetrySubscriptionsRequest::default());
    t.add(0, &[], m::PushTelemetryRequest::default());
}
