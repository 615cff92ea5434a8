//! The default partitioners of the common clients.

mod sample;

use crate::{Client, Topic, partition_for_key};
use chronik_types::PartitionId;

pub use sample::{Ends, Sample};

/// A function from a key to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Partitioner {
    /// Murmur2, which the Java client, franz-go, kafka-python and KafkaJS use.
    Java,
    /// CRC-32, which librdkafka and the clients that wrap it use.
    Librdkafka,
    /// FNV-1a, which Sarama and kafka-go use.
    Sarama,
}

impl Partitioner {
    /// All partitioners, the most common first.
    pub const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::Sarama];

    /// The name in options and output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::Sarama => "sarama",
        }
    }

    /// The partitioner with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Finds the partitioner that has placed a topic's newest keys: the Java client's if they allow for it, or if the
    /// user may not read them. The error says why it is unknown.
    pub async fn of_topic(client: &Client, name: &str, topic: &Topic) -> Result<Self, String> {
        let first = Self::possible_in(client, name, topic)
            .await?
            .first()
            .copied();
        first.ok_or_else(|| {
            format!("the keys in {name} are not all where one default partitioner puts them")
        })
    }

    /// The partitioners that may have placed a topic's newest keys.
    pub async fn possible_in(
        client: &Client,
        name: &str,
        topic: &Topic,
    ) -> Result<Vec<Self>, String> {
        /// Kafka's code of the ACL operation Read.
        const READ_OPERATION: i8 = 3;
        if topic.partitions.len() == 1 {
            return Ok(Self::ALL.to_vec());
        }
        let rights = client
            .topic_rights(&[name.to_owned()])
            .await
            .unwrap_or_default();
        if rights.values().any(|rights| rights.lacks(READ_OPERATION)) {
            return Ok(Self::ALL.to_vec());
        }
        let sample = Sample::take(client, (name, topic), Ends::Newest).await;
        if sample.matching.is_empty() && !sample.has_custom_partitioner() {
            // There are too few keys to prove that the topic has grown.
            Ok(Self::ALL
                .into_iter()
                .filter(|known| sample.log_odds(*known).is_some())
                .collect())
        } else if !sample.is_complete && sample.matching.len() > 1 {
            Err(format!("the newest keys in {name} cannot be read"))
        } else {
            Ok(sample.matching)
        }
    }

    /// The partition of a key in a topic with `count` partitions.
    pub fn partition(self, key: &[u8], count: usize) -> PartitionId {
        let count = i32::try_from(count).unwrap_or(i32::MAX).max(1);
        match self {
            Self::Java => partition_for_key(key, count),
            Self::Librdkafka => {
                PartitionId::new((crc32fast::hash(key) % count.unsigned_abs()).cast_signed())
            }
            Self::Sarama => {
                let hash = key.iter().fold(0x811c_9dc5_u32, |hash, byte| {
                    (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
                });
                // Sarama takes the remainder of the signed hash, and then drops its sign.
                PartitionId::new((hash.cast_signed() % count).abs())
            }
        }
    }
}
