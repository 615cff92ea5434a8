//! Writes a new batch from the records of another, one piece at a time.
//!
//! Upholds invariant I14: the decompressor, the compressor and the output together stay within the caller's
//! limits. Out of scope: which records are copied, which is decided in `recompress` and `retain`.

use bytes::{BufMut, Bytes, BytesMut};

use super::header::{
    ATTRIBUTES_AT, BASE_TIMESTAMP_AT, COUNT_AT, CRC_AT, LENGTH_AT, MAX_TIMESTAMP_AT, OVERHEAD,
    RECORDS_AT,
};
use super::record::codec_error;
use super::stream::{RecordHead, RecordStream, read_demand};
use super::{BatchError, RecordProblem, crc32c};
use crate::compression::Compressor;
use crate::{Codec, CodecDemand, CodecLimits, Compression, varint};

/// Compression takes about this many times as long as decompression.
const COMPRESSION_COST: usize = 16;

/// Estimates the memory and work needed to rewrite a batch into a result of at most `size_max` bytes.
pub fn rewrite_demand(
    batch: &[u8],
    how: Compression,
    decompressed_bytes: usize,
    size_max: usize,
) -> CodecDemand {
    // The output can be larger than the input: incompressible records grow a little when compressed, and their
    // timestamp deltas can grow when the base timestamp changes.
    let output = decompressed_bytes.saturating_mul(2).min(size_max) + (256 << 10);
    let input = read_demand(batch).memory(decompressed_bytes);
    CodecDemand {
        fixed_memory: input + Compressor::state_memory(how, decompressed_bytes) + output,
        window_memory: 0,
        work_bytes: decompressed_bytes.saturating_mul(COMPRESSION_COST),
    }
}

/// The parameters of the batch that [`rewrite`] writes.
pub(super) struct Target {
    pub(super) how: Compression,
    /// The attributes without the codec bits.
    pub(super) attributes: i16,
    pub(super) base_timestamp: i64,
    /// The maximum size of the whole batch in bytes. A larger result fails with [`BatchError::TooLarge`].
    pub(super) size_max: usize,
}

/// A function that decides whether to copy the record at a given index. It may read as much of the record as it needs.
/// - To copy the record, the function returns the [`RecordHead`]. If it has read any fields after the head, it must
///   write them into the buffer argument.
/// - To drop the record, the function skips the rest of the record and returns `None`.
pub(super) trait Select:
    Fn(&mut RecordStream<'_>, i32, &mut BytesMut) -> Result<Option<RecordHead>, RecordProblem>
{
}

impl<F> Select for F where
    F: Fn(&mut RecordStream<'_>, i32, &mut BytesMut) -> Result<Option<RecordHead>, RecordProblem>
{
}

/// Writes the selected records of `batch` as a new batch. Returns `None` if no record is selected.
pub(super) fn rewrite(
    batch: &[u8],
    target: &Target,
    limits: CodecLimits,
    select: impl Select,
) -> Result<Option<Bytes>, BatchError> {
    let Target { how, size_max, .. } = *target;
    let failed = |failure| codec_error(how.codec, failure);
    // zstd needs the input size in advance, to size its tables and to write the size into the frame.
    let mut input_bytes = 0_usize;
    if how.codec == Codec::Zstd {
        copy(batch, target, limits, &select, |piece, _| {
            input_bytes = input_bytes.saturating_add(piece.len());
            Ok(())
        })?;
    }
    let memory = limits
        .memory
        .checked_sub(Compressor::state_memory(how, input_bytes))
        .ok_or(BatchError::OverBudget)?;
    let limits = CodecLimits { memory, ..limits };
    let mut compressor = Compressor::new(how, input_bytes, vec![0; RECORDS_AT]).map_err(failed)?;
    let check_size = |size| {
        if size > size_max {
            Err(BatchError::TooLarge {
                size,
                max: size_max,
            })
        } else {
            Ok(())
        }
    };
    let (count, max_timestamp) = copy(batch, target, limits, &select, |piece, input_memory| {
        compressor.write(piece).map_err(failed)?;
        check_size(compressor.output_bytes())?;
        if input_memory + compressor.output_bytes() > memory {
            Err(BatchError::OverBudget)
        } else {
            Ok(())
        }
    })?;
    if count == 0 {
        return Ok(None);
    }
    let mut out = compressor.finish().map_err(failed)?;
    check_size(out.len())?;
    out[..RECORDS_AT].copy_from_slice(&batch[..RECORDS_AT]);
    let attributes = target.attributes | i16::from(how.codec.id());
    put(&mut out, ATTRIBUTES_AT, attributes.to_be_bytes());
    put(
        &mut out,
        BASE_TIMESTAMP_AT,
        target.base_timestamp.to_be_bytes(),
    );
    put(&mut out, MAX_TIMESTAMP_AT, max_timestamp.to_be_bytes());
    put(&mut out, COUNT_AT, count.to_be_bytes());
    seal(out).map(Some)
}

/// Passes the selected records to `write` in pieces. The second argument of `write` is the memory that the reader
/// currently uses. Returns the number of selected records and their max timestamp.
fn copy(
    batch: &[u8],
    target: &Target,
    limits: CodecLimits,
    select: &impl Select,
    mut write: impl FnMut(&[u8], usize) -> Result<(), BatchError>,
) -> Result<(i32, i64), BatchError> {
    let mut stream = RecordStream::new(batch, limits)?;
    let mut start = BytesMut::new();
    let mut fields = BytesMut::new();
    let mut count = 0;
    let mut max_timestamp = -1;
    for index in 0..stream.header.count {
        start.clear();
        fields.clear();
        let selected = select(&mut stream, index, &mut fields);
        let Some(head) = selected.map_err(|problem| stream.error(index, problem))? else {
            continue;
        };
        let left = stream.record_left();
        left.and_then(|left| {
            put_start(&mut start, head, target.base_timestamp, fields.len() + left)
        })
        .map_err(|problem| stream.error(index, problem))?;
        write(&start, 0)?;
        write(&fields, 0)?;
        loop {
            let memory = stream.memory() + fields.len();
            match stream.next_piece() {
                Ok([]) => break,
                Ok(piece) => write(piece, memory)?,
                Err(problem) => return Err(stream.error(index, problem)),
            }
        }
        count += 1;
        max_timestamp = head.timestamp.max(max_timestamp);
    }
    stream.end()?;
    Ok((count, max_timestamp))
}

/// Writes a record's length and head. `rest` is the number of bytes that follow the head.
pub(super) fn put_start(
    out: &mut BytesMut,
    head: RecordHead,
    base_timestamp: i64,
    rest: usize,
) -> Result<(), RecordProblem> {
    let delta = head.timestamp.wrapping_sub(base_timestamp);
    let length = 1 + varint::len_i64(delta) + varint::len_i32(head.offset_delta) + rest;
    let length = i32::try_from(length).map_err(|_| RecordProblem::Length(i32::MAX))?;
    varint::put_i32(out, length);
    out.put_u8(head.attributes);
    varint::put_i64(out, delta);
    varint::put_i32(out, head.offset_delta);
    Ok(())
}

/// Sets the length and the CRC.
pub(super) fn seal(mut out: Vec<u8>) -> Result<Bytes, BatchError> {
    let length = i32::try_from(out.len() - OVERHEAD).map_err(|_| BatchError::TooLarge {
        size: out.len(),
        max: usize::try_from(i32::MAX).unwrap_or(usize::MAX),
    })?;
    put(&mut out, LENGTH_AT, length.to_be_bytes());
    let crc = crc32c(&out[ATTRIBUTES_AT..]);
    put(&mut out, CRC_AT, crc.to_be_bytes());
    Ok(out.into())
}

pub(super) fn put<const N: usize>(out: &mut [u8], at: usize, bytes: [u8; N]) {
    out[at..at + N].copy_from_slice(&bytes);
}
