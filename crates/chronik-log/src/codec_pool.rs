//! The node's memory and threads for decompression and compression (decision 0015).
//!
//! Maintains invariant I14. The size of a batch's records is known only once they are decompressed, so the pool has
//! three lanes with increasing limits. Each lane has its own memory and its own queue. A job starts in the smallest
//! lane that it might fit in, and restarts in the next lane if it exceeds the limits. A decompression bomb therefore
//! ends up in the last lane. It occupies a smaller lane only until it reaches that lane's limit.
//!
//! Memory is held only while a job runs, and jobs run to completion without an await. In simulation they run on the
//! caller's thread, so no job ever waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_io::{Clock, WaitCause, Waits, task};
use chronik_protocol::{BatchError, CodecDemand, CodecLimits};
use chronik_types::Instant;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of bytes that a job may decompress on the caller's thread. With gzip, this takes about 1 ms.
const INLINE_BYTES: usize = 256 << 10;
/// A job may decompress at most `SMALL_BYTES` in the first lane, and at most `LARGE_BYTES` in the second lane.
const SMALL_BYTES: usize = 4 << 20;
const LARGE_BYTES: usize = 64 << 20;
/// The maximum number of requests that may wait for the last lane. The queue is bounded because each waiting request
/// holds request memory that other requests need.
const LAST_LANE_QUEUE_MAX: usize = 16;
/// The memory limit of a job in the last lane, as a multiple of the pool's size. That lane runs only one job at a time.
/// With the default pool size, the limit is enough for the largest zstd window, which is 128 MiB.
const OVERDRAFT: usize = 5;
/// The lower bound of the memory limit in the last lane. It is enough for compression at any level.
const OVERDRAFT_BYTES_MIN: usize = 16 << 20;

/// The memory and the threads that codecs share. Cheap to clone.
#[derive(Clone, Debug)]
pub struct CodecPool {
    clock: Clock,
    waits: Waits,
    lanes: Arc<[Lane; 3]>,
}

#[derive(Debug)]
struct Lane {
    /// One permit per byte.
    memory: Arc<Semaphore>,
    total: usize,
    /// The minimum number of bytes that a job reserves. This minimum limits the number of concurrent jobs in the lane,
    /// and therefore the number of threads.
    reservation_min: usize,
    /// The limits of one job.
    limits: CodecLimits,
    /// `queued` counts the requests that are waiting for `memory`. At most `queued_max` requests may wait.
    queued: AtomicUsize,
    queued_max: usize,
}

/// A job did not get its memory before the deadline, or its lane's queue is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CodecPoolBusy;

/// A guard for a request that waits in a lane's queue. Dropping it decrements the queue length.
struct Queued<'a>(&'a AtomicUsize);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CodecPool {
    /// Creates a pool with `bytes` of memory. The second lane gets half of the memory, and the first and last lanes get
    /// a quarter each.
    #[must_use]
    pub fn new(clock: Clock, waits: Waits, bytes: usize) -> Self {
        let quarter = (bytes / 4).clamp(1, 1 << 29);
        let lane = |total: usize, threads: usize, memory, decompressed_bytes, queued_max| Lane {
            memory: Arc::new(Semaphore::new(total)),
            total,
            reservation_min: total.div_ceil(threads),
            limits: CodecLimits {
                memory,
                decompressed_bytes,
            },
            queued: AtomicUsize::new(0),
            queued_max,
        };
        let overdraft = bytes.saturating_mul(OVERDRAFT).max(OVERDRAFT_BYTES_MIN);
        let lanes = [
            lane(quarter, 32, quarter, SMALL_BYTES, usize::MAX),
            lane(2 * quarter, 4, 2 * quarter, LARGE_BYTES, usize::MAX),
            lane(quarter, 1, overdraft, usize::MAX, LAST_LANE_QUEUE_MAX),
        ];
        Self {
            clock,
            waits,
            lanes: Arc::new(lanes),
        }
    }

    /// Creates a pool of the same size with its own memory, for a caller that must not wait for other jobs.
    pub(crate) fn separate(&self) -> Self {
        let bytes = self.lanes.iter().map(|lane| lane.total).sum();
        Self::new(self.clock.clone(), self.waits.clone(), bytes)
    }

    /// Runs a short job on this thread if memory is free. Returns `None` if the job needs [`Self::run`].
    pub fn try_inline<T>(
        &self,
        demand: CodecDemand,
        job: impl FnOnce(CodecLimits) -> Result<T, BatchError>,
    ) -> Option<Result<T, BatchError>> {
        // Do not try large inputs inline. At a compression ratio of four to one they would exceed the inline limit, and
        // would have to be decompressed again on another thread.
        if demand.work_bytes > INLINE_BYTES / 4 {
            return None;
        }
        let limits = CodecLimits {
            memory: demand.memory(INLINE_BYTES),
            decompressed_bytes: INLINE_BYTES,
        };
        let permits = u32::try_from(limits.memory).ok()?;
        let _reserved = self.lanes[0].memory.try_acquire_many(permits).ok()?;
        Some(job(limits)).filter(|result| !is_over_budget(result))
    }

    /// Runs a job on a blocking thread. If the job exceeds a lane's limits, it is run again in the next lane. Fails
    /// with [`BatchError::OverBudget`] only if the job exceeds the last lane's memory.
    pub async fn run<T: Send + 'static>(
        &self,
        demand: CodecDemand,
        deadline: Instant,
        job: impl Fn(CodecLimits) -> Result<T, BatchError> + Send + Sync + 'static,
    ) -> Result<Result<T, BatchError>, CodecPoolBusy> {
        let pool = self.clone();
        let job = Arc::new(job);
        // Run the job in its own task, because a connection does not poll its request while it writes to a slow client.
        // Without a separate task, memory granted during such a write would sit unused, and other jobs could not use
        // it.
        task::detached(async move {
            for lane in pool.lanes_for(demand) {
                let (permits, limits) = lane.grant(demand);
                let reserved = pool.reserve(lane, permits, deadline).await?;
                let job = Arc::clone(&job);
                let result = task::blocking(move || {
                    let _reserved = reserved;
                    job(limits)
                })
                .await;
                if !is_over_budget(&result) {
                    return Ok(result);
                }
            }
            Ok(Err(BatchError::OverBudget))
        })
        .await
    }

    /// Like [`Self::run`], for a caller that is already on a blocking thread. Waits without a deadline.
    pub(crate) fn run_blocking<T>(
        &self,
        demand: CodecDemand,
        mut job: impl FnMut(CodecLimits) -> Result<T, BatchError>,
    ) -> Result<T, BatchError> {
        if demand == CodecDemand::default() {
            return job(CodecLimits::NONE);
        }
        for lane in self.lanes_for(demand) {
            let (permits, limits) = lane.grant(demand);
            let _reserved = lane.memory.try_acquire_many(permits).unwrap_or_else(|_| {
                let _waiting = self.waits.begin(WaitCause::CodecMemory, self.clock.now());
                let acquired = task::block_on(lane.memory.acquire_many(permits));
                acquired.expect("the semaphore is never closed")
            });
            let result = job(limits);
            if !is_over_budget(&result) {
                return result;
            }
        }
        Err(BatchError::OverBudget)
    }

    /// Returns the lanes in which a job may fit. The last lane is always included.
    fn lanes_for(&self, demand: CodecDemand) -> impl Iterator<Item = &Lane> {
        self.lanes.iter().filter(move |lane| {
            let limits = lane.limits;
            let fits = demand.work_bytes <= limits.decompressed_bytes
                && demand.fixed_memory <= limits.memory;
            fits || lane.is_last()
        })
    }

    async fn reserve(
        &self,
        lane: &Lane,
        permits: u32,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, CodecPoolBusy> {
        if let Ok(reserved) = Arc::clone(&lane.memory).try_acquire_many_owned(permits) {
            return Ok(reserved);
        }
        let ahead = lane.queued.fetch_add(1, Ordering::Relaxed);
        let _queued = Queued(&lane.queued);
        if ahead >= lane.queued_max {
            return Err(CodecPoolBusy);
        }
        let _waiting = self.waits.begin(WaitCause::CodecMemory, self.clock.now());
        tokio::select! {
            biased;
            reserved = Arc::clone(&lane.memory).acquire_many_owned(permits) => {
                Ok(reserved.expect("the semaphore is never closed"))
            }
            () = self.clock.sleep_until(deadline) => Err(CodecPoolBusy),
        }
    }
}

impl Lane {
    fn is_last(&self) -> bool {
        self.limits.decompressed_bytes == usize::MAX
    }

    /// The number of permits that a job reserves in this lane, and the job's limits.
    fn grant(&self, demand: CodecDemand) -> (u32, CodecLimits) {
        let wanted = demand.memory(self.limits.decompressed_bytes);
        let reserved = wanted.clamp(self.reservation_min, self.total);
        let memory = if self.is_last() {
            self.limits.memory
        } else {
            reserved
        };
        let permits = u32::try_from(reserved).expect("a lane has at most 1 GiB");
        let limits = CodecLimits {
            memory,
            ..self.limits
        };
        (permits, limits)
    }
}

fn is_over_budget<T>(result: &Result<T, BatchError>) -> bool {
    matches!(result, Err(BatchError::OverBudget))
}

#[cfg(test)]
mod tests;
