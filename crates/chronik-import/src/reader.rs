//! Reads an offset range of one partition from the source or the target, batch by batch.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{AbortedTransactions, ClientError, check_crc};
use chronik_protocol::generated::fetch_response::PartitionData;
use chronik_protocol::{BatchError, BatchHeader, BatchIter, Codec, Record, RecordIter};
use chronik_types::IsolationLevel;

use crate::endpoint::Endpoint;
use crate::requests::{self, FetchLimits};
use crate::route::{Fault, Partition};

const FETCH_BYTES: i32 = 1 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The number of consecutive empty responses after which the rest of the range counts as missing. Each takes
/// `EMPTY_RESPONSE_WAIT`. The limit is needed because an older Kafka can compact away the last batches of a log.
const EMPTY_RESPONSES_MAX: u32 = 6;
const EMPTY_RESPONSE_WAIT: Duration = Duration::from_millis(500);

/// Why a range was not read to its end.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// Retention has deleted the next offset.
    Trimmed,
    Failed(String),
}

/// A batch that has records.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
}

pub(crate) struct Reader<'a> {
    endpoint: &'a Endpoint,
    partition: &'a Partition,
    /// With `read_committed`, markers and aborted batches are left out.
    isolation: IsolationLevel,
    range: std::ops::Range<i64>,
    position: i64,
    fetched: VecDeque<Batch>,
    /// The remaining records of the batch that [`Self::next_record`] is reading.
    open: Option<RecordIter>,
    /// The end offset of the last batch that has a gap from compaction, either inside it or right before it.
    pub(crate) compacted_end: i64,
    /// Whether the rest of the range was skipped after too many empty responses.
    has_skipped: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        endpoint: &'a Endpoint,
        partition: &'a Partition,
        isolation: IsolationLevel,
        range: std::ops::Range<i64>,
    ) -> Self {
        Self {
            endpoint,
            partition,
            isolation,
            position: range.start,
            range,
            fetched: VecDeque::new(),
            open: None,
            compacted_end: 0,
            has_skipped: false,
        }
    }

    /// The next batch that has offsets in the range.
    pub(crate) async fn next_batch(&mut self) -> Result<Option<Batch>, ReadError> {
        let clock = &self.endpoint.clock;
        let mut empty_responses = 0;
        let mut progressed = clock.now();
        while self.fetched.is_empty() && self.position < self.range.end {
            let before = self.position;
            let requested = clock.now();
            let data = self.fetch().await?;
            let end = match self.isolation {
                IsolationLevel::ReadCommitted => data.last_stable_offset,
                IsolationLevel::ReadUncommitted => data.high_watermark,
            };
            self.take(data).map_err(|error| self.unreadable(&error))?;
            if self.position > before {
                empty_responses = 0;
                progressed = clock.now();
            } else if end <= before || self.partition.topic.tombstone_retention.is_some() {
                clock.sleep_until(requested + EMPTY_RESPONSE_WAIT).await;
                empty_responses += 1;
            } else if clock.now().since(progressed) > self.endpoint.client.options().patience {
                // Empty responses fail the read only after this timeout, because a healthy leader returns them while it
                // loads records from tiered storage.
                let side = self.endpoint.side;
                let text = format!("{side}: the leader returns no records at offset {before}");
                return Err(ReadError::Failed(text));
            }
            if empty_responses == EMPTY_RESPONSES_MAX {
                self.position = self.range.end;
                self.compacted_end = self.range.end;
                self.has_skipped = true;
            }
        }
        Ok(self.fetched.pop_front())
    }

    /// The next record in the range.
    pub(crate) async fn next_record(&mut self) -> Result<Option<Record>, ReadError> {
        loop {
            match self.open.as_mut().and_then(Iterator::next) {
                Some(Ok(record)) if self.range.contains(&record.offset) => return Ok(Some(record)),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(self.unreadable(&error)),
                None => match self.next_batch().await? {
                    Some(batch) => self.open = Some(self.decompress_batch(&batch)?),
                    None => return Ok(None),
                },
            }
        }
    }

    /// Like [`Self::next_record`], but fails instead of skipping the rest of the range.
    pub(crate) async fn next_whole(&mut self) -> Result<Option<Record>, ReadError> {
        match self.next_record().await? {
            None if self.has_skipped => Err(ReadError::Failed(format!(
                "{}: the leader did not return its last records",
                self.endpoint.side
            ))),
            record => Ok(record),
        }
    }

    /// The compression codec of the batch that the last record came from.
    pub(crate) fn codec(&self) -> Codec {
        let codec = self
            .open
            .as_ref()
            .and_then(|batch| batch.header().codec().ok());
        codec.unwrap_or(Codec::None)
    }

    /// The records of a batch that are in the range.
    pub(crate) fn records_of(&self, batch: &Batch) -> Result<Vec<Record>, ReadError> {
        let records: Result<Vec<_>, _> = self.decompress_batch(batch)?.collect();
        let mut records = records.map_err(|error| self.unreadable(&error))?;
        records.retain(|record| self.range.contains(&record.offset));
        Ok(records)
    }

    fn decompress_batch(&self, batch: &Batch) -> Result<RecordIter, ReadError> {
        RecordIter::new(&batch.bytes, DECOMPRESSED_BYTES_MAX)
            .map_err(|error| self.unreadable(&error))
    }

    fn unreadable(&self, error: &BatchError) -> ReadError {
        let side = self.endpoint.side;
        let offset = self.position;
        ReadError::Failed(format!("{side}: a batch near offset {offset}: {error}"))
    }

    fn take(&mut self, data: PartitionData) -> Result<(), BatchError> {
        let records = data.records.unwrap_or_default();
        let mut aborted = AbortedTransactions::new(data.aborted_transactions.unwrap_or_default());
        for batch in BatchIter::new(&records) {
            let (at, header) = batch?;
            let bytes = records.slice(at..at + header.size());
            check_crc(&header, &bytes)?;
            let is_hidden = self.isolation == IsolationLevel::ReadCommitted
                && (aborted.covers(&header, &bytes) || header.is_control());
            if header.next_offset() <= self.position {
                continue;
            }
            let offsets = header.next_offset() - self.position.min(header.base_offset);
            if offsets != i64::from(header.count) {
                self.compacted_end = header.next_offset();
            }
            self.position = header.next_offset();
            if header.count > 0 && header.base_offset < self.range.end && !is_hidden {
                self.fetched.push_back(Batch { header, bytes });
            }
        }
        Ok(())
    }

    /// Fetches at the current position, and retries until the client's `patience` has elapsed.
    async fn fetch(&self) -> Result<PartitionData, ReadError> {
        let Endpoint { client, side, .. } = self.endpoint;
        let deadline = self.endpoint.clock.now() + client.options().patience;
        let mut route = self.endpoint.route(&client.cluster(), self.partition);
        loop {
            let fault = match route {
                Ok(route) => match self.fetch_once(route).await {
                    Ok(Some(data)) => return Ok(data),
                    // The broker returned an empty response because of a quota, and will throttle the next request.
                    Ok(None) => Fault::Transient(format!("{side}: the partition was not returned")),
                    Err(error) if requests::is_out_of_range(&error) => {
                        return Err(ReadError::Trimmed);
                    }
                    Err(error) => Fault::of(*side, &error),
                },
                Err(fault) => fault,
            };
            if matches!(
                fault,
                Fault::Refused(_) | Fault::Permanent(_) | Fault::Login(_)
            ) || self.endpoint.clock.now() >= deadline
            {
                return Err(ReadError::Failed(fault.to_string()));
            }
            client.prefer_another_node();
            tokio::time::sleep(client.options().backoff_min).await;
            let partitions = std::slice::from_ref(self.partition);
            route = self.endpoint.routes(partitions).await.swap_remove(0);
        }
    }

    async fn fetch_once(
        &self,
        route: crate::route::Route,
    ) -> Result<Option<PartitionData>, ClientError> {
        let limits = FetchLimits {
            bytes: FETCH_BYTES,
            wait: EMPTY_RESPONSE_WAIT,
            isolation: self.isolation,
        };
        let connection = self.endpoint.client.connection(&route.leader.addr).await?;
        let wanted = [(route, self.position)];
        requests::fetch(&connection, &wanted, limits)
            .await?
            .swap_remove(0)
    }
}
