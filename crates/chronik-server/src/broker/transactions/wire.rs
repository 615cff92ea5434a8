//! The messages that nodes exchange for transactions. They are sent only once `chronik.version` is at level 4 or
//! higher.
//!
//! ```text
//! CheckPartitions: version u8, transactional id string, producer id i64, epoch i16, protocol u8, partitions
//! WriteMarkers:    version u8, list of (producer id i64, epoch i16, coordinator epoch i32,
//!                                       committed bool, protocol u8, decision time i64, partitions)
//! partitions:      list of (topic string, partition i32)
//! response:        version u8, list of error codes i16, one per partition in the request's order
//! ```
//! Only version 1 of WriteMarkers has the decision time, which is -1 if it is not known. It needs level 28.

use bytes::Bytes;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{
    ErrorCode, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicName, TopicPartition,
    TransactionMarker, TransactionResult, TransactionVersion,
};

use crate::broker::message_format::MessageFormat;

const FORMAT: MessageFormat = MessageFormat {
    what: "a transaction message",
    version: 0,
};

const TIMED_MARKERS: MessageFormat = MessageFormat {
    version: 1,
    ..FORMAT
};

type Markers = Vec<(TransactionMarker, Vec<TopicPartition>)>;

/// A partition leader's request to a transaction's coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct CheckPartitions {
    pub(super) transactional_id: String,
    pub(super) producer_id: ProducerId,
    pub(super) producer_epoch: ProducerEpoch,
    /// Under transaction version 1, the coordinator verifies that the partitions are in the transaction. Under version
    /// 2, the coordinator adds them to the transaction.
    pub(super) version: TransactionVersion,
    pub(super) partitions: Vec<TopicPartition>,
}

impl CheckPartitions {
    pub(super) fn encode(&self) -> Bytes {
        FORMAT.encode(|w| {
            w.str(&self.transactional_id);
            w.i64(self.producer_id.get());
            w.i16(self.producer_epoch.get());
            w.u8(self.version as u8);
            write_partitions(w, &self.partitions);
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        FORMAT.decode(bytes, |r| {
            Ok(Self {
                transactional_id: r.str()?,
                producer_id: ProducerId::new(r.i64()?),
                producer_epoch: ProducerEpoch::new(r.i16()?),
                version: read_protocol(r)?,
                partitions: read_partitions(r)?,
            })
        })
    }
}

pub(super) fn encode_markers(markers: &[(TransactionMarker, Vec<TopicPartition>)]) -> Bytes {
    let is_timed = markers
        .iter()
        .any(|(marker, _)| marker.decided_at.is_some());
    let format = if is_timed { TIMED_MARKERS } else { FORMAT };
    format.encode(|w| {
        w.list(markers.iter(), |w, (marker, partitions)| {
            w.i64(marker.producer_id.get());
            w.i16(marker.producer_epoch.get());
            w.i32(marker.coordinator_epoch);
            w.bool(marker.result.is_commit());
            w.u8(marker.version as u8);
            if is_timed {
                w.i64(marker.decided_at.map_or(-1, Timestamp::as_millis));
            }
            write_partitions(w, partitions);
        });
    })
}

pub(super) fn decode_markers(bytes: &[u8]) -> Result<Markers, DecodeError> {
    let is_timed = bytes.first() != Some(&FORMAT.version);
    let format = if is_timed { TIMED_MARKERS } else { FORMAT };
    format.decode(bytes, |r| {
        r.list(|r| {
            let marker = TransactionMarker {
                producer_id: ProducerId::new(r.i64()?),
                producer_epoch: ProducerEpoch::new(r.i16()?),
                coordinator_epoch: r.i32()?,
                result: TransactionResult::from_committed(r.bool()?),
                version: read_protocol(r)?,
                decided_at: is_timed
                    .then(|| r.i64())
                    .transpose()?
                    .filter(|ms| *ms >= 0)
                    .map(Timestamp::from_millis),
            };
            if marker.producer_id.get() < 0 || marker.producer_epoch.get() < 0 {
                return Err(DecodeError::Invalid { what: "producer" });
            }
            Ok((marker, read_partitions(r)?))
        })
    })
}

pub(super) fn encode_codes(codes: &[ErrorCode]) -> Bytes {
    FORMAT.encode(|w| w.list(codes.iter(), |w, code| w.i16(code.code())))
}

pub(super) fn decode_codes(bytes: &[u8]) -> Result<Vec<ErrorCode>, DecodeError> {
    let known = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
    FORMAT.decode(bytes, |r| r.list(|r| r.i16().map(known)))
}

fn write_partitions(w: &mut Writer, partitions: &[TopicPartition]) {
    w.list(partitions.iter(), |w, partition| {
        w.str(partition.topic.as_str());
        w.i32(partition.partition.get());
    });
}

fn read_partitions(r: &mut Reader<'_>) -> Result<Vec<TopicPartition>, DecodeError> {
    r.list(|r| {
        let topic = TopicName::new(&r.str()?);
        Ok(TopicPartition {
            topic: topic.map_err(|_| DecodeError::Invalid { what: "topic name" })?,
            partition: PartitionId::new(r.i32()?),
        })
    })
}

fn read_protocol(r: &mut Reader<'_>) -> Result<TransactionVersion, DecodeError> {
    match r.u8()? {
        1 => Ok(TransactionVersion::V1),
        2 => Ok(TransactionVersion::V2),
        kind => Err(DecodeError::UnknownKind {
            what: "transaction protocol",
            kind,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITIONS: &[u8] = b"\0\0\0\x01\0\0\0\x06orders\0\0\0\x05";

    fn partitions() -> Vec<TopicPartition> {
        vec![TopicPartition {
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId::new(5),
        }]
    }

    #[test]
    fn the_stored_check_of_level_4_is_read_and_written_unchanged() {
        let head: &[u8] = b"\0\0\0\0\x02tx\0\0\0\0\0\0\0\x07\0\x03\x01";
        let stored = [head, PARTITIONS].concat();
        let request = CheckPartitions {
            transactional_id: "tx".to_owned(),
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(3),
            version: TransactionVersion::V1,
            partitions: partitions(),
        };
        assert_eq!(request.encode(), stored);
        assert_eq!(CheckPartitions::decode(&stored), Ok(request));
    }

    #[test]
    fn the_stored_markers_of_level_4_are_read_and_written_unchanged() {
        let head: &[u8] = b"\0\0\0\0\x01\0\0\0\0\0\0\0\x07\0\x03\0\0\0\x04\x01\x02";
        let mut stored = [head, PARTITIONS].concat();
        let marker = TransactionMarker {
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(3),
            coordinator_epoch: 4,
            result: TransactionResult::Commit,
            version: TransactionVersion::V2,
            decided_at: None,
        };
        let markers = vec![(marker, partitions())];
        assert_eq!(encode_markers(&markers), stored);
        assert_eq!(decode_markers(&stored), Ok(markers));
        assert!((0..stored.len()).all(|end| decode_markers(&stored[..end]).is_err()));
        stored[0] = 2;
        let newer = decode_markers(&stored);
        assert!(matches!(newer, Err(DecodeError::UnsupportedVersion { .. })));
    }

    #[test]
    fn the_stored_markers_of_level_28_have_the_decision_time() {
        let head: &[u8] =
            b"\x01\0\0\0\x01\0\0\0\0\0\0\0\x07\0\x03\0\0\0\x04\x01\x02\0\0\0\0\0\0\x01\0";
        let stored = [head, PARTITIONS].concat();
        let markers = decode_markers(&stored).unwrap();
        assert_eq!(markers[0].0.decided_at, Some(Timestamp::from_millis(256)));
        assert_eq!(markers[0].1, partitions());
        assert_eq!(encode_markers(&markers), stored);
    }

    #[test]
    fn the_stored_response_of_level_4_is_read_and_written_unchanged() {
        let stored = b"\0\0\0\0\x02\0\0\0\x30";
        let codes = vec![ErrorCode::None, ErrorCode::InvalidTxnState];
        assert_eq!(encode_codes(&codes), stored[..]);
        assert_eq!(decode_codes(stored), Ok(codes));
    }
}
