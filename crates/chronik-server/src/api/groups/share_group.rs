//! ShareGroupHeartbeat: v1, and ShareGroupDescribe: v1. The members of share groups (KIP-932).
//!
//! Behaviour: every subscribed or assigned topic needs DESCRIBE. A member is assigned its partitions in its first
//! heartbeat. There is no share partition state to initialise beforehand, because the first fetch creates it.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{ConsumerHeartbeat, Refusal, Request};
use chronik_protocol::generated::{
    ConsumerGroupHeartbeatResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    consumer_group_describe_response as consumers, share_group_describe_response as described,
    share_group_heartbeat_response as beat,
};
use chronik_types::GroupProtocol;

use super::super::{Access, Context, Handled, Handler};
use super::{ask, check_protocol, client, consumer_group_describe, expect_reply};

pub(in crate::api) struct ShareGroupHeartbeat;

impl Handler for ShareGroupHeartbeat {
    type Request = ShareGroupHeartbeatRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<ShareGroupHeartbeatResponse> {
        let response = heartbeat(&context, request)
            .await
            .unwrap_or_else(Into::into);
        let assignment = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.into_iter();
            let topics = topics.map(|topic| beat::TopicPartitions {
                topic_id: topic.topic_id,
                partitions: topic.partitions,
            });
            beat::Assignment {
                topic_partitions: topics.collect(),
            }
        });
        ShareGroupHeartbeatResponse {
            throttle_time_ms: 0,
            error_code: response.error_code,
            error_message: response.error_message,
            member_id: response.member_id,
            member_epoch: response.member_epoch,
            heartbeat_interval_ms: response.heartbeat_interval_ms,
            assignment,
        }
        .into()
    }
}

async fn heartbeat(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    check_protocol(context, GroupProtocol::Share).await?;
    let group = request.group_id.clone();
    context.authorize_group(&group)?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize_topic(topic)?;
    }
    let beat = ConsumerHeartbeat::from_share_wire(request, client(context))?;
    let reply = ask(context, &group, Request::ConsumerHeartbeat(beat)).await?;
    Ok(expect_reply!(reply, ConsumerHeartbeat))
}

pub(in crate::api) struct ShareGroupDescribe;

impl Handler for ShareGroupDescribe {
    type Request = ShareGroupDescribeRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=1;
    const ACCESS: Access<Self::Request> = Access::groups(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<ShareGroupDescribeResponse> {
        let ids = &request.group_ids;
        let with_operations = request.include_authorized_operations;
        let groups =
            consumer_group_describe::describe(&context, GroupProtocol::Share, ids, with_operations)
                .await;
        ShareGroupDescribeResponse {
            throttle_time_ms: 0,
            groups: groups.into_iter().map(group).collect(),
        }
        .into()
    }
}

fn group(group: consumers::DescribedGroup) -> described::DescribedGroup {
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter().map(|topic| {
            described::TopicPartitions {
                topic_id: topic.topic_id,
                topic_name: topic.topic_name,
                partitions: topic.partitions,
            }
        });
        described::Member {
            member_id: member.member_id,
            rack_id: member.rack_id,
            member_epoch: member.member_epoch,
            client_id: member.client_id,
            client_host: member.client_host,
            subscribed_topic_names: member.subscribed_topic_names,
            assignment: described::Assignment {
                topic_partitions: topics.collect(),
            },
        }
    });
    described::DescribedGroup {
        error_code: group.error_code,
        error_message: group.error_message,
        group_id: group.group_id,
        group_state: group.group_state,
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor_name,
        members: members.collect(),
        authorized_operations: group.authorized_operations,
    }
}
