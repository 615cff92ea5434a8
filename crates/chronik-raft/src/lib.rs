//! The metadata log: openraft behind one small interface.
//!
//! [`RaftNode`] stores the log on disk, runs elections, replicates entries, and applies committed entries to the
//! [`chronik_controller::MetadataImage`] that the rest of the node reads. Maintains I4: each image is a prefix of one
//! history, and contains nothing uncommitted. Supports I15: when an entry is applied, its fence is checked, so that a
//! decision based on an outdated image has no effect. The interface exposes no type of openraft. Out of scope: the
//! controller's decisions, sockets (the caller provides a [`Transport`]), and the rules for which nodes may join.

mod chunks;
mod error;
mod feed;
mod leadership;
mod log;
mod network;
mod node;
mod options;
mod reachability;
mod rpc;
mod snapshots;
mod state_machine;
#[cfg(test)]
mod testing;
mod transport;
mod types;
mod wire;

pub use error::{ProposeError, RaftStartError, ReadBarrierError, RpcError};
pub use feed::{MetadataFeed, MetadataUpdate};
pub use leadership::Leadership;
pub use node::{
    Applied, ForcedQuorum, LogPosition, MemberProgress, MembershipError, QuorumState, RaftNode,
};
pub use options::{RaftOptions, RaftTiming, SnapshotLimits};
pub use rpc::RpcKind;
pub use transport::{NoTransport, RpcClass, Transport, TransportError, TransportFuture};
pub use types::{Address, Member};
pub use wire::{read_member, write_member};
