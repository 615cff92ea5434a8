//! The wire format of replica fetches.
//!
//! ```text
//! request: broker epoch u64, begin: [stream], offsets: [index u32, offsets], end: [index u32], grant,
//!          [report], window
//!   stream:   index u32, number u32, topic uuid, partition i32, leader epoch i32,
//!             last fetched epoch option i32, offsets
//!   offsets:  log start i64, log end i64, durable end option i64, high watermark i64
//!   grant:    follower bytes u32, move bytes u32
//!   report:   index u32, cleaned offset i64, rebuilding u8; the list is absent if it is empty and last
//!   window:   received bytes u64, bytes u32
//! response: [part], the records of all parts in their order, [notice], [arrival]
//!   part:     index u32, number u32, error i16, diverging option (epoch i32, end i64),
//!             high watermark option i64, log start option i64, bytes of records u32
//!   notice:   position of its part u32, cleaned offset i64, removal offset i64, join offset i64,
//!             stale u8; the list is absent if it is empty and last
//!   arrival:  position of its part u32, time i64, starts segment u8; the list is absent if it is empty
//! ```
//!
//! The `report` and `notice` entries are sent only for logs that were compacted. The
//! `arrival` entries need level 28. A part without one has records that have just arrived.
//!
//! A partition keeps its index for the whole connection. The follower opens a stream at its log end offset, and the
//! leader then sends each new batch in the response to any parked request. After an error the follower opens a new
//! stream with the next number, and ignores late responses for the old one.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use chronik_log::Arrival;
use chronik_protocol::BatchIter;
use chronik_replication::{
    CleanupNotice, CleanupReport, Compacted, Diverging, FetchPosition, LeaderFetchResponse,
};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{BrokerEpoch, ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// A follower's fetch: only the changes since its previous one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplicaFetchRequest {
    /// The follower's broker epoch.
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) begin: Vec<Begin>,
    /// The follower's new offsets in open streams, by index.
    pub(crate) offsets: Vec<(u32, FollowerOffsets)>,
    /// The indexes of the partitions that the follower no longer replicates from this leader.
    pub(crate) end: Vec<u32>,
    pub(crate) grant: Option<Grant>,
    /// The flow-control window. If there is one, the leader parks several requests.
    pub(crate) window: Option<Window>,
}

/// Limits the bytes of records in flight to the follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Window {
    /// The total bytes of records that the follower confirms, counted from when the connection was opened.
    pub(crate) received: u64,
    /// The limit on unconfirmed bytes. It applies separately to the in-sync partitions and to the backlogs.
    pub(crate) bytes: u32,
}

impl Window {
    /// The smallest window. It is also the size limit of a response to a request without a window.
    pub(crate) const BYTES_MIN: usize = 4 << 20;

    /// Returns the window limit for one connection. All `connections` together get a quarter of the memory budget.
    pub(crate) fn bytes_max(memory_budget: usize, connections: usize) -> usize {
        (memory_budget / 4 / connections.max(1)).max(Self::BYTES_MIN)
    }
}

/// The maximum bytes that the follower accepts in one response for its throttled replicas. If the grant is above 0, the
/// first batch is sent regardless of its size. The grant in a request replaces the previous grant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grant {
    /// The bytes that `follower.replication.throttled.rate` allows.
    pub(crate) follower_bytes: u32,
    /// The bytes that `chronik.moves.bytes.per.second` allows.
    pub(crate) move_bytes: u32,
}

impl Grant {
    pub(crate) const NOTHING: Self = Self {
        follower_bytes: 0,
        move_bytes: 0,
    };
}

/// Opens a stream at the follower's log end offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Begin {
    pub(crate) index: u32,
    pub(crate) number: u32,
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) last_fetched_epoch: Option<LeaderEpoch>,
    pub(crate) offsets: FollowerOffsets,
}

/// A follower's offsets. All ends are exclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FollowerOffsets {
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    /// The end offset of the synced records. With `quorum-memory` durability, the value is normally `None`. It is zero
    /// while the follower has a backlog that is not synced yet.
    pub(crate) durable_end: Option<Offset>,
    pub(crate) high_watermark: Offset,
    pub(crate) cleanup: CleanupReport,
}

impl FollowerOffsets {
    pub(crate) fn new(position: &FetchPosition, cleanup: CleanupReport) -> Self {
        Self {
            log_start: position.log_start,
            log_end: position.fetch_offset,
            durable_end: position.durable_offset,
            high_watermark: position.high_watermark,
            cleanup,
        }
    }
}

/// One partition of a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplicaFetchPartition {
    pub(crate) index: u32,
    pub(crate) number: u32,
    pub(crate) answer: LeaderFetchResponse,
    pub(crate) records: Bytes,
    pub(crate) cleanup: Option<CleanupNotice>,
    pub(crate) arrival: Option<Arrival>,
}

impl ReplicaFetchRequest {
    pub(crate) fn new(broker_epoch: BrokerEpoch) -> Self {
        Self {
            broker_epoch,
            begin: Vec::new(),
            offsets: Vec::new(),
            end: Vec::new(),
            grant: None,
            window: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.begin.is_empty() && self.offsets.is_empty() && self.end.is_empty()
    }

    /// Whether the request depends on earlier messages on its connection.
    pub(crate) fn continues_session(&self) -> bool {
        !self.offsets.is_empty() || self.window.is_some_and(|window| window.received > 0)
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
            write_offsets(w, &begin.offsets);
        });
        w.list(self.offsets.iter(), |w, (index, offsets)| {
            w.u32(*index);
            write_offsets(w, offsets);
        });
        w.list(self.end.iter(), |w, index| w.u32(*index));
        let begun = self.begin.iter().map(|begin| (begin.index, begin.offsets));
        let reports: Vec<_> = begun
            .chain(self.offsets.iter().copied())
            .filter(|(_, offsets)| offsets.cleanup != CleanupReport::default())
            .collect();
        let has_reports = !reports.is_empty() || self.window.is_some();
        let unlimited = has_reports.then_some(Grant {
            follower_bytes: u32::MAX,
            move_bytes: u32::MAX,
        });
        if let Some(grant) = self.grant.or(unlimited) {
            w.u32(grant.follower_bytes);
            w.u32(grant.move_bytes);
        }
        if has_reports {
            w.list(reports.iter(), |w, (index, offsets)| {
                w.u32(*index);
                w.i64(offsets.cleanup.cleaned.get());
                w.bool(offsets.cleanup.is_rebuilding);
            });
        }
        if let Some(window) = self.window {
            w.u64(window.received);
            w.u32(window.bytes);
        }
        w.bytes.into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut request = Self {
            broker_epoch: BrokerEpoch::new(r.u64()?),
            begin: r.list(|r| {
                Ok(Begin {
                    index: r.u32()?,
                    number: r.u32()?,
                    topic: TopicId::new(r.uuid()?),
                    partition: PartitionId::new(r.i32()?),
                    leader_epoch: LeaderEpoch::new(r.i32()?),
                    last_fetched_epoch: r.option(|r| Ok(LeaderEpoch::new(r.i32()?)))?,
                    offsets: read_offsets(r)?,
                })
            })?,
            offsets: r.list(|r| Ok((r.u32()?, read_offsets(r)?)))?,
            end: r.list(Reader::u32)?,
            window: None,
            grant: if r.is_empty() {
                None
            } else {
                Some(Grant {
                    follower_bytes: r.u32()?,
                    move_bytes: r.u32()?,
                })
            },
        };
        if !r.is_empty() {
            let reports = r.list(|r| {
                let index = r.u32()?;
                let report = CleanupReport {
                    cleaned: offset(r)?,
                    is_rebuilding: r.bool()?,
                };
                Ok((index, report))
            })?;
            let reports: BTreeMap<_, _> = reports.into_iter().collect();
            let begun = request.begin.iter_mut().map(|b| (b.index, &mut b.offsets));
            let others = request
                .offsets
                .iter_mut()
                .map(|(index, offsets)| (*index, offsets));
            for (index, offsets) in begun.chain(others) {
                offsets.cleanup = reports.get(&index).copied().unwrap_or_default();
            }
        }
        if !r.is_empty() {
            request.window = Some(Window {
                received: r.u64()?,
                bytes: r.u32()?,
            });
        }
        r.end()?;
        Ok(request)
    }
}

fn write_offsets(w: &mut Writer, offsets: &FollowerOffsets) {
    w.i64(offsets.log_start.get());
    w.i64(offsets.log_end.get());
    w.option(offsets.durable_end, |w, end| w.i64(end.get()));
    w.i64(offsets.high_watermark.get());
}

fn read_offsets(r: &mut Reader<'_>) -> Result<FollowerOffsets, DecodeError> {
    Ok(FollowerOffsets {
        log_start: Offset::new(r.i64()?),
        log_end: Offset::new(r.i64()?),
        durable_end: r.option(offset)?,
        high_watermark: Offset::new(r.i64()?),
        cleanup: CleanupReport::default(),
    })
}

fn offset(r: &mut Reader<'_>) -> Result<Offset, DecodeError> {
    Ok(Offset::new(r.i64()?))
}

/// Like [`encode_parts`], but also returns the byte range of each large batch's payload in the response. The frame's
/// checksum skips these ranges, because the follower verifies each payload with the batch CRC. The frame's checksum
/// still covers the batch headers, because no other checksum protects the base offset and the leader epoch.
pub(crate) fn encode_response(
    parts: Vec<ReplicaFetchPartition>,
) -> (Vec<Bytes>, Vec<Range<usize>>) {
    const HEADER_BYTES: usize = 61;
    /// The frame's checksum covers batches below this size, because computing their checksum is faster than listing
    /// them as ranges to skip.
    const LARGE_BYTES: usize = 1024;
    let mut payloads = Vec::new();
    let mut position = 0;
    for part in &parts {
        for (at, header) in BatchIter::new(&part.records).map_while(Result::ok) {
            if header.size() >= LARGE_BYTES {
                payloads.push(position + at + HEADER_BYTES..position + at + header.size());
            }
        }
        position += part.records.len();
    }
    let pieces = encode_parts(parts);
    let records_at = pieces[0].len();
    for payload in &mut payloads {
        *payload = records_at + payload.start..records_at + payload.end;
    }
    (pieces, payloads)
}

/// Encodes a response without copying its records.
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
    let notices = encode_notices(&parts);
    let rest = parts.into_iter().map(|part| part.records).chain([notices]);
    std::iter::once(Bytes::from(w.bytes))
        .chain(rest.filter(|bytes| !bytes.is_empty()))
        .collect()
}

fn encode_notices(parts: &[ReplicaFetchPartition]) -> Bytes {
    let notices: Vec<_> = parts
        .iter()
        .enumerate()
        .filter_map(|(at, part)| Some((at, part.cleanup?)))
        .collect();
    let arrivals = parts.iter().enumerate();
    let arrivals: Vec<_> = arrivals
        .filter_map(|(at, part)| Some((at, part.arrival?)))
        .collect();
    if notices.is_empty() && arrivals.is_empty() {
        return Bytes::new();
    }
    let mut w = Writer::default();
    w.list(notices.iter(), |w, (at, notice)| {
        w.count(*at);
        w.i64(notice.leader.cleaned.get());
        w.i64(notice.leader.removal.get());
        w.i64(notice.join_offset.get());
        w.bool(notice.is_stale);
    });
    if !arrivals.is_empty() {
        w.list(arrivals.iter(), |w, (at, arrival)| {
            w.count(*at);
            w.i64(arrival.time.as_millis());
            w.bool(arrival.starts_segment);
        });
    }
    w.bytes.into()
}

/// Decodes the notices and arrivals into their parts.
fn decode_notices(bytes: &[u8], parts: &mut [ReplicaFetchPartition]) -> Result<(), DecodeError> {
    const NO_PART: DecodeError = DecodeError::Invalid {
        what: "position of a part",
    };
    let mut r = Reader::new(bytes);
    if !r.is_empty() {
        r.list(|r| {
            let part = parts.get_mut(r.u32()? as usize).ok_or(NO_PART)?;
            part.cleanup = Some(CleanupNotice {
                leader: Compacted {
                    cleaned: offset(r)?,
                    removal: offset(r)?,
                },
                join_offset: offset(r)?,
                is_stale: r.bool()?,
            });
            Ok(())
        })?;
    }
    if !r.is_empty() {
        r.list(|r| {
            let part = parts.get_mut(r.u32()? as usize).ok_or(NO_PART)?;
            part.arrival = Some(Arrival {
                time: Timestamp::from_millis(r.i64()?),
                starts_segment: r.bool()?,
            });
            Ok(())
        })?;
    }
    Ok(())
}

/// Decodes a response without copying its records.
pub(crate) fn decode_parts(bytes: &Bytes) -> Result<Vec<ReplicaFetchPartition>, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut parts = r.list(|r| {
        let index = r.u32()?;
        let number = r.u32()?;
        let error =
            ErrorCode::from_code(r.i16()?).ok_or(DecodeError::Invalid { what: "error code" })?;
        let diverging = r.option(|r| {
            Ok(Diverging {
                epoch: LeaderEpoch::new(r.i32()?),
                end_offset: offset(r)?,
            })
        })?;
        let high_watermark = r.option(offset)?;
        let log_start = r.option(offset)?;
        let len = r.u32()? as usize;
        let answer = LeaderFetchResponse {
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
            cleanup: None,
            arrival: None,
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
    let mut parts: Vec<_> = parts.into_iter().map(|(part, _)| part).collect();
    decode_notices(&bytes[at..], &mut parts)?;
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn a_stored_request_with_a_window_is_read() {
        let stored = [
            &[0, 0, 0, 0, 0, 0, 0, 2][..],
            &[0; 24],
            &[0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 1, 0],
        ]
        .concat();
        let request = ReplicaFetchRequest {
            grant: Some(Grant::NOTHING),
            window: Some(Window {
                received: 9,
                bytes: 256,
            }),
            ..ReplicaFetchRequest::new(BrokerEpoch::new(2))
        };
        assert_eq!(request.encode(), stored);
        assert_eq!(ReplicaFetchRequest::decode(&stored).unwrap(), request);
    }

    const OFFSETS: FollowerOffsets = FollowerOffsets {
        log_start: Offset::new(1),
        log_end: Offset::new(9),
        durable_end: Some(Offset::new(7)),
        high_watermark: Offset::new(5),
        cleanup: CleanupReport {
            cleaned: Offset::ZERO,
            is_rebuilding: false,
        },
    };

    #[test]
    fn requests_round_trip() {
        let mut request = ReplicaFetchRequest::new(BrokerEpoch::new(4));
        assert!(request.is_empty());
        request.begin.push(Begin {
            index: 3,
            number: 2,
            topic: TopicId::new(Uuid::from_bytes([6; 16])),
            partition: PartitionId::new(8),
            leader_epoch: LeaderEpoch::new(1),
            last_fetched_epoch: None,
            offsets: OFFSETS,
        });
        request.offsets.push((4, OFFSETS));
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
    fn the_stored_samples_of_feature_level_6_follow_the_messages_of_level_2() {
        let mut request = ReplicaFetchRequest::new(BrokerEpoch::new(4));
        request.offsets.extend([(3, OFFSETS), (4, OFFSETS)]);
        request.grant = Some(Grant {
            follower_bytes: 1,
            move_bytes: 2,
        });
        let report = b"\0\0\0\x01\0\0\0\x04\0\0\0\0\0\0\0\x06\x01";
        let stored = [&request.encode()[..], report].concat();
        request.offsets[1].1.cleanup = CleanupReport {
            cleaned: Offset::new(6),
            is_rebuilding: true,
        };
        assert_eq!(request.encode(), stored);
        assert_eq!(ReplicaFetchRequest::decode(&stored).unwrap(), request);

        let mut part = ReplicaFetchPartition {
            index: 3,
            number: 1,
            answer: LeaderFetchResponse {
                error: ErrorCode::None,
                diverging: None,
                high_watermark: None,
                log_start: None,
                has_records: true,
            },
            records: Bytes::from_static(b"records"),
            cleanup: None,
            arrival: None,
        };
        let notice =
            b"\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x09\x01";
        let stored = [&encode_parts(vec![part.clone()]).concat()[..], notice].concat();
        part.cleanup = Some(CleanupNotice {
            leader: Compacted {
                cleaned: Offset::new(7),
                removal: Offset::new(6),
            },
            join_offset: Offset::new(9),
            is_stale: true,
        });
        assert_eq!(encode_parts(vec![part.clone()]).concat(), stored);
        assert_eq!(
            decode_parts(&stored.clone().into()).unwrap(),
            [part.clone()]
        );

        let arrival_of_level_28 = b"\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x01\0\x01";
        let stored = [&stored[..], arrival_of_level_28].concat();
        part.arrival = Some(Arrival {
            time: Timestamp::from_millis(256),
            starts_segment: true,
        });
        assert_eq!(encode_parts(vec![part.clone()]).concat(), stored);
        assert_eq!(decode_parts(&stored.into()).unwrap(), [part]);
    }

    #[test]
    fn responses_round_trip_and_a_truncated_response_is_refused() {
        let part = |index, records: &'static [u8]| ReplicaFetchPartition {
            index,
            number: 1,
            answer: LeaderFetchResponse {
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
            cleanup: None,
            arrival: None,
        };
        let parts = vec![part(1, b"first"), part(2, b""), part(3, b"third")];
        let bytes = Bytes::from(encode_parts(parts.clone()).concat());
        assert_eq!(decode_parts(&bytes).unwrap(), parts);
        assert!(decode_parts(&bytes.slice(..bytes.len() - 1)).is_err());
    }
}
