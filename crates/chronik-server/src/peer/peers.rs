//! This node's connections to other nodes. Each is opened on first use, and again after a failure.
//!
//! Requests are not retried here: only Raft and the controller's callers know when a retry is safe.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_io::sync::{Mutex, RwLock};
use chronik_io::{Clock, Rng};
use chronik_raft::{
    Address, Member, RpcClass, RpcKind, Transport, TransportError, TransportFuture,
};
use chronik_tls::TlsContext;
use chronik_types::{ClusterId, CollectBTree, DirectoryId, NodeId};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, oneshot, watch};

use super::corruption::CorruptMessages;
use super::link::{self, Message, Outbox};
use super::reachability::Reachability;
use super::resolver::Resolver;
use super::{Channel, Identity, PeerApiKey, Secret};

/// The listener name under which a broker registers its address for other nodes. The name cannot clash with the name of
/// a client listener, because those names are upper case.
pub(crate) const LISTENER: &str = chronik_settings::INTERNAL_LISTENER;

/// This node's identity and credentials for outgoing connections.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) member: Member,
    pub(super) cluster_id: watch::Receiver<Option<ClusterId>>,
    pub(super) secret: Secret,
    /// The TLS context, or `None` to connect in plaintext.
    pub(super) tls: Option<Arc<TlsContext>>,
    pub(super) rng: Rng,
    pub(super) contacts: Arc<Reachability>,
    pub(super) corrupt: Arc<CorruptMessages>,
    pub(super) resolver: Arc<Resolver>,
    /// Notified when a peer responds with [`link::LOST_VOTER`].
    pub(super) fenced: Arc<Notify>,
}

impl Caller {
    pub(super) fn identity(&self) -> Identity {
        Identity {
            member: self.member,
            cluster_id: *self.cluster_id.borrow(),
        }
    }
}

/// The connections to the other nodes.
pub(crate) struct Peers {
    pub(super) caller: Caller,
    links: Mutex<Links>,
    addresses: RwLock<Addresses>,
}

type Links = BTreeMap<(NodeId, String, Channel), Outbox>;

/// The addresses of the other nodes' internal listeners.
#[derive(Default)]
struct Addresses {
    /// The registered address of each node, with its directory id.
    registered: BTreeMap<NodeId, (DirectoryId, String)>,
    /// The addresses that members have announced since they last registered.
    announced: BTreeMap<Member, String>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peers of {}", self.caller.member)
    }
}

impl Peers {
    /// Sends the requests to their nodes concurrently, and returns the responses that arrive within `limit`.
    pub(crate) async fn call_all(
        self: &Arc<Self>,
        (channel, key): (Channel, PeerApiKey),
        requests: Vec<(NodeId, Bytes)>,
        limit: std::time::Duration,
    ) -> Vec<(NodeId, Bytes)> {
        let calls = requests.into_iter().filter_map(|(node, body)| {
            Some((
                node,
                self.call(node, &self.address(node)?, channel, key, body),
            ))
        });
        let calls: Vec<_> = calls.collect();
        let mut timeout = std::pin::pin!(tokio::time::sleep(limit));
        let mut responses = Vec::new();
        for (node, call) in calls {
            tokio::select! {
                biased;
                response = call => responses.extend(response.ok().map(|body| (node, body))),
                // On a timeout, close the connection: it may be dead, for example because the peer's machine has lost
                // power.
                () = &mut timeout => self.hang_up(node, channel),
            }
        }
        responses
    }

    pub(crate) fn new(
        member: Member,
        cluster_id: watch::Receiver<Option<ClusterId>>,
        secret: Secret,
        rng: Rng,
        clock: Clock,
    ) -> Self {
        Self {
            caller: Caller {
                member,
                cluster_id,
                secret,
                tls: None,
                rng,
                resolver: Arc::new(Resolver::new(clock.clone())),
                corrupt: Arc::new(CorruptMessages::new(clock.clone())),
                contacts: Arc::new(Reachability::new(clock)),
                fenced: Arc::default(),
            },
            links: Mutex::default(),
            addresses: RwLock::default(),
        }
    }

    /// Uses TLS for all connections if `tls` is set.
    pub(crate) fn with_tls(mut self, tls: Option<Arc<TlsContext>>) -> Self {
        self.caller.tls = tls;
        self
    }

    /// Returns a `Peers` with the same identity, but with its own connections and no known addresses.
    pub(crate) fn with_own_connections(&self) -> Self {
        Self {
            caller: self.caller.clone(),
            links: Mutex::default(),
            addresses: RwLock::default(),
        }
    }

    pub(crate) fn resolver(&self) -> &Resolver {
        &self.caller.resolver
    }

    pub(crate) fn corrupt_messages(&self) -> &CorruptMessages {
        &self.caller.corrupt
    }

    /// Whether a connection attempt to a node has failed since the last call.
    pub(crate) fn take_failed_connect(&self, node: NodeId) -> bool {
        self.caller.contacts.take_failed_connect(node)
    }

    /// The time of the last failed attempt to connect to `node`. Only attempts whose failure held up writes or the
    /// metadata log count.
    pub(crate) fn work_blocked_at(&self, node: NodeId) -> Option<chronik_types::Instant> {
        self.caller.contacts.work_blocked_at(node)
    }

    /// The nodes that disconnected so recently that their partitions may have no new leader yet.
    pub(crate) fn just_gone(&self) -> BTreeSet<NodeId> {
        self.caller.contacts.just_gone()
    }

    /// Returns once a peer has responded that the quorum was recovered without this node.
    pub(crate) async fn until_fenced(&self) {
        self.caller.fenced.notified().await;
    }

    /// Records that `node` has connected to this node.
    pub(crate) fn note_begun(&self, node: NodeId) {
        self.caller.contacts.begun(node);
    }

    /// Records that a connection from `node` has ended.
    pub(crate) fn note_ended(&self, node: NodeId) {
        self.caller.contacts.ended(node);
    }

    /// Adopts the addresses that the brokers have registered, and closes any connections to their previous addresses.
    pub(crate) fn set_addresses(&self, image: &MetadataImage) {
        let registered = image.brokers().filter_map(|broker| {
            let listener = broker.listener(LISTENER)?;
            let host = if listener.host.contains(':') {
                format!("[{}]", listener.host)
            } else {
                listener.host.clone()
            };
            let address = format!("{host}:{}", listener.port);
            Some((broker.node, (broker.directory_id, address)))
        });
        let registered: BTreeMap<_, _> = registered.collect_btree();
        let mut addresses = self.addresses.write();
        let before = std::mem::replace(&mut addresses.registered, registered.clone());
        let is_same = |node: NodeId| before.get(&node) == registered.get(&node);
        addresses
            .announced
            .retain(|member, _| is_same(member.node_id));
        let has_left = |node: NodeId, address: &String| {
            let was = before.get(&node).map(|(_, address)| address);
            let is = registered.get(&node).map(|(_, address)| address);
            was == Some(address) && is != was
        };
        let mut links = self.links.lock();
        links.retain(|(node, address, _), _| !has_left(*node, address));
    }

    /// The registered address of another node's internal listener.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        let addresses = self.addresses.read();
        let registered = addresses.registered.get(&node);
        registered.map(|(_, address)| address.clone())
    }

    /// Returns the member's announced address, or else its registered address. The registration counts only if its
    /// directory id matches, because another directory with the same node id may be on another machine.
    pub(crate) fn address_of(&self, member: &Member) -> Option<String> {
        let addresses = self.addresses.read();
        let registered = addresses.registered.get(&member.node_id);
        let registered = registered.filter(|(directory, _)| *directory == member.directory_id);
        let announced = addresses.announced.get(member);
        announced
            .or_else(|| registered.map(|(_, address)| address))
            .cloned()
    }

    /// Records the address that an unreachable member has announced.
    pub(crate) fn note_address(&self, member: Member, address: String) {
        let mut addresses = self.addresses.write();
        addresses.announced.insert(member, address);
    }

    /// Queues a request immediately, behind earlier requests on its connection. The returned future waits for the
    /// response.
    pub(crate) fn call(
        &self,
        node: NodeId,
        address: &str,
        channel: Channel,
        key: PeerApiKey,
        body: Bytes,
    ) -> TransportFuture {
        let (reply, response) = oneshot::channel();
        let message = Message { key, body, reply };
        let sent = self.send(node, address, channel, message);
        Box::pin(async move {
            sent?;
            response.await.unwrap_or_else(|_| {
                let why = "the connection was lost".to_owned();
                Err(TransportError::Interrupted(why))
            })
        })
    }

    /// Closes a channel to a node. Its pending requests fail, and the next request opens a new connection.
    pub(crate) fn hang_up(&self, node: NodeId, channel: Channel) {
        let mut links = self.links.lock();
        links.retain(|(other, _, of), _| (*other, *of) != (node, channel));
    }

    /// Closes all connections. Used when this node has left a cluster: the connections were authenticated with the old
    /// cluster id, so peers no longer accept them.
    pub(crate) fn hang_up_all(&self) {
        let mut links = self.links.lock();
        links.clear();
    }

    fn send(
        &self,
        node: NodeId,
        address: &str,
        channel: Channel,
        message: Message,
    ) -> Result<(), TransportError> {
        let mut links = self.links.lock();
        let key = (node, address.to_owned(), channel);
        let mut message = message;
        if let Some(outbox) = links.get(&key) {
            match outbox.try_send(message) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Full(_)) => {
                    let why = "the send queue is full".to_owned();
                    return Err(TransportError::Unreachable(why));
                }
                Err(TrySendError::Closed(unsent)) => message = unsent,
            }
        }
        remove_broken(&mut links);
        let outbox = link::open(self.caller.clone(), node, address.to_owned(), channel);
        // This cannot fail, because a new queue has space for the first message.
        let _ = outbox.try_send(message);
        links.insert(key, outbox);
        Ok(())
    }
}

/// Removes the broken connections. If a node's heartbeat connection is broken, the network has probably failed, so the
/// node's append connection is removed too. Left alone, the append connection would take up to 20 s to time out. Its
/// timeout is that long because an append may have to wait for the follower's disk.
fn remove_broken(links: &mut Links) {
    let broken = links.iter().filter(|(_, outbox)| outbox.is_closed());
    let silent: BTreeSet<NodeId> = broken
        .filter(|((_, _, channel), _)| *channel == Channel::Heartbeat)
        .map(|((node, _, _), _)| *node)
        .collect_btree();
    links.retain(|(node, _, channel), outbox| {
        let is_suspect = *channel == Channel::Append && silent.contains(node);
        !outbox.is_closed() && !is_suspect
    });
}

impl Transport for Peers {
    fn call(
        &self,
        to: &Member,
        address: &Address,
        channel: RpcClass,
        kind: RpcKind,
        message: Bytes,
    ) -> TransportFuture {
        // Prefer the member's announced or registered address. The address with which it joined is only a fallback.
        let announced = self.address_of(to);
        Self::call(
            self,
            to.node_id,
            announced.as_ref().unwrap_or(&address.0),
            channel.into(),
            PeerApiKey::Raft(kind),
            message,
        )
    }
}

#[cfg(test)]
mod tests {
    use chronik_io::net;
    use chronik_types::Uuid;

    use super::*;
    use crate::peer::{frame, handshake};
    use chronik_settings::ANY_NODE;

    fn identity(node: i32) -> Identity {
        Identity {
            member: Member {
                node_id: NodeId::new(node),
                directory_id: DirectoryId::new(Uuid::from_bytes([1; 16])),
            },
            cluster_id: None,
        }
    }

    /// Starts a node that responds to one request with its own id, and returns its address.
    async fn node(id: i32) -> String {
        let listener = net::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let secret = Secret::default();
            let rng = Rng::seeded(1);
            let met = handshake::welcome(&mut socket, identity(id), &secret, &rng).await;
            met.unwrap();
            let request = frame::read_request(&mut socket).await.unwrap();
            let response = frame::Reply::new(request.correlation, Ok(Bytes::from(id.to_string())));
            frame::write_response(&mut socket, &response).await.unwrap();
            // Keep the connection open until the caller has read the response.
            let _ = frame::read_request(&mut socket).await;
        });
        address
    }

    #[test]
    fn every_node_with_a_broken_heartbeat_connection_loses_its_append_connection() {
        let mut links = Links::new();
        let mut inboxes = Vec::new();
        for node in 1..=3 {
            for channel in [Channel::Heartbeat, Channel::Append, Channel::Control] {
                let (outbox, inbox) = tokio::sync::mpsc::channel(1);
                links.insert((NodeId::new(node), String::new(), channel), outbox);
                if channel != Channel::Heartbeat || node == 3 {
                    inboxes.push(inbox);
                }
            }
        }
        remove_broken(&mut links);
        let left = links
            .keys()
            .map(|(node, _, channel)| (node.get(), *channel));
        assert_eq!(
            left.collect::<Vec<_>>(),
            [
                (1, Channel::Control),
                (2, Channel::Control),
                (3, Channel::Heartbeat),
                (3, Channel::Append),
                (3, Channel::Control),
            ]
        );
    }

    #[tokio::test]
    async fn nodes_known_only_by_address_get_separate_connections() {
        let (_, cluster_id) = watch::channel(None);
        let me = identity(9).member;
        let rng = Rng::seeded(2);
        let clock = Clock::real();
        let peers = Peers::new(me, cluster_id, Secret::default(), rng, clock);
        let addresses = [node(1).await, node(2).await];
        let calls = addresses.map(|address| {
            let channel = Channel::Control;
            let key = PeerApiKey::Introduce;
            peers.call(ANY_NODE, &address, channel, key, Bytes::new())
        });
        let mut responses = Vec::new();
        for call in calls {
            responses.push(call.await.unwrap());
        }
        assert_eq!(responses, ["1", "2"]);
    }
}
