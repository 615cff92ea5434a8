//! Creates the topics of `chronik.create.topics`.
//!
//! The topics are created before the node becomes ready. A topic that needs more replicas than there are brokers is
//! created later instead. Waiting for more brokers could block forever, because an orchestrator may not start them
//! until this broker is ready.

use chronik_controller::{ApiError, CreatableTopic, CreateTopics};
use chronik_types::ErrorCode;

use super::{Failed, RETRY_MAX, submit};
use crate::broker::Broker;

/// Creates the missing topics, and returns those that need more brokers.
pub(super) async fn create(node: &Broker) -> Result<Vec<CreatableTopic>, Failed> {
    let postponed = create_missing(node, &node.config.startup_topics).await?;
    for (topic, error) in &postponed {
        tracing::warn!(
            event = "startup_topic_postponed",
            topic = topic.name,
            %error,
            "a topic of chronik.create.topics will be created once enough brokers have joined"
        );
    }
    Ok(postponed.into_iter().map(|(topic, _)| topic).collect())
}

/// Retries the creation of `topics` after each metadata change, until no topic is left to create.
pub(super) async fn create_when_possible(node: &Broker, mut topics: Vec<CreatableTopic>) {
    let mut images = node.image.clone();
    while !topics.is_empty() {
        tokio::time::sleep(RETRY_MAX).await;
        images.mark_unchanged();
        let Ok(postponed) = create_missing(node, &topics).await else {
            continue;
        };
        topics = postponed.into_iter().map(|(topic, _)| topic).collect();
        if !topics.is_empty() && images.changed().await.is_err() {
            return;
        }
    }
}

async fn create_missing(
    node: &Broker,
    topics: &[CreatableTopic],
) -> Result<Vec<(CreatableTopic, ApiError)>, Failed> {
    let mut postponed = Vec::new();
    // One request per topic: a long list could exceed the controller's limit for a request.
    for topic in topics {
        if node.image().topic(&topic.name).is_some() {
            continue;
        }
        let request = CreateTopics {
            topics: vec![topic.clone()],
            validate_only: false,
        };
        let (index, results) = submit(node, request).await?;
        node.published(index).await;
        for (name, result) in results {
            match result {
                Ok(_) => {
                    tracing::info!(
                        event = "startup_topic_created",
                        topic = name,
                        "created a topic of chronik.create.topics"
                    );
                }
                // Another node with the same setting has created the topic.
                Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
                Err(error) if error.code == ErrorCode::InvalidReplicationFactor => {
                    postponed.push((topic.clone(), error));
                }
                Err(error) => {
                    tracing::warn!(
                        event = "startup_topic_refused",
                        topic = name,
                        %error,
                        "cannot create a topic of chronik.create.topics"
                    );
                }
            }
        }
    }
    Ok(postponed)
}
