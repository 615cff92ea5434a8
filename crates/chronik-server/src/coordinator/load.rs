//! Reads a shard's log into its state: at once when this node begins to lead it, and little by
//! little while another one does, so that hardly anything is left to read then.
//!
//! Only what is committed is taken over. A leader takes over everything below the log end of the
//! moment it began to lead, and waits for what is not committed yet. A record that cannot be read,
//! and a part of the log that is damaged, is counted and passed over: it must not take all else in
//! the shard away. Where another replica has that part, it is to lead instead, once it is in sync.
//!
//! Damage is what was seen in the bytes, or what the disk fails to read again and again. Whatever else
//! keeps a log from being read, such as too many open files, may pass: it is tried until it does.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::{Clock, task};
use chronik_log::{ControlRecord, ReadError};
use chronik_protocol::{BatchIter, RecordIter};
use chronik_types::{Instant, LeaderEpoch, Offset, ProducerId};
use tokio::sync::oneshot;

use super::served_shard::{ServedShard, ShardEvent};
use crate::replica::partition::{FetchWaiter, Partition, PartitionError, Positions};

/// Bytes that are read and taken over at once.
const STEP_BYTES: usize = 1 << 20;
/// Bytes that the records of one compressed batch may take.
const OPEN_BYTES_MAX: usize = 64 << 20;
/// How long a log that could not be read is left alone.
const RETRY: Duration = Duration::from_secs(1);
/// The first wait for a repair, which doubles up to [`RETRY`]. Without other replicas it fails at once.
const REPAIR_PAUSE_MIN: Duration = Duration::from_millis(5);
/// How often a log is read again before what the disk fails to read counts as damaged.
const RETRIES: u32 = 5;
/// Unreadable records, and damaged parts, that are reported one by one; the rest is only counted.
const REPORTED_MAX: u64 = 10;
/// Between two looks at a log that another node leads: nobody waits for it, and what many commits
/// have written is taken over at once.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a state that nobody changes is kept, when the memory is needed.
const IDLE: Duration = Duration::from_secs(60);

/// A shard as far as its log was taken over.
pub(super) struct Loaded<S> {
    pub(super) shard: S,
    /// Records that were read.
    pub(super) records: u64,
    /// Those of them that could not be understood.
    pub(super) unreadable: u64,
    /// Parts of the log that were passed over.
    pub(super) damaged: u64,
    /// Where the part begins that is being passed over.
    damaged_from: Option<Offset>,
    /// Where a read failed although the log has no finding there.
    reread_at: Option<Offset>,
    /// How often the disk has failed to read since it last did.
    failures: u32,
    /// Everything below is taken over.
    next: Offset,
    /// The leader epoch before `next`.
    epoch: Option<LeaderEpoch>,
    /// See [`Partition::rebuilds`]. A rebuilt log has the same epochs, and lacks tombstones.
    rebuilds: u64,
}

/// Why no more of a log is taken over for now.
enum Stopped {
    /// Another replica may have what is damaged here.
    Damaged,
    /// A replica outside the ISR and the ELR may still repair what is damaged here.
    Repairing,
    Unread(ReadError),
}

impl From<ReadError> for Stopped {
    fn from(error: ReadError) -> Self {
        Self::Unread(error)
    }
}

/// The leader's way: all there is. `None` if this node does not lead the partition any more, or
/// cannot use its log at all.
pub(super) async fn load<S: ServedShard>(
    clock: &Clock,
    partition: &Arc<Partition>,
    settings: S::Settings,
    warm: Option<Loaded<S>>,
) -> Option<Loaded<S>> {
    let offsets = partition.log_offsets();
    let warm = warm.filter(|warm| warm.is_of(partition));
    let mut loaded = warm.unwrap_or_else(|| Loaded::new(settings, partition));
    let (mut repair_at, mut repair_pause) = (None, REPAIR_PAUSE_MIN);
    while loaded.next < offsets.log_end {
        let led = |partition: &Partition| partition.positions(None);
        let upto = committed_beyond(partition, loaded.next, led).await.ok()?;
        let (taken, result) = loaded
            .step(partition, upto.min(offsets.log_end), true)
            .await;
        loaded = taken;
        let at = loaded.next;
        match result {
            Ok(()) => continue,
            // Once one of those leads, this ends; if they go for good, the damage is passed over.
            Err(Stopped::Damaged) => {
                S::log_event(partition.partition, ShardEvent::Unusable { offset: at });
                partition.resign();
            }
            // The repair logs why it does not succeed.
            Err(Stopped::Repairing) => {
                repair_pause = match repair_at.replace(at) == Some(at) {
                    true => (repair_pause * 2).min(RETRY),
                    false => REPAIR_PAUSE_MIN,
                };
                clock.sleep_until(clock.now() + repair_pause).await;
                continue;
            }
            Err(Stopped::Unread(ReadError::File(error))) => {
                let event = ShardEvent::Unread {
                    offset: at,
                    error: &error,
                };
                S::log_event(partition.partition, event);
            }
            // A leader goes on behind damage, and nobody cuts its log: another one leads now.
            Err(Stopped::Unread(
                ReadError::Corrupt { .. }
                | ReadError::UnknownOutcomes { .. }
                | ReadError::OutOfRange { .. }
                | ReadError::Closed,
            )) => return None,
        }
        clock.sleep_until(clock.now() + RETRY).await;
    }
    loaded.shard.advance_to(offsets.log_end);
    if offsets.log_start > Offset::ZERO {
        loaded.shard.prefix_removed(offsets.log_start);
    }
    Some(loaded)
}

/// A follower's way: goes along with the log until it is stopped. `None` if the log is damaged or
/// gone, or if the node needs the memory: then the next leader reads it all.
pub(super) async fn keep_warm<S: ServedShard>(
    clock: &Clock,
    partition: &Arc<Partition>,
    settings: &S::Settings,
    mut stop: oneshot::Receiver<()>,
) -> Option<Loaded<S>> {
    let mut loaded: Loaded<S> = Loaded::new(settings.clone(), partition);
    loop {
        let readable = |partition: &Partition| match partition.readable(None) {
            Err(PartitionError::NotLeader(_)) => Ok(None),
            readable => readable.map(Some),
        };
        let upto = tokio::select! {
            biased;
            _ = &mut stop => return Some(loaded),
            upto = committed_beyond(partition, loaded.next, readable) => upto.ok()?,
            () = clock.sleep_until(clock.now() + IDLE) => loaded.next,
        };
        if !loaded.shard.may_stay_warm() {
            return None;
        }
        if upto == loaded.next {
            continue;
        }
        let pause = if loaded.is_of(partition) {
            let (taken, result) = loaded.step(partition, upto, false).await;
            loaded = taken;
            result.ok()?;
            let has_more = loaded.next < upto;
            if has_more { Duration::ZERO } else { PAUSE }
        } else {
            // A corrupt leader epoch, which no checksum covers, fails this check until it is repaired.
            loaded = Loaded::new(settings.clone(), partition);
            RETRY
        };
        tokio::select! {
            biased;
            _ = &mut stop => return Some(loaded),
            () = clock.sleep_until(clock.now() + pause) => {}
        }
    }
}

/// Reads what is committed, without repairing or skipping anything, and stops early at `deadline`. A corrupt
/// batch counts as skipped and ends the read. `None` if this node does not lead, or cannot read the log now.
pub(super) async fn inspect<S: ServedShard>(
    clock: &Clock,
    partition: &Arc<Partition>,
    settings: S::Settings,
    deadline: Instant,
) -> Option<S> {
    let upto = partition.positions(None).ok()?.high_watermark;
    let mut loaded: Loaded<S> = Loaded::new(settings, partition);
    if loaded.next > Offset::ZERO {
        loaded.shard.prefix_removed(loaded.next);
    }
    while loaded.next < upto && clock.now() < deadline {
        let (taken, result) = loaded.step(partition, upto, false).await;
        loaded = taken;
        match result {
            Ok(()) => {}
            Err(Stopped::Damaged | Stopped::Unread(ReadError::Corrupt { .. })) => {
                loaded.shard.records_skipped(loaded.next);
                break;
            }
            Err(Stopped::Repairing | Stopped::Unread(_)) => return None,
        }
    }
    Some(loaded.shard)
}

/// Waits until something from `at` on is committed, and says up to where.
async fn committed_beyond<P: Into<Option<Positions>>>(
    partition: &Arc<Partition>,
    at: Offset,
    ask: impl Fn(&Partition) -> Result<P, PartitionError>,
) -> Result<Offset, PartitionError> {
    loop {
        let waiter = Arc::new(FetchWaiter::default());
        let _parked = Parked(partition, partition.park(&waiter));
        let known = ask(partition)?.into();
        match known.map(|positions| positions.high_watermark) {
            Some(upto) if upto > at => return Ok(upto),
            _ => waiter.woken().await,
        }
    }
}

/// Somebody who waits at a partition until this is dropped.
struct Parked<'a>(&'a Partition, u64);

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.0.unpark(self.1);
    }
}

impl<S: ServedShard> Loaded<S> {
    fn new(settings: S::Settings, partition: &Partition) -> Self {
        Self {
            shard: S::new(settings),
            records: 0,
            unreadable: 0,
            damaged: 0,
            damaged_from: None,
            reread_at: None,
            failures: 0,
            rebuilds: partition.rebuilds(),
            next: partition.log_offsets().log_start,
            epoch: None,
        }
    }

    /// Whether the log still holds what was taken over. After an unclean election it may have been
    /// cut, and written anew in a later epoch; where the epochs agree, so does all before.
    fn is_of(&self, partition: &Partition) -> bool {
        let offsets = partition.log_offsets();
        let last = || partition.epoch_at(Offset::new(self.next.get() - 1));
        self.rebuilds == partition.rebuilds()
            && self.next <= offsets.log_end
            && (self.next <= offsets.log_start || last() == self.epoch)
    }

    /// Takes over a piece of what is committed up to `upto`. Nobody cuts the log of who leads.
    async fn step(
        self,
        partition: &Arc<Partition>,
        upto: Offset,
        leads: bool,
    ) -> (Self, Result<(), Stopped>) {
        let from = Arc::clone(partition);
        let mut loaded = self;
        task::blocking(move || {
            let result = loaded.take_over(&from, upto, leads);
            (loaded, result)
        })
        .await
    }

    fn take_over(
        &mut self,
        partition: &Partition,
        upto: Offset,
        leads: bool,
    ) -> Result<(), Stopped> {
        let read = match partition.read_for_replay(self.next..upto, STEP_BYTES) {
            Ok(read) => read,
            // What lay there was compacted away or deleted meanwhile.
            Err(ReadError::OutOfRange { log_start, .. }) if log_start > self.next => {
                self.next = log_start;
                self.epoch = None;
                return Ok(());
            }
            Err(ReadError::Corrupt { .. }) if leads => return self.pass_over(partition, upto),
            // Bad places of a disk are errors for ever.
            Err(ReadError::File(error)) if leads && error.is_of_device() => {
                if self.failures == RETRIES {
                    return self.pass_over(partition, upto);
                }
                self.failures += 1;
                return Err(ReadError::File(error).into());
            }
            Err(error) => return Err(error.into()),
        };
        self.failures = 0;
        if !leads && !self.is_of(partition) {
            // It was cut meanwhile, and what was read may belong to another history.
            return Err(ReadError::Closed.into());
        }
        if read.batches.is_empty() {
            // Compaction has removed what was at its end.
            self.next = upto;
            self.epoch = partition.epoch_at(Offset::new(upto.get() - 1));
            self.damage_ends(partition, upto);
            return Ok(());
        }
        let before = self.next;
        for batch in BatchIter::new(&read.batches) {
            let whole = batch.ok().and_then(|(start, header)| {
                let bytes = read.batches.slice(start..start + header.size());
                header.checksum_fits(&bytes).then_some((header, bytes))
            });
            match whole {
                Some((header, bytes)) => {
                    self.damage_ends(partition, Offset::new(header.base_offset));
                    self.epoch = Some(LeaderEpoch::new(header.partition_leader_epoch));
                    self.batch(partition, &bytes);
                    self.next = Offset::new(header.next_offset());
                }
                // Who leads next reads it all, and says what is lost.
                None if !leads => return Err(Stopped::Damaged),
                None => self.damage_begins(partition, self.next)?,
            }
        }
        if self.next <= before {
            return self.pass_over(partition, upto);
        }
        Ok(())
    }

    /// Goes on where the log is found again without what lies at `next`.
    fn pass_over(&mut self, partition: &Partition, upto: Offset) -> Result<(), Stopped> {
        self.damage_begins(partition, self.next)?;
        self.next = partition.offset_after_corrupt(self.next)?.min(upto);
        if self.next == upto {
            self.damage_ends(partition, upto);
        }
        Ok(())
    }

    /// Nothing is passed over that another replica still has.
    fn damage_begins(&mut self, partition: &Partition, at: Offset) -> Result<(), Stopped> {
        let finding = partition.report_corrupt(at);
        let is_lost = finding.is_some_and(|finding| finding.is_lost);
        if !is_lost && partition.leads_with_other_complete_replica() {
            return Err(Stopped::Damaged);
        }
        // Without a finding, the repair may have ended since the read: reads once more.
        let reread_at = std::mem::replace(&mut self.reread_at, finding.is_none().then_some(at));
        if !is_lost && (finding.is_some() || reread_at != Some(at)) {
            return Err(Stopped::Repairing);
        }
        self.damaged_from.get_or_insert(at);
        Ok(())
    }

    /// What was being passed over, if anything was, ends at `next`.
    fn damage_ends(&mut self, partition: &Partition, next: Offset) {
        let Some(offset) = self.damaged_from.take() else {
            return;
        };
        self.damaged += 1;
        self.shard.records_skipped(offset);
        if self.damaged <= REPORTED_MAX {
            S::log_event(partition.partition, ShardEvent::Damaged { offset, next });
        }
    }

    fn batch(&mut self, partition: &Partition, bytes: &Bytes) {
        let records = match RecordIter::new(bytes, OPEN_BYTES_MAX) {
            Ok(records) => records,
            Err(error) => return self.refuse(partition, &error),
        };
        let header = records.header();
        let (producer, is_transactional) = (
            ProducerId::new(header.producer_id),
            header.is_transactional(),
        );
        if header.is_control() {
            // Compaction empties a marker only after all records of its transaction are gone.
            if let Some(control) = ControlRecord::of_batch(bytes) {
                self.shard.replay_marker(producer, control.result);
            }
            return;
        }
        for record in records {
            self.records += 1;
            match record {
                Ok(record) => {
                    self.shard.advance_to(Offset::new(record.offset));
                    let (key, value) = (record.key.as_ref(), record.value.as_ref());
                    let replayed = match is_transactional {
                        true => self.shard.replay_transactional(producer, key, value),
                        false => self.shard.replay(key, value),
                    };
                    if let Err(error) = replayed {
                        self.refuse(partition, &error);
                    }
                }
                Err(error) => return self.refuse(partition, &error),
            }
        }
    }

    fn refuse(&mut self, partition: &Partition, error: &dyn std::fmt::Display) {
        self.unreadable += 1;
        self.shard.records_skipped(self.next);
        if self.unreadable <= REPORTED_MAX {
            S::log_event(partition.partition, ShardEvent::Unreadable { error });
        }
    }
}

#[cfg(test)]
mod tests;
