//! `BatchBuilder` builds a record batch from records. Clients, coordinators and tests use it.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_types::{Timestamp, TransactionMarker};

use super::header::{ATTRIBUTES_AT, CRC_AT, OVERHEAD, RECORDS_AT};
use super::record::codec_error;
use super::{BatchError, BatchHeader, RecordHeader, crc32c};
use crate::{Codec, compression, varint};

/// The batch header fields that an idempotent producer sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerStamp {
    /// The producer id, 0 or greater.
    pub producer_id: i64,
    /// The producer epoch, 0 or greater.
    pub producer_epoch: i16,
    /// Sequence number of the first record; -1 in control batches.
    pub base_sequence: i32,
}

impl ProducerStamp {
    /// The values for a batch without an idempotent producer.
    pub const NONE: Self = Self {
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
    };
}

/// Collects records and writes them as one batch with sequential offsets.
#[derive(Debug)]
pub struct BatchBuilder {
    codec: Codec,
    base_offset: i64,
    leader_epoch: i32,
    producer: ProducerStamp,
    transactional: bool,
    control: bool,
    /// The records, uncompressed.
    records: BytesMut,
    count: i32,
    base_timestamp: i64,
    max_timestamp: i64,
}

/// Returns a batch that occupies one offset but has no records or timestamps. Compaction leaves such empty batches.
pub fn empty_batch(offset: i64) -> Bytes {
    let built = BatchBuilder::new(Codec::None).base_offset(offset).write(0);
    built.expect("a header alone is not too large")
}

/// Returns the control batch for a transaction marker, at offset 0.
pub fn marker_batch(marker: &TransactionMarker, now: Timestamp) -> Bytes {
    let key = [[0; 2], (marker.result as i16).to_be_bytes()].concat();
    let value = [&[0; 2][..], &marker.coordinator_epoch.to_be_bytes()].concat();
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(ProducerStamp {
            producer_id: marker.producer_id.get(),
            producer_epoch: marker.producer_epoch.get(),
            base_sequence: -1,
        })
        .transactional()
        .control();
    let pushed = builder.push(now.as_millis(), Some(&key), Some(&value), &[]);
    let built = pushed.and_then(|()| builder.build());
    built.expect("a batch can hold one small record")
}

/// The size of the [`filler_batch`] with which a partition skips the offsets that its lost records may have had. One
/// batch can hold about twice as many.
pub const RECOVERY_GAP: i32 = 1_000_000_000;

/// Returns a batch without records that occupies `offsets` offsets, starting at 0.
pub fn filler_batch(offsets: i32) -> Bytes {
    BatchBuilder::new(Codec::None)
        .write(offsets - 1)
        .expect("a batch can be empty")
}

impl BatchBuilder {
    /// Starts a batch at offset 0, without an idempotent producer and with an unknown leader epoch (-1).
    pub fn new(codec: Codec) -> Self {
        Self {
            codec,
            base_offset: 0,
            leader_epoch: -1,
            producer: ProducerStamp::NONE,
            transactional: false,
            control: false,
            records: BytesMut::new(),
            count: 0,
            base_timestamp: -1,
            max_timestamp: -1,
        }
    }

    /// Sets the offset of the first record.
    #[must_use]
    pub fn base_offset(mut self, offset: i64) -> Self {
        self.base_offset = offset;
        self
    }

    /// Sets the epoch of the leader that appends the batch.
    #[must_use]
    pub fn leader_epoch(mut self, epoch: i32) -> Self {
        self.leader_epoch = epoch;
        self
    }

    /// Sets the producer.
    #[must_use]
    pub fn producer(mut self, producer: ProducerStamp) -> Self {
        self.producer = producer;
        self
    }

    /// Makes the batch part of its producer's transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.transactional = true;
        self
    }

    /// Makes the batch a control batch, which clients may not send.
    #[must_use]
    pub fn control(mut self) -> Self {
        self.control = true;
        self
    }

    /// The number of records added so far.
    pub fn count(&self) -> i32 {
        self.count
    }

    /// The current size of the batch in bytes, before compression.
    pub fn size(&self) -> usize {
        RECORDS_AT + self.records.len()
    }

    /// Returns how many bytes a record adds to [`Self::size`] when the batch already has `count` records. Assumes that
    /// the record has no headers, and has the same timestamp as the earlier records.
    pub fn record_size(count: usize, key: Option<&[u8]>, value: Option<&[u8]>) -> usize {
        let length = record_len(0, saturate(count), key, value, &[]);
        varint::len_i32(saturate(length)) + length
    }

    /// Appends a record; `timestamp` is in ms. Fails, and changes nothing, if the batch would exceed the maximum size
    /// of the format.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader],
    ) -> Result<(), BatchError> {
        let base_timestamp = if self.count == 0 {
            timestamp
        } else {
            self.base_timestamp
        };
        let delta = timestamp.wrapping_sub(base_timestamp);
        let length = record_len(delta, self.count, key, value, headers);
        let max = saturate(usize::MAX) as usize;
        let size = self.size() + length + 5;
        if size > max || self.count == i32::MAX {
            return Err(BatchError::TooLarge { size, max });
        }
        let out = &mut self.records;
        varint::put_i32(out, saturate(length));
        out.put_i8(0);
        varint::put_i64(out, delta);
        varint::put_i32(out, self.count);
        put_nullable(out, key);
        put_nullable(out, value);
        varint::put_i32(out, saturate(headers.len()));
        for header in headers {
            put_nullable(out, Some(&header.key));
            put_nullable(out, header.value.as_deref());
        }
        self.max_timestamp = if self.count == 0 {
            timestamp
        } else {
            self.max_timestamp.max(timestamp)
        };
        self.base_timestamp = base_timestamp;
        self.count += 1;
        Ok(())
    }

    /// Serializes the batch. Fails if the batch has no records.
    pub fn build(self) -> Result<Bytes, BatchError> {
        if self.count == 0 {
            return Err(BatchError::Empty);
        }
        let last_offset_delta = self.count - 1;
        self.write(last_offset_delta)
    }

    fn write(self, last_offset_delta: i32) -> Result<Bytes, BatchError> {
        let packed;
        let records: &[u8] = match self.codec {
            Codec::None => &self.records,
            codec => {
                packed = compression::compress(codec.into(), &self.records)
                    .map_err(|failure| codec_error(codec, failure))?;
                &packed
            }
        };
        let size = RECORDS_AT + records.len();
        let length = i32::try_from(size - OVERHEAD).map_err(|_| BatchError::TooLarge {
            size,
            max: saturate(usize::MAX) as usize,
        })?;
        let mut out = BytesMut::with_capacity(size);
        out.put_i64(self.base_offset);
        out.put_i32(length);
        out.put_i32(self.leader_epoch);
        out.put_i8(2);
        out.put_u32(0);
        out.put_i16(BatchHeader::attributes_of(
            self.codec,
            self.transactional,
            self.control,
        ));
        out.put_i32(last_offset_delta);
        out.put_i64(self.base_timestamp);
        out.put_i64(self.max_timestamp);
        out.put_i64(self.producer.producer_id);
        out.put_i16(self.producer.producer_epoch);
        out.put_i32(self.producer.base_sequence);
        out.put_i32(self.count);
        out.put_slice(records);
        let crc = crc32c(&out[ATTRIBUTES_AT..]);
        out[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        Ok(out.freeze())
    }
}

/// The size of a record in bytes, excluding its length field.
fn record_len(
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader],
) -> usize {
    let parts = headers
        .iter()
        .map(|header| nullable_len(Some(&header.key)) + nullable_len(header.value.as_deref()));
    1 + varint::len_i64(timestamp_delta)
        + varint::len_i32(offset_delta)
        + nullable_len(key)
        + nullable_len(value)
        + varint::len_i32(saturate(headers.len()))
        + parts.sum::<usize>()
}

fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| {
        varint::len_i32(saturate(bytes.len())) + bytes.len()
    })
}

fn put_nullable(out: &mut BytesMut, bytes: Option<&[u8]>) {
    varint::put_i32(out, bytes.map_or(-1, |bytes| saturate(bytes.len())));
    out.put_slice(bytes.unwrap_or_default());
}

/// Converts a length to `i32`, saturating. Saturation is harmless, because `push` rejects a record that is too long.
fn saturate(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}
