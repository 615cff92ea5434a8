//! Topics: the list, one topic's partitions, and changes.

mod health;
mod import;
mod trim;

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::each_node::{Sizes, leader_bytes};
use chronik_client::{ConfigTarget, IfMissing, NewTopic};
use chronik_protocol::generated as m;
use chronik_settings::plain_value;
use chronik_types::{NodeId, PartitionId};
use m::describe_log_dirs_request::DescribableLogDirTopic;
use serde::Deserialize;
use serde_json::{Value, json};

use self::health::{TopicHealth, replica_details};
pub(super) use self::import::import;
pub(super) use self::trim::{preview_trim, trim};
use super::settings::{Changes, config_changes};
use super::{Call, Outcome, backup, node_ids, respond};
use crate::cluster::{Position, Topics, Unavailable};
use crate::error::ApiError;

pub(super) async fn list(call: &Call) -> Outcome {
    let topics = call.cluster.client.all_topics().await?;
    let mut unavailable = Unavailable::default();
    let sizes = sizes(call, None, &mut unavailable).await?;
    let starts = call
        .cluster
        .client
        .offsets_of_all(&topics, Position::Start, &mut unavailable)
        .await;
    let ends = call
        .cluster
        .client
        .offsets_of_all(&topics, Position::End, &mut unavailable)
        .await;
    let details = replica_details(call, &topics).await;
    let items = topics.iter().map(|(name, topic)| {
        let is_tiered = call.user.is_tiered(name);
        let mut records = Some(0);
        let mut bytes = Some(0);
        let mut remote_bytes = is_tiered.then_some(0);
        let mut partition_key = (name.clone(), PartitionId::new(0));
        for (id, partition) in &topic.partitions {
            partition_key.1 = *id;
            let bounds = starts.get(&partition_key).zip(ends.get(&partition_key));
            records = records
                .zip(bounds)
                .map(|(sum, (start, end))| sum + (end - start).max(0));
            let size = leader_bytes(&sizes, &partition_key, partition);
            bytes = bytes.zip(size).map(|(sum, size)| sum + size.local);
            remote_bytes = remote_bytes.and_then(|sum| Some(sum + size?.remote?));
        }
        let health = TopicHealth::of(topic, details.get(name), &unavailable);
        json!({
            "name": name,
            "internal": topic.internal,
            "importing": call.user.is_importing(name),
            "tiered": is_tiered,
            "partitions": topic.partitions.len(),
            "replication_factor": health.replication_factor.unwrap_or(0),
            "offline": health.offline,
            "under_replicated": health.under_replicated,
            "under_min_isr": health.under_min_isr,
            "records": records,
            "bytes": bytes,
            "remote_bytes": remote_bytes,
        })
    });
    Ok(json!({ "items": items.collect::<Value>(), "unavailable": unavailable.json() }))
}

pub(super) async fn describe(call: &Call) -> Outcome {
    let name = &call.topic;
    let cluster = &call.cluster;
    let topic = cluster.client.topic(name, IfMissing::Fail).await?;
    let operations = cluster
        .topic_operations(&BTreeSet::from([name.clone()]))
        .await?;
    let only = DescribableLogDirTopic {
        topic: name.into(),
        partitions: topic.partitions.keys().map(|id| id.get()).collect(),
    };
    let mut unavailable = Unavailable::default();
    let sizes = sizes(call, Some(vec![only]), &mut unavailable).await?;
    let topics = Topics::from([(name.clone(), topic.clone())]);
    let starts = cluster
        .client
        .offsets_of_all(&topics, Position::Start, &mut unavailable)
        .await;
    // The last stable offsets are read before the end offsets, so that they never exceed the end offsets.
    let stable = cluster
        .client
        .offsets_of_all(&topics, Position::LastStable, &mut unavailable)
        .await;
    let ends = cluster
        .client
        .offsets_of_all(&topics, Position::End, &mut unavailable)
        .await;
    let details = replica_details(call, &topics).await;
    let running = cluster.nodes();
    let details = details.get(name);
    let partitions = topic.partitions.iter().map(|(id, partition)| {
        let partition_key = (name.clone(), *id);
        let detail = details.and_then(|topic| topic.partitions.get(id));
        let down = partition.replicas.iter().filter(|n| !running.contains(n));
        json!({
            "partition": id.get(),
            "leader": partition.leader.map(NodeId::get),
            "leader_epoch": partition.leader_epoch.map(|epoch| epoch.get()),
            "replicas": node_ids(&partition.replicas),
            "isr": node_ids(&partition.isr),
            "adding_replicas": node_ids(detail.map_or(&[][..], |detail| &detail.adding)),
            "fenced_replicas": down.map(|node| node.get()).collect::<Value>(),
            "log_start_offset": starts.get(&partition_key),
            "last_stable_offset": stable.get(&partition_key),
            "high_watermark": ends.get(&partition_key),
            "bytes": leader_bytes(&sizes, &partition_key, partition).map(|size| size.local),
            "remote_bytes": leader_bytes(&sizes, &partition_key, partition).and_then(|size| size.remote),
        })
    });
    Ok(json!({
        "name": name,
        "id": topic.id.map(|id| id.to_string()),
        "internal": topic.internal,
        "importing": call.user.is_importing(name),
        "tiered": call.user.is_tiered(name),
        "replication_factor": TopicHealth::of(&topic, details, &unavailable).replication_factor.unwrap_or(0),
        "operations": operations.get(name).cloned().unwrap_or_default(),
        "partitions": partitions.collect::<Value>(),
        "unavailable": unavailable.json(),
    }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

pub(super) async fn table(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    client.topic(&call.topic, IfMissing::Fail).await?;
    respond(
        client
            .tables(Some(std::slice::from_ref(&call.topic)), false)
            .await,
    )
}

pub(super) async fn table_columns(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    client.topic(&call.topic, IfMissing::Fail).await?;
    let table = client.inspect_table(&call.topic, None).await?;
    let items = table.columns.iter().map(|column| {
        json!({
            "name": &*column.name,
            "type": &*column.type_name,
            "field": column.field.as_deref(),
            "first_column": column.first_column.as_deref(),
        })
    });
    Ok(json!({ "location": &*table.location, "items": items.collect::<Value>() }))
}

pub(super) async fn create(call: &Call) -> Outcome {
    let creation: Creation = call.body()?;
    let configs = creation.configs.iter();
    let configs = configs.map(|(name, value)| (name.clone(), plain_value(name, value)));
    let topic = NewTopic {
        name: creation.name,
        partitions: creation.partitions,
        replication_factor: creation.replication_factor,
        configs: configs.collect(),
    };
    call.cluster.client.create_topic(&topic).await?;
    Ok(json!({}))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Alteration {
    partitions: Option<i32>,
    #[serde(default)]
    configs: Changes,
}

pub(super) async fn alter(call: &Call) -> Outcome {
    let alteration: Alteration = call.body()?;
    let client = &call.cluster.client;
    let changes = config_changes(&alteration.configs);
    match (alteration.partitions, changes.is_empty()) {
        (Some(count), true) => client.create_partitions(&call.topic, count).await?,
        (None, false) => {
            return super::settings::alter(
                call,
                &ConfigTarget::Topic(call.topic.clone()),
                &changes,
            )
            .await;
        }
        // Refuse to change both at once. Partitions and configs need separate Kafka requests, so one change could
        // succeed while the other fails.
        _ => return Err(ApiError::invalid("give either `partitions` or `configs`")),
    }
    Ok(json!({ "backup_warning": null }))
}

pub(super) async fn preview_growth(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    let topic = client.topic(&call.topic, IfMissing::Fail).await?;
    let harm = Box::pin(chronik_deletions::growth_harm(client, &call.topic, &topic)).await;
    Ok(json!({ "warning": harm }))
}

pub(super) async fn preview_deletion(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    let topics = Topics::from([(
        call.topic.clone(),
        client.topic(&call.topic, IfMissing::Fail).await?,
    )]);
    respond(Box::pin(chronik_deletions::Preview::of_topics(client, &topics)).await)
}

pub(super) async fn delete(call: &Call) -> Outcome {
    if let Some(lost) = chronik_deletions::internal_topic_contents(&call.topic)
        && !call.flag("force")?
    {
        return Err(ApiError::invalid(format!(
            "topic {0} is an internal topic: deleting it loses {lost}; `chronik topic delete {0} --force` deletes it \
             anyway",
            call.topic
        )));
    }
    let upload = backup::upload_before_deletion(call).await;
    call.cluster.client.delete_topic(&call.topic).await?;
    if upload.is_some() {
        backup::record_deletion(call).await;
    }
    Ok(json!({ "backup_warning": upload.and_then(Result::err) }))
}

/// The replica sizes of `topics`, or of all topics for `None`. Empty if the user lacks Describe on the cluster.
pub(super) async fn sizes(
    call: &Call,
    topics: Option<Vec<DescribableLogDirTopic>>,
    unavailable: &mut Unavailable,
) -> Result<Sizes, ApiError> {
    if call.cluster.operations().await?.is_empty() {
        return Ok(Sizes::new());
    }
    Ok(call.cluster.client.replica_sizes(topics, unavailable).await)
}
