//! An append: checks the producer's sequence, assigns offsets, writes the segment, and queues the batch for the
//! journal.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_io::ExitCode;
use chronik_io::fs::OpenMode;
use chronik_types::{Durability, LeaderEpoch, Offset, Timestamp};

use super::arrival::{ARRIVAL_TOLERANCE_MS, Arrival};
use super::compact::shows_compaction;
use super::segment::Segment;
use super::{Entry, Gate, OWNER_FILE, PartitionLog, State};
use crate::batch::{Assignment, Batches, Header, headers};
use crate::config::TimestampType;
use crate::error::{AppendError, FileError, unless_out_of_space};
use crate::index::open_if_exists;
use crate::journal::backlog::BacklogPermit;
use crate::journal::record::Record;
use crate::producers::{Producers, Relation, VerificationGuard};
use crate::transactions::ControlRecord;

/// The number of appended bytes between two sampled offsets. [`PartitionLog::is_recent`] uses these samples to find the
/// offsets that were appended recently.
const RECENT_STEP: u64 = 256 << 10;

/// A batch that the partition's leader appends.
#[derive(Debug)]
pub struct AppendAsLeader {
    /// Wall-clock time of the append.
    pub now: Timestamp,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// One validated batch of format v2. The append sets the batch's base offset and leader epoch. With
    /// `LogAppendTime`, the append also sets the timestamp.
    pub batch: Bytes,
}

/// Where a batch is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// The offset of the batch's last record. The batch is durable once the durable end offset has passed this offset.
    pub last_offset: Offset,
    /// The size of the batch.
    pub bytes: usize,
    /// The broker's timestamp, with `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
    /// The log start offset.
    pub log_start: Offset,
    /// Whether the batch is a retry of one that is already in the log. The response to a retry must still wait until
    /// the original batch is durable.
    pub duplicate: bool,
}

/// Which topic owns a partition directory, according to the topic id in its `partition.metadata` file.
#[derive(Debug)]
pub(super) enum DirOwner {
    /// The file has the id of this log's topic.
    Own,
    /// The file has the id of another topic.
    Another,
    /// The file has no readable id.
    Torn,
    /// There is no such file.
    Unmarked,
}

impl DirOwner {
    /// Whether this log may change or delete the directory.
    pub(super) fn is_ours(&self) -> bool {
        match self {
            Self::Own | Self::Torn => true,
            Self::Another | Self::Unmarked => false,
        }
    }
}

impl PartitionLog {
    /// Appends a client's (or coordinator's) batch at the end of the log.
    ///
    /// This does not wait: on return, the batch is in the page cache and queued for the next group commit. It is
    /// durable when the durable end has passed its last offset. With `quorum-memory` that happens at once, and the
    /// listener is not called. After an error, no part of the batch is in the log.
    pub fn append(self: &Arc<Self>, append: AppendAsLeader) -> Result<Appended, AppendError> {
        self.append_verified(append, None)
    }

    /// [`Self::append`] for a batch that may open a transaction; see [`Self::begin_verification`].
    pub fn append_verified(
        self: &Arc<Self>,
        append: AppendAsLeader,
        guard: Option<VerificationGuard>,
    ) -> Result<Appended, AppendError> {
        let mut state = self.lock();
        let restored_at = state.restored_at();
        let check = |producers: &Producers, header: &Header| match producers.check(header, guard) {
            Err(AppendError::OutOfOrderSequence { producer_id, .. })
                if producers.last_wrote_before(producer_id, restored_at) =>
            {
                Ok(Relation::Next)
            }
            checked => checked,
        };
        self.append_checked(&mut state, append, check)
    }

    pub(super) fn append_checked(
        self: &Arc<Self>,
        state: &mut State,
        append: AppendAsLeader,
        check: impl FnOnce(&Producers, &Header) -> Result<Relation, AppendError>,
    ) -> Result<Appended, AppendError> {
        let AppendAsLeader {
            now,
            leader_epoch,
            batch,
        } = append;
        let header = Header::parse(&batch)
            .filter(|header| header.size == batch.len())
            .ok_or(AppendError::Malformed)?;
        self.check_open(state)?;
        if let Some(latest) = state
            .epochs
            .latest()
            .filter(|latest| *latest > leader_epoch)
        {
            return Err(AppendError::StaleLeaderEpoch { latest });
        }
        let max = state.config.segment_bytes;
        // Reject a batch that is larger than a segment. Transaction markers are exempt, because a marker that is always
        // rejected would leave its transaction open forever.
        if batch.len() as u64 > max && !header.is_control() {
            return Err(AppendError::LargerThanSegment {
                bytes: batch.len() as u64,
                max,
            });
        }
        let log_start = state.log_start;
        let stamped = state.config.timestamp_type == TimestampType::LogAppendTime;
        if let Relation::Duplicate(mark) = check(&state.producers, &header)? {
            return Ok(Appended {
                base_offset: mark.base_offset,
                last_offset: mark.last_offset,
                bytes: batch.len(),
                log_append_time: stamped.then(|| Timestamp::from_millis(mark.timestamp)),
                log_start,
                duplicate: true,
            });
        }
        let base_offset = state.log_end;
        let assignment = Assignment {
            base_offset,
            leader_epoch,
            stamp: stamped.then(|| now.as_millis()),
        };
        self.append_placed(
            state,
            Batches::placed(&batch, assignment),
            now,
            Arrival::at(now),
            None,
        )?;
        Ok(Appended {
            base_offset,
            last_offset: base_offset.plus(i64::from(header.last_offset_delta)),
            bytes: batch.len(),
            log_append_time: stamped.then_some(now),
            log_start,
            duplicate: false,
        })
    }

    /// Appends the leader's batches unchanged, and returns the new log end offset. The batches must start at the log
    /// end offset. They may start later if the leader's log was compacted.
    pub fn append_as_follower(
        self: &Arc<Self>,
        now: Timestamp,
        batches: Bytes,
    ) -> Result<Offset, AppendError> {
        self.append_backlog(now, Arrival::at(now), batches, None)
    }

    /// [`Self::append_as_follower`] for batches that [`Self::admit_backlog`] may have admitted. The log keeps the
    /// permit until the batches are durable.
    pub fn append_backlog(
        self: &Arc<Self>,
        now: Timestamp,
        arrival: Arrival,
        batches: Bytes,
        permit: Option<BacklogPermit>,
    ) -> Result<Offset, AppendError> {
        let mut state = self.lock();
        self.check_open(&state)?;
        let mut end = state.log_end;
        let mut bytes = 0;
        for (at, header) in headers(&batches) {
            let batch = &batches[at..at + header.size];
            if !header.checksum_matches(batch) {
                return Err(AppendError::Malformed);
            }
            if header.base_offset < end {
                return Err(AppendError::NotContiguous {
                    log_end: end,
                    base_offset: header.base_offset,
                });
            }
            if shows_compaction(&header, end) {
                state.cleaning.removal.on_compacted_batches();
            }
            end = header.next_offset();
            bytes += header.size;
        }
        if bytes != batches.len() {
            return Err(AppendError::Malformed);
        }
        if bytes > 0 {
            self.append_placed(&mut state, Batches::verbatim(batches), now, arrival, permit)?;
        }
        Ok(state.log_end)
    }

    /// Starts a leader epoch at the log end offset, so that the epoch's start offset is known before a batch is written
    /// in that epoch.
    pub fn start_epoch(self: &Arc<Self>, epoch: LeaderEpoch) {
        let mut state = self.lock();
        let start = state.log_end;
        if state.gate == Gate::Open && state.epochs.assign(epoch, start) {
            state.epochs_dirty = true;
            self.enqueue(&mut state, Record::Epoch { epoch, start }, None);
        }
    }

    pub(super) fn append_placed(
        self: &Arc<Self>,
        state: &mut State,
        batches: Batches,
        now: Timestamp,
        arrival: Arrival,
        backlog: Option<BacklogPermit>,
    ) -> Result<(), AppendError> {
        let segments = state.segments.len();
        self.check_descriptors(state)?;
        self.write_batches(state, &batches, now, arrival)
            .map_err(|error| {
                self.shared
                    .stats
                    .appends_without_space
                    .fetch_add(error.is_out_of_space().into(), Ordering::Relaxed);
                if error.is_full() {
                    return AppendError::Storage(error);
                }
                self.shared
                    .env
                    .exit
                    .request(ExitCode::Storage, &error.to_string());
                AppendError::Fatal
            })?;
        if state.segments.len() > segments && state.config.cleanup_compact {
            self.shared.cleaner.add_candidate(self.id(), self);
        }
        match state.class {
            Durability::QuorumFsync => {
                let first = batches.iter().next();
                let base_offset = first.map_or(state.log_end, |(header, _)| header.base_offset);
                let record = Record::Append {
                    base_offset,
                    batches,
                };
                let entry = self.numbered_entry(state, record);
                if !self.shared.journal.queue.push(Entry { backlog, ..entry }) {
                    return Err(AppendError::Closed);
                }
            }
            Durability::QuorumMemory => {
                state.durable_end = state.log_end;
                self.list_dirty(state);
            }
        }
        state.check_invariants();
        Ok(())
    }

    /// Fails an append that would raise the number of open files above `open_files_max`. The limit is enforced because
    /// files with unsynced bytes cannot be closed until a checkpoint, and the checkpoint needs free descriptors itself.
    fn check_descriptors(&self, state: &mut State) -> Result<(), AppendError> {
        let shared = &*self.shared;
        let is_open = state.active().is_some_and(|active| active.is_open());
        if is_open || shared.descriptors.admit(&shared.env) {
            return Ok(());
        }
        shared.housekeeper.wake();
        let none = chronik_io::too_many_open_files();
        let error = FileError::new("open", &self.dir, none);
        Err(AppendError::Storage(error))
    }

    /// Writes whole batches to the active segment and indexes them. Rolls the segment first if a roll is due. An error
    /// leaves the log unchanged.
    pub(super) fn write_batches(
        &self,
        state: &mut State,
        batches: &Batches,
        now: Timestamp,
        arrival: Arrival,
    ) -> Result<(), FileError> {
        let mut first = None;
        let mut last = None;
        for (header, _) in batches.iter() {
            first.get_or_insert(header);
            last = Some(header);
        }
        let (Some(first), Some(last)) = (first, last) else {
            return Ok(());
        };
        self.make_dir(state)?;
        self.roll_if_due(state, &first, &last, batches.len() as u64, arrival)?;
        let shared = &*self.shared;
        let interval = state.config.index_interval_bytes;
        let active = state.active().expect("rolling has made a segment");
        // The segment's file is created by the first write, which may happen long after the roll. The directory must
        // therefore be synced after that write.
        let appears = active.size == 0;
        active.write(shared, batches)?;
        active.written_at = now.as_millis();
        let arrived_at = arrival.time.min(now).as_millis();
        active.arrived_at = if appears {
            arrived_at
        } else {
            arrived_at.max(active.arrived_at)
        };
        if active.arrived_at < now.as_millis() - ARRIVAL_TOLERANCE_MS {
            active.store_arrival(shared);
        }
        state.directory.names_dirty |= appears;
        for (header, [head, records]) in batches.iter() {
            let active = state.active().expect("it was checked above");
            active
                .tail
                .push(&shared.tail_cache, &header, [head, records]);
            if let Err(error) = active.note(shared, &header, interval) {
                // Log the error without failing the append, because the batches are fully written and the index can be
                // rebuilt from them.
                tracing::warn!(
                    event = "index_entry_missing",
                    log = self.dir_name,
                    %error,
                    "cannot write an index entry"
                );
            }
            let control = ControlRecord::parse(&header, records);
            if let Some(aborted) = state.producers.note(&header, control, now.as_millis()) {
                self.index_aborted(state, aborted);
            }
            if state.epochs.assign(header.leader_epoch, header.base_offset) {
                state.epochs_dirty = true;
            }
        }
        if state.class == Durability::QuorumFsync
            && let Some(active) = state.active()
        {
            active.write_back_early();
        }
        let bytes = batches.len() as u64;
        self.note_recent(state, first.base_offset, bytes);
        state.charge_producers();
        state.checkpoints.since_index_sync += bytes;
        state.snapshots.note_appended(bytes, now.as_millis());
        state.log_end = last.next_offset();
        Ok(())
    }

    fn note_recent(&self, state: &mut State, offset: Offset, bytes: u64) {
        let before = self.shared.appended.fetch_add(bytes, Ordering::Relaxed);
        let oldest = before.saturating_sub(self.shared.options.recent_bytes);
        while state.recent.front().is_some_and(|mark| mark.1 < oldest) {
            state.recent.pop_front();
        }
        if state
            .recent
            .back()
            .is_none_or(|mark| mark.1 + RECENT_STEP <= before)
        {
            state.recent.push_back((offset, before));
        }
    }

    /// Creates the directory and `partition.metadata`, before the log's first file is written.
    pub(super) fn make_dir(&self, state: &mut State) -> Result<(), FileError> {
        if state.directory.is_made {
            return Ok(());
        }
        let disk = &*self.shared.env.disk;
        if !state.directory.is_own {
            self.clear_leftover_dir()?;
            state.directory.is_own = true;
        }
        disk.create_dir_all(&self.dir)
            .map_err(|e| FileError::new("create", &self.dir, e))?;
        let path = self.dir.join(OWNER_FILE);
        let failed = |e| FileError::new("write", &path, e);
        let file = disk.open(&path, OpenMode::CreateOrOpen).map_err(failed)?;
        let text = format!("version: 0\ntopic_id: {}\n", self.key.topic_id);
        // A recovery finds the file, and a full disk might not give its block back after a truncation.
        let len = text.len() as u64;
        file.write_at(&[Bytes::from(text)], 0).map_err(failed)?;
        file.set_len(len).map_err(failed)?;
        state.directory.is_made = true;
        state.directory.names_dirty = true;
        Ok(())
    }

    /// Moves an existing directory with this log's name out of the way. If the directory is left over from a log
    /// creation that never became durable, it is deleted. If it has another topic id, it is kept as a stray directory,
    /// as in Kafka.
    ///
    /// This must happen before the first write, or a restart would load the leftover files as closed segments.
    fn clear_leftover_dir(&self) -> Result<(), FileError> {
        // An empty directory, or a `partition.metadata` without an id, means that a crash interrupted the creation of a
        // log.
        let is_empty = || {
            self.shared
                .env
                .disk
                .list(&self.dir)
                .is_ok_and(|entries| entries.is_empty())
        };
        if self.dir_owner()?.is_ours() || is_empty() {
            self.shared.remover.rename_for_deletion(&self.dir_name)?;
            // Check that the directory is really gone or empty, because a failed rename is only logged. The new log
            // must not start among the old files.
            if is_empty() || matches!(self.shared.env.disk.exists(&self.dir), Ok(false)) {
                return Ok(());
            }
        }
        if let Some(renamed) = self.shared.remover.rename_aside(&self.dir_name, "-stray")? {
            tracing::warn!(
                event = "directory_set_aside",
                renamed,
                "renamed a stray directory that belongs to a different topic with the same name"
            );
        }
        Ok(())
    }

    pub(super) fn dir_owner(&self) -> Result<DirOwner, FileError> {
        let path = self.dir.join(OWNER_FILE);
        let Some(file) = open_if_exists(&*self.shared.env.disk, &path, OpenMode::Read)? else {
            return Ok(DirOwner::Unmarked);
        };
        let bytes = chronik_io::fs::read_up_to(&*file, 0, 256)
            .map_err(|e| FileError::new("read", &path, e))?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(match super::owner::topic_id_in(&text) {
            None => DirOwner::Torn,
            Some(owner) if owner == self.key.topic_id.to_string() => DirOwner::Own,
            Some(_) => DirOwner::Another,
        })
    }

    fn roll_if_due(
        &self,
        state: &mut State,
        first: &Header,
        last: &Header,
        bytes: u64,
        arrival: Arrival,
    ) -> Result<(), FileError> {
        let now = arrival.time;
        let due = match state.segments.back() {
            None => true,
            Some(active) => {
                let is_full = active.size + bytes > self.shared.options.segment_bytes_max
                    || active.size + bytes > u64::from(u32::MAX >> 1)
                    || !active.can_hold(last.last_offset());
                let is_due = active.size + bytes > state.config.segment_bytes
                    || index_is_full(active, state.config.segment_index_bytes)
                    || is_old(active, state, first.max_timestamp, now)
                    // Otherwise the active segment's records would get the later arrival of the leader's next segment.
                    || (arrival.starts_segment && now.as_millis() - ARRIVAL_TOLERANCE_MS > active.arrived_at);
                // Postpone an optional roll while the limit of open files is reached. The roll would need one more
                // descriptor, because the old segment's file stays open until a checkpoint syncs it.
                let is_postponed = active.dirty && self.shared.descriptors.is_at_limit();
                active.size > 0 && (is_full || (is_due && !is_postponed))
            }
        };
        if due {
            // Compaction on the leader may have left an offset gap before this batch. Start the new segment at the
            // current log end offset, so that the segment includes the gap. This matters because the log start offset
            // or a truncation target may later fall within the gap. If the index's 32-bit relative offsets cannot span
            // the gap, start the segment at the batch instead.
            let reach = last.last_offset().get() - state.log_end.get();
            let base = match i32::try_from(reach) {
                Ok(_) => state.log_end,
                Err(_) => first.base_offset,
            };
            self.roll(state, base, now)?;
        }
        Ok(())
    }

    /// Starts a new segment at `base`. Writes the old segment's indexes to the page cache, along with a producer
    /// snapshot if the producer state is small. The housekeeper syncs these files later.
    pub(super) fn roll(
        &self,
        state: &mut State,
        base: Offset,
        now: Timestamp,
    ) -> Result<(), FileError> {
        let shared = &*self.shared;
        if let Some(active) = state.segments.back_mut() {
            // Ignore an out-of-space error when writing the indexes, because retention and recovery must be able to
            // roll a segment on a full disk. A later checkpoint writes the indexes.
            unless_out_of_space(active.finish(shared))?;
            self.snapshot_for_roll(state)?;
            if state.segments.len() == 1 {
                self.begin_gaps(state);
            }
            if state.class == Durability::QuorumMemory {
                shared.housekeeper.request_urgent_checkpoint();
            }
        }
        state
            .segments
            .push_back(Segment::new(&self.dir, base, now.as_millis()));
        state.directory.names_dirty = true;
        Ok(())
    }
}

impl PartitionLog {
    /// The path of the active segment's file, if the file has been removed from its directory.
    pub(crate) fn removed_segment(&self) -> Option<std::path::PathBuf> {
        let state = self.lock();
        let active = state.segments.back().filter(|_| state.gate == Gate::Open)?;
        self.shared
            .env
            .disk
            .is_unlinked(&active.path, &*active.open_file()?)
            .then(|| active.path.clone())
    }

    pub(super) fn check_open(&self, state: &State) -> Result<(), AppendError> {
        match state.gate {
            // Reject appends during shutdown. The final checkpoint would miss such an append, but would still mark the
            // shutdown as clean.
            Gate::Open if self.shared.is_closing.load(Ordering::Relaxed) => {
                Err(AppendError::Closed)
            }
            Gate::Open => Ok(()),
            Gate::Busy => Err(AppendError::Busy),
            Gate::Deleted | Gate::Offline => Err(AppendError::Closed),
        }
    }
}

fn index_is_full(segment: &Segment, bytes_max: u64) -> bool {
    segment.offsets.bytes() + 8 > bytes_max || segment.times.bytes() + 12 > bytes_max
}

fn is_old(segment: &Segment, state: &State, timestamp: i64, now: Timestamp) -> bool {
    let first = segment
        .first_timestamp
        .filter(|first| *first >= 0 && timestamp >= 0);
    let by_timestamps = first.map_or(0, |first| timestamp.saturating_sub(first));
    let age = by_timestamps.max(now.as_millis().saturating_sub(segment.begun));
    let config = &state.config;
    // `max.compaction.lag.ms` also forces a roll, because only closed segments are compacted.
    let lag = config
        .max_compaction_lag_ms
        .filter(|_| config.cleanup_compact);
    let segment_ms = config.segment_ms.min(lag.unwrap_or(u64::MAX));
    let jitter_max = config.segment_jitter_ms.min(segment_ms);
    let jitter = (u128::from(jitter_max) * u128::from(state.jitter)) >> 16;
    let jitter = u64::try_from(jitter).unwrap_or(jitter_max);
    u64::try_from(age).is_ok_and(|age| age > segment_ms - jitter)
}
