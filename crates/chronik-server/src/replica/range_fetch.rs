//! The peer message that fetches a range of a partition from any other replica, to repair a corrupt segment. It
//! requires feature level 2.
//!
//! ```text
//! request:  topic uuid, partition i32, from i64, upto i64, witness option (offset i64, epoch i32),
//!           and optionally, from feature level 6 on, cleaned offset i64, removal offset i64
//! response: the replica's removal offset i64 if the request had one, next offset option i64, batches
//! ```
//!
//! The response has every record that the replica holds from `from` up to the next offset. A response without a next
//! offset means that the replica cannot supply the start of the range. Upholds invariant I2: a replica responds with
//! batches only if its log has the same history as the requester's. Two logs with the same leader epoch at an offset
//! have the same history up to that offset.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::task;
use chronik_log::{LogRead, ReadError};
use chronik_protocol::BatchIter;
use chronik_replication::Compacted;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, LeaderEpoch, Offset, PartitionId, TopicId};

use crate::replica::manager::ReplicaManager;
use crate::replica::partition::Partition;
use crate::replica::replication::TopicIdPartition;

/// The size limit of a response. The limit is small because heartbeats share the connection. The first batch of a
/// response is sent even if it exceeds the limit.
const RESPONSE_BYTES: usize = 256 << 10;

/// A request for a range of another replica's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RangeFetch {
    pub(crate) partition: TopicIdPartition,
    pub(crate) offsets: Range<Offset>,
    /// An offset in the requester's log, and the leader epoch at that offset. The responder uses this pair to check
    /// that both logs have the same history. The offset is at or after the last offset of the range. If this field is
    /// `None`, only committed records are returned.
    pub(crate) witness: Option<(Offset, LeaderEpoch)>,
    /// How far the requester has compacted (decision 0032).
    pub(crate) compacted: Option<Compacted>,
}

/// The response to a [`RangeFetch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RangeResponse {
    /// The responder's removal offset, sampled after the batches were read. The batches may lack tombstones and markers
    /// below it.
    pub(crate) removal: Option<Offset>,
    pub(crate) read: Option<LogRead>,
}

impl RangeFetch {
    pub(crate) fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        w.uuid(self.partition.0.get());
        w.i32(self.partition.1.get());
        w.i64(self.offsets.start.get());
        w.i64(self.offsets.end.get());
        w.option(self.witness, |w, (offset, epoch)| {
            w.i64(offset.get());
            w.i32(epoch.get());
        });
        if let Some(compacted) = self.compacted {
            w.i64(compacted.cleaned.get());
            w.i64(compacted.removal.get());
        }
        w.bytes.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let request = Self {
            partition: (TopicId::new(r.uuid()?), PartitionId::new(r.i32()?)),
            offsets: Offset::new(r.i64()?)..Offset::new(r.i64()?),
            witness: r.option(|r| Ok((Offset::new(r.i64()?), LeaderEpoch::new(r.i32()?))))?,
            compacted: if r.is_empty() {
                None
            } else {
                Some(Compacted {
                    cleaned: Offset::new(r.i64()?),
                    removal: Offset::new(r.i64()?),
                })
            },
        };
        r.end()?;
        if request.offsets.start >= Offset::ZERO && !request.offsets.is_empty() {
            Ok(request)
        } else {
            Err(DecodeError::Invalid { what: "range" })
        }
    }

    /// Reads the start of the range from this node's replica. May wait for the disk.
    fn read(&self, partition: &Partition) -> Result<Option<LogRead>, ReadError> {
        let log = &partition.log;
        let Range { start, end } = self.offsets.clone();
        let has_same_history = || match self.witness {
            Some((offset, epoch)) => {
                offset < log.offsets().log_end && log.epoch_at(offset) == Some(epoch)
            }
            None => partition.high_watermark() >= end,
        };
        let log_end = log.offsets().log_end;
        let may_mix = |other: Compacted| other.may_mix(partition.compacted(), start);
        let is_usable = || has_same_history() && self.compacted.is_none_or(may_mix);
        if log_end < end || !is_usable() {
            return Ok(None);
        }
        match log.read_verified(start, RESPONSE_BYTES, log_end) {
            // The log is checked again, because a truncation or a compaction may have run during the read.
            Ok(read) => Ok(prefix_below(&read, end).filter(|_| is_usable())),
            Err(ReadError::Corrupt { .. } | ReadError::OutOfRange { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns the batches below `end`, or `None` if a batch spans `end`.
fn prefix_below(read: &LogRead, end: Offset) -> Option<LogRead> {
    let mut batches = BatchIter::new(&read.batches).map_while(Result::ok);
    let (len, next_offset) = match batches.find(|(_, header)| header.next_offset() > end.get()) {
        Some((_, header)) if header.base_offset < end.get() => return None,
        Some((at, _)) => (at, end),
        None if read.batches.is_empty() => (0, end),
        None => (read.batches.len(), read.next_offset),
    };
    Some(LogRead {
        batches: read.batches.slice(..len),
        next_offset,
    })
}

/// Serves a request of another node.
pub(crate) async fn respond(
    replicas: &Arc<ReplicaManager>,
    body: &[u8],
) -> Result<Bytes, AnyError> {
    let request = RangeFetch::decode(body)?;
    let partition = replicas.get(request.partition.0, request.partition.1);
    let partition = partition.map_err(|_| "this node has no such replica".to_owned())?;
    let compacted = request.compacted;
    let source = Arc::clone(&partition);
    let read = task::blocking(move || request.read(&source)).await;
    Ok(encode_response(RangeResponse {
        removal: compacted.map(|_| partition.compacted().removal),
        read: read?,
    }))
}

fn encode_response(response: RangeResponse) -> Bytes {
    let mut w = Writer::default();
    if let Some(removal) = response.removal {
        w.i64(removal.get());
    }
    w.option(response.read, |w, read| {
        w.i64(read.next_offset.get());
        w.bytes.extend_from_slice(&read.batches);
    });
    w.bytes.into()
}

pub(crate) fn decode_response(
    request: &RangeFetch,
    bytes: &Bytes,
) -> Result<RangeResponse, DecodeError> {
    let mut r = Reader::new(bytes);
    let removal = request.compacted.map(|_| r.i64()).transpose()?;
    let next_offset = r.option(|r| Ok(Offset::new(r.i64()?)))?;
    let batches = bytes.slice(bytes.len() - r.rest().len()..);
    Ok(RangeResponse {
        removal: removal.map(Offset::new),
        read: next_offset.map(|next_offset| LogRead {
            batches,
            next_offset,
        }),
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn the_stored_samples_of_feature_levels_2_and_6_are_read_and_written_unchanged() {
        let stored =
            b"TOPIC-ID-16-BYTE\0\0\0\x03\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\x01\0\0\0\0\0\0\0\x08\0\0\0\x02";
        let topic = TopicId::new(Uuid::from_bytes(*b"TOPIC-ID-16-BYTE"));
        let mut request = RangeFetch {
            partition: (topic, PartitionId::new(3)),
            offsets: Offset::new(7)..Offset::new(9),
            witness: Some((Offset::new(8), LeaderEpoch::new(2))),
            compacted: None,
        };
        assert_eq!(request.encode(), stored[..]);
        assert_eq!(RangeFetch::decode(stored).unwrap(), request);
        assert!(RangeFetch::decode(&stored[1..]).is_err());

        let level_6 = [&stored[..], b"\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x05"].concat();
        request.compacted = Some(Compacted {
            cleaned: Offset::new(6),
            removal: Offset::new(5),
        });
        assert_eq!(request.encode(), level_6);
        assert_eq!(RangeFetch::decode(&level_6).unwrap(), request);

        let read = LogRead {
            batches: Bytes::from_static(b"batches"),
            next_offset: Offset::new(8),
        };
        let stored = &b"\0\0\0\0\0\0\0\x04\x01\0\0\0\0\0\0\0\x08batches"[..];
        for (stored, removal, read) in [
            (stored, Some(Offset::new(4)), Some(read.clone())),
            (&stored[8..], None, Some(read)),
            (&b"\0"[..], None, None),
        ] {
            request.compacted = removal.map(|_| Compacted::default());
            let stored = Bytes::from_static(stored);
            let response = RangeResponse { removal, read };
            assert_eq!(decode_response(&request, &stored).unwrap(), response);
            assert_eq!(encode_response(response), stored);
        }
    }
}
