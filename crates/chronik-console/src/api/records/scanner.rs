//! Reads the lanes of a scan in rounds, until it has enough matches or has used its budget.
//!
//! Windows begin small and grow with what is known of the records' size, so that the newest records of
//! a large or fast topic cost little. Keeps I14: fetches, decompression and matches are bounded.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{ClientError, Fetcher, FetcherOptions, PartitionRange, Start, Stop};
use chronik_types::{CollectBTree, ErrorCode, IsolationLevel, Offset, PartitionId};

use super::Scan;
use super::content::{self, Search};
use super::lane::{Found, Lane, Window};
use crate::api::Call;
use crate::cluster::{BATCH_MEMORY_MAX, HEADERS_MAX, describe_error};
use crate::error::ApiError;

/// No round begins after a scan has taken this time or read these bytes.
const BUDGET: (Duration, usize) = (Duration::from_millis(1500), 64 << 20);
const QUICK_BUDGET: (Duration, usize) = (Duration::from_millis(300), 1 << 20);
const ROUND_TIMEOUT: Duration = Duration::from_secs(6);
const MATCHES_MEMORY_MAX: usize = 8 << 20;
const FETCH_BYTES_MAX: i32 = 2 << 20;
const WINDOW_GROWTH: i64 = 8;
/// What a record costs beside its content, so that empty records use up the budget too.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// Other tasks of the node get the thread after this many bytes.
const YIELD_BYTES: usize = 128 << 10;

/// See the module's documentation.
pub(super) struct Scanner<'a> {
    pub(super) call: &'a Call,
    pub(super) request: &'a Scan,
    pub(super) search: Search,
    pub(super) limit: usize,
    pub(super) lanes: Vec<Lane>,
    pub(super) scanned_records: u64,
    pub(super) scanned_bytes: usize,
}

type Windows = BTreeMap<PartitionId, Window>;

impl Scanner<'_> {
    pub(super) async fn run(&mut self) -> Result<(), ApiError> {
        let (time_max, bytes_max) = if self.request.quick {
            QUICK_BUDGET
        } else {
            BUDGET
        };
        let deadline = self.call.clock.now() + time_max;
        let round_bytes = bytes_max / 4;
        let mut offsets = (2 * self.limit / self.lanes.len().max(1)).clamp(1, 8) as i64;
        let mut partition_bytes = 0;
        loop {
            let windows = self.windows(offsets);
            let count = windows.len();
            if count == 0 {
                return Ok(());
            }
            let span: i64 = windows.values().map(|w| w.range.end - w.range.start).sum();
            let before = self.scanned_bytes;
            self.round(windows, partition_bytes).await?;
            if self.scanned_bytes >= bytes_max
                || self.memory() >= MATCHES_MEMORY_MAX
                || self.call.clock.now() >= deadline
            {
                return Ok(());
            }
            let offset_bytes = ((self.scanned_bytes - before) as i64 / span).max(1);
            let affordable = (round_bytes / count) as i64 / offset_bytes;
            offsets = (offsets * WINDOW_GROWTH).min(affordable).max(1);
            partition_bytes = offsets * offset_bytes;
        }
    }

    /// The next windows of the lanes that may still have one of the first `limit` matches.
    fn windows(&self, offsets: i64) -> Windows {
        let found = self.lanes.iter().flat_map(|lane| &lane.found);
        let mut ranks: Vec<_> = found.map(|found| found.rank).collect();
        ranks.sort_unstable();
        let last = ranks.get(self.limit - 1).copied();
        let lanes = self.lanes.iter();
        let lanes = lanes.filter(|lane| last.zip(lane.frontier).is_none_or(|(last, at)| at < last));
        let windows = lanes.filter_map(|l| Some((l.partition, l.window(offsets, self.limit)?)));
        windows.collect_btree()
    }

    fn memory(&self) -> usize {
        let found = self.lanes.iter().flat_map(|lane| &lane.found);
        found.map(|found| found.memory).sum()
    }

    /// Reads the windows. A failure ends the lanes that it leaves unfinished, and only those.
    async fn round(&mut self, mut windows: Windows, partition_bytes: i64) -> Result<(), ApiError> {
        let topic = &self.call.topic;
        let mut ranges = Vec::new();
        for (partition, window) in &windows {
            ranges.push(PartitionRange {
                topic: topic.clone(),
                partition: *partition,
                start: Start::Offset(Offset::new(window.range.start)),
                stop: Stop::Offset(Offset::new(window.range.end)),
            });
        }
        let options = FetcherOptions {
            max_wait: Duration::from_millis(100),
            max_bytes: FETCH_BYTES_MAX,
            partition_max_bytes: (partition_bytes + (32 << 10)).min(1 << 20) as i32,
            batch_memory_max: BATCH_MEMORY_MAX,
            headers_max: Some(HEADERS_MAX),
            isolation: match self.request.read_committed {
                true => IsolationLevel::ReadCommitted,
                false => IsolationLevel::ReadUncommitted,
            },
            ..FetcherOptions::default()
        };
        let mut fetcher = Fetcher::open(self.call.cluster.client.clone(), &ranges, options).await?;
        let read = tokio::time::timeout(ROUND_TIMEOUT, self.read(&mut fetcher, &mut windows)).await;
        let (failure, only) = match read {
            Ok(Ok(())) => (None, None),
            Ok(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                return Err(error.into());
            }
            Ok(Err(error)) => (Some(describe_error(&error)), partition_of(&error)),
            Err(_) => (Some("the partition was not read in time".to_owned()), None),
        };
        for lane in &mut self.lanes {
            let Some(window) = windows.remove(&lane.partition) else {
                continue;
            };
            let position = fetcher.position(&self.call.topic, lane.partition);
            let position = position.map_or(window.range.start, Offset::get);
            if position < window.range.end && only.is_none_or(|only| only == lane.partition) {
                lane.error.clone_from(&failure);
            }
            lane.absorb(window, position);
        }
        Ok(())
    }

    /// Reads until the windows end or the matches fill their memory.
    async fn read(
        &mut self,
        fetcher: &mut Fetcher,
        windows: &mut Windows,
    ) -> Result<(), ClientError> {
        let direction = self.request.direction;
        let (mut memory, mut next_yield) = (self.memory(), self.scanned_bytes + YIELD_BYTES);
        while memory < MATCHES_MEMORY_MAX
            && let Some(record) = fetcher.next().await?
        {
            let Some(window) = windows.get_mut(&record.partition) else {
                continue;
            };
            let rank = direction.rank(record.timestamp.as_millis());
            let found = self.search.matches(&record).then(|| {
                let (json, memory) = content::render(&record, self.request.full);
                let offset = record.offset.get();
                Found {
                    offset,
                    rank,
                    json,
                    memory,
                }
            });
            memory += found.as_ref().map_or(0, |found| found.memory);
            memory -= window.add(direction, rank, found);
            self.scanned_records += 1;
            self.scanned_bytes += content::size(&record) + RECORD_OVERHEAD_BYTES;
            if self.scanned_bytes >= next_yield {
                next_yield = self.scanned_bytes + YIELD_BYTES;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

/// The partition of an error that concerns only one.
fn partition_of(error: &ClientError) -> Option<PartitionId> {
    match error.root() {
        ClientError::Batch { partition, .. }
        | ClientError::OffsetOutOfRange { partition, .. }
        | ClientError::NoLeader { partition, .. } => Some(*partition),
        _ => None,
    }
}
