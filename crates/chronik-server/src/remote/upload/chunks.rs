//! Stores chunks: new ones from the log, and merged ones from the store.

use chronik_log::ARRIVAL_TOLERANCE_MS;
use chronik_log::ReadError;
use chronik_remote::{
    Aborted, Cause, ChunkBuilder, ChunkPlan, Entry, Failure, Outcome, Sample, StoredChunks,
};
use chronik_types::ChronikVersion;
use chronik_types::Offset;
use futures_util::{StreamExt, stream};
use tokio::sync::SemaphorePermit;

use super::{Job, failed, stable_end};
use crate::remote::context::CHUNK_WEIGHT;
use crate::remote::lane::Slot;
use crate::replica::partition::Positions;
use crate::resources::cold_read_throttle::ReadSource;

/// A chunk is read in this many parts.
const READS_PER_CHUNK: u64 = 16;
/// A chunk of at most this weight counts as a small request.
const SMALL_WEIGHT: u32 = 2;
/// The most full chunks of one partition that are uploaded concurrently.
const CHUNKS_AT_ONCE: usize = 4;
/// Under a rate limit, a chunk is limited to the bytes that can be uploaded in this many seconds. If other partitions
/// are waiting to upload, the limit is one second instead.
const PACED_SECONDS: u64 = 8;

/// The permits for one chunk: an upload slot and, for a large chunk of old records, a permit to read those records.
struct Permits<'a> {
    slot: Slot,
    _backlog: Option<SemaphorePermit<'a>>,
}

/// A chunk that has been read from the log, and the offset after its batches.
struct Read {
    chunk: ChunkBuilder,
    position: Offset,
    slot: Slot,
}

/// Reads consecutive chunks.
struct Source<'a> {
    job: Job<'a>,
    positions: Positions,
    /// The plan of the next chunk. Its `upto` is always set.
    plan: ChunkPlan,
    /// The permits for the first chunk. Further chunks are read only if a slot is free immediately.
    permits: Option<Permits<'a>>,
    further: usize,
}

impl<'a> Job<'a> {
    fn bytes_of(self, weight: u32) -> u64 {
        self.context.settings.sizes.chunk_bytes * u64::from(weight) / u64::from(CHUNK_WEIGHT)
    }

    async fn permits(self, bytes: u64, is_backlog: bool) -> Permits<'a> {
        let context = self.context;
        let weight = self.context.weight(bytes);
        let (backlog, slot) = match (weight > SMALL_WEIGHT, is_backlog) {
            (false, _) => (None, context.requests.enter(1).await),
            (true, false) => (None, context.chunks.enter(weight).await),
            (true, true) => {
                let backlog = context.backlog_reads.acquire().await.ok();
                (backlog, context.chunks.enter(weight).await)
            }
        };
        Permits {
            slot,
            _backlog: backlog,
        }
    }

    fn free_permits(self, is_backlog: bool) -> Option<Permits<'a>> {
        let backlog = is_backlog.then(|| self.context.backlog_reads.try_acquire());
        Some(Permits {
            _backlog: backlog.transpose().ok()?,
            slot: self.context.chunks.try_enter(CHUNK_WEIGHT)?,
        })
    }

    /// The upload rate limit that applies to this partition. Only tiered partitions have one.
    fn rate(self) -> Option<u64> {
        self.context
            .pace
            .rate()
            .filter(|_| self.led.partition.tiering().is_some())
    }

    /// The approximate size of the records that a plan covers.
    fn pending_bytes(self, plan: &ChunkPlan) -> u64 {
        let partition = &self.led.partition;
        let upto = plan.upto.unwrap_or_else(|| partition.high_watermark());
        partition.bytes_within(plan.from..upto).max(plan.bytes_min)
    }

    pub(super) async fn store_chunks(self, mut plan: ChunkPlan) -> Result<Outcome, Failure> {
        let context = self.context;
        let pace = &self.context.pace;
        if self.rate().is_none() {
            return self
                .read_and_store(plan, CHUNKS_AT_ONCE)
                .await
                .map(Outcome::Chunks);
        }
        let turn = self
            .unless_overtaken(pace.turn(&context.node.env.clock))
            .await?;
        let seconds = if pace.has_waiters() { 1 } else { PACED_SECONDS };
        let paced = self
            .rate()
            .map_or(u64::MAX, |rate| rate.saturating_mul(seconds));
        plan.chunk_bytes = plan.chunk_bytes.min(paced.max(self.bytes_of(1)));
        // An estimated size is charged to the rate limit now and corrected later, so that the next partition need not
        // wait for this read.
        let estimate = self.pending_bytes(&plan).min(plan.chunk_bytes);
        pace.spend(context.now(), estimate);
        drop(turn);
        let stored = self.read_and_store(plan, 1).await;
        match &stored {
            Ok(stored) => pace.correct(
                estimate,
                stored.chunks.iter().map(|chunk| chunk.bytes).sum(),
            ),
            Err(Failure::Refused(_)) => {}
            Err(_) => pace.correct(estimate, 0),
        }
        stored.map(Outcome::Chunks)
    }

    async fn read_and_store(
        self,
        mut plan: ChunkPlan,
        count: usize,
    ) -> Result<StoredChunks, Failure> {
        let context = self.context;
        // The expected size is twice the pending bytes, because the log may grow while the job waits for a slot.
        let expected = self.pending_bytes(&plan).saturating_mul(2);
        plan.chunk_bytes = plan
            .chunk_bytes
            .min(expected.max(self.bytes_of(SMALL_WEIGHT)));
        let permits = self.unless_overtaken(self.permits(plan.chunk_bytes, plan.is_backlog));
        let permits = permits.await?;
        if context.gate.lock().is_closed(context.stored()) {
            plan.chunk_bytes = plan.chunk_bytes.min(context.settings.sizes.probe_bytes());
        }
        let time = context.wall();
        let positions = self.led.positions();
        let positions = positions.ok_or(Failure::Overtaken)?;
        let upto = *plan.upto.get_or_insert_with(|| stable_end(positions));
        let offset = positions.high_watermark;
        let mut stored = StoredChunks {
            chunks: Vec::new(),
            position: plan.from,
            is_at_end: false,
            // While a transaction is open, the sample lacks a marker that may be appended during the read.
            sample: (positions.has_caught_up && stable_end(positions) >= offset)
                .then_some(Sample { time, offset }),
        };
        let source = Source {
            job: self,
            positions,
            plan,
            permits: Some(permits),
            further: count - 1,
        };
        let puts = stream::unfold(source, Source::next).map(move |read| self.put(read));
        let puts = puts.buffered(CHUNKS_AT_ONCE).boxed();
        let puts: Vec<_> = puts.collect().await;
        for put in puts {
            match put {
                Ok((chunk, position)) => {
                    stored.chunks.extend(chunk);
                    stored.position = position;
                }
                // Keep the chunks that are already stored. If the failure persists, the next step runs into it again.
                Err(_) if !stored.chunks.is_empty() => break,
                Err(failure) => return Err(failure),
            }
        }
        stored.is_at_end = stored.position >= upto;
        Ok(stored)
    }

    async fn put(self, read: Result<Read, Failure>) -> Result<(Option<Entry>, Offset), Failure> {
        let Read {
            mut chunk,
            position,
            mut slot,
        } = read?;
        if chunk.bytes() == 0 {
            return Ok((None, position));
        }
        if self
            .context
            .node
            .image()
            .has_level(ChronikVersion::SafeDefaults)
        {
            let arrived = self.led.partition.arrived_by(chunk.end());
            let limit_ms = chunk
                .max_timestamp()
                .as_millis()
                .saturating_add(ARRIVAL_TOLERANCE_MS);
            chunk.set_arrived(arrived.filter(|time| time.as_millis() > limit_ms));
        }
        slot.shrink_to(self.context.weight(chunk.bytes()));
        let entry = slot.hold(self.put_chunk(chunk)).await?;
        Ok((Some(entry), position))
    }

    async fn put_chunk(self, mut chunk: ChunkBuilder) -> Result<Entry, Failure> {
        chunk.is_tiered = self.led.partition.tiering().is_some();
        // Check the leadership again, because the log may have been truncated during the read if another node now
        // leads.
        self.led.positions().ok_or(Failure::Overtaken)?;
        self.protect(chunk.suffix());
        let put = self
            .context
            .archive
            .put_chunk(self.led.partition_key(), chunk);
        put.await
            .map_err(|error| Failure::Refused(error.to_string()))
    }

    /// Merges consecutive chunks into one. The batches are read from the store, because compaction may have changed the
    /// log since they were uploaded.
    pub(super) async fn merge(self, run: Vec<Entry>, start: Offset) -> Result<Outcome, Failure> {
        let context = self.context;
        let pace = &self.context.pace;
        let bytes = run.iter().map(|chunk| chunk.bytes).sum();
        if self.rate().is_some() {
            // Under a rate limit, uploads of new records have priority over merges.
            if pace.has_waiters() {
                return Err(Failure::Overtaken);
            }
            let _turn = self
                .unless_overtaken(pace.turn(&context.node.env.clock))
                .await?;
            pace.spend(context.now(), bytes);
        }
        let permits = self.unless_overtaken(self.permits(bytes, false)).await?;
        let merge = async {
            let merged =
                context
                    .archive
                    .merge(self.led.partition_key(), &run, start, context.suffix());
            match merged.await {
                Ok(mut chunk) => {
                    chunk.set_arrived(run.iter().filter_map(|part| part.arrived).max());
                    self.put_chunk(chunk).await.map(Outcome::Stored)
                }
                Err((chunk, error)) => Err(match error.cause {
                    Cause::Missing | Cause::Corrupt(_) => Failure::Damaged(chunk),
                    Cause::Newer(_) | Cause::Store(_) => failed(error),
                }),
            }
        };
        permits.slot.hold(merge).await
    }
}

impl Source<'_> {
    async fn next(mut self) -> Option<(Result<Read, Failure>, Self)> {
        let permits = match self.permits.take() {
            Some(permits) => permits,
            None => {
                let full = self.job.context.settings.sizes.chunk_bytes;
                self.further = self.further.checked_sub(1)?;
                if self.plan.chunk_bytes < full || self.job.pending_bytes(&self.plan) < full {
                    return None;
                }
                self.job.free_permits(self.plan.is_backlog)?
            }
        };
        let read = Box::pin(self.read_chunk()).await.map(|chunk| Read {
            chunk,
            position: self.plan.from,
            slot: permits.slot,
        });
        match &read {
            Ok(read) => (self.plan.base, self.plan.bytes_min) = (read.chunk.end(), 0),
            Err(_) => self.further = 0,
        }
        Some((read, self))
    }

    /// Reads until the chunk is full or the plan's end is reached, and advances the plan's position.
    async fn read_chunk(&mut self) -> Result<ChunkBuilder, Failure> {
        let context = self.job.context;
        let partition = &self.job.led.partition;
        let plan = &mut self.plan;
        let throttle = &context.node.cold_reads;
        let read_bytes =
            (context.settings.sizes.chunk_bytes / READS_PER_CHUNK).min(plan.chunk_bytes);
        let read_bytes = usize::try_from(read_bytes).unwrap_or(usize::MAX);
        let upto = plan.upto.expect("`upto` is set before the first read");
        let mut chunk = ChunkBuilder::new(plan.base, context.suffix());
        while plan.from < upto && chunk.bytes() < plan.chunk_bytes {
            let source = if plan.is_backlog {
                partition.read_source(plan.from, read_bytes)
            } else {
                ReadSource::Recent
            };
            let turn = throttle.turn(source).await;
            let read = partition.read_for_follower(plan.from..upto, read_bytes, false);
            let read = turn.run(read).await.map_err(|error| match error {
                ReadError::OutOfRange { .. } | ReadError::Closed => Failure::Overtaken,
                ReadError::Corrupt { .. }
                | ReadError::File(_)
                | ReadError::UnknownOutcomes { .. } => Failure::Other(error.to_string()),
            })?;
            if source != ReadSource::Recent {
                throttle.spend(read.batches.len());
            }
            if read.batches.is_empty() {
                // An empty read means that compaction has removed all remaining records of the range.
                plan.from = upto;
                break;
            }
            let outcomes = partition.copy_with_aborted(read.batches, plan.from, self.positions);
            let (batches, aborted) = outcomes.await.map_err(|code| {
                Failure::Other(format!(
                    "cannot read the outcomes of its transactions ({code})"
                ))
            })?;
            if batches.is_empty() {
                return Err(Failure::Overtaken);
            }
            let aborted = aborted.into_iter().map(|transaction| Aborted {
                first_offset: transaction.first_offset,
                last_offset: transaction.last_offset,
                producer_id: transaction.producer_id,
            });
            chunk.push(batches, aborted);
            plan.from = read.next_offset;
        }
        Ok(chunk)
    }
}
