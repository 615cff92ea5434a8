//! ConsumerGroupDescribe: v0-v1. Returns the epochs, members and assignments of consumer groups (KIP-848).
//!
//! Behaviour: a classic group gets GROUP_ID_NOT_FOUND, and admin clients then fall back to DescribeGroups. A group gets
//! TOPIC_AUTHORIZATION_FAILED if the client may not describe one of the group's assigned topics. Version notes: v1 adds
//! the protocol of each member (KIP-1099).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::Request;
use chronik_protocol::Str;
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup;
use chronik_protocol::generated::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse as Response,
};
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol};

use super::super::{Access, Context, Handled, Handler};
use super::{GroupsByShard, TOPICS_DENIED, expect_reply, group_by_shard, is_served};

pub(in crate::api) struct ConsumerGroupDescribe;

impl Handler for ConsumerGroupDescribe {
    type Request = ConsumerGroupDescribeRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> = Access::groups(AclOperation::Describe);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        let ids = &request.group_ids;
        let with_operations = request.include_authorized_operations;
        Response {
            groups: describe(&context, GroupProtocol::Consumer, ids, with_operations).await,
            ..Response::default()
        }
        .into()
    }
}

/// Describes consumer groups or share groups, in the order of `ids`.
pub(super) async fn describe(
    context: &Context,
    protocol: GroupProtocol,
    ids: &[Str],
    with_operations: bool,
) -> Vec<DescribedGroup> {
    let GroupsByShard { by_shard, rejected } = group_by_shard(context, ids);
    // Use `is_served` here, because `check_protocol` may wait for the controller. Admin clients send this request for
    // classic groups too, and describing a classic group must not be delayed.
    let is_served = is_served(context, protocol);
    let mut groups: Vec<_> = rejected
        .into_iter()
        .map(|(id, code)| failed(id, code))
        .collect();
    for (shard, ids) in by_shard {
        let request = if protocol == GroupProtocol::Share {
            Request::DescribeShareGroups(ids.clone())
        } else {
            Request::DescribeConsumerGroups(ids.clone())
        };
        match context.node.groups.submit_to_shard(shard, request).await {
            Ok(reply) => groups.extend(expect_reply!(reply, DescribeConsumerGroups)),
            Err(code) => groups.extend(ids.into_iter().map(|id| failed(id, code))),
        }
    }
    let groups = groups
        .into_iter()
        .map(|group| (group.group_id.clone(), group));
    let mut groups: BTreeMap<Str, DescribedGroup> = groups.collect_btree();
    let groups = ids.iter().filter_map(|id| {
        let mut group = groups.remove(id)?;
        if !is_served && group.error_code == ErrorCode::GroupIdNotFound.code() {
            return Some(failed(group.group_id, ErrorCode::UnsupportedVersion));
        }
        if !may_describe_topics(context, &group) {
            return Some(DescribedGroup {
                error_message: Some(TOPICS_DENIED.into()),
                ..failed(group.group_id, ErrorCode::TopicAuthorizationFailed)
            });
        }
        if with_operations && group.error_code == 0 {
            group.authorized_operations = context.authorized_operations(Resource::group(id));
        }
        Some(group)
    });
    groups.collect()
}

fn may_describe_topics(context: &Context, group: &DescribedGroup) -> bool {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let names: BTreeSet<&Str> = topics.map(|topic| &topic.topic_name).collect_btree();
    names
        .into_iter()
        .all(|name| context.may_describe_topic(name))
}

fn failed(group_id: Str, code: ErrorCode) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: code.code(),
        ..DescribedGroup::default()
    }
}
