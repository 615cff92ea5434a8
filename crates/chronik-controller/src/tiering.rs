//! The configurations that determine which topics use tiered storage.
//!
//! ```text
//! off ─ remote.storage.enable=true ─► enabled ─ the controller's node sets STORE ─► tiered
//!  ▲──────────── remote.storage.enable=false with remote.log.delete.on.disable=true ───┘
//! ```
//! Records may be evicted from the disks only if the topic has [`STORE`]. Out of scope: eviction, which the partition
//! leaders perform, and the validation of changes (`controller/tiering.rs`).

use chronik_config::name;
use chronik_types::{ErrorCode, TopicName, Uuid};

use crate::error::ApiError;
use crate::image::MetadataImage;
use crate::record::ConfigResource;
use crate::registry_topic::is_true;

/// The topic configuration that turns tiered storage on.
pub const ENABLED: &str = name::REMOTE_STORAGE_ENABLE;
/// The topic configuration with the id of the store that holds the topic's evicted records. Clients cannot set it, and
/// DescribeConfigs lists it only when it is requested by name.
pub const STORE: &str = name::REMOTE_STORE_ID;
/// The topic configuration that stops further eviction.
pub const COPY_DISABLED: &str = name::REMOTE_LOG_COPY_DISABLE;

/// The broker configurations that give a tiered topic its defaults.
pub const DEFAULTS: [&str; 5] = [
    name::LOG_CLEANUP_POLICY,
    name::LOG_LOCAL_RETENTION_BYTES,
    name::LOG_LOCAL_RETENTION_MS,
    name::LOG_RETENTION_BYTES,
    name::LOG_RETENTION_MS,
];

impl MetadataImage {
    /// Whether the topic has `remote.storage.enable=true`.
    #[must_use]
    pub fn has_tiering(&self, topic: &TopicName) -> bool {
        self.config(&ConfigResource::Topic(topic.clone()), ENABLED)
            .is_some_and(is_true)
    }

    /// The value of [`STORE`].
    #[must_use]
    pub fn tiering_store(&self, topic: &TopicName) -> Option<Uuid> {
        let id = self.config(&ConfigResource::Topic(topic.clone()), STORE)?;
        id.parse().ok()
    }
}

/// Returns the error for a client that tries to set or delete [`STORE`].
#[must_use]
pub fn store_refusal() -> ApiError {
    let text = format!("Only the cluster sets {STORE}.");
    ApiError::new(ErrorCode::InvalidConfig, text)
}
