//! Enforces the limit on headers per record before the records are decoded. Decoding first would be too costly, because
//! a header of two bytes on the wire takes 64 bytes in memory.

use chronik_protocol::{BatchError, BatchHeader, Codec, CodecLimits, recompress, take_varint};

/// The size of a batch's header.
const RECORDS_AT: usize = 61;

/// Fails if a record has more than `headers_max` headers. Malformed records are left for the decoder to report.
pub(super) fn check(
    header: &BatchHeader,
    batch: &[u8],
    headers_max: u32,
    memory_max: usize,
) -> Result<(), BatchError> {
    let decompressed;
    let mut batch = batch;
    if header.codec()? != Codec::None && header.count > 0 {
        let limits = CodecLimits {
            decompressed_bytes: memory_max,
            ..CodecLimits::NONE
        };
        decompressed = recompress(batch, Codec::None.into(), usize::MAX, limits)?;
        batch = &decompressed[..];
    }
    let mut records = batch.get(RECORDS_AT..).unwrap_or_default();
    while let Some(count) = field(&mut records).and_then(header_count) {
        if count > i64::from(headers_max) {
            return Err(BatchError::OverBudget);
        }
    }
    Ok(())
}

/// Reads a record's header count. In the record, the count follows the attributes, the timestamp delta, the offset
/// delta, the key and the value.
fn header_count(record: &[u8]) -> Option<i64> {
    let mut rest = record.get(1..)?;
    take_varint(&mut rest)?;
    take_varint(&mut rest)?;
    field(&mut rest)?;
    field(&mut rest)?;
    take_varint(&mut rest)
}

/// Consumes a length-prefixed field. A null field is returned as empty.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).unwrap_or(0);
    let (field, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(field)
}
