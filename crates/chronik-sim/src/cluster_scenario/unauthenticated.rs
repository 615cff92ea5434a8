//! Unauthenticated peers, which connect to the internal listener or claim to be a broker on the client listener.
//!
//! Like an eavesdropper, such a peer knows the cluster's metadata but not the cluster secret. The peer's requests must
//! have no effect. The checks in `watch` detect whether the peer has changed a high watermark, an ISR or a follower.
//! This module reports a violation if a node responds to a request that it must reject. Out of scope: a node of another
//! cluster that has the same secret.

mod claims;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{BrokerRegistration, MetadataImage};
use chronik_io::Rng;
use chronik_io::net::{self, TcpStream};
use chronik_raft::{Member, write_member};
use chronik_server::Inspector;
use chronik_types::codec::Writer;
use chronik_types::{ClusterId, DirectoryId, NodeId, Uuid};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::inspectors;
use crate::machine_fault::coin;
use crate::recorder::Recorder;
use crate::world::World;

/// The hosts of the peers. Each peer needs its own host, and a run has no more faults than there are hosts.
const HOSTS: [&str; 10] = [
    "stranger-1",
    "stranger-2",
    "stranger-3",
    "stranger-4",
    "stranger-5",
    "stranger-6",
    "stranger-7",
    "stranger-8",
    "stranger-9",
    "stranger-10",
];
/// The timeout of each of a peer's connection attempts and requests.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// An ApiVersions request, which Kafka clients send first.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
const HTTP: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// The version of the handshake between nodes (`peer/handshake.rs` in the server).
const HANDSHAKE_VERSION: u8 = 1;
const PROOF_BYTES: usize = 32;
/// An internal request that needs no body, and that a node serves on most channels.
const DESCRIBE_QUORUM: u16 = 10_110;

/// Starts an unauthenticated peer that keeps connecting to a machine for `lasts`.
pub(super) fn start_peer(world: &mut World<'_>, at: usize, lasts: Duration) {
    let nodes = inspectors(world);
    let images = nodes.iter().filter_map(Inspector::image);
    let newest = images.max_by_key(|image| image.applied());
    let free = HOSTS.into_iter().find(|host| !world.is_taken(host));
    if let (Some(image), Some(host)) = (newest, free) {
        let peer = UnauthenticatedPeer {
            recorder: world.recorder.clone(),
            rng: Rng::seeded(world.rng.next_u64()),
            node: world.machines[at].name,
            image,
        };
        world.start(host, peer.call(lasts));
    }
}

struct UnauthenticatedPeer {
    recorder: Recorder,
    rng: Rng,
    /// The host to which the peer connects.
    node: &'static str,
    /// The cluster metadata that the peer knows.
    image: Arc<MetadataImage>,
}

impl UnauthenticatedPeer {
    async fn call(self, lasts: Duration) -> turmoil::Result {
        // These connections never send anything, and occupy connection slots until the node times them out.
        let mut silent: Vec<TcpStream> = Vec::new();
        let end = now() + lasts;
        while now() < end
            && let Some(broker) = self.some_broker()
        {
            match self.rng.below(8) {
                0 => silent.extend(self.connect().await),
                1 => self.send_garbage().await,
                2 => self.hang_up_early(broker).await,
                3 | 4 => self.claim_to_be(broker).await,
                5 => self.send_broker_request_as(broker).await,
                _ => self.fetch_as(broker).await,
            }
            sleep(Duration::from_millis(self.rng.below(100))).await;
        }
        Ok(())
    }

    /// Picks the broker that the peer claims to be.
    fn some_broker(&self) -> Option<&BrokerRegistration> {
        let count = self.image.brokers().count() as u64;
        let at = usize::try_from(self.rng.below(count)).unwrap_or(0);
        self.image.brokers().nth(at)
    }

    /// Connects to the internal listener.
    async fn connect(&self) -> Option<TcpStream> {
        let address = format!("{}:9192", self.node);
        let connected = timeout(PEER_TIMEOUT, net::connect(&address)).await;
        connected.ok()?.ok()
    }

    /// Sends a request of another protocol, or random bytes.
    async fn send_garbage(&self) {
        let payload = match self.rng.below(4) {
            0 => HTTP.to_vec(),
            1 => API_VERSIONS.to_vec(),
            2 => self.noise(),
            // With a correct length prefix, the node reads the random bytes to their end.
            _ => frame(|frame| frame.bytes.extend(self.noise())),
        };
        if let Some(socket) = self.connect().await {
            self.send_expecting_no_response(socket, &payload).await;
        }
    }

    fn noise(&self) -> Vec<u8> {
        let bytes = 0..self.rng.below(1_000);
        bytes
            .map(|_| self.rng.next_u64().to_le_bytes()[0])
            .collect()
    }

    /// Disconnects in the middle of a handshake.
    async fn hang_up_early(&self, broker: &BrokerRegistration) {
        let handshake = self.handshake(broker);
        let sent_bytes = usize::try_from(self.rng.below(handshake.len() as u64)).unwrap_or(0);
        if let Some(mut socket) = self.connect().await {
            // An error is ignored, because the node may be down.
            let _ = socket.write_all(&handshake[..sent_bytes]).await;
        }
    }

    /// Sends a handshake that claims to come from `broker`. The peer cannot compute an authentication proof without the
    /// cluster secret, so it sends back the proof that it received from the node.
    async fn claim_to_be(&self, broker: &BrokerRegistration) {
        let Some(mut socket) = self.connect().await else {
            return;
        };
        let handshake = self.handshake(broker);
        let responded = timeout(PEER_TIMEOUT, exchange(&mut socket, &handshake)).await;
        let Ok(Ok(response)) = responded else {
            return;
        };
        let proof = &response[response.len().saturating_sub(PROOF_BYTES)..];
        let mut payload = frame(|frame| frame.bytes.extend_from_slice(proof));
        // If the node had accepted the proof, it would respond to this request.
        payload.extend(frame(|request| {
            request.u16(DESCRIBE_QUORUM);
            request.u32(1);
        }));
        self.send_expecting_no_response(socket, &payload).await;
    }

    /// Builds a complete handshake, in which the directory id, the cluster id and the target node may be wrong.
    fn handshake(&self, broker: &BrokerRegistration) -> Vec<u8> {
        let channel = u8::try_from(self.rng.below(6)).unwrap_or(0);
        let cluster = match self.rng.below(4) {
            0 => Uuid::ZERO,
            1 => self.rng.uuid(),
            _ => self.image.cluster_id().map_or(Uuid::ZERO, ClusterId::get),
        };
        let member = Member {
            node_id: broker.node,
            directory_id: if coin(&self.rng) {
                broker.directory_id
            } else {
                DirectoryId::new(self.rng.uuid())
            },
        };
        // A target of -1 matches any node.
        let target_node = if coin(&self.rng) {
            -1
        } else {
            i32::try_from(self.rng.below(4)).unwrap_or(0)
        };
        frame(|handshake| {
            handshake.u8(HANDSHAKE_VERSION);
            handshake.u8(channel);
            handshake.uuid(cluster);
            write_member(handshake, &member);
            handshake.node(NodeId::new(target_node));
            // The nonce offers checksums, because a node refuses any other before it sends its proof.
            handshake.u64(self.rng.next_u64());
            handshake.bytes.extend(b"CRC2hint");
        })
    }

    /// Sends bytes that no real node would send, and reports a violation if a response arrives.
    async fn send_expecting_no_response(&self, mut socket: TcpStream, payload: &[u8]) {
        // The write may fail, because the node closes the connection as soon as it rejects the input.
        let _ = socket.write_all(payload).await;
        let mut response = [0; 64];
        let heard = timeout(PEER_TIMEOUT, socket.read(&mut response)).await;
        if let Ok(Ok(count)) = heard
            && count > 0
        {
            let node = self.node;
            let response = &response[..count];
            self.recorder.violation(format_args!(
                "{node} responds to an unauthenticated peer: {response:?}"
            ));
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Builds a frame: a length prefix, followed by the bytes that `write` writes.
fn frame(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut frame = Writer::default();
    frame.sized(write);
    frame.bytes
}

/// Sends a handshake and reads the response frame.
async fn exchange(socket: &mut TcpStream, handshake: &[u8]) -> io::Result<Vec<u8>> {
    socket.write_all(handshake).await?;
    let length = socket.read_u32().await?;
    let mut response = Vec::new();
    let mut body = socket.take(u64::from(length));
    body.read_to_end(&mut response).await?;
    Ok(response)
}
