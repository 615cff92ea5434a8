//! The lookups of ListOffsets that need the manifest or the chunks. They wait for the store, up to a deadline.

use std::sync::Arc;

use chronik_io::task;
use chronik_remote::{ArchiveError, Entry, Manifest};
use chronik_types::{ErrorCode, Instant, LeaderEpoch, Offset, Timestamp};

use super::super::{Partition, Positions, TimeQuery};
use super::read::RESPONSE_MAX;
use crate::replica::error_code::{of_partition, of_read};

/// A record's offset, timestamp and leader epoch.
type Found = (Offset, Timestamp, Option<LeaderEpoch>);

impl Partition {
    /// The deadline for the lookups of one request.
    pub(crate) fn search_deadline(now: Instant) -> Instant {
        now + RESPONSE_MAX
    }

    /// Runs requests on a task of their own, which keeps its turn for as long as the store hangs.
    async fn ask_store<T: Send + 'static>(
        &self,
        deadline: Instant,
        requests: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let asked = async {
            let turn = Arc::clone(&self.reader()?.searches).acquire_owned().await;
            let requests = async move {
                let _turn = turn;
                requests.await
            };
            (task::spawn(requests).await).map_err(|error| error.to_string())?
        };
        let result = tokio::select! {
            biased;
            result = asked => result,
            () = self.replication.clock.sleep_until(deadline) => Err("the store does not respond".to_owned()),
        };
        result.map_err(|error| {
            self.note_failure(&error);
            ErrorCode::KafkaStorageError
        })
    }

    /// The greatest manifest of a topic that has a store.
    pub(crate) async fn await_manifest(
        self: &Arc<Self>,
        deadline: Instant,
    ) -> Result<Arc<Manifest>, ErrorCode> {
        if let Some(known) = self.manifest() {
            return Ok(known);
        }
        let partition = Arc::clone(self);
        (self.ask_store(deadline, async move { partition.load_manifest().await })).await
    }

    /// The first offset that clients can read.
    pub(crate) async fn await_start(
        self: &Arc<Self>,
        positions: Positions,
        deadline: Instant,
    ) -> Result<Offset, ErrorCode> {
        if let Some(start) = positions.start {
            return Ok(start);
        }
        Box::pin(self.await_manifest(deadline)).await?;
        let positions = self.positions(None).map_err(|error| of_partition(&error))?;
        positions.start.ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// As [`Self::find_by_time`], among the evicted records too.
    pub(crate) async fn search(
        self: &Arc<Self>,
        query: TimeQuery,
        end: Offset,
        deadline: Instant,
    ) -> Result<Option<Found>, ErrorCode> {
        let local = self.find_by_time(query, end).await;
        let local = local.map_err(|error| of_read(&error))?;
        // Read after the local search, so it is beyond whatever was evicted meanwhile.
        let positions = self.positions(None).map_err(|error| of_partition(&error))?;
        let evicted = self.await_start(positions, deadline).await?..positions.log_start;
        if evicted.is_empty() {
            return Ok(local);
        }
        let manifest = Box::pin(self.await_manifest(deadline)).await?;
        let wanted = match query {
            TimeQuery::AtOrAfter(wanted) => wanted,
            TimeQuery::Greatest => {
                let entries = manifest.entries().filter(|it| it.base < evicted.end);
                let times = entries.map(|it| it.max_timestamp);
                let greatest = times.chain(local.map(|(_, time, _)| time)).max();
                greatest.unwrap_or_default().max(Timestamp::default())
            }
        };
        let may_have = |it: &Entry| it.base < evicted.end && it.max_timestamp >= wanted;
        if manifest.end() >= evicted.end && !manifest.entries().any(may_have) {
            return Ok(local);
        }
        let search = Arc::clone(self).search_chunks(manifest, evicted, wanted);
        Ok(Box::pin(self.ask_store(deadline, search)).await?.or(local))
    }

    async fn search_chunks(
        self: Arc<Self>,
        manifest: Arc<Manifest>,
        evicted: std::ops::Range<Offset>,
        wanted: Timestamp,
    ) -> Result<Option<Found>, String> {
        let (reader, place) = (self.reader()?, self.key());
        let (mut from, failed) = (evicted.start, |error: ArchiveError| error.to_string());
        let may_have = |entry: &Entry| entry.base < evicted.end && entry.max_timestamp >= wanted;
        while let Some(chunk) =
            (reader.find_chunk((place, &manifest), from, may_have).await).map_err(failed)?
        {
            let index = reader.index(place, &chunk).await.map_err(failed)?;
            for span in index.spans_since(from, wanted).collect::<Vec<_>>() {
                let batches = reader.archive.read_span(&index, &span).await;
                let (batches, log) = (batches.map_err(failed)?, Arc::clone(&self.log));
                let found = task::blocking(move || log.search_batches(&batches, wanted, from));
                match found.await {
                    Some((offset, ..)) if offset >= evicted.end => return Ok(None),
                    Some((offset, time, epoch)) => return Ok(Some((offset, time, Some(epoch)))),
                    None if span.end >= evicted.end => return Ok(None),
                    None => {}
                }
            }
            from = chunk.end;
        }
        match manifest.end() {
            end if end < evicted.end => Err(format!("the store has no manifest with offset {end}")),
            _ => Ok(None),
        }
    }
}
