//! Tracks whether the built-in schema registry owns `_schemas`, and restricts changes to the topic while it does.
//!
//! Without the topic configuration [`OWNED`], `_schemas` is an ordinary topic that another registry may use. With
//! [`OWNED`], the topic is limited to one partition and to configurations that cannot lose a schema id. The first time
//! the registry takes ownership, [`OWNED`] is also set on the metadata log as a permanent marker. No client can read or
//! change the metadata log's configuration.
//! Out of scope: checking whether a registry is running, which needs the group coordinator.

use std::collections::BTreeMap;

use chronik_config::name;
use chronik_config::name::MIN_INSYNC_REPLICAS;
use chronik_types::{ErrorCode, TopicName};

use crate::error::{ApiError, ItemResult};
use crate::image::{MetadataImage, TopicImage};
use crate::record::{ConfigResource, MetadataRecord};

/// The name of Kafka's metadata log, which no client can create or configure as a topic.
pub(crate) const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The topic that holds the registry's records.
pub const TOPIC: &str = "_schemas";
/// The topic configuration that makes the built-in registry the owner of [`TOPIC`].
pub const OWNED: &str = name::REGISTRY_OWNED;

/// The configurations that are set when the registry takes ownership of the topic. They cannot be changed while it is
/// the owner.
const FIXED: [(&str, &str); 4] = [
    (name::DURABILITY, "quorum-fsync"),
    (name::CLEANUP_POLICY, "compact"),
    (name::MAX_MESSAGE_BYTES, "1048588"),
    (name::UNCLEAN_LEADER_ELECTION_ENABLE, "false"),
];

type Configs = BTreeMap<String, String>;

impl MetadataImage {
    /// Returns the `_schemas` topic if the built-in registry owns it.
    #[must_use]
    pub fn registry_topic(&self) -> Option<&TopicImage> {
        let topic = self.topic(TOPIC)?;
        let resource = ConfigResource::Topic(topic.name.clone());
        self.config(&resource, OWNED)
            .is_some_and(is_true)
            .then_some(topic)
    }

    /// Whether the built-in registry has ever owned a `_schemas` topic. If it has, starting over with an empty topic
    /// would assign the same schema ids again.
    #[must_use]
    pub fn has_had_registry_topic(&self) -> bool {
        self.config(&metadata_log(), OWNED).is_some()
    }

    /// Whether the built-in registry owns this topic, so that clients may only read it.
    #[must_use]
    pub fn is_registry_topic(&self, topic: &TopicImage) -> bool {
        topic.name.as_str() == TOPIC && self.registry_topic().is_some()
    }
}

/// Whether the value of a boolean configuration, such as [`OWNED`], is true.
#[must_use]
pub fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

pub(crate) fn is_owned(configs: &Configs) -> bool {
    configs.get(OWNED).is_some_and(|value| is_true(value))
}

pub(crate) fn metadata_log() -> ConfigResource {
    ConfigResource::Topic(TopicName::new(CLUSTER_METADATA).expect("the name is legal"))
}

/// Returns the record that permanently marks that the built-in registry has owned `_schemas`. Returns `None` if
/// `configs` do not make the registry the owner, or if the marker already exists.
pub(crate) fn first_ownership(image: &MetadataImage, configs: &Configs) -> Option<MetadataRecord> {
    (is_owned(configs) && !image.has_had_registry_topic()).then(|| MetadataRecord::ConfigChanged {
        resource: metadata_log(),
        name: OWNED.to_owned(),
        value: Some("true".to_owned()),
    })
}

/// Validates the new configurations of a topic, and adds the fixed configurations if the registry is taking ownership
/// of it.
pub(crate) fn complete(
    image: &MetadataImage,
    topic: &str,
    partitions: usize,
    configs: &mut Configs,
) -> ItemResult<()> {
    if !is_owned(configs) {
        return Ok(());
    }
    let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidConfig, text));
    if topic != TOPIC {
        return invalid(format!("{OWNED} applies only to the topic {TOPIC}."));
    }
    if partitions != 1 {
        return invalid(format!(
            "The schema registry needs {TOPIC} with one partition, not {partitions}."
        ));
    }
    let was_owned = image.registry_topic().is_some();
    // A min ISR of 1 is not allowed, because a schema id that is stored on only one disk would be lost with that disk.
    if configs
        .get(MIN_INSYNC_REPLICAS)
        .and_then(|min| min.trim().parse().ok())
        == Some(1)
    {
        configs.remove(MIN_INSYNC_REPLICAS);
        if was_owned {
            return Err(refusal(&format!(
                "{MIN_INSYNC_REPLICAS} cannot be set to 1"
            )));
        }
    }
    for (name, value) in FIXED {
        let wanted = configs.insert(name.to_owned(), value.to_owned());
        if was_owned && wanted.as_deref().map(str::trim) != Some(value) {
            return Err(refusal(&format!("{name} must stay {value}")));
        }
    }
    Ok(())
}

/// The error for a change that is not allowed on the registry's topic.
pub(crate) fn refusal(consequence: &str) -> ApiError {
    let text = format!(
        "The built-in schema registry owns {TOPIC}, so {consequence}. Set {OWNED}=false on the topic to release it."
    );
    ApiError::new(ErrorCode::PolicyViolation, text)
}
