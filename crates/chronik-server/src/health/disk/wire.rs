//! The peer request for a node's disk latency.
//!
//! ```text
//! request:  version u8
//! response: version u8, option of (sync u64, read u64), in microseconds
//! ```

use std::time::Duration;

use bytes::Bytes;
use chronik_replication::health::DiskLatency;

use crate::broker::Broker;
use crate::broker::message_format::MessageFormat;
use crate::peer::{Channel, PeerApiKey};

const FORMAT: MessageFormat = MessageFormat {
    what: "a message about disk latency",
    version: 0,
};
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Requests the peers' disk latencies. Peers that respond too late or have no measurement are left out.
pub(super) async fn fetch_peer_latencies(node: &Broker) -> Vec<DiskLatency> {
    let image = node.image();
    let peers = super::peers(node, &image);
    let requests = peers.map(|peer| (peer, FORMAT.encode(|_| {}))).collect();
    let responses = node
        .peers
        .call_all(
            (Channel::Control, PeerApiKey::DiskLatency),
            requests,
            RESPONSE_MAX,
        )
        .await;
    responses
        .iter()
        .filter_map(|(_, bytes)| decode(bytes))
        .collect()
}

pub(super) fn encode(latency: Option<DiskLatency>) -> Bytes {
    FORMAT.encode(|w| {
        w.option(latency, |w, latency| {
            for time in [latency.sync, latency.read] {
                w.u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
            }
        })
    })
}

fn decode(bytes: &[u8]) -> Option<DiskLatency> {
    let decoded = FORMAT.decode(bytes, |r| {
        r.option(|r| {
            Ok(DiskLatency {
                sync: Duration::from_micros(r.u64()?),
                read: Duration::from_micros(r.u64()?),
            })
        })
    });
    decoded.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_response_is_read() {
        let stored = b"\0\x01\0\0\0\0\0\0\x03\xe8\0\0\0\0\0\0\0\x07";
        let latency = DiskLatency {
            sync: Duration::from_millis(1),
            read: Duration::from_micros(7),
        };
        assert_eq!(decode(stored), Some(latency));
        assert_eq!(encode(Some(latency)), stored[..]);
    }
}
