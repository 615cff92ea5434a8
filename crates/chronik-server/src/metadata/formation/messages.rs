//! The messages that voters exchange before a cluster exists, and their encoding.
//!
//! ```text
//! introduction: member, cluster id (option), whether it has state, voters (list of node i32, address)
//! form:         initiator, cluster id 16 bytes, members (list of member, address)
//! ```

use std::collections::BTreeMap;

use chronik_raft::{Address, Member, read_member, write_member};
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{ClusterId, CollectBTree};

use super::Voter;

/// A voter's description of itself, sent before a cluster exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Introduction {
    pub(super) member: Member,
    pub(super) cluster_id: Option<ClusterId>,
    /// Whether the voter's metadata log has any entries or a snapshot. A stored vote alone does not count.
    pub(super) has_state: bool,
    pub(super) voters: Vec<Voter>,
}

/// The proposal of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Form {
    pub(super) initiator: Member,
    pub(super) cluster_id: ClusterId,
    pub(super) members: BTreeMap<Member, Address>,
}

impl Introduction {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        write_member(&mut w, &self.member);
        w.option(self.cluster_id, |w, id| w.uuid(id.get()));
        w.bool(self.has_state);
        w.list(self.voters.iter(), |w, voter| {
            w.node(voter.node_id);
            w.str(&voter.address);
        });
        w.bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let introduction = Self {
            member: read_member(&mut r)?,
            cluster_id: r.option(|r| Ok(ClusterId::new(r.uuid()?)))?,
            has_state: r.bool()?,
            voters: r.list(|r| {
                Ok(Voter {
                    node_id: r.node()?,
                    address: r.str()?,
                })
            })?,
        };
        r.end()?;
        Ok(introduction)
    }
}

impl Form {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        write_member(&mut w, &self.initiator);
        w.uuid(self.cluster_id.get());
        w.list(self.members.iter(), |w, (member, address)| {
            write_member(w, member);
            w.str(&address.0);
        });
        w.bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let form = Self {
            initiator: read_member(&mut r)?,
            cluster_id: ClusterId::new(r.uuid()?),
            members: r
                .list(|r| Ok((read_member(r)?, Address(r.str()?))))?
                .into_iter()
                .collect_btree(),
        };
        r.end()?;
        Ok(form)
    }
}
