//! Counts the events in which a log with schema ids or producer epochs may have lost records. Such an event is a
//! salvage (which drops corrupt batches), an unclean election or a recreation of the partition.
//!
//! A lost id must never be assigned again, but the log cannot show which ids were lost. After a loss, the log's
//! coordinator therefore skips all ids that the log may have held (I17). Each count is stored as a configuration of the
//! metadata log, which no client can read:
//!
//! ```text
//! chronik.lost.TOPIC_ID.PARTITION = 1;COUNT;LEADER_EPOCH
//! ```
//! The fields are the format version, the number of losses, and the first leader epoch in which no record was lost.

use chronik_types::{LeaderEpoch, PartitionId, TRANSACTION_STATE, TopicId, TopicName};

use crate::error::ItemResult;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use crate::registry_topic::{self, metadata_log};
use crate::request::{AlterConfigOp, ConfigAlteration};

const PREFIX: &str = "chronik.lost.";

/// How often one partition may have lost records, and in which leader epochs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Losses {
    /// The number of losses, which is at least 1.
    pub count: u32,
    /// Only records with a leader epoch below this one were lost.
    pub before_epoch: LeaderEpoch,
}

impl Losses {
    fn parse(text: &str) -> Option<Self> {
        let (count, epoch) = text.strip_prefix("1;")?.split_once(';')?;
        Some(Self {
            count: count.parse().ok()?,
            before_epoch: LeaderEpoch::new(epoch.parse().ok()?),
        })
    }
}

impl MetadataImage {
    /// Returns the partition's losses, or `None` if it has lost no records or its topic stores neither schema ids nor
    /// producer epochs.
    #[must_use]
    pub fn record_losses(&self, topic: TopicId, partition: PartitionId) -> Option<Losses> {
        Losses::parse(self.config(&metadata_log(), &name(topic, partition))?)
    }
}

/// Whether the topic stores ids that must never be reused: schema ids, or the producer epochs of transactional ids.
#[must_use]
pub fn holds_ids(topic: &TopicName) -> bool {
    [registry_topic::TOPIC, TRANSACTION_STATE].contains(&topic.as_str())
}

/// Builds the configuration change that increments the loss count before a salvage.
#[must_use]
pub fn alteration(topic: TopicId, partition: PartitionId) -> ConfigAlteration {
    ConfigAlteration {
        resource: metadata_log(),
        ops: vec![(
            name(topic, partition),
            AlterConfigOp::Append(Some(String::new())),
        )],
        replace: false,
    }
}

/// Returns the records for a change built by [`alteration`], or `None` for any other configuration change.
pub(crate) fn decide(
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Option<ItemResult<Vec<MetadataRecord>>> {
    let ([(name, _)], true) = (&alteration.ops[..], alteration.resource == metadata_log()) else {
        return None;
    };
    let (topic, partition) = name.strip_prefix(PREFIX)?.split_once('.')?;
    let topic = TopicId::new(topic.parse().ok()?);
    let partition = PartitionId::new(partition.parse().ok()?);
    let state = image.topic_by_id(topic)?.partition(partition)?;
    let epoch = state.leader_epoch.next();
    Some(Ok(vec![increment_record(image, topic, partition, epoch)]))
}

/// Appends a record that increments the loss count for each unclean election and each recreation in `records`.
pub(crate) fn add_for_unclean_elections(image: &MetadataImage, records: &mut Vec<MetadataRecord>) {
    let loss = |record: &MetadataRecord| {
        let MetadataRecord::PartitionChanged {
            topic,
            partition,
            registration,
        } = record
        else {
            return None;
        };
        let epoch = registration.unclean_epoch?;
        let known = image
            .topic_by_id(*topic)
            .filter(|known| holds_ids(&known.name))?;
        let is_new = known.partition(*partition)?.unclean_epoch != Some(epoch);
        is_new.then(|| increment_record(image, *topic, *partition, epoch))
    };
    let losses: Vec<_> = records.iter().filter_map(loss).collect();
    records.extend(losses);
}

fn increment_record(
    image: &MetadataImage,
    topic: TopicId,
    partition: PartitionId,
    before_epoch: LeaderEpoch,
) -> MetadataRecord {
    let count = image
        .record_losses(topic, partition)
        .map_or(1, |losses| losses.count.saturating_add(1));
    MetadataRecord::ConfigChanged {
        resource: metadata_log(),
        name: name(topic, partition),
        value: Some(format!("1;{count};{before_epoch}")),
    }
}

fn name(topic: TopicId, partition: PartitionId) -> String {
    format!("{PREFIX}{topic}.{partition}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_count_of_version_1_is_read() {
        let losses = Losses {
            count: 2,
            before_epoch: LeaderEpoch::new(7),
        };
        assert_eq!(Losses::parse("1;2;7"), Some(losses));
    }
}
