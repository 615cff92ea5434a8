//! Checks whether the metadata allows a topic to receive dead letters. Every node comes to the same result.

use chronik_config::{key, name};
use chronik_controller::MetadataImage;
use chronik_controller::registry_topic::is_true;
use chronik_settings::topic::{effective, log_config};
use chronik_types::{AnyError, TopicName};

use crate::broker::Broker;

pub(super) const ENABLE: &str = name::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE;
pub(super) const COPY: &str = name::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE;
const PREFIX: &str = name::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX;
/// Checks that a topic may receive dead letters. A missing topic passes if it may be created. The error is a phrase to
/// put after the topic's name, such as "does not exist".
pub(super) fn check(
    node: &Broker,
    image: &MetadataImage,
    name: &str,
    copies_records: bool,
) -> Result<(), AnyError> {
    let settings = node.in_force(image).settings;
    let prefix = settings.get(&key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
    if !name.starts_with(&prefix) {
        return Err(format!("does not begin with {prefix} ({PREFIX})").into());
    }
    let Some(topic) = image.topic(name) else {
        TopicName::new(name).map_err(|_| "has a name that is not valid".to_owned())?;
        let may_create = settings.get(&key::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE);
        return Ok(may_create
            .then_some(())
            .ok_or_else(|| "does not exist".to_owned())?);
    };
    if !effective(image, &node.config, &topic.name, ENABLE)
        .is_some_and(|enabled| is_true(enabled.value))
    {
        return Err(format!("does not have {ENABLE}=true").into());
    }
    if !copies_records && log_config(image, &node.config, &topic.name).cleanup_compact {
        return Err(format!("is compacted, and a letter has no key without {COPY}=true").into());
    }
    Ok(())
}
