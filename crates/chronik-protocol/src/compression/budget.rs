//! What decompression and compression need, and what the caller grants them.
//!
//! Keeps I14. A demand is estimated from headers that a client wrote, so nothing relies on it: the
//! codecs enforce the limits themselves.

/// The most that one operation on a batch may use. Beyond it the operation fails with
/// [`crate::BatchError::OverBudget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CodecLimits {
    /// Bytes of resident memory.
    pub memory: usize,
    /// Bytes of records after decompression, which bounds the time.
    pub decompressed_bytes: usize,
}

impl CodecLimits {
    /// No limits.
    pub const NONE: Self = Self {
        memory: usize::MAX,
        decompressed_bytes: usize::MAX,
    };
}

/// What one operation on a batch is expected to use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CodecDemand {
    /// Bytes of memory that it takes whatever the size of the records.
    pub fixed_memory: usize,
    /// Bytes of memory that become resident only as the records fill them.
    pub window_memory: usize,
    /// A lower bound of its time, as the decompressed bytes that would take as long.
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
