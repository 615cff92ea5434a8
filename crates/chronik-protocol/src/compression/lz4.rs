//! Reads an LZ4 frame as Kafka's Java client does: one frame of independent blocks with an end mark.
//!
//! ```text
//! magic u32, flags u8, block size u8, [content size u64], header checksum u8
//! blocks: length u32 (top bit: not compressed), data, [checksum u32]
//! end mark u32 = 0, [content checksum u32]
//! ```
//! The frame decoder of `lz4_flex` is not used, for two reasons. It accepts truncated frames, which consumers then fail
//! to read. It also zeroes a buffer of the declared block size for every frame, which is 4 MiB for each batch from a Go
//! client.

use std::hash::Hasher;

use lz4_flex::block::{DecompressError, decompress_into};
use twox_hash::XxHash32;

use super::Failure;

const MAGIC: u32 = 0x184d_2204;
const VERSION_BITS: u8 = 0b1100_0000;
const VERSION_1: u8 = 0b0100_0000;
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
/// The reserved bit and the dictionary id flag.
const UNSUPPORTED_FLAGS: u8 = 0b11;
const NOT_COMPRESSED: u32 = 1 << 31;
/// A block does not declare its decompressed size, so the output buffer starts at this multiple of the block's length
/// and grows by the same factor.
const GROWTH: usize = 8;

/// A reader of one LZ4 frame.
pub(super) struct Lz4Frame<'a> {
    rest: &'a [u8],
    block_max: usize,
    has_block_checksums: bool,
    content_hash: Option<XxHash32>,
    /// Decompressed bytes of the largest block so far.
    largest_block: usize,
}

impl<'a> Lz4Frame<'a> {
    /// Reads the frame's header.
    pub(super) fn new(input: &'a [u8]) -> Result<Self, Failure> {
        let mut rest = input;
        if take_u32(&mut rest)? != MAGIC {
            return Err(Failure::malformed("not an LZ4 frame"));
        }
        let &[flags, block_size, ..] = rest else {
            return Err(truncated());
        };
        if flags & (VERSION_BITS | UNSUPPORTED_FLAGS) != VERSION_1 {
            return Err(Failure::malformed("unsupported frame version or flags"));
        }
        if flags & INDEPENDENT_BLOCKS == 0 {
            return Err(Failure::malformed("dependent blocks are not supported"));
        }
        if !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(Failure::malformed("invalid block size"));
        }
        let descriptor = take(&mut rest, if flags & CONTENT_SIZE == 0 { 2 } else { 10 })?;
        if take(&mut rest, 1)? != [XxHash32::oneshot(0, descriptor).to_le_bytes()[1]] {
            return Err(Failure::malformed("header checksum mismatch"));
        }
        Ok(Self {
            rest,
            block_max: 1 << (8 + 2 * (block_size >> 4)),
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_hash: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
            largest_block: 0,
        })
    }

    /// The most bytes that a block may decompress to.
    pub(super) fn block_max(&self) -> usize {
        self.block_max
    }

    /// Decompresses a block of at most `limit` bytes into the empty `out`. Returns `false` at the end mark.
    pub(super) fn next_block(&mut self, out: &mut Vec<u8>, limit: usize) -> Result<bool, Failure> {
        let word = take_u32(&mut self.rest)?;
        let length = (word & !NOT_COMPRESSED) as usize;
        if length == 0 {
            if let Some(hash) = &self.content_hash
                && take_u32(&mut self.rest)? != hash.finish_32()
            {
                return Err(Failure::malformed("content checksum mismatch"));
            }
            return Ok(false);
        }
        if length > self.block_max {
            return Err(Failure::malformed("a block exceeds the frame's block size"));
        }
        let block = take(&mut self.rest, length)?;
        if self.has_block_checksums && take_u32(&mut self.rest)? != XxHash32::oneshot(0, block) {
            return Err(Failure::malformed("block checksum mismatch"));
        }
        match word & NOT_COMPRESSED {
            0 => self.decompress(block, out, limit)?,
            _ if length > limit => return Err(Failure::OverBudget),
            _ => out.extend_from_slice(block),
        }
        if let Some(hash) = &mut self.content_hash {
            hash.write(out);
        }
        self.largest_block = self.largest_block.max(out.len());
        Ok(true)
    }

    fn decompress(&self, block: &[u8], out: &mut Vec<u8>, limit: usize) -> Result<(), Failure> {
        let mut size = self.largest_block.max(block.len() * GROWTH);
        loop {
            size = size.min(self.block_max).min(limit);
            out.resize(size, 0);
            match decompress_into(block, out) {
                Ok(length) => {
                    out.truncate(length);
                    return Ok(());
                }
                Err(DecompressError::OutputTooSmall { .. }) if size < self.block_max => {
                    if size == limit {
                        return Err(Failure::OverBudget);
                    }
                    size *= GROWTH;
                }
                Err(error) => return Err(Failure::malformed(error)),
            }
        }
    }
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], Failure> {
    let (taken, after) = rest.split_at_checked(count).ok_or_else(truncated)?;
    *rest = after;
    Ok(taken)
}

fn take_u32(rest: &mut &[u8]) -> Result<u32, Failure> {
    let (taken, after) = rest.split_first_chunk().ok_or_else(truncated)?;
    *rest = after;
    Ok(u32::from_le_bytes(*taken))
}

fn truncated() -> Failure {
    Failure::malformed("the frame ends before its end mark")
}
