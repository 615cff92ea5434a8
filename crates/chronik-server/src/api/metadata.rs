//! Metadata: v0-v13.
//!
//! Behaviour: the response comes from the last committed metadata image. A null topic list means all topics. An empty
//! list means no topics, except in v0, where it means all topics. The list of all topics leaves out those that the
//! client may not describe. If any topic is given by id, all names in the request are ignored. A topic that is
//! requested twice is returned once.
//!
//! A missing topic is created if the client and `auto.create.topics.enable` allow it. The response then waits until
//! this node knows the new topic's leader, so that the first Produce succeeds.
//!
//! If a leader's node has just disconnected, the response waits for the new leader to be elected. The disconnected node
//! stays in the broker list for a moment (`replication/recently_fenced`), except in a response for all topics. A
//! response for all topics must depend only on the image, so that every node gives the same view of the whole cluster
//! (invariant I4).
//!
//! Version notes: v1 adds the controller and racks; v5 adds offline replicas; v8 adds authorised operations; v10 and
//! v12 add topic ids (KIP-516); v13 adds a top-level error (KIP-1102).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{MetadataImage, TopicImage};
use chronik_protocol::Str;
use chronik_protocol::generated::metadata_request::{MetadataRequest, MetadataRequestTopic};
use chronik_protocol::generated::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use chronik_settings::features;
use chronik_types::{CollectBTree, ErrorCode, NodeId, TopicId, TopicName};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler};
use crate::telemetry::health::Stage;

pub(super) struct Metadata;

impl Handler for Metadata {
    type Request = MetadataRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=13;
    const ACCESS: Access<MetadataRequest> = Access::topics(AclOperation::Describe);

    async fn handle(context: Context, request: MetadataRequest) -> Handled<MetadataResponse> {
        let wants_all = match &request.topics {
            None => true,
            Some(topics) => context.version == 0 && topics.is_empty(),
        };
        let requested = request.topics.unwrap_or_default();
        if context.version < 12 && !requested.iter().all(is_by_name) {
            return refuse(requested).into();
        }
        let requested = wanted(requested);
        let asks_for_creation = context.version < 4 || request.allow_auto_topic_creation;
        let may_create = context.node.config.auto_create_topics && asks_for_creation;
        let uncreatable = if may_create && !wants_all {
            create_missing(&context, &requested).await
        } else {
            BTreeSet::new()
        };
        let node = &context.node;
        node.wait_for_leader_elections(|image| {
            if wants_all {
                context.visible_topics(image).collect()
            } else {
                requested
                    .iter()
                    .map(key_of)
                    .filter_map(|key| context.visible_topic(image, key))
                    .collect()
            }
        })
        .await;
        // Read the node's startup stage before the metadata image. In this order, a stage of `Ready` guarantees that
        // the image already shows this node as unfenced.
        let stage = node.health.stage();
        let image = context.node.image();
        let mut topics: Vec<MetadataResponseTopic> = if wants_all {
            context
                .visible_topics(&image)
                .map(|topic| describe(&image, topic))
                .collect()
        } else {
            requested
                .into_iter()
                .map(|requested| topic_response(&context, &image, &uncreatable, requested))
                .collect()
        };
        let mut missing = topics
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code())
            .filter_map(|topic| topic.name.as_deref())
            .peekable();
        if missing.peek().is_some() {
            context.note_missing_topics(missing, asks_for_creation);
        }
        if request.include_topic_authorized_operations {
            let denied = ErrorCode::TopicAuthorizationFailed.code();
            for topic in topics.iter_mut().filter(|topic| topic.error_code != denied) {
                if let Some(name) = &topic.name {
                    topic.topic_authorized_operations =
                        context.authorized_operations(Resource::topic(name));
                }
            }
        }
        let lists_itself =
            lists_itself(stage, features::supports_cluster_levels(&image), wants_all);
        // When the cluster is starting, no broker is active, so no broker can be named as the controller. Without a
        // controller id, librdkafka's admin client would wait for its next periodic metadata refresh. This node
        // therefore names itself as the controller. Admin requests that arrive as a result wait until this node is
        // ready.
        let stand_in = (lists_itself && stage < Stage::Ready).then_some(node.config.node_id);
        let controller_id = context
            .controller_hint(&image)
            .or(stand_in)
            .map_or(-1, NodeId::get);
        let mut listed_if_fenced = BTreeSet::new();
        listed_if_fenced.extend(lists_itself.then_some(node.config.node_id.get()));
        if context.is_cut_off() {
            listed_if_fenced.insert(controller_id);
        }
        let mut response = MetadataResponse {
            brokers: brokers(&context, &image, wants_all, &listed_if_fenced),
            cluster_id: context.node.cluster_id().map(|id| id.to_string().into()),
            controller_id,
            topics,
            ..MetadataResponse::default()
        };
        if request.include_cluster_authorized_operations {
            response.cluster_authorized_operations =
                context.authorized_operations(Resource::CLUSTER);
        }
        response.into()
    }
}

fn key_of(requested: &MetadataRequestTopic) -> TopicKey<'_> {
    let name = requested.name.as_ref();
    name.map_or(TopicKey::Id(requested.topic_id), |name| {
        TopicKey::Name(name)
    })
}

/// Before v12 a topic must be requested by name, although v10 and v11 already have a field for the id.
fn is_by_name(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_some() && topic.topic_id.is_zero()
}

fn refuse(requested: Vec<MetadataRequestTopic>) -> MetadataResponse {
    let topics = requested.into_iter().map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        // Before v12 the name of a topic in a response is never null.
        name: Some(topic.name.unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    MetadataResponse {
        topics: topics.collect(),
        ..MetadataResponse::default()
    }
}

/// Removes duplicate topics. If any topic has an id, keeps only the topics with ids, and drops their names.
fn wanted(mut requested: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    if requested.iter().any(|topic| !topic.topic_id.is_zero()) {
        requested.retain(|topic| !topic.topic_id.is_zero());
        for topic in &mut requested {
            topic.name = None;
        }
    }
    let mut seen = BTreeSet::new();
    requested.retain(|topic| seen.insert((TopicId::new(topic.topic_id), topic.name.clone())));
    requested
}

/// Creates the named topics that do not exist, and returns those that the client may not create.
async fn create_missing(context: &Context, requested: &[MetadataRequestTopic]) -> BTreeSet<Str> {
    let image = context.node.image();
    let missing = requested
        .iter()
        .filter_map(|topic| topic.name.as_ref())
        .filter(|name| {
            context
                .visible_topic(&image, TopicKey::Name(name))
                .is_none()
        })
        .filter(|name| TopicName::new(name).is_ok() && context.may_describe_topic(name));
    let (allowed, denied): (Vec<&Str>, Vec<&Str>) = missing.partition(|name| {
        context.may(AclOperation::Create, Resource::CLUSTER)
            || context
                .authorize(AclOperation::Create, Resource::topic(name))
                .is_ok()
    });
    if !allowed.is_empty() {
        let names: Vec<&str> = allowed.into_iter().map(Str::as_str).collect();
        for topic in context.node.auto_create(context.requester(), &names).await {
            context.audit_change(&format!("create topic {topic}"), Ok(()));
            context.record_auto_created(&topic);
            context.note_auto_created(&topic);
        }
    }
    denied.into_iter().cloned().collect_btree()
}

fn topic_response(
    context: &Context,
    image: &MetadataImage,
    uncreatable: &BTreeSet<Str>,
    requested: MetadataRequestTopic,
) -> MetadataResponseTopic {
    let name = requested.name.as_ref();
    let code = match (context.resolve_topic(image, key_of(&requested)), name) {
        (Ok(topic), _) => return describe(image, topic),
        (Err(ErrorCode::UnknownTopicOrPartition), Some(name)) if uncreatable.contains(name) => {
            ErrorCode::TopicAuthorizationFailed
        }
        (Err(ErrorCode::UnknownTopicOrPartition), Some(name)) if TopicName::new(name).is_err() => {
            ErrorCode::InvalidTopicException
        }
        (Err(ErrorCode::UnknownTopicOrPartition), _) if context.may_lack_topics() => {
            ErrorCode::LeaderNotAvailable
        }
        (Err(code), _) => code,
    };
    MetadataResponseTopic {
        error_code: code.code(),
        name: requested.name,
        topic_id: requested.topic_id,
        ..MetadataResponseTopic::default()
    }
}

fn describe(image: &MetadataImage, topic: &TopicImage) -> MetadataResponseTopic {
    MetadataResponseTopic {
        name: Some(topic.name.as_str().into()),
        topic_id: topic.id.get(),
        is_internal: topic.name.is_internal(),
        partitions: topic
            .partitions()
            .map(|(id, state)| {
                let leader = state.leader.filter(|leader| image.is_active(*leader));
                let code = match leader {
                    Some(_) => ErrorCode::None,
                    None => ErrorCode::LeaderNotAvailable,
                };
                MetadataResponsePartition {
                    error_code: code.code(),
                    partition_index: id.get(),
                    leader_id: leader.map_or(-1, NodeId::get),
                    leader_epoch: state.leader_epoch.get(),
                    replica_nodes: ids(&state.replicas),
                    isr_nodes: ids(&state.isr),
                    offline_replicas: state
                        .replicas
                        .iter()
                        .filter(|node| !image.is_active(**node))
                        .map(|node| node.get())
                        .collect(),
                }
            })
            .collect(),
        ..MetadataResponseTopic::default()
    }
}

fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.get()).collect()
}

fn brokers(
    context: &Context,
    image: &MetadataImage,
    wants_all: bool,
    listed_if_fenced: &BTreeSet<i32>,
) -> Vec<MetadataResponseBroker> {
    let node = &context.node;
    let replication = node.replicas.replication();
    node.brokers(image, &context.connection.listener)
        .into_iter()
        .filter(|broker| {
            !broker.is_fenced
                || listed_if_fenced.contains(&broker.node.get())
                || (!wants_all && replication.is_recently_fenced(broker.node))
        })
        .map(|broker| MetadataResponseBroker {
            node_id: broker.node.get(),
            host: broker.host.into(),
            port: i32::from(broker.port),
            rack: broker.rack.map(Into::into),
        })
        .collect()
}

/// Whether this node includes itself in the broker list even though it is fenced. This matters because clients
/// disconnect from a broker that is not in the list.
fn lists_itself(stage: Stage, supports_features: bool, wants_all: bool) -> bool {
    match stage {
        // A stopping node stays in the list, because the other nodes may already be gone if the whole cluster is
        // shutting down. If this node were not listed, librdkafka would drop its last working connection and bootstrap
        // in a loop. That loop can deadlock librdkafka's consumers.
        Stage::Stopping => !wants_all,
        // A starting node will be unfenced soon, unless it does not support a feature level of the cluster.
        stage => stage < Stage::Ready && supports_features,
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn topic(id: u8, name: Option<&str>) -> MetadataRequestTopic {
        MetadataRequestTopic {
            topic_id: Uuid::from_bytes([id; 16]),
            name: name.map(Into::into),
        }
    }

    #[test]
    fn a_fenced_node_lists_itself_while_it_starts_or_stops() {
        let stages = [Stage::CatchingUp, Stage::Ready, Stage::Stopping];
        let listed = |supports, all| stages.map(|stage| lists_itself(stage, supports, all));
        assert_eq!(listed(true, false), [true, false, true]);
        assert_eq!(listed(true, true), [true, false, false]);
        assert_eq!(listed(false, true), [false; 3]);
    }

    #[test]
    fn requested_topics_are_deduplicated_and_ids_override_names() {
        let names = vec![
            topic(0, Some("b")),
            topic(0, Some("a")),
            topic(0, Some("b")),
        ];
        assert_eq!(wanted(names), [topic(0, Some("b")), topic(0, Some("a"))]);
        let ids = vec![
            topic(0, Some("a")),
            topic(2, Some("")),
            topic(1, None),
            topic(2, None),
        ];
        assert_eq!(wanted(ids), [topic(2, None), topic(1, None)]);
    }
}
