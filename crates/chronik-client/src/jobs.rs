//! Lists the jobs of a share group in one partition, each with its state and its record. The commands and the console
//! share this code.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::DescribeShareJobsResponse;
use chronik_protocol::{FailedRange, Failure};
use chronik_types::{IsolationLevel, Offset};

use crate::lag::NamedPartition;
use crate::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, PartitionRange, Start, Stop,
};

/// A job that is further ahead is read with a new fetch.
const SKIPPED_OFFSETS_MAX: i64 = 5000;
const FETCH_BYTES: i32 = 512 << 10;

/// Which jobs to list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobScope {
    /// The failed jobs that are not being retried.
    Failed,
    /// The failed jobs that are being retried.
    Retrying,
    /// The failed jobs, and the unfinished ones that the group has reached.
    Open,
    /// Every committed record of the partition.
    All,
}

/// The state of a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobState {
    /// It has yet to be delivered.
    Waiting(Holdup),
    /// This member has acquired it.
    Running(String),
    /// It was rejected, or is out of attempts.
    Failed(Failure),
    /// It was accepted or discarded, or the group started after it.
    Done,
}

/// What a waiting job waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holdup {
    /// A member that fetches it.
    Member,
    /// The rest of its back-off.
    Backoff(Duration),
    /// The unfinished job at this offset, which has the same key.
    Key(i64),
    /// Room in the delivery window.
    Window,
    /// Earlier jobs that are being retried.
    Retries,
}

/// One job.
#[derive(Clone, Debug)]
pub struct Job {
    /// The offset of its record.
    pub offset: i64,
    /// Its state.
    pub state: JobState,
    /// The number of its deliveries, unless it is done.
    pub attempts: Option<i16>,
    /// `None` if records were not requested, or compaction has removed this one.
    pub record: Option<FetchedRecord>,
}

impl Job {
    /// How the job has failed, if that is its state.
    pub const fn failure(&self) -> Option<Failure> {
        match self.state {
            JobState::Failed(failure) => Some(failure),
            _ => None,
        }
    }

    /// When the job failed, in milliseconds since 1970.
    pub fn failed_at_ms(&self) -> Option<i64> {
        self.failure()
            .map(|failure| failure.at_seconds.saturating_mul(1000))
    }

    /// Why a job that was read with its record has its state, as a phrase.
    pub fn reason(&self, has_members: bool) -> String {
        let removed = if self.record.is_none() {
            "; compaction has removed its record"
        } else {
            ""
        };
        self.state.reason(has_members) + removed
    }
}

impl JobState {
    /// The state in one word.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Waiting(_) => "waiting",
            Self::Running(_) => "running",
            Self::Failed(_) => "failed",
            Self::Done => "done",
        }
    }

    fn reason(&self, has_members: bool) -> String {
        match self {
            Self::Waiting(_) if !has_members => "the group has no members".to_owned(),
            Self::Waiting(Holdup::Member) => "for a member to fetch it".to_owned(),
            Self::Waiting(Holdup::Backoff(left)) => format!(
                "for its next attempt, in {:.0} s",
                left.as_secs_f64().ceil()
            ),
            Self::Waiting(Holdup::Key(offset)) => {
                format!("for offset {offset}, which has the same key")
            }
            Self::Waiting(Holdup::Window) => {
                "for earlier jobs, which fill share.partition.max.record.locks".to_owned()
            }
            Self::Waiting(Holdup::Retries) => "for earlier jobs that are being retried".to_owned(),
            Self::Running(member) => format!("on member {member}"),
            Self::Failed(failure) => {
                let cause = if failure.is_rejected {
                    "rejected"
                } else {
                    "out of attempts"
                };
                let letter = if failure.needs_letter {
                    "; its dead letter waits"
                } else {
                    ""
                };
                let reason = failure.reason.map(|reason| format!(": {reason}"));
                format!("{cause}{}{letter}", reason.unwrap_or_default())
            }
            Self::Done => "accepted, discarded, or before the group's start".to_owned(),
        }
    }
}

/// Reads jobs in ascending order. The states of unfinished jobs are those at [`Self::open`].
#[derive(Debug)]
pub struct JobReader {
    client: Client,
    group: String,
    partition: NamedPartition,
    scope: JobScope,
    has_records: bool,
    window: DescribeShareJobsResponse,
    failed: VecDeque<FailedRange>,
    /// The offset from which further failed jobs must be requested, or -1.
    next_failed: i64,
    /// The lowest offset that is still to be listed.
    at: i64,
    fetcher: Option<Fetcher>,
    /// The last record that the fetcher has returned.
    last: Option<FetchedRecord>,
    /// With key order, the first unfinished offset of each key in the window.
    first_of_key: BTreeMap<Bytes, i64>,
}

impl JobReader {
    /// Asks the partition's leader for the jobs. With [`JobScope::All`], records are always read.
    pub async fn open(
        client: &Client,
        group: &str,
        partition: &NamedPartition,
        scope: JobScope,
        has_records: bool,
    ) -> Result<Self, ClientError> {
        let (mut window, failed) = client.describe_jobs(group, partition, 0).await?;
        if matches!(scope, JobScope::Failed | JobScope::Retrying) {
            window.unfinished.clear();
        }
        Ok(Self {
            client: client.clone(),
            group: group.to_owned(),
            partition: partition.clone(),
            scope,
            has_records,
            next_failed: window.next_offset,
            window,
            failed: failed.into(),
            at: 0,
            fetcher: None,
            last: None,
            first_of_key: BTreeMap::new(),
        })
    }

    /// Allows the reader to leave out jobs below an offset. Call it before [`Self::next`].
    pub const fn start_at(&mut self, offset: i64) {
        self.at = offset;
    }

    /// Returns the next job.
    pub async fn next(&mut self) -> Result<Option<Job>, ClientError> {
        let (offset, record) = if self.scope == JobScope::All {
            // With key order, an earlier job of the window can hold up this one.
            let first = self
                .window
                .unfinished
                .first()
                .map_or(self.window.window_end, |jobs| jobs.first_offset)
                .min(self.at);
            let start = if first > 0 {
                Start::Offset(Offset::new(first))
            } else {
                Start::Earliest
            };
            let Some(record) = self.next_record(start).await? else {
                return Ok(None);
            };
            self.at = record.offset.get();
            self.advance_failed().await?;
            (self.at, Some(record))
        } else {
            self.advance_failed().await?;
            let unfinished = self
                .window
                .unfinished
                .get(self.window_position())
                .map(|jobs| jobs.first_offset);
            let failed = self.failed.front().map(|(offsets, _)| offsets.start);
            let Some(offset) = unfinished.into_iter().chain(failed).min() else {
                return Ok(None);
            };
            self.at = self.at.max(offset);
            (
                self.at,
                if self.has_records {
                    self.record_at(self.at).await?
                } else {
                    None
                },
            )
        };
        let (state, attempts) =
            self.state(record.as_ref().and_then(|record| record.key.as_deref()));
        self.at += 1;
        Ok(Some(Job {
            offset,
            state,
            attempts,
            record,
        }))
    }

    /// Drops the failed jobs that are listed or not wanted, and requests more if none is left.
    async fn advance_failed(&mut self) -> Result<(), ClientError> {
        loop {
            match self.failed.front() {
                Some((offsets, failure))
                    if offsets.end <= self.at
                        || self.scope
                            == if failure.is_retrying {
                                JobScope::Failed
                            } else {
                                JobScope::Retrying
                            } =>
                {
                    self.failed.pop_front();
                }
                None if self.next_failed >= 0 => {
                    let (response, failed) = self
                        .client
                        .describe_jobs(&self.group, &self.partition, self.next_failed)
                        .await?;
                    (self.failed, self.next_failed) = (failed.into(), response.next_offset);
                }
                _ => return Ok(()),
            }
        }
    }

    fn window_position(&self) -> usize {
        self.window
            .unfinished
            .partition_point(|jobs| jobs.end_offset <= self.at)
    }

    /// The state and the attempts of the job at [`Self::at`].
    fn state(&mut self, key: Option<&[u8]>) -> (JobState, Option<i16>) {
        let offset = self.at;
        let key = key.filter(|_| self.window.has_key_order);
        let earlier = key
            .and_then(|key| self.first_of_key.get(key))
            .map(|offset| Holdup::Key(*offset));
        let unfinished = self.window.unfinished.get(self.window_position());
        if let Some(jobs) = unfinished.filter(|jobs| jobs.first_offset <= offset) {
            if let Some(key) = key.filter(|_| earlier.is_none()) {
                self.first_of_key
                    .insert(Bytes::copy_from_slice(key), offset);
            }
            let state = match (&jobs.member_id, u64::try_from(jobs.backoff_ms)) {
                (Some(member), _) => JobState::Running(member.to_string()),
                (None, Ok(left @ 1..)) => {
                    JobState::Waiting(Holdup::Backoff(Duration::from_millis(left)))
                }
                (None, _) => JobState::Waiting(earlier.unwrap_or(Holdup::Member)),
            };
            return (state, Some(jobs.delivery_count));
        }
        match self
            .failed
            .front()
            .filter(|(offsets, _)| offsets.contains(&offset))
        {
            Some((_, failure)) if !failure.is_retrying || self.scope == JobScope::Retrying => {
                (JobState::Failed(*failure), Some(failure.count))
            }
            Some(_) if offset < self.window.window_end => (
                JobState::Waiting(earlier.unwrap_or(Holdup::Retries)),
                Some(0),
            ),
            None if offset < self.window.window_end => (JobState::Done, None),
            None if self.window.is_window_full => (
                JobState::Waiting(earlier.unwrap_or(Holdup::Window)),
                Some(0),
            ),
            _ => (
                JobState::Waiting(earlier.unwrap_or(Holdup::Member)),
                Some(0),
            ),
        }
    }

    async fn record_at(&mut self, offset: i64) -> Result<Option<FetchedRecord>, ClientError> {
        let last_offset = |reader: &Self| reader.last.as_ref().map(|record| record.offset.get());
        if last_offset(self).is_some_and(|last| offset - last > SKIPPED_OFFSETS_MAX) {
            self.fetcher = None;
        }
        while last_offset(self) < Some(offset) {
            match self.next_record(Start::Offset(Offset::new(offset))).await? {
                None => return Ok(None),
                record => self.last = record,
            }
        }
        Ok(self
            .last
            .clone()
            .filter(|record| record.offset.get() == offset))
    }

    /// Returns the fetcher's next record. A new fetcher begins at `start`.
    async fn next_record(&mut self, start: Start) -> Result<Option<FetchedRecord>, ClientError> {
        let fetcher = match &mut self.fetcher {
            Some(fetcher) => fetcher,
            None => {
                let (topic, partition) = self.partition.clone();
                let ranges = [PartitionRange {
                    topic,
                    partition,
                    start,
                    stop: Stop::HighWatermark,
                }];
                let options = match self.scope {
                    JobScope::All => FetcherOptions {
                        isolation: IsolationLevel::ReadCommitted,
                        ..FetcherOptions::default()
                    },
                    _ => FetcherOptions {
                        partition_max_bytes: FETCH_BYTES,
                        ..FetcherOptions::default()
                    },
                };
                self.fetcher
                    .insert(Fetcher::open(self.client.clone(), &ranges, options).await?)
            }
        };
        fetcher.next().await
    }
}

/// Adds a failed job to ascending ranges.
pub fn push_failed(ranges: &mut Vec<FailedRange>, offset: i64, failure: Failure) {
    match ranges.last_mut() {
        Some((last, same)) if last.end == offset && *same == failure => last.end += 1,
        _ => ranges.push((offset..offset + 1, failure)),
    }
}
