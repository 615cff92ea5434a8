//! Admin calls for topics, elections and producer ids, which any node serves or forwards.

use std::sync::atomic::Ordering;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated::create_partitions_request::CreatePartitionsTopic;
use chronik_protocol::generated::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use chronik_protocol::generated::delete_topics_request::DeleteTopicState;
use chronik_protocol::generated::elect_leaders_request::TopicPartitions;
use chronik_protocol::generated::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ElectLeadersRequest,
    InitProducerIdRequest,
};
use chronik_protocol::{ApiKey, Request, Str};
use chronik_types::{ErrorCode, PartitionId, ProducerEpoch, ProducerId, TopicId};

use super::Client;
use crate::ClientError;
use crate::backoff::Retry;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or `None` for the server's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the server's default.
    pub replication_factor: Option<i16>,
    /// The topic-level settings.
    pub configs: Vec<(String, String)>,
}

/// A topic that was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic's id, if the server reports it.
    pub id: Option<TopicId>,
    /// The number of partitions, if the server reports it.
    pub partitions: Option<i32>,
    /// The replication factor, if the server reports it.
    pub replication_factor: Option<i16>,
}

/// The id and epoch that the server assigned to an idempotent producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIdentity {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// The outcome of a requested leader election for one partition.
#[derive(Clone, PartialEq, Debug)]
pub struct Election {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// `Ok` if the partition now has the requested leader.
    pub result: Result<(), ClientError>,
}

impl Client {
    /// Sends a request to any node, and retries while the failure is retriable. `check` turns the response into a
    /// result.
    pub(super) async fn try_any<R: Request + 'static, T>(
        &self,
        request: &R,
        check: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retry = self.retry();
        let wait_limit = self.options().unknown_topic_timeout;
        let mut unknown = Retry::new(self.clock(), self.backoff(), wait_limit);
        let mut first_turn = None;
        loop {
            match self.send_to_any(request).await.and_then(&check) {
                // Return the unknown-topic error itself instead of `GaveUp`, because the time spent retrying is
                // irrelevant to the caller.
                Err(error) if is_unknown(&error) => unknown
                    .again(error)
                    .await
                    .map_err(|error| error.root().clone())?,
                Err(error) => {
                    // The node that responded may be cut off from the controller, so the retry goes to another node.
                    if matches!(
                        error.code(),
                        Some(
                            ErrorCode::NotController
                                | ErrorCode::NotLeaderOrFollower
                                | ErrorCode::CoordinatorLoadInProgress
                        )
                    ) {
                        first_turn
                            .get_or_insert_with(|| self.0.node_switches.load(Ordering::Relaxed));
                        self.prefer_another_node();
                    }
                    let retried = retry.again(error).await;
                    // If all retries failed, switch back to the original node. No other node did better, and the last
                    // node that was tried might have incomplete metadata because it started with an empty disk.
                    if let (Err(_), Some(turn)) = (&retried, first_turn) {
                        self.0.node_switches.store(turn, Ordering::Relaxed);
                    }
                    retried?;
                }
                done => return done,
            }
        }
    }

    /// Creates a topic.
    pub fn create_topic<'a>(
        &'a self,
        topic: &'a NewTopic,
    ) -> BoxFuture<'a, Result<CreatedTopic, ClientError>> {
        Box::pin(async move {
            let request = CreateTopicsRequest {
                topics: vec![creatable(topic)],
                timeout_ms: self.server_timeout_ms(),
                validate_only: false,
            };
            let created = self.try_any(&request, |response| {
                let result = first(ApiKey::CreateTopics, &topic.name, response.topics)?;
                let message = result.error_message.as_deref();
                ClientError::check(
                    ApiKey::CreateTopics,
                    &topic.name,
                    result.error_code,
                    message,
                )?;
                Ok(CreatedTopic {
                    id: (!result.topic_id.is_zero()).then(|| TopicId::new(result.topic_id)),
                    partitions: (result.num_partitions >= 0).then_some(result.num_partitions),
                    replication_factor: (result.replication_factor >= 0)
                        .then_some(result.replication_factor),
                })
            });
            let created = created.await;
            self.forget(&topic.name);
            created
        })
    }

    /// Deletes a topic by its name.
    pub fn delete_topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let mut retry = self.retry();
            let done = loop {
                match self.delete_once(name).await {
                    // An unknown topic is not retried, because a deletion should not wait for the topic to appear.
                    Err(error) if !is_unknown(&error) => retry.again(error).await?,
                    done => break done,
                }
            };
            self.forget(name);
            done
        })
    }

    async fn delete_once(&self, name: &str) -> Result<(), ClientError> {
        // Try the request with both `topics` (newer versions) and `topic_names` (older versions). If the negotiated
        // version cannot encode `topics`, send it again with only `topic_names`.
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(name.into()),
                ..DeleteTopicState::default()
            }],
            topic_names: vec![name.into()],
            timeout_ms: self.server_timeout_ms(),
        };
        let old = DeleteTopicsRequest {
            topics: Vec::new(),
            ..request.clone()
        };
        let response = match self.send_to_any(&request).await {
            Err(ClientError::Encode { .. }) => self.send_to_any(&old).await?,
            other => other?,
        };
        let result = first(ApiKey::DeleteTopics, name, response.responses)?;
        let message = result.error_message.as_deref();
        ClientError::check(ApiKey::DeleteTopics, name, result.error_code, message)
    }

    /// Increases a topic's number of partitions to `count`.
    pub fn create_partitions<'a>(
        &'a self,
        topic: &'a str,
        count: i32,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        self.submit_partitions(topic, count, false)
    }

    /// Like [`Self::create_partitions`], but changes nothing if `validate_only` is set.
    pub fn submit_partitions<'a>(
        &'a self,
        topic: &'a str,
        count: i32,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = CreatePartitionsRequest {
                topics: vec![CreatePartitionsTopic {
                    name: topic.into(),
                    count,
                    assignments: None,
                }],
                timeout_ms: self.server_timeout_ms(),
                validate_only,
            };
            let done = self.try_any(&request, |response| {
                let result = first(ApiKey::CreatePartitions, topic, response.results)?;
                let message = result.error_message.as_deref();
                ClientError::check(ApiKey::CreatePartitions, topic, result.error_code, message)
            });
            let done = done.await;
            self.forget(topic);
            done
        })
    }

    /// Elects the preferred replica of each partition as its leader. With `unclean`, the call instead elects any
    /// replica for each partition that has no leader. An unclean election may lose records. If `partitions` is `None`,
    /// the call covers all partitions that need an election. Returns the outcome for each partition.
    pub fn elect_leaders<'a>(
        &'a self,
        unclean: bool,
        partitions: Option<&'a [(String, Vec<PartitionId>)]>,
    ) -> BoxFuture<'a, Result<Vec<Election>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::ElectLeaders;
            let requested = |(topic, partitions): &(String, Vec<PartitionId>)| TopicPartitions {
                topic: topic.into(),
                partitions: partitions.iter().map(|id| id.get()).collect(),
            };
            let request = ElectLeadersRequest {
                election_type: i8::from(unclean),
                topic_partitions: partitions.map(|topics| topics.iter().map(requested).collect()),
                timeout_ms: self.server_timeout_ms(),
            };
            self.try_any(&request, |response| {
                ClientError::check(api, "", response.error_code, None)?;
                let mut elections = Vec::new();
                for topic in response.replica_election_results {
                    for result in topic.partition_result {
                        let subject = format!("{}-{}", topic.topic, result.partition_id);
                        let message = result.error_message.as_deref();
                        elections.push(Election {
                            topic: topic.topic.to_string(),
                            partition: PartitionId::new(result.partition_id),
                            result: ClientError::check(api, &subject, result.error_code, message),
                        });
                    }
                }
                Ok(elections)
            })
            .await
        })
    }

    /// Gets a producer id for idempotent writing.
    pub fn init_producer_id(&self) -> BoxFuture<'_, Result<ProducerIdentity, ClientError>> {
        Box::pin(async move {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..InitProducerIdRequest::default()
            };
            self.try_any(&request, |response| {
                ClientError::check(ApiKey::InitProducerId, "", response.error_code, None)?;
                Ok(ProducerIdentity {
                    id: ProducerId::new(response.producer_id),
                    epoch: ProducerEpoch::new(response.producer_epoch),
                })
            })
            .await
        })
    }
}

pub(super) fn creatable(topic: &NewTopic) -> CreatableTopic {
    let config = |(name, value): &(String, String)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    CreatableTopic {
        name: Str::from(&topic.name),
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs: topic.configs.iter().map(config).collect(),
    }
}

fn is_unknown(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

/// Returns the single result of a request about one item, or an error if the response has none.
pub(crate) fn first<T>(api: ApiKey, subject: &str, results: Vec<T>) -> Result<T, ClientError> {
    results
        .into_iter()
        .next()
        .ok_or_else(|| ClientError::Incomplete {
            api,
            subject: subject.to_owned(),
        })
}
