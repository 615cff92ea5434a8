//! Removes records from a stored batch, for compaction.
//!
//! A retained record keeps its offset, timestamp, key, value and headers. The batch keeps its base offset, last offset,
//! producer, sequence, leader epoch and codec. The missing records are therefore the only change that is visible to
//! consumers and to the producer state. Upholds invariant I14: the records are read as a stream. Out of scope: deciding
//! which records to retain, and checking the input's CRC, which the caller has done.

use bytes::{BufMut, Bytes, BytesMut};

use super::header::{
    ATTRIBUTES_AT, BASE_TIMESTAMP_AT, CODEC_BITS, COUNT_AT, DELETE_HORIZON, RECORDS_AT,
};
use super::rewrite::{Target, put, rewrite, seal};
use super::stream::{RecordHead, RecordStream};
use super::{BatchError, BatchHeader, RecordProblem};
use crate::{CodecLimits, varint};

/// The fields of a record that decide whether compaction retains it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredRecord<'a> {
    /// The record's offset in the log.
    pub offset: i64,
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// False for a tombstone.
    pub has_value: bool,
}

/// Visits every record in order, and returns the total decompressed size in bytes. Fails if the records do not match
/// the batch header.
pub fn for_each_record(
    batch: &[u8],
    limits: CodecLimits,
    mut visit: impl FnMut(StoredRecord<'_>),
) -> Result<usize, BatchError> {
    let mut stream = RecordStream::new(batch, limits)?;
    let mut previous = -1;
    for index in 0..stream.header.count {
        let read = Fields::read(&mut stream).and_then(|fields| {
            // An earlier compaction may have left gaps, but the offsets must still increase.
            let delta = fields.head.offset_delta;
            if delta <= previous || delta > stream.header.last_offset_delta {
                return Err(RecordProblem::OffsetDelta(delta));
            }
            previous = delta;
            stream.skip_rest(fields.value_length).map(|()| fields)
        });
        let fields = read.map_err(|problem| stream.error(index, problem))?;
        visit(fields.record(&stream));
    }
    stream.end()
}

/// Rewrites a batch that [`for_each_record`] has accepted, with only the records for which `keep` returns true.
/// `delete_horizon` (ms) sets the time at which the batch's tombstones and markers may be removed. If it is `None`, the
/// batch keeps any existing horizon. Returns `None` if no record is retained.
pub fn retain(
    batch: &[u8],
    delete_horizon: Option<i64>,
    limits: CodecLimits,
    keep: impl Fn(StoredRecord<'_>) -> bool,
) -> Result<Option<Bytes>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let target = Target {
        how: header.codec()?.into(),
        attributes: (header.attributes & !CODEC_BITS)
            | delete_horizon.map_or(0, |_| DELETE_HORIZON),
        base_timestamp: delete_horizon.unwrap_or(header.base_timestamp),
        size_max: usize::MAX,
    };
    let select = |stream: &mut RecordStream<'_>, _: i32, out: &mut BytesMut| {
        let fields = Fields::read(stream)?;
        let record = fields.record(stream);
        if !keep(record) {
            return stream.skip_rest(fields.value_length).map(|()| None);
        }
        put_length(out, record.key.map(<[u8]>::len));
        out.put_slice(record.key.unwrap_or_default());
        put_length(out, fields.value_length);
        Ok(Some(fields.head))
    };
    rewrite(batch, &target, limits, select)
}

/// Returns the batch at the start of `batch`, uncompressed and without any records. The empty batch preserves the
/// producer's sequence number and the offset range.
pub fn without_records(batch: &[u8]) -> Result<Bytes, BatchError> {
    let attributes = BatchHeader::parse(batch)?.attributes & !(CODEC_BITS | DELETE_HORIZON);
    let mut out = batch[..RECORDS_AT].to_vec();
    put(&mut out, ATTRIBUTES_AT, attributes.to_be_bytes());
    put(&mut out, BASE_TIMESTAMP_AT, (-1_i64).to_be_bytes());
    put(&mut out, COUNT_AT, 0_i32.to_be_bytes());
    seal(out)
}

/// The fields of a record before its value. The key is in the stream's buffer.
struct Fields {
    head: RecordHead,
    has_key: bool,
    value_length: Option<usize>,
}

impl Fields {
    fn read(stream: &mut RecordStream<'_>) -> Result<Self, RecordProblem> {
        Ok(Self {
            head: stream.begin()?,
            has_key: stream.read_key()?,
            value_length: stream.length()?,
        })
    }

    fn record<'a>(&self, stream: &'a RecordStream<'_>) -> StoredRecord<'a> {
        let base_offset = stream.header.base_offset;
        StoredRecord {
            offset: base_offset.wrapping_add(i64::from(self.head.offset_delta)),
            key: self.has_key.then_some(&stream.key[..]),
            has_value: self.value_length.is_some(),
        }
    }
}

pub(super) fn put_length(out: &mut BytesMut, length: Option<usize>) {
    // The conversion cannot fail, because the length was read as an `i32`.
    let length = length.and_then(|length| i32::try_from(length).ok());
    varint::put_i32(out, length.unwrap_or(-1));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, ProducerStamp, Record, RecordHeader, RecordIter};

    fn retained(batch: &[u8], offsets: &[i64], horizon: Option<i64>) -> Option<Bytes> {
        let keep = |record: StoredRecord<'_>| offsets.contains(&record.offset);
        retain(batch, horizon, CodecLimits::NONE, keep).unwrap()
    }

    fn batch(codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::new(codec)
            .base_offset(40)
            .leader_epoch(3)
            .producer(ProducerStamp {
                producer_id: 7,
                producer_epoch: 1,
                base_sequence: 5,
            });
        let header = RecordHeader {
            key: Bytes::from_static(b"h"),
            value: None,
        };
        for n in 0..4_i64 {
            let value = format!("value {n}");
            let value = (n != 2).then_some(value.as_bytes());
            builder
                .push(
                    1_000 - n,
                    Some(format!("key {n}").as_bytes()),
                    value,
                    std::slice::from_ref(&header),
                )
                .unwrap();
        }
        builder.build().unwrap()
    }

    fn records(batch: &Bytes) -> Vec<Record> {
        RecordIter::new(batch, 1 << 20)
            .unwrap()
            .collect::<Result<_, _>>()
            .unwrap()
    }

    fn crc_matches(batch: &Bytes) -> bool {
        BatchHeader::parse(batch).unwrap().checksum_matches(batch)
    }

    #[test]
    fn retained_records_are_unchanged_with_every_codec_and_with_a_delete_horizon() {
        for codec in Codec::ALL {
            let before = batch(codec);
            for horizon in [None, Some(1_700_000_000_000)] {
                let after = retained(&before, &[41, 42], horizon).unwrap();
                assert!(crc_matches(&after), "{codec:?}");
                assert_eq!(records(&after), records(&before)[1..3], "{codec:?}");
                let old = BatchHeader::parse(&before).unwrap();
                let new = BatchHeader::parse(&after).unwrap();
                assert_eq!(new.size(), after.len());
                assert_eq!(new.delete_horizon(), horizon);
                assert_eq!((new.count, new.max_timestamp), (2, 999));
                let same = BatchHeader {
                    length: old.length,
                    crc: old.crc,
                    attributes: old.attributes,
                    base_timestamp: old.base_timestamp,
                    max_timestamp: old.max_timestamp,
                    count: old.count,
                    ..new
                };
                assert_eq!(same, old);
                assert_eq!(new.codec(), Ok(codec));
                let kept = retained(&after, &[42], None).unwrap();
                assert_eq!(records(&kept), records(&before)[2..3]);
                let header = BatchHeader::parse(&kept).unwrap();
                assert_eq!(header.delete_horizon(), horizon, "a horizon stays");
            }
            assert_eq!(retained(&before, &[], None), None);
        }
    }

    #[test]
    fn the_lowest_timestamp_stays_readable_after_a_delete_horizon_is_set() {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(i64::MIN, Some(b"key"), None, &[]).unwrap();
        let before = builder.build().unwrap();
        let after = retained(&before, &[0], Some(1_700_000_000_000)).unwrap();
        assert_eq!(records(&after), records(&before));
    }

    #[test]
    fn a_base_offset_at_the_end_of_its_range_causes_no_panic() {
        let mut corrupt = batch(Codec::None).to_vec();
        put(&mut corrupt, 0, i64::MAX.to_be_bytes());
        let first = retained(&corrupt, &[i64::MAX], None).unwrap();
        assert_eq!(records(&first).len(), 1);
    }

    #[test]
    fn a_batch_without_records_keeps_its_offsets_and_its_producer() {
        let before = batch(Codec::Zstd);
        let after = without_records(&before).unwrap();
        assert_eq!(after.len(), BatchHeader::SIZE);
        assert!(crc_matches(&after));
        let old = BatchHeader::parse(&before).unwrap();
        let new = BatchHeader::parse(&after).unwrap();
        assert_eq!(new.codec(), Ok(Codec::None));
        assert_eq!((new.count, new.base_timestamp), (0, -1));
        assert_eq!(new.next_offset(), old.next_offset());
        assert_eq!(
            (new.producer_id, new.producer_epoch, new.base_sequence),
            (7, 1, 5)
        );
        let mut seen = 0;
        for_each_record(&after, CodecLimits::NONE, |_| seen += 1).unwrap();
        assert_eq!(seen, 0);
    }

    #[test]
    fn records_that_do_not_match_the_header_count_are_rejected() {
        let whole = batch(Codec::None);
        let mut more = BytesMut::from(&whole[..]);
        more[COUNT_AT + 3] = 5;
        assert!(for_each_record(&more, CodecLimits::NONE, |_| {}).is_err());
        let mut fewer = BytesMut::from(&whole[..]);
        fewer[COUNT_AT + 3] = 3;
        assert!(matches!(
            for_each_record(&fewer, CodecLimits::NONE, |_| {}),
            Err(BatchError::TrailingBytes(_))
        ));
    }

    #[test]
    fn a_key_counts_against_the_memory_limit_and_a_value_does_not() {
        let large = vec![7; 3 << 20];
        let limits = CodecLimits {
            memory: 1 << 20,
            ..CodecLimits::NONE
        };
        let read = |key: &[u8], value: &[u8]| {
            let mut builder = BatchBuilder::new(Codec::Lz4);
            builder.push(1, Some(key), Some(value), &[]).unwrap();
            for_each_record(&builder.build().unwrap(), limits, |_| {}).map(drop)
        };
        assert_eq!(read(b"key", &large), Ok(()));
        assert_eq!(read(&large, b"value"), Err(BatchError::OverBudget));
    }
}
