//! The transport of Raft's messages, which the server or a simulation provides.
//!
//! Out of scope: the meaning of the bytes. Each request itself names its sender, receiver and cluster, and the receiver
//! rejects a request that is not addressed to it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;

use crate::rpc::RpcKind;
use crate::types::{Address, Member};

/// The pending response to a request.
pub type TransportFuture = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send>>;

/// The channel of a request. Each peer has one connection per channel, so that requests on different channels do not
/// wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RpcClass {
    /// Votes, heartbeats and read barriers.
    Heartbeat,
    /// Entries.
    Append,
    /// Snapshots.
    Snapshot,
}

/// Why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransportError {
    /// The member cannot be reached, so an immediate retry is pointless.
    Unreachable(String),
    /// The connection failed while the request was in flight.
    Interrupted(String),
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) => write!(f, "unreachable: {why}"),
            Self::Interrupted(why) => write!(f, "interrupted: {why}"),
        }
    }
}

impl std::error::Error for TransportError {}

/// Carries messages to members.
///
/// The receiving side must pass the requests of one channel to [`crate::RaftNode::handle_rpc`] in the order in which
/// they were sent, and poll each returned future before it starts the next request. It sends each response as soon as
/// it is ready, so that appends are pipelined. The transport needs no timeout of its own, because the caller drops the
/// future when it times out.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// Sends a request; the future resolves to the response.
    fn call(
        &self,
        to: &Member,
        address: &Address,
        class: RpcClass,
        kind: RpcKind,
        message: Bytes,
    ) -> TransportFuture;
}

/// The transport of a node without peers, on which every call fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn call(
        &self,
        to: &Member,
        _address: &Address,
        _class: RpcClass,
        _kind: RpcKind,
        _message: Bytes,
    ) -> TransportFuture {
        let why = format!("this node has no internal listener to reach {to}");
        Box::pin(std::future::ready(Err(TransportError::Unreachable(why))))
    }
}
