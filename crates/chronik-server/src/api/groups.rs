//! The APIs of group coordinators, and their shared helpers.
//!
//! A handler finds the group's shard, sends it the request, and adapts the response to the API version.
//! `chronik-coordinator` decides the response.

pub(super) mod consumer_group_describe;
pub(super) mod consumer_group_heartbeat;
pub(super) mod delete_groups;
pub(super) mod describe_groups;
mod former_offsets;
pub(super) mod heartbeat;
pub(super) mod join_group;
pub(super) mod leave_group;
pub(super) mod list_groups;
pub(super) mod offset_commit;
pub(super) mod offset_delete;
pub(super) mod offset_fetch;
mod pattern;
pub(super) mod share_group;
pub(super) mod share_offsets;
pub(super) mod streams_group_describe;
pub(super) mod streams_group_heartbeat;
pub(super) mod sync_group;
pub(super) mod txn_offset_commit;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use chronik_coordinator::{Client, Refusal, Reply, Request};
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, ErrorCode, GroupProtocol, PartitionId};

use super::Context;

/// Authorizes a request, and sends it to the group's shard.
async fn ask(context: &Context, group: &str, request: Request) -> Result<Reply, ErrorCode> {
    context.authorize_group(group)?;
    let is_heartbeat = matches!(
        context.api_key,
        ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
    );
    if is_heartbeat && context.should_reject_heartbeat() {
        return Err(ErrorCode::NotCoordinator);
    }
    let image = context.node.image();
    context
        .await_coordinator(context.node.groups.submit(&image, group, request, None))
        .await
}

/// Like [`ask`], but for a request that may be parked for minutes. The request's frame and memory reservation are freed
/// as soon as the shard has processed the request.
async fn submit_and_park(
    context: Context,
    group: &str,
    request: Request,
) -> Result<Reply, ErrorCode> {
    context.authorize_group(group)?;
    let image = context.node.image();
    let groups = Arc::clone(&context.node.groups);
    let memory = context.memory.take();
    drop(context);
    groups.submit(&image, group, request, memory).await
}

/// The error message for a client that may not describe all topics of a group.
const TOPICS_DENIED: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// Whether this node's settings and its metadata enable a protocol.
fn is_served(context: &Context, protocol: GroupProtocol) -> bool {
    let node = &context.node;
    node.config.group_protocols.enabled.contains(&protocol)
        && node.image().feature(protocol.feature()) >= Some(1)
}

/// Checks that this node and the cluster serve a protocol.
pub(super) async fn check_protocol(
    context: &Context,
    protocol: GroupProtocol,
) -> Result<(), Refusal> {
    let node = &context.node;
    let name = protocol.name();
    let refuse = |message: String| Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    if is_served(context, protocol) {
        return Ok(());
    }
    if !node.config.group_protocols.enabled.contains(&protocol) {
        return refuse(format!(
            "The {name} protocol is not in group.coordinator.rebalance.protocols. Set group.protocol=classic."
        ));
    }
    // Catch up with the metadata before refusing. This node may still be starting, or the feature level may have just
    // been finalised through another node.
    let is_current =
        Box::pin(async { node.knows_its_cluster().await && node.wait_for_read_barrier().await })
            .await;
    match (is_served(context, protocol), is_current) {
        (true, _) => Ok(()),
        (false, true) => refuse(format!(
            "The {name} protocol needs {} 1. Upgrade all nodes, then run `chronik cluster upgrade`.",
            protocol.feature()
        )),
        // The metadata may be outdated, so return a retriable error. Clients treat UNSUPPORTED_VERSION as fatal.
        (false, false) => Err(Refusal::new(
            ErrorCode::CoordinatorNotAvailable,
            "This node has no current metadata.",
        )),
    }
}

/// The groups of one request, by shard.
#[derive(Default)]
struct GroupsByShard {
    by_shard: BTreeMap<PartitionId, Vec<Str>>,
    /// The groups that are denied or not coordinated here, with their error codes.
    rejected: Vec<(Str, ErrorCode)>,
}

fn group_by_shard(context: &Context, groups: &[Str]) -> GroupsByShard {
    let image = context.node.image();
    let mut group_by_shard = GroupsByShard::default();
    // A group that is named twice gets one result.
    let groups: BTreeSet<&str> = groups.iter().map(Str::as_str).collect_btree();
    for group in groups {
        let group = Str::from(group);
        let allowed = context.authorize_group(&group);
        match allowed.and_then(|()| context.node.groups.partition_for(&image, &group)) {
            Ok(shard) => group_by_shard
                .by_shard
                .entry(shard)
                .or_default()
                .push(group),
            Err(code) => group_by_shard.rejected.push((group, code)),
        }
    }
    group_by_shard
}

/// Unwraps a shard's response as the variant `$kind`. A shard always responds with the variant that matches the
/// request, so any other variant is a bug.
macro_rules! expect_reply {
    ($reply:expr, $kind:ident) => {
        match $reply {
            chronik_coordinator::Reply::$kind(reply) => reply,
            other => unreachable!("unexpected response from a coordinator shard: {other:?}"),
        }
    };
}
use expect_reply;

/// Copies a string, so that it does not keep the request's frame in memory.
fn detached(text: &Str) -> Str {
    Str::from(text.as_str())
}

/// The client id and host, as DescribeGroups shows them.
fn client(context: &Context) -> Client {
    Client {
        id: context.client_id.as_ref().map(detached).unwrap_or_default(),
        host: host(context.connection.peer.ip()).into(),
    }
}

/// Formats an address as Java does: with a leading slash, and without abbreviating IPv6.
fn host(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("/{address}"),
        IpAddr::V6(address) => {
            let groups = address.segments().map(|group| format!("{group:x}"));
            format!("/{}", groups.join(":"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_printed_as_java_prints_it() {
        assert_eq!(host("127.0.0.1".parse().unwrap()), "/127.0.0.1");
        assert_eq!(host("::1".parse().unwrap()), "/0:0:0:0:0:0:0:1");
    }
}
