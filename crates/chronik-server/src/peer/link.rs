//! One connection to a peer, from its first message until it breaks.
//!
//! Messages go out in the order of the calls; answers are matched by their correlation ids. A
//! connection on which the oldest message gets no answer for too long is broken: TCP alone would
//! notice a cut network minutes after it is whole again. What is lost with a connection is answered
//! as interrupted; nothing is sent twice here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::net::{self, OwnedReadHalf, TcpStream};
use chronik_io::sync::Mutex;
use chronik_raft::TransportError;
use chronik_types::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::handshake;
use super::peers::Caller;
use super::{Channel, PeerApiKey, frame};

/// Messages that may wait to be sent on one connection.
const OUTBOX: usize = 256;
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// A message on its way.
pub(super) struct Message {
    pub(super) key: PeerApiKey,
    pub(super) body: Bytes,
    pub(super) reply: Reply,
}

pub(super) type Reply = oneshot::Sender<Result<Bytes, TransportError>>;
pub(super) type Outbox = mpsc::Sender<Message>;
type Pending = Arc<Mutex<BTreeMap<u32, Reply>>>;

/// How long the oldest message of a class may go without an answer.
const fn silence_max(channel: Channel) -> Duration {
    match channel {
        Channel::Heartbeat => Duration::from_secs(1),
        // These wait for a sync over there.
        Channel::Append | Channel::Snapshot => Duration::from_secs(10),
        // These wait for a decision.
        Channel::Control => Duration::from_secs(60),
        // An empty answer comes after a second.
        Channel::Replication => Duration::from_secs(3),
    }
}

/// Connects when polled first; ends with the connection.
pub(super) fn open(caller: Caller, node: NodeId, address: String, channel: Channel) -> Outbox {
    let (outbox, inbox) = mpsc::channel(OUTBOX);
    tokio::spawn(async move {
        let mut inbox = inbox;
        match connect(&caller, node, &address, channel).await {
            Ok(stream) => {
                caller.contacts.begun(node);
                carry(stream, inbox, silence_max(channel)).await;
                caller.contacts.ended(node);
            }
            Err(why) => {
                tracing::debug!(event = "peer_unreachable", %node, address, class = ?channel, why, "cannot connect to a node");
                inbox.close();
                while let Some(message) = inbox.recv().await {
                    let _ = message
                        .reply
                        .send(Err(TransportError::Unreachable(why.clone())));
                }
            }
        }
    });
    outbox
}

async fn connect(
    caller: &Caller,
    node: NodeId,
    address: &str,
    channel: Channel,
) -> Result<TcpStream, String> {
    let connected = tokio::time::timeout(CONNECT_MAX, net::connect(address));
    let mut stream = connected
        .await
        .map_err(|_| "the connection attempt timed out".to_owned())?
        .map_err(|error| error.to_string())?;
    let me = caller.identity();
    let introduced =
        handshake::introduce(&mut stream, me, node, channel, &caller.secret, &caller.rng).await;
    match introduced {
        Ok(peer) => {
            // Voters of different clusters may still talk about which one it is to be.
            if peer.cluster_id == me.cluster_id {
                caller.contacts.agreed(address);
            }
            Ok(stream)
        }
        Err(error) => {
            // Not a matter of time: somebody has to look.
            let is_refusal = matches!(
                error,
                handshake::HandshakeError::Refused(_) | handshake::HandshakeError::NotProven
            );
            if is_refusal && caller.contacts.refused(address, &error.to_string()) {
                tracing::warn!(event = "peer_refused", %node, address, %error, "a node rejected the handshake");
            }
            Err(error.to_string())
        }
    }
}

async fn carry(stream: TcpStream, mut inbox: mpsc::Receiver<Message>, silence_max: Duration) {
    let (reader, mut writer) = stream.into_split();
    let pending = Pending::default();
    let mut reading = tokio::spawn(read_answers(reader, Arc::clone(&pending)));
    let (mut correlation, mut oldest_seen) = (0_u32, None);
    let mut look = tokio::time::interval(silence_max);
    loop {
        tokio::select! {
            biased;
            _ = &mut reading => break,
            _ = look.tick() => {
                let oldest = pending.lock().keys().next().copied();
                if oldest.is_some() && oldest == oldest_seen {
                    break;
                }
                oldest_seen = oldest;
            }
            message = inbox.recv() => {
                let Some(message) = message else { break };
                if message.reply.is_closed() {
                    continue;
                }
                correlation = correlation.wrapping_add(1);
                pending.lock().insert(correlation, message.reply);
                let key = message.key.code();
                let written = frame::write_request(&mut writer, key, correlation, &message.body);
                // A peer that takes nothing must not keep the silence from being noticed.
                if !matches!(tokio::time::timeout(silence_max, written).await, Ok(Ok(()))) {
                    break;
                }
            }
        }
    }
    reading.abort();
    // Dropped replies say that the connection broke.
    pending.lock().clear();
}

async fn read_answers(mut reader: OwnedReadHalf, pending: Pending) {
    while let Ok(answer) = frame::read_answer(&mut reader).await {
        let reply = pending.lock().remove(&answer.correlation);
        if let Some(reply) = reply {
            // Whoever asked may have given up.
            let _ = reply.send(answer.result.map_err(TransportError::Unreachable));
        }
    }
}
