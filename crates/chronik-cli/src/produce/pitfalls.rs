//! Warns of consumed records that `produce --json` would misplace or lose, or that would be misread.
//!
//! Each warning is printed once, and none stops the command. `chronik topic copy` avoids all three cases.

use std::time::Duration;

use chronik_client::{Client, IfMissing, ProducerRecord};
use chronik_copy::{Partitioner, TopicLimits, has_schema_id};
use chronik_types::words::span;
use chronik_types::{PartitionId, Timestamp};
use tokio::time::timeout;

use super::InputLocation;
use crate::output::note;

/// The longest time for which the lookup of the topic may delay a record.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct Pitfalls<'a> {
    client: &'a Client,
    topic: &'a str,
    /// The topic's partition count and limits. They are read at the first consumed record.
    target: Option<(usize, TopicLimits)>,
    /// The partitioners that put all keys so far into the partitions that the records keep.
    partitioners: Vec<Partitioner>,
    checks_schema_ids: bool,
    checks_retention: bool,
}

impl<'a> Pitfalls<'a> {
    /// `keeps_bytes` is false if the command encodes the records with the schemas of this cluster.
    pub(super) fn new(client: &'a Client, topic: &'a str, keeps_bytes: bool) -> Self {
        Self {
            client,
            topic,
            target: None,
            partitioners: Partitioner::ALL.to_vec(),
            checks_schema_ids: keeps_bytes,
            checks_retention: true,
        }
    }

    /// `partition` is the partition from which the record was consumed, if it keeps that.
    pub(super) async fn check(
        &mut self,
        location: &InputLocation,
        (partition, record): (Option<PartitionId>, &ProducerRecord),
        now: Timestamp,
    ) {
        let topic = self.topic;
        let warn = |text: String| note(&format!("chronik: warning: {location}: {text}"));
        let (count, limits) = match self.target {
            Some(target) => target,
            None => {
                let found = timeout(LOOKUP_WAIT_MAX, self.look_up()).await;
                *self.target.insert(found.ok().flatten().unwrap_or_default())
            }
        };
        if self.checks_schema_ids && has_schema_id(record) {
            self.checks_schema_ids = false;
            warn(
                "this record keeps its schema id, which may mean another schema if it comes from another cluster; \
                 `chronik topic copy` translates ids".to_owned(),
            );
        }
        if let Some((key, partition)) = record
            .key
            .as_ref()
            .filter(|key| !key.is_empty())
            .zip(partition)
            && usize::try_from(partition.get()).is_ok_and(|index| index < count)
            && !self.partitioners.is_empty()
        {
            self.partitioners
                .retain(|partitioner| partitioner.partition(key, count) == partition);
            if self.partitioners.is_empty() {
                warn(format!(
                    "this record keeps partition {partition}, but the clients' default partitioners send its key to \
                     another partition of {topic}; pass --ignore partition, or use `chronik topic copy`"
                ));
            }
        }
        if let Some(retention) = limits
            .exceeded_retention(record.timestamp, now)
            .filter(|_| self.checks_retention)
        {
            self.checks_retention = false;
            warn(format!(
                "this record is older than the retention of {topic}, which is {}, so it may be deleted at the next \
                 check; pass --ignore timestamp",
                span(retention)
            ));
        }
    }

    async fn look_up(&self) -> Option<(usize, TopicLimits)> {
        let topic = self
            .client
            .topic(self.topic, IfMissing::Create)
            .await
            .ok()?;
        let limits = TopicLimits::of(self.client, self.topic).await;
        Some((topic.partitions.len(), limits.unwrap_or_default()))
    }
}
