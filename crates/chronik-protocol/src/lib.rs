//! Kafka's wire protocol: encodes and decodes messages and the record batches inside them.
//!
//! Upholds invariant I14: no input can crash this crate or make it allocate more than its caller allows. Before an
//! array is allocated, its count is checked against the remaining bytes and charged to a budget. Strings, bytes and
//! records are slices of the received frame.
//!
//! `cargo xtask codegen` generates the messages in [`generated`] from `schema/messages.txt`. Out of scope: sockets,
//! clocks, and the choice of which versions the broker serves.

mod assignment;
mod batch;
mod compression;
mod decoder;
mod encoder;
mod extension;
mod failed_page;
mod failure_reason;
mod frame;
#[allow(
    clippy::field_reassign_with_default,
    reason = "one line per field keeps generated code short"
)]
pub mod generated;
mod rope;
mod text;
mod varint;
mod wire;

pub use assignment::{as_classic_description, decode_assignment, encode_assignment};
pub use batch::{
    BatchBuilder, BatchError, BatchHeader, BatchIter, Excerpt, ProducerStamp, RECOVERY_GAP, Record,
    RecordContents, RecordHeader, RecordInfo, RecordIter, RecordProblem, RecordSummary,
    StoredRecord, TimestampType, UnpackedBatch, empty_batch, filler_batch, find_record,
    for_each_record, inspect_contents, inspect_records, is_abort_marker, marker_batch, read_demand,
    recompress, retain, rewrite_base_offset_and_epoch, rewrite_demand, set_log_append_time,
    set_max_timestamp, set_producer, validate, without_records,
};
pub use compression::{Codec, CodecDemand, CodecLimits, Compression};
pub use decoder::{DecodeError, Decoder, Limits, Trailing};
pub use encoder::{EncodeError, Encoder};
pub use failed_page::{FailedCounts, FailedPage, FailedRange, Failure};
pub use failure_reason::FailureReason;
pub use frame::{
    HeaderError, RequestFrame, decode_request_header, decode_response, decode_response_header,
    encode_request, encode_response, encode_response_around,
};
pub use generated::ApiKey;
pub use rope::Rope;
pub use text::Str;
pub use varint::{pack_varints, put_u32 as put_unsigned_varint, take_varint, unpack_varints};
pub use wire::{Message, Nullable, Request, Response, Wire};
