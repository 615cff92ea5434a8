//! The transfer of a snapshot to a member in chunks. Each chunk is sent after the response to the previous one, so a
//! large image delays no other message, and a slow link only makes the transfer take longer.
//!
//! ```text
//! chunk:    vote, meta, length of the image u64, CRC-32C of the image u32, offset u64, content
//! response: version u8, the receiver's vote if nothing more is to be sent
//! ```
//! Every chunk identifies its snapshot. A chunk that does not start where the previous one ended is rejected, and
//! its sender starts again at offset 0. This happens when a connection broke, or when two leaders send at the same
//! time. A leader with an earlier term cannot displace the transfer of a leader with a later term.
//! Maintains I14: the length of an image is limited, and memory is allocated only as chunks arrive.
//! Out of scope: writing to disk, which begins once the image is complete.

use bytes::Bytes;
use chronik_types::codec::{DecodeError, Reader, Writer};

use crate::error::RpcError;
use crate::log::crc32c;
use crate::rpc;
use crate::types::{SnapshotMeta, Vote};
use crate::wire;

/// The maximum size of an image, in bytes.
const IMAGE_BYTES_MAX: u64 = 256 << 20;

/// Identifies the snapshot that a chunk belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Head {
    /// The vote of the leader that sends the snapshot.
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    image_len: u64,
    image_crc: u32,
}

impl Head {
    pub(crate) fn new(vote: Vote, meta: SnapshotMeta, image: &[u8]) -> Self {
        Self {
            vote,
            meta,
            image_len: image.len() as u64,
            image_crc: crc32c(image),
        }
    }

    /// Encodes the chunk that starts at `offset`.
    pub(crate) fn encode(&self, offset: u64, content: &[u8]) -> Vec<u8> {
        let mut w = Writer::default();
        wire::write_vote(&mut w, &self.vote);
        wire::write_snapshot_meta(&mut w, &self.meta);
        w.u64(self.image_len);
        w.u32(self.image_crc);
        w.u64(offset);
        w.bytes.extend_from_slice(content);
        w.bytes
    }
}

/// A part of an image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) head: Head,
    offset: u64,
    content: &'a [u8],
}

impl<'a> Chunk<'a> {
    /// Reads what [`Head::encode`] wrote.
    pub(crate) fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(body);
        Ok(Self {
            head: Head {
                vote: wire::read_vote(&mut r)?,
                meta: wire::read_snapshot_meta(&mut r)?,
                image_len: r.u64()?,
                image_crc: r.u32()?,
            },
            offset: r.u64()?,
            content: r.rest(),
        })
    }
}

/// Encodes the response to a chunk. With a vote, the response ends the transfer: either the snapshot is installed, or
/// the receiver does not accept this leader. Without a vote, it requests the next chunk.
pub(crate) fn encode_chunk_response(vote: Option<&Vote>) -> Bytes {
    let mut w = Writer::default();
    w.u8(rpc::VERSION);
    w.option(vote, wire::write_vote);
    w.bytes.into()
}

pub(crate) fn decode_chunk_response(body: &[u8]) -> Result<Option<Vote>, DecodeError> {
    let mut r = rpc::response_body(body)?;
    let vote = r.option(wire::read_vote)?;
    r.end()?;
    Ok(vote)
}

/// The chunks received so far of a snapshot. Only one snapshot is received at a time.
#[derive(Debug, Default)]
pub(crate) struct Assembly(Option<(Head, Vec<u8>)>);

impl Assembly {
    /// Adds the next chunk. Returns the complete image after the last chunk.
    pub(crate) fn take(&mut self, chunk: &Chunk<'_>) -> Result<Option<Bytes>, RpcError> {
        let Chunk {
            head,
            offset,
            content,
        } = chunk;
        if head.image_len > IMAGE_BYTES_MAX {
            return Err(RpcError::UnexpectedChunk("the snapshot is too large"));
        }
        let term = |head: &Head| head.vote.leader_id.term;
        let present = self.0.as_ref().map(|(present, _)| term(present));
        if present > Some(term(head)) {
            return Err(RpcError::UnexpectedChunk(
                "a newer leader is sending a different snapshot",
            ));
        }
        if *offset == 0 {
            self.0 = Some((head.clone(), Vec::new()));
        }
        let image = match &mut self.0 {
            Some((present, image)) if *present == *head && image.len() as u64 == *offset => image,
            _ => {
                return Err(RpcError::UnexpectedChunk(
                    "the chunk does not start where the previous one ended",
                ));
            }
        };
        image.extend_from_slice(content);
        let len = image.len() as u64;
        if len < head.image_len {
            return Ok(None);
        }
        let image = self.0.take().map(|(_, image)| Bytes::from(image));
        let whole = image.filter(|image| len == head.image_len && crc32c(image) == head.image_crc);
        match whole {
            Some(image) => Ok(Some(image)),
            None => Err(RpcError::Malformed(DecodeError::Invalid {
                what: "snapshot checksum",
            })),
        }
    }

    /// Discards the received chunks. Used when the rest of the snapshot will not be sent.
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::{RaftLeaderId as _, RaftVote as _};

    use super::*;
    use crate::types::{Member, StoredMembership};

    const IMAGE: &[u8] = b"an image of some length";

    fn head(term: u64, index: u64, image: &[u8]) -> Head {
        let leader = openraft::impls::leader_id_std::LeaderId::new(term, Member::from(1));
        let meta = SnapshotMeta {
            last_log_id: Some(wire::log_id(term, index)),
            last_membership: StoredMembership::default(),
        };
        Head::new(Vote::from_leader_id(leader, true), meta, image)
    }

    /// Encodes a part of the image as a chunk, decodes it, and passes it to the assembly.
    fn send(
        to: &mut Assembly,
        head: &Head,
        part: std::ops::Range<usize>,
    ) -> Result<Option<Bytes>, RpcError> {
        let body = head.encode(part.start as u64, &IMAGE[part]);
        to.take(&Chunk::decode(&body).expect("it reads back"))
    }

    fn is_unexpected_chunk(result: &Result<Option<Bytes>, RpcError>) -> bool {
        matches!(result, Err(RpcError::UnexpectedChunk(_)))
    }

    #[test]
    fn an_image_is_whole_with_its_last_chunk() {
        let mut assembly = Assembly::default();
        let head = head(2, 7, IMAGE);
        assert_eq!(send(&mut assembly, &head, 0..9), Ok(None));
        assert_eq!(send(&mut assembly, &head, 9..18), Ok(None));
        let whole = send(&mut assembly, &head, 18..IMAGE.len());
        assert_eq!(whole, Ok(Some(Bytes::from_static(IMAGE))));
        assert!(is_unexpected_chunk(&send(&mut assembly, &head, 9..18)));
    }

    #[test]
    fn an_out_of_order_chunk_is_rejected_and_a_transfer_can_restart() {
        let mut assembly = Assembly::default();
        let first = head(2, 7, IMAGE);
        assert!(is_unexpected_chunk(&send(&mut assembly, &first, 9..18)));
        assert_eq!(send(&mut assembly, &first, 0..9), Ok(None));
        // A chunk was lost, was sent twice, or belongs to another snapshot.
        assert!(is_unexpected_chunk(&send(&mut assembly, &first, 10..18)));
        assert!(is_unexpected_chunk(&send(&mut assembly, &first, 8..18)));
        let second = head(2, 8, IMAGE);
        assert!(is_unexpected_chunk(&send(&mut assembly, &second, 9..18)));
        // A chunk at offset 0 replaces the transfer in progress.
        assert_eq!(send(&mut assembly, &second, 0..9), Ok(None));
        assert!(is_unexpected_chunk(&send(&mut assembly, &first, 9..18)));
        let whole = send(&mut assembly, &second, 9..IMAGE.len());
        assert_eq!(whole, Ok(Some(Bytes::from_static(IMAGE))));
    }

    #[test]
    fn a_leader_of_an_earlier_term_does_not_displace_a_transfer_in_progress() {
        let mut assembly = Assembly::default();
        let later = head(3, 7, IMAGE);
        assert_eq!(send(&mut assembly, &later, 0..9), Ok(None));
        let earlier = head(2, 9, IMAGE);
        assert!(is_unexpected_chunk(&send(&mut assembly, &earlier, 0..9)));
        assert!(send(&mut assembly, &later, 9..IMAGE.len()).is_ok_and(|whole| whole.is_some()));
    }

    #[test]
    fn an_image_that_is_damaged_or_too_long_is_refused() {
        let mut assembly = Assembly::default();
        let other = head(2, 7, b"an image of other bytes");
        let damaged = send(&mut assembly, &other, 0..IMAGE.len());
        assert!(
            matches!(damaged, Err(RpcError::Malformed(_))),
            "{damaged:?}"
        );
        let long = Head {
            image_len: IMAGE_BYTES_MAX + 1,
            ..head(2, 7, IMAGE)
        };
        assert!(is_unexpected_chunk(&send(&mut assembly, &long, 0..9)));
    }

    #[test]
    fn chunk_responses_read_back() {
        let vote = head(4, 1, IMAGE).vote;
        for vote in [None, Some(vote)] {
            assert_eq!(
                decode_chunk_response(&encode_chunk_response(vote.as_ref())),
                Ok(vote)
            );
        }
    }
}
