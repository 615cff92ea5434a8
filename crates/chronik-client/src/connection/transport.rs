//! Transports that carry requests without a socket, for example for the console inside a node.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::Rope;
use chronik_types::{AnyError, NodeId};
use futures_util::stream::{self, StreamExt};
use tokio::sync::mpsc;

use super::Shared;
use crate::ClientError;

/// The length of a frame's size prefix.
const SIZE_BYTES: usize = 4;

/// A replacement for the socket that carries a connection's requests. The transport is responsible for authentication
/// and encryption.
pub trait Transport: fmt::Debug + Send + Sync {
    /// Delivers a request to the node at `addr`, and returns the response. Neither the request nor the response has a
    /// size prefix. An error closes the connection.
    fn call(&self, addr: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>>;

    /// How many requests of one connection are delivered at a time. With more than one, a request can overtake another.
    fn in_flight_max(&self) -> usize {
        1
    }
}

/// Creates a transport for a client inside a node, which reaches the other nodes by their ids.
pub fn node_transport(
    send: impl Fn(NodeId, Bytes) -> Response + Send + Sync + 'static,
) -> Arc<dyn Transport> {
    Arc::new(ByNode(Box::new(send)))
}

type Response = BoxFuture<'static, Result<Bytes, AnyError>>;

struct ByNode(Box<dyn Fn(NodeId, Bytes) -> Response + Send + Sync>);

impl fmt::Debug for ByNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ByNode")
    }
}

impl Transport for ByNode {
    fn call(&self, addr: &str, request: Bytes) -> Response {
        match node_at(addr) {
            Some(node) => self.0(node, request),
            None => Box::pin(std::future::ready(Err("no such node".into()))),
        }
    }
}

/// Returns the pseudo-address of a node. A client with a transport uses this address instead of `host:port`.
#[must_use]
pub fn address_of(node: NodeId) -> String {
    format!("node-{node}:0")
}

/// Parses the node id from an address made by [`address_of`].
#[must_use]
pub fn node_at(addr: &str) -> Option<NodeId> {
    let id = addr.strip_prefix("node-")?.strip_suffix(":0")?;
    id.parse().ok().map(NodeId::new)
}

/// Delivers a connection's requests until one fails.
pub(super) async fn carry(
    transport: Arc<dyn Transport>,
    mut queue: mpsc::UnboundedReceiver<Rope>,
    shared: &Shared,
) -> ClientError {
    let mut responses = stream::poll_fn(|context| queue.poll_recv(context))
        .map(|frame| transport.call(&shared.addr, frame.into_bytes().slice(SIZE_BYTES..)))
        .buffer_unordered(transport.in_flight_max());
    while let Some(response) = responses.next().await {
        let response = match response {
            Ok(response) => response,
            Err(reason) => return shared.closed(reason.to_string()),
        };
        let id = response.first_chunk().copied().map(i32::from_be_bytes);
        match id.and_then(|id| shared.take(id)) {
            // A failed send is ignored, because the caller may have dropped its response future.
            Some(sender) => drop(sender.send(Ok(response))),
            None => return shared.closed("response with an unknown correlation ID".into()),
        }
    }
    shared.closed("closed by the client".into())
}
