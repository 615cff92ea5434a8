//! Chooses the partition of a key as the topic's other producers do. A tombstone in another partition deletes nothing.

use chronik_client::{Client, IfMissing};
use chronik_copy::Partitioner;
use chronik_types::PartitionId;

use crate::cluster;

pub(super) struct Placement<'a> {
    client: &'a Client,
    topic: &'a str,
    /// The value of `--partitioner`.
    chosen: Option<Partitioner>,
    /// The partitioner and the partition count at the first key.
    found: Option<(Partitioner, usize)>,
}

impl<'a> Placement<'a> {
    pub(super) const fn new(
        client: &'a Client,
        topic: &'a str,
        chosen: Option<Partitioner>,
    ) -> Self {
        Self {
            client,
            topic,
            chosen,
            found: None,
        }
    }

    pub(super) async fn partition(&mut self, key: &[u8]) -> Result<PartitionId, String> {
        let (partitioner, count) = match self.found {
            Some(found) => found,
            None => {
                let found = Box::pin(self.look_up()).await?;
                *self.found.insert(found)
            }
        };
        // The producer refreshes the metadata, so a long run follows a topic that grows.
        let current = self
            .client
            .cluster()
            .topics
            .get(self.topic)
            .map(|topic| topic.partitions.len());
        Ok(partitioner.partition(key, count.max(current.unwrap_or(0))))
    }

    async fn look_up(&self) -> Result<(Partitioner, usize), String> {
        let name = self.topic;
        let topic = self.client.topic(name, IfMissing::Create).await;
        let topic = topic.map_err(|error| cluster::words(&error))?;
        let count = topic.partitions.len();
        let partitioner = match self.chosen {
            None => Partitioner::of_topic(self.client, name, &topic).await,
            Some(chosen) => Ok(chosen),
        };
        let unknown = |cause| {
            format!(
                "{cause}, so this key's partition is unknown. Pass --partition, or --partitioner"
            )
        };
        Ok((partitioner.map_err(unknown)?, count))
    }
}
