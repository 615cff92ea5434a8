//! `chronik topic describe`: the partitions, offsets, sizes and settings of topics, as their nodes report them.
//!
//! Values that no node can report are left out: the offsets of a partition without a leader, and the size of a
//! partition whose leader cannot be queried.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{
    Client, CompactionState, ConfigEntry, ConfigSource, IfMissing, NextDeletion, OffsetSpec,
    PartitionStorage, Topic,
};
use chronik_types::{CollectBTree, ErrorCode, NodeId, Offset, PartitionId};
use clap::ArgMatches;
use serde_json::json;

use super::super::output::{self, Output, node_ids, size, table};
use super::super::{Failure, Outcome, cluster};
use super::DescribeOptions;
use crate::args::parsed;
use crate::time::rfc3339;
use chronik_config::name::DURABILITY;
use cluster::explain;

/// A topic with all the details that the command prints.
struct TopicDescription {
    name: String,
    topic: Topic,
    earliest: BTreeMap<PartitionId, Offset>,
    latest: BTreeMap<PartitionId, Offset>,
    storage: BTreeMap<PartitionId, PartitionStorage>,
    configs: Vec<ConfigEntry>,
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let client = cluster::connect(args).await?;
    let mut names: Vec<String> = parsed::<DescribeOptions>(args).name;
    if names.is_empty() {
        let all = client.all_topics().await.map_err(explain)?;
        let ours = all.into_iter().filter(|(_, topic)| !topic.internal);
        names = ours.map(|(name, _)| name).collect();
    }
    let clients = Box::pin(client.client_list(Some(&names))).await;
    let clients_of = |topic: &TopicDescription| {
        clients
            .watched_ms
            .map(|_| crate::client::of_topic(&clients, &topic.name))
    };
    let mut described = Vec::new();
    for name in names {
        described.push(describe(&client, name).await?);
    }
    let mut out = Output::new();
    if output::is_json(args) {
        let topics: Vec<_> = described
            .iter()
            .map(|topic| {
                let mut json = topic.json();
                json["clients"] = json!(clients_of(topic));
                json
            })
            .collect();
        out.json(&topics)?;
    } else {
        for (index, topic) in described.iter().enumerate() {
            if index > 0 {
                out.line("")?;
            }
            out.line(&topic.text())?;
            if let Some(users) = clients_of(topic) {
                out.line(&format!("\n{}", crate::client::text(&clients, &users)))?;
            }
        }
    }
    out.flush()
}

async fn describe(client: &Client, name: String) -> Result<TopicDescription, Failure> {
    let topic = match client.topic(&name, IfMissing::Fail).await {
        Ok(topic) => topic,
        Err(error) => return Err(cluster::explain_existing(client, &error).await),
    };
    let led: Vec<_> = topic
        .partitions
        .iter()
        .filter(|(_, partition)| partition.leader.is_some())
        .map(|(id, _)| *id)
        .collect();
    Ok(TopicDescription {
        earliest: offsets(client, &name, &led, OffsetSpec::Earliest).await?,
        latest: offsets(client, &name, &led, OffsetSpec::Latest).await?,
        storage: client.partition_storage(&name).await,
        configs: client
            .describe_topic_configs(&name)
            .await
            .map_err(explain)?
            .into_iter()
            .filter(is_shown)
            .collect(),
        name,
        topic,
    })
}

async fn offsets(
    client: &Client,
    topic: &str,
    partitions: &[PartitionId],
    spec: OffsetSpec,
) -> Result<BTreeMap<PartitionId, Offset>, Failure> {
    let requested: Vec<_> = partitions.iter().map(|id| (*id, spec)).collect();
    let found = match client.list_offsets(topic, &requested).await {
        // The log start offset of a tiered partition is kept in the remote store, which the leader may be unable to
        // reach. In that case, show the start offsets that are available instead of failing.
        Err(error)
            if spec == OffsetSpec::Earliest
                && error.root().code() == Some(ErrorCode::KafkaStorageError) =>
        {
            crate::output::note(&format!(
                "some start offsets are unknown ({error}); see `chronik cluster status`"
            ));
            let keys = partitions.iter().map(|id| (topic.to_owned(), *id));
            let bounds = client.log_bounds(keys.collect_btree(), Duration::from_secs(1));
            let bounds = bounds.await.into_iter();
            return Ok(bounds
                .filter_map(|((_, id), bounds)| Some((id, bounds.start?)))
                .collect_btree());
        }
        found => found.map_err(explain)?,
    };
    let known = found
        .into_iter()
        .filter_map(|(id, listed)| Some((id, listed?.offset)));
    Ok(known.collect_btree())
}

/// Whether a setting is shown: any setting that was set explicitly, at whatever level, and always the durability.
fn is_shown(config: &ConfigEntry) -> bool {
    config.source != ConfigSource::Default || config.name == DURABILITY
}

fn numbers(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.get()).collect()
}

impl TopicDescription {
    fn text(&self) -> String {
        let id = self
            .topic
            .id
            .map_or_else(String::new, |id| format!(" ({id})"));
        let mut text = format!("topic {}{id}\n", self.name);
        for config in &self.configs {
            let value = config.value.as_deref().unwrap_or("(hidden)");
            text += &format!("  {}={value} ({})\n", config.name, config.source.name());
        }
        let mut header = vec![
            "PARTITION",
            "LEADER",
            "REPLICAS",
            "ISR",
            "START OFFSET",
            "END OFFSET",
            "SIZE",
        ];
        let mut storage = self.storage.values();
        let is_compacted = storage.clone().any(|log| log.compaction.is_some());
        let has_next_deletion = storage.any(|log| log.next_deletion.is_some());
        let is_tiered = self.storage.values().any(|log| log.remote_size.is_some());
        let mut right = vec![0, 1, 4, 5, 6];
        if is_tiered {
            header.extend(["REMOTE SIZE", "LOCAL START"]);
            right.extend([7, 8]);
        }
        if is_compacted {
            header.extend(["DIRTY", "LAST COMPACTION"]);
        }
        if has_next_deletion {
            header.push("NEXT DELETION");
        }
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let rows = self.topic.partitions.iter().map(|(id, partition)| {
            let first = self.earliest.get(id);
            let end = self.latest.get(id);
            let storage = self.storage.get(id);
            let mut row = vec![
                id.to_string(),
                or_dash(partition.leader.map(|leader| leader.to_string())),
                node_ids(partition.replicas.iter().copied()),
                node_ids(partition.isr.iter().copied()),
                or_dash(first.map(ToString::to_string)),
                or_dash(end.map(ToString::to_string)),
                or_dash(storage.map(|log| size(log.size))),
            ];
            if is_tiered {
                row.push(or_dash(storage.and_then(|log| log.remote_size).map(size)));
                let start = storage.and_then(|log| log.local_start);
                row.push(or_dash(start.map(|offset| offset.to_string())));
            }
            if is_compacted {
                let compaction = storage.and_then(|log| log.compaction.as_ref());
                row.push(or_dash(compaction.map(dirty)));
                row.push(or_dash(compaction.map(compacted)));
            }
            if has_next_deletion {
                let next = storage.and_then(|log| log.next_deletion.as_ref());
                row.push(or_dash(next.map(deleted_next)));
            }
            row
        });
        text += &table(&header, &right, rows);
        for (id, log) in &self.storage {
            let compaction = log.compaction.as_ref();
            if let Some(why) = compaction.and_then(|state| state.uncleanable.as_ref()) {
                text += &format!("\npartition {id} is uncleanable, compaction has stopped: {why}");
            }
        }
        text
    }

    fn json(&self) -> serde_json::Value {
        let partitions: Vec<_> = self
            .topic
            .partitions
            .iter()
            .map(|(id, partition)| {
                json!({
                    "partition": id.get(),
                    "leader": partition.leader.map(NodeId::get),
                    "leader_epoch": partition.leader_epoch.map(|epoch| epoch.get()),
                    "replicas": numbers(&partition.replicas),
                    "isr": numbers(&partition.isr),
                    "offline": numbers(&partition.offline),
                    "start_offset": self.earliest.get(id).map(|offset| offset.get()),
                    "end_offset": self.latest.get(id).map(|offset| offset.get()),
                    "size_bytes": self.storage.get(id).map(|log| log.size),
                    "remote_bytes": self.storage.get(id).and_then(|log| log.remote_size),
                    "local_start_offset": self.storage.get(id).and_then(|log| log.local_start).map(Offset::get),
                    "compaction": self.storage.get(id).and_then(|log| log.compaction.as_ref()).map(compaction_json),
                    "next_deletion": self.storage.get(id).and_then(|log| log.next_deletion.as_ref()).map(deletion_json),
                })
            })
            .collect();
        let configs: Vec<_> = self
            .configs
            .iter()
            .map(|config| {
                json!({
                    "name": config.name,
                    "value": config.value,
                    "source": config.source.name(),
                })
            })
            .collect();
        json!({
            "name": self.name,
            "id": self.topic.id.map(|id| id.to_string()),
            "internal": self.topic.internal,
            "partitions": partitions,
            "configs": configs,
        })
    }
}

/// Formats the percentage of the closed segments' bytes that has not been compacted yet.
fn dirty(compaction: &CompactionState) -> String {
    let total = compaction.clean_bytes + compaction.dirty_bytes;
    let percent = (compaction.dirty_bytes * 100).checked_div(total);
    format!("{}% of {}", percent.unwrap_or(0), size(total))
}

fn compacted(compaction: &CompactionState) -> String {
    if let Some(running) = compaction.running {
        let read = size(running.read_bytes);
        let total = size(running.total_bytes);
        return format!("running: {read} of {total} read");
    }
    match (&compaction.uncleanable, compaction.last) {
        (Some(_), _) => "stopped: corrupt log".to_owned(),
        (None, Some(last)) => rfc3339(last.as_millis()),
        // Show an offset instead of a time if the last compaction ran before the node started. The node keeps the time
        // only in memory, but the log stores the offset that the compaction reached.
        (None, None) if compaction.upto > Offset::ZERO => {
            format!("below offset {}", compaction.upto)
        }
        (None, None) => "never".to_owned(),
    }
}

/// Describes what retention deletes next, and when.
fn deleted_next(next: &NextDeletion) -> String {
    let what = format!("{} below offset {}", size(next.bytes), next.upto);
    let due = next.due.map(|due| rfc3339(due.as_millis()));
    let after = next.after_bytes.map(size);
    match (due, after) {
        (_, Some(_)) if next.after_bytes == Some(0) => format!("{what}, now"),
        (Some(due), Some(after)) => format!("{what}, at {due} or after {after} more"),
        (Some(due), None) => format!("{what}, at {due}"),
        (None, Some(after)) => format!("{what}, after {after} more"),
        (None, None) => what,
    }
}

fn compaction_json(compaction: &CompactionState) -> serde_json::Value {
    json!({
        "up_to_offset": compaction.upto.get(),
        "clean_bytes": compaction.clean_bytes,
        "dirty_bytes": compaction.dirty_bytes,
        "last_ms": compaction.last.map(|last| last.as_millis()),
        "uncleanable": compaction.uncleanable,
        "running": compaction.running.map(|running| json!({
            "read_bytes": running.read_bytes,
            "total_bytes": running.total_bytes,
        })),
    })
}

fn deletion_json(next: &NextDeletion) -> serde_json::Value {
    json!({
        "up_to_offset": next.upto.get(),
        "bytes": next.bytes,
        "due_ms": next.due.map(|due| due.as_millis()),
        "after_bytes": next.after_bytes,
    })
}

#[cfg(test)]
mod tests {
    use chronik_client::{CompactionProgress, Partition};
    use chronik_types::Timestamp;
    use expect_test::expect;

    use super::*;

    fn described() -> TopicDescription {
        let partition = |leader| Partition {
            leader,
            leader_epoch: None,
            replicas: vec![NodeId::new(1), NodeId::new(2)],
            isr: vec![NodeId::new(1)],
            offline: Vec::new(),
        };
        let partitions = [
            (PartitionId::new(0), partition(Some(NodeId::new(1)))),
            (PartitionId::new(1), partition(None)),
        ];
        let storage = PartitionStorage {
            size: 123_456,
            ..PartitionStorage::default()
        };
        TopicDescription {
            name: "orders".into(),
            topic: Topic {
                id: None,
                internal: false,
                partitions: partitions.into(),
            },
            earliest: [(PartitionId::new(0), Offset::new(5))].into(),
            latest: [(PartitionId::new(0), Offset::new(1205))].into(),
            storage: [(PartitionId::new(0), storage)].into(),
            configs: vec![ConfigEntry {
                name: DURABILITY.into(),
                value: Some("quorum-fsync".into()),
                source: ConfigSource::Default,
                read_only: false,
                sensitive: false,
            }],
        }
    }

    #[test]
    fn a_setting_from_the_nodes_configuration_file_is_shown() {
        let entry = |name: &str, source| ConfigEntry {
            name: name.to_owned(),
            value: Some("60000".to_owned()),
            source,
            read_only: false,
            sensitive: false,
        };
        assert!(is_shown(&entry("retention.ms", ConfigSource::Static)));
        assert!(is_shown(&entry("retention.ms", ConfigSource::Topic)));
        assert!(is_shown(&entry(DURABILITY, ConfigSource::Default)));
        assert!(!is_shown(&entry("retention.ms", ConfigSource::Default)));
    }

    #[test]
    fn a_partition_without_a_leader_has_dashes() {
        expect![[r#"
            topic orders
              chronik.durability=quorum-fsync (default)
            PARTITION  LEADER  REPLICAS  ISR  START OFFSET  END OFFSET       SIZE
                    0       1  1,2       1               5        1205  120.5 KiB
                    1       -  1,2       1               -           -          -"#]]
        .assert_eq(&described().text());
    }

    #[test]
    fn compaction_state_and_the_next_deletion_have_columns() {
        let mut topic = described();
        let storage = topic.storage.get_mut(&PartitionId::new(0)).unwrap();
        storage.compaction = Some(CompactionState {
            upto: Offset::new(900),
            clean_bytes: 75_000,
            dirty_bytes: 25_000,
            last: Some(Timestamp::from_millis(1_767_225_600_000)),
            uncleanable: None,
            running: None,
        });
        storage.next_deletion = Some(NextDeletion {
            upto: Offset::new(600),
            bytes: 50_000,
            due: Some(Timestamp::from_millis(1_767_312_000_000)),
            after_bytes: Some(2048),
        });
        expect![[r#"
            topic orders
              chronik.durability=quorum-fsync (default)
            PARTITION  LEADER  REPLICAS  ISR  START OFFSET  END OFFSET       SIZE  DIRTY            LAST COMPACTION           NEXT DELETION
                    0       1  1,2       1               5        1205  120.5 KiB  25% of 97.6 KiB  2026-01-01T00:00:00.000Z  48.8 KiB below offset 600, at 2026-01-02T00:00:00.000Z or after 2.0 KiB more
                    1       -  1,2       1               -           -          -  -                -                         -"#]].assert_eq(&topic.text());
    }

    #[test]
    fn compaction_progress_and_the_cause_of_an_uncleanable_log_are_shown() {
        let mut topic = described();
        let idle = CompactionState {
            upto: Offset::ZERO,
            clean_bytes: 0,
            dirty_bytes: 2048,
            last: None,
            uncleanable: None,
            running: None,
        };
        let running = CompactionProgress {
            read_bytes: 1024,
            total_bytes: 4096,
        };
        let damage = "/data/orders-1/0.log: byte 7: no batch begins here";
        let states = [
            CompactionState {
                running: Some(running),
                ..idle.clone()
            },
            CompactionState {
                uncleanable: Some(damage.into()),
                ..idle
            },
        ];
        for (id, state) in (0..).map(PartitionId::new).zip(states) {
            topic.storage.entry(id).or_default().compaction = Some(state);
        }
        expect![[r#"
            topic orders
              chronik.durability=quorum-fsync (default)
            PARTITION  LEADER  REPLICAS  ISR  START OFFSET  END OFFSET       SIZE  DIRTY            LAST COMPACTION
                    0       1  1,2       1               5        1205  120.5 KiB  100% of 2.0 KiB  running: 1.0 KiB of 4.0 KiB read
                    1       -  1,2       1               -           -        0 B  100% of 2.0 KiB  stopped: corrupt log
            partition 1 is uncleanable, compaction has stopped: /data/orders-1/0.log: byte 7: no batch begins here"#]].assert_eq(&topic.text());
        let running = &topic.json()["partitions"][0]["compaction"]["running"];
        assert_eq!(running["read_bytes"], 1024);
    }

    #[test]
    fn unknown_values_are_null_in_json() {
        let json = described().json();
        assert_eq!(json["partitions"][1]["leader"], serde_json::Value::Null);
        assert_eq!(json["partitions"][0]["end_offset"], 1205);
        assert_eq!(json["configs"][0]["name"], DURABILITY);
    }
}
