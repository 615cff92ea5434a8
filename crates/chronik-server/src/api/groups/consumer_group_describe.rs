//! ConsumerGroupDescribe: v0-v1. The epochs, members and assignments of consumer groups (KIP-848).
//!
//! Behaviour: a classic group is GROUP_ID_NOT_FOUND, after which admin clients send DescribeGroups. A
//! group with an assigned topic that the client may not describe is TOPIC_AUTHORIZATION_FAILED.
//! Version notes: v1 the protocol of each member (KIP-1099).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::Request;
use chronik_protocol::Str;
use chronik_protocol::generated::consumer_group_describe_response::DescribedGroup;
use chronik_protocol::generated::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse as Response,
};
use chronik_types::{CollectBTree, ErrorCode, PartitionId};

use super::super::{Access, Context, Handled, Handler};
use super::{Placed, expect_reply, has_group_version, placed};

pub(in crate::api) struct ConsumerGroupDescribe;

impl Handler for ConsumerGroupDescribe {
    type Request = ConsumerGroupDescribeRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> = Access::groups(AclOperation::Describe);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        let Placed { by_shard, lost } = placed(&context, &request.group_ids);
        // No wait for the controller: admin clients describe classic groups through this request too.
        let is_served =
            context.node.config.consumer_groups.is_enabled && has_group_version(&context);
        let mut groups: Vec<_> = (lost.into_iter())
            .map(|(id, code)| failed(id, code))
            .collect();
        for (shard, ids) in by_shard {
            groups.extend(describe(&context, shard, ids).await);
        }
        let groups = groups
            .into_iter()
            .map(|group| (group.group_id.clone(), group));
        let mut groups: BTreeMap<Str, DescribedGroup> = groups.collect_btree();
        let groups = request.group_ids.iter().filter_map(|id| {
            let mut group = groups.remove(id)?;
            if !is_served && group.error_code == ErrorCode::GroupIdNotFound.code() {
                return Some(failed(group.group_id, ErrorCode::UnsupportedVersion));
            }
            if !may_describe_topics(&context, &group) {
                let message = "The group has described topic(s) that the client is not authorized to describe.";
                return Some(DescribedGroup {
                    error_message: Some(message.into()),
                    ..failed(group.group_id, ErrorCode::TopicAuthorizationFailed)
                });
            }
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = context.authorized_operations(Resource::group(id));
            }
            Some(group)
        });
        Response {
            groups: groups.collect(),
            ..Response::default()
        }
        .into()
    }
}

/// Describes groups of one shard, without checking the rights on their topics.
pub(super) async fn describe(
    context: &Context,
    shard: PartitionId,
    ids: Vec<Str>,
) -> Vec<DescribedGroup> {
    let request = Request::DescribeConsumerGroups(ids.clone());
    match context.node.groups.ask_shard(shard, request).await {
        Ok(reply) => expect_reply!(reply, DescribeConsumerGroups),
        Err(code) => ids.into_iter().map(|id| failed(id, code)).collect(),
    }
}

fn may_describe_topics(context: &Context, group: &DescribedGroup) -> bool {
    let assignments = (group.members.iter()).flat_map(|it| [&it.assignment, &it.target_assignment]);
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
