//! ConsumerGroupHeartbeat: v0-v1. A member of a consumer group joins, reconciles or leaves (KIP-848).
//!
//! Behaviour: every subscribed topic name needs DESCRIBE. A regular expression matches only the topics that the member
//! may describe. The response is sent only after the group state in it is committed (invariant I9). Version notes: v1
//! adds regular expressions, and lets the client choose its member id.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{ConsumerHeartbeat, Reply, Request};
use chronik_protocol::generated::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse as Response,
};
use chronik_types::{ErrorCode, GroupProtocol};

use super::super::{Access, Context, Handled, Handler};
use super::{check_protocol, client, expect_reply, pattern};

pub(in crate::api) struct ConsumerGroupHeartbeat;

impl Handler for ConsumerGroupHeartbeat {
    type Request = ConsumerGroupHeartbeatRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Describe);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        let response = heartbeat(&context, request).await;
        response.unwrap_or_else(|refusal| refusal).into()
    }
}

async fn heartbeat(
    context: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Response, Response> {
    let bare = |code: ErrorCode| Response {
        error_code: code.code(),
        ..Response::default()
    };
    check_protocol(context, GroupProtocol::Consumer).await?;
    let group = request.group_id.clone();
    context.authorize_group(&group).map_err(bare)?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize_topic(topic).map_err(bare)?;
    }
    let new_member = context.node.env.rng.uuid();
    let mut beat =
        ConsumerHeartbeat::from_wire(request, context.version, client(context), new_member)?;
    let groups = &context.node.groups;
    let image = context.node.image();
    let ask = |beat| groups.submit(&image, &group, Request::ConsumerHeartbeat(beat), None);
    let mut reply = ask(beat.clone()).await.map_err(bare)?;
    if let Reply::MatchPattern { pattern, is_new } = reply {
        beat.matched = Some(pattern::match_topics(context, &group, pattern, is_new).await?);
        reply = ask(beat).await.map_err(bare)?;
    }
    Ok(expect_reply!(reply, ConsumerHeartbeat))
}
