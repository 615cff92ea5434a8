//! StreamsGroupHeartbeat: v0-v1. A member of a Streams group joins, reconciles or leaves (KIP-1071).
//!
//! Behaviour: every topic of the topology needs DESCRIBE. Missing internal topics are created with the member's
//! permissions and within the member's quota. If the creation fails, the status in the response gives the reason.
//! Version notes: v1 sends the acceptable recovery lag as a 64-bit integer, and adds a status that reports missing
//! client tags.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{CreatableTopic, CreateTopics};
use chronik_coordinator::{InternalTopic, Refusal, Reply, Request, StreamsHeartbeat};
use chronik_protocol::Str;
use chronik_protocol::generated::streams_group_heartbeat_request::Topology;
use chronik_protocol::generated::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse as Response,
};
use chronik_types::{AnyError, CollectBTree, ErrorCode, GroupProtocol, TopicName};

use super::super::{Access, Context, Handled, Handler};
use super::{ask, check_protocol, client};

/// The timeout for creating internal topics. It is shorter than the session timeout and the client's request timeout.
const CREATE_TIMEOUT_MS: i32 = 5_000;

pub(in crate::api) struct StreamsGroupHeartbeat;

impl Handler for StreamsGroupHeartbeat {
    type Request = StreamsGroupHeartbeatRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Describe);

    async fn handle(context: Context, request: Self::Request) -> Handled<Response> {
        heartbeat(&context, request)
            .await
            .unwrap_or_else(Response::from)
            .into()
    }
}

async fn heartbeat(
    context: &Context,
    request: StreamsGroupHeartbeatRequest,
) -> Result<Response, Refusal> {
    check_protocol(context, GroupProtocol::Streams).await?;
    let group = request.group_id.clone();
    context.authorize_group(&group)?;
    if let Some(topology) = &request.topology {
        check_topics(context, topology)?;
    }
    let beat = StreamsHeartbeat::from_wire(request, context.version, client(context))?;
    let (mut response, missing) =
        match ask(context, &group, Request::StreamsHeartbeat(beat)).await? {
            Reply::StreamsHeartbeat(response, missing) => (*response, missing),
            other => unreachable!("unexpected response from a coordinator shard: {other:?}"),
        };
    if !missing.is_empty()
        && let Err(cause) = Box::pin(create(context, missing)).await
        && let Some(status) = response.status.iter_mut().flatten().last()
    {
        let cause: String = cause.to_string().chars().take(1024).collect();
        status.status_detail = format!("{}; {cause}", status.status_detail).into();
    }
    Ok(response)
}

fn check_topics(context: &Context, topology: &Topology) -> Result<(), Refusal> {
    let names = topology.subtopologies.iter().flat_map(|subtopology| {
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
    let names: BTreeSet<&Str> = names.collect_btree();
    for name in names {
        let message = match TopicName::new(name.as_str()) {
            Ok(topic) if topic.is_internal() => {
                format!(
                    "Use of Kafka internal topics {name} in a Kafka Streams topology is prohibited."
                )
            }
            Ok(_) => {
                context.authorize_topic(name)?;
                continue;
            }
            Err(_) => format!("Topic names {name} are not valid topic names."),
        };
        return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
    }
    Ok(())
}

/// Creates the missing internal topics. The error describes the first failure.
async fn create(context: &Context, missing: Vec<InternalTopic>) -> Result<(), AnyError> {
    if !context.may(AclOperation::Create, Resource::CLUSTER) {
        for InternalTopic { name, .. } in &missing {
            let allowed = context.authorize(AclOperation::Create, Resource::topic(name));
            allowed.map_err(|_| format!("Unauthorized to CREATE on topic {name}."))?;
        }
    }
    let topics = missing.into_iter().map(|topic| CreatableTopic {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: topic
            .configs
            .iter()
            .map(|(name, value)| (name.to_string(), Some(value.to_string())))
            .collect(),
    });
    let request = CreateTopics {
        topics: topics.collect(),
        validate_only: false,
    };
    let results = match context
        .submit_within_quota(request, CREATE_TIMEOUT_MS)
        .await
    {
        Ok(results) => results,
        Err(error) => return Err(format!("Creation failed: {error}").into()),
    };
    let mut errors = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.err()?)));
    // TOPIC_ALREADY_EXISTS is not a failure, because another member may have created the topic first.
    match errors.find(|(_, error)| error.code != ErrorCode::TopicAlreadyExists) {
        Some((name, error)) => Err(format!("Creation of {name} failed: {error}").into()),
        None => Ok(()),
    }
}
