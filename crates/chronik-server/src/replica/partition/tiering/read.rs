//! Reads of evicted records. A read never waits for the store: it starts a load, which wakes the parked fetches.
//!
//! Keeps I20: the records and their aborted transactions come from one verified chunk, and whatever cannot be read
//! is a retriable error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::task;
use chronik_log::AbortedTransaction;
use chronik_protocol::BatchIter;
use chronik_remote::{ArchiveError, ChunkIndex, Entry, Span};
use chronik_types::{ErrorCode, Offset};
use chronik_variants::BrokenVariant;

use super::super::{Partition, Positions, ReadRequest};
use crate::replica::archive::ArchiveReader;
use crate::replica::archive::cache::{AHEAD, Key, Loaded, Lookup};

/// After this long without a response from the store, readers get errors.
pub(super) const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// Before a load that has failed is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Of a load that waits for memory or for its rate.
const POLL: Duration = Duration::from_millis(20);

/// What a read gets from the store.
pub(crate) enum Archived {
    /// Possibly no batches yet.
    Read(Bytes, Vec<AbortedTransaction>),
    /// The log decides, from this offset on.
    Local(Offset),
}

/// The batches of a part that a request gets, the offset after them, and whether the part has no more below `upto`.
fn select(batches: &[u8], request: ReadRequest, upto: Offset) -> (&[u8], Offset, bool) {
    let headers = BatchIter::new(batches).map_while(Result::ok);
    let wanted = headers
        .skip_while(|(_, it)| it.next_offset() <= request.from.get())
        .take_while(|(_, it)| it.base_offset < upto.get());
    let (mut taken, mut end) = (0..0, request.from);
    for (at, header) in wanted {
        let start = if taken.is_empty() { at } else { taken.start };
        let is_forced = taken.is_empty() && request.at_least_one;
        if at + header.size() - start > request.max_bytes && !is_forced {
            return (&batches[taken], end, false);
        }
        (taken, end) = (start..at + header.size(), Offset::new(header.next_offset()));
    }
    (&batches[taken], end, true)
}

/// With the offset that an operator trims to if the chunk is lost.
fn unreadable(chunk: &Entry, error: &ArchiveError) -> String {
    format!("the records before offset {}: {error}", chunk.end)
}

fn aborted_within(index: &ChunkIndex, from: Offset, end: Offset) -> Vec<AbortedTransaction> {
    let all = index.aborted().iter();
    all.filter(|it| it.last_offset >= from && it.first_offset < end)
        .filter(|_| !BrokenVariant::ArchiveOmitsAborts.is_active())
        .map(|it| AbortedTransaction {
            producer_id: it.producer_id,
            first_offset: it.first_offset,
            last_offset: it.last_offset,
            last_stable_offset: it.first_offset,
        })
        .collect()
}

impl Partition {
    /// Serves a read that begins below the log's start. All evicted records are stable.
    pub(crate) fn read_archived(
        self: &Arc<Self>,
        mut request: ReadRequest,
        positions: Positions,
    ) -> Result<Archived, ErrorCode> {
        let nothing = || Ok(Archived::Read(Bytes::new(), Vec::new()));
        while positions.is_evicted(request.from) {
            let since = self.led_since().ok_or(ErrorCode::NotLeaderOrFollower)?;
            if request.max_bytes == 0 && !request.at_least_one {
                return nothing();
            }
            let reader = self.reader().map_err(|error| {
                self.note_failure(&error);
                ErrorCode::KafkaStorageError
            })?;
            let (wanted, now) = (
                ((self.key(), since), request.from),
                self.replication.clock.now(),
            );
            let found = reader.cache.lock().look_up(wanted, now);
            let (key, loaded, part_end) = match found {
                Lookup::Ready(key, loaded, end) => (key, loaded, end),
                Lookup::Pending => return nothing(),
                Lookup::Failed => return Err(ErrorCode::KafkaStorageError),
                Lookup::Begun => {
                    self.spawn_load(wanted, 0);
                    return nothing();
                }
            };
            let upto = part_end.min(positions.log_start);
            let (batches, end, is_finished) = select(&loaded.batches, request, upto);
            if reader.cache.lock().on_read(key, is_finished) {
                self.read_ahead(reader, (key.0, part_end), AHEAD);
            }
            if !batches.is_empty() || !is_finished {
                let aborted = aborted_within(&loaded.index, request.from, end);
                // A slice would keep the whole part in memory, outside the pool.
                return Ok(Archived::Read(Bytes::copy_from_slice(batches), aborted));
            }
            // The offsets up to there have no records, as after an import of a compacted topic.
            request.from = upto;
        }
        Ok(Archived::Local(request.from))
    }

    fn read_ahead(self: &Arc<Self>, reader: &ArchiveReader, from: Key, count: u64) {
        let (end, now) = (self.log.offsets().log_start, self.replication.clock.now());
        let begun = reader.cache.lock().begin_ahead(from, (count, end), now);
        if let Some((key, left)) = begun {
            self.spawn_load(key, left);
        }
    }

    /// The load outlives the request. `ahead` further parts follow it.
    fn spawn_load(self: &Arc<Self>, key: Key, ahead: u64) {
        let partition = Arc::clone(self);
        task::spawn(async move {
            let (reader, clock) = (partition.reader(), &partition.replication.clock);
            let reader = reader.expect("it has begun the part");
            match partition.load(reader, key, ahead).await {
                Ok(Some(loaded)) => reader.cache.lock().on_loaded(key, loaded, clock.now()),
                Ok(None) => reader.cache.lock().remove(key),
                Err(error) => {
                    partition.fail_readers(reader, key, &error);
                    tokio::time::sleep(RETRY).await;
                    reader.cache.lock().remove(key);
                }
            }
            partition.lock().wake_fetches();
        });
    }

    fn fail_readers(&self, reader: &ArchiveReader, key: Key, error: &str) {
        self.note_failure(error);
        let now = self.replication.clock.now();
        reader.cache.lock().set_error_at(key, Some(now));
        self.lock().wake_fetches();
    }

    /// A slow request is not given up, because that would not end its thread or its transfer.
    async fn patiently<T>(
        &self,
        (reader, key): (&ArchiveReader, Key),
        request: impl Future<Output = T>,
    ) -> T {
        let mut request = Box::pin(request);
        loop {
            match tokio::time::timeout(RESPONSE_MAX, &mut request).await {
                Ok(response) => {
                    reader.cache.lock().set_error_at(key, None);
                    return response;
                }
                Err(_) => self.fail_readers(reader, key, "the store does not respond"),
            }
        }
    }

    /// The blocks of the part that begins at `from`; `None` if the manifest says that it is deleted.
    async fn plan(
        &self,
        reader: &ArchiveReader,
        from: Offset,
    ) -> Result<Option<(Arc<ChunkIndex>, Span)>, String> {
        let (manifest, failed) = (self.load_manifest().await?, |it: ArchiveError| {
            it.to_string()
        });
        if !manifest.may_have_evicted || from < manifest.log_start {
            return Ok(None);
        }
        let chunk = reader.find_chunk((self.key(), &manifest), from, |_| true);
        let chunk = chunk.await.map_err(failed)?;
        let chunk = chunk.ok_or_else(|| format!("the store has no manifest with offset {from}"))?;
        let index = reader.index(self.key(), &chunk).await;
        let index = index.map_err(|error| unreadable(&chunk, &error))?;
        let span = index.span(from, reader.cache.lock().part_bytes());
        Ok(Some((index, span)))
    }

    /// `None` if the part is not needed, or is read ahead and has no room.
    async fn load(
        self: &Arc<Self>,
        reader: &ArchiveReader,
        key: Key,
        ahead: u64,
    ) -> Result<Option<Loaded>, String> {
        let (clock, pace) = (&self.replication.clock, &self.replication.tier.downloads);
        let planned = self.patiently((reader, key), self.plan(reader, key.1));
        let Some((index, span)) = planned.await? else {
            return Ok(None);
        };
        let size = (span.end, span.bytes());
        while !reader.cache.lock().admit(key, size, clock.now()) {
            if !reader.cache.lock().is_wanted(key, clock.now()) {
                return Ok(None);
            }
            tokio::time::sleep(POLL).await;
        }
        while !pace.is_open(clock.now()) {
            tokio::time::sleep(POLL).await;
        }
        pace.spend(clock.now(), span.bytes());
        if let Some(_turn) = reader.throttle.turn(clock).await {
            let bytes = usize::try_from(span.bytes()).unwrap_or(usize::MAX);
            reader.throttle.spend(clock.now(), bytes);
        }
        self.read_ahead(reader, (key.0, span.end), ahead);
        let read = self.patiently((reader, key), reader.archive.read_span(&index, &span));
        let batches = read
            .await
            .map_err(|error| unreadable(index.entry(), &error))?;
        Ok(Some(Loaded { batches, index }))
    }
}
