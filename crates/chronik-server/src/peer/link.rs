//! One connection to a peer, from its first message until it breaks.
//!
//! Requests are sent in the order of the calls, and responses are matched by correlation id. A connection counts as
//! broken if a response is pending and no byte arrives for too long. Without this timeout, TCP would notice the broken
//! connection only minutes after a network partition has ended. A slow link does not count as broken. A control request
//! may legitimately take long, so a silent control connection is probed with a request that the peer answers at once.
//! When a connection breaks, its pending requests fail as interrupted. This module never resends them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::net::TcpStream;
use chronik_io::sync::Mutex;
use chronik_raft::TransportError;
use chronik_types::{LinkFailure, NodeId};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use super::corruption::CorruptMessages;
use super::frame::{self};
use super::handshake;
use super::peers::Caller;
use super::progress::{ByteCount, Counted};
use super::resolver::ConnectError;
use super::transport::{self, Stream};
use super::{Channel, PeerApiKey};

/// The most messages that may be queued on one connection.
const OUTBOX: usize = 256;
/// A connection that has been idle for this long sends a keepalive request. This keeps a firewall from expiring the
/// connection, and reveals when a firewall has silently dropped it.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Padding that makes a message larger than a jumbo frame.
pub(crate) static PADDING: [u8; 9216] = [0; 9216];
/// How often a control connection with a pending response is checked for received bytes. After one interval without any
/// bytes, a probe request is sent on the connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probed connection is broken after this many silent intervals.
const SILENT_INTERVALS_MAX: u32 = 6;

/// The error for every request from a voter that a quorum recovery has removed. The text is part of the protocol: the
/// voter exits when it receives this text.
pub(crate) const LOST_VOTER: &str = "fenced: the metadata quorum was recovered without this voter";

/// A queued request, with the sender for its response.
pub(super) struct Message {
    pub(super) key: PeerApiKey,
    pub(super) body: Bytes,
    pub(super) reply: Reply,
}

pub(super) type Reply = oneshot::Sender<Result<Bytes, TransportError>>;
pub(super) type Outbox = mpsc::Sender<Message>;
type Pending = Arc<Mutex<BTreeMap<u32, Reply>>>;

/// The other end of a connection, as identified by the handshake.
#[derive(Clone)]
pub(super) struct Counterpart {
    node: NodeId,
    corrupt: Arc<CorruptMessages>,
}

impl Counterpart {
    pub(super) async fn read_response(
        &self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> std::io::Result<frame::Response> {
        self.corrupt
            .check(self.node, frame::read_response(from).await)
    }
}

/// How long a channel may be silent while a response is pending.
const fn silence_max(channel: Channel) -> Duration {
    match channel {
        Channel::Heartbeat | Channel::Probe | Channel::Report => Duration::from_secs(1),
        // These requests wait for a disk sync on the peer.
        Channel::Append | Channel::Snapshot => Duration::from_secs(10),
        // These requests wait until the peer has processed them, which can take long.
        Channel::Control
        | Channel::Verification
        | Channel::Markers
        | Channel::Console
        | Channel::Share => Duration::from_secs(60),
        // The leader sends an empty response after one second if it has no records.
        Channel::Replication => Duration::from_secs(3),
    }
}

/// Spawns a task that connects and then sends the messages of the returned queue. The task ends with the connection.
pub(super) fn open(caller: Caller, node: NodeId, address: String, channel: Channel) -> Outbox {
    let (outbox, inbox) = mpsc::channel(OUTBOX);
    chronik_io::task::spawn(async move {
        let mut inbox = inbox;
        match connect(&caller, node, &address, channel).await {
            Ok((stream, peer)) => {
                caller.contacts.begun(node);
                let (reader, writer) = stream.into_inner();
                run_connection(
                    reader,
                    writer,
                    peer,
                    inbox,
                    channel,
                    Arc::clone(&caller.fenced),
                )
                .await;
                caller.contacts.ended(node);
            }
            Err(ConnectError { text: why, .. }) => {
                tracing::debug!(
                    event = "peer_unreachable",
                    %node,
                    address,
                    class = ?channel,
                    why,
                    "cannot connect to a node"
                );
                caller.contacts.note_failed_connect(node, channel);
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
) -> Result<(Stream, Counterpart), ConnectError> {
    let socket = caller.resolver.connect(address).await?;
    introduce(caller, socket, node, address, channel).await
}

/// Runs TLS, if it is set, and the handshake on a new connection.
pub(super) async fn introduce(
    caller: &Caller,
    socket: TcpStream,
    node: NodeId,
    address: &str,
    channel: Channel,
) -> Result<(Stream, Counterpart), ConnectError> {
    let me = caller.identity();
    let introduced = async {
        let tls = caller.tls.as_deref();
        let (mut stream, secret) = transport::connect(socket, address, tls, &caller.secret).await?;
        let peer =
            handshake::introduce(&mut stream, me, node, channel, &secret, &caller.rng).await?;
        Ok::<_, handshake::HandshakeError>((stream, peer))
    };
    match introduced.await {
        Ok((stream, peer)) => {
            // The recorded refusal is cleared only if the cluster ids match. A successful handshake alone does not
            // prove a match: the control channel accepts different cluster ids, because voters use that channel to
            // agree on a cluster id.
            if peer.cluster_id == me.cluster_id {
                caller.contacts.agreed(address);
            }
            let counterpart = Counterpart {
                node: peer.member.node_id,
                corrupt: Arc::clone(&caller.corrupt),
            };
            Ok((stream, counterpart))
        }
        Err(error) => {
            // A rejected handshake is logged, because a retry cannot fix it.
            let is_refusal = matches!(
                error,
                handshake::HandshakeError::Refused(_) | handshake::HandshakeError::NotProven
            );
            if is_refusal && caller.contacts.refused(address, &error.to_string()) {
                tracing::warn!(event = "peer_refused", %node, address, %error, "a node rejected the handshake");
            }
            let failure = match error {
                handshake::HandshakeError::Io(error) => return Err(error.into()),
                handshake::HandshakeError::TimedOut => LinkFailure::Silent,
                handshake::HandshakeError::Refused(_)
                | handshake::HandshakeError::NotProven
                | handshake::HandshakeError::Malformed(_) => LinkFailure::Handshake,
            };
            Err(ConnectError {
                failure,
                text: error.to_string(),
            })
        }
    }
}

async fn run_connection(
    reader: impl AsyncRead + Unpin + Send + 'static,
    writer: impl AsyncWrite + Unpin,
    peer: Counterpart,
    mut inbox: mpsc::Receiver<Message>,
    channel: Channel,
    fenced: Arc<Notify>,
) {
    let (reader, received) = Counted::new(reader);
    let (mut writer, sent) = Counted::new(writer);
    let silence_max = silence_max(channel);
    let pending = Pending::default();
    let mut reading = chronik_io::task::spawn(read_responses(
        frame::buffered(reader),
        peer,
        Arc::clone(&pending),
        fenced,
    ));
    let mut correlation = 0_u32;
    let mut seen = None;
    let mut silence_check = tokio::time::interval(silence_max);
    // The timer misses ticks during a long write or a pause of the process. It must not fire the missed ticks back to
    // back, because two silence checks in a row would see no progress and close the connection.
    silence_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut probe = tokio::time::interval(PROBE_INTERVAL);
    probe.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut probed_bytes = None;
    let mut silent_intervals = 0;
    let mut idle_check = tokio::time::interval(IDLE_MAX);
    idle_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut checked_correlation = None;
    loop {
        let may_probe = channel.is_concurrent() && !pending.lock().is_empty();
        let (key, body) = tokio::select! {
            biased;
            _ = &mut reading => break,
            _ = probe.tick(), if may_probe => {
                let bytes = Some(received.get()).filter(|_| !pending.lock().is_empty());
                let is_silent = std::mem::replace(&mut probed_bytes, bytes) == bytes;
                silent_intervals = if is_silent && bytes.is_some() { silent_intervals + 1 } else { 0 };
                match silent_intervals {
                    1 => {}
                    SILENT_INTERVALS_MAX.. => break,
                    _ => continue,
                }
                // DescribeQuorum serves as the probe, because nodes of every version respond to it at once, even if
                // only with an error. The response is discarded.
                correlation = correlation.wrapping_add(1);
                (PeerApiKey::DescribeQuorum, Bytes::new())
            }
            _ = silence_check.tick() => {
                let oldest = pending.lock().keys().next().copied();
                // Responses on a concurrent channel come in any order, so received bytes do not show progress of the
                // oldest request.
                let bytes = (!channel.is_concurrent()).then(|| received.get());
                let now = oldest.map(|oldest| (oldest, bytes));
                if now.is_some() && now == seen {
                    break;
                }
                seen = now;
                continue;
            }
            message = inbox.recv() => {
                let Some(message) = message else { break };
                if message.reply.is_closed() {
                    continue;
                }
                correlation = correlation.wrapping_add(1);
                pending.lock().insert(correlation, message.reply);
                (message.key, message.body)
            }
            // The replication channel needs no keepalive, because the replica fetcher sends requests continuously.
            _ = idle_check.tick(), if channel != Channel::Replication => {
                if checked_correlation.replace(correlation) != Some(correlation) {
                    continue;
                }
                correlation = correlation.wrapping_add(1);
                checked_correlation = Some(correlation);
                pending.lock().insert(correlation, oneshot::channel().0);
                (PeerApiKey::DescribeQuorum, Bytes::from_static(&PADDING))
            }
        };
        let written = frame::write_request(&mut writer, key.code(), correlation, &body);
        tokio::select! {
            biased;
            written = written => if written.is_err() {
                break;
            },
            () = until_silent(&sent, silence_max) => break,
        }
    }
    reading.abort();
    // Dropping the senders notifies the callers that the connection broke.
    pending.lock().clear();
}

/// Returns once no byte has been transferred for `silence_max`.
async fn until_silent(bytes: &ByteCount, silence_max: Duration) {
    let mut seen = None;
    while seen.replace(bytes.get()) != Some(bytes.get()) {
        tokio::time::sleep(silence_max).await;
    }
}

async fn read_responses(
    mut reader: impl AsyncRead + Unpin,
    peer: Counterpart,
    pending: Pending,
    fenced: Arc<Notify>,
) {
    while let Ok(response) = peer.read_response(&mut reader).await {
        // `LOST_VOTER` makes this node exit. The error is therefore accepted only here, after the peer has proven in
        // the handshake that it knows the cluster secret.
        if response
            .result
            .as_ref()
            .is_err_and(|why| why.0 == LOST_VOTER)
        {
            fenced.notify_one();
        }
        let reply = pending.lock().remove(&response.correlation);
        if let Some(reply) = reply {
            // A send error is ignored, because the caller may have stopped waiting for the response.
            let _ = reply.send(
                response
                    .result
                    .map_err(|why| TransportError::Unreachable(why.0)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const STEP_BYTES: usize = 50_000;
    fn peer() -> Counterpart {
        Counterpart {
            node: NodeId::new(2),
            corrupt: Arc::new(CorruptMessages::new(chronik_io::Clock::real())),
        }
    }

    /// Makes a call with a request and a response of 4 MiB each. The link carries 4 Mbit/s in steps of 100 ms, and is
    /// cut after `steps` steps.
    async fn call_over_slow_link(steps: usize) -> Option<Bytes> {
        let (ours, mut theirs) = tokio::io::duplex(STEP_BYTES);
        let (reader, writer) = tokio::io::split(ours);
        let (outbox, inbox) = mpsc::channel(1);
        tokio::spawn(run_connection(
            reader,
            writer,
            peer(),
            inbox,
            Channel::Replication,
            Arc::default(),
        ));
        let body = Bytes::from(vec![7; 4 << 20]);
        let mut request = Vec::new();
        let mut response = Vec::new();
        let key = PeerApiKey::ReplicaFetch;
        let written = frame::write_request(&mut request, key.code(), 1, &body).await;
        written.unwrap();
        let reply = frame::Reply::new(1, Ok(body.clone()));
        frame::write_response(&mut response, &reply).await.unwrap();
        tokio::spawn(async move {
            let reads = request.chunks_mut(STEP_BYTES).map(|chunk| (true, chunk));
            let writes = response.chunks_mut(STEP_BYTES).map(|chunk| (false, chunk));
            let moves: Vec<_> = reads.chain(writes).take(steps).collect();
            for (is_read, chunk) in moves {
                tokio::time::sleep(Duration::from_millis(100)).await;
                if is_read {
                    drop(theirs.read_exact(chunk).await)
                } else {
                    drop(theirs.write_all(chunk).await)
                }
            }
            std::future::pending::<()>().await;
        });
        let (reply, answer) = oneshot::channel();
        assert!(outbox.send(Message { key, body, reply }).await.is_ok());
        answer.await.ok()?.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_control_request_is_awaited_only_while_the_peer_responds_to_probes() {
        for (answers_probes, seconds) in [(true, 60..=120), (false, 1..=10)] {
            let (ours, mut theirs) = tokio::io::duplex(STEP_BYTES);
            let (reader, writer) = tokio::io::split(ours);
            let (outbox, inbox) = mpsc::channel(1);
            tokio::spawn(run_connection(
                reader,
                writer,
                peer(),
                inbox,
                Channel::Control,
                Arc::default(),
            ));
            tokio::spawn(async move {
                while let Ok(request) = frame::read_request(&mut theirs).await {
                    if answers_probes && request.key != PeerApiKey::Submit.code() {
                        let reply = frame::Reply::new(request.correlation, Ok(Bytes::new()));
                        frame::write_response(&mut theirs, &reply).await.unwrap();
                    }
                }
            });
            let began = tokio::time::Instant::now();
            let (reply, response) = oneshot::channel();
            let key = PeerApiKey::Submit;
            let body = Bytes::new();
            assert!(outbox.send(Message { key, body, reply }).await.is_ok());
            assert!(response.await.is_err());
            assert!(
                seconds.contains(&began.elapsed().as_secs()),
                "{:?}",
                began.elapsed()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_carries_large_messages_and_ends_once_they_get_no_response() {
        let (ours, mut theirs) = tokio::io::duplex(STEP_BYTES);
        let (reader, writer) = tokio::io::split(ours);
        let (outbox, inbox) = mpsc::channel(1);
        tokio::spawn(run_connection(
            reader,
            writer,
            peer(),
            inbox,
            Channel::Append,
            Arc::default(),
        ));
        for _ in 0..3 {
            let request = tokio::time::timeout(IDLE_MAX * 2, frame::read_request(&mut theirs))
                .await
                .unwrap()
                .unwrap();
            assert!(request.body.len() > 9000);
            let reply = frame::Reply::new(request.correlation, Err("".into()));
            frame::write_response(&mut theirs, &reply).await.unwrap();
        }
        tokio::time::timeout(IDLE_MAX * 2, outbox.closed())
            .await
            .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn large_messages_succeed_on_a_slow_link_and_fail_on_a_cut_link() {
        let response = call_over_slow_link(usize::MAX).await;
        assert_eq!(response.map(|response| response.len()), Some(4 << 20));
        for cut_after in [10, 100] {
            assert_eq!(call_over_slow_link(cut_after).await, None);
        }
    }
}
