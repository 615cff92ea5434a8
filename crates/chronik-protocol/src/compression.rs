//! The four codecs of record batches, in the framing that Kafka's clients use.
//!
//! Upholds invariant I14: compression and decompression both work on a stream, within the caller's memory limit. Out of
//! scope: dictionaries, and lz4 levels; lz4 compresses the same at every level.

mod budget;
mod compressor;
mod decompressor;
mod lz4;

pub use budget::{CodecDemand, CodecLimits};
pub(crate) use compressor::Compressor;
pub(crate) use decompressor::Decompressor;

/// The magic at the start of xerial's snappy stream. It is followed by the stream's version and the oldest compatible
/// version.
const XERIAL_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";

/// How the records of a batch are compressed: bits 0 to 2 of its attributes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// Deflate with a gzip header.
    Gzip,
    /// Snappy blocks in the framing of xerial's Java library. The reader also accepts a single block without framing.
    Snappy,
    /// The LZ4 frame format with independent blocks.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl Codec {
    /// All codecs, ordered by id.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Returns the codec with this wire id, or `None` if the id is unknown.
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// The codec's id on the wire.
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// The name used in configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// A codec and its compression level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compression {
    /// The codec.
    pub codec: Codec,
    /// The level, within the bounds of Kafka's `compression.*.level`. `None` selects the codec's default level. For
    /// gzip, -1 also selects the default level.
    pub level: Option<i32>,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        Self { codec, level: None }
    }
}

/// Why a codec failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The codec would exceed the caller's limits.
    OverBudget,
    /// The data is malformed. Holds the codec's error message.
    Malformed(String),
}

impl Failure {
    fn malformed(error: impl ToString) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::malformed(error)
    }
}

/// Decompresses all of `input` to at most `budget` bytes. `codec` must not be [`Codec::None`].
pub(crate) fn decompress(codec: Codec, input: &[u8], budget: usize) -> Result<Vec<u8>, Failure> {
    let limits = CodecLimits {
        decompressed_bytes: budget,
        ..CodecLimits::NONE
    };
    let mut decompressor = Decompressor::new(codec, input, limits)?;
    let mut out = Vec::new();
    let mut chunk = Vec::new();
    decompressor.next_chunk(&mut out)?;
    loop {
        decompressor.next_chunk(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(out);
        }
        out.extend_from_slice(&chunk);
    }
}

/// Compresses all of `input`.
pub(crate) fn compress(how: Compression, input: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut compressor = Compressor::new(how, input.len(), Vec::new())?;
    compressor.write(input)?;
    compressor.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use zstd::zstd_safe::{CCtx, CParameter, InBuffer, OutBuffer};

    use super::*;

    const COMPRESSED: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    fn sample(length: usize) -> Vec<u8> {
        (0..length).map(|i| (i / 97 % 251) as u8).collect()
    }

    #[test]
    fn data_decompresses_within_a_budget_of_exactly_its_size() {
        for codec in COMPRESSED {
            for length in [0, 1, 1000, 100_000, 1_000_000] {
                let plain = sample(length);
                let packed = compress(codec.into(), &plain).expect("compresses");
                let decompressed = decompress(codec, &packed, length).expect("within the budget");
                assert!(decompressed == plain, "{codec:?} of {length}");
                if length > 0 {
                    let failure = decompress(codec, &packed, length - 1).map(|_| ());
                    assert!(matches!(failure, Err(Failure::OverBudget)), "{codec:?}");
                }
            }
        }
    }

    #[test]
    fn a_truncated_or_corrupt_stream_is_rejected_or_decompresses_within_the_budget() {
        for codec in COMPRESSED {
            let packed = compress(codec.into(), &sample(2000)).expect("compresses");
            for cut in 0..packed.len() {
                let truncated = decompress(codec, &packed[..cut], 4000);
                // Snappy's framing has no end mark, so a stream that is cut right after its 16-byte header is still
                // valid.
                assert!(truncated.is_err() || (codec, cut) == (Codec::Snappy, 16));
                let mut changed = packed.clone();
                changed[cut] ^= 0x41;
                if let Ok(decompressed) = decompress(codec, &changed, 4000) {
                    assert!(decompressed.len() <= 4000);
                }
            }
        }
    }

    #[test]
    fn a_zstd_frame_with_the_window_of_the_highest_levels_is_read_in_a_small_budget() {
        // The Java client writes a stream of unknown length, and such a stream declares the full window of its
        // compression level.
        for window_log in [25, 27] {
            let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).expect("has memory");
            encoder.window_log(window_log).expect("is in range");
            encoder.write_all(&sample(100)).expect("compresses");
            let packed = encoder.finish().expect("compresses");
            let decompressed = decompress(Codec::Zstd, &packed, 1 << 20).expect("is valid");
            assert_eq!(decompressed, sample(100));
        }
    }

    #[test]
    fn a_zstd_window_counts_against_the_memory_limit_as_it_fills() {
        let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).expect("has memory");
        encoder.window_log(27).expect("is in range");
        encoder.write_all(&vec![0; 8 << 20]).expect("compresses");
        let packed = encoder.finish().expect("compresses");
        let read = |memory| {
            let limits = CodecLimits {
                memory,
                ..CodecLimits::NONE
            };
            let mut decompressor = Decompressor::new(Codec::Zstd, &packed, limits)?;
            let mut chunk = vec![0];
            while !chunk.is_empty() {
                decompressor.next_chunk(&mut chunk)?;
            }
            Ok(())
        };
        assert!(read(Decompressor::demand(Codec::Zstd, &packed).memory(8 << 20)).is_ok());
        assert!(matches!(read(8 << 20), Err(Failure::OverBudget)));
    }

    #[test]
    fn zstd_allocates_no_more_than_the_compressor_declares_at_any_level() {
        for level in -1..=22 {
            for size in [100, 5000, 16 << 10, 100_000, 256 << 10, 1 << 20, 1 << 30] {
                let mut context = CCtx::create();
                let own = compressor::zstd_parameters(level).iter().copied();
                for parameter in own.chain([CParameter::CompressionLevel(level)]) {
                    context.set_parameter(parameter).expect("is in range");
                }
                let pledged = context.set_pledged_src_size(Some(size as u64));
                pledged.expect("is a new stream");
                let mut output = Vec::with_capacity(100);
                let mut output = OutBuffer::around(&mut output);
                let started = context.compress_stream(&mut output, &mut InBuffer::around(&[0]));
                started.expect("compresses");
                let how = Compression {
                    codec: Codec::Zstd,
                    level: Some(level),
                };
                let used = context.sizeof();
                let declared = Compressor::state_memory(how, size);
                assert!(used <= declared, "{level}, {size}: {used} > {declared}");
                assert!(declared < 13 << 20);
            }
        }
    }

    #[test]
    fn lz4_frames_are_read_with_every_option_but_linked_blocks() {
        let plain = sample(300_000);
        let read = |info: FrameInfo, changed_from_end: Option<usize>| {
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&plain).expect("compresses");
            let mut packed = encoder.finish().expect("compresses");
            if let Some(back) = changed_from_end {
                let at = packed.len() - back;
                packed[at] ^= 1;
            }
            decompress(Codec::Lz4, &packed, plain.len()).is_ok_and(|read| read == plain)
        };
        let checked = FrameInfo::new()
            .block_size(BlockSize::Max4MB)
            .content_size(Some(300_000))
            .block_checksums(true)
            .content_checksum(true);
        assert!(read(checked.clone(), None));
        assert!(!read(checked.clone(), Some(1)), "content checksum");
        assert!(!read(checked, Some(9)), "block checksum");
        assert!(!read(FrameInfo::new().block_mode(BlockMode::Linked), None));
    }

    #[test]
    fn a_bare_snappy_block_decompresses_unless_it_declares_an_impossible_size() {
        let plain = sample(5000);
        let block = snap::raw::Encoder::new()
            .compress_vec(&plain)
            .expect("compresses");
        assert!(
            decompress(Codec::Snappy, &block, 5000).is_ok_and(|decompressed| decompressed == plain)
        );
        let oversized = [0xff, 0xff, 0xff, 0x7f, 0];
        assert!(matches!(
            decompress(Codec::Snappy, &oversized, usize::MAX),
            Err(Failure::Malformed(_))
        ));
    }
}
