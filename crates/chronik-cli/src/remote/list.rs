//! `chronik backup list`: lists the clusters and topics in a backup store. `chronik-import` does the work.

use chronik_import::{ListedCluster, ListedTopic, list_backups};
use chronik_io::Clock;
use chronik_records::time::rfc3339;
use chronik_types::Timestamp;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::moment::with_age;
use super::store::ClusterFlag;
use super::store::{cluster_option, from_option, instance_flag, named_store};
use crate::args::parsed;
use crate::migrate::{Console, explain};
use crate::output::{self, size, table};
use crate::{Outcome, cluster, failure};

pub(super) fn command() -> Command {
    let command = Command::new("list")
        .about("List the clusters in a store and their topics, also deleted ones, with the times that can be restored")
        .after_help(
            "With --from it needs no cluster. Example:\n  \
             chronik backup list --from s3://backups/chronik\n\
             Exit codes: 0 listed; 1 a cluster's backup cannot be read, or another error.",
        )
        .args([
            from_option().alias("url"),
            instance_flag(),
            cluster_option("Only the backup of this cluster"),
            crate::progress::quiet_flag(),
        ]);
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    cluster::run(Box::pin(async {
        let console = Console::new(args, false);
        let (store, _) = named_store(args, None).await?;
        let listed = list_backups(
            &store,
            parsed::<ClusterFlag>(args).cluster,
            &Clock::real(),
            &console,
        )
        .await;
        let warnings = console.finish();
        let mut clusters = Vec::new();
        let mut errors = Vec::new();
        for cluster in listed.map_err(explain)? {
            match cluster {
                Ok(cluster) => clusters.push(cluster),
                Err(error) => errors.push(error.to_string()),
            }
        }
        clusters.sort_by_key(|cluster| std::cmp::Reverse(cluster.written));
        let json = json!({
            "url": store.url.to_string(),
            "clusters": clusters.iter().map(cluster_json).collect::<Vec<_>>(),
            "errors": errors,
            "warnings": warnings,
        });
        let texts: Vec<_> = clusters.iter().map(cluster_text).collect();
        output::result(args, &json, &texts.join("\n\n"))?;
        if errors.is_empty() {
            Ok(())
        } else {
            Err(failure(errors.join("; ")))
        }
    }))
}

/// Returns a timestamp in milliseconds, or `None` for 0, which stands for an unset time.
pub(super) fn millis(time: Timestamp) -> Option<i64> {
    Some(time.as_millis()).filter(|millis| *millis > 0)
}

/// The first and the last time that can be restored.
fn times(topic: &ListedTopic) -> Option<(i64, i64)> {
    millis(topic.covered).map(|last| (topic.earliest.as_millis().min(last), last))
}

fn cluster_json(cluster: &ListedCluster) -> Value {
    let topics = cluster.topics.iter().map(|listed| {
        json!({
            "topic": listed.topic.name,
            "topic_id": listed.topic.id.to_string(),
            "partitions": listed.topic.partitions,
            "offsets": listed.offsets,
            "bytes": listed.bytes,
            "generations": listed.generations,
            "earliest_ms": times(listed).map(|(first, _)| first),
            "as_of_ms": millis(listed.covered),
            "deleted_ms": listed.topic.deleted.map(Timestamp::as_millis),
            "opted_out": listed.has_opted_out,
            "damaged": listed.is_damaged,
        })
    });
    json!({
        "cluster_id": cluster.id.to_string(),
        "written_ms": cluster.written.as_millis(),
        "window_start_ms": millis(cluster.horizon),
        "topics": topics.collect::<Vec<_>>(),
    })
}

fn cluster_text(cluster: &ListedCluster) -> String {
    let id = cluster.id;
    let written = with_age(cluster.written.as_millis());
    let topics = if cluster.topics.is_empty() {
        "no topics".to_owned()
    } else {
        topic_table(&cluster.topics)
    };
    format!("cluster {id}, last written {written}\n{topics}")
}

pub(super) fn topic_table(topics: &[ListedTopic]) -> String {
    let rows = topics.iter().map(|listed| {
        let remarks = [
            listed
                .topic
                .deleted
                .map(|time| format!("deleted {}", rfc3339(time.as_millis()))),
            listed
                .has_opted_out
                .then(|| "chronik.remote.backup=false".to_owned()),
            listed
                .is_damaged
                .then(|| "has a damaged manifest".to_owned()),
            (times(listed).is_none() && !listed.has_opted_out && !listed.is_damaged)
                .then(|| "incomplete".to_owned()),
        ];
        let remarks: Vec<_> = remarks.into_iter().flatten().collect();
        let time = |millis: Option<i64>| millis.map_or_else(|| "-".to_owned(), rfc3339);
        vec![
            listed.topic.name.clone(),
            listed.topic.id.to_string(),
            listed.topic.partitions.to_string(),
            listed.offsets.to_string(),
            size(listed.bytes),
            listed.generations.to_string(),
            time(times(listed).map(|(first, _)| first)),
            time(millis(listed.covered)),
            remarks.join(", "),
        ]
    });
    let header = [
        "TOPIC",
        "ID",
        "PARTITIONS",
        "OFFSETS",
        "SIZE",
        "GENERATIONS",
        "FROM",
        "TO",
        "STATE",
    ];
    table(&header, &[2, 3, 4, 5], rows)
}
