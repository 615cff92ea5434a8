//! The wire format of Raft's messages.
//!
//! ```text
//! request:  version u8, cluster id 16 bytes (zero while unknown), from member, to member,
//!           CRC-32C of the body u32, body
//!           In version 1 the body begins with the sender's history.
//! response: version u8, body
//! ```
//! Every request names its cluster, sender and receiver, and each member includes its directory id. A request for
//! another data directory of this node, or for another cluster, is rejected.

use bytes::Bytes;
use chronik_controller::History;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{ClusterId, Uuid};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::error::RpcError;
use crate::log::crc32c;
use crate::types::{LogId, Member, TypeConfig, Vote};
use crate::wire;

pub(crate) const VERSION: u8 = 0;
/// The version of a request that carries the sender's [`History`], which is used to detect forked logs. Used from level
/// 21 of `chronik.version`.
const WITH_HISTORY: u8 = 1;

/// The type of a request, which the transport carries separately from the bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RpcKind {
    /// Entries, or a heartbeat.
    Append,
    /// A candidate requests a vote.
    Vote,
    /// A follower checks whether it would get a vote.
    PreVote,
    /// A leader transfers its leadership to another member.
    TransferLeader,
    /// Notifies a member of an entry that it had acknowledged and no longer has. Without an entry, the request is a
    /// probe, and the member just responds.
    LostEntries,
    /// A part of a snapshot.
    SnapshotChunk,
    /// Requests a member's [`History`], and whether it is a leader in contact with a majority. Used from level 21 of
    /// `chronik.version`.
    History,
}

impl RpcKind {
    /// All request types.
    pub const ALL: [Self; 7] = [
        Self::Append,
        Self::Vote,
        Self::PreVote,
        Self::TransferLeader,
        Self::LostEntries,
        Self::SnapshotChunk,
        Self::History,
    ];

    /// The type's code on the wire. Codes are never reused, and 3 is reserved.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Append => 0,
            Self::Vote => 1,
            Self::PreVote => 2,
            Self::TransferLeader => 4,
            Self::LostEntries => 5,
            Self::SnapshotChunk => 6,
            Self::History => 7,
        }
    }

    /// Returns the type with this code, if there is one.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// The cluster, sender and receiver of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope {
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) from: Member,
    pub(crate) to: Member,
}

impl Envelope {
    pub(crate) fn seal(&self, history: Option<&History>, body: &[u8]) -> Bytes {
        let mut checked = Writer::default();
        history.inspect(|history| history.write(&mut checked));
        checked.bytes.extend_from_slice(body);
        let body = &checked.bytes;
        let mut w = Writer::default();
        w.u8(history.map_or(VERSION, |_| WITH_HISTORY));
        w.uuid(self.cluster_id.map_or(Uuid::ZERO, ClusterId::get));
        wire::write_member(&mut w, &self.from);
        wire::write_member(&mut w, &self.to);
        w.u32(crc32c(body));
        w.bytes.extend_from_slice(body);
        w.bytes.into()
    }

    /// Validates a request that `me` has received, and returns its sender, the sender's history and the body.
    pub(crate) fn open<'a>(
        message: &'a [u8],
        me: &Member,
        cluster_id: Option<ClusterId>,
    ) -> Result<(Member, Option<History>, &'a [u8]), RpcError> {
        let mut r = Reader::new(message);
        let mut read = || -> Result<_, DecodeError> {
            let version = r.u8()?;
            if version > WITH_HISTORY {
                return Err(DecodeError::UnsupportedVersion {
                    what: "a Raft message",
                    version,
                    newest: WITH_HISTORY,
                });
            }
            let cluster = r.uuid()?;
            let from = wire::read_member(&mut r)?;
            let to = wire::read_member(&mut r)?;
            Ok((version, cluster, from, to, r.u32()?))
        };
        let (version, cluster, from, to, crc) = read().map_err(RpcError::Malformed)?;
        let body = r.rest();
        if to != *me {
            return Err(RpcError::Misdirected(format!(
                "it is for {to}, but this is {me}"
            )));
        }
        if let Some(ours) = cluster_id
            && !cluster.is_zero()
            && ours.get() != cluster
        {
            return Err(RpcError::Misdirected(format!(
                "it is for cluster {cluster}, but this is cluster {ours}"
            )));
        }
        if crc32c(body) != crc {
            return Err(RpcError::Malformed(DecodeError::Invalid {
                what: "Raft message checksum",
            }));
        }
        let mut r = Reader::new(body);
        let history = (version == WITH_HISTORY)
            .then(|| History::read(&mut r))
            .transpose();
        Ok((from, history.map_err(RpcError::Malformed)?, r.rest()))
    }
}

pub(crate) type AppendRequest = AppendEntriesRequest<TypeConfig>;

/// The response to an append. It has no conflict hint, so a leader finds the matching entry by binary search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AppendResponse {
    /// All entries are durable.
    Success,
    /// The receiver's log lacks the entry that precedes the request's first entry.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

pub(crate) fn encode_append(request: &AppendRequest) -> Vec<u8> {
    let mut w = Writer::default();
    wire::write_vote(&mut w, &request.vote);
    wire::write_optional_log_id(&mut w, request.prev_log_id.as_ref());
    wire::write_optional_log_id(&mut w, request.leader_commit.as_ref());
    w.list(request.entries.iter(), wire::write_entry);
    w.bytes
}

pub(crate) fn decode_append(body: &[u8]) -> Result<AppendRequest, DecodeError> {
    let mut r = Reader::new(body);
    let request = AppendEntriesRequest {
        vote: wire::read_vote(&mut r)?,
        prev_log_id: wire::read_optional_log_id(&mut r)?,
        leader_commit: wire::read_optional_log_id(&mut r)?,
        entries: r.list(wire::read_entry)?,
    };
    r.end()?;
    Ok(request)
}

pub(crate) fn encode_append_response(response: &AppendResponse) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    match response {
        AppendResponse::Success => w.u8(0),
        AppendResponse::Conflict => w.u8(2),
        AppendResponse::HigherVote(vote) => {
            w.u8(3);
            wire::write_vote(&mut w, vote);
        }
    }
    w.bytes.into()
}

pub(crate) fn decode_append_response(body: &[u8]) -> Result<AppendResponse, DecodeError> {
    let mut r = response_body(body)?;
    let response = match r.u8()? {
        0 => AppendResponse::Success,
        // Code 1 stands for a partial success, which no release has sent.
        2 => AppendResponse::Conflict,
        3 => AppendResponse::HigherVote(wire::read_vote(&mut r)?),
        _ => {
            return Err(DecodeError::Invalid {
                what: "Raft response",
            });
        }
    };
    r.end()?;
    Ok(response)
}

pub(crate) fn encode_vote(request: &VoteRequest<TypeConfig>) -> Vec<u8> {
    let mut w = Writer::default();
    wire::write_vote(&mut w, &request.vote);
    wire::write_optional_log_id(&mut w, request.last_log_id.as_ref());
    w.bool(request.leadership_transfer_from.is_some());
    w.bytes
}

/// Decodes a vote request. For a leadership transfer, openraft needs the vote of the leader that hands over, but the
/// wire format has only a flag. If the flag is set, the receiver's `own_vote` is used instead, provided that it is from
/// the term before the candidate's. That vote names the right leader, because a term has only one.
pub(crate) fn decode_vote(
    body: &[u8],
    own_vote: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let mut r = Reader::new(body);
    let mut request = VoteRequest::<TypeConfig>::new(
        wire::read_vote(&mut r)?,
        wire::read_optional_log_id(&mut r)?,
    );
    let is_transfer = r.bool()?;
    let previous_term = request.vote.leader_id.term.checked_sub(1);
    request.leadership_transfer_from =
        own_vote.filter(|vote| is_transfer && Some(vote.leader_id.term) == previous_term);
    r.end()?;
    Ok(request)
}

pub(crate) fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    wire::write_vote(&mut w, &response.vote);
    w.bool(response.vote_granted);
    wire::write_optional_log_id(&mut w, response.last_log_id.as_ref());
    w.bytes.into()
}

pub(crate) fn decode_vote_response(body: &[u8]) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    let mut r = response_body(body)?;
    let vote = wire::read_vote(&mut r)?;
    let granted = r.bool()?;
    let last = wire::read_optional_log_id(&mut r)?;
    r.end()?;
    Ok(VoteResponse::new(vote, last, granted))
}

pub(crate) fn encode_transfer(request: &TransferLeaderRequest<TypeConfig>) -> Vec<u8> {
    let mut w = Writer::default();
    wire::write_vote(&mut w, request.from_leader());
    wire::write_member(&mut w, request.to_node_id());
    wire::write_optional_log_id(&mut w, request.last_log_id());
    w.bytes
}

pub(crate) fn decode_transfer(
    body: &[u8],
) -> Result<TransferLeaderRequest<TypeConfig>, DecodeError> {
    let mut r = Reader::new(body);
    let vote = wire::read_vote(&mut r)?;
    let to = wire::read_member(&mut r)?;
    let last = wire::read_optional_log_id(&mut r)?;
    r.end()?;
    Ok(TransferLeaderRequest::new(vote, to, last))
}

pub(crate) fn encode_transfer_response(response: &TransferLeaderResponse<TypeConfig>) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    match response {
        Ok(()) => w.u8(0),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            w.u8(1);
            wire::write_vote(&mut w, expected);
            wire::write_vote(&mut w, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            w.u8(2);
            wire::write_optional_log_id(&mut w, expected.as_ref());
            wire::write_optional_log_id(&mut w, actual.as_ref());
        }
    }
    w.bytes.into()
}

pub(crate) fn decode_transfer_response(
    body: &[u8],
) -> Result<TransferLeaderResponse<TypeConfig>, DecodeError> {
    let mut r = response_body(body)?;
    let response = match r.u8()? {
        0 => Ok(()),
        1 => Err(TransferLeaderError::VoteChanged {
            expected: wire::read_vote(&mut r)?,
            actual: wire::read_vote(&mut r)?,
        }),
        2 => Err(TransferLeaderError::LogNotFlushed {
            expected: wire::read_optional_log_id(&mut r)?,
            actual: wire::read_optional_log_id(&mut r)?,
        }),
        _ => {
            return Err(DecodeError::Invalid {
                what: "Raft response",
            });
        }
    };
    r.end()?;
    Ok(response)
}

/// Encodes the last entry that a member is known to have had.
pub(crate) fn encode_lost_entries(had: Option<&LogId>) -> Vec<u8> {
    let mut w = Writer::default();
    wire::write_optional_log_id(&mut w, had);
    w.bytes
}

pub(crate) fn decode_lost_entries(body: &[u8]) -> Result<Option<LogId>, DecodeError> {
    let mut r = Reader::new(body);
    let had = wire::read_optional_log_id(&mut r)?;
    r.end()?;
    Ok(had)
}

pub(crate) fn encode_history_response(history: Option<&History>, leads_majority: bool) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    w.option(history, |w, history| history.write(w));
    w.bool(leads_majority);
    w.bytes.into()
}

pub(crate) fn decode_history_response(body: &[u8]) -> Result<(Option<History>, bool), DecodeError> {
    let mut r = response_body(body)?;
    let response = (r.option(History::read)?, r.bool()?);
    r.end()?;
    Ok(response)
}

/// Checks the version of a response, and returns a reader of its body.
pub(crate) fn response_body(body: &[u8]) -> Result<Reader<'_>, DecodeError> {
    let mut r = Reader::new(body);
    let version = r.u8()?;
    if version > VERSION {
        return Err(DecodeError::UnsupportedVersion {
            what: "a Raft response",
            version,
            newest: VERSION,
        });
    }
    Ok(r)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_messages_with_a_history_are_read_and_written_unchanged() {
        let response = b"\0\x01\0\0\0\0\0\0\0\x1e\0\0\0\0\x01";
        let (history, leads) = decode_history_response(response).unwrap();
        assert_eq!(
            encode_history_response(history.as_ref(), leads),
            response[..]
        );
        let body = [&response[2..14], b"body"].concat();
        let stored = [&[1][..], &[0; 56], &crc32c(&body).to_be_bytes(), &body].concat();
        let from = Member::from(0);
        let to = Member::from(0);
        assert_eq!(
            Envelope {
                cluster_id: None,
                from,
                to
            }
            .seal(history.as_ref(), b"body"),
            stored
        );
        assert_eq!(
            Envelope::open(&stored, &to, None).unwrap(),
            (from, history, &b"body"[..])
        );
    }

    #[test]
    fn the_flag_of_a_leadership_transfer_lifts_only_the_lease_of_the_previous_leader() {
        let leader = |term| Some(Vote::new_committed(term, Member::from(1)));
        let mut request = VoteRequest::new(Vote::new(8, Member::from(2)), None);
        let ordinary = encode_vote(&request);
        request.leadership_transfer_from = leader(7);
        let transfer = encode_vote(&request);
        assert_eq!(transfer, [&ordinary[..ordinary.len() - 1], &[1]].concat());
        assert_eq!(decode_vote(&transfer, leader(7)).unwrap(), request);
        for (body, term) in [(&ordinary, 7), (&transfer, 6), (&transfer, 8)] {
            let decoded = decode_vote(body, leader(term)).unwrap();
            assert_eq!(decoded.leadership_transfer_from, None);
        }
    }
}
