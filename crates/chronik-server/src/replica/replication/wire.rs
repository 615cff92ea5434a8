//! What a follower's node and a leader's node tell each other about copies.
//!
//! ```text
//! request: incarnation u64, begin: [stream], held: [index u32, holdings], end: [index u32], grant
//!   stream:   index u32, number u32, topic uuid, partition i32, leader epoch i32,
//!             last fetched epoch option i32, holdings
//!   holdings: log start i64, log end i64, durable end option i64, high watermark i64
//!   grant:    follower bytes u32, move bytes u32; absent below feature level 2
//! answer:  [part], the records of all parts in their order
//!   part:     index u32, number u32, error i16, diverging option (epoch i32, end i64),
//!             high watermark option i64, log start option i64, bytes of records u32
//! ```
//!
//! A partition has an index for the life of the connection. Its records come as a stream that the
//! follower begins where its log ends; what follows is sent without being asked for again, as long as
//! a request is there to be answered. After anything went wrong a new stream begins under the next
//! number, and what still arrives of the old one is nobody's.

use bytes::Bytes;
use chronik_controller::codec::{DecodeError, Reader, Writer};
use chronik_replication::{Diverging, FetchAnswer, FetchPosition};
use chronik_types::{BrokerEpoch, ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId};

/// What a follower wants and has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplicaFetchRequest {
    /// The follower's life.
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) begin: Vec<Begin>,
    /// Of streams that go on: what the follower has now.
    pub(crate) held: Vec<(u32, FollowerOffsets)>,
    /// Partitions that are not copied any more.
    pub(crate) end: Vec<u32>,
    pub(crate) grant: Option<Grant>,
}

/// The most bytes of throttled replicas that the follower takes in one response. Above 0, the first
/// batch passes whatever its size. Each request replaces the grant of the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grant {
    /// Under `follower.replication.throttled.rate`.
    pub(crate) follower_bytes: u32,
    /// Under `chronik.moves.bytes.per.second`.
    pub(crate) move_bytes: u32,
}

/// A stream of records that begins where the follower's log ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Begin {
    pub(crate) index: u32,
    pub(crate) number: u32,
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) last_fetched_epoch: Option<LeaderEpoch>,
    pub(crate) held: FollowerOffsets,
}

/// A follower's positions. All ends are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FollowerOffsets {
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    /// What is really synced, where that is known. In `quorum-memory`: zero while a backlog is still to
    /// be synced, else `None`.
    pub(crate) durable_end: Option<Offset>,
    pub(crate) high_watermark: Offset,
}

impl From<&FetchPosition> for FollowerOffsets {
    fn from(position: &FetchPosition) -> Self {
        Self {
            log_start: position.log_start,
            log_end: position.fetch_offset,
            durable_end: position.durable_offset,
            high_watermark: position.high_watermark,
        }
    }
}

/// What a leader says of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplicaFetchPartition {
    pub(crate) index: u32,
    pub(crate) number: u32,
    pub(crate) answer: FetchAnswer,
    pub(crate) records: Bytes,
}

impl ReplicaFetchRequest {
    pub(crate) fn new(broker_epoch: BrokerEpoch) -> Self {
        Self {
            broker_epoch,
            begin: Vec::new(),
            held: Vec::new(),
            end: Vec::new(),
            grant: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.begin.is_empty() && self.held.is_empty() && self.end.is_empty()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        w.u64(self.broker_epoch.get());
        w.list(self.begin.iter(), |w, begin| {
            w.u32(begin.index);
            w.u32(begin.number);
            w.uuid(begin.topic.get());
            w.i32(begin.partition.get());
            w.i32(begin.leader_epoch.get());
            w.option(begin.last_fetched_epoch, |w, epoch| w.i32(epoch.get()));
            write_held(w, &begin.held);
        });
        w.list(self.held.iter(), |w, (index, held)| {
            w.u32(*index);
            write_held(w, held);
        });
        w.list(self.end.iter(), |w, index| w.u32(*index));
        if let Some(grant) = self.grant {
            w.u32(grant.follower_bytes);
            w.u32(grant.move_bytes);
        }
        w.bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let request = Self {
            broker_epoch: BrokerEpoch::new(r.u64()?),
            begin: r.list(|r| {
                Ok(Begin {
                    index: r.u32()?,
                    number: r.u32()?,
                    topic: TopicId::new(r.uuid()?),
                    partition: PartitionId::new(r.i32()?),
                    leader_epoch: LeaderEpoch::new(r.i32()?),
                    last_fetched_epoch: r.option(|r| Ok(LeaderEpoch::new(r.i32()?)))?,
                    held: read_held(r)?,
                })
            })?,
            held: r.list(|r| Ok((r.u32()?, read_held(r)?)))?,
            end: r.list(Reader::u32)?,
            grant: match r.is_empty() {
                true => None,
                false => Some(Grant {
                    follower_bytes: r.u32()?,
                    move_bytes: r.u32()?,
                }),
            },
        };
        r.end()?;
        Ok(request)
    }
}

fn write_held(w: &mut Writer, held: &FollowerOffsets) {
    w.i64(held.log_start.get());
    w.i64(held.log_end.get());
    w.option(held.durable_end, |w, end| w.i64(end.get()));
    w.i64(held.high_watermark.get());
}

fn read_held(r: &mut Reader<'_>) -> Result<FollowerOffsets, DecodeError> {
    Ok(FollowerOffsets {
        log_start: Offset::new(r.i64()?),
        log_end: Offset::new(r.i64()?),
        durable_end: r.option(offset)?,
        high_watermark: Offset::new(r.i64()?),
    })
}

fn offset(r: &mut Reader<'_>) -> Result<Offset, DecodeError> {
    Ok(Offset::new(r.i64()?))
}

/// The bytes of an answer, with the records as they are.
pub(crate) fn encode_parts(parts: Vec<ReplicaFetchPartition>) -> Vec<Bytes> {
    let mut w = Writer::default();
    w.list(parts.iter(), |w, part| {
        w.u32(part.index);
        w.u32(part.number);
        w.i16(part.answer.error.code());
        w.option(part.answer.diverging, |w, diverging| {
            w.i32(diverging.epoch.get());
            w.i64(diverging.end_offset.get());
        });
        w.option(part.answer.high_watermark, |w, at| w.i64(at.get()));
        w.option(part.answer.log_start, |w, at| w.i64(at.get()));
        w.count(part.records.len());
    });
    let records = parts.into_iter().map(|part| part.records);
    std::iter::once(Bytes::from(w.bytes))
        .chain(records.filter(|records| !records.is_empty()))
        .collect()
}

/// Reads an answer; the records share its bytes.
pub(crate) fn decode_parts(bytes: &Bytes) -> Result<Vec<ReplicaFetchPartition>, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut parts = r.list(|r| {
        let (index, number) = (r.u32()?, r.u32()?);
        let error =
            ErrorCode::from_code(r.i16()?).ok_or(DecodeError::Invalid { what: "error code" })?;
        let diverging = r.option(|r| {
            Ok(Diverging {
                epoch: LeaderEpoch::new(r.i32()?),
                end_offset: offset(r)?,
            })
        })?;
        let (high_watermark, log_start) = (r.option(offset)?, r.option(offset)?);
        let len = r.u32()? as usize;
        let answer = FetchAnswer {
            error,
            diverging,
            high_watermark,
            log_start,
            has_records: len > 0,
        };
        let part = ReplicaFetchPartition {
            index,
            number,
            answer,
            records: Bytes::new(),
        };
        Ok((part, len))
    })?;
    let mut at = bytes.len() - r.rest().len();
    for (part, len) in &mut parts {
        let end = at.checked_add(*len).filter(|end| *end <= bytes.len());
        let end = end.ok_or(DecodeError::Invalid {
            what: "records length",
        })?;
        part.records = bytes.slice(at..end);
        at = end;
    }
    Ok(parts.into_iter().map(|(part, _)| part).collect())
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    const HELD: FollowerOffsets = FollowerOffsets {
        log_start: Offset::new(1),
        log_end: Offset::new(9),
        durable_end: Some(Offset::new(7)),
        high_watermark: Offset::new(5),
    };

    #[test]
    fn requests_come_back_as_they_were() {
        let mut request = ReplicaFetchRequest::new(BrokerEpoch::new(4));
        assert!(request.is_empty());
        request.begin.push(Begin {
            index: 3,
            number: 2,
            topic: TopicId::new(Uuid::from_bytes([6; 16])),
            partition: PartitionId::new(8),
            leader_epoch: LeaderEpoch::new(1),
            last_fetched_epoch: None,
            held: HELD,
        });
        request.held.push((4, HELD));
        request.end.push(5);
        let bytes = request.encode();
        assert_eq!(ReplicaFetchRequest::decode(&bytes).unwrap(), request);
        assert!(ReplicaFetchRequest::decode(&bytes[1..]).is_err());
    }

    #[test]
    fn a_grant_follows_the_request_of_feature_level_1() {
        let level_1 = [&4_u64.to_be_bytes()[..], &[0; 12]].concat();
        let mut request = ReplicaFetchRequest::new(BrokerEpoch::new(4));
        assert_eq!(request.encode(), level_1);
        request.grant = Some(Grant {
            follower_bytes: 1,
            move_bytes: 2,
        });
        let level_2 = [&level_1[..], &[0, 0, 0, 1, 0, 0, 0, 2]].concat();
        assert_eq!(request.encode(), level_2);
        assert_eq!(ReplicaFetchRequest::decode(&level_2).unwrap(), request);
    }

    #[test]
    fn answers_come_back_as_they_were_and_lengths_that_lie_are_refused() {
        let part = |index, records: &'static [u8]| ReplicaFetchPartition {
            index,
            number: 1,
            answer: FetchAnswer {
                error: ErrorCode::None,
                diverging: (index == 2).then_some(Diverging {
                    epoch: LeaderEpoch::new(3),
                    end_offset: Offset::new(30),
                }),
                high_watermark: Some(Offset::new(5)),
                log_start: None,
                has_records: !records.is_empty(),
            },
            records: Bytes::from_static(records),
        };
        let parts = vec![part(1, b"first"), part(2, b""), part(3, b"third")];
        let bytes = Bytes::from(encode_parts(parts.clone()).concat());
        assert_eq!(decode_parts(&bytes).unwrap(), parts);
        assert!(decode_parts(&bytes.slice(..bytes.len() - 1)).is_err());
    }
}
