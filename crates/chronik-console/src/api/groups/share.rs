//! The additional data on the page of a share group: its settings, redeliveries and dead letters.

use chronik_client::{ConfigTarget, ShareDelivery};
use chronik_config::name::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
use chronik_controller::acl::{AclOperation, Resource};
use serde_json::{Value, json};

use crate::api::Call;

/// The group configurations that apply to share groups begin with one of these.
const PREFIXES: [&str; 2] = ["share.", "errors.deadletterqueue."];

/// The delivery counters of a share group, or `null` if no node reports on the group.
pub(super) fn delivery_json(delivery: Option<&ShareDelivery>) -> Value {
    delivery.map_or(Value::Null, |delivery| {
        json!({
            "delivered": delivery.delivered,
            "redelivered": delivery.redelivered,
            "dead_letters_written": delivery.letters_written,
            "dead_letters_dropped": delivery.letters_dropped,
        })
    })
}

/// Lists the settings of a share group. The values that are set on the group itself come first.
pub(in crate::api) async fn configs(call: &Call) -> crate::api::Outcome {
    let target = ConfigTarget::Group(call.name()?);
    let mut entries = call.cluster.client.describe_configs(&target).await?;
    entries.retain(|entry| PREFIXES.iter().any(|prefix| entry.name.starts_with(prefix)));
    entries.sort_by_cached_key(|entry| (entry.source.name() != "group", entry.name.clone()));
    for entry in entries
        .iter_mut()
        .filter(|entry| entry.name == ERRORS_DEADLETTERQUEUE_TOPIC_NAME)
    {
        let topic = entry.value.as_deref().map_or("", str::trim);
        if !topic.is_empty()
            && !call
                .user
                .may(AclOperation::Describe, Resource::topic(topic))
        {
            entry.value = Some("(hidden)".to_owned());
        }
    }
    let items = entries.iter().map(
        |entry| json!({ "name": entry.name, "value": entry.value, "source": entry.source.name() }),
    );
    Ok(json!({ "items": items.collect::<Value>() }))
}
