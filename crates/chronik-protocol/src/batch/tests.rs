//! Tests with valid batches, batches with one defect each, and random batches. They check invariant I14: input from an
//! untrusted producer cannot cause a crash or exceed the memory limit.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{Codec, CodecLimits};

fn inspect(batch: &[u8]) -> Result<RecordSummary, BatchError> {
    inspect_records(batch, CodecLimits::NONE, |_| {})
}

type Plain = (
    i64,
    Option<Vec<u8>>,
    Option<Vec<u8>>,
    Vec<(Vec<u8>, Option<Vec<u8>>)>,
);

fn headers(plain: &Plain) -> Vec<RecordHeader> {
    let headers = plain.3.iter().map(|(key, value)| RecordHeader {
        key: Bytes::from(key.clone()),
        value: value.clone().map(Bytes::from),
    });
    headers.collect()
}

fn build(builder: BatchBuilder, records: &[Plain]) -> Bytes {
    let mut builder = builder;
    for plain in records {
        let (timestamp, key, value, _) = plain;
        builder
            .push(
                *timestamp,
                key.as_deref(),
                value.as_deref(),
                &headers(plain),
            )
            .expect("fits");
    }
    builder.build().expect("has records")
}

/// Builds a batch of three records. The second has the greatest timestamp, and the last has no key.
fn sample(codec: Codec) -> Vec<u8> {
    let records = [
        (1000, Some(b"a".to_vec()), Some(b"1".to_vec()), vec![]),
        (1200, Some(b"b".to_vec()), None, vec![(b"h".to_vec(), None)]),
        (1100, None, Some(vec![7; 300]), vec![]),
    ];
    build(BatchBuilder::new(codec).base_offset(5), &records).to_vec()
}

/// Recomputes the length and the CRC after a change.
fn fix_length_and_crc(batch: &mut [u8]) {
    let length = u32::try_from(batch.len() - 12).expect("small");
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

fn error_after(change: impl FnOnce(&mut Vec<u8>)) -> BatchError {
    let mut batch = sample(Codec::None);
    change(&mut batch);
    let checked = validate(&batch).and_then(|_| inspect(&batch));
    checked.expect_err("must be refused")
}

#[test]
fn the_crc_is_castagnolis() {
    assert_eq!(crc32c(b"123456789"), 0xe306_9283);
}

#[test]
fn a_batch_encodes_to_the_expected_bytes() {
    let producer = ProducerStamp {
        producer_id: 9,
        producer_epoch: 2,
        base_sequence: 4,
    };
    let builder = BatchBuilder::new(Codec::None)
        .base_offset(3)
        .leader_epoch(1)
        .producer(producer)
        .transactional();
    let records = [(1000, None, Some(b"v".to_vec()), vec![(b"k".to_vec(), None)])];
    let batch = build(builder, &records);
    let hex: String = batch.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        hex,
        "00000000000000030000003c00000001028742586500100000000000000000000003e800\
         000000000003e80000000000000009000200000004000000011400000001027602026b01"
    );
}

#[test]
fn a_valid_batch_passes_and_its_records_are_visited_with_every_codec() {
    for codec in Codec::ALL {
        let batch = sample(codec);
        let header = validate(&batch).expect("good");
        assert_eq!((header.base_offset, header.last_offset()), (5, 7));
        assert_eq!((header.base_timestamp, header.max_timestamp), (1000, 1200));
        assert_eq!(header.codec(), Ok(codec));
        let mut seen = Vec::new();
        let summary = inspect_records(&batch, CodecLimits::NONE, |record| {
            seen.push((record.offset, record.timestamp, record.has_key));
        });
        let expected = RecordSummary {
            max_timestamp: 1200,
            has_sequential_offsets: true,
            decompressed_bytes: sample(Codec::None).len() - BatchHeader::SIZE,
        };
        assert_eq!(summary, Ok(expected));
        assert_eq!(seen, [(5, 1000, true), (6, 1200, true), (7, 1100, false)]);
        let found = find_record(&batch, CodecLimits::NONE, |record| record.timestamp > 1000);
        assert_eq!(found.expect("good").map(|record| record.index), Some(1));
    }
}

#[test]
fn wrong_offset_deltas_are_found_and_renumbered() {
    let mut batch = sample(Codec::None);
    // The offset delta of the first record.
    batch[64] = 2;
    fix_length_and_crc(&mut batch);
    assert!(!inspect(&batch).expect("good").has_sequential_offsets);
    let repaired = recompress(&batch, Codec::None.into(), 1000, CodecLimits::NONE);
    assert_eq!(repaired.expect("fits"), sample(Codec::None));
}

#[test]
fn a_buffer_without_exactly_one_batch_gets_a_specific_error() {
    let size = sample(Codec::None).len();
    assert_eq!(
        error_after(|batch| batch.extend_from_within(..)),
        BatchError::MoreThanOneBatch {
            size,
            buffer: 2 * size
        }
    );
    assert_eq!(
        error_after(|batch| batch.truncate(size - 1)),
        BatchError::Truncated {
            needed: size,
            left: size - 1
        }
    );
    assert_eq!(
        error_after(Vec::clear),
        BatchError::Truncated {
            needed: 61,
            left: 0
        }
    );
    assert_eq!(error_after(|batch| batch[16] = 1), BatchError::OldMagic(1));
    assert_eq!(
        error_after(|batch| batch[16] = 3),
        BatchError::UnknownMagic(3)
    );
    assert_eq!(
        error_after(|batch| batch[8..12].fill(0xff)),
        BatchError::Length(-1)
    );
    assert_eq!(
        error_after(|batch| batch[8..12].fill(0)),
        BatchError::Length(0)
    );
    let good = sample(Codec::None);
    for cut in [1, 12, 61, size - 1] {
        let header = validate(&[&good[..], &good[..cut]].concat());
        assert_eq!(header.map(|header| header.size()), Ok(size), "{cut}");
    }
}

#[test]
fn a_change_to_any_byte_that_the_crc_covers_is_detected() {
    let good = sample(Codec::None);
    for at in 17..good.len() {
        let mut batch = good.clone();
        batch[at] ^= 0x10;
        assert!(
            matches!(validate(&batch), Err(BatchError::Crc { .. })),
            "byte {at}"
        );
        let header = BatchHeader::parse(&batch).expect("the length is good");
        assert!(!header.checksum_matches(&batch), "byte {at}");
    }
    let header = BatchHeader::parse(&good).expect("good");
    assert!(header.checksum_matches(&[&good[..], b"what follows"].concat()));
    assert!(!header.checksum_matches(&good[..good.len() - 1]), "cut off");
}

#[test]
fn attributes_counts_and_sequences_are_checked() {
    let error_with_byte = |at: usize, value: u8| {
        error_after(|batch| {
            batch[at] = value;
            fix_length_and_crc(batch);
        })
    };
    assert_eq!(error_with_byte(22, 5), BatchError::Codec(5));
    assert_eq!(
        error_with_byte(60, 2),
        BatchError::Count {
            count: 2,
            last_offset_delta: 2
        }
    );
    assert_eq!(
        error_with_byte(26, 9),
        BatchError::Count {
            count: 3,
            last_offset_delta: 9
        }
    );
    assert_eq!(
        error_with_byte(57, 0x80),
        BatchError::Count {
            count: i32::MIN + 3,
            last_offset_delta: 2
        }
    );
    assert_eq!(
        error_after(|batch| {
            batch[43..51].fill(0);
            fix_length_and_crc(batch);
        }),
        BatchError::BaseSequence {
            producer_id: 0,
            base_sequence: -1
        }
    );
}

#[test]
fn an_lz4_frame_that_java_cannot_read_is_refused() {
    let mut builder = BatchBuilder::new(Codec::Lz4);
    builder.push(0, None, Some(b"value"), &[]).expect("fits");
    let good = builder.build().expect("has a record");
    assert!(inspect(&good).is_ok());
    // Byte 4 of the frame has two version bits, followed by the flag for independent blocks.
    for (at, bits) in [(4, 0b0010_0000), (4, 0b1000_0000), (0, 1)] {
        let mut bad = good.to_vec();
        bad[header::RECORDS_AT + at] ^= bits;
        let crc = crc32c(&bad[header::ATTRIBUTES_AT..]);
        bad[header::CRC_AT..header::ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        let refused = inspect(&bad);
        let is_lz4 = matches!(&refused, Err(BatchError::Compression { codec: "lz4", .. }));
        assert!(is_lz4, "{at} {bits}: {refused:?}");
    }
}

#[test]
fn the_error_identifies_the_malformed_record() {
    // The first record starts at byte 61 with its length, attributes, timestamp delta and offset delta. The length of
    // its one-byte key is at 65, and the value follows the key.
    let changed = |at: usize, value: u8| {
        error_after(|batch| {
            batch[at] = value;
            fix_length_and_crc(batch);
        })
    };
    let record = |index, problem| BatchError::Record { index, problem };
    assert_eq!(changed(65, 3), record(0, RecordProblem::Length(-2)));
    assert_eq!(changed(65, 0x40), record(0, RecordProblem::Truncated));
    assert_eq!(changed(61, 1), record(0, RecordProblem::Length(-1)));
    assert_eq!(changed(69, 1), record(0, RecordProblem::Length(-1)));
    assert_eq!(changed(67, 0), record(0, RecordProblem::Length(-25)));
    assert_eq!(
        error_after(|batch| {
            batch.truncate(batch.len() - 1);
            fix_length_and_crc(batch);
        }),
        record(2, RecordProblem::Truncated)
    );
    assert_eq!(
        error_after(|batch| {
            batch.push(0);
            fix_length_and_crc(batch);
        }),
        BatchError::TrailingBytes(1)
    );
}

#[test]
fn the_crc_stays_valid_when_the_leader_rewrites_offset_epoch_and_timestamp() {
    let mut batch = sample(Codec::Lz4);
    rewrite_base_offset_and_epoch(&mut batch, 1 << 40, 77);
    let header = validate(&batch).expect("the crc still matches");
    assert_eq!(
        (header.base_offset, header.partition_leader_epoch),
        (1 << 40, 77)
    );
    assert_eq!(header.next_offset(), (1 << 40) + 3);

    set_log_append_time(&mut batch, 5555);
    let header = validate(&batch).expect("the crc was recomputed");
    assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
    let records = RecordIter::new(&Bytes::from(batch.clone()), 1000).expect("opens");
    assert!(
        records
            .map(Result::unwrap)
            .all(|record| record.timestamp == 5555)
    );
    assert_eq!(
        inspect(&batch).map(|summary| summary.max_timestamp),
        Ok(5555)
    );

    set_max_timestamp(&mut batch, TimestampType::CreateTime, 1200);
    rewrite_base_offset_and_epoch(&mut batch, 5, -1);
    assert_eq!(batch, sample(Codec::Lz4));
}

#[test]
fn markers_and_transactions_are_flagged() {
    let batch = build(
        BatchBuilder::new(Codec::None).control().transactional(),
        &[(1, Some(vec![0, 0, 0, 0]), Some(vec![0; 6]), vec![])],
    );
    let header = validate(&batch).expect("good");
    assert!(header.is_control() && header.is_transactional() && !header.has_producer());
    assert_eq!(header.delete_horizon(), None);
    assert_eq!(
        BatchBuilder::new(Codec::None).build(),
        Err(BatchError::Empty)
    );
}

#[test]
fn consecutive_batches_are_iterated_up_to_a_truncated_one() {
    let one = sample(Codec::None);
    let two = sample(Codec::Zstd);
    let mut log = [one.as_slice(), &two, &one].concat();
    for cut in 0..one.len() {
        let end = log.len() - one.len() + cut;
        let mut batches = BatchIter::new(&log[..end]);
        let starts: Vec<usize> = batches
            .by_ref()
            .map(|batch| batch.expect("good").0)
            .collect();
        assert_eq!(starts, [0, one.len()]);
        assert_eq!(batches.position(), one.len() + two.len());
    }
    log[one.len() + 16] = 0;
    let batches: Vec<_> = BatchIter::new(&log)
        .map(|batch| batch.map(|(at, _)| at))
        .collect();
    assert_eq!(batches, [Ok(0), Err(BatchError::OldMagic(0))]);
}

#[test]
fn a_decompression_bomb_is_validated_in_little_memory_and_stops_at_the_size_limit() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = build(
            BatchBuilder::new(codec),
            &[(0, None, Some(vec![0; 20 << 20]), vec![])],
        );
        assert!(batch.len() < 1 << 20, "{codec:?}: {}", batch.len());
        let memory = read_demand(&batch).memory(usize::MAX);
        assert!(memory < 3 << 20, "{codec:?}: {memory}");
        let within = |decompressed_bytes| {
            let limits = CodecLimits {
                memory,
                decompressed_bytes,
            };
            inspect_records(&batch, limits, |_| {}).map(drop)
        };
        assert_eq!(within(usize::MAX), Ok(()), "{codec:?}");
        assert_eq!(within(1 << 20), Err(BatchError::OverBudget), "{codec:?}");
        let opened = RecordIter::new(&batch, 1 << 20).map(drop);
        assert_eq!(opened, Err(BatchError::OverBudget), "{codec:?}");
    }
}

fn plain() -> impl Strategy<Value = Plain> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..200);
    let headers = prop::collection::vec((bytes(), prop::option::of(bytes())), 0..3);
    let timestamp = 0..1i64 << 45;
    (
        timestamp,
        prop::option::of(bytes()),
        prop::option::of(bytes()),
        headers,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_read_back_from_every_codec(
        records in prop::collection::vec(plain(), 1..30),
        base_offset in 0..i64::MAX / 2,
    ) {
        for codec in Codec::ALL {
            let batch = build(BatchBuilder::new(codec).base_offset(base_offset), &records);
            let header = validate(&batch).expect("good");
            prop_assert_eq!(header.size(), batch.len());
            let summary = inspect(&batch).expect("good");
            prop_assert_eq!(summary.max_timestamp, header.max_timestamp);
            let read: Vec<Record> = RecordIter::new(&batch, 1 << 20)
                .expect("opens")
                .map(|record| record.expect("good"))
                .collect();
            prop_assert_eq!(read.len(), records.len());
            for (index, (record, plain)) in read.into_iter().zip(&records).enumerate() {
                let expected = Record {
                    offset: base_offset + index as i64,
                    timestamp: plain.0,
                    key: plain.1.clone().map(Bytes::from),
                    value: plain.2.clone().map(Bytes::from),
                    headers: headers(plain),
                };
                prop_assert_eq!(record, expected);
            }
        }
    }

    #[test]
    fn a_changed_byte_with_a_valid_crc_makes_no_reader_panic(
        codec in prop::sample::select(Codec::ALL.to_vec()),
        at in 21usize..400,
        value: u8,
    ) {
        let mut batch = sample(codec);
        let at = 21 + at % (batch.len() - 21);
        batch[at] = value;
        fix_length_and_crc(&mut batch);
        let _ = validate(&batch);
        let _ = inspect(&batch);
        if let Ok(records) = RecordIter::new(&Bytes::from(batch), 10_000) {
            let _ = records.count();
        }
    }
}
