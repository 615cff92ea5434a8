//! Rebuilds a produced batch with the codec that its topic requires and with sequential offsets.
//!
//! The records' timestamps and the producer fields are unchanged. As in Kafka, the max timestamp is recomputed from the
//! records. If the producer set a timestamp type or a delete horizon, that attribute is cleared.

use bytes::{Bytes, BytesMut};

use super::header::{CODEC_BITS, DELETE_HORIZON, LOG_APPEND_TIME};
use super::rewrite::{Target, rewrite};
use super::stream::{RecordHead, RecordStream};
use super::{BatchError, BatchHeader};
use crate::{CodecLimits, Compression};

/// Rebuilds a batch that [`super::inspect_records`] has accepted. Fails with [`BatchError::TooLarge`] as soon as the
/// result exceeds `size_max`.
pub fn recompress(
    batch: &[u8],
    how: Compression,
    size_max: usize,
    limits: CodecLimits,
) -> Result<Bytes, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let target = Target {
        how,
        attributes: header.attributes & !(CODEC_BITS | LOG_APPEND_TIME | DELETE_HORIZON),
        base_timestamp: header.base_timestamp,
        size_max,
    };
    let renumber = |stream: &mut RecordStream<'_>, offset_delta: i32, _: &mut BytesMut| {
        Ok(Some(RecordHead {
            offset_delta,
            ..stream.begin()?
        }))
    };
    rewrite(batch, &target, limits, renumber)?.ok_or(BatchError::Empty)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, ProducerStamp, RecordIter, rewrite_demand, validate};

    fn batch(codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::new(codec).producer(ProducerStamp {
            producer_id: 7,
            producer_epoch: 1,
            base_sequence: 42,
        });
        // The records fill several chunks, so that some fields span a chunk boundary.
        for n in 0..3000 {
            let value = format!("value {n} of a batch that packs well");
            let key = Some(b"k".as_slice());
            builder
                .push(1_000 + n, key, Some(value.as_bytes()), &[])
                .expect("fits");
        }
        builder.build().expect("builds")
    }

    #[test]
    fn a_batch_in_another_codec_holds_the_same_records_of_the_same_producer() {
        let read = |batch: &Bytes| -> Vec<_> {
            let records = RecordIter::new(batch, 1 << 20).expect("opens");
            records.map(|record| record.expect("a record")).collect()
        };
        for from in Codec::ALL {
            for to in Codec::ALL {
                let before = batch(from);
                let demand = rewrite_demand(&before, to.into(), 200_000, 1 << 20);
                let limits = CodecLimits {
                    memory: demand.memory(200_000),
                    decompressed_bytes: 200_000,
                };
                let after = recompress(&before, to.into(), 1 << 20, limits).expect("fits");
                let header = validate(&after).expect("is valid");
                assert_eq!(header.codec(), Ok(to));
                assert_eq!((header.base_sequence, header.max_timestamp), (42, 3_999));
                assert!(read(&before) == read(&after), "{from:?} to {to:?}");
            }
        }
    }

    #[test]
    fn a_higher_level_compresses_better() {
        let size = |codec, level| {
            let how = Compression {
                codec,
                level: Some(level),
            };
            recompress(&batch(Codec::None), how, usize::MAX, CodecLimits::NONE)
                .expect("packs")
                .len()
        };
        assert!(size(Codec::Gzip, 9) < size(Codec::Gzip, 1));
        assert!(size(Codec::Zstd, 19) < size(Codec::Zstd, -50));
    }

    #[test]
    fn a_result_above_the_size_limit_or_the_memory_limit_is_refused() {
        let batch = batch(Codec::Zstd);
        let plain = Codec::None.into();
        let refused = recompress(&batch, plain, 1_000, CodecLimits::NONE);
        assert!(matches!(
            refused,
            Err(BatchError::TooLarge { max: 1_000, .. })
        ));
        let limits = CodecLimits {
            memory: 100_000,
            ..CodecLimits::NONE
        };
        let refused = recompress(&batch, plain, usize::MAX, limits);
        assert_eq!(refused, Err(BatchError::OverBudget));
    }
}
