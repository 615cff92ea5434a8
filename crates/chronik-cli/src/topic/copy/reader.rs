//! Reads the source of a copy: each partition in order, and if necessary all partitions merged by time.

use std::collections::BTreeMap;

use chronik_client::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, PartitionRange, TransactionalBatch,
};
use chronik_types::Timestamp;

/// The most partitions that are merged. Each needs a connection.
pub(super) const MERGED_PARTITIONS_MAX: usize = 500;
/// The bytes that all partitions of a merge fetch together.
const MERGE_FETCH_BYTES: usize = 32 << 20;

type Read = (FetchedRecord, Option<TransactionalBatch>);

pub(super) struct Reader {
    /// One for each partition in a merge, or else one for all.
    fetchers: Vec<Fetcher>,
    /// The next record of each fetcher, by its timestamp and the fetcher's index.
    next: BTreeMap<(Timestamp, usize), Read>,
    /// The fetchers whose next record is not read yet.
    unread: Vec<usize>,
}

impl Reader {
    pub(super) async fn open(
        client: &Client,
        ranges: &[PartitionRange],
        mut options: FetcherOptions,
        is_merged: bool,
    ) -> Result<Self, ClientError> {
        let count = ranges.len().max(1);
        if is_merged {
            let bytes = i32::try_from(MERGE_FETCH_BYTES / count).unwrap_or(i32::MAX);
            options.partition_max_bytes = options.partition_max_bytes.min(bytes);
        }
        let mut fetchers = Vec::new();
        for ranges in ranges.chunks(if is_merged { 1 } else { count }) {
            fetchers.push(Fetcher::open(client.clone(), ranges, options.clone()).await?);
        }
        Ok(Self {
            unread: (0..fetchers.len()).collect(),
            fetchers,
            next: BTreeMap::new(),
        })
    }

    /// Returns the next record with its transaction, or `None` at the end of all ranges.
    pub(super) async fn next(&mut self) -> Result<Option<Read>, ClientError> {
        if let [only] = &mut self.fetchers[..] {
            return Ok(only
                .next()
                .await?
                .map(|record| (record, only.transaction())));
        }
        while let Some(index) = self.unread.pop() {
            let fetcher = &mut self.fetchers[index];
            if let Some(record) = fetcher.next().await? {
                self.next
                    .insert((record.timestamp, index), (record, fetcher.transaction()));
            }
        }
        let earliest = self.next.pop_first();
        self.unread
            .extend(earliest.as_ref().map(|((_, index), _)| *index));
        Ok(earliest.map(|(_, read)| read))
    }
}
