//! Streaming compression, which accepts the records in pieces of any size.
//!
//! Upholds invariant I14: at any level, [`Compressor::state_memory`] bounds the memory that a codec uses in addition to
//! its output.

use std::io::Write;

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use zstd::zstd_safe::CParameter;

use super::{Codec, Compression, Failure, XERIAL_MAGIC};

/// Input is buffered up to this size, which is also the block size of xerial's snappy framing.
const BLOCK_BYTES: usize = 32 << 10;
/// At this level and above, zstd's window and tables are capped at `ZSTD_WINDOW_LOG` and `ZSTD_TABLE_LOG`, because
/// their default sizes are larger. At level 22, the default sizes take 768 MiB for a large input.
const ZSTD_CAPPED_LEVEL: i32 = 9;
const ZSTD_WINDOW_LOG: u32 = 21;
const ZSTD_TABLE_LOG: u32 = 20;

/// Compresses one batch's records in pieces.
pub(crate) struct Compressor {
    encoder: Encoder,
    /// Input that has not been passed to the encoder yet; less than `BLOCK_BYTES`.
    pending: Vec<u8>,
}

enum Encoder {
    None(Vec<u8>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Snappy(Box<snap::raw::Encoder>, Vec<u8>),
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    Zstd(Box<zstd::stream::Encoder<'static, Vec<u8>>>),
}

impl Compressor {
    /// The memory in bytes that compressing `input_bytes` bytes needs, excluding the output.
    pub(crate) fn state_memory(how: Compression, input_bytes: usize) -> usize {
        let codec = match how.codec {
            Codec::None => 0,
            Codec::Gzip => 512 << 10,
            Codec::Snappy => 128 << 10,
            Codec::Lz4 => 256 << 10,
            Codec::Zstd => {
                // zstd scales its window and tables down to the input size if it knows that size.
                let window = input_bytes.clamp(1 << 10, 1 << ZSTD_WINDOW_LOG);
                let window = window.next_power_of_two();
                let tables_max = match how.level.unwrap_or(0) {
                    ..=4 => 2 << 20,
                    _ => 9 << 20,
                };
                let blocks = (16 * window).min(3 << 19) + (256 << 10);
                window + (18 * window).min(tables_max) + blocks
            }
        };
        codec + BLOCK_BYTES
    }

    /// Creates a compressor that appends to `output`. For zstd, `input_bytes` must be the exact number of bytes that
    /// will be written.
    pub(crate) fn new(
        how: Compression,
        input_bytes: usize,
        mut output: Vec<u8>,
    ) -> Result<Self, Failure> {
        let encoder = match how.codec {
            Codec::None => Encoder::None(output),
            Codec::Gzip => {
                let level = how.level.and_then(|level| u32::try_from(level).ok());
                let level = level.map_or_else(flate2::Compression::default, |level| {
                    flate2::Compression::new(level.min(9))
                });
                Encoder::Gzip(Box::new(GzEncoder::new(output, level)))
            }
            Codec::Snappy => {
                output.extend_from_slice(&XERIAL_MAGIC);
                output.extend_from_slice(&1u32.to_be_bytes());
                output.extend_from_slice(&1u32.to_be_bytes());
                Encoder::Snappy(Box::new(snap::raw::Encoder::new()), output)
            }
            Codec::Lz4 => {
                // Kafka's reader supports neither linked blocks nor the legacy frame.
                let info = FrameInfo::new()
                    .block_mode(BlockMode::Independent)
                    .block_size(BlockSize::Max64KB);
                Encoder::Lz4(Box::new(FrameEncoder::with_frame_info(info, output)))
            }
            Codec::Zstd => {
                let level = how.level.unwrap_or(0);
                let mut encoder = zstd::stream::Encoder::new(output, level)?;
                for parameter in zstd_parameters(level) {
                    encoder.set_parameter(*parameter)?;
                }
                encoder.set_pledged_src_size(Some(input_bytes as u64))?;
                Encoder::Zstd(Box::new(encoder))
            }
        };
        Ok(Self {
            encoder,
            pending: Vec::new(),
        })
    }

    pub(crate) fn write(&mut self, mut input: &[u8]) -> Result<(), Failure> {
        while !input.is_empty() {
            let (piece, rest) = input.split_at(input.len().min(BLOCK_BYTES - self.pending.len()));
            self.pending.extend_from_slice(piece);
            input = rest;
            if self.pending.len() == BLOCK_BYTES {
                self.compress_pending()?;
            }
        }
        Ok(())
    }

    /// The number of output bytes so far. The codec may have buffered about one more block, which is not counted.
    pub(crate) fn output_bytes(&self) -> usize {
        match &self.encoder {
            Encoder::None(output) | Encoder::Snappy(_, output) => output.len(),
            Encoder::Gzip(encoder) => encoder.get_ref().len(),
            Encoder::Lz4(encoder) => encoder.get_ref().len(),
            Encoder::Zstd(encoder) => encoder.get_ref().len(),
        }
    }

    pub(crate) fn finish(mut self) -> Result<Vec<u8>, Failure> {
        if !self.pending.is_empty() {
            self.compress_pending()?;
        }
        match self.encoder {
            Encoder::None(output) | Encoder::Snappy(_, output) => Ok(output),
            Encoder::Gzip(encoder) => Ok(encoder.finish()?),
            Encoder::Lz4(encoder) => encoder.finish().map_err(Failure::malformed),
            Encoder::Zstd(encoder) => Ok(encoder.finish()?),
        }
    }

    fn compress_pending(&mut self) -> Result<(), Failure> {
        let input = &self.pending;
        match &mut self.encoder {
            Encoder::None(output) => output.extend_from_slice(input),
            Encoder::Gzip(encoder) => encoder.write_all(input)?,
            Encoder::Snappy(encoder, output) => {
                let block = encoder.compress_vec(input).map_err(Failure::malformed)?;
                let length = u32::try_from(block.len()).map_err(Failure::malformed)?;
                output.extend_from_slice(&length.to_be_bytes());
                output.extend_from_slice(&block);
            }
            Encoder::Lz4(encoder) => encoder.write_all(input)?,
            Encoder::Zstd(encoder) => encoder.write_all(input)?,
        }
        self.pending.clear();
        Ok(())
    }
}

pub(super) fn zstd_parameters(level: i32) -> &'static [CParameter] {
    match level {
        ZSTD_CAPPED_LEVEL.. => &[
            CParameter::WindowLog(ZSTD_WINDOW_LOG),
            CParameter::HashLog(ZSTD_TABLE_LOG),
            CParameter::ChainLog(ZSTD_TABLE_LOG),
        ],
        _ => &[],
    }
}
