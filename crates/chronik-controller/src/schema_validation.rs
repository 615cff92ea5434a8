//! The topic configurations that make a partition's leader check records against the schema registry.
//!
//! Out of scope: the checks themselves, and knowing whether a registry is in use. Both belong to the brokers.

use std::collections::BTreeMap;

use chronik_config::name;
use chronik_types::ErrorCode;

use crate::error::{ApiError, ItemResult};
use crate::registry_topic::is_true;

/// Whether the schema ids of keys are checked.
pub const KEY_VALIDATION: &str = name::CONFLUENT_KEY_SCHEMA_VALIDATION;
/// Whether the schema ids of values are checked.
pub const VALUE_VALIDATION: &str = name::CONFLUENT_VALUE_SCHEMA_VALIDATION;
/// The [`SubjectStrategy`] of keys.
pub const KEY_STRATEGY: &str = name::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY;
/// The [`SubjectStrategy`] of values.
pub const VALUE_STRATEGY: &str = name::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY;
/// The registry context that contains the topic's subjects.
pub const CONTEXT: &str = name::CONFLUENT_SCHEMA_VALIDATION_CONTEXT_NAME;
/// The value of [`CONTEXT`] that selects the default context. `.` selects it too.
pub const DEFAULT_CONTEXT: &str = "default";
/// Whether a key or value must also conform to its schema. This applies only where its schema id is validated.
pub const PAYLOAD_VALIDATION: &str = name::SCHEMA_PAYLOAD_VALIDATION;

/// The names of all schema validation configurations.
pub const NAMES: [&str; 6] = [
    CONTEXT,
    KEY_VALIDATION,
    VALUE_VALIDATION,
    KEY_STRATEGY,
    VALUE_STRATEGY,
    PAYLOAD_VALIDATION,
];
/// How a serializer derives the subject of a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    TopicName,
    /// The record's full name.
    RecordName,
    /// `TOPIC-` and the record's full name.
    TopicRecordName,
}

impl SubjectStrategy {
    /// Returns the strategy for one of the class names that the configuration accepts.
    #[must_use]
    pub fn of_class(class: &str) -> Self {
        match class.rsplit('.').next() {
            Some("RecordNameStrategy") => Self::RecordName,
            Some("TopicRecordNameStrategy") => Self::TopicRecordName,
            _ => Self::TopicName,
        }
    }
}

/// Whether setting the topic configuration `name` to `value` turns on schema validation, which makes the topic depend
/// on the registry.
#[must_use]
pub fn turns_on(name: &str, value: &str) -> bool {
    matches!(name, KEY_VALIDATION | VALUE_VALIDATION) && is_true(value)
}

/// Validates the schema validation settings among a topic's new configurations.
pub(crate) fn check(configs: &BTreeMap<String, String>) -> ItemResult<()> {
    let decodes = configs.get(PAYLOAD_VALIDATION).is_some_and(|v| is_true(v));
    if decodes && !configs.iter().any(|(name, value)| turns_on(name, value)) {
        let text = format!(
            "{PAYLOAD_VALIDATION}=true needs {KEY_VALIDATION}=true or {VALUE_VALIDATION}=true."
        );
        return Err(ApiError::new(ErrorCode::InvalidConfig, text));
    }
    Ok(())
}
