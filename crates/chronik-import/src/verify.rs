//! Compares the records of the copied topics at the source and the target.
//!
//! Offsets that are not copied yet count as lag, and offsets that retention has deleted on one side are ignored. After
//! a promotion, new records at the target are ignored too, but new records at the source count as a difference.

mod compare;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::migration::Migration;
use crate::reader::ReadError;
use crate::route::{Bounds, Partition};
use crate::topic_copy::TopicCopy;
use compare::{Comparison, Found, Log};

const PARTITIONS_AT_ONCE: usize = 8;
/// How often a comparison may restart because retention has deleted the records that it was reading.
const RESTARTS_MAX: usize = 20;

/// The first position at which a topic and its copy differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// The topic.
    pub topic: String,
    /// The partition and the offset; `None` if the topic differs as a whole.
    pub position: Option<(i32, i64)>,
    /// What differs.
    pub what: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, what, .. } = self;
        match self.position {
            Some((partition, offset)) => {
                write!(f, "{topic}-{partition} at offset {offset}: {what}")
            }
            None => write!(f, "{topic}: {what}"),
        }
    }
}

/// The result for one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicVerdict {
    /// The number of records that were found equal.
    pub records: u64,
    /// The number of offsets that are not copied yet.
    pub lag: u64,
    /// The first difference of the first partition that has one.
    pub difference: Option<Difference>,
}

impl TopicVerdict {
    fn add(&mut self, other: Self) {
        self.records += other.records;
        self.lag += other.lag;
        self.difference = self
            .difference
            .take()
            .into_iter()
            .chain(other.difference)
            .min();
    }
}

impl Migration<'_> {
    /// Compares the topics, and returns the result for each by name. Fails if a partition cannot be read.
    pub async fn verify(
        &self,
        topics: &[Arc<TopicCopy>],
    ) -> Result<BTreeMap<String, TopicVerdict>, Error> {
        let mut verdicts = BTreeMap::<String, TopicVerdict>::new();
        for topic in topics {
            let verdict = verdicts.entry(topic.name.clone()).or_default();
            verdict.difference = (!topic.is_at_source).then(|| Difference {
                topic: topic.name.clone(),
                position: None,
                what: "the source has deleted the topic that was copied".to_owned(),
            });
        }
        let mut partitions = Partition::all_of(topics);
        partitions.retain(|partition| partition.topic.is_at_source);
        let bounds = both_bounds(&self.source, &self.target, &partitions).await?;
        let total = partitions.len();
        let mut done = 0;
        let mut waiting = partitions.into_iter().zip(bounds);
        let mut running = JoinSet::new();
        loop {
            for (partition, bounds) in waiting.by_ref().take(PARTITIONS_AT_ONCE - running.len()) {
                let source = self.source.clone();
                let target = self.target.clone();
                running.spawn(async move {
                    let verdict = verify_partition(&source, &target, &partition, bounds).await;
                    (partition, verdict)
                });
            }
            let Some(joined) = running.join_next().await else {
                return Ok(verdicts);
            };
            let (partition, verdict) = joined.expect("a comparison does not panic");
            let topic = verdicts.entry(partition.topic.name.clone());
            topic.or_default().add(verdict?);
            done += 1;
            self.observer.verifying(done, total);
        }
    }
}

/// Returns the source's and the target's offsets. The target is read first, so that a running copy never appears to be
/// ahead of the source.
async fn both_bounds(
    source: &Endpoint,
    target: &Endpoint,
    partitions: &[Partition],
) -> Result<Vec<(Bounds, Bounds)>, Error> {
    let has_copy = |partition: &Partition| partition.id.get() < partition.topic.target_partitions;
    let copied: Vec<_> = partitions
        .iter()
        .filter(|partition| has_copy(partition))
        .cloned()
        .collect();
    let mut copies = target.bounds(&copied).await?.into_iter();
    let originals = partitions.iter().zip(source.bounds(partitions).await?);
    let both = originals.map(|(partition, original)| {
        let copy = has_copy(partition).then(|| copies.next()).flatten();
        (original, copy.unwrap_or_default())
    });
    Ok(both.collect())
}

async fn verify_partition(
    source: &Endpoint,
    target: &Endpoint,
    partition: &Partition,
    mut bounds: (Bounds, Bounds),
) -> Result<TopicVerdict, Error> {
    let topic = &partition.topic;
    let mut equal_below = 0;
    let mut records = 0;
    for _ in 0..RESTARTS_MAX {
        let (original, copy) = bounds;
        let copied_end = if topic.is_promoted() {
            topic
                .promoted_end(partition.id.get())
                .unwrap_or(original.end)
        } else {
            copy.end
        };
        let comparison = Comparison {
            partition,
            source: Log {
                endpoint: source,
                bounds: original,
            },
            target: Log {
                endpoint: target,
                bounds: copy,
            },
            range: original.start.max(copy.start)..original.end.min(copy.end).min(copied_end),
            equal_below: &mut equal_below,
            records: &mut records,
        };
        let compared = match topic.tombstone_retention {
            Some(_) => Box::pin(comparison.by_key()).await,
            None => Box::pin(comparison.by_offset()).await,
        };
        let found = match compared {
            Ok(found) => {
                found.or_else(|| bounds_difference(topic.is_promoted(), original, copy, copied_end))
            }
            Err(ReadError::Failed(text)) => {
                return Err(Error::Failed(format!("{partition}: {text}")));
            }
            Err(ReadError::Trimmed) => {
                bounds = both_bounds(source, target, std::slice::from_ref(partition)).await?[0];
                continue;
            }
        };
        let lag = u64::try_from(original.end - copied_end.max(original.start)).unwrap_or(0);
        return Ok(TopicVerdict {
            records,
            lag: if topic.is_promoted() { 0 } else { lag },
            difference: found.map(|(offset, what)| Difference {
                topic: topic.name.clone(),
                position: Some((partition.id.get(), offset)),
                what,
            }),
        });
    }
    Err(Error::Failed(format!(
        "{partition}: retention deletes its records faster than they can be compared"
    )))
}

/// Returns a difference that is evident from the start and end offsets alone.
fn bounds_difference(is_promoted: bool, original: Bounds, copy: Bounds, copied_end: i64) -> Found {
    let (offset, what) = if copied_end > original.end {
        (original.end, "the source was truncated here")
    } else if copied_end > copy.end {
        (copy.end, "the target has lost the records from here on")
    } else if is_promoted && original.end > copied_end {
        (copied_end, "the source was written to after the promotion")
    } else if !is_promoted && copy.start > original.start {
        (original.start, "the target's log starts later")
    } else {
        return None;
    };
    Some((offset, what.to_owned()))
}
