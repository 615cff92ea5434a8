//! A connection that tests the link to a peer with one request at a time, and reports the kind of failure.

use std::time::Duration;

use bytes::Bytes;
use chronik_types::{LinkFailure, NodeId};
use tokio::io::BufReader;
use tokio::time::timeout;

use super::frame;
use super::resolver::ConnectError;
use super::transport::Stream;
use super::{Channel, PeerApiKey, Peers, link};

/// A connection for link probes. It cannot be used again after a failure.
pub(crate) struct ProbeConnection {
    stream: BufReader<Stream>,
    peer: link::Counterpart,
    response_timeout: Duration,
}

impl ProbeConnection {
    /// Connects to a node. If the TCP connection succeeds but the handshake times out, the failure is reported as
    /// [`LinkFailure::LargePackets`]. A timeout in [`Self::call`] is reported in the same way. The caller must still
    /// confirm that diagnosis by checking that small packets arrive.
    pub(crate) async fn open(
        peers: &Peers,
        node: NodeId,
        channel: Channel,
        response_timeout: Duration,
    ) -> Result<Self, LinkFailure> {
        let address = peers.address(node).ok_or(LinkFailure::Lookup)?;
        let socket = peers
            .resolver()
            .connect(&address)
            .await
            .map_err(|error| error.failure)?;
        let stream = timeout(
            response_timeout,
            link::introduce(&peers.caller, socket, node, &address, channel),
        )
        .await;
        let (stream, peer) = stream
            .map_err(|_| LinkFailure::LargePackets)?
            .map_err(|error| error.failure)?;
        Ok(Self {
            stream: frame::buffered(stream),
            peer,
            response_timeout,
        })
    }

    pub(crate) async fn call(&mut self, body: &Bytes) -> Result<Bytes, LinkFailure> {
        let exchange = async {
            frame::write_request(&mut self.stream, PeerApiKey::Probe.code(), 0, body).await?;
            self.peer.read_response(&mut self.stream).await
        };
        let response = timeout(self.response_timeout, exchange)
            .await
            .map_err(|_| LinkFailure::LargePackets)?;
        let response = response.map_err(|error| ConnectError::from(error).failure)?;
        response.result.map_err(|_| LinkFailure::Handshake)
    }
}
