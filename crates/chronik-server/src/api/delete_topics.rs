//! DeleteTopics: v1-v6. Deletes topics by name. From v6 a topic can be given by id instead, but never by both name and
//! id.

use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{ApiError, DeletedTopic, ItemResult, TopicRef};
use chronik_protocol::generated::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use chronik_protocol::generated::delete_topics_response::{
    DeletableTopicResult, DeleteTopicsResponse,
};
use chronik_types::{ErrorCode, TopicId};

use super::access::{TopicKey, denial_error};
use super::{Access, Context, Handled, Handler, message};

pub(super) struct DeleteTopics;

impl Handler for DeleteTopics {
    type Request = DeleteTopicsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=6;
    const ACCESS: Access<DeleteTopicsRequest> = Access::topics(AclOperation::Delete);

    async fn handle(
        context: Context,
        request: DeleteTopicsRequest,
    ) -> Handled<DeleteTopicsResponse> {
        let by_name = request
            .topic_names
            .iter()
            .map(|name| TopicRef::Name(name.to_string()));
        let mut refused = Vec::new();
        let by_state = request.topics.iter().filter_map(|topic| {
            let read = read(topic);
            read.map_err(|message| refused.push(refuse(topic, message)))
                .ok()
        });
        let mut allowed = Vec::new();
        let mut results = Vec::new();
        for topic in by_name.chain(by_state) {
            match authorize(&context, &topic) {
                Ok(()) => allowed.push(topic),
                Err(code) => results.push((topic, Err(denial_error(code)))),
            }
        }
        if !allowed.is_empty() {
            results.extend(delete(&context, allowed, request.timeout_ms).await);
        }
        let decided = results
            .into_iter()
            .map(|(topic, result)| respond(&context, topic, result));
        DeleteTopicsResponse {
            responses: refused.into_iter().chain(decided).collect(),
            ..DeleteTopicsResponse::default()
        }
        .into()
    }
}

/// Returns the topic that an entry identifies. Fails if the entry has both a name and an id, or neither.
fn read(topic: &DeleteTopicState) -> Result<TopicRef, &'static str> {
    match (&topic.name, topic.topic_id.is_zero()) {
        (Some(name), true) => Ok(TopicRef::Name(name.to_string())),
        (None, false) => Ok(TopicRef::Id(TopicId::new(topic.topic_id))),
        (Some(_), false) => Err("You may not specify both topic name and topic id."),
        (None, true) => Err("Neither topic name nor id were specified."),
    }
}

/// Requires DELETE on the cluster, or DESCRIBE and DELETE on the topic.
fn authorize(context: &Context, topic: &TopicRef) -> Result<(), ErrorCode> {
    if context.may(AclOperation::Delete, Resource::CLUSTER) {
        return Ok(());
    }
    let image = context.node.image();
    match topic {
        TopicRef::Name(name) => {
            context.authorize(AclOperation::Describe, Resource::topic(name))?;
            let topic = context.visible_topic(&image, TopicKey::Name(name));
            topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            context.authorize_topic(name)
        }
        TopicRef::Id(id) => context
            .resolve_topic(&image, TopicKey::Id(id.get()))
            .map(drop),
    }
}

fn refuse(topic: &DeleteTopicState, message: &str) -> DeletableTopicResult {
    DeletableTopicResult {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        error_code: ErrorCode::InvalidRequest.code(),
        error_message: Some(message.into()),
    }
}

async fn delete(
    context: &Context,
    topics: Vec<TopicRef>,
    timeout_ms: i32,
) -> Vec<(TopicRef, ItemResult<DeletedTopic>)> {
    let failed = |error: ApiError| {
        let topics = topics.iter().cloned();
        topics.map(|topic| (topic, Err(error.clone()))).collect()
    };
    let settings = chronik_settings::broker::BrokerSettings {
        image: &context.node.image(),
        config: &context.node.config,
    };
    if !settings.may_delete_topics() {
        return failed(ApiError::bare(ErrorCode::TopicDeletionDisabled));
    }
    let image = context.node.image();
    let ids = topics.iter().filter_map(|topic| match topic {
        TopicRef::Name(name) => Some(context.deletable_topic(&image, name)?.id),
        TopicRef::Id(id) => Some(*id),
    });
    let deletions = ids.map(|id| (id, None)).collect();
    context.node.tables.catch_up(deletions, timeout_ms).await;
    let request = chronik_controller::DeleteTopics {
        author: context.author(),
        topics: topics.clone(),
    };
    match context.submit_within_quota(request, timeout_ms).await {
        Ok(results) => results,
        Err(error) => failed(error),
    }
}

fn respond(
    context: &Context,
    topic: TopicRef,
    result: ItemResult<DeletedTopic>,
) -> DeletableTopicResult {
    let mut response = DeletableTopicResult::default();
    match result {
        Ok(deleted) => {
            response.name = Some(deleted.name.as_str().into());
            response.topic_id = deleted.id.get();
        }
        Err(error) => {
            match topic {
                TopicRef::Name(name) => response.name = Some(name.into()),
                TopicRef::Id(id) => {
                    let image = context.node.image();
                    let is_denied = error.code == ErrorCode::TopicAuthorizationFailed;
                    let topic = context.visible_topic(&image, TopicKey::Id(id.get()));
                    response.name = topic.filter(|_| is_denied).map(|t| t.name.as_str().into());
                    response.topic_id = id.get();
                }
            }
            response.error_code = error.code.code();
            response.error_message = message(error.message);
        }
    }
    if context.version < 6 {
        // Before v6, the name in the response is not nullable. In those versions the name is always known, because they
        // cannot delete a topic by id.
        response.name.get_or_insert_with(Default::default);
    }
    response
}
