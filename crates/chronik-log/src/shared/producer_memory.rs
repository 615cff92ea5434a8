//! Tracks the memory used by the producer state of all logs. The total can be read without locking any log.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The estimated memory for one producer of one log. A producer takes about 210 bytes with one batch, and 340 with
/// five.
const PRODUCER_BYTES: usize = 256;

/// The memory of the producer state of all logs on a node.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerMemory(Arc<AtomicUsize>);

impl ProducerMemory {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed) * PRODUCER_BYTES
    }

    /// Returns the memory share of a new log, which starts at zero.
    pub(crate) fn new_charge(&self) -> ProducerCharge {
        ProducerCharge {
            memory: self.clone(),
            producers: 0,
        }
    }
}

/// One log's share of the producer memory, which is released when the log is dropped.
#[derive(Debug)]
pub(crate) struct ProducerCharge {
    memory: ProducerMemory,
    producers: usize,
}

impl ProducerCharge {
    pub(crate) fn set(&mut self, producers: usize) {
        let before = std::mem::replace(&mut self.producers, producers);
        if before != producers {
            let change = producers.wrapping_sub(before);
            self.memory.0.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for ProducerCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}
