//! A ring buffer with the latest small batches of all logs. Each log remembers the slots of its own batches
//! (`log/read/tail.rs`).
//!
//! New batches overwrite the oldest ones, so the size is fixed and nothing needs to be evicted. No other lock is taken
//! while the ring's lock is held.

use chronik_io::sync::RwLock;

/// The node's ring. It takes no memory until a batch is stored.
pub(crate) struct TailCache {
    capacity: usize,
    ring: RwLock<Ring>,
}

#[derive(Default)]
struct Ring {
    bytes: Vec<u8>,
    /// The write position. It counts all bytes ever stored or skipped, and does not wrap.
    end: u64,
}

/// Where a batch was stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    start: u64,
    pub(crate) len: usize,
}

impl TailCache {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            ring: RwLock::default(),
        }
    }

    /// Stores the pieces as one batch, unless it is larger than the ring.
    pub(crate) fn store(&self, pieces: [&[u8]; 2]) -> Option<Slot> {
        let len = pieces[0].len() + pieces[1].len();
        if len >= self.capacity {
            return None;
        }
        let mut ring = self.ring.write();
        if ring.bytes.is_empty() {
            ring.bytes = vec![0; self.capacity];
        }
        if self.index(ring.end) + len > self.capacity {
            ring.end = ring.end.next_multiple_of(self.capacity as u64);
        }
        let slot = Slot {
            start: ring.end,
            len,
        };
        ring.end += len as u64;
        let (first, second) =
            ring.bytes[self.index(slot.start)..][..len].split_at_mut(pieces[0].len());
        first.copy_from_slice(pieces[0]);
        second.copy_from_slice(pieces[1]);
        Some(slot)
    }

    /// Returns the concatenated batches of the slots, or `None` if any of them was overwritten.
    pub(crate) fn load(&self, slots: impl Iterator<Item = Slot> + Clone) -> Option<Vec<u8>> {
        let mut batches = Vec::with_capacity(slots.clone().map(|slot| slot.len).sum());
        let ring = self.ring.read();
        for slot in slots {
            if ring.end - slot.start > self.capacity as u64 {
                return None;
            }
            batches.extend_from_slice(&ring.bytes[self.index(slot.start)..][..slot.len]);
        }
        Some(batches)
    }

    fn index(&self, position: u64) -> usize {
        (position % self.capacity as u64) as usize
    }
}

/// Omits the bytes, because they are users' records.
impl std::fmt::Debug for TailCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TailCache")
    }
}
