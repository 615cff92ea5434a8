//! The peer messages about console sessions.
//!
//! ```text
//! request:  version u8, key [32], kind u8, then
//!   0 hold    node i32, grant, source, option of an expiry i64, origin, option of a metadata index u64
//!   1 resume  origin, option of a metadata index u64
//!   2 end
//!   3 hold a single sign-on: as 0, then account, renewal
//!   4 refreshed  renewal, option of a principal with groups
//!   5 claim   holder i32, generation u32
//! response: version u8, kind u8, then
//!   0 no | 1 yes | 2 granted: grant | 3 granted to a single sign-on: grant, account | 4 overdue
//!
//! grant:    principal with groups, has secret bool, option of a list of trusted entries [32]
//! source:   0 external | 1 SCRAM: user string, mechanism u8, option of a stored key as a list of u8
//!           | 2 delegation token: id string
//! origin:   address string, option of a forwarded address [32]
//! account:  display name string, is renewable bool
//! renewal:  subject string, option of a refresh token as a list of u8, generation u32, interval in ms u32,
//!           list of holders i32
//! ```
//! Kinds 3 and above need level 19 of `chronik.version`. From level 22, a renewal may begin with an empty string, which
//! is never a valid subject. Two bools then follow. The first says whether the provider's UserInfo response had a name
//! or an email address. The second says whether that response had the groups.

use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{ScramMechanism, SecretBytes};
use chronik_security::sasl::CredentialSource;
use chronik_security::sessions::{
    Account, Claim, Digest, Grant, Origin, Refreshed, Renewal, Session, UserInfoParts,
};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LogIndex, Principal, Timestamp};

use crate::broker::message_format::MessageFormat;

const FORMAT: MessageFormat = MessageFormat {
    what: "a session message",
    version: 0,
};
const INVALID: DecodeError = DecodeError::Invalid { what: FORMAT.what };

/// A request to a holder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// Stores the session.
    Hold(Box<Session>),
    /// Validates the session for a request from the given origin. The holder must use metadata that is at least as new
    /// as the given index.
    Resume(Origin, Option<LogIndex>),
    /// Removes the session.
    End,
    /// Applies the result of another holder's refresh.
    Refreshed(Box<Refreshed>),
    /// Reserves the next refresh for the holder in the claim.
    Claim(Claim),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Response {
    No,
    Yes,
    Granted(Grant),
    /// The provider must confirm the session first, so the caller should retry.
    Overdue,
}

impl Request {
    pub(super) fn encode(&self, key: &Digest) -> Bytes {
        FORMAT.encode(|w| {
            write_digest(w, key);
            match self {
                Self::Hold(session) => {
                    let sign_on = session.grant.account.as_ref().zip(session.renewal.as_ref());
                    w.u8(if sign_on.is_some() { 3 } else { 0 });
                    w.node(session.node);
                    write_grant(w, &session.grant);
                    write_source(w, &session.source);
                    w.option(session.expiry.map(Timestamp::as_millis), Writer::i64);
                    write_origin(w, &session.origin);
                    w.option(session.applied.map(LogIndex::get), Writer::u64);
                    if let Some((account, renewal)) = sign_on {
                        write_account(w, account);
                        write_renewal(w, renewal);
                    }
                }
                Self::Resume(origin, applied) => {
                    w.u8(1);
                    write_origin(w, origin);
                    w.option(applied.map(LogIndex::get), Writer::u64);
                }
                Self::End => w.u8(2),
                Self::Claim(claim) => {
                    w.u8(5);
                    w.node(claim.holder);
                    w.u32(claim.generation);
                }
                Self::Refreshed(result) => {
                    w.u8(4);
                    write_renewal(w, &result.renewal);
                    w.option(result.confirmed.as_ref(), |w, principal| {
                        principal.write_with_groups(w)
                    });
                }
            }
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Digest, Self), DecodeError> {
        FORMAT.decode(bytes, |r| {
            let key = read_digest(r)?;
            let request = match r.u8()? {
                0 => Self::Hold(Box::new(read_session(r)?)),
                1 => Self::Resume(read_origin(r)?, r.option(Reader::u64)?.map(LogIndex::new)),
                2 => Self::End,
                3 => {
                    let mut session = read_session(r)?;
                    session.grant.account = Some(read_account(r)?);
                    session.renewal = Some(read_renewal(r)?);
                    Self::Hold(Box::new(session))
                }
                4 => Self::Refreshed(Box::new(Refreshed {
                    renewal: read_renewal(r)?,
                    confirmed: r.option(Principal::read_with_groups)?,
                })),
                5 => Self::Claim(Claim {
                    holder: r.node()?,
                    generation: r.u32()?,
                }),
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
                w.u8(if grant.account.is_some() { 3 } else { 2 });
                write_grant(w, grant);
                if let Some(account) = &grant.account {
                    write_account(w, account);
                }
            }
            Self::Overdue => w.u8(4),
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        FORMAT.decode(bytes, |r| match r.u8()? {
            0 => Ok(Self::No),
            1 => Ok(Self::Yes),
            2 => Ok(Self::Granted(read_grant(r)?)),
            3 => {
                let mut grant = read_grant(r)?;
                grant.account = Some(read_account(r)?);
                Ok(Self::Granted(grant))
            }
            4 => Ok(Self::Overdue),
            _ => Err(INVALID),
        })
    }
}

fn read_session(r: &mut Reader<'_>) -> Result<Session, DecodeError> {
    Ok(Session {
        node: r.node()?,
        grant: read_grant(r)?,
        source: read_source(r)?,
        expiry: r.option(Reader::i64)?.map(Timestamp::from_millis),
        origin: read_origin(r)?,
        applied: r.option(Reader::u64)?.map(LogIndex::new),
        renewal: None,
    })
}

fn write_account(w: &mut Writer, account: &Account) {
    w.str(&account.display_name);
    w.bool(account.is_renewable);
}

fn read_account(r: &mut Reader<'_>) -> Result<Account, DecodeError> {
    Ok(Account {
        display_name: r.str()?,
        is_renewable: r.bool()?,
    })
}

fn write_renewal(w: &mut Writer, renewal: &Renewal) {
    if let Some(parts) = renewal.user_info {
        w.str("");
        w.bool(parts.person);
        w.bool(parts.groups);
    }
    w.str(&renewal.subject);
    w.option(renewal.refresh_token.as_ref(), write_secret);
    w.u32(renewal.generation);
    w.u32(u32::try_from(renewal.interval.as_millis()).expect("the setting allows three minutes"));
    w.list(renewal.holders.iter().copied(), Writer::node);
}

fn read_renewal(r: &mut Reader<'_>) -> Result<Renewal, DecodeError> {
    let mut subject = r.str()?;
    let mut user_info = None;
    if subject.is_empty() {
        user_info = Some(UserInfoParts {
            person: r.bool()?,
            groups: r.bool()?,
        });
        subject = r.str()?;
    }
    Ok(Renewal {
        subject,
        user_info,
        refresh_token: r.option(read_secret)?,
        generation: r.u32()?,
        interval: Duration::from_millis(r.u32()?.into()),
        holders: r.list(Reader::node)?,
    })
}

fn write_secret(w: &mut Writer, secret: &SecretBytes) {
    w.list(secret.0.iter().copied(), Writer::u8);
}

fn read_secret(r: &mut Reader<'_>) -> Result<SecretBytes, DecodeError> {
    r.list(Reader::u8).map(SecretBytes)
}

fn write_digest(w: &mut Writer, digest: &Digest) {
    w.bytes.extend_from_slice(digest);
}

fn read_digest(r: &mut Reader<'_>) -> Result<Digest, DecodeError> {
    r.take(size_of::<Digest>())?.try_into().map_err(|_| INVALID)
}

fn write_grant(w: &mut Writer, grant: &Grant) {
    grant.principal.write_with_groups(w);
    w.bool(grant.has_secret);
    w.option(grant.trusted.as_ref(), |w, all| {
        w.list(all.iter(), write_digest);
    });
}

fn read_grant(r: &mut Reader<'_>) -> Result<Grant, DecodeError> {
    Ok(Grant {
        principal: Principal::read_with_groups(r)?,
        has_secret: r.bool()?,
        trusted: r.option(|r| r.list(read_digest))?,
        account: None,
    })
}

fn write_source(w: &mut Writer, source: &CredentialSource) {
    match source {
        CredentialSource::External => w.u8(0),
        CredentialSource::Scram(user, mechanism, key) => {
            w.u8(1);
            w.str(user);
            w.u8(*mechanism as u8);
            w.option(key.as_ref(), write_secret);
        }
        CredentialSource::DelegationToken(id) => {
            w.u8(2);
            w.str(id);
        }
    }
}

fn read_source(r: &mut Reader<'_>) -> Result<CredentialSource, DecodeError> {
    match r.u8()? {
        0 => Ok(CredentialSource::External),
        1 => Ok(CredentialSource::Scram(
            r.str()?,
            ScramMechanism::from_code(r.u8()?.cast_signed()).ok_or(INVALID)?,
            r.option(read_secret)?,
        )),
        2 => Ok(CredentialSource::DelegationToken(r.str()?)),
        _ => Err(INVALID),
    }
}

fn write_origin(w: &mut Writer, origin: &Origin) {
    w.str(&origin.address.to_string());
    w.option(origin.forwarded_for.as_ref(), write_digest);
}

fn read_origin(r: &mut Reader<'_>) -> Result<Origin, DecodeError> {
    Ok(Origin {
        address: r.str()?.parse().map_err(|_| INVALID)?,
        forwarded_for: r.option(read_digest)?,
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::NodeId;

    use super::*;

    const KEY: Digest = [7; 32];
    const OTHER: Digest = [9; 32];

    fn grant() -> (Vec<u8>, Grant) {
        let grant = Grant {
            principal: Principal::user("a"),
            has_secret: true,
            trusted: Some(vec![OTHER]),
            account: None,
        };
        let stored = [&b"\0\0\0\x06User:a\x01\x01\0\0\0\x01"[..], &OTHER].concat();
        (stored, grant)
    }

    #[test]
    fn stored_requests_of_version_0_are_read() {
        let origin = Origin {
            address: [10, 0, 0, 1].into(),
            forwarded_for: Some(OTHER),
        };
        let five = &b"\x01\0\0\0\0\0\0\0\x05"[..];
        let applied = Some(LogIndex::new(5));
        let tail = [&b"\0\0\0\x0810.0.0.1\x01"[..], &OTHER, five].concat();
        let hold = |stored: &[u8], source| {
            let session = Session {
                node: NodeId::new(3),
                grant: grant().1,
                source,
                expiry: Some(Timestamp::from_millis(5)),
                origin: origin.clone(),
                applied,
                renewal: None,
            };
            let body = [&b"\0\0\0\0\x03"[..], &grant().0, stored, five, &tail].concat();
            (body, Request::Hold(Box::new(session)))
        };
        let key = Some(SecretBytes(vec![8]));
        let scram = CredentialSource::Scram("a".into(), ScramMechanism::Sha512, key);
        let resume = Request::Resume(origin.clone(), applied);
        for (body, request) in [
            hold(b"\0", CredentialSource::External),
            hold(b"\x01\0\0\0\x01a\x02\x01\0\0\0\x01\x08", scram),
            hold(
                b"\x02\0\0\0\x01t",
                CredentialSource::DelegationToken("t".into()),
            ),
            ([&[1][..], &tail].concat(), resume),
            (vec![2], Request::End),
        ] {
            let stored = [&[0][..], &KEY, &body].concat();
            assert_eq!(request.encode(&KEY), stored);
            assert_eq!(Request::decode(&stored).unwrap(), (KEY, request));
            assert!(Request::decode(&stored[..stored.len() - 1]).is_err());
        }
    }

    #[test]
    fn stored_messages_of_a_single_sign_on_are_read() {
        let (stored_grant, mut grant) = grant();
        let stored_account = &b"\0\0\0\x01A\x01"[..];
        grant.account = Some(Account {
            display_name: "A".into(),
            is_renewable: true,
        });
        let stored_renewal =
            &b"\0\0\0\x01s\x01\0\0\0\x01t\0\0\0\x07\0\0\x01\0\0\0\0\x01\0\0\0\x03"[..];
        let renewal = Renewal {
            subject: "s".into(),
            user_info: None,
            refresh_token: Some(SecretBytes(b"t".into())),
            generation: 7,
            interval: Duration::from_millis(256),
            holders: vec![NodeId::new(3)],
        };
        let session = Session {
            node: NodeId::new(3),
            grant: grant.clone(),
            source: CredentialSource::External,
            expiry: None,
            origin: Origin {
                address: [10, 0, 0, 1].into(),
                forwarded_for: None,
            },
            applied: None,
            renewal: Some(renewal.clone()),
        };
        let hold = [
            &b"\x03\0\0\0\x03"[..],
            &stored_grant,
            b"\0\0\0\0\0\x0810.0.0.1\0\0",
            stored_account,
            stored_renewal,
        ];
        let refreshed = Refreshed {
            renewal,
            confirmed: Some(Principal::oidc("a")),
        };
        let mut with_user_info = refreshed.clone();
        with_user_info.renewal.user_info = Some(UserInfoParts {
            person: true,
            groups: false,
        });
        for (body, request) in [
            (
                [
                    &[4, 0, 0, 0, 0, 1, 0],
                    stored_renewal,
                    b"\x01\0\0\0\x06Oidc:a",
                ]
                .concat(),
                Request::Refreshed(Box::new(with_user_info)),
            ),
            (
                b"\x05\0\0\0\x03\0\0\0\x07".to_vec(),
                Request::Claim(Claim {
                    holder: NodeId::new(3),
                    generation: 7,
                }),
            ),
            (hold.concat(), Request::Hold(Box::new(session))),
            (
                [&[4], stored_renewal, b"\x01\0\0\0\x06Oidc:a"].concat(),
                Request::Refreshed(Box::new(refreshed)),
            ),
        ] {
            let stored = [&[0][..], &KEY, &body].concat();
            assert_eq!(request.encode(&KEY), stored);
            assert_eq!(Request::decode(&stored).unwrap(), (KEY, request));
        }
        for (stored, response) in [
            (
                [&[0, 3][..], &stored_grant, stored_account].concat(),
                Response::Granted(grant),
            ),
            (vec![0, 4], Response::Overdue),
        ] {
            assert_eq!(response.encode(), stored);
            assert_eq!(Response::decode(&stored).unwrap(), response);
        }
    }

    #[test]
    fn stored_responses_of_version_0_are_read() {
        let (stored, grant) = grant();
        for (stored, response) in [
            (vec![0, 0], Response::No),
            (vec![0, 1], Response::Yes),
            ([&[0, 2][..], &stored].concat(), Response::Granted(grant)),
        ] {
            assert_eq!(response.encode(), stored);
            assert_eq!(Response::decode(&stored).unwrap(), response);
        }
    }
}
