//! Kafka's formats for transactions: the control record of a marker, and the transaction index.
//!
//! A marker is a transactional control batch without a sequence. Its only record is:
//!
//! ```text
//! key    version i16 = 0 | type i16 (0 abort, 1 commit)
//! value  version i16 = 0 | coordinator epoch i32
//! ```
//!
//! Out of scope: which transactions are open (`producers`), and when the index is used (`log/transactions`).

mod index;

use chronik_protocol::take_varint;
use chronik_types::TransactionResult;

pub use index::AbortedTransaction;
pub(crate) use index::{AbortedSearch, ENTRY_BYTES, IndexDigest, TransactionIndex};

use crate::batch::{HEADER_BYTES, Header};

/// The record of a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ControlRecord {
    /// Commit or abort.
    pub result: TransactionResult,
    /// The epoch of the coordinator that sent the marker.
    pub coordinator_epoch: i32,
}

impl ControlRecord {
    /// Parses the control record of a whole batch. Returns `None` unless the batch is a marker that still has its
    /// record.
    #[must_use]
    pub fn of_batch(batch: &[u8]) -> Option<Self> {
        Self::parse(&Header::parse(batch)?, &batch[HEADER_BYTES..])
    }

    /// Like [`Self::of_batch`], for a parsed header and the bytes after it.
    pub(crate) fn parse(header: &Header, mut records: &[u8]) -> Option<Self> {
        if !header.is_control() {
            return None;
        }
        let _length = take_varint(&mut records)?;
        let _attributes = records.split_off_first()?;
        let _timestamp_delta = take_varint(&mut records)?;
        let _offset_delta = take_varint(&mut records)?;
        let result = match field(&mut records)?.get(2..4)? {
            [0, 0] => TransactionResult::Abort,
            [0, 1] => TransactionResult::Commit,
            _ => return None,
        };
        let epoch = field(&mut records)?.get(2..6)?.try_into().ok()?;
        Some(Self {
            result,
            coordinator_epoch: i32::from_be_bytes(epoch),
        })
    }
}

/// Consumes a key or value: its length, then its bytes.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..len)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::marker_batch;
    use chronik_types::{ProducerEpoch, ProducerId, TransactionVersion};
    use chronik_types::{Timestamp, TransactionMarker};

    use super::*;

    #[test]
    fn a_marker_has_kafkas_bytes_and_no_prefix_of_its_record_parses() {
        let marker = TransactionMarker {
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(3),
            coordinator_epoch: 0x0102,
            result: TransactionResult::Commit,
            version: TransactionVersion::V2,
            decided_at: None,
        };
        let batch = marker_batch(&marker, Timestamp::from_millis(5));
        assert_eq!(Header::parse(&batch).unwrap().attributes, 0x30);
        let record = [32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 1, 2, 0];
        assert_eq!(batch[HEADER_BYTES..], record);
        let expected = ControlRecord {
            result: TransactionResult::Commit,
            coordinator_epoch: 0x0102,
        };
        assert_eq!(ControlRecord::of_batch(&batch), Some(expected));
        for len in 0..batch.len() - 1 {
            assert_eq!(ControlRecord::of_batch(&batch[..len]), None, "{len} bytes");
        }
    }
}
