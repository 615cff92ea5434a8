//! The routes that show the backup status and the deleted topics that can be restored. Also uploads a topic's last
//! records to the backup before the topic is deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::address_of;
use chronik_client::health::BackupStatus;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::backup::ENABLED;
use chronik_controller::registry_topic::is_true;
use chronik_remote::CatalogTopic;
use chronik_types::words::shell_word;
use serde::Serialize;
use tokio::time::timeout;

use super::{Call, Items, Outcome, respond};
use crate::error::ApiError;

const STORE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for the upload. It is short enough to leave time for the deletion within the request's timeout.
const UPLOAD_WAIT: Duration = Duration::from_secs(6);
const NODE_WAIT: Duration = Duration::from_secs(1);
/// The maximum length of the original name within the new name of a restored topic. It leaves space for the suffix
/// `-restored`, because a topic name has at most 249 characters.
const RENAMED_STEM_MAX: usize = 240;

pub(super) async fn status(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    // Query this node directly. `describe_operations` would fail while the cluster has no controller, and the backup
    // status is most needed in such an outage.
    let operations = client
        .operations_at(&address_of(call.user.node_id()))
        .await?;
    let topics = client.all_topics().await?;
    respond(BackupStatus::of(&operations, &topics).report())
}

#[derive(Serialize)]
struct DeletedTopic<'a> {
    name: &'a str,
    id: String,
    partitions: i32,
    /// When the topic was deleted. `None` for a topic that was lost from the metadata.
    deleted_ms: Option<i64>,
    opted_out: bool,
    command: String,
}

/// Lists the deleted topics that the backup can restore, the most recently deleted first.
pub(super) async fn deleted_topics(call: &Call) -> Outcome {
    if !call.user.may(AclOperation::Describe, Resource::CLUSTER) {
        return Err(ApiError::cluster_denied());
    }
    let topics = restorable_topics(call).await?;
    let existing = call.cluster.client.all_topics().await?;
    let address = call
        .user
        .advertised_addresses()
        .remove(&call.user.node_id());
    let bootstrap = address.map_or_else(String::new, |address| {
        format!(" --bootstrap {}", shell_word(address))
    });
    let mut count_by_name = BTreeMap::<&str, usize>::new();
    for topic in &topics {
        *count_by_name.entry(&topic.name).or_default() += 1;
    }
    let deleted = topics.iter().filter_map(|topic| {
        let deleted = topic.deleted?;
        let is_unique = count_by_name[topic.name.as_str()] == 1;
        let command = restore_command(topic, is_unique, existing.contains_key(&topic.name));
        Some(DeletedTopic {
            name: &topic.name,
            id: topic.id.to_string(),
            partitions: topic.partitions,
            deleted_ms: (deleted != CatalogTopic::LOST).then(|| deleted.as_millis()),
            opted_out: topic.setting(ENABLED).is_some_and(|value| !is_true(value)),
            command: command + &bootstrap,
        })
    });
    let mut items: Vec<_> = deleted.collect();
    items.sort_by_key(|topic| std::cmp::Reverse(topic.deleted_ms));
    respond(Items { items })
}

pub(super) async fn restorable_topics(call: &Call) -> Result<Vec<CatalogTopic>, ApiError> {
    let topics = timeout(STORE_TIMEOUT, call.user.restorable_topics()).await;
    let topics = topics.unwrap_or_else(|_| Err("the store did not respond in time".into()));
    topics.map_err(|reason| {
        let node = call.user.node_id();
        ApiError::unavailable(format!("node {node} cannot read the backup: {reason}"))
    })
}

/// Builds the command that restores `topic`. If a topic with that name exists (`is_taken`), the command restores under
/// a new name, because a restore never overwrites a topic.
fn restore_command(topic: &CatalogTopic, is_unique: bool, is_taken: bool) -> String {
    // Sanitize the name, because it comes from the backup store and the user pastes the command into a shell. Leading
    // hyphens are removed so that the name is not parsed as an option.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let stem = topic.name.trim_start_matches('-').chars();
    let stem: String = stem
        .filter(|c| is_plain(*c))
        .take(RENAMED_STEM_MAX)
        .collect();
    let selector = if is_unique && !is_taken && stem == topic.name {
        topic.name.clone()
    } else {
        topic.id.to_string()
    };
    if is_taken {
        format!("chronik backup restore {selector} --as {stem}-restored")
    } else {
        format!("chronik backup restore {selector}")
    }
}

/// Uploads the last records of the call's topic to the backup. Returns `None` if there is no backup. An error says why
/// the backup may lack some records.
pub(super) async fn upload_before_deletion(call: &Call) -> Option<Result<(), String>> {
    upload(call, std::slice::from_ref(&call.topic)).await
}

/// Like [`upload_before_deletion`], for the topics in `names`.
pub(super) async fn upload(call: &Call, names: &[String]) -> Option<Result<(), String>> {
    let client = &call.cluster.client;
    let uploaded = async {
        if client.begin_backup_of(names).await {
            Some(client.await_backup_of(names, UPLOAD_WAIT).await)
        } else {
            None
        }
    };
    let uploaded = timeout(UPLOAD_WAIT + NODE_WAIT, uploaded).await;
    uploaded.unwrap_or_else(|_| Some(Err("a node does not respond".to_owned())))
}

/// Triggers a backup run, so that the backup soon lists the topic as deleted. Errors are ignored, because the next
/// scheduled run also records the deletion.
pub(super) async fn record_deletion(call: &Call) {
    let _ = timeout(NODE_WAIT, call.cluster.client.begin_backup_round()).await;
}

#[cfg(test)]
mod tests {
    use chronik_types::{TopicId, Uuid};

    use super::*;

    #[test]
    fn a_command_names_a_topic_by_its_id_unless_its_name_is_unique_free_and_plain() {
        let id = TopicId::new(Uuid::from_bytes([1; 16]));
        let command = |name: &str, is_unique, is_taken| {
            let mut topic = CatalogTopic::unnamed(id, 1);
            topic.name = name.to_owned();
            let command = restore_command(&topic, is_unique, is_taken);
            command["chronik backup restore ".len()..].replace(&id.to_string(), "ID")
        };
        assert_eq!(command("orders", true, false), "orders");
        assert_eq!(command("orders", false, false), "ID");
        assert_eq!(command("orders", true, true), "ID --as orders-restored");
        assert_eq!(command("-x", true, false), "ID");
        assert_eq!(command("-a; b", true, true), "ID --as ab-restored");
    }
}
