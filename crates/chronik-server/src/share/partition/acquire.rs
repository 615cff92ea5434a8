//! Reads a partition's log and acquires records for a member of a share group.
//!
//! With key order, a fetch first reads the keys of further records, and then the records that are ready.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::{AcquireLimit, Acquired, BatchSpan, Demand, KeyReads, PlannedRead};
use chronik_io::WaitCause;
use chronik_log::AbortedTransaction;
use chronik_protocol::{BatchIter, Str};
use chronik_types::{ErrorCode, Instant, Offset};

use super::super::{ShareConfig, Shares, count};
use super::SharePartition;
use super::batches::{Batches, Unpacker};
use super::cache::SectionCache;
use crate::replica::error_code::of_partition;
use crate::replica::partition::ReadRequest;
use crate::resources::memory_budget::Reservation;

/// The bytes per record that the first read assumes.
const FIRST_RECORD_BYTES: usize = 256;
/// The size limit of a read of scattered records. Most of it is not for the member, so the member's limit is too high.
const SCATTERED_READ_BYTES_MAX: usize = 4 << 20;
/// How long a fetch waits for the memory to decompress batches.
const CODEC_WAIT_MAX: Duration = Duration::from_secs(5);

/// What a partition keeps between reads.
#[derive(Default)]
pub(super) struct Reader {
    sizes: ReadSizes,
    pub(super) cache: SectionCache,
}

/// The record size and batch size in the last read. They are used to estimate the size of the next read.
struct ReadSizes {
    record_bytes: usize,
    batch_bytes: usize,
}

/// The records and bytes that a fetch may still acquire.
pub(crate) struct Wanted {
    pub(crate) limit: AcquireLimit,
    pub(crate) bytes: usize,
    /// The memory reserved for the records that the fetch has already acquired.
    pub(crate) held: Option<Reservation>,
}

/// Acquired records, with the batches that contain them.
pub(crate) struct Acquisition {
    pub(crate) batches: Bytes,
    pub(crate) acquired: Vec<Acquired>,
}

impl Acquisition {
    /// The number of records that have been delivered at least `times` times.
    pub(in crate::share) fn records(&self, times: i16) -> i64 {
        self.acquired
            .iter()
            .filter(|acquired| acquired.count >= times)
            .map(|acquired| acquired.offsets.end - acquired.offsets.start)
            .sum()
    }
}

impl SharePartition {
    /// Acquires records for a member. The method skips records that are never delivered, such as markers and aborted
    /// records, but stops skipping at `deadline`.
    pub(crate) async fn acquire(
        &self,
        shares: &Shares,
        (member, config): (&Str, &ShareConfig),
        wanted: &mut Wanted,
        deadline: Instant,
    ) -> Result<Option<Acquisition>, ErrorCode> {
        let node = &shares.node;
        let clock = &shares.node.env.clock;
        let mut reader = self.reading.lock().await;
        let mut previous = None::<(Offset, Option<AcquireLimit>)>;
        let mut awaited = None;
        let mut turn = None;
        let mut key_reads = KeyReads::Ahead;
        // If keys cannot be read, the records that are ready are still delivered. Without any, the fetch gets the
        // error.
        let mut nothing = Ok(None);
        loop {
            let positions = self
                .log
                .positions(None)
                .map_err(|error| of_partition(&error))?;
            let demand = Demand {
                limit: wanted.limit,
                fetches: self.state.lock().waiters.len(),
                offsets_max: reader.sizes.offsets_in(SCATTERED_READ_BYTES_MAX),
                key_reads,
            };
            let log = positions.start.unwrap_or_default()..positions.end(config.isolation);
            let Some(plan) = self.plan_read(shares, log, demand) else {
                return nothing;
            };
            if let Some((previous_from, previous_limit)) = previous {
                let follows_keys = previous_limit.is_none() && plan.limit.is_some();
                if !follows_keys && (previous_from == plan.from || clock.now() >= deadline) {
                    return nothing;
                }
            }
            let from = plan.from;
            let cached = Batches::cached(&mut reader.cache, &plan, wanted.bytes);
            let is_scattered = config.delivery.has_key_order || plan.wanted.len() > 1;
            let bytes = match &cached {
                Some(batches) => batches.bytes(),
                None => reader
                    .sizes
                    .bytes_for(&plan, is_scattered)
                    .min(wanted.bytes),
            };
            let source = self.log.read_source(from, bytes);
            if cached.is_none()
                && turn.is_none()
                && awaited.is_none()
                && node.cold_reads.restricts(source)
            {
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop(reader);
                turn = Some(node.cold_reads.turn(source).await);
                reader = self.reading.lock().await;
                continue;
            }
            let turn = turn.take().unwrap_or_default();
            let budget = &node.budgets.replies;
            let needed = bytes.max(reader.sizes.batch_bytes).clamp(1, budget.total());
            let Some(mut memory) = awaited.take().or_else(|| budget.try_reserve(needed)) else {
                // A fetch must not wait for memory while it holds anything that other fetches need. If this fetch
                // already holds memory, it returns without waiting. If not, it releases its turn to read and then
                // waits.
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop((reader, turn));
                let memory = budget.reserve_reported(needed, &node.env, WaitCause::ResponseMemory);
                awaited = memory.await.ok();
                reader = self.reading.lock().await;
                continue;
            };
            let bytes = bytes.min(memory.bytes());
            let request = ReadRequest::copy(from, bytes, config.isolation);
            let read = match cached {
                Some(batches) => Ok(batches),
                None => match turn
                    .run(shares.remote.read(&self.log, request, positions))
                    .await
                {
                    Ok(read) => {
                        let read = (read.records.into_copy(), &read.aborted[..]);
                        Box::pin(self.examine(shares, config, &mut reader, read, &plan)).await
                    }
                    // Retention has deleted the records meanwhile.
                    Err(ErrorCode::OffsetOutOfRange) => Ok(Batches::default()),
                    Err(code) => Err(code),
                },
            };
            previous = Some((from, plan.limit));
            let Some(limit) = plan.limit else {
                nothing = read.map(|batches| {
                    let (examined, keys) = batches.keys(&plan);
                    self.change(shares, |delivery, settings| {
                        delivery.index_keys(&examined, &keys, settings)
                    });
                    None
                });
                key_reads = if nothing.is_ok() {
                    KeyReads::IfNothingIsReady
                } else {
                    KeyReads::None
                };
                continue;
            };
            let batches = read?;
            memory.shrink_to(batches.bytes());
            let spans = batches.spans(&plan);
            let Some(acquired) = self.take(shares, member, (from, &spans), limit, wanted) else {
                return Ok(None);
            };
            if !acquired.is_empty() {
                self.state.lock().last_turn = shares.next_turn();
                drop(reader);
                let batches = batches.for_member(&acquired);
                return Ok(Some(wanted.take(Acquisition { batches, acquired }, memory)));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Expires locks, skips deleted records, and returns the next read.
    fn plan_read(
        &self,
        shares: &Shares,
        log: Range<Offset>,
        demand: Demand,
    ) -> Option<PlannedRead> {
        self.change(shares, |delivery, settings| {
            count(
                &shares.counters.timed_out,
                delivery.expire(shares.node.env.clock.now(), settings),
            );
            delivery.skip_to(log.start);
            delivery.plan_read(log.end, demand, settings)
        })
    }

    async fn examine(
        &self,
        shares: &Shares,
        config: &ShareConfig,
        reader: &mut Reader,
        read: (Bytes, &[AbortedTransaction]),
        plan: &PlannedRead,
    ) -> Result<Batches, ErrorCode> {
        reader.sizes.note(&read.0);
        self.trim_cache(reader);
        let node = &shares.node;
        let unpacker = Unpacker {
            pool: node.replicas.logs().codec_pool(),
            deadline: node.env.clock.now() + CODEC_WAIT_MAX,
            has_key_order: config.delivery.has_key_order,
            cache: &mut reader.cache,
            budget: &node.budgets.replies,
        };
        Batches::read(read, plan, unpacker).await
    }

    pub(super) fn trim_cache(&self, reader: &mut Reader) {
        let state = self.state.lock();
        reader
            .cache
            .retain(|offsets| state.delivery.may_deliver(offsets));
    }

    /// Acquires records of the batches. Returns `None` if the next records must wait for another fetch.
    fn take(
        &self,
        shares: &Shares,
        member: &Str,
        read: (Offset, &[BatchSpan]),
        limit: AcquireLimit,
        wanted: &mut Wanted,
    ) -> Option<Vec<Acquired>> {
        let now = shares.node.env.clock.now();
        self.change(shares, |delivery, settings| {
            let acquired = delivery.acquire(member, read, limit, now, settings);
            if acquired.iter().any(|range| range.is_suspect(settings)) {
                if wanted.held.is_some() {
                    // Undo the acquisition: records whose delivery has failed repeatedly must be sent alone, and
                    // this fetch already has other records. `last_turn` stays unchanged, so that a later fetch
                    // begins with this partition.
                    delivery.cancel(member, &acquired);
                    return None;
                }
                wanted.limit.records = 0;
            }
            Some(acquired)
        })
    }
}

impl Default for ReadSizes {
    fn default() -> Self {
        Self {
            record_bytes: FIRST_RECORD_BYTES,
            batch_bytes: 0,
        }
    }
}

impl ReadSizes {
    fn note(&mut self, batches: &[u8]) {
        let headers = BatchIter::new(batches)
            .map_while(Result::ok)
            .map(|(_, header)| header);
        let mut headers = headers.peekable();
        let Some(first) = headers.peek() else {
            return;
        };
        self.batch_bytes = first.size();
        let offsets: i64 = headers
            .map(|header| header.next_offset() - header.base_offset)
            .sum();
        self.record_bytes = batches
            .len()
            .div_ceil(usize::try_from(offsets).unwrap_or(1).max(1));
    }

    /// The size of a read that should cover the planned offsets.
    fn bytes_for(&self, plan: &PlannedRead, is_scattered: bool) -> usize {
        // Read a quarter more than the estimate. A read stops before the batch that would exceed its size limit, so a
        // read of exactly the estimate could return too few records.
        let bytes = usize::try_from(plan.offsets)
            .unwrap_or(0)
            .saturating_mul(self.record_bytes);
        let bytes = bytes.saturating_add(bytes / 4);
        if !is_scattered {
            return bytes;
        }
        // The first and the last offset usually lie inside a batch.
        let ends = if plan.offsets > 1 {
            2 * self.batch_bytes
        } else {
            0
        };
        bytes.saturating_add(ends).min(SCATTERED_READ_BYTES_MAX)
    }

    fn offsets_in(&self, bytes: usize) -> i64 {
        i64::try_from(bytes / self.record_bytes.max(1)).unwrap_or(i64::MAX)
    }
}

impl Wanted {
    fn take(&mut self, acquisition: Acquisition, memory: Reservation) -> Acquisition {
        self.limit.records -= acquisition.records(1);
        self.bytes = self.bytes.saturating_sub(acquisition.batches.len());
        match &mut self.held {
            Some(held) => held.merge(memory),
            None => self.held = Some(memory),
        }
        acquisition
    }

    pub(crate) const fn is_satisfied(&self) -> bool {
        self.held.is_some() && (self.limit.records <= 0 || self.bytes == 0)
    }
}
