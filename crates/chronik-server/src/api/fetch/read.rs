//! One look at every partition of a fetch: positions, errors and, within the limits, records.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_controller::acl::Acls;
use chronik_io::WaitCause;
use chronik_log::FileRegion;
use chronik_protocol::Str;
use chronik_protocol::generated::fetch_request::FetchPartition;
use chronik_protocol::generated::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use chronik_types::{ErrorCode, Instant, IsolationLevel, LeaderEpoch, NodeId, Offset, PartitionId};

use super::super::access::TopicKey;
use super::{Context, size};
use crate::broker::fetch_session::{FetchKey, PartitionAnswer, Wanted};
use crate::net::REGION_READ_BYTES;
use crate::remote::Read;
use crate::replica::error_code::{may_be_outdated, of_partition};
use crate::replica::partition::{
    CurrentLeader, Partition, PartitionError, Positions, ReadRequest, Records,
};
use crate::resources::memory_budget::Reservation;

/// What the client limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLimits {
    /// Bytes of records in the whole answer, except for the first batch.
    pub(super) bytes: usize,
    pub(super) isolation: IsolationLevel,
}

/// A fetch after its names were looked up.
pub(super) struct Plan {
    partitions: Vec<PlanPartition>,
    limits: ReadLimits,
    /// The consumer's, where it matters.
    rack: Option<Str>,
    /// No newer than the ACLs that the partitions were checked with; `None` if none apply.
    acls: Option<Arc<Acls>>,
}

struct PlanPartition {
    key: FetchKey,
    request: FetchPartition,
    found: Result<Arc<Partition>, Refusal>,
}

/// Why a partition is not read here.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    code: ErrorCode,
    /// For clients that have asked the wrong node.
    leader: Option<CurrentLeader>,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, leader: None }
    }
}

impl From<PartitionError> for Refusal {
    fn from(error: PartitionError) -> Self {
        Self {
            code: of_partition(&error),
            leader: error.current_leader(),
        }
    }
}

/// What a partition takes in a response besides its records, at most.
const PARTITION_HEADER_BYTES: usize = 128;

/// The least that a fetch reads while others wait for memory.
const SHARE_BYTES_MIN: usize = 64 << 10;

/// What one look found.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) answers: Vec<PartitionAnswer>,
    /// Bytes of records.
    pub(super) bytes: usize,
    /// Leaders to tell the client about.
    pub(super) hints: BTreeSet<NodeId>,
    /// Room for the records until they are sent.
    pub(super) held: Option<Reservation>,
    /// An error, or another place to read from.
    has_error: bool,
    /// Records from the store, of which a later look would find no more.
    has_evicted: bool,
    /// Records from the store are about to be there, at the latest by this time.
    awaited_until: Option<Instant>,
    /// The limit for `bytes`, if a lack of memory has lowered it.
    share: Option<usize>,
    /// A partition was refused, and a newer image may have another answer.
    pub(super) may_be_outdated: bool,
}

impl Outcome {
    /// Whether the client is to be answered now.
    pub(super) fn is_enough(&self, min_bytes: usize) -> bool {
        let is_short = self.has_evicted || (self.share.is_some() && self.bytes > 0);
        self.has_error || self.bytes >= min_bytes || is_short
    }

    /// Until when the fetch waits for evicted records, whatever else it has found. A consumer that fetches seldom
    /// would otherwise get only local ones.
    pub(super) fn awaits_store(&self) -> Option<Instant> {
        (self.awaited_until).filter(|_| !self.has_evicted && !self.has_error)
    }

    /// Returns the records of a read, and adds the aborted transactions among them to `data`.
    fn take_records(
        &mut self,
        read: Read,
        is_committed: bool,
        data: &mut PartitionData,
    ) -> Records {
        self.awaited_until = self.awaited_until.max(read.awaited_until);
        let listed = read.aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id.get(),
            first_offset: aborted.first_offset.get(),
        });
        data.aborted_transactions = is_committed.then(|| listed.collect());
        read.records
    }

    /// Bytes of records that are in memory, and not sent from their file.
    fn copied_bytes(&self) -> usize {
        let regions = self.answers.iter().filter_map(|one| one.region.as_ref());
        self.bytes - regions.map(FileRegion::len).sum::<usize>()
    }

    /// Keeps only the memory that the response takes until it is sent. Records that are sent from
    /// their file take none, so consumers that do not read them keep no other consumer waiting.
    fn shrink(&mut self) {
        let copied = self.copied_bytes();
        let headers = self.answers.len() * PARTITION_HEADER_BYTES;
        if let Some(held) = &mut self.held {
            held.shrink_to(copied + headers + (self.bytes - copied).min(REGION_READ_BYTES));
        }
    }

    /// Lets go of everything: a parked fetch holds no payload.
    pub(super) fn release(&mut self) {
        *self = Self::default();
    }
}

impl Plan {
    pub(super) fn new(
        context: &Context,
        wanted: Vec<Wanted>,
        limits: ReadLimits,
        rack: Option<Str>,
    ) -> Self {
        let (acls, image) = (context.acls(), context.node.image());
        let partitions = wanted.into_iter().map(|(key, request)| PlanPartition {
            found: find(context, &image, &key),
            key,
            request,
        });
        Self {
            partitions: partitions.collect(),
            acls,
            rack: rack.filter(|_| context.node.config.read_by_rack && context.version >= 11),
            limits: ReadLimits {
                bytes: limits
                    .bytes
                    .min(context.node.config.fetch_bytes_max)
                    .min(context.node.budgets.fetch_bytes_max()),
                ..limits
            },
        }
    }

    /// Looks the names up again, in what this node knows now.
    pub(super) fn find_again(&mut self, context: &Context) {
        let image = context.node.image();
        for partition in &mut self.partitions {
            partition.found = find(context, &image, &partition.key);
        }
    }

    /// The most bytes of records that an answer has, but for the first batch.
    pub(super) fn bytes_max(&self) -> usize {
        self.limits.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// The partitions that are here.
    pub(super) fn partitions(&self) -> impl Iterator<Item = Arc<Partition>> {
        self.partitions
            .iter()
            .filter_map(|partition| partition.found.as_ref().ok().cloned())
    }

    pub(super) const fn acls(&self) -> Option<&Arc<Acls>> {
        self.acls.as_ref()
    }

    /// Reads every partition that the client may still read. The check follows the read, so no
    /// record that was appended after a revocation is returned.
    pub(super) async fn read_authorized(&mut self, context: &Context) -> Outcome {
        loop {
            let outcome = self.read(context).await;
            if !self.refuse_revoked(context) {
                return outcome;
            }
        }
    }

    /// Checks the partitions again if the ACLs have changed, and returns whether it refused one.
    fn refuse_revoked(&mut self, context: &Context) -> bool {
        let Some(seen) = &mut self.acls else {
            return false;
        };
        let current = Arc::clone(context.node.image().acls());
        if Arc::ptr_eq(&std::mem::replace(seen, current), seen) {
            return false;
        }
        let mut has_refused = false;
        for partition in &mut self.partitions {
            if let Ok(held) = &partition.found
                && let Err(code) = context.authorize_topic(held.topic.as_str())
            {
                partition.found = Err(code.into());
                has_refused = true;
            }
        }
        has_refused
    }

    /// Reads every partition, within the memory budget.
    async fn read(&self, context: &Context) -> Outcome {
        let (budget, env) = (&context.node.budgets.replies, &context.node.env);
        let reserve = async |bytes| {
            let reserved = budget.reserve_reported(bytes, env, WaitCause::ResponseMemory);
            reserved.await.ok()
        };
        let wanted = self.wanted();
        let mut held = (wanted > 0).then(|| budget.try_reserve(wanted)).flatten();
        let mut share = None;
        if wanted > 0 && held.is_none() {
            // The shares of thousands of waiters add up to about one pool, so no waiter has to wait
            // until all clients before it have read their responses or are disconnected.
            let waiters = budget.pressure().waiters() + 1;
            let bytes = (budget.total() / 8 / waiters).max(SHARE_BYTES_MIN);
            share = Some(bytes).filter(|bytes| *bytes < wanted);
            held = reserve(share.unwrap_or(wanted)).await;
        }
        let mut outcome = self.read_into(context, held, share).await;
        // The first batch is returned whatever its size, so it can exceed the reservation.
        let copied = outcome.copied_bytes().min(budget.total());
        if copied > outcome.held.as_ref().map_or(0, Reservation::bytes) {
            outcome.held = None;
            outcome.held = budget.try_reserve(copied);
            if outcome.held.is_none() {
                outcome.release();
                let held = reserve(copied).await;
                outcome = self.read_into(context, held, share).await;
            }
        }
        outcome.shrink();
        outcome
    }

    async fn read_into(
        &self,
        context: &Context,
        held: Option<Reservation>,
        share: Option<usize>,
    ) -> Outcome {
        let mut outcome = Outcome {
            held,
            share,
            ..Outcome::default()
        };
        for partition in &self.partitions {
            let answer = self.read_partition(context, partition, &mut outcome).await;
            outcome.bytes += answer.bytes();
            outcome.answers.push(answer);
        }
        outcome
    }

    /// The responses that say OFFSET_OUT_OF_RANGE although retention has not deleted the offset.
    pub(super) fn past_log_end<'a>(
        &self,
        outcome: &'a mut Outcome,
    ) -> impl Iterator<Item = &'a mut PartitionAnswer> {
        let answers = self.partitions.iter().zip(&mut outcome.answers);
        answers.filter_map(|(partition, answer)| {
            let held = partition.found.as_ref().ok()?;
            let is_past_end = answer.data.error_code == ErrorCode::OffsetOutOfRange.code()
                && partition.request.fetch_offset >= held.log_offsets().log_start.get();
            is_past_end.then_some(answer)
        })
    }

    /// Counts for their topics the records that the client is sent.
    pub(super) fn count_sent(&self, outcome: &Outcome) {
        // Each partition has its answer, in the same place.
        for (partition, answer) in self.partitions.iter().zip(&outcome.answers) {
            let bytes = answer.bytes();
            if let Ok(held) = &partition.found
                && bytes > 0
            {
                held.traffic.fetched(bytes);
            }
        }
    }

    /// An upper bound of the bytes that [`Self::read`] will hold.
    fn wanted(&self) -> usize {
        self.partitions
            .iter()
            .filter_map(|partition| {
                let positions = partition.found.as_ref().ok()?.readable(None).ok()?;
                let end = positions.end(self.limits.isolation);
                let has_records = partition.request.fetch_offset < end.get();
                has_records.then(|| size(partition.request.partition_max_bytes))
            })
            .fold(0, usize::saturating_add)
            .min(self.limits.bytes)
    }

    async fn read_partition(
        &self,
        context: &Context,
        partition: &PlanPartition,
        outcome: &mut Outcome,
    ) -> PartitionAnswer {
        let request = &partition.request;
        let answer = |data| PartitionAnswer {
            key: partition.key.clone(),
            data,
            region: None,
        };
        let held = match &partition.found {
            Ok(held) => held,
            Err(refusal) => {
                return answer(refused(
                    context.version,
                    request.partition,
                    *refusal,
                    outcome,
                ));
            }
        };
        let current = epoch(request.current_leader_epoch);
        // Older clients would not know to come here.
        let positions = match context.version >= 11 {
            true => held.readable(current),
            false => held.positions(current),
        };
        let positions = match positions {
            Ok(positions) => positions,
            Err(error) => {
                return answer(refused(
                    context.version,
                    request.partition,
                    error.into(),
                    outcome,
                ));
            }
        };
        let is_committed = self.limits.isolation == IsolationLevel::ReadCommitted;
        let mut data = PartitionData {
            partition_index: request.partition,
            high_watermark: positions.high_watermark.get(),
            last_stable_offset: positions.stable.last_stable_offset.get(),
            log_start_offset: positions.start.map_or(-1, Offset::get),
            aborted_transactions: is_committed.then(Vec::new),
            records: Some(Bytes::new()),
            ..PartitionData::default()
        };
        let is_evicted = positions.is_evicted(Offset::new(request.fetch_offset));
        match diverging(held, request, positions) {
            Ok(None) => {}
            Ok(Some(_)) | Err(_) if follows_imported(context, held, request, positions) => {}
            Ok(Some(diverging)) => {
                outcome.has_error = true;
                data.diverging_epoch = diverging;
                return answer(data);
            }
            Err(code) => {
                outcome.has_error = true;
                return answer(failed(request.partition, code));
            }
        }
        if !is_evicted && let Some(nearer) = self.nearer(context, held) {
            outcome.has_error = true;
            data.preferred_read_replica = nearer.get();
            return answer(data);
        }
        let limit = outcome.share.unwrap_or(self.limits.bytes);
        let left = limit.saturating_sub(outcome.bytes);
        let max_bytes = size(request.partition_max_bytes).min(left);
        let read = ReadRequest {
            from: Offset::new(request.fetch_offset),
            max_bytes,
            at_least_one: outcome.bytes == 0,
            isolation: self.limits.isolation,
            is_copied: false,
        };
        let read = context.node.remote.read(held, read, positions).await;
        match read.map(|read| outcome.take_records(read, is_committed, &mut data)) {
            Ok(Records::Copied(records)) => {
                outcome.has_evicted |= is_evicted && !records.is_empty();
                data.records = Some(records);
                answer(data)
            }
            Ok(Records::ZeroCopy(region)) => PartitionAnswer {
                region: Some(region),
                ..answer(data)
            },
            Err(code) => {
                outcome.has_error = true;
                answer(failed(request.partition, code))
            }
        }
    }

    /// A replica in the consumer's rack that is in sync, if this leader stands in another one.
    fn nearer(&self, context: &Context, partition: &Partition) -> Option<NodeId> {
        let rack = self.rack.as_deref()?;
        let (image, (topic, number)) = (context.node.image(), partition.key());
        let registration = context
            .visible_topic(&image, TopicKey::Id(topic.get()))?
            .partition(number)?;
        let is_near = |node: &NodeId| {
            let broker = image.broker(*node).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        let here = context.node.config.node_id;
        if registration.leader != Some(here) || is_near(&here) {
            return None;
        }
        registration.isr.iter().copied().find(is_near)
    }
}

fn find(
    context: &Context,
    image: &MetadataImage,
    key: &FetchKey,
) -> Result<Arc<Partition>, Refusal> {
    let named = TopicKey::new(context.version >= 13, &key.topic, key.topic_id);
    let topic = context.resolve_topic(image, named)?;
    let number = PartitionId::new(key.partition);
    let held = context.node.partition(topic.id, number);
    held.map_err(Refusal::from)
}

/// Whether the record before the fetch offset is from another cluster, as the client's epoch may be.
fn follows_imported(
    context: &Context,
    partition: &Partition,
    request: &FetchPartition,
    positions: Positions,
) -> bool {
    let imported = context.node.image().imported(partition.name().topic);
    let end = imported.map(|it| it.end(request.partition, positions.high_watermark.get()));
    end.is_some_and(|end| (positions.log_start.get()..=end).contains(&request.fetch_offset))
}

/// Whether the log below the fetch offset is another one than the client read (KIP-595). An offset
/// that is not in the log, or an epoch that this log never had, says nothing about divergence.
fn diverging(
    partition: &Partition,
    request: &FetchPartition,
    positions: Positions,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    let Some(last_fetched) = epoch(request.last_fetched_epoch) else {
        return Ok(None);
    };
    // The epochs of evicted records are not in the log, and every leader has the same records there.
    if positions.is_evicted(Offset::new(request.fetch_offset)) {
        return Ok(None);
    }
    if request.fetch_offset < positions.log_start.get() {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let (found, end) = partition
        .epoch_end(last_fetched)
        .ok_or(ErrorCode::OffsetOutOfRange)?;
    let is_diverging = found < last_fetched || end.get() < request.fetch_offset;
    Ok(is_diverging.then(|| EpochEndOffset {
        epoch: found.get(),
        end_offset: end.get(),
    }))
}

fn refused(
    version: i16,
    index: i32,
    Refusal { code, leader }: Refusal,
    outcome: &mut Outcome,
) -> PartitionData {
    outcome.has_error = true;
    outcome.may_be_outdated |= may_be_outdated(code.code());
    let mut data = failed(index, code);
    if let Some(leader) = leader
        && let Some(node) = leader.node
        && version >= 12
    {
        outcome.hints.insert(node);
        data.current_leader = LeaderIdAndEpoch {
            leader_id: node.get(),
            leader_epoch: leader.epoch.get(),
        };
    }
    data
}

fn failed(index: i32, code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index: index,
        error_code: code.code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    }
}

fn epoch(raw: i32) -> Option<LeaderEpoch> {
    (raw >= 0).then(|| LeaderEpoch::new(raw))
}
