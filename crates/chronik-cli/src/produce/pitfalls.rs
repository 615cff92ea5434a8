//! Stops `produce --json` at a consumed record whose key it would misplace, or that consumers would decode with another
//! schema. What is merely possible gets one warning. `chronik topic copy` avoids all of these cases.

use std::time::Duration;

use chronik_client::{Client, IfMissing, ProducerRecord};
use chronik_copy::{Partitioner, SchemaCheck, TopicLimits, has_schema_id};
use chronik_types::words::span;
use chronik_types::{PartitionId, Timestamp};
use tokio::time::timeout;

use super::InputLocation;
use crate::connection::Target;
use crate::output::note;

/// The longest time for which the lookup of the topic may delay a record.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct Pitfalls<'a> {
    client: &'a Client,
    topic: &'a str,
    cluster: &'a Target,
    /// The topic's partition count and limits. They are read at the first consumed record.
    target: Option<(usize, TopicLimits)>,
    /// The partitioners that fit the topic's keys and the records so far. They are looked up at the first key. None
    /// fits if the topic's application has its own.
    partitioners: Option<Vec<Partitioner>>,
    /// Whether the cluster's registry is still to be found, at the first record with a schema id.
    seeks_registry: bool,
    schemas: Option<SchemaCheck>,
    checks_retention: bool,
}

impl<'a> Pitfalls<'a> {
    /// `keeps_bytes` is false if the command encodes the records with the schemas of this cluster.
    pub(super) fn new(
        (client, topic): (&'a Client, &'a str),
        cluster: &'a Target,
        keeps_bytes: bool,
    ) -> Self {
        Self {
            client,
            topic,
            target: None,
            partitioners: None,
            cluster,
            seeks_registry: keeps_bytes,
            schemas: None,
            checks_retention: true,
        }
    }

    /// `source` is the topic from which the record was consumed, and `partition` its partition if it keeps that.
    pub(super) async fn check(
        &mut self,
        location: &InputLocation,
        (source, partition, record): (Option<&str>, Option<PartitionId>, &ProducerRecord),
        now: Timestamp,
    ) -> Result<(), String> {
        let topic = self.topic;
        let warn = |text: String| note(&format!("chronik: warning: {location}: {text}"));
        let (count, limits) = match self.target {
            Some(target) => target,
            None => {
                let found = timeout(LOOKUP_WAIT_MAX, self.look_up()).await;
                *self.target.insert(found.ok().flatten().unwrap_or_default())
            }
        };
        if self.seeks_registry && has_schema_id(record) {
            self.seeks_registry = false;
            let registry = Box::pin(self.cluster.registry.connect_if_present(self.cluster)).await;
            let registry = registry
                .map_err(|failure| format!("{}; --force needs no registry", failure.message))?;
            self.schemas = registry.map(SchemaCheck::new);
            warn(
                "this record keeps its schema id, which may mean another schema if it comes from another cluster; \
                 `chronik topic copy` translates ids".to_owned(),
            );
        }
        if let Some(schemas) = &mut self.schemas {
            let checked = schemas
                .check([source.unwrap_or(topic), topic], record)
                .await;
            checked.map_err(|cause| {
                format!("{cause}. Use `chronik topic copy`, which translates ids, or pass --force")
            })?;
        }
        if let Some((key, partition)) = record
            .key
            .as_ref()
            .filter(|key| !key.is_empty())
            .zip(partition)
            && usize::try_from(partition.get()).is_ok_and(|index| index < count)
        {
            if self.partitioners.is_none() {
                self.partitioners = Some(Box::pin(self.possible_partitioners()).await?);
            }
            let partitioners = self.partitioners.get_or_insert_default();
            let has_default = !partitioners.is_empty();
            partitioners.retain(|partitioner| partitioner.partition(key, count) == partition);
            if has_default && partitioners.is_empty() {
                return Err(format!(
                    "this record would keep partition {partition}, but other producers send its key \
                     to another partition of {topic}. Pass --ignore partition, or --force if the application has its \
                     own partitioner"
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
        Ok(())
    }

    async fn possible_partitioners(&self) -> Result<Vec<Partitioner>, String> {
        let topic = self.client.topic(self.topic, IfMissing::Create).await;
        let topic = topic.map_err(|error| crate::cluster::words(&error))?;
        let possible = Partitioner::possible_in(self.client, self.topic, &topic).await;
        possible.map_err(|cause| format!("{cause}; --force keeps the partitions unchecked"))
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
