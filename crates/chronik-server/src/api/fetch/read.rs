//! Reads the records for a Fetch response from the partitions that have a backlog. The reads stay within the memory
//! budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_io::WaitCause;
use chronik_types::Instant;

use super::read_ahead;
use super::visit::Visitor;
use crate::net::REGION_READ_BYTES;
use crate::remote::Read;
use crate::replica::partition::{Partition, ReadRequest, Records, Watch};
use crate::resources::cold_read_throttle::{ReadSource, TURN, Turn};
use crate::resources::memory_budget::Reservation;

/// The maximum size of a partition's entry in a response, without its records.
const PARTITION_HEADER_BYTES: usize = 128;
/// When other fetches are waiting for memory, a fetch's read limit is reduced, but never below this size.
const SHARE_BYTES_MIN: usize = 64 << 10;
/// When the response budget is exhausted, a read of recent records may use spare memory if it is no larger than this.
/// Consumers at the end of the log therefore do not queue behind consumers that are catching up.
const LIVE_BYTES_MAX: usize = 2 << 20;
/// The task yields to other connections after this many bytes, because verifying the records takes time.
const YIELD_BYTES: usize = 512 << 10;

/// The records of a response.
#[derive(Default)]
pub(super) struct Outcome {
    /// The non-empty reads, keyed by the partition's index in the fetch set.
    pub(super) reads: BTreeMap<usize, (Arc<Partition>, Read)>,
    /// Bytes of records.
    pub(super) bytes: usize,
    /// The part of `bytes` that is in memory, and not sent from a file.
    copied_bytes: usize,
    /// The records' memory reservation, held until they are sent.
    held: Option<Reservation>,
    /// The first partition that got no records because the response was full.
    passed_over: Option<usize>,
    last_served: Option<usize>,
    /// Whether the response already has evicted records that were read from tiered storage. If so, the fetch does not
    /// wait for more evicted records.
    has_evicted: bool,
    /// The deadline for waiting for evicted records; set while they are loading from the store.
    awaited_until: Option<Instant>,
}

impl Outcome {
    /// Returns the deadline up to which the fetch waits for evicted records to load. The fetch waits even if it already
    /// has local records of other partitions. Without this wait, a consumer that fetches rarely would get only local
    /// records.
    pub(super) fn awaits_store(&self) -> Option<Instant> {
        self.awaited_until.filter(|_| !self.has_evicted)
    }

    /// The index at which the session's next response starts.
    pub(super) fn next_start(&self) -> Option<usize> {
        self.passed_over.or_else(|| Some(self.last_served? + 1))
    }

    /// Takes the memory reservation, after shrinking it to the memory that the response needs until it is sent.
    /// Zero-copy records are sent directly from a file and need almost no memory. A consumer that does not read such
    /// responses therefore does not block other consumers.
    pub(super) fn take_memory(&mut self, partitions: usize) -> Option<Reservation> {
        let mut held = self.held.take()?;
        held.shrink_to(
            self.copied_bytes
                + partitions * PARTITION_HEADER_BYTES
                + (self.bytes - self.copied_bytes).min(REGION_READ_BYTES),
        );
        Some(held)
    }

    fn add(&mut self, index: usize, partition: Arc<Partition>, read: Read) {
        self.bytes += read.records.len();
        if let Records::Copied(copy) = &read.records {
            self.copied_bytes += copy.len();
        }
        self.last_served = Some(index);
        self.reads.insert(index, (partition, read));
    }
}

/// Reads at most `bytes_max` bytes, except that the first batch may exceed this limit. The fetch holds no memory during
/// its wait for the cold-read throttle.
pub(super) async fn read(visitor: &mut Visitor<'_>, bytes_max: usize) -> Outcome {
    let readable = visitor.set.readable();
    if readable.is_empty() {
        return Outcome::default();
    }
    let (wanted, source) = demand(visitor, &readable, bytes_max);
    let turn = visitor.context.node.cold_reads.turn(source).await;
    let reader = Reader {
        visitor,
        readable: &readable,
        takes_turns: turn.is_held(),
    };
    let mut outcome = Box::pin(reader.read_charged(turn, wanted, source)).await;
    drop_revoked(visitor, &mut outcome);
    outcome
}

/// Returns the maximum size of the response's records, and the most expensive source that they are read from.
fn demand(visitor: &Visitor<'_>, readable: &[usize], bytes_max: usize) -> (usize, ReadSource) {
    let mut wanted = 0;
    let mut source = ReadSource::Recent;
    for index in readable {
        let entry = visitor.set.entry(*index);
        let bytes = entry
            .status()
            .backlog_bytes()
            .min(entry.wanted.max_bytes)
            .min(bytes_max - wanted);
        if source < ReadSource::Device
            && let Some(partition) = entry.watch.as_ref().and_then(Watch::partition)
        {
            partition.resume(entry.wanted.from, &entry.cursor);
            source = source.max(partition.read_source(entry.wanted.from, bytes));
        }
        wanted += bytes;
        if wanted == bytes_max {
            break;
        }
    }
    (wanted, source)
}

/// Drops the records of topics for which the client has lost the Read permission. This check runs after the read, so
/// the client never gets a record that was appended after its permission was revoked.
fn drop_revoked(visitor: &mut Visitor<'_>, outcome: &mut Outcome) {
    let context = visitor.context;
    if visitor
        .acls
        .as_ref()
        .is_none_or(|seen| Arc::ptr_eq(seen, context.node.image().acls()))
    {
        return;
    }
    outcome.bytes = 0;
    outcome.copied_bytes = 0;
    for (index, (partition, read)) in std::mem::take(&mut outcome.reads) {
        match context.authorize_topic(partition.topic.as_str()) {
            Ok(()) => outcome.add(index, partition, read),
            Err(code) => visitor.set.fail(index, code, None),
        }
    }
}

struct Reader<'a, 'v> {
    visitor: &'a mut Visitor<'v>,
    readable: &'a [usize],
    takes_turns: bool,
}

impl Reader<'_, '_> {
    async fn read_charged(
        mut self,
        mut turn: Turn<'_>,
        wanted: usize,
        source: ReadSource,
    ) -> Outcome {
        let node = &self.visitor.context.node;
        let budget = &node.budgets.replies;
        let reserve = async |bytes| {
            budget
                .reserve_reported(bytes, &node.env, WaitCause::ResponseMemory)
                .await
                .ok()
        };
        let headers =
            (self.visitor.set.reported_max() * PARTITION_HEADER_BYTES).min(budget.total() / 4);
        let mut held = budget.try_reserve(wanted + headers);
        if held.is_none() && source == ReadSource::Recent && wanted <= LIVE_BYTES_MAX {
            held = node.budgets.connections.try_reserve_spare(wanted + headers);
        }
        let mut limit = wanted;
        if held.is_none() {
            // Memory is short, so reduce the read limit. The more fetches are waiting, the smaller the limit becomes.
            // With these limits, even thousands of waiting fetches together need only about as much memory as the
            // budget has. A fetch therefore does not have to wait until all earlier clients have read their responses.
            let waiters = budget.pressure().waiters() + 1;
            limit = (budget.total() / 8 / waiters)
                .max(SHARE_BYTES_MIN)
                .min(wanted);
            turn = Turn::default();
            held = reserve(limit + headers).await;
        }
        if source >= ReadSource::Old {
            read_ahead::start(self.visitor, self.readable, limit, source);
        }
        let mut outcome = turn.run(self.read_within(limit)).await;
        // The first batch is returned even if it exceeds the limit, so the records can be larger than the reservation.
        let copied = outcome.copied_bytes.min(budget.total());
        if copied > held.as_ref().map_or(0, Reservation::bytes) {
            drop(held);
            held = budget.try_reserve(copied);
            if held.is_none() {
                drop(outcome);
                held = reserve(copied).await;
                outcome = self.read_within(limit).await;
            }
        }
        Outcome { held, ..outcome }
    }

    async fn read_within(&mut self, limit: usize) -> Outcome {
        let clock = &self.visitor.context.node.env.clock;
        let mut outcome = Outcome::default();
        let turn_end = self.takes_turns.then(|| clock.now() + TURN);
        let mut is_full = false;
        let mut yields_at = YIELD_BYTES;
        for &index in self.readable {
            let entry = self.visitor.set.entry(index);
            let left = limit.saturating_sub(outcome.bytes);
            let is_cut = left < entry.status().backlog_bytes().min(entry.wanted.max_bytes);
            let before = outcome.bytes;
            if before > 0 && left == 0 {
                outcome.passed_over.get_or_insert(index);
                break;
            }
            let is_old = |partition: Arc<Partition>| partition.is_old(entry.wanted.from);
            let is_late = before > 0
                && turn_end.is_some_and(|end| clock.now() >= end)
                && entry
                    .watch
                    .as_ref()
                    .and_then(Watch::partition)
                    .is_some_and(is_old);
            // Skip the partition in two cases. In the first case, the partition needs a cold read, but this fetch has
            // used up its time slice for cold reads. In the second case, the response is nearly full (an earlier batch
            // did not fit), and the partition's backlog exceeds the remaining space.
            if is_late || (is_full && is_cut) {
                outcome.passed_over.get_or_insert(index);
                continue;
            }
            if before >= yields_at {
                yields_at = before + YIELD_BYTES;
                tokio::task::yield_now().await;
            }
            self.read_partition(index, left, &mut outcome).await;
            if before > 0 && outcome.bytes == before {
                outcome.passed_over.get_or_insert(index);
                is_full |= is_cut;
            }
        }
        outcome
    }

    async fn read_partition(&mut self, index: usize, left: usize, outcome: &mut Outcome) {
        let visitor = &mut *self.visitor;
        // Get the partition's positions again. The fetch may have waited since its last check, so the earlier positions
        // may be outdated (invariant I2).
        let Some((partition, positions)) = visitor.visit(index) else {
            return;
        };
        let entry = visitor.set.entry_mut(index);
        let request = ReadRequest {
            from: entry.wanted.from,
            max_bytes: entry.wanted.max_bytes.min(left),
            at_least_one: outcome.bytes == 0,
            isolation: visitor.isolation,
            is_copied: false,
        };
        partition.resume(request.from, &entry.cursor);
        match visitor
            .context
            .node
            .remote
            .read(&partition, request, positions)
            .await
        {
            Ok(read) if read.records.len() == 0 => {
                outcome.awaited_until = outcome.awaited_until.max(read.awaited_until)
            }
            Ok(read) => {
                outcome.has_evicted |= positions.is_evicted(request.from);
                partition.advance(&mut entry.cursor, &read.records);
                outcome.add(index, partition, read);
            }
            Err(code) => visitor.set.fail(index, code, None),
        }
    }
}
