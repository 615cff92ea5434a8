//! Limits that the batches of one Produce request share.
//!
//! Upholds invariant I14 by limiting the request as a whole. Limits per batch are not enough, because a request may
//! repeat a partition as often as its frame allows. Each batch of a few bytes may decompress to megabytes, or cause an
//! error for each of its records.

use std::time::Duration;

use chronik_types::Instant;

/// The maximum number of record errors listed in one response.
const ERRORS_MAX: usize = 1_000;

/// How long a request waits for codec memory. The value equals the default of `request.timeout.ms`.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// How many bytes are decompressed on a worker thread before the task yields to the thread's other connections.
const YIELD_BYTES: usize = 64 << 10;

/// What one Produce request may still use for validation.
#[derive(Debug)]
pub(crate) struct Allowance {
    /// Record errors that may still be listed.
    pub(crate) errors: usize,
    /// After this time, a batch that would have to wait for codec memory is refused.
    pub(crate) deadline: Instant,
    /// The total size of the request's batches. All of these batches stay in memory while one of them waits.
    pub(crate) request_bytes: usize,
    /// The bytes decompressed since the last yield.
    inline_bytes: usize,
}

impl Allowance {
    /// Returns the allowance of a request that starts at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            errors: ERRORS_MAX,
            deadline: now + WAIT_MAX,
            request_bytes: 0,
            inline_bytes: 0,
        }
    }

    /// Sets the total size of the request's batches.
    pub(crate) const fn with_request_bytes(mut self, bytes: usize) -> Self {
        self.request_bytes = bytes;
        self
    }

    /// Counts bytes decompressed on the worker thread, and yields to other tasks after [`YIELD_BYTES`].
    pub(super) async fn spend_inline(&mut self, bytes: usize) {
        self.inline_bytes = self.inline_bytes.saturating_add(bytes);
        if self.inline_bytes >= YIELD_BYTES {
            self.inline_bytes = 0;
            tokio::task::yield_now().await;
        }
    }
}
