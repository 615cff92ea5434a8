//! Reads for consumers and followers. Upholds invariant I2: a consumer gets nothing at or above the high watermark, and
//! neither consumers nor followers get a corrupt batch. Upholds invariant I8: `read_committed` ends at the last stable
//! offset.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::task;
use chronik_log::{
    AbortedTransaction, FileRegion, LogRead, ReadCursor, ReadError, UpcomingRead, read_ahead,
};
use chronik_protocol::BatchIter;
use chronik_types::{ErrorCode, IsolationLevel, LeaderEpoch, Offset};
use chronik_variants::BrokenVariant;

use super::{Partition, Positions};
use crate::replica::error_code::of_read;
use crate::resources::cold_read_throttle::{ColdReadThrottle, ReadSource};

/// A consumer's read from one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) from: Offset,
    pub(crate) max_bytes: usize,
    /// Whether the first batch is returned even if it exceeds `max_bytes` (KIP-74).
    pub(crate) at_least_one: bool,
    pub(crate) isolation: IsolationLevel,
    /// Whether the records must be copied into memory, instead of being returned as a file region.
    pub(crate) is_copied: bool,
}

impl ReadRequest {
    /// Returns a request that copies at least one batch into memory.
    pub(crate) const fn copy(from: Offset, max_bytes: usize, isolation: IsolationLevel) -> Self {
        Self {
            from,
            max_bytes,
            at_least_one: true,
            isolation,
            is_copied: true,
        }
    }
}

/// The records that a consumer has not read yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Backlog {
    #[default]
    Empty,
    /// An upper bound in bytes, because it includes records that are not committed yet.
    Bytes(u32),
    /// There are records, but their file position is not known yet.
    Unlocated,
}

impl Backlog {
    /// Returns an upper bound on the size of the backlog.
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Empty => 0,
            Self::Bytes(bytes) => bytes as usize,
            Self::Unlocated => u32::MAX as usize,
        }
    }
}

/// The whole batches that a read returns.
pub(crate) enum Records {
    Copied(Bytes),
    /// Sent from the page cache with `sendfile`.
    ZeroCopy(FileRegion),
}

impl Records {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Copied(bytes) => bytes.len(),
            Self::ZeroCopy(region) => region.len(),
        }
    }

    /// Returns the batches in memory. Call this only for a read with [`ReadRequest::is_copied`].
    pub(crate) fn into_copy(self) -> Bytes {
        match self {
            Self::Copied(bytes) => bytes,
            Self::ZeroCopy(_) => unreachable!("a copy was requested"),
        }
    }

    /// The offset after the last record; `None` without batches.
    fn next_offset(&self) -> Option<Offset> {
        match self {
            Self::Copied(bytes) => {
                let last = BatchIter::new(bytes).map_while(Result::ok).last();
                last.map(|(_, header)| Offset::new(header.next_offset()))
            }
            Self::ZeroCopy(region) => Some(region.next_offset()),
        }
    }
}

impl Partition {
    /// Reads at least one batch exactly as it is stored. Coordinators use this method to replay the log. The caller
    /// must ensure that `offsets` are committed. May wait for the disk.
    pub(crate) fn read_for_replay(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
    ) -> Result<LogRead, ReadError> {
        self.log.read(offsets.start, bytes_max, offsets.end, true)
    }

    /// Estimates the bytes after `from`, without I/O.
    pub(crate) fn backlog(
        &self,
        from: Offset,
        isolation: IsolationLevel,
        positions: Positions,
        cursor: &mut ReadCursor,
    ) -> Result<Backlog, ErrorCode> {
        if positions.is_evicted(from) {
            return Ok(Backlog::Bytes(u32::MAX));
        }
        let upto = self.read_end(from, isolation, positions)?;
        Ok(match self.log.backlog_bytes(from, cursor) {
            _ if from >= upto => Backlog::Empty,
            Some(bytes) => Backlog::Bytes(u32::try_from(bytes.max(1)).unwrap_or(u32::MAX)),
            None => Backlog::Unlocated,
        })
    }

    /// Finds the file position of a [`Backlog::Unlocated`].
    pub(crate) async fn locate(&self, from: Offset) -> Option<ReadCursor> {
        let epoch = self.current_leader()?.epoch;
        let log = Arc::clone(&self.log);
        self.within_epoch(
            epoch,
            self.replication.read_threads.run(move || log.locate(from)),
        )
        .await
        .ok()?
    }

    /// Lets the next read from `from` start at the cursor.
    pub(crate) fn resume(&self, from: Offset, cursor: &ReadCursor) {
        self.log.resume(from, cursor);
    }

    /// Moves the cursor past the records that were just read.
    pub(crate) fn advance(&self, cursor: &mut ReadCursor, records: &Records) {
        if let Some(next) = records.next_offset() {
            self.log.backlog_bytes(next, cursor);
        }
    }

    /// Whether the record at `from` is in the local log, and was not appended a moment ago. Does no I/O.
    pub(crate) fn is_old(&self, from: Offset) -> bool {
        !self.log.is_recent(from) && from >= self.log.offsets().log_start
    }

    /// Returns where a read at `from` would find its records.
    pub(crate) fn read_source(&self, from: Offset, bytes_max: usize) -> ReadSource {
        if self.log.is_recent(from) {
            ReadSource::Recent
        } else if from < self.log.offsets().log_start {
            ReadSource::Loaded
        } else if self.log.needs_device(from, bytes_max) {
            ReadSource::Device
        } else {
            ReadSource::Old
        }
    }

    /// Describes the `bytes` after `from` for [`read_ahead`].
    pub(crate) fn upcoming(
        &self,
        from: Offset,
        cursor: ReadCursor,
        bytes: Range<usize>,
    ) -> UpcomingRead {
        UpcomingRead {
            log: Arc::clone(&self.log),
            from,
            cursor,
            bytes,
        }
    }

    /// Loads records of any partitions in the background, unless enough such work is running.
    pub(crate) fn start_read_ahead(&self, reads: Vec<UpcomingRead>) {
        self.replication
            .read_threads
            .hint(move || read_ahead(&reads));
    }

    /// The offset at which a consumer's read ends.
    fn read_end(
        &self,
        from: Offset,
        isolation: IsolationLevel,
        positions: Positions,
    ) -> Result<Offset, ErrorCode> {
        let log_end = self.log.offsets().log_end;
        if from < positions.log_start || Some(from) < positions.start || from > log_end {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if BrokenVariant::ReadPastHighWatermark.is_active() {
            return Ok(log_end);
        }
        Ok(positions.end(isolation))
    }

    /// Reads committed batches, up to the high watermark or the last stable offset in `positions`. Reads of old records
    /// (cold reads) are charged to `throttle`. The caller must already have waited for the throttle; this method does
    /// not wait for it.
    pub(crate) async fn read(
        &self,
        request: ReadRequest,
        positions: Positions,
        throttle: &ColdReadThrottle,
    ) -> Result<Records, ErrorCode> {
        let from = request.from;
        let upto = self.read_end(from, request.isolation, positions)?;
        if from >= upto || (request.max_bytes == 0 && !request.at_least_one) {
            return Ok(Records::Copied(Bytes::new()));
        }
        match self.log.read_cached(from, request.max_bytes, upto) {
            Some(read) => Ok(Records::Copied(read.batches)),
            // The future is boxed, so that the state of a fetch at the end of the log stays small.
            None => Box::pin(self.read_file(request, upto, positions.leader_epoch, throttle)).await,
        }
    }

    async fn read_file(
        &self,
        request: ReadRequest,
        upto: Offset,
        epoch: LeaderEpoch,
        throttle: &ColdReadThrottle,
    ) -> Result<Records, ErrorCode> {
        let from = request.from;
        let read = self
            .within_epoch(epoch, self.read_checked(request, upto))
            .await?;
        if let Ok(records) = &read
            && !self.log.is_recent(from)
        {
            if self.log.is_journal_busy() {
                // Report a busy journal to the throttle as write activity. Producers send nothing while they wait for a
                // slow sync, so they would otherwise appear idle.
                throttle.note_write(self.replication.clock.now());
            }
            throttle.spend(records.len());
        }
        let read = match read {
            Err(error) if is_damage(&error) => self.read_past_damage(request, upto).await,
            read => read,
        };
        match read {
            // The records were evicted or deleted after the fetch checked the partition. Return no records, so that the
            // fetch checks the partition again and learns whether they were evicted or deleted.
            Err(ReadError::OutOfRange { log_start, .. })
                if from < log_start && self.tiering().is_some() =>
            {
                Ok(Records::Copied(Bytes::new()))
            }
            read => read.map_err(|error| self.read_failed(&error)),
        }
    }

    /// Runs `read`, but abandons it if the leader epoch changes. A consumer that waits for a hanging disk then gets an
    /// error and moves to the new leader.
    async fn within_epoch<T>(
        &self,
        epoch: LeaderEpoch,
        read: impl Future<Output = T>,
    ) -> Result<T, ErrorCode> {
        let moved = async {
            loop {
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
                if self
                    .current_leader()
                    .is_none_or(|leader| leader.epoch != epoch)
                {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            read = read => Ok(read),
            () = moved => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Adds the aborted transactions to records that were read at `from` for `read_committed`. Returns no records if
    /// the log has changed since `positions` was taken, because the records and the transactions might not match.
    pub(crate) async fn with_aborted(
        &self,
        records: Records,
        from: Offset,
        positions: Positions,
    ) -> Result<(Records, Vec<AbortedTransaction>), ErrorCode> {
        let may_have_aborted = positions.stable.may_have_aborted(from);
        let Some(end) = may_have_aborted.then(|| records.next_offset()).flatten() else {
            return Ok((records, Vec::new()));
        };
        let search = self.log.aborted_transactions(from..end, positions.stable);
        match Box::pin(search).await {
            Ok(Some(aborted)) => Ok((records, aborted)),
            Ok(None) => Ok((Records::Copied(Bytes::new()), Vec::new())),
            Err(ReadError::OutOfRange { .. }) if self.tiering().is_some() => {
                Ok((Records::Copied(Bytes::new()), Vec::new()))
            }
            Err(error) => Err(self.read_failed(&error)),
        }
    }

    /// Like [`Self::with_aborted`], for batches in memory.
    pub(crate) async fn copy_with_aborted(
        &self,
        batches: Bytes,
        from: Offset,
        positions: Positions,
    ) -> Result<(Bytes, Vec<AbortedTransaction>), ErrorCode> {
        let (records, aborted) = self
            .with_aborted(Records::Copied(batches), from, positions)
            .await?;
        Ok((records.into_copy(), aborted))
    }

    fn read_failed(&self, error: &ReadError) -> ErrorCode {
        let code = of_read(error);
        if code == ErrorCode::KafkaStorageError {
            tracing::error!(
                event = "read_failed",
                topic = %self.topic,
                partition = %self.partition,
                %error,
                "cannot read records"
            );
        }
        code
    }

    /// Replaces batches that were just copied from `offsets` with a file region for the same batches, if the log can
    /// provide one. The batches are in the page cache, because they were just read.
    pub(crate) fn prefer_zero_copy(&self, records: Records, offsets: Range<Offset>) -> Records {
        let Records::Copied(copy) = &records else {
            return records;
        };
        if copy.is_empty() {
            return records;
        }
        let region = self
            .log
            .read_zero_copy(offsets.start, copy.len(), offsets.end);
        let region = region.filter(|region| region.len() == copy.len());
        region.map_or(records, Records::ZeroCopy)
    }

    /// Reads at least one batch for a follower. The first read of a stream (`has_sent` is false) is verified in full.
    /// Later reads of recently appended records skip the CRC check, because the follower does that check. Damage on
    /// this node's disk is still found: a follower that receives a corrupt batch begins a new stream, whose first read
    /// is verified.
    pub(crate) async fn read_for_follower(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
        has_sent: bool,
    ) -> Result<LogRead, ReadError> {
        let log = Arc::clone(&self.log);
        let from = offsets.start;
        let upto = offsets.end;
        if from >= upto {
            return log.read(from, bytes_max, upto, true);
        }
        if has_sent && let Some(read) = log.read_cached(from, bytes_max, upto) {
            return Ok(read);
        }
        let is_recent = log.is_recent(from);
        if has_sent
            && is_recent
            && let Ok(Some(read)) = log.read_resident_for_follower(from, bytes_max, upto)
            && log.is_in_sequence(from, &read)
        {
            return Ok(read);
        }
        task::blocking(move || {
            if has_sent
                && let Ok(read) = log.read(from, bytes_max, upto, true)
                && log.is_in_sequence(from, &read)
                && read.checksums_fit()
            {
                return Ok(read);
            }
            log.read_verified(from, bytes_max, upto)
        })
        .await
    }

    /// Reports the corrupt range for repair, and serves the request if the requested batches themselves are intact.
    async fn read_past_damage(
        &self,
        request: ReadRequest,
        upto: Offset,
    ) -> Result<Records, ReadError> {
        let log = Arc::clone(&self.log);
        let read = self
            .replication
            .read_threads
            .run(move || log.read_verified(request.from, request.max_bytes, upto));
        let batches = read.await?.for_consumer().batches;
        let fits = request.at_least_one || batches.len() <= request.max_bytes;
        Ok(Records::Copied(if fits { batches } else { Bytes::new() }))
    }

    /// The largest leader epoch that is not above `epoch`, and the offset at which it ends.
    pub(crate) fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.log.epoch_end(epoch)
    }

    /// Reads intact records. Records in the page cache are read on this thread, and others on a blocking thread, so
    /// that a read from the disk never delays another client.
    async fn read_checked(&self, request: ReadRequest, upto: Offset) -> Result<Records, ReadError> {
        let ReadRequest {
            from,
            max_bytes,
            at_least_one,
            ..
        } = request;
        if !request.is_copied
            && let Some(region) = self.log.read_zero_copy(from, max_bytes, upto)
        {
            return Ok(Records::ZeroCopy(region));
        }
        let read = match self
            .log
            .read_resident(from, max_bytes, upto, at_least_one)?
        {
            Some(read) => read,
            None => {
                let log = Arc::clone(&self.log);
                self.replication
                    .read_threads
                    .run(move || log.read_for_consumer(from, max_bytes, upto, at_least_one))
                    .await?
            }
        };
        if !self.log.looks_intact(from, &read) {
            return self.read_past_damage(request, upto).await;
        }
        Ok(Records::Copied(read.batches))
    }
}

fn is_damage(error: &ReadError) -> bool {
    match error {
        ReadError::Corrupt { .. } => true,
        ReadError::File(error) => error.is_device_failure(),
        ReadError::OutOfRange { .. } | ReadError::UnknownOutcomes { .. } | ReadError::Closed => {
            false
        }
    }
}
