//! The memory that all shards of a node share, as an estimate.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes that all shards of one coordinator may hold. Records of the log are always loaded and
/// counted; new members, offsets and transactional ids that would exceed it are refused.
#[derive(Debug)]
pub struct CoordinatorMemory {
    max: usize,
    used: AtomicUsize,
}

impl CoordinatorMemory {
    /// Room for `max` bytes.
    pub const fn new(max: usize) -> Self {
        Self {
            max,
            used: AtomicUsize::new(0),
        }
    }

    /// What is held, in bytes; what was loaded may be more than the room has.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The size of the budget, in bytes.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Whether there is as much left as is used: for what others need more, if they need it.
    pub fn is_half_free(&self) -> bool {
        self.used() <= self.max / 2
    }

    /// Whether `bytes` more fit. Shards that ask at the same time may all be told so: each goes
    /// beyond by one request at most.
    fn fits(&self, bytes: usize) -> bool {
        bytes == 0 || self.used().saturating_add(bytes) <= self.max
    }

    /// The same for members that are there, who have as much again: a node that has taken over the
    /// groups of another one may hold more than its room, and these still have to rebalance (I12).
    fn fits_known(&self, bytes: usize) -> bool {
        self.used().saturating_add(bytes) <= self.max.saturating_mul(2)
    }
}

/// A room is equal to itself only.
impl PartialEq for CoordinatorMemory {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for CoordinatorMemory {}

/// A shard's part of what is used. Given back when it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    room: Arc<CoordinatorMemory>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn new(room: Arc<CoordinatorMemory>) -> Self {
        Self { room, bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.room.fits(bytes)
    }

    pub(crate) fn fits_known(&self, bytes: usize) -> bool {
        self.room.fits_known(bytes)
    }

    /// What held `before` bytes holds `after` now.
    pub(crate) fn change(&mut self, before: usize, after: usize) {
        if after >= before {
            self.bytes += after - before;
            self.room.used.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes -= before - after;
            self.room.used.fetch_sub(before - after, Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.room.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
