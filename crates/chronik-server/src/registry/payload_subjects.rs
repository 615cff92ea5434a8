//! Finds the subjects against which topics validate payloads. Some schemas cannot be used for payload validation, and
//! the registry refuses to register such a schema under one of these subjects. Conversely, the broker refuses to enable
//! payload validation for a topic whose subject already has such a schema.
//!
//! Out of scope: the record name strategies, whose subjects belong to no topic.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::registry_topic::is_true;
use chronik_controller::schema_validation::{
    CONTEXT, DEFAULT_CONTEXT, KEY_STRATEGY, KEY_VALIDATION, PAYLOAD_VALIDATION, SubjectStrategy,
    VALUE_STRATEGY, VALUE_VALIDATION,
};
use chronik_controller::{ApiError, ConfigResource, MetadataImage};
use chronik_security::audit::Caller;
use chronik_settings::REGISTRY_LISTENER;
use chronik_types::{ErrorCode, TopicName};

use super::{Registry, RegistryCall};
use crate::coordinator::registry::interface::RegistryRequest;

/// The timeout for checking one subject. If the registry takes longer, the topic's configuration is accepted unchecked.
const CHECK_MAX: Duration = Duration::from_secs(3);
const INVALID_SCHEMA: u64 = 42201;

/// Returns a topic's schema context without its leading dot, and the subjects against which the topic validates
/// payloads.
fn subjects<'a>(topic: &str, config: impl Fn(&str) -> Option<&'a str>) -> (&'a str, Vec<String>) {
    let text = |name| config(name).unwrap_or_default().trim();
    let is_on = |name| is_true(text(name));
    let parts = [
        ("key", KEY_VALIDATION, KEY_STRATEGY),
        ("value", VALUE_VALIDATION, VALUE_STRATEGY),
    ];
    let validated = parts.into_iter().filter(|&(_, validation, strategy)| {
        is_on(PAYLOAD_VALIDATION)
            && is_on(validation)
            && SubjectStrategy::of_class(text(strategy)) == SubjectStrategy::TopicName
    });
    let context = Some(text(CONTEXT))
        .filter(|context| *context != DEFAULT_CONTEXT)
        .unwrap_or_default();
    (
        context.trim_start_matches('.'),
        validated
            .map(|(part, ..)| format!("{topic}-{part}"))
            .collect(),
    )
}

pub(super) fn is_validated(image: &MetadataImage, context: &str, subject: &str) -> bool {
    let topic = subject
        .rsplit_once('-')
        .and_then(|(topic, _)| TopicName::new(topic).ok());
    topic.is_some_and(|topic| {
        let resource = ConfigResource::Topic(topic.clone());
        let (own, names) = subjects(topic.as_str(), |name| image.config(&resource, name));
        own == context.trim_start_matches('.') && names.iter().any(|name| name == subject)
    })
}

impl Registry {
    /// Checks a topic configuration that enables payload validation. Fails if the latest version of one of the topic's
    /// subjects cannot be used to validate payloads. Subjects that the caller may not read are not checked.
    pub(crate) async fn check_payload_subjects<'a>(
        self: &Arc<Self>,
        caller: Caller<'_>,
        topic: &str,
        config: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<(), ApiError> {
        let (context, names) = subjects(topic, config);
        for name in names {
            let call = RegistryCall {
                principal: caller.principal.clone(),
                peer: caller.peer,
                listener: REGISTRY_LISTENER,
                request: RegistryRequest {
                    method: "GET".to_owned(),
                    path: format!("/subjects/:.{context}:{name}/versions/latest"),
                    query: "checkPayloadValidation=true".to_owned(),
                    body: Bytes::new(),
                },
            };
            if self.node.image().registry_topic().is_none()
                || !self.may_read_subjects(caller, topic)
            {
                break;
            }
            let Ok(response) = tokio::time::timeout(CHECK_MAX, self.send(&call, false)).await
            else {
                break;
            };
            let body: serde_json::Value =
                serde_json::from_slice(&response.body).unwrap_or_default();
            if body["error_code"] == INVALID_SCHEMA {
                let cause = body["message"].as_str().unwrap_or_default();
                let text = format!(
                    "{PAYLOAD_VALIDATION}=true would refuse valid records of the latest version of the subject \
                     '{name}'. {cause}"
                );
                return Err(ApiError::new(ErrorCode::InvalidConfig, text));
            }
        }
        Ok(())
    }
}
