//! The requests between a transaction's coordinator and the leaders of its partitions, on this node or
//! another one.
//!
//! - `verification`: a leader checks with the coordinator that its partitions are in the transaction.
//! - `markers`: the coordinator has the leaders append the markers that end it.
//! - `wire`: the peer messages of both.
//!
//! Keeps I12: every call has a deadline, and fails at once if the other node is down or fenced.
//! Absent: retries after such a failure. Clients repeat their writes, and the coordinator its markers.

mod markers;
mod verification;
mod wire;

use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_types::{ErrorCode, NodeId};

use super::Broker;
use crate::peer::{Channel, PeerApiKey};

/// How long a node waits for markers or added partitions to be replicated.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the other node's own timeout, so that its response normally arrives first.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// Why a peer gave no result. The request may have taken effect all the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallFailed {
    /// The node is fenced or unreachable, or its response is malformed.
    Unavailable,
    TimedOut,
}

impl Broker {
    /// Sends a request whose response has one error code for each of `partitions`.
    async fn call_for_codes(
        &self,
        node: NodeId,
        (channel, key): (Channel, PeerApiKey),
        body: Bytes,
        partitions: usize,
    ) -> Result<Vec<ErrorCode>, CallFailed> {
        let is_fenced =
            |image: &MetadataImage| image.broker(node).is_none_or(|broker| broker.fenced);
        let address = self
            .peers
            .address(node)
            .filter(|_| !is_fenced(&self.image()));
        let address = address.ok_or(CallFailed::Unavailable)?;
        let (clock, mut images) = (&self.env.clock, self.image.clone());
        let fenced = async { drop(images.wait_for(|image| is_fenced(image)).await) };
        let response = tokio::select! {
            biased;
            response = self.peers.call(node, &address, channel, key, body) => response.ok(),
            () = fenced => {
                // After a network partition, a new connection works sooner than TCP's retransmissions.
                self.peers.hang_up(node, channel);
                None
            }
            () = clock.sleep_until(clock.now() + CALL_TIMEOUT) => return Err(CallFailed::TimedOut),
        };
        let codes = response.and_then(|bytes| wire::decode_codes(&bytes).ok());
        let codes = codes.filter(|codes| codes.len() == partitions);
        codes.ok_or(CallFailed::Unavailable)
    }
}
