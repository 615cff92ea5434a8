//! The listener for other nodes. No request is read before the handshake, and `admission` restricts the connections
//! that have not authenticated with the cluster secret.
//!
//! Entries and snapshots of the metadata log are served in order. Raft heartbeats and votes, control requests and
//! transaction requests are served concurrently, so that a request that waits for the disk does not delay other
//! requests. A connection has at most [`IN_FLIGHT`] such requests in progress, and they are cancelled when the
//! connection ends. Replica fetches have their own loop (`follower_session`). Out of scope: a memory budget, because a
//! caller either knows the cluster secret or is on this machine.

mod admission;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::net::{TcpListener, TcpStream};
use chronik_io::{Rng, task};
use chronik_raft::{Member, RaftNode};
use chronik_tls::{ReadHalf, TlsContext, WriteHalf};
use chronik_types::codec::Reader;
use chronik_types::{AnyError, BrokerEpoch, ClusterId};
use tokio::io::BufReader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use self::admission::Admission;
use super::{forwarded, sessions};
use crate::broker::{log_tails, node_reports};
use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::clock_check;
use crate::metadata::controller_client;
use crate::metadata::controller_runtime::ControllerQueue;
use crate::metadata::formation::Formation;
use crate::metadata::lost_voters;
use crate::metadata::membership::{self, Join};
use crate::metadata::quorum;
use crate::metadata::recovery::Recovery;
use crate::peer::connection_limits::{
    NodeConnections, UnauthenticatedConnections, UnauthenticatedSlot,
};
use crate::peer::frame::{self, Reply, Request};
use crate::peer::handshake::{self, Accepted, HandshakeError};
use crate::peer::repoll::repoll;
use crate::peer::{Channel, Identity, PeerApiKey, Peers, Secret, transport};
use crate::replica::manager::ReplicaManager;
use crate::replica::range_fetch;
use crate::replica::replication::follower_session;
use crate::services::Services;
use crate::telemetry::log_once::LogOnce;

/// The most requests in flight on a control connection.
const IN_FLIGHT: usize = 256;
/// The most connections that have not finished the handshake. They have their own limit, so that they cannot use up
/// [`CONNECTIONS_MAX`].
const HANDSHAKES_MAX: usize = 64;
/// The most connections that have finished the handshake.
const CONNECTIONS_MAX: usize = 1024;
const NOT_JOINED: &str = "this node has not joined a cluster yet";

/// The services that handle the requests of other nodes.
#[derive(Clone)]
pub(crate) struct PeerContext {
    pub(crate) member: Member,
    pub(crate) cluster_id: watch::Receiver<Option<ClusterId>>,
    pub(crate) secret: Secret,
    /// If this is `None`, only plaintext is accepted.
    pub(crate) tls: Option<Arc<TlsContext>>,
    pub(crate) requires_tls: bool,
    pub(crate) rng: Rng,
    pub(crate) raft: RaftNode,
    pub(crate) controller: ControllerQueue,
    pub(crate) formation: Formation,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) sessions: Arc<BrokerSessions>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) node: Arc<Services>,
    /// The nodes that were refused because they are not members.
    pub(crate) refused: Arc<LogOnce<Member>>,
}

impl PeerContext {
    fn identity(&self) -> Identity {
        Identity {
            member: self.member,
            cluster_id: *self.cluster_id.borrow(),
        }
    }

    async fn read_request(
        &self,
        accepted: &Accepted,
        reader: &mut BufReader<ReadHalf>,
    ) -> io::Result<Request> {
        let read = frame::read_request(reader).await;
        let node = accepted.peer.member.node_id;
        // Without a secret, any process can claim a node id, so corrupt messages are counted only for known brokers.
        if read.is_ok() || self.peers.address(node).is_none() {
            return read;
        }
        self.peers.corrupt_messages().check(node, read)
    }

    /// Returns a refusal if the caller is not allowed to make the request, or `None` if the request is allowed.
    fn refuse(&self, accepted: &Accepted, request: &Request) -> Option<Result<Bytes, AnyError>> {
        if accepted.has_secret {
            return None;
        }
        let key = PeerApiKey::from_code(request.key);
        let mut caller = *accepted;
        let mut verdict = Admission::of(self, &caller);
        // For a join request, check the joining node instead of the caller. The caller may be a member that
        // forwards it.
        if verdict == Admission::Admitted && key == Some(PeerApiKey::Join) {
            caller.peer.member = Join::decode(&request.body).ok()?.member;
            verdict = Admission::of(self, &caller);
        }
        if verdict.permits(key) {
            return None;
        }
        if verdict == Admission::Undecided {
            return Some(Err(NOT_JOINED.into()));
        }
        let member = caller.peer.member;
        let is_removed = self
            .raft
            .image()
            .borrow()
            .is_removed(member.node_id, member.directory_id);
        if is_removed && matches!(key, Some(PeerApiKey::Join | PeerApiKey::Heartbeat)) {
            return Some(Ok(controller_client::REPLACED));
        }
        let why = admission::refusal(member);
        if self.refused.should_log(member, String::new()) {
            tracing::warn!(event = "non_member_refused", %member, "{why}");
        }
        Some(Err(why.into()))
    }
}

/// Accepts connections until it is dropped, which closes them.
pub(crate) async fn accept(context: PeerContext, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let unauthenticated = UnauthenticatedConnections::default();
    let nodes = Arc::<NodeConnections>::default();
    let (_running, ended) = watch::channel(());
    let logged_refusals = Arc::<LogOnce<IpAddr>>::default();
    loop {
        let permit = Arc::clone(&handshakes).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(event = "accept_failed", listener = "internal", %error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // A dual-stack socket reports IPv4 peers as IPv4-mapped IPv6 addresses.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let Some(slot) = unauthenticated.admit(peer.ip()) else {
            // Drop the connection, because its address already has too many unauthenticated connections. If the caller
            // is a real node, it will reconnect. Refusals are not logged, because there may be many.
            continue;
        };
        let context = context.clone();
        let permits = Arc::clone(&permits);
        let mut ended = ended.clone();
        let nodes = Arc::clone(&nodes);
        let logged_refusals = Arc::clone(&logged_refusals);
        let connection = async move {
            let served = tokio::select! {
                served = serve(&context, socket, (permit, slot), &permits, &nodes) => served,
                _ = ended.changed() => return,
            };
            match served {
                // An I/O error or a timeout is not a failed authentication, and is not logged as one.
                Ok(()) | Err(HandshakeError::Io(_) | HandshakeError::TimedOut) => {}
                Err(error) if logged_refusals.should_log(peer.ip(), error.to_string()) => {
                    tracing::warn!(
                        event = "stranger_refused",
                        %peer,
                        %error,
                        "rejected a connection to the internal listener: handshake failed"
                    );
                }
                Err(_) => {}
            }
        };
        task::spawn_isolated(connection, move || {
            tracing::error!(
                event = "connection_panicked",
                %peer,
                "closing an internal connection: a message handler panicked"
            );
        });
    }
}

async fn serve(
    context: &PeerContext,
    socket: TcpStream,
    handshake_permits: (OwnedSemaphorePermit, UnauthenticatedSlot),
    permits: &Semaphore,
    nodes: &NodeConnections,
) -> Result<(), HandshakeError> {
    let _ = socket.set_nodelay(true);
    let tls = context.tls.as_deref();
    let secret = &context.secret;
    let (mut socket, secret) = transport::accept(socket, tls, context.requires_tls, secret).await?;
    let me = context.identity();
    let accepted = handshake::welcome(&mut socket, me, &secret, &context.rng).await?;
    let Accepted { peer, channel, .. } = accepted;
    let shows_presence =
        || !channel.is_probe() && Admission::of(context, &accepted) == Admission::Admitted;
    drop(handshake_permits);
    let full = || HandshakeError::Refused("too many internal connections".to_owned());
    let _permit = permits.try_acquire().map_err(|_| full())?;
    if lost_voters::is_lost(&context.raft, peer.member) {
        return Ok(lost_voters::refuse(socket, peer.member).await?);
    }
    let replaced = nodes.admit(peer.member, channel);
    tracing::debug!(
        event = "node_connected",
        node = %peer.member.node_id,
        class = ?channel,
        "accepted an internal connection"
    );
    if shows_presence() {
        context.peers.note_begun(peer.member.node_id);
    }
    let (reader, writer) = socket.into_inner();
    let (responses, outbox) = mpsc::channel(IN_FLIGHT);
    let exchange = std::pin::pin!(async {
        tokio::select! {
            biased;
            ended = write(writer, outbox) => ended,
            ended = read(context, accepted, frame::buffered(reader), responses) => ended,
        }
    });
    let ended = tokio::select! {
        ended = repoll(exchange) => ended,
        // Newer connections from the same node have replaced this connection. That node is therefore still running, so
        // no disconnect is reported.
        _ = replaced => return Ok(()),
        () = lost_voters::until_lost(&context.raft, peer.member) => return Ok(()),
    };
    // A closed connection normally suggests that the peer is down. Do not draw that conclusion if the connection
    // carried probes, if the caller was not admitted, or if this node closed it because of a corrupt message.
    if !shows_presence() || ended.as_ref().is_err_and(frame::is_corrupt) {
        return ended.map_err(HandshakeError::from);
    }
    context.peers.note_ended(peer.member.node_id);
    // The `Heartbeat` channel carries Raft's heartbeats, so notify Raft that its leader may be down. Broker heartbeats
    // use the `Control` channel, which is handled below.
    if channel == Channel::Heartbeat {
        let raft = context.raft.clone();
        chronik_io::task::spawn(async move { raft.leader_lost(peer.member).await });
    }
    if channel == Channel::Control && context.raft.leadership().borrow().is_local {
        context.sessions.suspect(peer.member.node_id);
    }
    ended.map_err(HandshakeError::from)
}

async fn write(mut writer: WriteHalf, mut outbox: mpsc::Receiver<Reply>) -> io::Result<()> {
    while let Some(response) = outbox.recv().await {
        frame::write_response(&mut writer, &response).await?;
    }
    Ok(())
}

async fn read(
    context: &PeerContext,
    accepted: Accepted,
    mut reader: BufReader<ReadHalf>,
    responses: mpsc::Sender<Reply>,
) -> io::Result<()> {
    let Accepted { peer, channel, .. } = accepted;
    if channel == Channel::Replication {
        return serve_replica_fetches(context, accepted, reader, responses).await;
    }
    let permits = Arc::new(Semaphore::new(IN_FLIGHT));
    loop {
        let request = context.read_request(&accepted, &mut reader).await?;
        let correlation = request.correlation;
        let refusal = context.refuse(&accepted, &request);
        if refusal.is_none() && (channel.is_concurrent() || channel == Channel::Heartbeat) {
            let permit = Arc::clone(&permits).acquire_owned().await;
            let context = context.clone();
            let responses = responses.clone();
            task::spawn_isolated(
                async move {
                    let handler = async {
                        if channel == Channel::Heartbeat {
                            metadata(&context, request).await
                        } else {
                            control(&context, peer, request).await
                        }
                    };
                    let Some(result) = while_connected(&responses, handler).await else {
                        return;
                    };
                    // The connection may have ended meanwhile.
                    let _ = responses.send(Reply::new(correlation, result)).await;
                    drop(permit);
                },
                || {
                    tracing::error!(
                        event = "request_panicked",
                        "the handler of an internal request panicked"
                    )
                },
            );
            continue;
        }
        let result = match refusal {
            Some(result) => result,
            None if channel.is_probe() => probe(context, peer, &request),
            None => metadata(context, request).await,
        };
        if responses
            .send(Reply::new(correlation, result))
            .await
            .is_err()
        {
            return Ok(());
        }
    }
}

/// Waits for a response; `None` if the connection closes first.
async fn while_connected<T>(
    responses: &mpsc::Sender<Reply>,
    response: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        response = response => Some(response),
        () = responses.closed() => None,
    }
}

/// Serves a follower's replica fetches.
async fn serve_replica_fetches(
    context: &PeerContext,
    accepted: Accepted,
    mut reader: BufReader<ReadHalf>,
    responses: mpsc::Sender<Reply>,
) -> io::Result<()> {
    let (requests, inbox) = mpsc::channel(1);

    let receive = async {
        loop {
            let request = context.read_request(&accepted, &mut reader).await?;
            if PeerApiKey::from_code(request.key) != Some(PeerApiKey::ReplicaFetch) {
                let what = unexpected(&request);
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            if context.refuse(&accepted, &request).is_some() {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            if requests
                .send((request.correlation, request.body))
                .await
                .is_err()
            {
                return Ok(());
            }
        }
    };

    let replicas = Arc::clone(&context.replicas);
    let serve = async {
        let follower = accepted.peer.member.node_id;
        let served = follower_session::serve(
            replicas,
            follower,
            context.node.config.memory_budget(),
            inbox,
            responses,
        )
        .await;
        served.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    };
    tokio::select! {
        biased;
        ended = receive => ended,
        ended = serve => ended,
    }
}

fn probe(context: &PeerContext, peer: Identity, request: &Request) -> Result<Bytes, AnyError> {
    if PeerApiKey::from_code(request.key) != Some(PeerApiKey::Probe) {
        return Err(unexpected(request).into());
    }
    if peer.cluster_id != *context.cluster_id.borrow() {
        return Err("this node belongs to a different cluster".into());
    }
    Ok(context
        .node
        .cluster_health
        .respond(peer.member.node_id, &request.body)?)
}

async fn metadata(context: &PeerContext, request: Request) -> Result<Bytes, AnyError> {
    let Some(PeerApiKey::Raft(kind)) = PeerApiKey::from_code(request.key) else {
        return Err(unexpected(&request).into());
    };
    if context.cluster_id.borrow().is_none() {
        return Err(NOT_JOINED.into());
    }
    let responded = context.raft.handle_rpc(kind, request.body).await;
    Ok(responded?)
}

async fn control(
    context: &PeerContext,
    peer: Identity,
    request: Request,
) -> Result<Bytes, AnyError> {
    let body = &request.body[..];
    let ours = *context.cluster_id.borrow();
    let is_other = peer.cluster_id.is_some() && peer.cluster_id != ours;
    match PeerApiKey::from_code(request.key) {
        Some(PeerApiKey::Introduce) => {
            let responded = context.formation.handle_introduction(body);
            Ok(responded?)
        }
        Some(PeerApiKey::Form) => {
            // This runs in its own task, so that a closed connection cannot cancel the formation halfway.
            let formation = context.formation.clone();
            let body = request.body.clone();
            let accepted =
                chronik_io::task::spawn(async move { formation.handle_form(&body).await });
            accepted.await?
        }
        // Refuse callers from another cluster. The secret alone does not keep such callers out, because two clusters
        // may share a secret. A caller may reach this node by mistake if this node's address earlier belonged to a node
        // of the caller's cluster.
        Some(_) if is_other => Err("this node belongs to a different cluster".into()),
        Some(PeerApiKey::Protections) => {
            let protections = ours.map(|_| context.node.data_dir.protections().to_string());
            Ok(protections.unwrap_or_default().into())
        }
        Some(PeerApiKey::Submit) => {
            let responded = controller_client::answer(&context.controller, body).await;
            Ok(responded?)
        }
        Some(PeerApiKey::Heartbeat) => {
            let mut reader = Reader::new(body);
            let broker_epoch = reader.u64()?;
            if !context.raft.leadership().borrow().is_local {
                return Err("this node is not the controller".into());
            }
            let now = context.replicas.replication().clock.now();
            let node = peer.member.node_id;
            let broker_epoch = BrokerEpoch::new(broker_epoch);
            context.sessions.heard(node, broker_epoch, now);
            let image = context.raft.image().borrow().clone();
            let is_removed = image.is_removed(node, peer.member.directory_id);
            Ok(
                if is_removed || membership::is_replaced(&image, node, broker_epoch) {
                    controller_client::REPLACED
                } else {
                    Bytes::new()
                },
            )
        }
        Some(PeerApiKey::NodeReport) => {
            let image = context.raft.image().borrow().clone();
            let report = node_reports::answer(
                &context.node,
                &image,
                context.node.remote.status(&image),
                body,
            );
            Ok(report?)
        }
        Some(PeerApiKey::TlsReport) => Box::pin(context.node.serve_tls_report(body)).await,
        Some(PeerApiKey::RangeFetch) => range_fetch::respond(&context.replicas, body).await,
        Some(PeerApiKey::CheckPartitions) => context.node.serve_check_partitions(body).await,
        Some(PeerApiKey::WriteMarkers) => context.node.serve_write_markers(body).await,
        Some(PeerApiKey::ShareState) => Box::pin(context.node.shares.serve_state(body)).await,
        Some(PeerApiKey::DeadLetters) => {
            Box::pin(context.node.shares.serve_dead_letters(body)).await
        }
        Some(PeerApiKey::Console) => {
            Box::pin(forwarded::respond(&context.node, &request.body)).await
        }
        Some(PeerApiKey::Registry) => {
            Box::pin(context.node.registry.serve_peer(&request.body)).await
        }
        Some(PeerApiKey::Session) => Box::pin(sessions::respond(&context.node, body)).await,
        Some(PeerApiKey::WallClock) => Ok(clock_check::respond(&context.node.env.clock)),
        Some(PeerApiKey::LogEnds) => context.node.serve_log_ends(body),
        Some(PeerApiKey::LogTails) => log_tails::respond(&context.node, body),
        Some(PeerApiKey::DiskLatency) => Ok(context.node.cluster_health.disk.respond()),
        Some(PeerApiKey::LogBounds) => context.node.serve_log_bounds(body),
        Some(PeerApiKey::Survey) => Ok(context.recovery.handle_survey()),
        Some(PeerApiKey::ReserveRecovery) => context.recovery.reserve_for(peer.member.node_id),
        Some(PeerApiKey::Join) => {
            let join = Join::decode(body)?;
            membership::handle_join(&context.raft, &context.peers, join).await
        }
        Some(PeerApiKey::DescribeQuorum) => quorum::answer(&context.raft, &context.peers),
        Some(PeerApiKey::ConfirmQuorum) => {
            context.raft.read_barrier().await?;
            quorum::answer(&context.raft, &context.peers)
        }
        Some(PeerApiKey::Raft(_) | PeerApiKey::ReplicaFetch | PeerApiKey::Probe) | None => {
            Err(unexpected(&request).into())
        }
    }
}

fn unexpected(request: &Request) -> String {
    format!("unexpected message type {} on this channel", request.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_is_cancelled_when_its_connection_closes() {
        let (responses, outbox) = mpsc::channel(1);
        assert_eq!(while_connected(&responses, async { 1 }).await, Some(1));
        let (working, stopped) = tokio::sync::oneshot::channel::<()>();
        let handler = async {
            let _working = working;
            std::future::pending::<()>().await;
        };
        let (response, stopped, ()) = tokio::join!(
            while_connected(&responses, handler),
            async { stopped.await.is_err() },
            async { drop(outbox) },
        );
        assert!(response.is_none() && stopped);
    }
}
