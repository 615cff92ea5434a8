//! The peer messages of the schema registry. They need level 8 of `chronik.version`.
//!
//! ```text
//! request:  version u8, kind u8, then for kind 0 (an HTTP request) the principal, the client's address,
//!           the method, the path and the query as strings, and the body; kind 1 has nothing more
//! response: for kind 0 an outcome u8 (0 served, 1 not the leader, 2 unknown), then if served the
//!           status u16 and the body; for kind 1 a byte that says whether another registry is running
//! ```

use bytes::Bytes;
use chronik_controller::codec::{DecodeError, Reader, Writer};
use chronik_settings::REGISTRY_LISTENER;
use chronik_types::Principal;

use super::RegistryCall;
use crate::coordinator::registry::Unserved;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse};

const VERSION: u8 = 0;
/// Kind 1: whether the group of another registry has members.
pub(super) const GROUP_CHECK: Bytes = Bytes::from_static(&[VERSION, 1]);

pub(super) fn encode_call(call: &RegistryCall) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    w.u8(0);
    w.str(call.principal.as_str());
    w.str(&call.peer.to_string());
    w.str(&call.request.method);
    w.str(&call.request.path);
    w.str(&call.request.query);
    w.bytes.extend_from_slice(&call.request.body);
    w.bytes.into()
}

/// `None` is [`GROUP_CHECK`].
pub(super) fn decode_call(bytes: &Bytes) -> Result<Option<RegistryCall>, DecodeError> {
    let what = "a schema registry request";
    let mut r = Reader::new(bytes);
    match (r.u8()?, r.u8()?) {
        (VERSION, 0) => Ok(Some(RegistryCall {
            principal: Principal::parse(&r.str()?).ok_or(DecodeError::Invalid { what })?,
            peer: r.str()?.parse().ok().ok_or(DecodeError::Invalid { what })?,
            listener: REGISTRY_LISTENER,
            request: RegistryRequest {
                method: r.str()?,
                path: r.str()?,
                query: r.str()?,
                body: bytes.slice_ref(r.rest()),
            },
        })),
        (VERSION, 1) => Ok(None),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_messages_of_version_0_are_read() {
        let stored = Bytes::from_static(
            b"\0\0\0\0\0\x06User:a\0\0\0\x0a10.0.0.1:7\0\0\0\x03PUT\0\0\0\x05/mode\0\0\0\x03a=b{}",
        );
        let call = decode_call(&stored).unwrap().unwrap();
        assert_eq!(call.principal, Principal::user("a"));
        assert_eq!(
            (&*call.request.path, &*call.request.query),
            ("/mode", "a=b")
        );
        assert_eq!(call.request.body, "{}");
        assert_eq!(encode_call(&call), stored);
        assert!(decode_call(&GROUP_CHECK).unwrap().is_none());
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
}
