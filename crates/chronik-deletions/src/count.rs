//! Counts the records that a change of settings would delete.
//!
//! A count is of offsets, so it includes transaction markers and what compaction has removed. A partition that
//! cannot be counted is reported, and never taken for empty.

use std::collections::BTreeMap;

use chronik_client::Client;
use chronik_client::each_node::{Position, Sizes, Topics, Unavailable, leader_bytes};
use chronik_client::lag::NamedPartition;
use serde::Serialize;

use crate::retention::Cause;
use crate::text;

/// The records that one topic loses for one cause, or the rows that its table loses.
#[derive(Serialize, Debug)]
pub struct Deletion {
    pub(crate) topic: String,
    cause: &'static str,
    pub(crate) records: i64,
    /// All that the counted partitions have.
    pub(crate) of_records: i64,
    pub(crate) uncounted_partitions: usize,
    pub(crate) text: String,
}

type Offsets = BTreeMap<NamedPartition, i64>;

/// Leaves out what deletes nothing now. The largest deletion is the first.
pub(crate) async fn count(
    client: &Client,
    topics: &Topics,
    causes: &BTreeMap<String, Vec<Cause>>,
    unavailable: &mut Unavailable,
) -> Vec<Deletion> {
    // A change has few different causes, however many topics it affects.
    let mut by_cause = BTreeMap::<Cause, Topics>::new();
    for (name, topic) in topics {
        for cause in causes.get(name).into_iter().flatten() {
            (by_cause.entry(*cause).or_default()).insert(name.clone(), topic.clone());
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
        Cause::Size(limit) => kept_by_size(
            topics,
            &client.replica_sizes(None, unavailable).await,
            [&starts, &ends],
            limit,
        ),
        Cause::Compaction | Cause::TopicDeleted => ends.clone(),
        Cause::UncleanElection | Cause::RowAge(_) => starts.clone(),
    };
    // Compaction may have removed the offsets before a partition's first record.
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
                    // A search by time finds -1 if all records are older.
                    let kept = if *kept < 0 { end } else { kept.min(end) };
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
                Cause::TopicDeleted => "topic_deleted",
            },
            text: String::new(),
            records: 0,
            of_records: 0,
            uncounted_partitions: 0,
        }
    }
}

/// The first offset that each partition keeps within `limit` bytes, if all its records have one size.
fn kept_by_size(
    topics: &Topics,
    sizes: &Sizes,
    [starts, ends]: [&Offsets; 2],
    limit: u64,
) -> Offsets {
    let kept = ends.iter().filter_map(|(key, end)| {
        let partition = topics.get(&key.0)?.partitions.get(&key.1)?;
        let size = leader_bytes(sizes, key, partition)?;
        let bytes = i128::from(size.local.max(size.remote.unwrap_or(0)).max(1));
        let records = i128::from(end - starts.get(key)?);
        let kept = records * i128::from(limit).min(bytes) / bytes;
        Some((key.clone(), end - i64::try_from(kept).ok()?))
    });
    kept.collect()
}
