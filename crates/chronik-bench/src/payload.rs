//! The keys and values of a run, generated so that a consumer can check every byte.
//!
//! ```text
//! 0          4         12            20         24
//! | producer | number  | send time ns | checksum | filler |      integers big-endian
//! ```
//! The number counts a producer's records in one partition. The checksum covers the header, the
//! partition and the key. The filler is a slice of a pool that is generated once. The slice's position
//! is derived from the header, so writing a value is a copy and checking it is a comparison.

use chronik_verify::content::content;

/// The size of a value's header, which is also the minimum value size.
pub(crate) const HEADER_BYTES: usize = 24;
pub(crate) const KEY_BYTES: usize = 16;

/// The pool is larger than a typical batch, so that a codec finds no repetition beyond the requested compressibility.
const POOL_BYTES_MIN: usize = 4 << 20;
/// Each block of the pool begins with the requested share of zeros.
const BLOCK_BYTES: usize = 400;

/// The identity of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) producer: u32,
    pub(crate) partition: u32,
    pub(crate) number: u64,
    /// The record's intended send time, on the run's clock.
    pub(crate) due_ns: u64,
}

/// Writes and checks the values of one run.
#[derive(Debug)]
pub(crate) struct Payloads {
    pool: Vec<u8>,
    /// The part of the pool in which a filler can start, in bytes. Always a power of two.
    span: usize,
    filler_bytes: usize,
}

impl Payloads {
    pub(crate) fn new(record_size: usize, compressibility: u8, batch_size: usize) -> Self {
        let filler_bytes = record_size - HEADER_BYTES;
        let span = batch_size.max(POOL_BYTES_MIN).next_power_of_two();
        let mut pool = content(1, 1, span + filler_bytes);
        for block in pool.chunks_mut(BLOCK_BYTES) {
            let zeros = block.len() * usize::from(compressibility.min(100)) / 100;
            block[..zeros].fill(0);
        }
        Self {
            pool,
            span,
            filler_bytes,
        }
    }

    /// Replaces the contents of `value` with the value of a record.
    pub(crate) fn write(&self, value: &mut Vec<u8>, stamp: Stamp, key: Option<&[u8]>) {
        value.clear();
        value.extend_from_slice(&stamp.producer.to_be_bytes());
        value.extend_from_slice(&stamp.number.to_be_bytes());
        value.extend_from_slice(&stamp.due_ns.to_be_bytes());
        value.extend_from_slice(&checksum(stamp, key).to_be_bytes());
        value.extend_from_slice(self.filler(stamp));
    }

    /// Returns the identity of a record that was read, or `None` if the record is corrupt.
    pub(crate) fn read(&self, partition: u32, key: Option<&[u8]>, value: &[u8]) -> Option<Stamp> {
        let (producer, rest) = value.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (due_ns, rest) = rest.split_first_chunk()?;
        let (stored, filler) = rest.split_first_chunk()?;
        let stamp = Stamp {
            producer: u32::from_be_bytes(*producer),
            partition,
            number: u64::from_be_bytes(*number),
            due_ns: u64::from_be_bytes(*due_ns),
        };
        let is_intact = u32::from_be_bytes(*stored) == checksum(stamp, key);
        (is_intact && filler == self.filler(stamp)).then_some(stamp)
    }

    /// Consecutive records of a partition take consecutive slices, which do not overlap.
    fn filler(&self, stamp: Stamp) -> &[u8] {
        let position = stamp.number.wrapping_mul(self.filler_bytes as u64);
        let start = position.wrapping_add(mix(stream(stamp))) as usize & (self.span - 1);
        &self.pool[start..start + self.filler_bytes]
    }
}

/// Returns the key of a producer's record, in hexadecimal. It is chosen uniformly from `keys` distinct keys.
pub(crate) fn key(producer: u32, record: u64, keys: u64) -> [u8; KEY_BYTES] {
    let index = mix(record ^ (u64::from(producer) << 48)) % keys;
    std::array::from_fn(|digit| b"0123456789abcdef"[(index >> (60 - 4 * digit)) as usize & 15])
}

fn stream(stamp: Stamp) -> u64 {
    (u64::from(stamp.producer) << 32) | u64::from(stamp.partition)
}

fn checksum(stamp: Stamp, key: Option<&[u8]>) -> u32 {
    let mut sum = mix(mix(mix(stream(stamp)) ^ stamp.number) ^ stamp.due_ns);
    if let Some(key) = key {
        sum = mix(sum ^ key.len() as u64);
        for chunk in key.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            sum = mix(sum ^ u64::from_le_bytes(word));
        }
    }
    sum as u32
}

/// The output function of SplitMix64.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::{BatchBuilder, Codec};

    use super::*;

    const STAMP: Stamp = Stamp {
        producer: 2,
        partition: 5,
        number: 77,
        due_ns: 123_456,
    };

    #[test]
    fn any_change_of_value_key_or_partition_makes_a_record_corrupt() {
        let payloads = Payloads::new(100, 50, 0);
        let key = key(2, 9, 1000);
        let mut value = Vec::new();
        payloads.write(&mut value, STAMP, Some(&key));
        assert_eq!(value.len(), 100);
        assert_eq!(payloads.read(5, Some(&key), &value), Some(STAMP));
        for at in 0..value.len() {
            let mut changed = value.clone();
            changed[at] ^= 1;
            assert_eq!(payloads.read(5, Some(&key), &changed), None, "byte {at}");
            assert_eq!(
                payloads.read(5, Some(&key), &value[..at]),
                None,
                "{at} bytes"
            );
        }
        assert_eq!(payloads.read(4, Some(&key), &value), None);
        assert_eq!(payloads.read(5, Some(b"0000000000001000"), &value), None);
        assert_eq!(payloads.read(5, None, &value), None);
    }

    #[test]
    fn a_codec_saves_about_the_requested_percentage() {
        for percent in [0, 70] {
            let payloads = Payloads::new(1024, percent, 0);
            let mut value = Vec::new();
            let mut batch = BatchBuilder::new(Codec::Zstd);
            for number in 0..200 {
                payloads.write(&mut value, Stamp { number, ..STAMP }, None);
                batch.push(0, None, Some(&value), &[]).unwrap();
            }
            let plain = batch.size();
            let left = batch.build().unwrap().len() * 100 / plain;
            assert!(
                left.abs_diff(100 - usize::from(percent)) <= 5,
                "{left} % left of {percent}"
            );
        }
    }
}
