//! Reads a partition's log and acquires records for a member of a share group.
//!
//! With key order, a fetch first reads the keys of further records, and then the records that are ready.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::{AcquireLimit, Acquired, Demand, KeyReads, PlannedRead};
use chronik_io::WaitCause;
use chronik_protocol::Str;
use chronik_types::{ErrorCode, Instant, Offset};

use super::super::{ShareConfig, Shares, count};
use super::SharePartition;
use super::batches::{Batches, Codecs};
use crate::replica::error_code::of_partition;
use crate::replica::partition::ReadRequest;
use crate::resources::memory_budget::Reservation;

/// The bytes per record that the first read assumes.
const FIRST_RECORD_BYTES: usize = 256;
/// With key order, the size limit of a read. Its records are mostly not the member's, so the member's limit is too
/// high.
const KEY_ORDER_READ_BYTES_MAX: usize = 4 << 20;
/// How long a fetch waits for the memory to decompress batches.
const CODEC_WAIT_MAX: Duration = Duration::from_secs(5);

/// The record size and batch size in the last read. They are used to estimate the size of the next read.
pub(super) struct ReadSizes {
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
        let mut sizes = self.reading.lock().await;
        let mut previous = None::<PlannedRead>;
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
                offsets_max: sizes.offsets_in(KEY_ORDER_READ_BYTES_MAX),
                key_reads,
            };
            let log = positions.start.unwrap_or_default()..positions.end(config.isolation);
            let Some(plan) = self.plan_read(shares, log, demand) else {
                return nothing;
            };
            if let Some(previous) = previous {
                let follows_keys = previous.limit.is_none() && plan.limit.is_some();
                if !follows_keys && (previous.from == plan.from || clock.now() >= deadline) {
                    return nothing;
                }
            }
            let from = plan.from;
            let bytes = sizes
                .bytes_for(plan.offsets, config.delivery.has_key_order)
                .min(wanted.bytes);
            let source = self.log.read_source(from, bytes);
            if turn.is_none() && awaited.is_none() && node.cold_reads.restricts(source) {
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop(sizes);
                turn = Some(node.cold_reads.turn(source).await);
                sizes = self.reading.lock().await;
                continue;
            }
            let turn = turn.take().unwrap_or_default();
            let budget = &node.budgets.replies;
            let needed = bytes.max(sizes.batch_bytes).clamp(1, budget.total());
            let Some(mut memory) = awaited.take().or_else(|| budget.try_reserve(needed)) else {
                // A fetch must not wait for memory while it holds anything that other fetches need. If this fetch
                // already holds memory, it returns without waiting. If not, it releases its turn to read and then
                // waits.
                if wanted.held.is_some() {
                    return Ok(None);
                }
                drop((sizes, turn));
                let memory = budget.reserve_reported(needed, &node.env, WaitCause::ResponseMemory);
                awaited = memory.await.ok();
                sizes = self.reading.lock().await;
                continue;
            };
            let bytes = bytes.min(memory.bytes());
            let request = ReadRequest::copy(from, bytes, config.isolation);
            let read = match turn
                .run(shares.remote.read(&self.log, request, positions))
                .await
            {
                Ok(read) => Ok(Batches::new(read.records.into_copy(), &read.aborted)),
                // Retention has deleted the records meanwhile.
                Err(ErrorCode::OffsetOutOfRange) => Ok(Batches::default()),
                Err(code) => Err(code),
            };
            if let Ok(batches) = &read {
                sizes.note(batches);
                memory.shrink_to(batches.bytes());
            }
            previous = Some(plan);
            let Some(limit) = plan.limit else {
                nothing = Box::pin(self.index_keys(shares, plan, read))
                    .await
                    .map(|()| None);
                key_reads = if nothing.is_ok() {
                    KeyReads::IfNothingIsReady
                } else {
                    KeyReads::None
                };
                continue;
            };
            let batches = read?;
            let Some(acquired) = self.take(shares, member, (from, &batches), limit, wanted) else {
                return Ok(None);
            };
            if !acquired.is_empty() {
                self.state.lock().last_turn = shares.next_turn();
                drop(sizes);
                let batches = if config.delivery.has_key_order {
                    let only = Box::pin(batches.only(&acquired, &codecs(shares))).await;
                    memory.shrink_to(only.len());
                    only
                } else {
                    batches.containing(&acquired)
                };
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

    async fn index_keys(
        &self,
        shares: &Shares,
        plan: PlannedRead,
        read: Result<Batches, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let (end, keys) = read?
            .keys(plan.from.get(), plan.offsets, &codecs(shares))
            .await?;
        self.change(shares, |delivery, _| {
            delivery.index_keys(plan.from.get()..end, &keys, plan.offsets)
        });
        Ok(())
    }

    /// Acquires records of the batches. Returns `None` if the next records must wait for another fetch.
    fn take(
        &self,
        shares: &Shares,
        member: &Str,
        (from, batches): (Offset, &Batches),
        limit: AcquireLimit,
        wanted: &mut Wanted,
    ) -> Option<Vec<Acquired>> {
        let now = shares.node.env.clock.now();
        self.change(shares, |delivery, settings| {
            let acquired = delivery.acquire(member, (from, &batches.spans), limit, now, settings);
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

fn codecs(shares: &Shares) -> Codecs<'_> {
    Codecs {
        pool: shares.node.replicas.logs().codec_pool(),
        deadline: shares.node.env.clock.now() + CODEC_WAIT_MAX,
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
    fn note(&mut self, batches: &Batches) {
        let Some(first) = batches.byte_ranges.first() else {
            return;
        };
        let offsets: i64 = batches
            .spans
            .iter()
            .map(|span| span.offsets.end - span.offsets.start)
            .sum();
        self.record_bytes = batches
            .bytes()
            .div_ceil(usize::try_from(offsets).unwrap_or(1).max(1));
        self.batch_bytes = first.len();
    }

    /// The size of a read that should cover this many offsets.
    fn bytes_for(&self, offsets: i64, has_key_order: bool) -> usize {
        // Read a quarter more than the estimate. A read stops before the batch that would exceed its size limit, so a
        // read of exactly the estimate could return too few records.
        let bytes = usize::try_from(offsets)
            .unwrap_or(0)
            .saturating_mul(self.record_bytes);
        let bytes = bytes.saturating_add(bytes / 4);
        if !has_key_order {
            return bytes;
        }
        // The first and the last offset usually lie inside a batch.
        let ends = if offsets > 1 { 2 * self.batch_bytes } else { 0 };
        bytes.saturating_add(ends).min(KEY_ORDER_READ_BYTES_MAX)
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
