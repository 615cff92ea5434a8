//! Counts the records that a change of settings would delete.
//!
//! Records are counted as differences between offsets, so the counts include transaction markers and records that
//! compaction has removed. A partition that cannot be counted is reported, and never treated as empty.

use std::collections::BTreeMap;

use chronik_client::Client;
use chronik_client::each_node::{Position, Sizes, Topics, Unavailable, leader_bytes};
use chronik_client::lag::NamedPartition;
use serde::Serialize;

use crate::retention::Cause;
use crate::text;

/// The records that one cause deletes from one topic, or the rows that it deletes from the topic's table.
#[derive(Serialize, Debug)]
pub struct Deletion {
    pub(crate) topic: String,
    cause: &'static str,
    pub(crate) records: i64,
    /// The total number of records in the partitions that could be counted.
    pub(crate) of_records: i64,
    pub(crate) uncounted_partitions: usize,
    pub(crate) text: String,
    #[serde(skip)]
    pub(crate) excess_bytes: u64,
}

type Offsets = BTreeMap<NamedPartition, i64>;

/// Counts the deletions, and returns them with the largest first. A cause that deletes nothing at present is omitted.
pub(crate) async fn count(
    client: &Client,
    topics: &Topics,
    causes: &BTreeMap<String, Vec<Cause>>,
    unavailable: &mut Unavailable,
) -> Vec<Deletion> {
    // Topics are grouped by cause, because even a change that affects many topics has only a few distinct causes.
    let mut by_cause = BTreeMap::<Cause, Topics>::new();
    for (name, topic) in topics {
        for cause in causes.get(name).into_iter().flatten() {
            by_cause
                .entry(*cause)
                .or_default()
                .insert(name.clone(), topic.clone());
        }
    }
    let mut deletions = Vec::new();
    for (cause, topics) in by_cause {
        let cutoff_ms = match cause {
            Cause::Age(age) | Cause::RowAge(age) => client
                .clock()
                .wall()
                .as_millis()
                .saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX))
                .max(0),
            _ => 0,
        };
        let counted = match cause {
            Cause::RowAge(_) => count_rows(client, &topics, cause, cutoff_ms).await,
            _ => count_records(client, &topics, cause, cutoff_ms, unavailable).await,
        };
        for mut deletion in counted
            .into_iter()
            .filter(|deletion| deletion.records > 0 || deletion.uncounted_partitions > 0)
        {
            deletion.text = text::describe(&deletion, cause, cutoff_ms);
            deletions.push(deletion);
        }
    }
    deletions.sort_by_key(|deletion| std::cmp::Reverse(deletion.records));
    deletions
}

async fn count_rows(
    client: &Client,
    topics: &Topics,
    cause: Cause,
    cutoff_ms: i64,
) -> Vec<Deletion> {
    let mut deletions = Vec::new();
    for (name, topic) in topics {
        let mut deletion = Deletion::empty(name, cause);
        match client.inspect_table(name, Some(cutoff_ms)).await {
            Ok(table) => (deletion.records, deletion.of_records) = (table.rows_before, table.rows),
            Err(_) => deletion.uncounted_partitions = topic.partitions.len(),
        }
        deletions.push(deletion);
    }
    deletions
}

async fn count_records(
    client: &Client,
    topics: &Topics,
    cause: Cause,
    cutoff_ms: i64,
    unavailable: &mut Unavailable,
) -> Vec<Deletion> {
    let starts = client
        .offsets_of_all(topics, Position::Start, unavailable)
        .await;
    let ends = client
        .offsets_of_all(topics, Position::End, unavailable)
        .await;
    let mut excess = BTreeMap::new();
    let kept = match cause {
        Cause::Untiered => {
            client
                .offsets_of_all(topics, Position::LocalStart, unavailable)
                .await
        }
        Cause::Age(_) => {
            client
                .offsets_of_all(topics, Position::Time(cutoff_ms), unavailable)
                .await
        }
        Cause::Size(limit) => {
            excess = excess_bytes(
                topics,
                &client.replica_sizes(None, unavailable).await,
                limit,
            );
            // If a partition exceeds the size limit, all its records are counted as deleted. Records differ in size, so
            // even a small excess in bytes can hold almost all of the partition's records.
            let kept = excess.iter().filter_map(|(key, bytes)| {
                let offsets = if *bytes > 0 { &ends } else { &starts };
                Some((key.clone(), *offsets.get(key)?))
            });
            kept.collect()
        }
        Cause::Compaction | Cause::TopicDeleted => ends.clone(),
        Cause::UncleanElection | Cause::RowAge(_) | Cause::FullDisk => starts.clone(),
    };
    // Looks up the offset of each partition's first record, because compaction may have left a gap between the log
    // start offset and that record.
    let firsts = match cause {
        Cause::Age(_) => {
            client
                .offsets_of_all(topics, Position::Time(0), unavailable)
                .await
        }
        _ => Offsets::new(),
    };
    let mut deletions = Vec::new();
    for (name, topic) in topics {
        let mut deletion = Deletion::empty(name, cause);
        for id in topic.partitions.keys() {
            let key = (name.clone(), *id);
            match (starts.get(&key), kept.get(&key), ends.get(&key)) {
                (Some(start), Some(kept), Some(end)) => {
                    let start = firsts.get(&key).map_or(start, |first| first.max(start));
                    // A lookup by timestamp returns -1 if all records are older than the cutoff. In that case, no
                    // record is kept.
                    let kept = if *kept < 0 { end } else { kept.min(end) };
                    deletion.excess_bytes += excess.get(&key).unwrap_or(&0);
                    deletion.records += (kept - start).max(0);
                    deletion.of_records += (end - start).max(0);
                }
                _ => deletion.uncounted_partitions += 1,
            }
        }
        deletions.push(deletion);
    }
    deletions
}

impl Deletion {
    fn empty(topic: &str, cause: Cause) -> Self {
        Self {
            topic: topic.to_owned(),
            cause: match cause {
                Cause::Untiered => "untiered",
                Cause::Age(_) => "age",
                Cause::Size(_) => "size",
                Cause::Compaction => "compaction",
                Cause::UncleanElection => "unclean_election",
                Cause::RowAge(_) => "row_age",
                Cause::FullDisk => "full_disk",
                Cause::TopicDeleted => "topic_deleted",
            },
            text: String::new(),
            excess_bytes: 0,
            records: 0,
            of_records: 0,
            uncounted_partitions: 0,
        }
    }
}

/// Returns the number of bytes by which each partition exceeds `limit`. Partitions of unknown size are omitted.
fn excess_bytes(topics: &Topics, sizes: &Sizes, limit: u64) -> BTreeMap<NamedPartition, u64> {
    let partitions = topics.iter().flat_map(|(name, topic)| {
        topic
            .partitions
            .iter()
            .map(|(id, partition)| ((name.clone(), *id), partition))
    });
    let excess = partitions.filter_map(|(key, partition)| {
        let size = leader_bytes(sizes, &key, partition)?;
        let bytes = u64::try_from(size.local.max(size.remote.unwrap_or(0))).ok()?;
        Some((key, bytes.saturating_sub(limit)))
    });
    excess.collect()
}
