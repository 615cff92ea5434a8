//! The peer messages of share groups. They need level 7 of `chronik.version`, as `share.version` does.
//!
//! ```text
//! state request:  version u8, group string, list of (topic id, partition i32, is write bool,
//!                 then a snapshot, or leader epoch i32 and start offset i64)
//! state response: version u8, error i16, if 0 a list of (error i16, if 0 an optional snapshot)
//! snapshot:       leader epoch i32, state epoch i32, creation time i64, sequence i32, start offset i64,
//!                 list of (first i64, last i64, state u8, delivery count i16)
//!                 in version 1, packed ranges (size u32, bytes) instead,
//!                 and a list of pages (name i64, size u32, bytes)
//! dead letters:   version u8, topic id, partition i32, size u32, a record batch
//! their response: version u8, error i16
//! ```
//! Version 1 of the state messages needs level 28. A response has it only if it has pages, which exist from that level
//! on.

use bytes::Bytes;
use chronik_coordinator::{
    ShareOperation, ShareOwner, ShareResult, ShareSnapshot, StoredRange, StoredState,
};
use chronik_protocol::{FailedPage, Str};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

use super::PartitionKey;
use super::store::Operations;
use crate::broker::message_format::MessageFormat;

const FORMAT: MessageFormat = MessageFormat {
    what: "a message about a share group",
    version: 0,
};

const WITH_PAGES: MessageFormat = MessageFormat {
    version: 1,
    ..FORMAT
};

const fn state_format(has_pages: bool) -> MessageFormat {
    if has_pages { WITH_PAGES } else { FORMAT }
}

fn has_pages(message: &[u8]) -> bool {
    message
        .first()
        .is_some_and(|version| *version > FORMAT.version)
}

type Results = Result<Vec<ShareResult>, ErrorCode>;

pub(super) fn encode_operations(group: &str, operations: &Operations, has_level: bool) -> Bytes {
    let has_pages = has_level
        || operations.iter().any(|(_, _, operation)| match operation {
            ShareOperation::Write(snapshot) => !snapshot.failed.is_empty(),
            ShareOperation::Load { .. } => false,
        });
    state_format(has_pages).encode(|w| {
        w.str(group);
        w.list(operations.iter(), |w, (topic, partition, operation)| {
            w.uuid(topic.get());
            w.i32(partition.get());
            w.bool(matches!(operation, ShareOperation::Write(_)));
            match operation {
                ShareOperation::Write(snapshot) => write_snapshot(w, snapshot, has_pages),
                ShareOperation::Load {
                    leader_epoch,
                    start,
                } => {
                    w.i32(leader_epoch.get());
                    w.i64(start.get());
                }
            }
        });
    })
}

pub(super) fn decode_operations(bytes: &[u8]) -> Result<(Str, Operations), DecodeError> {
    let has_pages = has_pages(bytes);
    state_format(has_pages).decode(bytes, |r| {
        let group = r.str()?.into();
        let operations = r.list(|r| {
            let topic = TopicId::new(r.uuid()?);
            let partition = PartitionId::new(r.i32()?);
            let operation = if r.bool()? {
                ShareOperation::Write(read_snapshot(r, has_pages)?)
            } else {
                ShareOperation::Load {
                    leader_epoch: LeaderEpoch::new(r.i32()?),
                    start: Offset::new(r.i64()?),
                }
            };
            Ok((topic, partition, operation))
        })?;
        Ok((group, operations))
    })
}

pub(super) fn encode_results(results: &Results) -> Bytes {
    let mut snapshots = results.iter().flatten().flatten().flatten();
    let has_pages = snapshots.any(|snapshot| !snapshot.failed.is_empty());
    state_format(has_pages).encode(|w| {
        write_result(w, results, |w, results| {
            w.list(results.iter(), |w, result| {
                write_result(w, result, |w, snapshot| {
                    w.option(snapshot.as_ref(), |w, snapshot| {
                        write_snapshot(w, snapshot, has_pages)
                    })
                });
            });
        });
    })
}

pub(super) fn decode_results(bytes: &[u8]) -> Result<Results, DecodeError> {
    let has_pages = has_pages(bytes);
    state_format(has_pages).decode(bytes, |r| {
        read_result(r, |r| {
            r.list(|r| read_result(r, |r| r.option(|r| read_snapshot(r, has_pages))))
        })
    })
}

pub(super) fn encode_dead_letters((topic, partition): PartitionKey, batch: &[u8]) -> Bytes {
    FORMAT.encode(|w| {
        w.uuid(topic.get());
        w.i32(partition.get());
        w.sized(|w| w.bytes.extend_from_slice(batch));
    })
}

pub(super) fn decode_dead_letters(bytes: &[u8]) -> Result<(PartitionKey, Bytes), DecodeError> {
    FORMAT.decode(bytes, |r| {
        let key = (TopicId::new(r.uuid()?), PartitionId::new(r.i32()?));
        Ok((key, Bytes::copy_from_slice(r.sized()?.rest())))
    })
}

pub(super) fn encode_outcome(outcome: Result<(), ErrorCode>) -> Bytes {
    FORMAT.encode(|w| write_result(w, &outcome, |_, ()| {}))
}

pub(super) fn decode_outcome(bytes: &[u8]) -> Result<Result<(), ErrorCode>, DecodeError> {
    FORMAT.decode(bytes, |r| read_result(r, |_| Ok(())))
}

fn write_result<T>(
    w: &mut Writer,
    result: &Result<T, ErrorCode>,
    write: impl FnOnce(&mut Writer, &T),
) {
    w.i16(result.as_ref().err().map_or(0, |code| code.code()));
    if let Ok(value) = result {
        write(w, value);
    }
}

fn read_result<'a, T>(
    r: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<Result<T, ErrorCode>, DecodeError> {
    Ok(match r.i16()? {
        0 => Ok(read(r)?),
        code => Err(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    })
}

fn write_snapshot(w: &mut Writer, snapshot: &ShareSnapshot, has_pages: bool) {
    w.i32(snapshot.owner.leader_epoch);
    w.i32(snapshot.owner.state_epoch);
    w.i64(snapshot.owner.created_at.as_millis());
    w.i32(snapshot.sequence);
    w.i64(snapshot.start.get());
    if has_pages {
        w.sized(|w| {
            w.bytes
                .extend_from_slice(&StoredRange::pack(&snapshot.ranges))
        });
        return w.list(snapshot.failed.iter(), |w, page| {
            w.i64(page.name());
            w.sized(|w| w.bytes.extend_from_slice(page.bytes()));
        });
    }
    w.list(snapshot.ranges.iter(), |w, range| {
        w.i64(range.first);
        w.i64(range.last);
        w.u8((range.state as i8).cast_unsigned());
        w.i16(range.count);
    });
}

fn read_snapshot(r: &mut Reader<'_>, has_pages: bool) -> Result<ShareSnapshot, DecodeError> {
    let mut snapshot = ShareSnapshot {
        owner: ShareOwner {
            leader_epoch: r.i32()?,
            state_epoch: r.i32()?,
            created_at: Timestamp::from_millis(r.i64()?),
        },
        sequence: r.i32()?,
        start: Offset::new(r.i64()?),
        ranges: Vec::new(),
        failed: Vec::new(),
    };
    if has_pages {
        let invalid = || DecodeError::Invalid {
            what: "offset ranges",
        };
        snapshot.ranges = StoredRange::unpack(r.sized()?.rest()).ok_or_else(invalid)?;
        snapshot.failed =
            r.list(|r| FailedPage::parse(r.i64()?, r.sized()?.rest()).ok_or_else(invalid))?;
    } else {
        snapshot.ranges = r.list(|r| {
            Ok(StoredRange {
                first: r.i64()?,
                last: r.i64()?,
                state: StoredState::from_code(r.u8()?.cast_signed()),
                count: r.i16()?,
            })
        })?;
    }
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    const KEY: &[u8] = b"aaaaaaaaaaaaaaaa\0\0\0\x02";
    const SNAPSHOT: &[u8] = b"\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x04\0\0\0\0\0\0\0\x05\
        \0\0\0\x01\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\x02\0\x08";

    #[test]
    fn stored_messages_are_read() {
        let topic = TopicId::new(Uuid::from_bytes([b'a'; 16]));
        let partition = PartitionId::new(2);
        let snapshot = ShareSnapshot {
            owner: ShareOwner {
                leader_epoch: 1,
                state_epoch: 2,
                created_at: Timestamp::from_millis(3),
            },
            sequence: 4,
            start: Offset::new(5),
            ranges: vec![StoredRange {
                first: 6,
                last: 7,
                state: StoredState::Acknowledged,
                count: 8,
            }],
            failed: Vec::new(),
        };
        let load = ShareOperation::Load {
            leader_epoch: LeaderEpoch::new(9),
            start: Offset::new(10),
        };
        let operations = vec![
            (topic, partition, load),
            (topic, partition, ShareOperation::Write(snapshot.clone())),
        ];
        let load = b"\0\0\0\0\x09\0\0\0\0\0\0\0\x0a";
        let request = [
            b"\0\0\0\0\x01g\0\0\0\x02",
            KEY,
            load,
            KEY,
            b"\x01",
            SNAPSHOT,
        ]
        .concat();
        assert_eq!(encode_operations("g", &operations, false), request);
        assert_eq!(decode_operations(&request), Ok(("g".into(), operations)));

        let failed = vec![FailedPage::parse(1, b"\x02\x02\x12\x06").unwrap()];
        let with_pages = ShareSnapshot {
            failed,
            ..snapshot.clone()
        };
        let stored = [
            &SNAPSHOT[..28],
            b"\0\0\0\x04\x0c\x02\x84\x01\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0\x04\x02\x02\x12\x06",
        ]
        .concat();
        let operations = vec![(topic, partition, ShareOperation::Write(with_pages.clone()))];
        let request = [b"\x01\0\0\0\x01g\0\0\0\x01", KEY, b"\x01", &stored].concat();
        assert_eq!(encode_operations("g", &operations, true), request);
        assert_eq!(decode_operations(&request), Ok(("g".into(), operations)));
        let response = [&b"\x01\0\0\0\0\0\x01\0\0\x01"[..], &stored].concat();
        assert_eq!(
            decode_results(&response),
            Ok(Ok(vec![Ok(Some(with_pages))]))
        );

        let results = Ok(vec![
            Ok(None),
            Err(ErrorCode::FencedStateEpoch),
            Ok(Some(snapshot)),
        ]);
        let response = [b"\0\0\0\0\0\0\x03\0\0\0\0\x7c\0\0\x01", SNAPSHOT].concat();
        assert_eq!(encode_results(&results), response);
        assert_eq!(decode_results(&response), Ok(results));

        let letters = [b"\0", KEY, b"\0\0\0\x01b"].concat();
        assert_eq!(encode_dead_letters((topic, partition), b"b"), letters);
        assert_eq!(
            decode_dead_letters(&letters),
            Ok(((topic, partition), Bytes::from("b")))
        );
        assert_eq!(
            encode_outcome(Err(ErrorCode::NotLeaderOrFollower)),
            b"\0\0\x06"[..]
        );
        assert_eq!(decode_outcome(b"\0\0\0"), Ok(Ok(())));
    }
}
