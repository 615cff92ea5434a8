//! Replays a shard's log into its state. A follower replays continuously, so that little is left to load when it
//! becomes the leader.
//!
//! Only committed records are replayed. A new leader notes its log end offset at the election, waits until that offset
//! is committed, and then loads up to that offset. An unreadable record or a corrupt range is counted and skipped, so
//! that the rest of the shard stays available. The transaction markers of a skipped range are replayed from the log's
//! indexes. A range is not skipped if another replica may have an intact copy. This node then resigns, and the other
//! replica becomes the leader once it is in sync.
//!
//! A range is corrupt if its bytes are invalid, or if the device repeatedly fails to read it. Other errors, such as too
//! many open files, may be transient and are retried without a limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::{Clock, task};
use chronik_log::{ControlRecord, CorruptRange, Finding, LogRead, ReadError};
use chronik_protocol::{BatchIter, RecordIter};
use chronik_types::{Instant, LeaderEpoch, Offset, ProducerId};
use tokio::sync::oneshot;

use super::served_shard::{ServedShard, ShardEvent};
use crate::replica::partition::{FetchWaiter, Partition, PartitionError, Positions};

/// How many bytes one call of `Loaded::step` reads and replays.
const STEP_BYTES: usize = 1 << 20;
/// The limit of a batch's decompressed size.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// The backoff after a failed read.
const RETRY: Duration = Duration::from_secs(1);
/// The initial wait for the repair of a corrupt range. The wait doubles up to [`RETRY`]. The first wait is short
/// because the repair fails at once if there is no other replica. The load can then skip the range without delay.
const REPAIR_PAUSE_MIN: Duration = Duration::from_millis(5);
/// How many times a read is retried after a device error before the range counts as corrupt.
const RETRIES: u32 = 5;
/// How many unreadable records and corrupt ranges are logged. Further ones are only counted.
const REPORTED_MAX: u64 = 10;
/// The interval between a follower's replays. No request waits for these replays, so the follower pauses to cover many
/// commits with one read.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a follower waits for new records before it checks again whether memory is scarce. If memory is scarce, the
/// follower drops its replayed state.
const IDLE: Duration = Duration::from_secs(60);

/// A shard's state, and the progress of the replay.
pub(super) struct Loaded<S> {
    pub(super) shard: S,
    /// Records that were read.
    pub(super) records: u64,
    /// Records that could not be decoded.
    pub(super) unreadable: u64,
    /// Corrupt ranges that were skipped.
    pub(super) damaged: u64,
    /// All corrupt ranges of the log, collected when the first range is skipped.
    survey: Option<Vec<CorruptRange>>,
    /// If set, the log may have lost records from leader epochs before the given epoch. The state machine is notified
    /// of the loss when the replay reaches the given epoch.
    lost_before: Option<LeaderEpoch>,
    /// The offset at which a read failed although the log found no corruption there.
    reread_at: Option<Offset>,
    /// The number of consecutive device errors.
    failures: u32,
    /// The next offset to replay.
    next: Offset,
    /// The leader epoch of the record before `next`.
    epoch: Option<LeaderEpoch>,
    /// The value of [`Partition::rebuilds`] when the replay began. If that value changes, the log has been rebuilt and
    /// the replay must start over. Comparing leader epochs would not detect a rebuild, because a rebuilt log has the
    /// same epochs but lacks tombstones.
    rebuilds: u64,
}

/// Why a replay cannot continue now.
enum Stopped {
    /// The next range is corrupt on this node, and another replica may have an intact copy.
    Damaged,
    /// The corrupt range may still be repaired from a replica that is neither in the ISR nor among the eligible leader
    /// replicas (ELR).
    Repairing,
    Unread(ReadError),
}

impl From<ReadError> for Stopped {
    fn from(error: ReadError) -> Self {
        Self::Unread(error)
    }
}

/// Loads the whole log on the leader. Returns `None` if this node is no longer the leader, or its log is offline.
pub(super) async fn load<S: ServedShard>(
    clock: &Clock,
    partition: &Arc<Partition>,
    settings: S::Settings,
    warm: Option<Loaded<S>>,
    lost_before: Option<LeaderEpoch>,
) -> Option<Loaded<S>> {
    let offsets = partition.log_offsets();
    let warm = warm.filter(|warm| {
        warm.matches_log(partition) && (lost_before.is_none() || warm.epoch < lost_before)
    });
    let mut loaded = warm.unwrap_or_else(|| Loaded::new(settings, partition));
    loaded.lost_before = lost_before;
    let mut repair_at = None;
    let mut repair_pause = REPAIR_PAUSE_MIN;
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
            // Resign so that a replica with an intact log becomes the leader. The change of leader ends this loop. If
            // the other replicas are removed instead, a later iteration skips the corrupt range.
            Err(Stopped::Damaged) => {
                S::log_event(partition.partition, ShardEvent::Unusable { offset: at });
                partition.resign();
            }
            // Nothing is logged here, because the repair logs its own failures.
            Err(Stopped::Repairing) => {
                repair_pause = if repair_at.replace(at) == Some(at) {
                    (repair_pause * 2).min(RETRY)
                } else {
                    REPAIR_PAUSE_MIN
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
            // On a leader, corrupt ranges are skipped and the log is never truncated. These errors therefore mean that
            // this node is no longer the leader, so the load is abandoned.
            Err(Stopped::Unread(
                ReadError::Corrupt { .. }
                | ReadError::UnknownOutcomes { .. }
                | ReadError::OutOfRange { .. }
                | ReadError::Closed,
            )) => return None,
        }
        clock.sleep_until(clock.now() + RETRY).await;
    }
    if loaded.lost_before.is_some() {
        loaded.shard.records_lost();
    }
    loaded.shard.advance_to(offsets.log_end);
    if offsets.log_start > Offset::ZERO {
        loaded.shard.prefix_removed(offsets.log_start);
    }
    Some(loaded)
}

/// Replays the log continuously on a follower, until `stop` fires. Returns `None` if the log is corrupt or deleted, or
/// if the node is short of memory. After `None`, the node must load the whole log if it becomes the leader.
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
        let pause = if loaded.matches_log(partition) {
            let (taken, result) = loaded.step(partition, upto, false).await;
            loaded = taken;
            result.ok()?;
            let has_more = loaded.next < upto;
            if has_more { Duration::ZERO } else { PAUSE }
        } else {
            // The log does not match the state any more, so the replay starts over after a pause. The pause prevents a
            // busy loop: no checksum covers a batch's leader epoch, so a corrupt epoch makes `matches_log` fail every
            // time until the batch is repaired.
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

/// Replays the committed records without repairing the log, and stops early at `deadline`. The replay also stops at the
/// first corrupt batch, and tells the state machine that the remaining records were skipped. Returns `None` if this
/// node is not the leader, or currently cannot read the log.
pub(super) async fn inspect<S: ServedShard>(
    clock: &Clock,
    partition: &Arc<Partition>,
    settings: S::Settings,
    deadline: Instant,
) -> Option<S> {
    let upto = partition.positions(None).ok()?.high_watermark;
    let mut loaded: Loaded<S> = Loaded::new(settings, partition);
    // Records in the trash count as removed, because they will be.
    let start = loaded.next.max(partition.hidden_end());
    if start > Offset::ZERO {
        loaded.shard.prefix_removed(start);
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

/// Waits until the high watermark is beyond `at`, and returns it.
async fn committed_beyond<P: Into<Option<Positions>>>(
    partition: &Arc<Partition>,
    at: Offset,
    read_positions: impl Fn(&Partition) -> Result<P, PartitionError>,
) -> Result<Offset, PartitionError> {
    loop {
        let waiter = Arc::new(FetchWaiter::default());
        let _parked = Parked(partition, partition.park(&waiter));
        let known = read_positions(partition)?.into();
        match known.map(|positions| positions.high_watermark) {
            Some(upto) if upto > at => return Ok(upto),
            _ => waiter.woken().await,
        }
    }
}

/// A waiter on a partition, which is unregistered on drop.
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
            survey: None,
            lost_before: None,
            reread_at: None,
            failures: 0,
            rebuilds: partition.rebuilds(),
            next: partition.log_offsets().log_start,
            epoch: None,
        }
    }

    /// Whether the log still contains the records that were replayed. After an unclean election, the log may have been
    /// truncated and rewritten in a later leader epoch. Comparing the epoch of the last replayed record is enough: if
    /// it matches, all earlier records match too.
    fn matches_log(&self, partition: &Partition) -> bool {
        let offsets = partition.log_offsets();
        let last = || partition.epoch_at(Offset::new(self.next.get() - 1));
        self.rebuilds == partition.rebuilds()
            && self.next <= offsets.log_end
            && (self.next <= offsets.log_start || last() == self.epoch)
    }

    /// Replays the next committed records below `upto` on a blocking thread. `leads` is true if this node is the
    /// leader. A leader's log cannot be truncated during the replay.
    async fn step(
        self,
        partition: &Arc<Partition>,
        upto: Offset,
        leads: bool,
    ) -> (Self, Result<(), Stopped>) {
        let from = Arc::clone(partition);
        let mut loaded = self;
        task::blocking(move || {
            let result = loaded.replay(&from, upto, leads);
            (loaded, result)
        })
        .await
    }

    fn replay(&mut self, partition: &Partition, upto: Offset, leads: bool) -> Result<(), Stopped> {
        let read = match self.read(partition, upto, leads) {
            Ok(read) => read,
            // The records below the log start offset have been compacted away or deleted.
            Err(ReadError::OutOfRange { log_start, .. }) if log_start > self.next => {
                self.next = log_start;
                self.epoch = None;
                return Ok(());
            }
            Err(ReadError::Corrupt { .. }) if leads => return self.skip_corrupt(partition, upto),
            // A bad sector fails on every read, so the range is treated as corrupt once the retries are used up.
            Err(ReadError::File(error)) if leads && error.is_device_failure() => {
                if self.failures == RETRIES {
                    return self.skip_corrupt(partition, upto);
                }
                self.failures += 1;
                return Err(ReadError::File(error).into());
            }
            Err(error) => return Err(error.into()),
        };
        self.failures = 0;
        if !leads && !self.matches_log(partition) {
            // The log was truncated during the read, so the records that were read may differ from the leader's
            // records.
            return Err(ReadError::Closed.into());
        }
        if read.batches.is_empty() {
            // Compaction has removed the last records of the range.
            self.next = upto;
            self.epoch = partition.epoch_at(Offset::new(upto.get() - 1));
            return Ok(());
        }
        let before = self.next;
        for batch in BatchIter::new(&read.batches) {
            let whole = batch.ok().and_then(|(start, header)| {
                let bytes = read.batches.slice(start..start + header.size());
                header.checksum_matches(&bytes).then_some((header, bytes))
            });
            // Stop at a corrupt batch. A follower then discards its state. If that follower later becomes the leader,
            // it loads the whole log and reports the lost records.
            let Some((header, bytes)) = whole else {
                return Err(Stopped::Damaged);
            };
            let epoch = LeaderEpoch::new(header.partition_leader_epoch);
            if self
                .lost_before
                .take_if(|lost_before| epoch >= *lost_before)
                .is_some()
            {
                self.shard.records_lost();
            }
            self.epoch = Some(epoch);
            self.batch(partition, &bytes);
            self.next = Offset::new(header.next_offset());
        }
        if self.next <= before {
            return Err(Stopped::Damaged);
        }
        Ok(())
    }

    /// Reads batches starting at `next`. On the leader, only intact batches are returned. An ordinary read begins at an
    /// index entry before `next`, so it also fails if a batch between that entry and `next` is corrupt. If a read fails
    /// in this way or its batches look corrupt, the leader reads again with `read_around_damage`.
    fn read(&self, partition: &Partition, upto: Offset, leads: bool) -> Result<LogRead, ReadError> {
        let offsets = self.next..upto;
        let read = partition.read_for_replay(offsets.clone(), STEP_BYTES);
        let is_suspect = match &read {
            Ok(read) => leads && !partition.looks_intact(self.next, read),
            Err(ReadError::Corrupt { .. }) => leads,
            Err(ReadError::File(error)) => {
                leads && error.is_device_failure() && self.failures == RETRIES
            }
            Err(_) => false,
        };
        if is_suspect {
            partition.read_around_damage(offsets, STEP_BYTES)
        } else {
            read
        }
    }

    /// Skips the corrupt range at `next`, without skipping any intact batch.
    fn skip_corrupt(&mut self, partition: &Partition, upto: Offset) -> Result<(), Stopped> {
        let offset = self.next;
        let next = match self.confirm_lost(partition, offset)? {
            Some(finding) => finding.upto,
            None => partition.offset_after_corrupt(offset)?,
        };
        if self.survey.is_none() {
            // Listing the corrupt ranges fails while the log waits for a checkpoint. Return `Repairing` in that case,
            // so that the load retries.
            self.survey = Some(
                partition
                    .survey_damage_now()
                    .map_err(|_| Stopped::Repairing)?,
            );
        }
        let ranges = self
            .survey
            .iter()
            .flatten()
            .filter(|range| range.offsets.contains(&offset));
        for marker in ranges.flat_map(CorruptRange::markers) {
            self.shard.replay_marker(marker.producer_id, marker.result);
        }
        self.next = next.min(upto);
        self.damaged += 1;
        self.shard.records_skipped(offset);
        if self.damaged <= REPORTED_MAX {
            S::log_event(
                partition.partition,
                ShardEvent::Damaged {
                    offset,
                    next: self.next,
                },
            );
        }
        Ok(())
    }

    /// Confirms that the records at offset `at` cannot be recovered, and returns their corrupt range. Returns an error
    /// if another replica or the object store may still have the records. Returns `None` if reads fail but the log
    /// finds no corruption.
    fn confirm_lost(
        &mut self,
        partition: &Partition,
        at: Offset,
    ) -> Result<Option<Finding>, Stopped> {
        let finding = partition.report_corrupt(at);
        let is_lost = finding.is_some_and(|finding| finding.is_lost);
        if !is_lost && partition.leads_with_other_complete_replica() {
            return Err(Stopped::Damaged);
        }
        // If the log finds no corruption, a repair may have finished after the read failed. The read is therefore
        // retried once.
        let reread_at = std::mem::replace(&mut self.reread_at, finding.is_none().then_some(at));
        if !is_lost && (finding.is_some() || reread_at != Some(at)) {
            return Err(Stopped::Repairing);
        }
        Ok(finding)
    }

    fn batch(&mut self, partition: &Partition, bytes: &Bytes) {
        let records = match RecordIter::new(bytes, DECOMPRESSED_BYTES_MAX) {
            Ok(records) => records,
            Err(error) => return self.skip_unreadable(partition, &error),
        };
        let header = records.header();
        let producer = ProducerId::new(header.producer_id);
        let is_transactional = header.is_transactional();
        if header.is_control() {
            // An empty control batch can be ignored. Compaction removes the marker from a control batch only after all
            // records of the transaction are gone.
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
                    let key = record.key.as_ref();
                    let value = record.value.as_ref();
                    let replayed = if is_transactional {
                        self.shard.replay_transactional(producer, key, value)
                    } else {
                        self.shard.replay(key, value)
                    };
                    if let Err(error) = replayed {
                        self.skip_unreadable(partition, &error);
                    }
                }
                Err(error) => return self.skip_unreadable(partition, &error),
            }
        }
    }

    fn skip_unreadable(&mut self, partition: &Partition, error: &dyn std::fmt::Display) {
        self.unreadable += 1;
        self.shard.records_skipped(self.next);
        if self.unreadable <= REPORTED_MAX {
            S::log_event(partition.partition, ShardEvent::Unreadable { error });
        }
    }
}

#[cfg(test)]
mod tests;
