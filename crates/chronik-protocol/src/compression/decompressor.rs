//! Streaming decompression, which returns the records one chunk at a time.
//!
//! Upholds invariant I14: the limits are checked before a buffer grows, and after every chunk. Bytes after the
//! compressed stream are ignored where Kafka ignores them (gzip, lz4).

use std::io::Read;

use flate2::bufread::GzDecoder;
use zstd::zstd_safe::{self, DCtx, InBuffer, OutBuffer};

use super::lz4::Lz4Frame;
use super::{Codec, CodecDemand, CodecLimits, Failure, XERIAL_MAGIC};

/// The output size per call for codecs without a block size of their own. A chunk of this size stays in the CPU cache.
const CHUNK_BYTES: usize = 32 << 10;
/// The memory for the inflate state, its window and the optional fields of the gzip header.
const GZIP_STATE_BYTES: usize = 256 << 10;
/// The memory for a zstd context, its input block and the two blocks that it needs in addition to its window.
const ZSTD_STATE_BYTES: usize = 576 << 10;
/// The largest window that zstd accepts by default. Both this crate and Kafka use the default.
const ZSTD_WINDOW_MAX: usize = 128 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Three bytes of a snappy block decompress to at most 64 bytes, so a block that declares a higher ratio is malformed.
const SNAPPY_RATIO_MAX: usize = 22;

/// Decompresses one batch's records in chunks.
pub(crate) struct Decompressor<'a> {
    stream: Stream<'a>,
    limits: CodecLimits,
    /// The total size of all chunks so far, in bytes.
    produced: usize,
    /// The size of the largest chunk so far, in bytes.
    chunk_max: usize,
}

enum Stream<'a> {
    Ended,
    Gzip(Box<GzDecoder<&'a [u8]>>),
    Snappy(SnappyBlocks<'a>),
    Lz4(Lz4Frame<'a>),
    Zstd {
        context: DCtx<'static>,
        input: InBuffer<'a>,
        is_between_frames: bool,
    },
}

impl<'a> Decompressor<'a> {
    /// Estimates the memory and work needed to decompress `input`.
    pub(crate) fn demand(codec: Codec, input: &[u8]) -> CodecDemand {
        let (fixed_memory, window_memory) = match codec {
            Codec::None => return CodecDemand::default(),
            Codec::Gzip => (GZIP_STATE_BYTES + CHUNK_BYTES, 0),
            Codec::Snappy => {
                let blocks = SnappyBlocks::new(input).map_while(Result::ok);
                let lengths = blocks.map_while(|block| snappy_length(block).ok());
                (0, lengths.max().unwrap_or(0))
            }
            Codec::Lz4 => (0, Lz4Frame::new(input).map_or(0, |frame| frame.block_max())),
            Codec::Zstd => (ZSTD_STATE_BYTES + CHUNK_BYTES, zstd_window(input)),
        };
        CodecDemand {
            fixed_memory,
            window_memory,
            work_bytes: input.len(),
        }
    }

    /// Creates a decompressor. With [`Codec::None`] it yields nothing, because the caller reads the input directly.
    pub(crate) fn new(codec: Codec, input: &'a [u8], limits: CodecLimits) -> Result<Self, Failure> {
        let stream = match codec {
            Codec::None => Stream::Ended,
            Codec::Gzip => Stream::Gzip(Box::new(GzDecoder::new(input))),
            Codec::Snappy => Stream::Snappy(SnappyBlocks::new(input)),
            Codec::Lz4 => Stream::Lz4(Lz4Frame::new(input)?),
            Codec::Zstd => Stream::Zstd {
                context: DCtx::try_create().ok_or(Failure::OverBudget)?,
                input: InBuffer::around(input),
                is_between_frames: false,
            },
        };
        Ok(Self {
            stream,
            limits,
            produced: 0,
            chunk_max: 0,
        })
    }

    /// Bytes of resident memory, including the caller's chunk.
    pub(crate) fn memory(&self) -> usize {
        let state = match &self.stream {
            Stream::Ended | Stream::Snappy(_) | Stream::Lz4(_) => 0,
            Stream::Gzip(_) => GZIP_STATE_BYTES,
            // zstd allocates the window that a frame declares (128 MiB at level 22), but touches only as many bytes of
            // the window as it has decompressed.
            Stream::Zstd { context, .. } => {
                let touched = ZSTD_STATE_BYTES.saturating_add(self.produced);
                context.sizeof().min(touched)
            }
        };
        state + self.chunk_max
    }

    /// Replaces the contents of `chunk` with the next bytes. At the end of the stream, `chunk` is left empty.
    pub(crate) fn next_chunk(&mut self, chunk: &mut Vec<u8>) -> Result<(), Failure> {
        chunk.clear();
        while chunk.is_empty() && !matches!(self.stream, Stream::Ended) {
            if !self.step(chunk)? {
                self.stream = Stream::Ended;
            }
        }
        self.produced = self.produced.saturating_add(chunk.len());
        self.chunk_max = self.chunk_max.max(chunk.len());
        if self.produced > self.limits.decompressed_bytes || self.memory() > self.limits.memory {
            return Err(Failure::OverBudget);
        }
        Ok(())
    }

    /// Decompresses into the empty `chunk`, which may remain empty. Returns `false` at the end of the stream.
    fn step(&mut self, chunk: &mut Vec<u8>) -> Result<bool, Failure> {
        let left = self.limits.decompressed_bytes.saturating_sub(self.produced);
        let block_max = left.min(self.limits.memory);
        match &mut self.stream {
            Stream::Ended => return Ok(false),
            Stream::Gzip(decoder) => {
                chunk.resize(CHUNK_BYTES, 0);
                let count = decoder.read(chunk).map_err(Failure::malformed)?;
                chunk.truncate(count);
                if count == 0 {
                    let rest = *decoder.get_ref();
                    if !rest.starts_with(&GZIP_MAGIC) {
                        return Ok(false);
                    }
                    **decoder = GzDecoder::new(rest);
                }
            }
            Stream::Snappy(blocks) => {
                let Some(block) = blocks.next().transpose()? else {
                    return Ok(false);
                };
                let length = snappy_length(block)?;
                if length > block_max {
                    return Err(Failure::OverBudget);
                }
                chunk.resize(length, 0);
                let decompressed = snap::raw::Decoder::new().decompress(block, chunk);
                decompressed.map_err(Failure::malformed)?;
            }
            Stream::Lz4(frame) => return frame.next_block(chunk, block_max),
            Stream::Zstd {
                context,
                input,
                is_between_frames,
            } => {
                let is_consumed = input.pos() == input.src.len();
                if is_consumed && *is_between_frames {
                    return Ok(false);
                }
                chunk.reserve_exact(CHUNK_BYTES);
                let hint = context.decompress_stream(&mut OutBuffer::around(chunk), input);
                let hint = hint.map_err(|code| Failure::malformed(zstd_safe::get_error_name(code)));
                *is_between_frames = hint? == 0;
                if is_consumed && chunk.is_empty() && !*is_between_frames {
                    return Err(Failure::malformed("the stream ends within a frame"));
                }
            }
        }
        Ok(true)
    }
}

/// Returns the window size of the first frame, or its content size if that is smaller (RFC 8878, 3.1.1.1).
fn zstd_window(input: &[u8]) -> usize {
    const SINGLE_SEGMENT: u8 = 1 << 5;
    let declared = match input {
        [_, _, _, _, flags, descriptor, ..] if flags & SINGLE_SEGMENT == 0 => {
            let base = 1_u64 << (10 + (descriptor >> 3));
            base + base / 8 * u64::from(descriptor & 7)
        }
        _ => u64::MAX,
    };
    let content = zstd_safe::get_frame_content_size(input).ok().flatten();
    let window = declared.min(content.unwrap_or(u64::MAX));
    usize::try_from(window).map_or(ZSTD_WINDOW_MAX, |window| window.min(ZSTD_WINDOW_MAX))
}

/// The blocks of xerial's framing, or the one bare block that librdkafka and sarama send.
enum SnappyBlocks<'a> {
    Bare(Option<&'a [u8]>),
    /// The remaining blocks, or `None` if the stream is truncated.
    Framed(Option<&'a [u8]>),
}

impl<'a> SnappyBlocks<'a> {
    fn new(input: &'a [u8]) -> Self {
        match input.strip_prefix(&XERIAL_MAGIC) {
            // Two version numbers follow the magic.
            Some(rest) => Self::Framed(rest.get(8..)),
            None => Self::Bare(Some(input)),
        }
    }
}

impl<'a> Iterator for SnappyBlocks<'a> {
    type Item = Result<&'a [u8], Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = match self {
            Self::Bare(block) => return block.take().map(Ok),
            Self::Framed(Some([])) => return None,
            Self::Framed(rest) => rest,
        };
        let split = rest.and_then(|rest| {
            let (length, rest) = rest.split_first_chunk::<4>()?;
            rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        });
        *rest = split.map(|(_, after)| after);
        let block = split.map(|(block, _)| block);
        Some(block.ok_or_else(|| Failure::malformed("the stream ends within a block")))
    }
}

fn snappy_length(block: &[u8]) -> Result<usize, Failure> {
    let length = snap::raw::decompress_len(block).map_err(Failure::malformed)?;
    if length > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(Failure::malformed(
            "a block declares an impossible uncompressed size",
        ));
    }
    Ok(length)
}
