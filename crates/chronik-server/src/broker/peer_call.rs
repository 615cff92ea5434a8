//! A request to another node on behalf of a client.
//!
//! Upholds invariant I12: every call has a deadline, and fails at once if the other node is down or fenced.

use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_types::NodeId;

use super::Broker;
use crate::peer::{Channel, PeerApiKey};

/// The timeout of a call. It is longer than the timeout that the other node applies to the request, so that the other
/// node's response normally arrives first.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// The reason why a peer returned no result. The request may still have taken effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallFailed {
    /// The node is fenced or unreachable, or its response is malformed.
    Unavailable,
    TimedOut,
}

impl Broker {
    pub(crate) async fn call_peer(
        &self,
        node: NodeId,
        (channel, key): (Channel, PeerApiKey),
        body: Bytes,
    ) -> Result<Bytes, CallFailed> {
        let address = self
            .peers
            .address(node)
            .filter(|_| !is_fenced(&self.image(), node));
        let address = address.ok_or(CallFailed::Unavailable)?;
        let clock = &self.env.clock;
        tokio::select! {
            biased;
            response = self.peers.call(node, &address, channel, key, body) => {
                response.map_err(|_| CallFailed::Unavailable)
            }
            () = self.hang_up_once_fenced(node, channel) => Err(CallFailed::Unavailable),
            () = clock.sleep_until(clock.now() + CALL_TIMEOUT) => Err(CallFailed::TimedOut),
        }
    }

    /// Waits until a node is fenced, and then closes the connection to that node. After a network partition ends,
    /// opening a new connection is faster than waiting for TCP to retransmit on the old connection.
    pub(crate) async fn hang_up_once_fenced(&self, node: NodeId, channel: Channel) {
        let mut images = self.image.clone();
        drop(images.wait_for(|image| is_fenced(image, node)).await);
        self.peers.hang_up(node, channel);
    }
}

fn is_fenced(image: &MetadataImage, node: NodeId) -> bool {
    image.broker(node).is_none_or(|broker| broker.fenced)
}
