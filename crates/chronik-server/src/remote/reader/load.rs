//! Loads the parts of chunks that readers have requested, or are expected to request next. A load continues even after
//! the fetch that started it has ended.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::task;
use chronik_remote::{
    Archive, ArchiveError, Cause, ChunkIndex, Entry, Manifest, PartKey, ReadProblem, Span,
};
use chronik_types::Offset;

use super::lists::Objects;
use super::{Loaded, RESPONSE_MAX};
use crate::remote::Remote;
use crate::replica::partition::Partition;
use crate::resources::cold_read_throttle::ReadSource;

/// The delay before a failed load is retried.
const RETRY: Duration = Duration::from_secs(1);
/// How often the next load in line checks whether memory has become free.
const POLL: Duration = Duration::from_millis(20);

/// Describes a problem that affects every read of the partition, such as an unavailable store.
pub(super) fn outage(offset: Offset, text: impl ToString) -> ReadProblem {
    ReadProblem {
        offset,
        bytes: 0,
        is_damage: false,
        text: text.to_string(),
    }
}

pub(super) fn no_response(offset: Offset) -> ReadProblem {
    outage(offset, "the store does not respond")
}

pub(super) fn failed(offset: Offset, error: &ArchiveError) -> ReadProblem {
    ReadProblem {
        is_damage: !matches!(error.cause, Cause::Store(_)),
        ..outage(offset, error)
    }
}

pub(super) fn not_in_manifest(offset: Offset) -> ReadProblem {
    ReadProblem {
        is_damage: true,
        ..outage(
            offset,
            format!("the store has no manifest with offset {offset}"),
        )
    }
}

/// Describes a problem with one chunk. The text includes the chunk's end offset. If the chunk is lost, an operator
/// should delete the partition's records up to that offset.
pub(super) fn unreadable(offset: Offset, chunk: &Entry, error: &ArchiveError) -> ReadProblem {
    ReadProblem {
        text: format!("the records before offset {}: {error}", chunk.end),
        ..failed(offset, error)
    }
}

impl Remote {
    pub(super) fn archive_for(&self, offset: Offset) -> Result<&Archive, ReadProblem> {
        self.archive()
            .ok_or_else(|| outage(offset, "its leader has no chronik.remote.url"))
    }

    pub(super) fn objects(
        &self,
        partition: &Partition,
        offset: Offset,
    ) -> Result<Objects<'_>, ReadProblem> {
        Ok(Objects {
            archive: self.archive_for(offset)?,
            lists: &self.reader.lists,
            partition_key: partition.key(),
        })
    }

    pub(super) fn read_ahead(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        from: PartKey,
        count: u64,
    ) {
        let end = partition.log_offsets().log_start;
        let now = self.node.env.clock.now();
        let begun = self.reader.cache.lock().begin_ahead(from, count, end, now);
        if let Some((key, left)) = begun {
            self.spawn_load(partition, key, left);
        }
    }

    /// Starts loading a part in the background, and reads ahead by `ahead` further parts.
    pub(super) fn spawn_load(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        key: PartKey,
        ahead: u64,
    ) {
        let remote = Arc::clone(self);
        let partition = Arc::clone(partition);
        task::spawn(async move {
            let cache = &remote.reader.cache;
            let clock = &remote.node.env.clock;
            match Box::pin(remote.load(&partition, key, ahead)).await {
                Ok(Some(loaded)) => cache.lock().on_loaded(key, loaded, clock.now()),
                Ok(None) => cache.lock().remove(key),
                Err(problem) => {
                    remote.fail_readers(&partition, key, problem);
                    tokio::time::sleep(RETRY).await;
                    cache.lock().remove(key);
                }
            }
            partition.wake_fetches();
        });
    }

    fn fail_readers(&self, partition: &Partition, key: PartKey, problem: ReadProblem) {
        self.note_problem(partition, problem);
        let now = self.node.env.clock.now();
        self.reader.cache.lock().set_error_at(key, Some(now));
        partition.wake_fetches();
    }

    /// Runs requests to the store, and reports a read problem for as long as they are overdue. An overdue request is
    /// not cancelled, because its thread and its transfer would keep running anyway.
    async fn run_reporting_delays<T>(
        &self,
        partition: &Partition,
        key: PartKey,
        requests: impl Future<Output = T>,
    ) -> T {
        let mut requests = Box::pin(self.reader.loads.run(requests));
        loop {
            match tokio::time::timeout(RESPONSE_MAX, &mut requests).await {
                Ok(response) => {
                    self.reader.cache.lock().set_error_at(key, None);
                    return response;
                }
                Err(_) => self.fail_readers(partition, key, no_response(key.offset)),
            }
        }
    }

    /// Loads one part of a chunk. Returns `None` if the part is not needed, or if the load is a read-ahead and no
    /// memory is free.
    async fn load(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        key: PartKey,
        ahead: u64,
    ) -> Result<Option<Loaded>, ReadProblem> {
        let reader = &self.reader;
        let clock = &self.node.env.clock;
        let throttle = &self.node.cold_reads;
        let found =
            self.run_reporting_delays(partition, key, self.find_index(partition, key.offset));
        let Some(index) = found.await? else {
            return Ok(None);
        };
        let turn = reader.pace.turn(clock).await;
        drop(throttle.turn(ReadSource::Old).await);
        let span = index.span(key.offset, reader.cache.lock().part_bytes(clock.now()));
        while !reader
            .cache
            .lock()
            .admit(key, span.end, span.bytes(), clock.now())
        {
            if !reader.cache.lock().is_wanted(key, clock.now()) {
                return Ok(None);
            }
            tokio::time::sleep(POLL).await;
        }
        reader.pace.spend(clock.now(), span.bytes());
        throttle.spend(usize::try_from(span.bytes()).unwrap_or(usize::MAX));
        drop(turn);

        self.read_ahead(partition, key.at(span.end), ahead);
        let read = self.read_span(key.offset, &index, &span);
        let batches = self.run_reporting_delays(partition, key, read).await?;
        reader
            .problems
            .lock()
            .on_read(partition.key(), key.offset..span.end, span.bytes());
        Ok(Some(Loaded { batches, index }))
    }

    /// Retries a failed read to test whether it works now, and discards its records.
    pub(super) async fn read_again(
        &self,
        partition: &Partition,
        problem: &ReadProblem,
    ) -> Result<(), ReadProblem> {
        let Some(index) = self.find_index(partition, problem.offset).await? else {
            return Ok(());
        };
        let span = index.span(problem.offset, problem.bytes);
        self.read_span(problem.offset, &index, &span)
            .await
            .map(drop)
    }

    pub(super) async fn read_span(
        &self,
        from: Offset,
        index: &ChunkIndex,
        span: &Span,
    ) -> Result<Bytes, ReadProblem> {
        let read = self.archive_for(from)?.read_span(index, span).await;
        read.map_err(|error| {
            let problem = unreadable(from, index.entry(), &error);
            let bytes = if problem.is_damage { span.bytes() } else { 0 };
            ReadProblem { bytes, ..problem }
        })
    }

    /// The footer of the chunk that contains `from`, or `None` if the manifest shows that the offset is deleted.
    async fn find_index(
        &self,
        partition: &Partition,
        from: Offset,
    ) -> Result<Option<Arc<ChunkIndex>>, ReadProblem> {
        let manifest = self.load_manifest(partition, from).await?;
        let objects = self.objects(partition, from)?;
        if !manifest.may_have_evicted || from < manifest.log_start {
            return Ok(None);
        }
        let chunk = objects.find_chunk(&manifest, from, |_| true).await;
        let chunk = chunk.map_err(|error| failed(from, &error))?;
        let chunk = chunk.ok_or_else(|| not_in_manifest(from))?;
        let index = objects.index(&chunk).await;
        index
            .map(Some)
            .map_err(|error| unreadable(from, &chunk, &error))
    }

    /// Returns the partition's newest manifest. If the partition's upload job has not loaded the manifest yet, this
    /// method reads it from the store, so that readers need not wait for that job. A failure is reported as a read
    /// problem at `offset`.
    pub(super) async fn load_manifest(
        &self,
        partition: &Partition,
        offset: Offset,
    ) -> Result<Arc<Manifest>, ReadProblem> {
        if let Some(known) = partition.manifest() {
            return Ok(known);
        }
        let archive = self.archive_for(offset)?;
        let since = partition.led_since();
        let (ids, newest) =
            tokio::join!(biased; archive.store_ids(), archive.newest_manifest(partition.key()));
        let ids = ids.map_err(|error| outage(offset, error))?;
        partition
            .store()
            .map_or(Ok(()), |id| ids.check(id))
            .map_err(|text| outage(offset, text))?;
        let newest = match newest {
            Err(error) if !matches!(error.cause, Cause::Corrupt(_)) => {
                return Err(outage(offset, error));
            }
            newest => newest.ok().flatten(),
        };
        // If there is no readable manifest, an empty one is used, so evicted records count as unreadable rather than as
        // deleted. The partition's upload reports the problem and writes a new manifest.
        let newest = newest.unwrap_or_else(|| Manifest {
            may_have_evicted: true,
            ..Manifest::default()
        });
        Ok(partition.offer_manifest(since, Arc::new(newest)))
    }
}
