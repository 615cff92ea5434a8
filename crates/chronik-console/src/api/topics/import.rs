//! The source of a topic that is being imported, and how recent its data is.

use chronik_client::IfMissing;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::topic_import::SOURCE;
use serde::Serialize;

use crate::api::{Call, Outcome, respond};
use crate::cluster::{Position, Topics, Unavailable};
use crate::node::Report;

#[derive(Serialize)]
struct Import {
    source: Option<Source>,
    newest_record_ms: Option<i64>,
    /// The time since the last batch was imported. A node reports only batches imported since it started.
    last_batch_ms_ago: Option<u64>,
    unavailable: Unavailable,
}

#[derive(Serialize, PartialEq, Eq, Debug)]
struct Source {
    kind: &'static str,
    cluster_id: String,
}

impl Source {
    /// Parses the source setting. A migration writes `CLUSTER/TOPIC_ID`, and a restore writes
    /// `backup/CLUSTER/TOPIC_ID/...`.
    fn parse(value: &str) -> Self {
        let (kind, cluster_id) = match value.split('/').collect::<Vec<_>>()[..] {
            ["backup", cluster, _, _, ..] => ("backup", cluster),
            [cluster, _] => ("cluster", cluster),
            _ => ("cluster", value),
        };
        let cluster_id = cluster_id.to_owned();
        Self { kind, cluster_id }
    }
}

pub(in crate::api) async fn import(call: &Call) -> Outcome {
    let name = &call.topic;
    let cluster = &call.cluster;
    let topic = cluster.client.topic(name, IfMissing::Fail).await?;
    let mut source = None;
    if call
        .user
        .may(AclOperation::DescribeConfigs, Resource::topic(name))
    {
        let configs = cluster.client.describe_topic_configs(name).await?;
        let entry = configs.iter().find(|entry| entry.name == SOURCE);
        source = entry
            .and_then(|entry| entry.value.as_deref())
            .map(Source::parse);
    }
    let mut unavailable = Unavailable::default();
    let topics = Topics::from([(name.clone(), topic)]);
    let newest = cluster
        .client
        .find_in_all(&topics, Position::Newest, &mut unavailable);
    let newest = newest.await.into_values().map(|found| found.timestamp);
    let report = Report::TopicTraffic(Some(name.clone()));
    let reports = cluster.reports(report, &mut unavailable).await?;
    let ages = reports
        .values()
        .filter_map(|report| report["items"][0]["imported_ms_ago"].as_u64());
    respond(Import {
        source,
        newest_record_ms: newest.max().filter(|millis| *millis >= 0),
        last_batch_ms_ago: ages.min(),
        unavailable,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_has_a_backup_as_its_source_and_a_migration_has_a_cluster() {
        for (value, kind) in [
            ("c1/t", "cluster"),
            ("c1/", "cluster"),
            ("backup/c1/t/1", "backup"),
        ] {
            let cluster_id = "c1".to_owned();
            assert_eq!(Source::parse(value), Source { kind, cluster_id });
        }
    }
}
