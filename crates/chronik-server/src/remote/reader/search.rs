//! Serves the ListOffsets lookups that need the manifest or the chunks in the store. These lookups wait for the store,
//! up to a deadline.

use std::ops::Range;
use std::sync::Arc;

use chronik_io::task;
use chronik_remote::{Entry, Manifest, ReadProblem};
use chronik_types::{ErrorCode, Instant, LeaderEpoch, Offset, Timestamp};
use tokio::sync::Semaphore;

use super::RESPONSE_MAX;
use super::load::{failed, no_response, not_in_manifest, outage, unreadable};
use crate::remote::Remote;
use crate::replica::error_code::{of_partition, of_read};
use crate::replica::partition::{Partition, Positions, TimeQuery};

/// The most searches of one partition that may send requests concurrently.
const PARTITION_SEARCHES_MAX: usize = 4;

/// A record's offset, timestamp and leader epoch.
type Found = (Offset, Timestamp, Option<LeaderEpoch>);

/// The deadline for the lookups of one request.
pub(crate) fn search_deadline(now: Instant) -> Instant {
    now + RESPONSE_MAX
}

/// A search for the first evicted record with a timestamp of at least `wanted`.
struct Search {
    manifest: Arc<Manifest>,
    evicted: Range<Offset>,
    wanted: Timestamp,
}

impl Search {
    fn may_be_in(&self, entry: &Entry) -> bool {
        entry.base < self.evicted.end && entry.max_timestamp >= self.wanted
    }
}

impl Remote {
    /// Runs requests to the store, and waits for them until `deadline`. The requests run in a separate task that
    /// continues after the deadline. A hanging request therefore still counts towards the concurrency limits. If the
    /// task times out or fails, a read problem is reported at `offset`.
    async fn request_from_store<T: Send + 'static>(
        &self,
        partition: &Partition,
        offset: Offset,
        deadline: Instant,
        requests: impl Future<Output = Result<T, ReadProblem>> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let new_turns = || Arc::new(Semaphore::new(PARTITION_SEARCHES_MAX));
        let turns = Arc::clone(
            self.reader
                .searching
                .lock()
                .entry(partition.key())
                .or_insert_with(new_turns),
        );
        let requested = async {
            let turn = turns.acquire_owned().await;
            let slot = self.reader.searches.enter(1).await;
            let requests = task::spawn(async move {
                let _turn = turn;
                slot.hold(requests).await
            });
            requests.await.map_err(|error| outage(offset, error))?
        };
        let result = tokio::select! {
            biased;
            result = requested => result,
            () = self.node.env.clock.sleep_until(deadline) => Err(no_response(offset)),
        };
        let found = result.map_err(|problem| {
            self.note_problem(partition, problem);
            ErrorCode::KafkaStorageError
        })?;
        self.reader
            .problems
            .lock()
            .on_read(partition.key(), offset..offset, 0);
        Ok(found)
    }

    /// The newest manifest of a tiered partition, read from the store if necessary.
    pub(crate) async fn await_manifest(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        deadline: Instant,
    ) -> Result<Arc<Manifest>, ErrorCode> {
        if let Some(known) = partition.manifest() {
            return Ok(known);
        }
        let remote = Arc::clone(self);
        let own = Arc::clone(partition);
        let last = partition.log_offsets().log_start.plus(-1);
        let load = async move { remote.load_manifest(&own, last).await };
        Box::pin(self.request_from_store(partition, last, deadline, load)).await
    }

    /// The first offset that clients can read.
    pub(crate) async fn await_start(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        positions: Positions,
        deadline: Instant,
    ) -> Result<Offset, ErrorCode> {
        if let Some(start) = positions.start {
            return Ok(start);
        }
        Box::pin(self.await_manifest(partition, deadline)).await?;
        let positions = partition
            .positions(None)
            .map_err(|error| of_partition(&error))?;
        positions.start.ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// Like [`Partition::find_by_time`], but also searches the evicted records.
    pub(crate) async fn search(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        query: TimeQuery,
        end: Offset,
        deadline: Instant,
    ) -> Result<Option<Found>, ErrorCode> {
        let local = partition.find_by_time(query, end).await;
        let local = local.map_err(|error| of_read(&error))?;
        // The log start is read after the local search, so that records evicted in the meantime are searched in the
        // store.
        let positions = partition
            .positions(None)
            .map_err(|error| of_partition(&error))?;
        let evicted = self.await_start(partition, positions, deadline).await?..positions.log_start;
        if evicted.is_empty() {
            return Ok(local);
        }
        let manifest = Box::pin(self.await_manifest(partition, deadline)).await?;
        let wanted = match query {
            TimeQuery::AtOrAfter(wanted) => wanted,
            TimeQuery::Greatest => {
                let entries = manifest.entries().filter(|entry| entry.base < evicted.end);
                let times = entries.map(|entry| entry.max_timestamp);
                let greatest = times.chain(local.map(|(_, time, _)| time)).max();
                greatest.unwrap_or_default().max(Timestamp::default())
            }
        };
        let start = evicted.start;
        let has_all = manifest.end() >= evicted.end;
        let search = Search {
            manifest,
            evicted,
            wanted,
        };
        if has_all
            && !search
                .manifest
                .entries()
                .any(|entry| search.may_be_in(entry))
        {
            return Ok(local);
        }
        let remote = Arc::clone(self);
        let own = Arc::clone(partition);
        let search = async move { remote.search_chunks(&own, search).await };
        Ok(
            Box::pin(self.request_from_store(partition, start, deadline, search))
                .await?
                .or(local),
        )
    }

    async fn search_chunks(
        &self,
        partition: &Partition,
        search: Search,
    ) -> Result<Option<Found>, ReadProblem> {
        let mut from = search.evicted.start;
        let end = search.evicted.end;
        let objects = self.objects(partition, from)?;
        loop {
            let mut candidates = search.manifest.entries();
            let next = candidates.find(|entry| entry.end > from && search.may_be_in(entry));
            from = next.map_or(from, |entry| entry.base.max(from));
            let found = objects.find_chunk(&search.manifest, from, |entry| search.may_be_in(entry));
            let Some(chunk) = found.await.map_err(|error| failed(from, &error))? else {
                break;
            };
            from = from.max(chunk.base);
            let index = objects.index(&chunk).await;
            let index = index.map_err(|error| unreadable(from, &chunk, &error))?;
            for span in index.spans_since(from, search.wanted).collect::<Vec<_>>() {
                let batches = self.read_span(from.max(span.first), &index, &span).await?;
                match partition.search_batches(batches, search.wanted, from).await {
                    Some((offset, ..)) if offset >= end => return Ok(None),
                    Some((offset, time, epoch)) => return Ok(Some((offset, time, Some(epoch)))),
                    None if span.end >= end => return Ok(None),
                    None => {}
                }
            }
            from = chunk.end;
        }
        match search.manifest.end() {
            last if last < end => Err(not_in_manifest(last)),
            _ => Ok(None),
        }
    }
}
