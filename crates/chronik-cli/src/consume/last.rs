//! `--last N`: the newest records of several partitions.
//!
//! Compaction and transactions leave gaps in the offsets, so each partition is read backwards in growing ranges until
//! it has yielded N records. Records of different partitions are ordered by timestamp, and records of one partition by
//! offset.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use chronik_client::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
};
use chronik_types::{Offset, PartitionId};

use super::selection::Selection;

/// The number of partitions that are read together. It limits memory use, because up to N records are buffered for each
/// of them.
const PARTITIONS_AT_ONCE: usize = 16;

/// A partition and the offsets that it holds.
pub(crate) type Bounds = (String, PartitionId, Range<Offset>);

/// Returns the newest `count` matching records, oldest first.
pub(crate) async fn newest(
    client: &Client,
    partitions: &[Bounds],
    count: usize,
    options: &FetcherOptions,
    selection: &mut Selection,
) -> Result<VecDeque<FetchedRecord>, ClientError> {
    let mut newest = VecDeque::new();
    for some in partitions.chunks(PARTITIONS_AT_ONCE) {
        let mut tails = tails(client, some, count, options, selection).await?;
        tails.push(newest);
        newest = merge(tails, count);
    }
    Ok(newest)
}

/// The last `count` records of each partition.
async fn tails(
    client: &Client,
    partitions: &[Bounds],
    count: usize,
    options: &FetcherOptions,
    selection: &mut Selection,
) -> Result<Vec<VecDeque<FetchedRecord>>, ClientError> {
    let mut unread = partitions.to_vec();
    let mut tails = vec![VecDeque::new(); partitions.len()];
    let mut width = i64::try_from(count).unwrap_or(i64::MAX);
    loop {
        let mut ranges = Vec::new();
        let mut indexes = BTreeMap::new();
        for (index, (topic, partition, offsets)) in unread.iter_mut().enumerate() {
            if offsets.is_empty() || tails[index].len() >= count {
                continue;
            }
            let start = Offset::new(offsets.end.get().saturating_sub(width)).max(offsets.start);
            ranges.push(PartitionRange {
                topic: topic.clone(),
                partition: *partition,
                start: Start::Offset(start),
                stop: Stop::Offset(std::mem::replace(&mut offsets.end, start)),
            });
            indexes.insert((partitions[index].0.as_str(), *partition), index);
        }
        if ranges.is_empty() {
            return Ok(tails);
        }
        let mut older = vec![VecDeque::new(); partitions.len()];
        let mut fetcher = Fetcher::open(client.clone(), &ranges, options.clone()).await?;
        while let Some(record) = fetcher.next().await? {
            let (record, decodings) = selection.decode(record).await;
            if !selection.matches(&record, &decodings) {
                continue;
            }
            let index = indexes[&(&*record.topic, record.partition)];
            older[index].push_back(record.detached());
            if older[index].len() + tails[index].len() > count {
                older[index].pop_front();
            }
        }
        for (tail, mut older) in tails.iter_mut().zip(older) {
            older.append(tail);
            *tail = older;
        }
        width = width.saturating_mul(4);
    }
}

/// Merges the lists into their newest `count` records, oldest first.
fn merge(mut lists: Vec<VecDeque<FetchedRecord>>, count: usize) -> VecDeque<FetchedRecord> {
    let mut merged = VecDeque::new();
    while merged.len() < count {
        let lists = lists.iter_mut();
        let newest = lists.max_by_key(|list| list.back().map(|record| record.timestamp));
        match newest.and_then(VecDeque::pop_back) {
            Some(record) => merged.push_front(record),
            None => break,
        }
    }
    merged
}
