//! Tunes glibc's allocator for the node's memory (mallopt(3), decision 0053). Does nothing with another C library.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
mod platform {
    /// One allocator arena is allowed per this many bytes of the node's memory. The number of arenas is limited because
    /// one arena cannot use the free memory of another.
    const MEMORY_PER_ARENA: u64 = 256 << 20;
    /// Allocations above this size are returned to the system when they are freed. An arena keeps up to twice this much
    /// free memory at its end, so that the buffers for the journal's next group commit can be allocated without page
    /// faults.
    const BLOCK_BYTES_MAX: i32 = 4 << 20;

    pub(super) fn configure(memory: u64) {
        let arenas = (memory / MEMORY_PER_ARENA)
            .min(4 * crate::processors() as u64)
            .max(2);
        for (parameter, value) in [
            (libc::M_ARENA_MAX, i32::try_from(arenas).unwrap_or(i32::MAX)),
            (libc::M_MMAP_THRESHOLD, BLOCK_BYTES_MAX),
            (libc::M_TRIM_THRESHOLD, 2 * BLOCK_BYTES_MAX),
        ] {
            // SAFETY: `mallopt` takes only two integers. On failure, the default stays in effect.
            unsafe { libc::mallopt(parameter, value) };
        }
    }

    pub(super) fn release() {
        // SAFETY: `malloc_trim` locks each arena, and touches only free memory.
        unsafe { libc::malloc_trim(0) };
    }

    pub(super) fn allocated() -> Option<u64> {
        // SAFETY: `mallinfo` locks each arena, and returns a plain struct. `mallinfo2` would need glibc 2.33.
        let info = unsafe { libc::mallinfo() };
        Some(u64::from(info.uordblks.cast_unsigned()) + u64::from(info.hblkhd.cast_unsigned()))
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod platform {
    pub(super) fn configure(_memory: u64) {}

    pub(super) fn release() {}

    pub(super) fn allocated() -> Option<u64> {
        None
    }
}

/// Configures the allocator for a node with `memory` bytes. This limits the number of arenas, which glibc would
/// otherwise let grow to eight per core of the host. Must be called before any thread is started.
pub fn configure(memory: u64) {
    platform::configure(memory);
}

/// Returns free pages to the system. May take milliseconds.
pub fn release_free_memory() {
    if !cfg!(feature = "sim") {
        platform::release();
    }
}

/// The bytes that are allocated and not freed. The value wraps around at 4 GiB.
#[must_use]
pub fn allocated_bytes() -> Option<u64> {
    platform::allocated()
}
