//! Reads the records of the given partitions, one record at a time.
//!
//! ```text
//! cursors without data ─ by leader ─► Fetch (one per node) ─► batches ─► CRC, decode ─► records
//! ```
//! Guarantees: each record of a partition is returned once, in offset order. No record is returned from below the start
//! offset, or from the stop offset onwards. The future of `next` may be dropped without losing records. Batches are
//! decompressed one at a time, up to a size limit. The fetcher skips transaction markers, and with `read_committed` it
//! also skips aborted batches. The read position advances past everything that is skipped.
//! Out of scope: consumer groups, fetch sessions, reading ahead, order between partitions.

mod aborted;
mod cursor;
mod flight;
mod headers;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::{BatchError, BatchHeader, Codec, RecordHeader, RecordIter};
use chronik_types::{CollectBTree, IsolationLevel, Offset, PartitionId, Timestamp};

use crate::ClientError;
use crate::backoff::Retry;
use crate::client::{Client, OffsetSpec};
use crate::pool::Pool;
pub use aborted::AbortedTransactions;
use cursor::Cursor;
pub use cursor::check_crc;
use flight::InFlightFetch;

/// How a fetcher behaves.
#[derive(Clone, Debug)]
pub struct FetcherOptions {
    /// How long the server waits for `min_bytes`.
    pub max_wait: Duration,
    /// The number of bytes that the server waits for before it responds.
    pub min_bytes: i32,
    /// The maximum size of a response; a single batch may be larger.
    pub max_bytes: i32,
    /// The maximum size of each partition's data in a response; a single batch may be larger.
    pub partition_max_bytes: i32,
    /// The maximum size of a decompressed batch.
    pub batch_memory_max: usize,
    /// The maximum number of headers per record. If a record has more headers, its batch fails with
    /// [`BatchError::OverBudget`]. Setting a limit causes each batch to be decompressed twice.
    pub headers_max: Option<u32>,
    /// The isolation level. With `read_committed`, the last stable offset counts as the end of a partition. This also
    /// applies when [`Start`] and [`Stop`] are resolved to offsets.
    pub isolation: IsolationLevel,
    /// Whether transaction markers and aborted records are returned too. Use [`Fetcher::transaction`] to distinguish
    /// them from committed records.
    pub shows_transactions: bool,
    /// Whether to check each response's list of aborted transactions. The fetch fails with [`ClientError::AbortedList`]
    /// if Java's consumer and librdkafka would disagree on which records are aborted.
    pub checks_aborted_list: bool,
}

impl Default for FetcherOptions {
    /// By default, the server waits up to 500 ms for at least 1 byte. A response holds up to 32 MiB, and up to 4 MiB
    /// per partition. A decompressed batch may take 256 MiB, and a record may have any number of headers. The isolation
    /// level is `read_uncommitted`.
    fn default() -> Self {
        Self {
            max_wait: Duration::from_millis(500),
            min_bytes: 1,
            max_bytes: 32 << 20,
            partition_max_bytes: 4 << 20,
            batch_memory_max: 256 << 20,
            headers_max: None,
            isolation: IsolationLevel::ReadUncommitted,
            shows_transactions: false,
            checks_aborted_list: false,
        }
    }
}

/// Where reading starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// At this offset.
    Offset(Offset),
    /// At the log start offset.
    Earliest,
    /// At the current end of the partition.
    Latest,
    /// At the first record with this timestamp or a later one, or at the end if there is none.
    Time(Timestamp),
}

/// Where reading stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// Reading never stops, and waits for new records.
    Never,
    /// Before this offset.
    Offset(Offset),
    /// At the high watermark that the partition has when the fetcher is opened.
    HighWatermark,
    /// Before the first record with this timestamp or a later one, or at the high watermark if there is none.
    Time(Timestamp),
}

/// A partition to read, and the positions at which reading starts and stops.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRange {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// Where to start.
    pub start: Start,
    /// Where to stop.
    pub stop: Stop,
}

/// A record that was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedRecord {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: PartitionId,
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// Its key.
    pub key: Option<Bytes>,
    /// Its payload.
    pub value: Option<Bytes>,
    /// Its headers in order.
    pub headers: Vec<RecordHeader>,
}

impl FetchedRecord {
    /// Returns a copy of the record that does not keep the whole fetch response in memory.
    #[must_use]
    pub fn detached(mut self) -> Self {
        let headers = self.headers.iter_mut();
        let headers = headers.flat_map(|header| [Some(&mut header.key), header.value.as_mut()]);
        let parts = headers.chain([self.key.as_mut(), self.value.as_mut()]);
        for bytes in parts.flatten() {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self
    }
}

/// The transaction details of a record's batch. A batch has these details only if a transactional producer or a
/// transaction coordinator wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionalBatch {
    /// The producer's id.
    pub producer_id: i64,
    /// Whether the record is the marker that ends the transaction.
    pub is_marker: bool,
    /// Whether the transaction was aborted. This is known only with `read_committed`.
    pub is_aborted: bool,
}

/// A topic and partition, cheap to clone.
type Key = (Arc<str>, PartitionId);

/// A fetched batch that is not decompressed yet.
#[derive(Debug)]
struct Buffered {
    key: Key,
    header: BatchHeader,
    batch: Bytes,
    /// Whether it belongs to an aborted transaction.
    is_aborted: bool,
}

/// Reads partitions.
#[derive(Debug)]
pub struct Fetcher {
    client: Client,
    pool: Pool,
    options: FetcherOptions,
    cursors: BTreeMap<Key, Cursor>,
    flights: Vec<InFlightFetch>,
    /// The fetched batches that are not decompressed yet.
    batches: VecDeque<Buffered>,
    open: Option<(Key, RecordIter)>,
    /// Whether the batch in `open` belongs to an aborted transaction.
    is_open_aborted: bool,
    retry: Retry,
}

impl Fetcher {
    /// Resolves the start and stop offsets. Reading begins with [`Self::next`].
    pub fn open(
        client: Client,
        ranges: &[PartitionRange],
        options: FetcherOptions,
    ) -> BoxFuture<'_, Result<Self, ClientError>> {
        Box::pin(async move {
            let mut topics: BTreeMap<&str, Vec<&PartitionRange>> = BTreeMap::new();
            for range in ranges {
                topics.entry(&range.topic).or_default().push(range);
            }
            let mut cursors = BTreeMap::new();
            let isolation = options.isolation;
            for (topic, ranges) in topics {
                let shared: Arc<str> = topic.into();
                let starts = look_up(&client, topic, &ranges, isolation, |range| {
                    match range.start {
                        Start::Offset(_) => None,
                        Start::Earliest => Some(OffsetSpec::Earliest),
                        Start::Latest => Some(OffsetSpec::Latest),
                        Start::Time(time) => Some(OffsetSpec::At(time)),
                    }
                });
                let starts = starts.await?;
                let stops = look_up(&client, topic, &ranges, isolation, |range| {
                    match range.stop {
                        Stop::Never | Stop::Offset(_) => None,
                        Stop::HighWatermark => Some(OffsetSpec::Latest),
                        Stop::Time(time) => Some(OffsetSpec::At(time)),
                    }
                });
                let stops = stops.await?;
                for range in ranges {
                    let position = match range.start {
                        Start::Offset(offset) => offset,
                        _ => starts[&range.partition],
                    };
                    let stop = match range.stop {
                        Stop::Never => None,
                        Stop::Offset(offset) => Some(offset),
                        _ => Some(stops[&range.partition]),
                    };
                    // Fail if the start offset is beyond the end of the partition. Otherwise the partition would appear
                    // to be fully read.
                    if range.stop == Stop::HighWatermark
                        && stop.is_some_and(|end| position > end)
                        && is_past_high_watermark(&client, range, position, isolation).await?
                    {
                        return Err(ClientError::OffsetOutOfRange {
                            topic: topic.to_owned(),
                            partition: range.partition,
                            offset: position,
                        });
                    }
                    let key = (Arc::clone(&shared), range.partition);
                    cursors.insert(key, Cursor::new(position, stop));
                }
            }
            Ok(Self {
                pool: Pool::new(client.options().connection.clone()),
                retry: client.retry(),
                client,
                options,
                cursors,
                flights: Vec::new(),
                batches: VecDeque::new(),
                open: None,
                is_open_aborted: false,
            })
        })
    }

    /// Waits for the next record of any partition. Returns `None` once all partitions have reached their stop offset.
    /// The method may be called again after an error, although the same error may recur.
    pub async fn next(&mut self) -> Result<Option<FetchedRecord>, ClientError> {
        loop {
            if let Some(record) = self.take()? {
                return Ok(Some(record));
            }
            if self.is_done() {
                return Ok(None);
            }
            let step = match self.send_fetches().await {
                Ok(()) => {
                    let (index, response) = flight::first(&mut self.flights).await;
                    let flight = self.flights.swap_remove(index);
                    self.handle_response(flight.keys, response)
                }
                Err(error) => Err(error),
            };
            match step {
                Ok(()) => self.retry.reset(),
                Err(error) => {
                    for (topic, _) in self.cursors.keys() {
                        self.client.forget(topic);
                    }
                    // Call `prefer_another_node` once per failure, not once per partition. Each call moves on to the
                    // next node, so on a cluster of three nodes, three calls would return to the original node.
                    self.client.prefer_another_node();
                    self.retry.again(error).await?;
                }
            }
        }
    }

    /// Returns the transaction details of the record that [`Self::next`] has just returned, or `None` if the record is
    /// not part of a transaction.
    pub fn transaction(&self) -> Option<TransactionalBatch> {
        let header = self.open.as_ref()?.1.header();
        (header.is_transactional() || header.is_control()).then(|| TransactionalBatch {
            producer_id: header.producer_id,
            is_marker: header.is_control(),
            is_aborted: self.is_open_aborted,
        })
    }

    /// The codec of the batch of the record that [`Self::next`] has just returned.
    pub fn codec(&self) -> Option<Codec> {
        self.open.as_ref()?.1.header().codec().ok()
    }

    /// The next offset to read in a partition, or `None` if this fetcher does not read the partition.
    pub fn position(&self, topic: &str, partition: PartitionId) -> Option<Offset> {
        let cursor = self.cursors.get(&(Arc::from(topic), partition))?;
        Some(cursor.position)
    }

    /// The range of offsets in which the fetcher found gaps left by compaction. Markers and aborted records do not
    /// count as gaps.
    pub fn missing(&self, topic: &str, partition: PartitionId) -> Option<std::ops::Range<Offset>> {
        self.cursors
            .get(&(Arc::from(topic), partition))?
            .missing
            .clone()
    }

    /// The high watermark of a partition in the latest response.
    pub fn high_watermark(&self, topic: &str, partition: PartitionId) -> Option<Offset> {
        let cursor = self.cursors.get(&(Arc::from(topic), partition))?;
        cursor.high_watermark
    }

    /// The last stable offset of a partition in the latest response.
    pub fn last_stable_offset(&self, topic: &str, partition: PartitionId) -> Option<Offset> {
        let cursor = self.cursors.get(&(Arc::from(topic), partition))?;
        cursor.last_stable_offset
    }

    fn is_done(&self) -> bool {
        self.cursors.values().all(Cursor::is_done)
    }

    /// Returns the next record from the batches that are already fetched.
    fn take(&mut self) -> Result<Option<FetchedRecord>, ClientError> {
        loop {
            let Some((key, records)) = &mut self.open else {
                if !self.open_next()? {
                    return Ok(None);
                }
                continue;
            };
            let Some(cursor) = self.cursors.get_mut(key) else {
                self.open = None;
                continue;
            };
            match records.next() {
                Some(Ok(record)) => {
                    let offset = Offset::new(record.offset);
                    if offset < cursor.position {
                        continue;
                    }
                    cursor.skip_to(offset);
                    if cursor.is_done() {
                        self.open = None;
                        continue;
                    }
                    cursor.position = offset.next();
                    return Ok(Some(FetchedRecord {
                        topic: Arc::clone(&key.0),
                        partition: key.1,
                        offset,
                        timestamp: Timestamp::from_millis(record.timestamp),
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    }));
                }
                Some(Err(error)) => {
                    let error = damaged(key, cursor.position, error);
                    self.open = None;
                    return Err(error);
                }
                None if records.header().count == 0 => {
                    cursor.pass(records.header());
                    self.open = None;
                }
                // The batch is exhausted. Advance to its end offset, because compaction may have removed its last
                // records.
                None => {
                    cursor.skip_to(Offset::new(records.header().next_offset()));
                    self.open = None;
                }
            }
        }
    }

    /// Decompresses the next buffered batch that has records to return. Returns `false` if there is none.
    fn open_next(&mut self) -> Result<bool, ClientError> {
        while let Some(buffered) = self.batches.pop_front() {
            let Buffered {
                key,
                header,
                batch,
                is_aborted,
            } = buffered;
            let Some(cursor) = self.cursors.get_mut(&key) else {
                continue;
            };
            cursor.buffered -= 1;
            let behind = header.next_offset() <= cursor.position.get();
            if behind || cursor.is_done() {
                continue;
            }
            let opened = check_crc(&header, &batch).and_then(|()| {
                // Markers and aborted batches are skipped without being decompressed, unless the caller wants them.
                if (header.is_control() || is_aborted) && !self.options.shows_transactions {
                    Ok(None)
                } else {
                    let memory_max = self.options.batch_memory_max;
                    if let Some(headers_max) = self.options.headers_max {
                        headers::check(&header, &batch, headers_max, memory_max)?;
                    }
                    RecordIter::new(&batch, memory_max).map(Some)
                }
            });
            match opened {
                Ok(Some(records)) => {
                    self.open = Some((key, records));
                    self.is_open_aborted = is_aborted;
                    return Ok(true);
                }
                Ok(None) => cursor.pass(&header),
                Err(error) => {
                    let error = damaged(&key, cursor.position, error);
                    // The partition's later batches are dropped and fetched again, so that no record is skipped.
                    cursor.buffered = 0;
                    self.batches.retain(|other| other.key != key);
                    return Err(error);
                }
            }
        }
        Ok(false)
    }
}

fn damaged(key: &Key, offset: Offset, error: BatchError) -> ClientError {
    ClientError::Batch {
        topic: key.0.to_string(),
        partition: key.1,
        offset,
        error,
    }
}

/// Whether `position` is past the high watermark. The caller has already found that `position` is past the last offset
/// visible at this `isolation` level.
async fn is_past_high_watermark(
    client: &Client,
    range: &PartitionRange,
    position: Offset,
    isolation: IsolationLevel,
) -> Result<bool, ClientError> {
    if isolation == IsolationLevel::ReadUncommitted {
        return Ok(true);
    }
    let latest = [(range.partition, OffsetSpec::Latest)];
    let ends = client.list_offsets(&range.topic, &latest).await?;
    Ok(ends.values().flatten().all(|end| position > end.offset))
}

/// Looks up the offsets that `spec` describes. A timestamp after the last record resolves to the end of the partition.
async fn look_up(
    client: &Client,
    topic: &str,
    ranges: &[&PartitionRange],
    isolation: IsolationLevel,
    spec: impl Fn(&PartitionRange) -> Option<OffsetSpec>,
) -> Result<BTreeMap<PartitionId, Offset>, ClientError> {
    let queries: Vec<_> = ranges
        .iter()
        .filter_map(|range| Some((range.partition, spec(range)?)))
        .collect();
    let found = client.list_offsets_with(topic, &queries, isolation).await?;
    let missing = |partition: &&PartitionId| found[*partition].is_none();
    let latest: Vec<_> = found
        .keys()
        .filter(missing)
        .map(|partition| (*partition, OffsetSpec::Latest))
        .collect();
    let ends = client.list_offsets_with(topic, &latest, isolation).await?;
    let listed = found.into_iter().chain(ends);
    Ok(listed
        .filter_map(|(partition, listed)| Some((partition, listed?.offset)))
        .collect_btree())
}

#[cfg(test)]
mod tests;
