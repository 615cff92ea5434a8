//! Finds the dead letters that would change a key of a compacted topic.
//!
//! A letter is safe only if its key still has the letter's value. Any other would replace a newer value, revive a
//! deleted key, or delete a live one. Out of scope: a key that changes while the redrive runs.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, IfMissing, PartitionRange, Start,
    Stop,
};
use chronik_types::{IsolationLevel, Offset, PartitionId, Timestamp};

/// Where a letter is in its dead-letter topic.
pub(crate) type Position = (PartitionId, Offset);

/// The letters for one compacted topic, by the hash of their key.
#[derive(Default)]
pub(crate) struct Letters(BTreeMap<u64, Key>);

#[derive(Default)]
struct Key {
    /// Each letter with the hash of its value.
    letters: Vec<(Position, u64)>,
    /// The key's newest record in the topic, with the hash of its value.
    current: Option<(PartitionId, Timestamp, u64)>,
}

fn hash(bytes: Option<&Bytes>) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

impl Letters {
    pub(crate) fn add(&mut self, letter: &FetchedRecord) {
        let key = self.0.entry(hash(letter.key.as_ref())).or_default();
        key.letters.push((
            (letter.partition, letter.offset),
            hash(letter.value.as_ref()),
        ));
    }

    /// Reads the whole topic, unless there are no letters.
    pub(crate) async fn superseded(
        mut self,
        client: &Client,
        topic: &str,
    ) -> Result<Vec<Position>, ClientError> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        let described = client.topic(topic, IfMissing::Fail).await?;
        let range = |partition, start| PartitionRange {
            topic: topic.to_owned(),
            partition,
            start,
            stop: Stop::HighWatermark,
        };
        let ranges = described
            .partitions
            .keys()
            .map(|partition| range(*partition, Start::Earliest));
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            max_bytes: 8 << 20,
            ..FetcherOptions::default()
        };
        let mut fetcher =
            Fetcher::open(client.clone(), &ranges.collect::<Vec<_>>(), options.clone()).await?;
        while let Some(record) = fetcher.next().await? {
            // A key is in several partitions if the topic has grown.
            if let Some(key) = self.0.get_mut(&hash(record.key.as_ref()))
                && key.current.is_none_or(|(partition, time, _)| {
                    partition == record.partition || time <= record.timestamp
                })
            {
                key.current = Some((
                    record.partition,
                    record.timestamp,
                    hash(record.value.as_ref()),
                ));
            }
        }
        // An open transaction hides the later records. Any of them may be a newer value.
        let hidden = described.partitions.keys().filter_map(|partition| {
            Some(range(
                *partition,
                Start::Offset(fetcher.position(topic, *partition)?),
            ))
        });
        let hidden: Vec<_> = hidden.collect();
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadUncommitted,
            ..options
        };
        let mut fetcher = Fetcher::open(client.clone(), &hidden, options).await?;
        while let Some(record) = fetcher.next().await? {
            if let Some(key) = self.0.get_mut(&hash(record.key.as_ref())) {
                key.current = None;
            }
        }
        let superseded = self.0.into_values().flat_map(|key| {
            let letters = key.letters.into_iter();
            letters.filter(move |(_, value)| {
                key.current.is_none_or(|(_, _, current)| current != *value)
            })
        });
        Ok(superseded.map(|(position, _)| position).collect())
    }
}
