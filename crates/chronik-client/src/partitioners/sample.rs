//! Reads a few records of a topic, to find out how its producers place keys and compress batches.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::{
    Client, ClientError, Fetcher, FetcherOptions, OffsetSpec, PartitionRange, Start, Stop, Topic,
};
use bytes::Bytes;
use chronik_protocol::Codec;
use chronik_types::{Offset, PartitionId, Timestamp};
use tokio::time::timeout;

use super::Partitioner;

/// The partitions that are read, which are those with the most offsets.
const PARTITIONS_MAX: usize = 16;
/// The offsets that are read at one end of a partition.
const OFFSETS: i64 = 50;
const FETCH_BYTES: i32 = 256 << 10;
/// These limit the memory of a sample, which the console takes inside a node.
const BATCH_BYTES_MAX: usize = 16 << 20;
const HEADERS_MAX: u32 = 10_000;
const KEY_BYTES_MAX: usize = 1024;
/// After this time, a sample has only the records that were read so far.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A sample identifies a partitioner if its keys would match by chance at most once in this many topics.
const ODDS_MIN: f64 = 10_000.0;

/// Which ends of the partitions are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ends {
    Newest,
    Both,
}

#[derive(Debug)]
pub struct Sample {
    pub partition_count: usize,
    pub is_complete: bool,
    /// The partitions in which each key was seen, each with the key's newest timestamp there.
    keys: BTreeMap<Bytes, BTreeMap<PartitionId, Timestamp>>,
    /// The partitioners that put every key where it is.
    pub matching: Vec<Partitioner>,
    /// Whether a key was seen in two partitions, or the topic appears to have grown.
    pub has_split_keys: bool,
    /// A codec that one of the batches has.
    pub codec: Codec,
}

impl Sample {
    pub fn empty(partition_count: usize) -> Self {
        Self {
            partition_count,
            is_complete: true,
            keys: BTreeMap::new(),
            matching: Partitioner::ALL.to_vec(),
            has_split_keys: false,
            codec: Codec::None,
        }
    }

    /// Reads what it can. The user may lack the Read permission on a target, so an error only leaves the sample
    /// smaller.
    pub async fn take(client: &Client, (name, topic): (&str, &Topic), ends: Ends) -> Self {
        let mut sample = Self::empty(topic.partitions.len());
        let read = timeout(TIMEOUT, Box::pin(sample.read(client, (name, topic), ends))).await;
        sample.is_complete = matches!(read, Ok(Ok(())));
        sample.allow_for_growth();
        sample
    }

    async fn read(
        &mut self,
        client: &Client,
        (name, topic): (&str, &Topic),
        ends: Ends,
    ) -> Result<(), ClientError> {
        let all = |spec| {
            topic
                .partitions
                .keys()
                .map(|id| (*id, spec))
                .collect::<Vec<_>>()
        };
        let starts = client
            .list_offsets(name, &all(OffsetSpec::Earliest))
            .await?;
        let latest = client.list_offsets(name, &all(OffsetSpec::Latest)).await?;
        let logs = latest.iter().filter_map(|(id, end)| {
            let start = starts.get(id)?.as_ref()?;
            Some((*id, start.offset.get(), end.as_ref()?.offset.get()))
        });
        let mut logs: Vec<_> = logs.filter(|(_, start, end)| start < end).collect();
        logs.sort_by_key(|(_, start, end)| start - end);
        logs.truncate(PARTITIONS_MAX);
        let range = |partition, start, end| PartitionRange {
            topic: name.to_owned(),
            partition,
            start: Start::Offset(Offset::new(start)),
            stop: Stop::Offset(Offset::new(end)),
        };
        let newest = logs
            .iter()
            .map(|&(id, start, end)| range(id, start.max(end - OFFSETS), end));
        self.read_ranges(client, &newest.collect::<Vec<_>>())
            .await?;
        if ends == Ends::Both {
            logs.retain(|(_, start, end)| end - start > OFFSETS);
            let oldest = logs
                .iter()
                .map(|&(id, start, _)| range(id, start, start + OFFSETS));
            self.read_ranges(client, &oldest.collect::<Vec<_>>())
                .await?;
        }
        Ok(())
    }

    async fn read_ranges(
        &mut self,
        client: &Client,
        ranges: &[PartitionRange],
    ) -> Result<(), ClientError> {
        let options = FetcherOptions {
            partition_max_bytes: FETCH_BYTES,
            batch_memory_max: BATCH_BYTES_MAX,
            headers_max: Some(HEADERS_MAX),
            ..FetcherOptions::default()
        };
        let mut fetcher = Fetcher::open(client.clone(), ranges, options).await?;
        while let Some(record) = fetcher.next().await? {
            if self.codec == Codec::None {
                self.codec = fetcher.codec().unwrap_or_default();
            }
            if let Some(key) = &record.key {
                self.add(key, record.partition, record.timestamp);
            }
        }
        Ok(())
    }

    pub fn add(&mut self, key: &[u8], partition: PartitionId, time: Timestamp) {
        // Some clients treat an empty key like none, and spread its records.
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return;
        }
        let count = self.partition_count;
        self.matching
            .retain(|partitioner| partitioner.partition(key, count) == partition);
        let partitions = self.keys.entry(Bytes::copy_from_slice(key)).or_default();
        let newest = partitions.entry(partition).or_insert(time);
        *newest = time.max(*newest);
        self.has_split_keys |= partitions.len() > 1;
    }

    /// If no partitioner matches, finds those that do if the topic once had fewer partitions.
    pub fn allow_for_growth(&mut self) {
        if self.matching.is_empty() {
            self.matching = Partitioner::ALL
                .into_iter()
                .filter(|partitioner| self.log_odds(*partitioner) >= Some(ODDS_MIN.ln()))
                .collect();
            self.has_split_keys |= !self.matching.is_empty();
        }
    }

    /// If the partitioner may have placed all keys, with a partition count that has only grown over time, the logarithm
    /// of the odds against chance. Any partitioner explains keys in partition 0 by a count of 1.
    pub fn log_odds(&self, partitioner: Partitioner) -> Option<f64> {
        let seen = self.keys.iter().flat_map(|(key, partitions)| {
            partitions
                .iter()
                .map(move |(partition, time)| (key, *partition, *time))
        });
        let mut seen: Vec<_> = seen.collect();
        let mut count = self.partition_count;
        seen.sort_by_key(|(_, partition, time)| Reverse((*time, *partition)));
        let mut log_odds = 0.0;
        for (key, partition, _) in seen {
            let then = (1..=count)
                .rev()
                .find(|then| partitioner.partition(key, *then) == partition)?;
            // A change of the count is free to match any key, so it is no evidence.
            log_odds += if then == count {
                (count as f64).ln()
            } else {
                -(count as f64).ln()
            };
            count = then;
        }
        Some(log_odds)
    }

    /// Whether so many keys contradict every default partitioner that the producers must have their own.
    pub fn has_custom_partitioner(&self) -> bool {
        self.matching.is_empty()
            && (self.partition_count as f64).powf(self.keys.len() as f64) >= ODDS_MIN
    }

    pub fn may_have_keys(&self) -> bool {
        !self.keys.is_empty() || !self.is_complete
    }

    /// The partitioner that the topic's producers use, if the sample has enough keys to show it.
    pub fn identified(&self) -> Option<Partitioner> {
        let odds = (self.partition_count as f64).powf(self.keys.len() as f64);
        match self.matching[..] {
            [only] if odds >= ODDS_MIN => Some(only),
            _ => None,
        }
    }
}
