//! Strangers: they call at the address for nodes, or claim on the clients' listener to be a broker.
//!
//! A stranger knows what the metadata says, as somebody may who reads along, and not the cluster's
//! secret. Nothing may come of its calls. Whether it has moved a high watermark, an in-sync set or a
//! follower, the comparisons of `watch` tell; that it is answered where it may not be is a violation here.
//! Absent: a node of another cluster that has the same secret.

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
use crate::recorder::Recorder;
use crate::trouble::coin;
use crate::world::World;

/// Where they call from. Each has a host of its own, and a run has no more blows than these.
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
/// How long a stranger waits for anything.
const PATIENCE: Duration = Duration::from_millis(500);

/// How Kafka's clients begin: ApiVersions.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
const HTTP: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// Of the first words between nodes (`internal/hello` of the server).
const HELLO_VERSION: u8 = 1;
const PROOF_BYTES: usize = 32;
/// A request between nodes that needs no body, and is answered on most connections.
const DESCRIBE_QUORUM: u16 = 10_110;

/// Somebody begins to call at a machine, and goes on for a while.
pub(super) fn call_at(world: &mut World<'_>, at: usize, lasts: Duration) {
    let nodes = inspectors(world);
    let images = nodes.iter().filter_map(Inspector::image);
    let newest = images.max_by_key(|image| image.applied());
    let free = HOSTS.into_iter().find(|host| !world.is_taken(host));
    if let (Some(image), Some(host)) = (newest, free) {
        let stranger = Stranger {
            recorder: world.recorder.clone(),
            rng: Rng::seeded(world.rng.next_u64()),
            node: world.machines[at].name,
            image,
        };
        world.start(host, stranger.call(lasts));
    }
}

struct Stranger {
    recorder: Recorder,
    rng: Rng,
    /// The host at which it calls.
    node: &'static str,
    /// What it knows of the cluster.
    image: Arc<MetadataImage>,
}

impl Stranger {
    async fn call(self, lasts: Duration) -> turmoil::Result {
        // These never say a word, and keep their places until the node has waited long enough.
        let mut silent: Vec<TcpStream> = Vec::new();
        let end = now() + lasts;
        while now() < end
            && let Some(broker) = self.some_broker()
        {
            match self.rng.below(8) {
                0 => silent.extend(self.connect().await),
                1 => self.talk_nonsense().await,
                2 => self.hang_up_early(broker).await,
                3 | 4 => self.claim_to_be(broker).await,
                5 => self.ask_as(broker).await,
                _ => self.fetch_as(broker).await,
            }
            sleep(Duration::from_millis(self.rng.below(100))).await;
        }
        Ok(())
    }

    /// Whom it claims to be.
    fn some_broker(&self) -> Option<&BrokerRegistration> {
        let count = self.image.brokers().count() as u64;
        let at = usize::try_from(self.rng.below(count)).unwrap_or(0);
        self.image.brokers().nth(at)
    }

    /// Connects to the address for nodes.
    async fn connect(&self) -> Option<TcpStream> {
        let address = format!("{}:9192", self.node);
        let connected = timeout(PATIENCE, net::connect(&address)).await;
        connected.ok()?.ok()
    }

    /// Other protocols, and noise.
    async fn talk_nonsense(&self) {
        let words = match self.rng.below(4) {
            0 => HTTP.to_vec(),
            1 => API_VERSIONS.to_vec(),
            2 => self.noise(),
            // With an honest length it is read to its end.
            _ => frame(|frame| frame.bytes.extend(self.noise())),
        };
        if let Some(socket) = self.connect().await {
            self.say(socket, &words).await;
        }
    }

    fn noise(&self) -> Vec<u8> {
        let bytes = 0..self.rng.below(1_000);
        bytes
            .map(|_| self.rng.next_u64().to_le_bytes()[0])
            .collect()
    }

    /// Goes away in the middle of a hello.
    async fn hang_up_early(&self, broker: &BrokerRegistration) {
        let hello = self.hello(broker);
        let said = usize::try_from(self.rng.below(hello.len() as u64)).unwrap_or(0);
        if let Some(mut socket) = self.connect().await {
            // The node may be gone as well.
            let _ = socket.write_all(&hello[..said]).await;
        }
    }

    /// Says hello as a node, and gives back the proof that it is answered with: it has no other.
    async fn claim_to_be(&self, broker: &BrokerRegistration) {
        let Some(mut socket) = self.connect().await else {
            return;
        };
        let hello = self.hello(broker);
        let answered = timeout(PATIENCE, exchange(&mut socket, &hello)).await;
        let Ok(Ok(answer)) = answered else {
            return;
        };
        let proof = &answer[answer.len().saturating_sub(PROOF_BYTES)..];
        let mut words = frame(|frame| frame.bytes.extend_from_slice(proof));
        // Whoever is taken for a node is answered.
        words.extend(frame(|request| {
            request.u16(DESCRIBE_QUORUM);
            request.u32(1);
        }));
        self.say(socket, &words).await;
    }

    /// A whole hello, in which the directory, the cluster and the node that is meant may be wrong.
    fn hello(&self, broker: &BrokerRegistration) -> Vec<u8> {
        let class = u8::try_from(self.rng.below(6)).unwrap_or(0);
        let cluster = match self.rng.below(4) {
            0 => Uuid::ZERO,
            1 => self.rng.uuid(),
            _ => self.image.cluster_id().map_or(Uuid::ZERO, ClusterId::get),
        };
        let member = Member {
            node_id: broker.node,
            directory_id: match coin(&self.rng) {
                true => broker.directory_id,
                false => DirectoryId::new(self.rng.uuid()),
            },
        };
        // -1 is anybody.
        let meant = match coin(&self.rng) {
            true => -1,
            false => i32::try_from(self.rng.below(4)).unwrap_or(0),
        };
        frame(|hello| {
            hello.u8(HELLO_VERSION);
            hello.u8(class);
            hello.uuid(cluster);
            write_member(hello, &member);
            hello.node(NodeId::new(meant));
            hello.uuid(self.rng.uuid());
        })
    }

    /// Says something that no node says, after which nothing may come back.
    async fn say(&self, mut socket: TcpStream, words: &[u8]) {
        // Whoever has heard enough closes, and then this fails.
        let _ = socket.write_all(words).await;
        let mut answer = [0; 64];
        let heard = timeout(PATIENCE, socket.read(&mut answer)).await;
        if let Ok(Ok(count)) = heard
            && count > 0
        {
            let (node, answer) = (self.node, &answer[..count]);
            self.recorder
                .violation(format_args!("{node} answers a stranger: {answer:?}"));
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// A length, and what is written.
fn frame(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut frame = Writer::default();
    frame.sized(write);
    frame.bytes
}

/// Sends a hello and reads the frame that answers it.
async fn exchange(socket: &mut TcpStream, hello: &[u8]) -> io::Result<Vec<u8>> {
    socket.write_all(hello).await?;
    let length = socket.read_u32().await?;
    let mut answer = Vec::new();
    let mut body = socket.take(u64::from(length));
    body.read_to_end(&mut answer).await?;
    Ok(answer)
}
