//! Which topics are backed up where nodes have `chronik.remote.url`.

use std::collections::BTreeMap;

use chronik_types::TopicName;

use crate::image::{Capability, MetadataImage};
use crate::record::ConfigResource;
use crate::registry_topic::is_true;
use crate::response::ItemResult;

/// The topic configuration with which a topic opts out.
pub const ENABLED: &str = "chronik.remote.backup";

impl MetadataImage {
    /// The coordinators' topics are not: the backup has the groups' offsets instead.
    #[must_use]
    pub fn is_backed_up(&self, topic: &TopicName) -> bool {
        let enabled = self.config(&ConfigResource::Topic(topic.clone()), ENABLED);
        !topic.is_internal() && enabled.is_none_or(is_true)
    }
}

/// An older controller would refuse every later change of a topic that has the configuration.
pub(crate) fn check(image: &MetadataImage, configs: &BTreeMap<String, String>) -> ItemResult<()> {
    match configs.contains_key(ENABLED) {
        true => image.check_level(Capability::Backup),
        false => Ok(()),
    }
}
