//! Record batches, format v2: the unit that producers send, logs store and consumers fetch.
//!
//! ```text
//!  0 base offset         i64    27 base timestamp   i64
//!  8 length from here on i32    35 max timestamp    i64
//! 12 leader epoch        i32    43 producer id      i64
//! 16 magic = 2           i8     51 producer epoch   i16
//! 17 CRC-32C of the rest u32    53 base sequence    i32
//! 21 attributes          i16    57 count of records i32
//! 23 last offset delta   i32    61 records
//! ```
//! In the attributes, bits 0-2 are the codec, bit 3 selects log append time, bit 4 marks a transactional batch, and bit
//! 5 marks a control batch. Bit 6 means that the base timestamp is the delete horizon.
//!
//! To assign the base offset and the leader epoch, a broker changes only bytes 0 to 15. To set the log append time, it
//! also changes the attributes, the max timestamp and the CRC.
//!
//! Upholds invariant I14. Out of scope: magic 0 and 1, and checks that depend on a topic's configuration.

mod builder;
mod contents;
mod error;
mod header;
mod recompress;
mod record;
mod retain;
mod rewrite;
mod stream;
mod unpacked;
mod validate;

pub use builder::{
    BatchBuilder, ProducerStamp, RECOVERY_GAP, empty_batch, filler_batch, marker_batch,
};
pub use contents::{Excerpt, RecordContents, inspect_contents};
pub use error::{BatchError, RecordProblem};
pub use header::{
    BatchHeader, BatchIter, TimestampType, rewrite_base_offset_and_epoch, set_log_append_time,
    set_max_timestamp, set_producer,
};
pub use recompress::recompress;
pub use record::{Record, RecordHeader, RecordIter, is_abort_marker};
pub use retain::{StoredRecord, for_each_record, retain, without_records};
pub use rewrite::rewrite_demand;
pub use stream::read_demand;
pub use unpacked::UnpackedBatch;
pub use validate::{RecordInfo, RecordSummary, find_record, inspect_records, validate};

/// Computes the CRC-32C, with the processor's CRC instruction if it has one.
fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

#[cfg(test)]
mod tests;
