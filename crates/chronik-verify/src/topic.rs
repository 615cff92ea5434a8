//! The topic of one run of `chronik bench` or `chronik verify`.
//!
//! The topic's name is random, so a run never writes to or deletes a topic that it did not create.

use chronik_client::{Client, ClientError, NewTopic};
use chronik_config::name;
use chronik_io::Rng;
use chronik_types::ErrorCode;

const DEFAULT_REPLICATION_FACTOR: usize = 3;

/// These configs override the broker's defaults, which could delete records before they are read back.
const DEFAULT_CONFIGS: [(&str, &str); 3] = [
    (name::CLEANUP_POLICY, "delete"),
    (name::RETENTION_BYTES, "-1"),
    (name::RETENTION_MS, "604800000"),
];

/// How the topic is created.
#[derive(Clone, Debug)]
pub struct TopicOptions {
    /// The number of partitions.
    pub partitions: i32,
    /// `None` means three, or the number of brokers if that is lower.
    pub replication_factor: Option<i16>,
    /// Topic configurations, which override the defaults of a run.
    pub configs: Vec<(String, String)>,
}

/// A topic that the caller creates for one run and deletes afterwards.
#[derive(Clone, Debug)]
pub struct TemporaryTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of each partition.
    pub replication_factor: i16,
    /// The topic's configurations.
    pub configs: Vec<(String, String)>,
}

impl TemporaryTopic {
    /// Chooses the name and the replication factor. The topic does not exist yet.
    pub fn new(client: &Client, prefix: &str, options: &TopicOptions) -> Self {
        let brokers = client.cluster().brokers.len();
        let default_factor = brokers.clamp(1, DEFAULT_REPLICATION_FACTOR) as i16;
        let is_overridden = |name: &str| options.configs.iter().any(|(given, _)| given == name);
        let defaults = DEFAULT_CONFIGS
            .iter()
            .filter(|(name, _)| !is_overridden(name));
        let defaults = defaults.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Self {
            name: format!("{prefix}-{:012x}", Rng::from_entropy().below(1 << 48)),
            partitions: options.partitions,
            replication_factor: options.replication_factor.unwrap_or(default_factor),
            configs: defaults.chain(options.configs.iter().cloned()).collect(),
        }
    }

    /// Creates the topic.
    pub async fn create(&self, client: &Client) -> Result<(), ClientError> {
        let topic = NewTopic {
            name: self.name.clone(),
            partitions: Some(self.partitions),
            replication_factor: Some(self.replication_factor),
            configs: self.configs.clone(),
        };
        // The name is random, so TOPIC_ALREADY_EXISTS can only mean that this request was retried.
        let created = client.create_topic(&topic).await.map(drop);
        ignore(ErrorCode::TopicAlreadyExists, created)
    }

    /// Deletes the topic, if it exists. It is purged, so that it displaces no user's topic from the trash.
    pub async fn delete(&self, client: &Client) -> Result<(), ClientError> {
        let deleted = client.delete_topic(&self.name).await;
        ignore(ErrorCode::UnknownTopicOrPartition, deleted)?;
        // Kafka has no trash.
        let mut own = client.trash().await.unwrap_or_default().entries;
        own.retain(|entry| entry.is_of_topic(&self.name));
        if own.is_empty() {
            return Ok(());
        }
        client.purge(&own).await
    }
}

fn ignore(code: ErrorCode, result: Result<(), ClientError>) -> Result<(), ClientError> {
    match result {
        Err(error) if error.code() == Some(code) => Ok(()),
        other => other,
    }
}
