//! The estimated resource needs of decompression and compression, and the limits that the caller sets for them.
//!
//! Upholds invariant I14. A [`CodecDemand`] is estimated from headers that a client wrote, so the estimate is not
//! trusted. The codecs enforce the limits themselves.

/// The resource limits for one operation on a batch. An operation that exceeds them fails with
/// [`crate::BatchError::OverBudget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CodecLimits {
    /// The maximum resident memory in bytes.
    pub memory: usize,
    /// The maximum decompressed size of the records in bytes, which also bounds the CPU time.
    pub decompressed_bytes: usize,
}

impl CodecLimits {
    /// No limits.
    pub const NONE: Self = Self {
        memory: usize::MAX,
        decompressed_bytes: usize::MAX,
    };
}

/// The estimated memory and work of one operation on a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CodecDemand {
    /// Bytes of memory that the operation needs regardless of the size of the records.
    pub fixed_memory: usize,
    /// The size in bytes of the codec's window. This memory becomes resident only as decompressed records fill it.
    pub window_memory: usize,
    /// A lower bound on the operation's CPU time, expressed as the number of bytes that could be decompressed in that
    /// time.
    pub work_bytes: usize,
}

impl CodecDemand {
    /// Bytes of memory for decompressing at most `decompressed_bytes`.
    #[must_use]
    pub fn memory(&self, decompressed_bytes: usize) -> usize {
        let window = self.window_memory.min(decompressed_bytes);
        self.fixed_memory.saturating_add(window)
    }
}
