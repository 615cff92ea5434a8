//! A journal record: one operation of one partition.
//!
//! ```text
//!  0 kind u8 | 1 zero [3] | 4 body length u32 | 8 topic id [16] | 24 partition i32
//! 28 zero u32 | 32 operation number u64 | 40 body
//! ```
//!
//! Numbered operations (append, truncate, reset, log start, epoch) count up from 1 per partition without a gap.
//! `create`, `state` and `delete` have the number 0. A `state` record declares that every operation up to its `covered`
//! number is durable in the partition's own files.

use crate::batch::Batches;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_types::{Durability, LeaderEpoch, Offset, PartitionId, TopicId, TopicName, Uuid};

/// The size of a record's header.
pub(crate) const RECORD_HEADER_BYTES: usize = 40;

/// Identifies the partition that a record belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct LogId {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionId,
}

/// The point up to which a partition's files are known to be durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RecoveryPoint {
    /// The first offset that is not known to be durable.
    pub(crate) offset: Offset,
    /// The base offset of the segment that contains the point, or `None` while there is no segment.
    pub(crate) segment: Option<Offset>,
    /// Byte position in that segment.
    pub(crate) position: u64,
}

impl RecoveryPoint {
    /// The recovery point of a new log.
    pub(crate) const NONE: Self = Self {
        offset: Offset::ZERO,
        segment: None,
        position: 0,
    };
}

/// The state that recovery needs for a partition, besides the partition's own files and its later operations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct State {
    pub(crate) name: TopicName,
    pub(crate) class: Durability,
    /// Whether a recovery has found the log corrupt.
    pub(crate) offline: bool,
    /// Operations up to this number need not be replayed.
    pub(crate) covered: u64,
    /// The greatest operation number of this partition that was journaled before this record. Recovery uses this number
    /// if corruption has left a hole in the journal before this record. The number can prove that the hole contained no
    /// operation of this partition.
    pub(crate) journaled: u64,
    pub(crate) recovery_point: RecoveryPoint,
    pub(crate) log_start: Offset,
}

/// An operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    /// The partition was created. It has no files yet.
    Create { name: TopicName, class: Durability },
    /// The partition's state, as recorded by a checkpoint.
    State(State),
    /// Complete, unchanged batches that start at `base_offset`.
    Append {
        base_offset: Offset,
        batches: Batches,
    },
    /// Removes the records at and after `to`.
    Truncate { to: Offset },
    /// Removes all records, and restarts the log at `start`.
    Reset { start: Offset },
    /// Raises the log start offset to `start`.
    LogStart { start: Offset },
    /// A leader epoch begins.
    Epoch { epoch: LeaderEpoch, start: Offset },
    /// The partition is deleted. Its directory is removed later.
    Delete { name: TopicName },
}

/// A record's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RecordHeader {
    pub(crate) kind: u8,
    pub(crate) body_bytes: usize,
    pub(crate) id: LogId,
    pub(crate) operation: u64,
}

impl Record {
    fn kind(&self) -> u8 {
        match self {
            Self::Create { .. } => 1,
            Self::State(_) => 2,
            Self::Append { .. } => 3,
            Self::Truncate { .. } => 4,
            Self::Reset { .. } => 5,
            Self::LogStart { .. } => 6,
            Self::Epoch { .. } => 7,
            Self::Delete { .. } => 8,
        }
    }

    /// Appends the encoded record to `out`. The batches of an append follow as a separate piece, without being copied.
    pub(crate) fn encode(&self, id: LogId, operation: u64, out: &mut Vec<Bytes>) {
        // The buffer starts with space for the header, which is filled in below. Its capacity is chosen so that an
        // append needs only one allocation.
        let mut body =
            BytesMut::with_capacity(RECORD_HEADER_BYTES + 8 + crate::batch::HEADER_BYTES);
        body.put_bytes(0, RECORD_HEADER_BYTES);
        let mut tail = Bytes::new();
        match self {
            Self::Create { name, class } => {
                body.put_u8(class_code(*class));
                put_name(&mut body, name);
            }
            Self::State(state) => state.encode(&mut body),
            Self::Append {
                base_offset,
                batches,
            } => {
                body.put_i64(base_offset.get());
                let [batch_header, records] = batches.pieces();
                body.put_slice(batch_header);
                tail = records.clone();
            }
            Self::Truncate { to } => body.put_i64(to.get()),
            Self::Reset { start } | Self::LogStart { start } => body.put_i64(start.get()),
            Self::Epoch { epoch, start } => {
                body.put_i32(epoch.get());
                body.put_i64(start.get());
            }
            Self::Delete { name } => put_name(&mut body, name),
        }
        let body_bytes = body.len() - RECORD_HEADER_BYTES + tail.len();
        let mut head = &mut body[..RECORD_HEADER_BYTES];
        head.put_u8(self.kind());
        head.put_bytes(0, 3);
        head.put_u32(u32::try_from(body_bytes).expect("a batch's own length is an i32"));
        head.put_slice(id.topic_id.get().as_bytes());
        head.put_i32(id.partition.get());
        head.put_u32(0);
        head.put_u64(operation);
        out.push(body.freeze());
        out.extend(Some(tail).filter(|tail| !tail.is_empty()));
    }

    /// An upper bound of the size that [`Record::encode`] produces.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        RECORD_HEADER_BYTES
            + match self {
                Self::Append { batches, .. } => 8 + batches.len(),
                Self::Create { name, .. }
                | Self::State(State { name, .. })
                | Self::Delete { name } => 64 + name.as_str().len(),
                _ => 16,
            }
    }

    /// Parses a record's body. Returns `None` if it is malformed or of an unknown kind.
    pub(crate) fn decode(kind: u8, body: &Bytes) -> Option<Self> {
        let mut input = body.clone();
        let record = match kind {
            1 => Self::Create {
                class: class_of(take(&mut input, 1)?.get_u8())?,
                name: get_name(&mut input)?,
            },
            2 => Self::State(State::decode(&mut input)?),
            3 => Self::Append {
                base_offset: get_offset(&mut input)?,
                batches: Batches::verbatim(input.split_to(input.len())),
            },
            4 => Self::Truncate {
                to: get_offset(&mut input)?,
            },
            5 => Self::Reset {
                start: get_offset(&mut input)?,
            },
            6 => Self::LogStart {
                start: get_offset(&mut input)?,
            },
            7 => Self::Epoch {
                epoch: LeaderEpoch::new(take(&mut input, 4)?.get_i32()),
                start: get_offset(&mut input)?,
            },
            8 => Self::Delete {
                name: get_name(&mut input)?,
            },
            _ => return None,
        };
        input.is_empty().then_some(record)
    }
}

impl RecordHeader {
    /// Parses a record's header. Returns `None` if `bytes` does not contain the whole record.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = bytes.get(..RECORD_HEADER_BYTES)?;
        let kind = input.get_u8();
        input.advance(3);
        let body_bytes = input.get_u32() as usize;
        let mut topic = [0; 16];
        input.copy_to_slice(&mut topic);
        let partition = PartitionId::new(input.get_i32());
        input.advance(4);
        let operation = input.get_u64();
        (RECORD_HEADER_BYTES.checked_add(body_bytes)? <= bytes.len()).then_some(Self {
            kind,
            body_bytes,
            id: LogId {
                topic_id: TopicId::new(Uuid::from_bytes(topic)),
                partition,
            },
            operation,
        })
    }
}

impl State {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(class_code(self.class));
        out.put_u8(u8::from(self.offline));
        out.put_u64(self.covered);
        out.put_u64(self.journaled);
        out.put_i64(self.recovery_point.offset.get());
        out.put_i64(self.recovery_point.segment.map_or(-1, Offset::get));
        out.put_u64(self.recovery_point.position);
        out.put_i64(self.log_start.get());
        put_name(out, &self.name);
    }

    fn decode(input: &mut Bytes) -> Option<Self> {
        let mut fixed = take(input, 50)?;
        let class = class_of(fixed.get_u8())?;
        let offline = fixed.get_u8() != 0;
        let covered = fixed.get_u64();
        let journaled = fixed.get_u64();
        let offset = fixed.get_i64();
        let segment = fixed.get_i64();
        let position = fixed.get_u64();
        let log_start = fixed.get_i64();
        Some(Self {
            name: get_name(input)?,
            class,
            offline,
            covered,
            journaled,
            recovery_point: RecoveryPoint {
                offset: Offset::new(offset),
                segment: (segment >= 0).then(|| Offset::new(segment)),
                position,
            },
            log_start: Offset::new(log_start),
        })
    }
}

fn class_code(class: Durability) -> u8 {
    match class {
        Durability::QuorumFsync => 1,
        Durability::QuorumMemory => 2,
    }
}

fn class_of(code: u8) -> Option<Durability> {
    match code {
        1 => Some(Durability::QuorumFsync),
        2 => Some(Durability::QuorumMemory),
        _ => None,
    }
}

fn put_name(out: &mut BytesMut, name: &TopicName) {
    let bytes = name.as_str().as_bytes();
    out.put_u8(u8::try_from(bytes.len()).expect("a topic name has at most 249 bytes"));
    out.put_slice(bytes);
}

fn get_name(input: &mut Bytes) -> Option<TopicName> {
    let len = usize::from(take(input, 1)?.get_u8());
    TopicName::new(std::str::from_utf8(&take(input, len)?).ok()?).ok()
}

fn get_offset(input: &mut Bytes) -> Option<Offset> {
    let value = take(input, 8)?.get_i64();
    (value >= 0).then(|| Offset::new(value))
}

fn take(input: &mut Bytes, len: usize) -> Option<Bytes> {
    (input.len() >= len).then(|| input.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_reads_back() {
        let id = LogId {
            topic_id: TopicId::new(Uuid::from_bytes([7; 16])),
            partition: PartitionId::new(3),
        };
        let name = TopicName::new("orders").unwrap();
        let offset = Offset::new(77);
        let records = [
            Record::Create {
                name: name.clone(),
                class: Durability::QuorumMemory,
            },
            Record::State(State {
                name: name.clone(),
                class: Durability::QuorumFsync,
                offline: true,
                covered: 4,
                journaled: 9,
                recovery_point: RecoveryPoint {
                    offset,
                    segment: Some(Offset::ZERO),
                    position: 512,
                },
                log_start: Offset::new(1),
            }),
            Record::Append {
                base_offset: offset,
                batches: Batches::verbatim(Bytes::from_static(b"batches")),
            },
            Record::Truncate { to: offset },
            Record::Reset { start: offset },
            Record::LogStart { start: offset },
            Record::Epoch {
                epoch: LeaderEpoch::new(5),
                start: offset,
            },
            Record::Delete { name },
        ];
        for record in records {
            let mut out = Vec::new();
            record.encode(id, 12, &mut out);
            let bytes = Bytes::from(out.concat());
            assert!(bytes.len() <= record.encoded_bytes_max(), "{record:?}");
            let header = RecordHeader::decode(&bytes).unwrap();
            assert_eq!((header.id, header.operation), (id, 12));
            let body = bytes.slice(RECORD_HEADER_BYTES..);
            assert_eq!(Record::decode(header.kind, &body), Some(record));
            assert_eq!(RecordHeader::decode(&bytes[..bytes.len() - 1]), None);
        }
    }
}
