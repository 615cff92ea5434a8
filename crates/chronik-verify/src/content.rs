//! Generates record values deterministically from a stream id and a number, so that a reader can check every byte.
//!
//! ```text
//! 0         4            12                    bytes
//! | stream  | number     | filler made of both |      integers big-endian
//! ```

use chronik_io::Clock;
use chronik_types::Timestamp;

/// The number of bytes before the filler, which is also the minimum size of a value.
pub const HEADER_BYTES: usize = 12;

/// Returns the value of record `number` in `stream`. The value is `bytes` long, but at least [`HEADER_BYTES`].
pub fn content(stream: u32, number: u64, bytes: usize) -> Vec<u8> {
    let bytes = bytes.max(HEADER_BYTES);
    let mut value = Vec::with_capacity(bytes + 8);
    value.extend_from_slice(&stream.to_be_bytes());
    value.extend_from_slice(&number.to_be_bytes());
    let mut state = seed(stream, number);
    while value.len() < bytes {
        value.extend_from_slice(&next(&mut state).to_le_bytes());
    }
    value.truncate(bytes);
    value
}

/// Returns the timestamp for a record that is being written. This is the real wall-clock time, because retention
/// depends on the timestamp.
pub fn now() -> Timestamp {
    Clock::real().wall()
}

/// Returns the stream and number of a value, or `None` if the value is corrupt.
pub fn identify(value: &[u8]) -> Option<(u32, u64)> {
    let (stream, rest) = value.split_first_chunk()?;
    let (number, filler) = rest.split_first_chunk()?;
    let stream = u32::from_be_bytes(*stream);
    let number = u64::from_be_bytes(*number);
    let mut state = seed(stream, number);
    let is_intact = filler.chunks(8).all(|chunk| {
        let expected = next(&mut state).to_le_bytes();
        chunk == &expected[..chunk.len()]
    });
    is_intact.then_some((stream, number))
}

fn seed(stream: u32, number: u64) -> u64 {
    number ^ (u64::from(stream) << 40) ^ 0x5bd1_e995_9d1b_54a5
}

/// The SplitMix64 random number generator. Adjacent seeds give unrelated output, and no codec can compress the output.
fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_names_its_stream_and_number_and_one_changed_byte_is_noticed() {
        for bytes in [0, 12, 13, 20, 27, 1024] {
            let value = content(3, 70_000_000_001, bytes);
            assert_eq!(value.len(), bytes.max(HEADER_BYTES));
            assert_eq!(identify(&value), Some((3, 70_000_000_001)));
            for at in HEADER_BYTES..value.len() {
                let mut damaged = value.clone();
                damaged[at] ^= 1;
                assert_eq!(identify(&damaged), None, "byte {at} of {bytes}");
            }
        }
        assert_eq!(identify(&[0; 11]), None, "too short to be one");
    }
}
