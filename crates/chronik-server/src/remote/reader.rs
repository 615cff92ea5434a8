//! Serves consumers' reads from the log or from the store. A read never waits for the store: it starts a background
//! load, which wakes the parked fetches when it ends.
//!
//! Upholds invariant I20: evicted records and their aborted transactions come from the same verified chunk, and
//! unreadable records cause a retriable error. Out of scope: which parts of chunks stay cached (`chronik-remote`:
//! `cache`).

mod lists;
mod load;
mod search;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_log::AbortedTransaction;
use chronik_protocol::BatchIter;
use chronik_remote::{
    Cache, ChunkIndex, Lookup, PARTS_AHEAD, PartKey, PartitionKey, READ_STALLS_AFTER, ReadProblem,
    ReadProblems, Stream,
};
use chronik_types::{ErrorCode, Instant, IsolationLevel, Offset};
use tokio::sync::Semaphore;

use self::lists::Lists;
pub(crate) use self::search::search_deadline;
use super::Remote;
use super::jobs::Jobs;
use super::lane::{Lane, Limits};
use crate::replica::partition::{Partition, Positions, ReadRequest, Records};
use crate::resources::pace::Pace;

/// After this long without a response from the store, readers get errors.
pub(super) const RESPONSE_MAX: Duration = Duration::from_secs(10);
const LOADS: Limits = Limits {
    active: 64,
    stalled: 448,
};
const SEARCHES: Limits = Limits {
    active: 64,
    stalled: 384,
};

/// The state for reading evicted records, shared by all partitions of a node.
pub(super) struct Reader {
    cache: Mutex<Cache<Loaded>>,
    lists: Lists,
    loads: Lane,
    searches: Lane,
    /// For each partition with a running search, the semaphore that limits the partition's concurrent searches.
    searching: Mutex<BTreeMap<PartitionKey, Arc<Semaphore>>>,
    /// Limits the download rate to `remote.log.manager.fetch.max.bytes.per.second`. It also acts as the queue for cache
    /// memory: loads reserve their memory in the order in which they pass this limiter.
    pub(super) pace: Pace,
    problems: Mutex<ReadProblems>,
}

/// The verified batches of a cached part of a chunk. The first batch may begin before the part's offset.
#[derive(Clone)]
struct Loaded {
    batches: Bytes,
    index: Arc<ChunkIndex>,
}

/// The result of a consumer's read from one partition.
pub(crate) struct Read {
    pub(crate) records: Records,
    /// The aborted transactions among the records; empty for `read_uncommitted`.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// Set while the records are being loaded from the store. A fetch should wait for the load until this time, even if
    /// the fetch already has records from other partitions.
    pub(crate) awaited_until: Option<Instant>,
}

impl Read {
    const fn nothing(awaited_until: Option<Instant>) -> Self {
        Self {
            records: Records::Copied(Bytes::new()),
            aborted: Vec::new(),
            awaited_until,
        }
    }
}

impl Reader {
    /// Creates a reader with `pool` bytes of memory for cached records.
    pub(super) fn new(pool: u64) -> Self {
        Self {
            cache: Mutex::new(Cache::new(pool)),
            lists: Lists::default(),
            loads: Lane::new(LOADS, READ_STALLS_AFTER),
            searches: Lane::new(SEARCHES, READ_STALLS_AFTER),
            searching: Mutex::default(),
            pace: Pace::default(),
            problems: Mutex::default(),
        }
    }

    pub(super) fn cached_bytes(&self) -> u64 {
        self.cache.lock().used()
    }

    /// The reason why evicted records currently cannot be read, if any.
    pub(super) fn error(&self) -> Option<String> {
        match self.problems.lock().first()? {
            (text, 1) => Some(text.to_owned()),
            (text, count) => Some(format!("{text} (one of {count} partitions)")),
        }
    }
}

/// Selects the batches of a cached part for a request. Also returns whether the part has no further batches below
/// `upto`.
fn select(batches: &Bytes, request: ReadRequest, upto: Offset) -> (Bytes, bool) {
    let headers = BatchIter::new(batches).map_while(Result::ok);
    let wanted = headers
        .skip_while(|(_, header)| header.next_offset() <= request.from.get())
        .take_while(|(_, header)| header.base_offset < upto.get());
    let mut taken = 0..0;
    for (at, header) in wanted {
        let start = if taken.is_empty() { at } else { taken.start };
        let is_forced = taken.is_empty() && request.at_least_one;
        if at + header.size() - start > request.max_bytes && !is_forced {
            return (batches.slice(taken), false);
        }
        taken = start..at + header.size();
    }
    (batches.slice(taken), true)
}

impl Remote {
    /// Reads committed batches, up to the high watermark or the last stable offset in `positions`.
    pub(crate) async fn read(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        mut request: ReadRequest,
        positions: Positions,
    ) -> Result<Read, ErrorCode> {
        if let Some(read) = self.read_evicted(partition, &mut request, positions)? {
            return Ok(read);
        }
        let node = &self.node;
        let from = request.from;
        let mut records = partition.read(request, positions, &node.cold_reads).await?;
        // When response memory is scarce, a file region is preferred, because a copy would stay in memory until the
        // client has read it.
        if !request.is_copied && node.budgets.replies.used() > node.budgets.replies.total() / 2 {
            records = partition.prefer_zero_copy(records, from..positions.end(request.isolation));
        }
        let (records, aborted) = match request.isolation {
            IsolationLevel::ReadUncommitted => (records, Vec::new()),
            IsolationLevel::ReadCommitted => {
                partition.with_aborted(records, from, positions).await?
            }
        };
        Ok(Read {
            records,
            aborted,
            awaited_until: None,
        })
    }

    /// Serves a read that begins below the start of the local log. All evicted records are below the last stable
    /// offset. Returns `None` if the local log must serve the read, in which case `request.from` may have been
    /// advanced.
    fn read_evicted(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        request: &mut ReadRequest,
        positions: Positions,
    ) -> Result<Option<Read>, ErrorCode> {
        let reader = &self.reader;
        let partition_key = partition.key();
        while positions.is_evicted(request.from) {
            let since = partition
                .led_since()
                .ok_or(ErrorCode::NotLeaderOrFollower)?;
            if request.max_bytes == 0 && !request.at_least_one {
                return Ok(Some(Read::nothing(None)));
            }
            if let Err(problem) = self.archive_for(request.from) {
                self.note_problem(partition, problem);
                return Err(ErrorCode::KafkaStorageError);
            }
            let wanted = PartKey {
                stream: Stream {
                    partition_key,
                    since,
                    compactions: partition.ended_compactions(),
                },
                offset: request.from,
            };
            // If this partition's reads are known to fail, no wait time is returned. The failing partition then does
            // not delay the other partitions of the fetch.
            let pending = |until: Option<Instant>| {
                Ok(Some(Read::nothing(
                    until.filter(|_| !self.has_read_problem(partition)),
                )))
            };
            let found = reader
                .cache
                .lock()
                .look_up(wanted, self.node.env.clock.now());
            let (key, loaded, part_end) = match found {
                Lookup::Ready(key, loaded, end) => (key, loaded, end),
                Lookup::Pending(until) => return pending(until),
                Lookup::Failed => return Err(ErrorCode::KafkaStorageError),
                Lookup::Begun(until) => {
                    self.spawn_load(partition, wanted, 0);
                    return pending(Some(until));
                }
            };
            let upto = part_end.min(positions.log_start);
            let (mut batches, is_finished) = select(&loaded.batches, *request, upto);
            let selected = batches.len();
            let aborted = match request.isolation {
                IsolationLevel::ReadCommitted => loaded.index.aborted().list_for(&mut batches),
                IsolationLevel::ReadUncommitted => Vec::new(),
            };
            if reader
                .cache
                .lock()
                .on_read(key, is_finished && batches.len() == selected)
            {
                self.read_ahead(partition, key.at(part_end), PARTS_AHEAD);
            }
            if !batches.is_empty() || !is_finished {
                let aborted = aborted.into_iter().map(|listed| AbortedTransaction {
                    producer_id: listed.producer_id,
                    first_offset: listed.first_offset,
                    last_offset: listed.last_offset,
                    last_stable_offset: listed.first_offset,
                });
                return Ok(Some(Read {
                    // The bytes are copied. A slice would keep the whole cached part in memory, and that memory would
                    // not be counted towards the cache's pool.
                    records: Records::Copied(Bytes::copy_from_slice(&batches)),
                    aborted: aborted.collect(),
                    awaited_until: None,
                }));
            }
            // There are no records between the requested offset and `upto`, for example after an import of a compacted
            // topic.
            request.from = upto;
        }
        Ok(None)
    }

    /// Whether the last read of a partition's evicted records has failed.
    pub(crate) fn has_read_problem(&self, partition: &Partition) -> bool {
        self.reader.problems.lock().has(partition.key())
    }

    fn note_problem(&self, partition: &Partition, problem: ReadProblem) {
        let problem = named(partition, problem);
        let now = self.node.env.clock.now();
        let error = problem.text.clone();
        if self
            .reader
            .problems
            .lock()
            .note(now, partition.key(), problem)
        {
            tracing::error!(
                event = "remote_read_failed",
                %error,
                "cannot read records that have left the disks; their consumers wait"
            );
        }
    }

    /// Reports that an evicted record cannot be read because its object in the store is missing or corrupt. The report
    /// raises an alert.
    pub(super) fn note_lost(&self, partition: &Partition, offset: Offset) {
        let problem = ReadProblem {
            offset: offset.max(partition.known_start().unwrap_or_default()),
            bytes: 0,
            is_damage: true,
            text: format!("the object with offset {offset} is missing or corrupt"),
        };
        self.note_problem(partition, problem);
    }

    /// Frees unused cached parts, and retries the reads that have failed.
    pub(super) fn maintain_reader<'a>(&'a self, jobs: &Jobs<'a>) {
        let reader = &self.reader;
        let now = self.node.env.clock.now();
        reader.cache.lock().expire(now);
        reader
            .searching
            .lock()
            .retain(|_, turns| Arc::strong_count(turns) > 1);
        let partition = |(topic, id): PartitionKey| self.node.replicas.get(topic, id).ok();
        let mut problems = reader.problems.lock();
        problems.retain(|partition_key, offset| {
            let positions =
                partition(partition_key).and_then(|partition| partition.positions(None).ok());
            positions.is_some_and(|positions| positions.is_evicted(offset))
        });
        for (partition_key, problem) in problems.begin_checks(now) {
            let partition = partition(partition_key);
            jobs.start(async move {
                let result = match &partition {
                    Some(partition) => {
                        let result = reader.loads.run(self.read_again(partition, &problem)).await;
                        result.map_err(|problem| named(partition, problem))
                    }
                    None => Ok(()),
                };
                reader.problems.lock().on_checked(
                    self.node.env.clock.now(),
                    partition_key,
                    &problem,
                    result,
                );
            });
        }
    }
}

fn named(partition: &Partition, problem: ReadProblem) -> ReadProblem {
    ReadProblem {
        text: format!("{}: {}", partition.name(), problem.text),
        ..problem
    }
}
