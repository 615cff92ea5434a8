//! Validates batches imported from another cluster, and rewrites their producer ids so that they cannot collide with
//! this cluster's.
//!
//! Both clusters count producer ids from 0, so an unchanged id would make a new producer's batches look like
//! duplicates. A transactional batch keeps its id with [`ProducerId::IMPORTED_BIT`] set, because the id links the batch
//! to its marker. The producer id of any other batch is removed. Out of scope: the topic's rules for new records.

use std::fmt;

use bytes::{Bytes, BytesMut};
use chronik_io::task;
use chronik_log::{CodecPool, CodecPoolBusy, ControlRecord};
use chronik_protocol::{
    BatchError, BatchHeader, BatchIter, Codec, CodecLimits, ProducerStamp, for_each_record,
    read_demand, set_producer,
};
use chronik_types::ProducerId;

use super::{Allowance, INLINE_UNCOMPRESSED_BYTES};

/// The limit on imported offsets, which leaves enough offsets for later writes.
const OFFSET_MAX: i64 = 1 << 62;

/// Why batches are not imported.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InvalidImport {
    /// The batch at or after this offset is malformed.
    Batch(i64, BatchError),
    /// A batch header is invalid. The fields are the batch's offset and the rule that the header breaks.
    Header(i64, &'static str),
    CodecPoolBusy,
}

impl fmt::Display for InvalidImport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(offset, error) => write!(f, "the batch at offset {offset}: {error}"),
            Self::Header(offset, rule) => write!(f, "the batch at offset {offset}: {rule}"),
            Self::CodecPoolBusy => f.write_str("other batches use the memory for decompression"),
        }
    }
}

/// Validates the batches and returns the bytes to store. The first batch must not begin before `log_end`.
pub(crate) async fn validate_imported(
    records: &Bytes,
    mut log_end: i64,
    codecs: &CodecPool,
    allowance: &mut Allowance,
) -> Result<BytesMut, InvalidImport> {
    let mut stored = BytesMut::with_capacity(records.len());
    for batch in BatchIter::new(records) {
        let (at, header) = batch.map_err(|error| InvalidImport::Batch(log_end, error))?;
        let batch = records.slice(at..at + header.size());
        let offset = header.base_offset;
        check_header(&header, &batch, log_end)
            .map_err(|rule| InvalidImport::Header(offset, rule))?;
        let read = read_records(&header, &batch, codecs, allowance).await;
        let read = read.map_err(|CodecPoolBusy| InvalidImport::CodecPoolBusy)?;
        let bytes = read.map_err(|error| InvalidImport::Batch(offset, error))?;
        stored.extend_from_slice(&batch);
        set_producer(&mut stored[at..], imported_producer(&header));
        log_end = header.next_offset();
        allowance.spend_inline(bytes).await;
    }
    if stored.len() < records.len() {
        return Err(InvalidImport::Header(log_end, "it is incomplete"));
    }
    Ok(stored)
}

fn check_header(header: &BatchHeader, batch: &[u8], log_end: i64) -> Result<(), &'static str> {
    let offsets = i64::from(header.last_offset_delta) + 1;
    let is_marker = header.is_transactional()
        && header.codec() == Ok(Codec::None)
        && offsets == 1
        && (header.count == 0 || ControlRecord::of_batch(batch).is_some());
    if !header.checksum_matches(batch) {
        Err("its CRC is wrong")
    } else if header.base_offset < log_end.max(0) {
        Err("it begins before the end of the batch or log that it follows")
    } else if offsets < 1 || header.last_offset() >= OFFSET_MAX {
        Err("its last offset is out of range")
    } else if !(0..=offsets).contains(&header.count.into()) {
        Err("its record count does not fit its offsets")
    } else if header.is_transactional() && !header.has_producer() {
        Err("it is transactional, but has no producer id")
    } else if header.is_control() && !is_marker {
        Err("it is a control batch, but no transaction marker")
    } else {
        Ok(())
    }
}

/// Reads every record, and returns their decompressed size.
async fn read_records(
    header: &BatchHeader,
    batch: &Bytes,
    codecs: &CodecPool,
    allowance: &Allowance,
) -> Result<Result<usize, BatchError>, CodecPoolBusy> {
    let demand = read_demand(batch);
    let records = batch.clone();
    let job = move |limits| for_each_record(&records, limits, |_| {});
    if header.codec() == Ok(Codec::None) {
        return Ok(if batch.len() > INLINE_UNCOMPRESSED_BYTES {
            task::blocking(move || job(CodecLimits::NONE)).await
        } else {
            job(CodecLimits::NONE)
        });
    }
    match codecs.try_inline(demand, &job) {
        Some(read) => Ok(read),
        None => Box::pin(codecs.run(demand, allowance.deadline, job)).await,
    }
}

fn imported_producer(header: &BatchHeader) -> ProducerStamp {
    if header.is_transactional() {
        ProducerStamp {
            producer_id: header.producer_id | ProducerId::IMPORTED_BIT,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        }
    } else {
        ProducerStamp::NONE
    }
}
