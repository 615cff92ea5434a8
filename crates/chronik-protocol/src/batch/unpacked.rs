//! A decompressed section of a stored batch, from which any records can be selected without reading the others.
//!
//! Upholds invariant I14: a section has a limited size, and a record that is larger is read as a stream. Out of scope:
//! checking the input's CRC, which the caller has done.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use crc_fast::{CrcAlgorithm, Digest};

use super::header::{ATTRIBUTES_AT, CODEC_BITS, COUNT_AT, RECORDS_AT};
use super::retain::put_length;
use super::rewrite::{put, put_start, seal};
use super::stream::{RecordHead, RecordStream};
use super::{BatchError, BatchHeader, RecordProblem};
use crate::{CodecLimits, varint};

/// Consecutive records of one batch.
#[derive(Debug)]
pub struct UnpackedBatch {
    /// The offsets that the section covers. The sections of a batch cover all of its offsets, and do not overlap.
    pub offsets: Range<i64>,
    /// The batch's header.
    pub header: BatchHeader,
    /// The encoded header, followed by the records.
    bytes: BytesMut,
    records: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    offset: i64,
    key_hash: Option<u64>,
    /// Where the record lies in `bytes`. Empty if the record is too large.
    at: Range<usize>,
}

impl UnpackedBatch {
    /// Divides a batch into sections of about `bytes_max`, and returns the section that has `offset`.
    pub fn read(
        batch: &[u8],
        offset: i64,
        bytes_max: usize,
        limits: CodecLimits,
    ) -> Result<Self, BatchError> {
        let mut stream = RecordStream::new(batch, limits)?;
        let header = stream.header;
        let mut section = Self {
            offsets: header.base_offset..header.next_offset(),
            header,
            bytes: BytesMut::from(&batch[..RECORDS_AT]),
            records: Vec::new(),
        };
        let mut previous = -1;
        for index in 0..header.count {
            let head = stream.begin().and_then(|head| match head.offset_delta {
                delta if delta <= previous || delta > header.last_offset_delta => {
                    Err(RecordProblem::OffsetDelta(delta))
                }
                _ => Ok(head),
            });
            let head = head.map_err(|problem| stream.error(index, problem))?;
            previous = head.offset_delta;
            let next = header.base_offset.wrapping_add(head.offset_delta.into());
            if section.weight() >= bytes_max && !section.records.is_empty() {
                if next > offset {
                    section.offsets.end = next;
                    break;
                }
                section.offsets.start = next;
                section.bytes.truncate(RECORDS_AT);
                section.records.clear();
            }
            section
                .push(&mut stream, head, next, bytes_max)
                .map_err(|problem| stream.error(index, problem))?;
        }
        section.bytes = BytesMut::from(&section.bytes[..]);
        section.records.shrink_to_fit();
        Ok(section)
    }

    fn push(
        &mut self,
        stream: &mut RecordStream<'_>,
        head: RecordHead,
        offset: i64,
        bytes_max: usize,
    ) -> Result<(), RecordProblem> {
        let key_length = stream.length()?;
        let rest = stream.record_left()?;
        let is_kept = rest <= bytes_max;
        let start = self.bytes.len();
        if is_kept {
            let length_bytes = varint::len_i64(key_length.map_or(-1, |length| length as i64));
            put_start(
                &mut self.bytes,
                head,
                self.header.base_timestamp,
                length_bytes + rest,
            )?;
            put_length(&mut self.bytes, key_length);
        }
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        let mut key_left = key_length.unwrap_or(0);
        while let piece @ [_, ..] = stream.next_piece()? {
            let key = &piece[..key_left.min(piece.len())];
            digest.update(key);
            key_left -= key.len();
            if is_kept {
                self.bytes.put_slice(piece);
            }
        }
        self.records.push(Entry {
            offset,
            key_hash: key_length.map(|_| digest.finalize()),
            at: start..self.bytes.len(),
        });
        Ok(())
    }

    /// The memory that the section uses, in bytes.
    pub fn weight(&self) -> usize {
        size_of::<Self>() + self.bytes.len() + self.records.len() * size_of::<Entry>()
    }

    /// The offset of each record in a range, with a hash of its key if it has one.
    pub fn keys(&self, offsets: Range<i64>) -> impl Iterator<Item = (i64, Option<u64>)> {
        self.records_in(offsets)
            .iter()
            .map(|record| (record.offset, record.key_hash))
    }

    /// The parts of a range in which each offset has a record.
    pub fn offsets_with_records(&self, offsets: Range<i64>) -> impl Iterator<Item = Range<i64>> {
        let mut rest = self.records_in(offsets);
        std::iter::from_fn(move || {
            let first = rest.first()?.offset;
            let last = rest.last()?.offset;
            let length = if usize::try_from(last - first) == Ok(rest.len() - 1) {
                rest.len()
            } else {
                rest.chunk_by(|a, b| a.offset + 1 == b.offset).next()?.len()
            };
            let end = rest[length - 1].offset + 1;
            rest = &rest[length..];
            Some(first..end)
        })
    }

    /// Whether [`Self::select`] can return every record.
    pub fn has_all_records(&self) -> bool {
        self.records.iter().all(|record| !record.at.is_empty())
    }

    /// Returns an uncompressed batch with the records at these ascending offsets. Clients read it like a compacted
    /// batch. Returns `None` if one of the records was too large for the section.
    pub fn select(&self, offsets: impl IntoIterator<Item = Range<i64>>) -> Option<Bytes> {
        let mut out = self.bytes[..RECORDS_AT].to_vec();
        let mut count = 0_i32;
        for offsets in offsets {
            for record in self.records_in(offsets) {
                if record.at.is_empty() {
                    return None;
                }
                out.extend_from_slice(&self.bytes[record.at.clone()]);
                count += 1;
            }
        }
        put(
            &mut out,
            ATTRIBUTES_AT,
            (self.header.attributes & !CODEC_BITS).to_be_bytes(),
        );
        put(&mut out, COUNT_AT, count.to_be_bytes());
        seal(out).ok()
    }

    fn records_in(&self, offsets: Range<i64>) -> &[Entry] {
        let position = |offset| {
            self.records
                .partition_point(|record| record.offset < offset)
        };
        &self.records[position(offsets.start)..position(offsets.end)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, Record, RecordIter, retain};

    fn records(batch: &Bytes) -> Vec<Record> {
        assert!(BatchHeader::parse(batch).unwrap().checksum_matches(batch));
        RecordIter::new(batch, 1 << 20)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    #[test]
    fn the_sections_of_a_compacted_batch_cover_its_offsets_and_return_its_records_unchanged() {
        for codec in Codec::ALL {
            let mut builder = BatchBuilder::new(codec).base_offset(40);
            for n in 0..100_u8 {
                builder
                    .push(
                        1000 - i64::from(n),
                        (n % 7 > 0).then_some(&[n % 5]),
                        Some(&[n; 50]),
                        &[],
                    )
                    .unwrap();
            }
            let keep = |record: crate::StoredRecord<'_>| record.offset % 3 == 2;
            let batch = retain(&builder.build().unwrap(), None, CodecLimits::NONE, keep)
                .unwrap()
                .unwrap();
            let mut offset = 40;
            let mut sections = 0;
            let mut selected = Vec::new();
            while offset < 140 {
                let section = UnpackedBatch::read(&batch, offset, 1000, CodecLimits::NONE).unwrap();
                assert_eq!(section.offsets.start, offset);
                selected.extend(records(&section.select([section.offsets.clone()]).unwrap()));
                let ranges = section.offsets_with_records(0..1000);
                assert!(ranges.eq(section.keys(0..1000).map(|(offset, _)| offset..offset + 1)));
                offset = section.offsets.end;
                sections += 1;
            }
            assert!(sections > 2);
            assert_eq!(selected, records(&batch), "{codec:?}");
        }
    }

    #[test]
    fn a_key_above_the_memory_limit_is_hashed_and_not_kept() {
        let mut large = vec![7; 3 << 20];
        let mut builder = BatchBuilder::new(Codec::Lz4);
        for last in [1, 2, 1] {
            *large.last_mut().unwrap() = last;
            builder.push(1, Some(&large), None, &[]).unwrap();
        }
        builder.push(1, None, Some(b"small"), &[]).unwrap();
        let limits = CodecLimits {
            memory: 1 << 20,
            ..CodecLimits::NONE
        };
        let section = UnpackedBatch::read(&builder.build().unwrap(), 0, 1 << 20, limits).unwrap();
        let hashes: Vec<_> = section.keys(0..4).map(|(_, hash)| hash).collect();
        assert!(hashes[0] == hashes[2] && hashes[0] != hashes[1] && hashes[3].is_none());
        assert_eq!(section.select(Some(0..1)), None);
        assert_eq!(records(&section.select(Some(3..4)).unwrap()).len(), 1);
    }
}
