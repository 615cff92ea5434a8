//! Counts the records that a change of settings would delete.
//!
//! A count is of offsets, so it includes transaction markers and what compaction has removed. A partition that
//! cannot be counted is reported, and never taken for empty.

use std::collections::BTreeMap;

use serde::Serialize;

use super::retention::Cause;
use crate::api::Call;
use crate::api::topics::{Sizes, leader_bytes, sizes};
use crate::cluster::{Position, Topics, Unavailable};
use crate::error::ApiError;
use chronik_client::lag::NamedPartition;

/// The records that one topic loses for one cause.
#[derive(Serialize)]
pub(super) struct Deletion {
    topic: String,
    cause: &'static str,
    records: i64,
    /// All that the counted partitions have.
    of_records: i64,
    uncounted_partitions: usize,
}

type Offsets = BTreeMap<NamedPartition, i64>;

/// Leaves out what deletes nothing now. The largest deletion is the first.
pub(super) async fn count(
    call: &Call,
    topics: &Topics,
    causes: &BTreeMap<String, Vec<Cause>>,
    unavailable: &mut Unavailable,
) -> Result<Vec<Deletion>, ApiError> {
    // A change has few different causes, however many topics it affects.
    let mut by_cause = BTreeMap::<Cause, Topics>::new();
    for (name, topic) in topics {
        for cause in causes.get(name).into_iter().flatten() {
            (by_cause.entry(*cause).or_default()).insert(name.clone(), topic.clone());
        }
    }
    let mut deletions = Vec::new();
    for (cause, topics) in by_cause {
        let cluster = &call.cluster;
        let starts = cluster.offsets(&topics, Position::Start, unavailable).await;
        let ends = cluster.offsets(&topics, Position::End, unavailable).await;
        let kept = match cause {
            Cause::Untiered => (cluster.offsets(&topics, Position::LocalStart, unavailable)).await,
            Cause::Age(age) => {
                let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                let time = Position::Time(call.clock.wall().as_millis().saturating_sub(age));
                cluster.offsets(&topics, time, unavailable).await
            }
            Cause::Size(limit) => {
                let sizes = sizes(call, None, unavailable).await?;
                kept_by_size(&topics, &sizes, [&starts, &ends], limit)
            }
            Cause::Compaction => ends.clone(),
        };
        for (name, topic) in &topics {
            let mut deletion = Deletion::empty(name, cause);
            for id in topic.partitions.keys() {
                let key = (name.clone(), *id);
                match (starts.get(&key), kept.get(&key), ends.get(&key)) {
                    (Some(start), Some(kept), Some(end)) => {
                        // A search by time finds -1 if all records are older.
                        let kept = if *kept < 0 { end } else { kept.min(end) };
                        deletion.records += (kept - start).max(0);
                        deletion.of_records += (end - start).max(0);
                    }
                    _ => deletion.uncounted_partitions += 1,
                }
            }
            if deletion.records > 0 || deletion.uncounted_partitions > 0 {
                deletions.push(deletion);
            }
        }
    }
    deletions.sort_by_key(|deletion| std::cmp::Reverse(deletion.records));
    Ok(deletions)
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
            },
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
