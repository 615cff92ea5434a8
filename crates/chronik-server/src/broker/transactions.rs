//! The requests between a transaction's coordinator and the leaders of its partitions, on this node or
//! another one.
//!
//! - `verification`: a leader checks with the coordinator that its partitions are in the transaction.
//! - `markers`: the coordinator has the leaders append the markers that end the transaction.
//! - `wire`: the peer messages for both requests.
//!
//! Out of scope: retries after a failed call. Clients retry their writes, and the coordinator resends its markers.

mod markers;
mod verification;
mod wire;

use std::time::Duration;

use bytes::Bytes;
use chronik_types::{ErrorCode, NodeId};

use super::Broker;
use super::peer_call::CallFailed;
use crate::peer::{Channel, PeerApiKey};

/// How long a node waits for markers or added partitions to be replicated.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Broker {
    /// Sends a request whose response has one error code for each of `partitions`.
    async fn call_for_codes(
        &self,
        node: NodeId,
        route: (Channel, PeerApiKey),
        body: Bytes,
        partitions: usize,
    ) -> Result<Vec<ErrorCode>, CallFailed> {
        let response = self.call_peer(node, route, body).await?;
        let codes = wire::decode_codes(&response).ok();
        let codes = codes.filter(|codes| codes.len() == partitions);
        codes.ok_or(CallFailed::Unavailable)
    }
}
