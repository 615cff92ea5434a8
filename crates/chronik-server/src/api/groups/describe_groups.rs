//! DescribeGroups: v0-v6. Returns the state and members of groups.
//!
//! Version notes: v3 adds authorised operations (KIP-430); v4 adds static members. v6 returns an error for a missing
//! group, and older versions report such a group as `Dead`.
//!
//! A client can request group events with a Chronik tagged field. A request for one group gets all events of that
//! group. To keep the response small, a request for several groups gets only the events that started the latest
//! rebalances.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_coordinator::{GroupEvent, Request};
use chronik_protocol::generated::describe_groups_response::{DescribedGroup, DescribedGroupEvent};
use chronik_protocol::generated::{DescribeGroupsRequest, DescribeGroupsResponse};
use chronik_protocol::{Str, as_classic_description};
use chronik_types::{CollectBTree, ErrorCode, PartitionId};

use super::super::{Access, Context, Handled, Handler};
use super::{GroupsByShard, expect_reply, group_by_shard};
use crate::coordinator::client_reason;

/// The maximum number of rebalances per group in a response about several groups.
const REBALANCES_MAX: usize = 10;

pub(in crate::api) struct DescribeGroups;

impl Handler for DescribeGroups {
    type Request = DescribeGroupsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=6;
    const ACCESS: Access<DescribeGroupsRequest> = Access::groups(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: DescribeGroupsRequest,
    ) -> Handled<DescribeGroupsResponse> {
        let GroupsByShard { by_shard, rejected } = group_by_shard(&context, &request.groups);
        let rejected = rejected
            .into_iter()
            .map(|(group, code)| failed(group, code));
        let mut found: BTreeMap<Str, DescribedGroup> = rejected
            .map(|group| (group.group_id.clone(), group))
            .collect_btree();
        for (shard, groups) in by_shard {
            let requested = Request::DescribeGroups(groups.clone());
            let mut described = match context.node.groups.submit_to_shard(shard, requested).await {
                Ok(reply) => expect_reply!(reply, DescribeGroups),
                Err(code) => groups
                    .into_iter()
                    .map(|group| failed(group, code))
                    .collect(),
            };
            if request.include_events {
                add_other_protocols(&context, shard, &mut described).await;
                let wants_all = request.groups.len() == 1;
                add_events(&context, shard, &mut described, wants_all).await;
            }
            found.extend(
                described
                    .into_iter()
                    .map(|group| (group.group_id.clone(), group)),
            );
        }
        let with_operations = request.include_authorized_operations;
        let groups = request.groups.iter().filter_map(|group| {
            let mut group = found.remove(group)?;
            if context.version < 6 && group.error_code == ErrorCode::GroupIdNotFound.code() {
                group.error_code = 0;
                group.error_message = None;
            }
            if with_operations && group.error_code == 0 {
                group.authorized_operations =
                    context.authorized_operations(Resource::group(&group.group_id));
            }
            Some(group)
        });
        DescribeGroupsResponse {
            groups: groups.collect(),
            ..DescribeGroupsResponse::default()
        }
        .into()
    }
}

/// Fills in the groups that were not found because they use a protocol other than the classic one. Only Chronik's own
/// clients get these descriptions. Topics that the client may not describe are left out.
async fn add_other_protocols(context: &Context, shard: PartitionId, groups: &mut [DescribedGroup]) {
    let missing = groups
        .iter_mut()
        .filter(|group| group.error_code == ErrorCode::GroupIdNotFound.code());
    let missing: Vec<_> = missing.collect();
    if missing.is_empty() {
        return;
    }
    let ids = missing.iter().map(|group| group.group_id.clone()).collect();
    let found = match context
        .node
        .groups
        .submit_to_shard(shard, Request::DescribeAnyGroups(ids))
        .await
    {
        Ok(reply) => expect_reply!(reply, DescribeAnyGroups),
        Err(code) => {
            return missing
                .into_iter()
                .for_each(|group| group.error_code = code.code());
        }
    };
    for (group, found) in missing.into_iter().zip(found) {
        if let Some((protocol, found)) = found {
            *group =
                as_classic_description(protocol, found, |topic| context.may_describe_topic(topic));
        }
    }
}

/// Adds the recent events to each group in `groups`. All of these groups belong to `shard`.
async fn add_events(
    context: &Context,
    shard: PartitionId,
    groups: &mut [DescribedGroup],
    wants_all: bool,
) {
    for group in groups {
        if group.error_code != 0 {
            continue;
        }
        let id = group.group_id.clone();
        // An error is ignored, because a shard that is moving to another node has no events to return.
        if let Ok(mut events) = context.node.groups.events(shard, id).await {
            if !wants_all {
                let is_start = |event: &GroupEvent| {
                    event
                        .what
                        .starts_with(chronik_types::group_event::REBALANCE_STARTED)
                };
                events.retain(is_start);
                events.drain(..events.len().saturating_sub(REBALANCES_MAX));
            }
            group.events = Some(events.iter().map(|entry| event(context, entry)).collect());
        }
    }
}

fn event(context: &Context, event: &GroupEvent) -> DescribedGroupEvent {
    DescribedGroupEvent {
        at_ms: event.at.as_millis(),
        generation: event.generation,
        what: client_reason::shown(&event.what, |name| context.may_describe_topic(name)).into(),
    }
}

fn failed(group_id: Str, code: ErrorCode) -> DescribedGroup {
    DescribedGroup {
        group_id,
        error_code: code.code(),
        ..DescribedGroup::default()
    }
}
