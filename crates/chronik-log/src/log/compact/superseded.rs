//! Tracks which records are superseded by a later record with the same key, with one bit per record.
//!
//! Records are numbered in log order, separately in the clean and the dirty part. Offsets are not used as bit positions
//! because they may be sparse. Every scan of a run assigns the same numbers, because the records cannot change between
//! scans: repairs wait for the cleaner's lock, and a truncation aborts the run.

use bytes::Bytes;
use chronik_protocol::{StoredRecord, for_each_record, read_demand};
use chronik_types::Offset;
use chronik_variants::BrokenVariant;

use super::key_map::{HashedKey, KeyMap};
use crate::batch::Header;
use crate::codec_pool::CodecPool;

/// How many keys have their slots prefetched together.
const KEYS_AT_ONCE: usize = 32;

/// A record's number within its part of the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordNumber {
    pub(super) is_dirty: bool,
    pub(super) number: usize,
}

#[derive(Debug, Default)]
struct Part {
    bits: Vec<u64>,
    /// The number of records that the current scan has passed.
    count: usize,
}

impl Part {
    fn mark(&mut self, number: usize) {
        if self.bits.len() <= number / 64 {
            self.bits.resize(number / 64 + 1, 0);
        }
        self.bits[number / 64] |= 1 << (number % 64);
    }

    fn is_marked(&self, number: usize) -> bool {
        self.bits
            .get(number / 64)
            .is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

#[derive(Debug)]
pub(super) struct Superseded {
    /// The keys of the dirty part. The last round's keys are kept for the rewrite, which saves one scan of the clean
    /// part.
    pub(super) keys: KeyMap,
    /// The dirty part begins with the batch that has this offset.
    first_dirty: Offset,
    clean: Part,
    dirty: Part,
}

impl Superseded {
    pub(super) fn new(first_dirty: Offset, secret: [u64; 2]) -> Self {
        Self {
            keys: KeyMap::new(secret),
            first_dirty,
            clean: Part::default(),
            dirty: Part::default(),
        }
    }

    /// Begins another scan.
    pub(super) const fn rewind(&mut self) {
        self.clean.count = 0;
        self.dirty.count = 0;
    }

    /// Returns the number of a batch's first record. A scan calls this once for every batch.
    pub(super) fn number(&mut self, header: &Header) -> RecordNumber {
        let is_dirty = header.next_offset() > self.first_dirty;
        let part = if is_dirty {
            &mut self.dirty
        } else {
            &mut self.clean
        };
        let number = part.count;
        part.count += usize::try_from(header.count).unwrap_or(0);
        RecordNumber { is_dirty, number }
    }

    /// Puts the keys of a dirty batch into the map, and marks the dirty records that they supersede.
    pub(super) fn add_dirty(&mut self, codecs: &CodecPool, batch: &Bytes, first: usize) {
        let mut pending = Vec::with_capacity(KEYS_AT_ONCE);
        for_each_key(codecs, batch, first, |key, number| {
            pending.extend(self.keys.hash(key).map(|key| (key, number)));
            if pending.len() == KEYS_AT_ONCE {
                self.put(&mut pending);
            }
        });
        self.put(&mut pending);
    }

    fn put(&mut self, pending: &mut Vec<(HashedKey, usize)>) {
        self.keys.prefetch(pending.iter().map(|(key, _)| *key));
        for (key, number) in pending.drain(..) {
            let number = u32::try_from(number).expect("a run limits its dirty records");
            if let Some(earlier) = self.keys.put(key, number) {
                self.dirty.mark(earlier as usize);
            }
        }
    }

    /// Marks a record of a clean batch as superseded if the record's key is in the map.
    pub(super) fn mark_clean(&mut self, codecs: &CodecPool, batch: &Bytes, first: usize) {
        for_each_key(codecs, batch, first, |key, number| {
            if self.keys.contains(key) {
                self.clean.mark(number);
            }
        });
    }

    pub(super) fn contains(&self, record: RecordNumber, key: &[u8]) -> bool {
        if record.is_dirty {
            self.dirty.is_marked(record.number)
                || BrokenVariant::CompactionDropsLastValue.is_active()
        } else {
            self.clean.is_marked(record.number) || self.keys.contains(key)
        }
    }
}

/// Calls `visit` with each key of a batch and its record number. If the read is retried, the first keys are visited
/// twice.
fn for_each_key(
    codecs: &CodecPool,
    batch: &Bytes,
    first: usize,
    mut visit: impl FnMut(&[u8], usize),
) {
    // A read error is ignored. The filter keeps an unreadable batch whole, so the keys that were visited before the
    // error still exist in the log.
    let _ = codecs.run_blocking(read_demand(batch), |limits| {
        let mut number = first;
        for_each_record(batch, limits, |record: StoredRecord<'_>| {
            if let Some(key) = record.key {
                visit(key, number);
            }
            number += 1;
        })
    });
}
