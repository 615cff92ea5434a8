//! StreamsGroupDescribe: v0-v1, and StreamsGroupTopologyDescriptionUpdate: v0.
//!
//! Behaviour: a group gets TOPIC_AUTHORIZATION_FAILED if the client may not describe one of the group's topics. Version
//! notes: v1 adds the assignor's name and the topology description (KIP-1331). Kafka stores topology descriptions only
//! if a plugin is configured for them. Chronik behaves like Kafka without that plugin, and never requests a description
//! from clients.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::Request;
use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_describe_response::DescribedGroup;
use chronik_protocol::generated::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse as Response,
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse as UpdateResponse,
};
use chronik_types::{ErrorCode, GroupProtocol};

use super::super::{Access, Context, Handled, Handler};
use super::{GroupsByShard, TOPICS_DENIED, expect_reply, group_by_shard, is_served};

const DESCRIPTION_NOT_STORED: i8 = 1;

pub(in crate::api) struct StreamsGroupDescribe;

impl Handler for StreamsGroupDescribe {
    type Request = StreamsGroupDescribeRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> = Access::groups(AclOperation::Describe);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        let GroupsByShard { by_shard, rejected } = group_by_shard(&context, &request.group_ids);
        let mut all: Vec<_> = rejected
            .into_iter()
            .map(|(id, code)| failed(id, code))
            .collect();
        for (shard, ids) in by_shard {
            let requested = Request::DescribeStreamsGroups(ids.clone());
            match context.node.groups.submit_to_shard(shard, requested).await {
                Ok(reply) => all.extend(expect_reply!(reply, DescribeStreamsGroups)),
                Err(code) => all.extend(ids.into_iter().map(|id| failed(id, code))),
            }
        }
        let mut groups = BTreeMap::new();
        groups.extend(all.into_iter().map(|group| (group.group_id.clone(), group)));
        let groups = request.group_ids.iter().filter_map(|id| {
            let mut group = groups.remove(id)?;
            let is_missing = group.error_code == ErrorCode::GroupIdNotFound.code();
            if is_missing && !is_served(&context, GroupProtocol::Streams) {
                return Some(failed(group.group_id, ErrorCode::UnsupportedVersion));
            }
            if !may_describe_topics(&context, &group) {
                let denied = failed(group.group_id, ErrorCode::TopicAuthorizationFailed);
                return Some(DescribedGroup {
                    error_message: Some(TOPICS_DENIED.into()),
                    ..denied
                });
            }
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = context.authorized_operations(Resource::group(id));
            }
            if request.include_topology_description && group.error_code == 0 {
                group.topology_description_status = DESCRIPTION_NOT_STORED;
            }
            Some(group)
        });
        Response {
            throttle_time_ms: 0,
            groups: groups.collect(),
        }
        .into()
    }
}

fn may_describe_topics(context: &Context, group: &DescribedGroup) -> bool {
    let subtopologies = group
        .topology
        .iter()
        .flat_map(|topology| topology.subtopologies.iter().flatten());
    let mut names = subtopologies.flat_map(|subtopology| {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });
    names.all(|name| context.may_describe_topic(name))
}

fn failed(group_id: Str, code: ErrorCode) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: code.code(),
        ..DescribedGroup::default()
    }
}

pub(in crate::api) struct StreamsGroupTopologyDescriptionUpdate;

impl Handler for StreamsGroupTopologyDescriptionUpdate {
    type Request = StreamsGroupTopologyDescriptionUpdateRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::groups(AclOperation::Read);

    async fn handle(context: Context, request: Self::Request) -> Handled<UpdateResponse> {
        let denial = context.authorize_group(&request.group_id).err();
        let message = "The broker does not store topology descriptions.";
        UpdateResponse {
            throttle_time_ms: 0,
            error_code: denial.unwrap_or(ErrorCode::UnsupportedVersion).code(),
            error_message: denial.is_none().then(|| message.into()),
        }
        .into()
    }
}
