//! Tests with invalid record batches, including compression bombs. The error codes are those of Kafka 4.3.1, except
//! where the table says otherwise.

use std::fmt::Write as _;

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_types::ErrorCode;
use expect_test::expect;

use super::{BUDGET, assert_bounded, start};
use crate::node::data_dir;
use crate::wire::{batch, create_topic, produce, read_all};

const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;
const PRODUCER_ID_AT: usize = 43;
const COUNT_AT: usize = 57;
const RECORDS_AT: usize = 61;

/// A valid batch with `bytes` written at position `at`, and with the CRC recomputed.
fn with_bytes_at(at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = batch(Codec::None, b"value").to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    with_crc(batch)
}

/// Recomputes the CRC of a batch.
fn with_crc(mut batch: Vec<u8>) -> Bytes {
    let crc = crc_fast::crc32_iscsi(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// A batch with these attributes, and with these raw bytes as its records.
fn with_records(attributes: u8, records: &[u8]) -> Bytes {
    let mut batch = batch(Codec::None, b"value")[..RECORDS_AT].to_vec();
    batch.extend_from_slice(records);
    batch[ATTRIBUTES_AT + 1] = attributes;
    let length = i32::try_from(batch.len() - LENGTH_AT - 4).unwrap();
    batch[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    with_crc(batch)
}

/// The invalid batches, each with a name and the error code that Kafka 4.3.1 returned for it. -1 is
/// UNKNOWN_SERVER_ERROR.
fn hostile() -> Vec<(&'static str, Bytes, i16)> {
    let good = batch(Codec::None, b"value");
    let records = good[RECORDS_AT..].to_vec();
    let mut wrong_crc = good.to_vec();
    wrong_crc[CRC_AT] ^= 1;
    let count = |count: i32| {
        let mut batch = with_bytes_at(COUNT_AT, &count.to_be_bytes()).to_vec();
        let last = count.wrapping_sub(1).to_be_bytes();
        batch[LAST_OFFSET_DELTA_AT..LAST_OFFSET_DELTA_AT + 4].copy_from_slice(&last);
        with_crc(batch)
    };
    let length = |length: i32| with_bytes_at(LENGTH_AT, &length.to_be_bytes());
    vec![
        ("no bytes", Bytes::new(), 87),
        ("magic 0", with_bytes_at(MAGIC_AT, &[0]), 87),
        ("magic 1", with_bytes_at(MAGIC_AT, &[1]), 87),
        ("magic 3", with_bytes_at(MAGIC_AT, &[3]), 2),
        ("magic -1", with_bytes_at(MAGIC_AT, &[0xff]), 2),
        ("wrong crc", wrong_crc.into(), 2),
        ("cut off", good.slice(..good.len() - 3), 87),
        ("cut off in its header", good.slice(..20), 87),
        ("length beyond the records", length(1000), 87),
        ("length below a header", length(40), 2),
        ("negative length", length(-1), 2),
        ("length of 2 GiB", length(i32::MAX), -1),
        ("count 2 of 1", count(2), 87),
        ("count 0", count(0), 87),
        ("count -1", count(-1), 87),
        ("count 2^31-1", count(i32::MAX), 87),
        (
            "last offset delta 5",
            with_bytes_at(LAST_OFFSET_DELTA_AT, &[0, 0, 0, 5]),
            87,
        ),
        ("two batches", [&good[..], &good].concat().into(), 87),
        (
            "bytes after the batch",
            [&good[..], &[0; 5]].concat().into(),
            0,
        ),
        ("base offset 9", with_bytes_at(0, &9_i64.to_be_bytes()), 87),
        ("codec 5", with_bytes_at(ATTRIBUTES_AT, &[0, 5]), -1),
        (
            "control batch",
            with_bytes_at(ATTRIBUTES_AT, &[0, 0x20]),
            87,
        ),
        (
            "producer without sequence",
            with_bytes_at(PRODUCER_ID_AT, &5_i64.to_be_bytes()),
            87,
        ),
        (
            "wrong record length",
            with_bytes_at(RECORDS_AT, &[0x7f]),
            87,
        ),
        (
            "bytes after the record",
            with_records(0, &[&records[..], &[0, 0]].concat()),
            87,
        ),
        ("invalid gzip data", with_records(1, b"garbage!!!"), -1),
    ]
}

#[tokio::test]
async fn invalid_batches_get_kafkas_error_codes_and_stored_records_stay_readable() {
    let dir = data_dir();
    let node = start(&dir, "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "hostile", &[]).await;
    let name = |code| ErrorCode::from_code(code).map_or("none", ErrorCode::name);
    let mut table = String::new();
    for (what, bytes, kafka) in hostile() {
        let (code, _) = produce(&connection, "hostile", bytes).await.unwrap();
        write!(table, "{what}: {}", name(code)).unwrap();
        if code != kafka {
            write!(table, " (Kafka: {})", name(kafka)).unwrap();
        }
        table.push('\n');
    }
    expect![[r#"
        no bytes: INVALID_RECORD
        magic 0: INVALID_RECORD
        magic 1: INVALID_RECORD
        magic 3: CORRUPT_MESSAGE
        magic -1: CORRUPT_MESSAGE
        wrong crc: CORRUPT_MESSAGE
        cut off: INVALID_RECORD
        cut off in its header: INVALID_RECORD
        length beyond the records: INVALID_RECORD
        length below a header: CORRUPT_MESSAGE
        negative length: CORRUPT_MESSAGE
        length of 2 GiB: INVALID_RECORD (Kafka: UNKNOWN_SERVER_ERROR)
        count 2 of 1: INVALID_RECORD
        count 0: INVALID_RECORD
        count -1: INVALID_RECORD
        count 2^31-1: INVALID_RECORD
        last offset delta 5: INVALID_RECORD
        two batches: INVALID_RECORD
        bytes after the batch: NONE
        base offset 9: INVALID_RECORD
        codec 5: INVALID_RECORD (Kafka: UNKNOWN_SERVER_ERROR)
        control batch: INVALID_RECORD
        producer without sequence: INVALID_RECORD
        wrong record length: INVALID_RECORD
        bytes after the record: INVALID_RECORD
        invalid gzip data: INVALID_RECORD (Kafka: UNKNOWN_SERVER_ERROR)
    "#]]
    .assert_eq(&table);

    create_topic(&connection, "good", &[]).await;
    let good = batch(Codec::None, b"value");
    let response = produce(&connection, "good", good).await;
    assert_eq!(response, Some((0, 0)));
    let stored = read_all(&connection, "good").await;
    assert_eq!(stored, [(0, b"value".to_vec())]);
    assert_bounded(&node, BUDGET);
}

/// A batch with a zstd frame of one record, whose value is `blocks` times 128 KiB of zeros. The frame's window size is
/// 2 to the power of `window_log` (RFC 8878).
fn zstd_bomb(window_log: u8, blocks: u32) -> Bytes {
    const BLOCK: u32 = 128 << 10;
    // Encodes a varint in five bytes, whatever its value.
    let varint = |value: u32| {
        [0, 7, 14, 21, 28].map(|shift| {
            let bits = ((value * 2) >> shift).to_le_bytes()[0] & 0x7f;
            bits | if shift < 28 { 0x80 } else { 0 }
        })
    };
    let block = |size: u32, kind: u32| (size << 3 | kind).to_le_bytes()[..3].to_vec();
    let raw = 0;
    let run = 2;
    let last_run = 3;
    let value = blocks * BLOCK;
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3];
    frame.extend(block(15, raw));
    frame.extend(varint(value + 11));
    // Attributes, timestamp delta, offset delta, and a key of one byte.
    frame.extend([0, 0, 0, 2, b'k']);
    frame.extend(varint(value));
    for _ in 0..blocks {
        frame.extend(block(BLOCK, run));
        frame.push(0);
    }
    // The record's header count is 0.
    frame.extend(block(1, last_run));
    frame.push(0);
    with_records(Codec::Zstd.id(), &frame)
}

/// The test sends batches of a few kilobytes that decompress to many times the memory budget. The node validates such a
/// batch like any other batch. It refuses the batch only if the zstd window is too large, or if the batch would be too
/// large in the form in which the topic stores it.
#[tokio::test]
async fn compressed_bombs_cost_no_memory() {
    let dir = data_dir();
    let node = start(&dir, "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "compact", &[("cleanup.policy", "compact")]).await;
    create_topic(
        &connection,
        "plain",
        &[("compression.type", "uncompressed")],
    )
    .await;
    let level_22 = [
        ("compression.type", "zstd"),
        ("compression.zstd.level", "22"),
    ];
    create_topic(&connection, "level-22", &level_22).await;
    let too_large = ErrorCode::MessageTooLarge;
    for (topic, records, expected) in [
        ("compact", zstd_bomb(21, 2000), ErrorCode::None),
        ("compact", zstd_bomb(27, 80), ErrorCode::None),
        ("compact", zstd_bomb(27, 2000), too_large),
        ("plain", zstd_bomb(21, 2000), too_large),
        ("level-22", batch(Codec::None, &[7; 100]), ErrorCode::None),
        (
            "level-22",
            batch(Codec::Lz4, &vec![7; 8 << 20]),
            ErrorCode::None,
        ),
    ] {
        let (code, _) = produce(&connection, topic, records).await.unwrap();
        assert_eq!(code, expected.code(), "{topic}");
    }
    assert_bounded(&node, BUDGET);
}
