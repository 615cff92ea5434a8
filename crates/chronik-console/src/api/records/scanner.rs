//! Scans a topic's partitions until enough records match or the time or byte budget is used up. The scan runs in
//! rounds, and each round fetches one range of offsets (a window) from each partition.
//!
//! Windows begin small and grow according to the record size seen so far, so that reading the newest records of a large
//! or busy topic is cheap. Upholds invariant I14: fetches, decompression and matches are bounded.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use chronik_client::{ClientError, Fetcher, FetcherOptions, PartitionRange, Start, Stop};
use chronik_records::{Columns, Encodings, Filter, Record, Search, SyntaxError};
use chronik_types::{CollectBTree, ErrorCode, Instant, IsolationLevel, Offset, PartitionId};

use super::decoding::ScanDecoder;
use super::lane::{self, Direction, Found, Kept, Lane, Window};
use super::transactions::{self, Transaction};
use super::{Scan, content};
use crate::api::{Call, bodies};
use crate::cluster::{BATCH_MEMORY_MAX, HEADERS_MAX, describe_error};
use crate::error::ApiError;

/// The default and the maximum number of matches per request: first for the record list, then for an export or a copy.
const LIST_LIMITS: (usize, usize) = (50, 1000);
const WHOLE_LIMITS: (usize, usize) = (10_000, 10_000);
const SEARCH_BYTES_MAX: usize = 64 << 10;
/// No new round begins once a scan has taken this long or has read this many bytes.
const BUDGET: (Duration, usize) = (Duration::from_millis(1500), 64 << 20);
const QUICK_BUDGET: (Duration, usize) = (Duration::from_millis(300), 1 << 20);
const ROUND_TIMEOUT: Duration = Duration::from_secs(6);
/// Windows stop growing once a round takes this long, so that an expensive filter does not hit the round's timeout.
const ROUND_TIME: Duration = Duration::from_secs(1);
const MATCHES_MEMORY_MAX: usize = 8 << 20;
const FETCH_BYTES_MAX: i32 = 2 << 20;
const WINDOW_GROWTH: i64 = 8;
/// The bytes charged for each record in addition to its content, so that empty records use up the budget too.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 32;
/// The scan yields to the node's other tasks after this many bytes.
const YIELD_BYTES: usize = 128 << 10;

/// One scan of a topic's partitions.
pub(super) struct Scanner<'a> {
    call: &'a Call,
    request: &'a Scan,
    search: Search,
    filter: Filter,
    now_ms: i64,
    pub(super) columns: Columns,
    pub(super) encodings: Encodings,
    decoder: ScanDecoder,
    /// The partition and offset of the record whose schema is being looked up. The fetcher has already moved past this
    /// record, so if the lookup is cancelled, this offset marks the end of what was scanned.
    undecided: Option<(PartitionId, i64)>,
    /// Whether matches are kept as whole records instead of rendered JSON.
    keeps_records: bool,
    limit: usize,
    lanes: Vec<Lane>,
    partition_count: usize,
    topic_id: String,
    scanned_records: u64,
    scanned_bytes: usize,
    /// How many offsets of each partition the next round would read.
    next_window: i64,
}

type Windows = BTreeMap<PartitionId, Window>;

impl<'a> Scanner<'a> {
    pub(super) async fn for_list(call: &'a Call, request: &'a Scan) -> Result<Self, ApiError> {
        Box::pin(Self::new(call, request, false)).await
    }

    /// Creates a scanner for an export or a copy. It reads forward, so that each partition's order is preserved from
    /// page to page.
    pub(super) async fn for_whole_records(
        call: &'a Call,
        request: &'a mut Scan,
    ) -> Result<Self, ApiError> {
        request.direction = Direction::Forward;
        Box::pin(Self::new(call, request, true)).await
    }

    async fn new(call: &'a Call, request: &'a Scan, keeps_records: bool) -> Result<Self, ApiError> {
        let (limit, limit_max) = if keeps_records {
            WHOLE_LIMITS
        } else {
            LIST_LIMITS
        };
        let limit = request.limit.unwrap_or(limit);
        if !(1..=limit_max).contains(&limit) {
            return Err(ApiError::invalid(format!(
                "`limit` must be from 1 to {limit_max}"
            )));
        }
        if request.search.len() > SEARCH_BYTES_MAX {
            return Err(ApiError::invalid(format!(
                "`search` is longer than {SEARCH_BYTES_MAX} bytes"
            )));
        }
        let invalid = |code, error: SyntaxError| {
            ApiError::new(StatusCode::BAD_REQUEST, code, error.to_string())
        };
        let now_ms = request
            .now_ms
            .unwrap_or_else(|| call.clock.wall().as_millis());
        let filter = Filter::parse(&request.filter, now_ms);
        let filter = filter.map_err(|error| invalid("INVALID_FILTER", error))?;
        let columns = Columns::parse(&request.columns);
        let columns = columns.map_err(|error| invalid("INVALID_COLUMNS", error))?;
        let (lanes, partition_count, topic_id) = super::lanes(call, request).await?;
        Ok(Self {
            call,
            request,
            search: Search::new(&request.search, request.search_in),
            filter,
            now_ms,
            columns,
            encodings: Encodings {
                key: request.key_format,
                value: request.value_format,
            },
            decoder: ScanDecoder::new(call),
            undecided: None,
            keeps_records,
            limit,
            lanes,
            partition_count,
            topic_id,
            scanned_records: 0,
            scanned_bytes: 0,
            next_window: 1,
        })
    }

    /// Runs the scan and returns the matches by timestamp, keeping each partition's order. With `needs_outcomes`, the
    /// transaction outcome of every returned match is known.
    pub(super) async fn run(&mut self, needs_outcomes: bool) -> Result<Vec<Found>, ApiError> {
        Box::pin(self.rounds()).await?;
        let request = self.request;
        let uses_content = [&request.search, &request.filter, &request.columns]
            .iter()
            .any(|text| !text.is_empty());
        // Fail an export or a copy whose search, filter or columns needed records that could not be decoded during a
        // registry outage. The record list can show a warning that its matches may be wrong, but an exported file or
        // copied records cannot.
        if self.keeps_records && uses_content && self.decoder.has_outage() {
            let undecoded = self.decoder.undecoded();
            let reason = undecoded.map_or("", |undecoded| undecoded.reason);
            return Err(ApiError::unavailable(format!(
                "the records cannot be decoded now: {reason}"
            )));
        }
        let (_, bytes_max) = self.budget();
        Box::pin(transactions::resolve(
            self.call,
            &mut self.lanes,
            bytes_max / 4,
        ))
        .await;
        if needs_outcomes {
            for lane in &mut self.lanes {
                lane.end_before_pending();
            }
        }
        Ok(lane::merge(&mut self.lanes, self.limit))
    }

    /// The part of a response that says what was scanned.
    pub(super) fn coverage(&self) -> bodies::Coverage<'_> {
        bodies::Coverage {
            complete: self.lanes.iter().all(Lane::is_complete),
            partitions: self.lanes.iter().map(Lane::json).collect(),
            partition_count: self.partition_count,
            topic_id: &self.topic_id,
            read_records: self.scanned_records,
            read_bytes: self.scanned_bytes,
            window: self.next_window.min(i64::from(u32::MAX)),
            now_ms: self.now_ms,
            missing_fields: self.filter.missing_fields(),
            undecoded: self.decoder.undecoded(),
        }
    }

    const fn budget(&self) -> (Duration, usize) {
        if self.request.quick {
            QUICK_BUDGET
        } else {
            BUDGET
        }
    }

    async fn rounds(&mut self) -> Result<(), ApiError> {
        let (time_max, bytes_max) = self.budget();
        let start = self.call.clock.now();
        let round_bytes = bytes_max / 4;
        let small = (2 * self.limit / self.lanes.len().max(1)).clamp(1, 8) as i64;
        let (mut offsets, mut partition_bytes) = match self.request.window {
            Some(window) => (i64::from(window).max(1), i64::from(FETCH_BYTES_MAX)),
            None => (small, 0),
        };
        loop {
            let windows = self.windows(offsets);
            let count = windows.len();
            if count == 0 {
                return Ok(());
            }
            let span: i64 = windows.values().map(|w| w.range.end - w.range.start).sum();
            let before = self.scanned_bytes;
            let began = self.time_since(start);
            let (stable, unstable): (Windows, Windows) = windows
                .into_iter()
                .partition(|(_, window)| window.is_stable);
            for (windows, isolation) in [
                (stable, IsolationLevel::ReadCommitted),
                (unstable, IsolationLevel::ReadUncommitted),
            ] {
                if !windows.is_empty() {
                    self.round(windows, fetcher_options(isolation, partition_bytes))
                        .await?;
                }
            }
            let offset_bytes = ((self.scanned_bytes - before) as i64 / span).max(1);
            let affordable = (round_bytes / count) as i64 / offset_bytes;
            let elapsed = self
                .time_since(start)
                .saturating_sub(began)
                .as_millis()
                .max(1);
            let in_time = offsets * ROUND_TIME.as_millis() as i64 / elapsed as i64;
            offsets = (offsets * WINDOW_GROWTH)
                .min(affordable)
                .min(in_time)
                .max(1);
            partition_bytes = offsets * offset_bytes;
            self.next_window = offsets;
            if self.scanned_bytes >= bytes_max
                || self.memory() >= MATCHES_MEMORY_MAX
                || self.time_since(start) >= time_max
            {
                return Ok(());
            }
        }
    }

    /// The time since `start`, excluding waits for an unavailable registry. Windows are sized by elapsed time, so
    /// counting those waits would shrink the windows of every request during an outage.
    fn time_since(&self, start: Instant) -> Duration {
        let outage = self.decoder.outage().unwrap_or_default();
        self.call.clock.now().since(start).saturating_sub(outage)
    }

    /// Returns the next window of each lane that may still contain one of the first `limit` matches.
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

    /// Reads the windows. An error fails only the lanes whose windows were not read completely.
    async fn round(
        &mut self,
        mut windows: Windows,
        mut options: FetcherOptions,
    ) -> Result<(), ApiError> {
        options.shows_transactions = !self.request.read_committed;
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
        let undecided = self.undecided.take();
        for lane in &mut self.lanes {
            let Some(window) = windows.remove(&lane.partition) else {
                continue;
            };
            let position = fetcher.position(&self.call.topic, lane.partition);
            let position = position.map_or(window.range.start, Offset::get);
            let undecided = undecided.filter(|(partition, _)| *partition == lane.partition);
            let position = undecided.map_or(position, |(_, offset)| offset);
            if position < window.range.end && only.is_none_or(|only| only == lane.partition) {
                lane.error.clone_from(&failure);
            }
            lane.absorb(window, position);
        }
        Ok(())
    }

    /// Reads until the windows end or the matches reach their memory limit.
    async fn read(
        &mut self,
        fetcher: &mut Fetcher,
        windows: &mut Windows,
    ) -> Result<(), ClientError> {
        let direction = self.request.direction;
        let mut memory = self.memory();
        let mut next_yield = self.scanned_bytes + YIELD_BYTES;
        let mut decoded_bytes = 0;
        while memory < MATCHES_MEMORY_MAX {
            // Yield before taking the next record from the fetcher, not after. The round's timeout can cancel the task
            // while it yields, which would lose a record that was taken but not yet processed.
            if self.scanned_bytes + decoded_bytes >= next_yield {
                next_yield = self.scanned_bytes + decoded_bytes + YIELD_BYTES;
                tokio::task::yield_now().await;
            }
            let Some(record) = fetcher.next().await? else {
                break;
            };
            self.scanned_bytes += content::size(&record) + RECORD_OVERHEAD_BYTES;
            let Some(window) = windows.get_mut(&record.partition) else {
                continue;
            };
            let transaction = match fetcher.transaction() {
                None => None,
                Some(batch) if batch.is_marker => continue,
                Some(batch) if batch.is_aborted => Some(Transaction::Aborted),
                Some(_) if window.is_stable => Some(Transaction::Committed),
                Some(batch) => Some(Transaction::Pending(batch.producer_id)),
            };
            let rank = direction.rank(record.timestamp.as_millis());
            let view = content::view(&record, self.encodings);
            self.undecided = Some((record.partition, view.offset));
            let decodings = self.decoder.decode(&view).await;
            self.undecided = None;
            decoded_bytes += content::decoded_size(&decodings);
            let view = Record {
                decodings: Some(&decodings),
                ..view
            };
            let found = (self.filter.matches(&view) && self.search.matches(&view)).then(|| {
                let (kept, memory) = if self.keeps_records {
                    (
                        Kept::Record(record.clone().detached(), Box::new(decodings.clone())),
                        content::memory(&record) + content::decoded_size(&decodings),
                    )
                } else {
                    let (json, memory) = content::render(&view, &self.columns, self.request.full);
                    (Kept::Json(Box::new(json)), memory)
                };
                Found {
                    offset: view.offset,
                    rank,
                    kept,
                    memory,
                    transaction,
                }
            });
            memory += found.as_ref().map_or(0, |found| found.memory);
            memory -= window.add(direction, rank, found);
            self.scanned_records += 1;
        }
        Ok(())
    }
}

pub(super) fn fetcher_options(isolation: IsolationLevel, partition_bytes: i64) -> FetcherOptions {
    FetcherOptions {
        max_wait: Duration::from_millis(100),
        max_bytes: FETCH_BYTES_MAX,
        partition_max_bytes: (partition_bytes + (32 << 10)).min(1 << 20) as i32,
        batch_memory_max: BATCH_MEMORY_MAX,
        headers_max: Some(HEADERS_MAX),
        isolation,
        shows_transactions: true,
        ..FetcherOptions::default()
    }
}

/// The partition that an error concerns, if it concerns only one.
fn partition_of(error: &ClientError) -> Option<PartitionId> {
    match error.root() {
        ClientError::Batch { partition, .. }
        | ClientError::OffsetOutOfRange { partition, .. }
        | ClientError::NoLeader { partition, .. } => Some(*partition),
        _ => None,
    }
}
