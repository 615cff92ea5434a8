//! The peer messages of the schema registry. They need level 8 of `chronik.version`.
//!
//! ```text
//! request: version u8, kind u8, then by kind:
//!   0 HTTP request: the principal with its groups; the client's address, the method, the path and the
//!                   query as strings; the body
//!   1 group check:  nothing
//!   2 lookup:       optionally the topic, the context, is-value bool, strategy u8, wants-source bool, and the id as
//!                   encoded in a record
//!   3 record check: nothing
//! response, by kind:
//!   0: outcome u8 (0 served, 1 not the leader, 2 unknown), then if served the status u16 and the body
//!   1: a byte that says whether another registry is running
//!   2: optionally (absent if the node is not the leader) the topic id of `_schemas`, the leader epoch i32,
//!      an offset i64, and a verdict u8: 0 accepted; 1 accepted, with the schema's format, text and list
//!      of imports (name, text); 2 refused, with the reason
//!   3: the reason why a record of `_schemas` cannot be read, in UTF-8, or nothing
//! ```

use bytes::Bytes;
use chronik_controller::schema_validation::SubjectStrategy;
use chronik_settings::REGISTRY_LISTENER;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LeaderEpoch, Offset, Principal, TopicId};

use super::RegistryCall;
use super::cache::Generation;
use super::lookup::Found;
use crate::coordinator::registry::Unserved;
use crate::coordinator::registry::interface::Rejection;
use crate::coordinator::registry::interface::{
    RecordPart, RegistryRequest, RegistryResponse, SchemaId, SchemaSource, SchemaUse,
};

const VERSION: u8 = 0;
/// The request of kind 1, which checks whether the group of another registry has members.
pub(super) const GROUP_CHECK: Bytes = Bytes::from_static(&[VERSION, 1]);
/// The request of kind 3, which checks that the records of `_schemas` are readable before the registry takes the topic
/// over.
pub(super) const RECORD_CHECK: Bytes = Bytes::from_static(&[VERSION, 3]);

/// A request of another node.
#[derive(Debug)]
pub(super) enum Call {
    Http(RegistryCall),
    GroupCheck,
    RecordCheck,
    /// A lookup of a schema id. `None` requests only the current generation.
    Lookup(Option<SchemaUse>),
}

pub(super) fn encode_call(call: &RegistryCall) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    w.u8(0);
    call.principal.write_with_groups(&mut w);
    w.str(&call.peer.to_string());
    w.str(&call.request.method);
    w.str(&call.request.path);
    w.str(&call.request.query);
    w.bytes.extend_from_slice(&call.request.body);
    w.bytes.into()
}

pub(super) fn decode_call(bytes: &Bytes) -> Result<Call, DecodeError> {
    let what = "a schema registry request";
    let mut r = Reader::new(bytes);
    match (r.u8()?, r.u8()?) {
        (VERSION, 0) => Ok(Call::Http(RegistryCall {
            principal: Principal::read_with_groups(&mut r)?,
            peer: r.str()?.parse().ok().ok_or(DecodeError::Invalid { what })?,
            listener: REGISTRY_LISTENER,
            request: RegistryRequest {
                method: r.str()?,
                path: r.str()?,
                query: r.str()?,
                body: bytes.slice_ref(r.rest()),
            },
        })),
        (VERSION, 1) => Ok(Call::GroupCheck),
        (VERSION, 2) => r.option(decode_usage).map(Call::Lookup),
        (VERSION, 3) => Ok(Call::RecordCheck),
        (VERSION, _) => Err(DecodeError::Invalid { what }),
        (version, _) => Err(DecodeError::UnsupportedVersion {
            what,
            version,
            newest: VERSION,
        }),
    }
}

pub(super) fn encode_outcome(outcome: &Result<RegistryResponse, Unserved>) -> Bytes {
    match outcome {
        Ok(response) => [&[0][..], &response.status.to_be_bytes(), &response.body]
            .concat()
            .into(),
        Err(Unserved::NotLeader) => Bytes::from_static(&[1]),
        Err(Unserved::UnknownOutcome) => Bytes::from_static(&[2]),
    }
}

pub(super) fn decode_outcome(bytes: &Bytes) -> Result<RegistryResponse, Unserved> {
    match bytes[..] {
        [0, high, low, ..] => Ok(RegistryResponse {
            status: u16::from_be_bytes([high, low]),
            body: bytes.slice(3..),
        }),
        [1] => Err(Unserved::NotLeader),
        _ => Err(Unserved::UnknownOutcome),
    }
}

pub(super) fn encode_lookup(usage: Option<&SchemaUse>) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    w.u8(2);
    w.option(usage, |w, usage| {
        w.str(&usage.topic);
        w.str(&usage.context);
        w.bool(usage.part == RecordPart::Value);
        w.u8(match usage.strategy {
            SubjectStrategy::TopicName => 0,
            SubjectStrategy::RecordName => 1,
            SubjectStrategy::TopicRecordName => 2,
        });
        w.bool(usage.wants_source);
        let (magic, id) = match &usage.id {
            SchemaId::Id(id) => (0, &id.to_be_bytes()[..]),
            SchemaId::Guid(guid) => (1, &guid[..]),
        };
        w.u8(magic);
        w.bytes.extend_from_slice(id);
    });
    w.bytes.into()
}

fn decode_usage(r: &mut Reader<'_>) -> Result<SchemaUse, DecodeError> {
    let what = "a schema lookup";
    Ok(SchemaUse {
        topic: r.str()?,
        context: r.str()?,
        part: if r.bool()? {
            RecordPart::Value
        } else {
            RecordPart::Key
        },
        strategy: match r.u8()? {
            0 => SubjectStrategy::TopicName,
            1 => SubjectStrategy::RecordName,
            2 => SubjectStrategy::TopicRecordName,
            _ => return Err(DecodeError::Invalid { what }),
        },
        wants_source: r.bool()?,
        id: match r.u8()? {
            0 => SchemaId::Id(r.i32()?),
            1 => SchemaId::Guid(r.take(16)?.try_into().expect("16 bytes were taken")),
            _ => return Err(DecodeError::Invalid { what }),
        },
    })
}

pub(super) fn encode_found(found: Option<&Found>) -> Bytes {
    let mut w = Writer::default();
    w.option(found, |w, found| {
        w.uuid(found.generation.topic.get());
        w.i32(found.generation.leader_epoch.get());
        w.i64(found.generation.changed.get());
        match &found.verdict {
            Ok(None) => w.u8(0),
            Ok(Some(source)) => {
                w.u8(1);
                w.str(&source.format);
                w.str(&source.text);
                w.list(source.imports.iter(), |w, (name, text)| {
                    w.str(name);
                    w.str(text);
                });
            }
            Err(reason) => {
                w.u8(2);
                w.str(&reason.0);
            }
        }
    });
    w.bytes.into()
}

pub(super) fn decode_found(bytes: &[u8]) -> Result<Option<Found>, DecodeError> {
    let what = "a schema lookup's verdict";
    Reader::new(bytes).option(|r| {
        let generation = Generation {
            topic: TopicId::new(r.uuid()?),
            leader_epoch: LeaderEpoch::new(r.i32()?),
            changed: Offset::new(r.i64()?),
        };
        let verdict = match r.u8()? {
            0 => Ok(None),
            1 => Ok(Some(SchemaSource {
                format: r.str()?,
                text: r.str()?,
                imports: r.list(|r| Ok((r.str()?, r.str()?)))?,
            })),
            2 => Err(r.str()?),
            _ => return Err(DecodeError::Invalid { what }),
        };
        Ok(Found {
            generation,
            verdict: verdict.map_err(Rejection),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_messages_of_version_0_are_read() {
        let stored = Bytes::from_static(
            b"\0\0\0\0\0\x06User:a\0\0\0\x0a10.0.0.1:7\0\0\0\x03PUT\0\0\0\x05/mode\0\0\0\x03a=b{}",
        );
        let Ok(Call::Http(call)) = decode_call(&stored) else {
            panic!("expected an HTTP request")
        };
        assert_eq!(call.principal, Principal::user("a"));
        assert_eq!(
            (&*call.request.path, &*call.request.query),
            ("/mode", "a=b")
        );
        assert_eq!(call.request.body, "{}");
        assert_eq!(encode_call(&call), stored);
        assert_eq!(GROUP_CHECK, b"\0\x01"[..]);
        assert!(matches!(decode_call(&GROUP_CHECK), Ok(Call::GroupCheck)));
        assert_eq!(RECORD_CHECK, b"\0\x03"[..]);
        assert!(matches!(decode_call(&RECORD_CHECK), Ok(Call::RecordCheck)));
        assert!(decode_call(&Bytes::from_static(b"\x01\0")).is_err());

        let served = RegistryResponse {
            status: 404,
            body: "[]".into(),
        };
        for (stored, outcome) in [
            (&b"\0\x01\x94[]"[..], Ok(served)),
            (b"\x01", Err(Unserved::NotLeader)),
            (b"\x02", Err(Unserved::UnknownOutcome)),
        ] {
            assert_eq!(decode_outcome(&Bytes::from_static(stored)), outcome);
            assert_eq!(encode_outcome(&outcome), stored);
        }
    }

    #[test]
    fn stored_lookups_of_version_0_are_read() {
        let by_id = SchemaUse {
            topic: "t".to_owned(),
            context: ".".to_owned(),
            part: RecordPart::Value,
            strategy: SubjectStrategy::TopicName,
            id: SchemaId::Id(258),
            wants_source: false,
        };
        let by_guid = SchemaUse {
            part: RecordPart::Key,
            strategy: SubjectStrategy::TopicRecordName,
            id: SchemaId::Guid(*b"0123456789abcdef"),
            wants_source: true,
            ..by_id.clone()
        };
        for (stored, usage) in [
            (&b"\0\x02\0"[..], None),
            (
                b"\0\x02\x01\0\0\0\x01t\0\0\0\x01.\x01\0\0\0\0\0\x01\x02",
                Some(by_id),
            ),
            (
                b"\0\x02\x01\0\0\0\x01t\0\0\0\x01.\0\x02\x01\x010123456789abcdef",
                Some(by_guid),
            ),
        ] {
            let read = decode_call(&Bytes::from_static(stored));
            assert!(
                matches!(&read, Ok(Call::Lookup(read)) if *read == usage),
                "{read:?}"
            );
            assert_eq!(encode_lookup(usage.as_ref()), stored);
        }
    }

    #[test]
    fn stored_verdicts_of_version_0_are_read() {
        let generation = Generation {
            topic: TopicId::new(chronik_types::Uuid::from_bytes(*b"0123456789abcdef")),
            leader_epoch: LeaderEpoch::new(3),
            changed: Offset::new(9),
        };
        let source = SchemaSource {
            format: "AVRO".to_owned(),
            text: "a".to_owned(),
            imports: vec![("n".to_owned(), "b".to_owned())],
        };
        let head = b"\x010123456789abcdef\0\0\0\x03\0\0\0\0\0\0\0\x09";
        for (tail, verdict) in [
            (&b"\0"[..], Ok(None)),
            (
                b"\x01\0\0\0\x04AVRO\0\0\0\x01a\0\0\0\x01\0\0\0\x01n\0\0\0\x01b",
                Ok(Some(source)),
            ),
            (b"\x02\0\0\0\x02no", Err("no".to_owned())),
        ] {
            let stored = [&head[..], tail].concat();
            let found = Some(Found {
                generation,
                verdict: verdict.map_err(Rejection),
            });
            assert_eq!(decode_found(&stored).unwrap(), found);
            assert_eq!(encode_found(found.as_ref()), stored);
        }
        assert_eq!(decode_found(b"\0").unwrap(), None);
        assert_eq!(encode_found(None), b"\0"[..]);
    }
}
