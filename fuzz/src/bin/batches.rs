//! Fuzzes the validation, lookup, compaction and recompression of record batches.
//!
//! The first byte selects whether the input is used as a batch, or as patches to a valid batch of one of the codecs.
//! Patches are needed because random bytes would rarely get past the header of a compressed stream.

#![no_main]

use std::sync::LazyLock;

use bytes::Bytes;
use chronik_protocol::{
    BatchBuilder, BatchIter, Codec, CodecLimits, RecordIter, find_record, for_each_record,
    inspect_records, recompress, retain, validate,
};

const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Gzip,
    Codec::Snappy,
    Codec::Lz4,
    Codec::Zstd,
];
const LIMITS: CodecLimits = CodecLimits {
    memory: 16 << 20,
    decompressed_bytes: 1 << 20,
};
const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;

static VALID: LazyLock<[Bytes; CODECS.len()]> = LazyLock::new(|| CODECS.map(valid));

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [mode, rest @ ..] = input else {
        return;
    };
    let _ = (validate(rest), BatchIter::new(rest).count());
    let batch = match VALID.get(usize::from(*mode % 8)) {
        Some(valid) => patched(valid, rest),
        None => rest.to_vec(),
    };
    if batch.len() > ATTRIBUTES_AT {
        check(&with_length_and_crc(batch));
    }
});

fn valid(codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    for (timestamp, key) in [(1000, Some(&b"key"[..])), (900, None), (1100, Some(b"k"))] {
        let pushed = builder.push(timestamp, key, Some(b"value value value"), &[]);
        pushed.expect("the record is small");
    }
    builder.build().expect("the batch has records")
}

/// Returns `valid` with bytes replaced. `patches` consists of (position, value) pairs.
fn patched(valid: &[u8], patches: &[u8]) -> Vec<u8> {
    let mut batch = valid.to_vec();
    for patch in patches.chunks_exact(2) {
        let position = usize::from(patch[0]) % batch.len();
        batch[position] = patch[1];
    }
    batch
}

/// Sets the batch's length and CRC fields to match its bytes.
fn with_length_and_crc(mut batch: Vec<u8>) -> Bytes {
    let length = u32::try_from(batch.len() - LENGTH_AT - 4).expect("inputs are short");
    batch[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    let crc = crc_fast::crc32_iscsi(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Checks that no function that reads a batch panics. If a node would accept the batch, also checks that the batch is
/// still valid after recompression.
fn check(batch: &Bytes) {
    if validate(batch).is_err() {
        return;
    }
    let _ = RecordIter::new(batch, LIMITS.decompressed_bytes).map(|all| all.take(10_000).count());
    let _ = find_record(batch, LIMITS, |record| record.timestamp > 1000);
    let _ = for_each_record(batch, LIMITS, |_| {});
    let _ = retain(batch, Some(2000), LIMITS, |record| record.key.is_some());
    if inspect_records(batch, LIMITS, |_| {}).is_ok()
        && let Ok(plain) = recompress(batch, Codec::None.into(), 4 << 20, LIMITS)
    {
        validate(&plain).expect("a recompressed batch is valid");
        let inspected = inspect_records(&plain, CodecLimits::NONE, |_| {});
        inspected.expect("its records are valid");
    }
}
