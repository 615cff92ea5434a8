//! The peer messages about console sessions.
//!
//! ```text
//! request:  version u8, key [32], kind u8, then
//!   0 witness  home i32, principal string
//!   1 confirm
//!   2 resume   address string, option of a forwarded address [32], option of a metadata index u64
//!   3 end
//! response: version u8, kind u8 (0 no, 1 yes, 2 granted), then for 2:
//!   principal string, has secret bool, option of a list of trusted entries [32]
//! ```

use bytes::Bytes;
use chronik_controller::codec::{DecodeError, Reader, Writer};
use chronik_types::{LogIndex, NodeId, Principal};

use crate::broker::message_format::MessageFormat;
use crate::security::sessions::{Digest, Grant, Origin};

const FORMAT: MessageFormat = MessageFormat {
    what: "a session message",
    version: 0,
};
const INVALID: DecodeError = DecodeError::Invalid { what: FORMAT.what };

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// To a witness: record the session that this user has begun on this home.
    Witness(NodeId, Principal),
    /// To a witness: whether it still has the session.
    Confirm,
    /// To the home: the login of the session, for a request from this origin, with metadata at least this new.
    Resume(Origin, Option<LogIndex>),
    /// To any holder: forget the session.
    End,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Response {
    No,
    Yes,
    Granted(Grant),
}

impl Request {
    pub(super) fn encode(&self, key: &Digest) -> Bytes {
        FORMAT.encode(|w| {
            write_digest(w, key);
            match self {
                Self::Witness(home, principal) => {
                    w.u8(0);
                    w.node(*home);
                    w.str(principal.as_str());
                }
                Self::Confirm => w.u8(1),
                Self::Resume(origin, applied) => {
                    w.u8(2);
                    w.str(&origin.address.to_string());
                    w.option(origin.forwarded_for.as_ref(), write_digest);
                    w.option(*applied, |w, index| w.u64(index.get()));
                }
                Self::End => w.u8(3),
            }
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Digest, Self), DecodeError> {
        FORMAT.decode(bytes, |r| {
            let key = read_digest(r)?;
            let request = match r.u8()? {
                0 => Self::Witness(r.node()?, read_principal(r)?),
                1 => Self::Confirm,
                2 => {
                    let origin = Origin {
                        address: r.str()?.parse().map_err(|_| INVALID)?,
                        forwarded_for: r.option(read_digest)?,
                    };
                    Self::Resume(origin, r.option(Reader::u64)?.map(LogIndex::new))
                }
                3 => Self::End,
                _ => return Err(INVALID),
            };
            Ok((key, request))
        })
    }
}

impl Response {
    pub(super) fn encode(&self) -> Bytes {
        FORMAT.encode(|w| match self {
            Self::No => w.u8(0),
            Self::Yes => w.u8(1),
            Self::Granted(grant) => {
                w.u8(2);
                w.str(grant.principal.as_str());
                w.bool(grant.has_secret);
                w.option(grant.trusted.as_ref(), |w, all| {
                    w.list(all.iter(), write_digest)
                });
            }
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        FORMAT.decode(bytes, |r| match r.u8()? {
            0 => Ok(Self::No),
            1 => Ok(Self::Yes),
            2 => Ok(Self::Granted(Grant {
                principal: read_principal(r)?,
                has_secret: r.bool()?,
                trusted: r.option(|r| r.list(read_digest))?,
            })),
            _ => Err(INVALID),
        })
    }
}

fn write_digest(w: &mut Writer, digest: &Digest) {
    w.bytes.extend_from_slice(digest);
}

fn read_digest(r: &mut Reader<'_>) -> Result<Digest, DecodeError> {
    r.take(size_of::<Digest>())?.try_into().map_err(|_| INVALID)
}

fn read_principal(r: &mut Reader<'_>) -> Result<Principal, DecodeError> {
    Principal::parse(&r.str()?).ok_or(INVALID)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Digest = [7; 32];
    const OTHER: Digest = [9; 32];

    #[test]
    fn stored_requests_of_version_0_are_read() {
        let origin = Origin {
            address: [10, 0, 0, 1].into(),
            forwarded_for: Some(OTHER),
        };
        let resume = [
            &b"\x02\0\0\0\x0810.0.0.1\x01"[..],
            &OTHER,
            b"\x01\0\0\0\0\0\0\0\x05",
        ];
        for (body, request) in [
            (
                &b"\0\0\0\0\x03\0\0\0\x06User:a"[..],
                Request::Witness(NodeId::new(3), Principal::user("a")),
            ),
            (b"\x01", Request::Confirm),
            (
                &resume.concat(),
                Request::Resume(origin, Some(LogIndex::new(5))),
            ),
            (b"\x03", Request::End),
        ] {
            let stored = [&[0][..], &KEY, body].concat();
            assert_eq!(request.encode(&KEY), stored);
            assert_eq!(Request::decode(&stored).unwrap(), (KEY, request));
            assert!(Request::decode(&stored[..stored.len() - 1]).is_err());
        }
    }

    #[test]
    fn stored_responses_of_version_0_are_read() {
        let grant = Grant {
            principal: Principal::user("a"),
            has_secret: true,
            trusted: Some(vec![OTHER]),
        };
        let granted = [&b"\0\x02\0\0\0\x06User:a\x01\x01\0\0\0\x01"[..], &OTHER].concat();
        for (stored, response) in [
            (vec![0, 0], Response::No),
            (vec![0, 1], Response::Yes),
            (granted, Response::Granted(grant)),
        ] {
            assert_eq!(response.encode(), stored);
            assert_eq!(Response::decode(&stored).unwrap(), response);
        }
    }
}
