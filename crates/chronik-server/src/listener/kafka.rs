//! The listener for Kafka clients: the accept loop, and the ordered processing of one connection's requests and
//! responses.
//!
//! ```text
//! frame ─► api::admit (the request takes effect) ─► queue of pending responses ─► socket
//! ```
//!
//! A pipelined request (Produce) is admitted while earlier responses are pending. Any other request waits until the
//! queue is empty. Upholds invariant I14: the memory for each request frame is reserved from the budget. A client that
//! does not read its responses is disconnected when other clients need the memory that it holds. Out of scope: the
//! request handlers.

mod login;
mod overflow;
mod pipeline;
mod tls;

use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use chronik_findings::faults::Fault;
use chronik_io::net::{TcpListener, TcpStream};
use chronik_io::sync::Mutex;
use chronik_io::{WaitCause, task};
use chronik_security::quota::{ConnectionGate, ConnectionPermit, Mute};
use chronik_security::sasl::failure::Failure;
use chronik_types::Principal;
use overflow::Overflow;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::login::{Gate, Session};
use self::pipeline::{PIPELINE_BYTES, Pipeline};
use crate::api::{self, Answer, ConnectionInfo, Refused};
use crate::net::frame_reader::{Frame, FrameReader, ReadEnd};
use crate::net::reply_writer::{Pools, ReplyWriter, WriteEnd};
use crate::resources::memory_budget::Reservation;
use crate::services::Services;

/// The maximum number of accepted connections per listener whose tasks have not started yet. Kafka has the same limit
/// for each network thread. On a saturated node, further connections wait in the kernel's backlog, so that a flood of
/// handshakes and logins cannot delay the clients that are already connected. A connection stops counting towards the
/// limit once its task starts, so clients that send nothing cannot use up the limit.
const UNSTARTED_MAX: usize = 20;

/// Why a connection ended.
enum End {
    Read(ReadEnd),
    Refused(Refused),
    Write(WriteEnd),
    Login(Failure),
    SessionExpired,
    SessionRevoked,
    Idle,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(end) => end.fmt(f),
            Self::Refused(refused) => refused.fmt(f),
            Self::Write(end) => end.fmt(f),
            Self::Login(failure) => write!(f, "login failed: {failure}"),
            Self::SessionExpired => f.write_str("the SASL session expired"),
            Self::SessionRevoked => {
                f.write_str("its credential was deleted, was replaced or has expired")
            }
            Self::Idle => f.write_str("idle timeout"),
        }
    }
}

impl End {
    /// Whether the client has violated the protocol or a limit.
    fn is_violation(&self) -> bool {
        match self {
            Self::Read(ReadEnd::Closed | ReadEnd::Io(_))
            | Self::Write(WriteEnd::Io(_) | WriteEnd::Records(_))
            | Self::Login(_)
            | Self::SessionExpired
            | Self::SessionRevoked
            | Self::Refused(Refused::CutOff)
            | Self::Idle => false,
            Self::Read(_) | Self::Refused(_) | Self::Write(_) => true,
        }
    }
}

/// Accepts connections until it is aborted. Each connection is charged to the memory budget. While the budget is used
/// up, `overflow` handles new connections, and clients that stall in the middle of a request are disconnected.
pub(crate) async fn accept(node: Arc<Services>, listener: TcpListener, name: Arc<str>) {
    let protocol = node.config.protocol_of(&name);
    let slots = &node.budgets.connection_slots;
    let connection_bytes = slots.charge(protocol.has_tls());
    let mut has_warned = false;
    let mut gate = ConnectionGate::new(
        Arc::clone(&node.security.quotas),
        Arc::clone(&node.config),
        Arc::clone(&name),
        node.image.clone(),
    );
    let unstarted = Arc::new(Semaphore::new(UNSTARTED_MAX));
    loop {
        let unstarted_permit = Arc::clone(&unstarted).acquire_owned().await;
        let unstarted_permit = unstarted_permit.expect("the semaphore is never closed");
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // The process may be out of file descriptors, or the client may have aborted. The listener continues in
                // both cases.
                tracing::warn!(event = "accept_failed", listener = %name, %error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some((socket, permit)) = gate.admit(socket, peer.ip().to_canonical()).await else {
            continue;
        };
        let (slot, overflow) = match slots.regular.try_reserve(connection_bytes) {
            Some(slot) => (slot, None),
            None => {
                let slot = slots.overflow.reserve_reported(
                    connection_bytes,
                    &node.env,
                    WaitCause::ConnectionSlot,
                );
                (
                    slot.await.expect("the pool holds at least one connection"),
                    Some(Overflow::default()),
                )
            }
        };
        let percent = slots.regular.used() * 100 / slots.regular.total();
        if percent >= 90 && !has_warned {
            tracing::warn!(
                event = "connections_nearly_exhausted",
                listener = %name,
                limit = slots.regular.total() / connection_bytes,
                "this node holds 90% of the connections that its memory and its open file limit allow"
            );
        }
        has_warned = percent >= 90 || (has_warned && percent >= 80);
        if let Some(bytes) = node
            .config
            .socket_receive_bytes
            .filter(|_| !slots.may_grow_receive_buffer())
        {
            chronik_io::net::fix_receive_buffer(&socket, bytes);
        }
        // A dual-stack socket reports IPv4 clients with IPv4-mapped addresses.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        node.metrics.connection_opened();
        let info = ConnectionInfo {
            allowed_topics: Mutex::default(),
            steering: Default::default(),
            last_fetch: Default::default(),
            listener: Arc::clone(&name),
            protocol,
            peer,
            connected_after: node.image().applied(),
            software: OnceLock::new(),
            share: OnceLock::new(),
            mute: Mute::default(),
            principal: Mutex::new(Principal::anonymous()),
            has_token_login: Mutex::new(false),
            activity: Some(node.clients.open(Arc::clone(&name), peer.ip())),
        };
        let panicked = Arc::clone(&node);
        let served = Box::pin(serve(
            Arc::clone(&node),
            socket,
            info,
            permit,
            unstarted_permit,
            overflow.clone(),
        ));
        task::spawn_isolated(
            hold_slot(Arc::clone(&node), served, peer, slot, overflow),
            move || {
                panicked.metrics.connection_panicked();
                tracing::error!(
                    event = "connection_panicked",
                    %peer,
                    "closing a client connection: a request handler panicked"
                );
            },
        );
    }
}

/// Runs a connection for as long as it has a slot.
async fn hold_slot(
    node: Arc<Services>,
    served: task::BoxFuture<'static, ()>,
    peer: SocketAddr,
    slot: Reservation,
    overflow: Option<Overflow>,
) {
    let served = node.budgets.threads.run(served);
    let Some(overflow) = overflow else {
        return served.await;
    };
    tokio::select! {
        biased;
        () = served => {}
        () = Box::pin(overflow.supervise(&node.budgets.connection_slots, slot)) => {
            node.metrics.connection_closed(true);
            tracing::warn!(
                event = "connection_refused",
                %peer,
                "closing a client connection: this node holds as many connections as its memory and its open file \
                 limit allow"
            );
        }
    }
}

/// Serves a connection until it ends. `_permit` counts the connection against the connection limits. `unstarted_permit`
/// counts the connection against [`UNSTARTED_MAX`].
async fn serve(
    node: Arc<Services>,
    socket: TcpStream,
    info: ConnectionInfo,
    _permit: ConnectionPermit,
    unstarted_permit: OwnedSemaphorePermit,
    overflow: Option<Overflow>,
) {
    drop(unstarted_permit);
    // Responses are written whole, so Nagle's algorithm would only delay them.
    let _ = socket.set_nodelay(true);
    let Some((read, write)) = tls::open(&node, socket, &info).await else {
        return;
    };
    let mut connection = Connection {
        reader: FrameReader::new(
            read,
            node.env.clock.clone(),
            (
                node.budgets.requests.clone(),
                node.budgets.connections.clone(),
            ),
            node.budgets.connection_slots.regular.pressure().clone(),
            node.config.request_bytes_max,
        ),
        writer: ReplyWriter::new(
            write,
            Pools {
                unread: node.budgets.connections.clone(),
                replies: node.budgets.replies.pressure().clone(),
                requests: node.budgets.requests.pressure().clone(),
                connection_slots: node.budgets.connection_slots.clone(),
            },
            node.config.connection_idle_max,
        ),
        info: Arc::new(info),
        pending: Pipeline::new(
            node.config.produce_pipeline_max,
            PIPELINE_BYTES.min(node.budgets.requests.frame_bytes_max() / 4),
        ),
        node,
        held: None,
        has_admitted: false,
        session: None,
        overflow,
    };
    let end = if connection.info.protocol.has_sasl() {
        connection.run_with_sasl().await
    } else {
        connection.run().await
    };
    let peer = connection.info.peer;
    let listener = &connection.info.listener;
    connection
        .node
        .metrics
        .connection_closed(end.is_violation());
    match &end {
        End::Read(ReadEnd::Tls) => connection
            .info
            .note_mismatch(Fault::TlsFailed, &end.to_string()),
        End::Login(failure @ (Failure::UnexpectedRequest | Failure::UnsupportedMechanism)) => {
            connection
                .info
                .note_mismatch(Fault::SaslMismatch, &failure.to_string())
        }
        _ => {}
    }
    if let End::Refused(refused @ Refused::Unencodable { .. }) = &end {
        tracing::error!(
            event = "unencodable",
            %refused,
            "closing a client connection: a response cannot be encoded, which is a bug"
        );
    } else if end.is_violation() {
        tracing::warn!(event = "connection_refused", %peer, %listener, "closing a client connection: {end}");
    } else if matches!(end, End::Write(WriteEnd::Records(_))) {
        tracing::warn!(event = "reply_broken_off", %peer, %listener, "closing a client connection: {end}");
    } else {
        tracing::debug!(
            event = "connection_closed",
            %peer,
            %listener,
            protocol = %connection.info.protocol,
            principal = ?connection.info.principal.lock().as_str(),
            "client connection closed: {end}"
        );
    }
    if matches!(
        end,
        End::Refused(Refused::NoCluster | Refused::StaleAcls | Refused::CutOff)
            | End::Login(Failure::Unavailable(_))
    ) {
        // Reset the connection instead of closing it normally. If a connection is closed normally after its first
        // request, the franz-go client concludes that SASL is required and stops retrying.
        connection.writer.reset();
    } else {
        connection.writer.close().await;
    }
}

struct Connection {
    reader: FrameReader,
    writer: ReplyWriter,
    info: Arc<ConnectionInfo>,
    node: Arc<Services>,
    /// Responses to admitted requests, oldest first.
    pending: Pipeline,
    /// A request that is not pipelined and waits for earlier responses.
    held: Option<Frame>,
    /// Whether a request other than ApiVersions has been admitted.
    has_admitted: bool,
    /// Present once a SASL login has succeeded.
    session: Option<Session>,
    /// Set if the connection was accepted beyond the connection limit. Cleared at the connection's first request.
    overflow: Option<Overflow>,
}

enum Event {
    Answer(Result<Answer, Refused>),
    Frame(Result<Frame, ReadEnd>),
    /// The throttle time of a quota has passed.
    Unmuted,
    Idle,
}

impl Connection {
    async fn run(&mut self) -> End {
        loop {
            if self.pending.is_empty()
                && let Some(frame) = self.held.take()
            {
                if let Err(end) = self.admit(frame).await {
                    return end;
                }
                continue;
            }
            let may_read = self.held.is_none() && self.pending.has_capacity();
            match self.next_event(may_read).await {
                Event::Answer(answer) => {
                    if let Err(end) = self.answer(answer, false).await {
                        return end;
                    }
                }
                Event::Frame(Ok(frame)) if api::is_pipelined(&frame) => {
                    if let Err(end) = self.admit(frame).await {
                        return end;
                    }
                }
                Event::Frame(Ok(frame)) => self.held = Some(frame),
                Event::Frame(Err(end)) => return self.flush(End::Read(end)).await,
                Event::Unmuted => self.info.mute.clear(),
                Event::Idle if self.reader.is_between_frames() => return End::Idle,
                // A request began to arrive while the idle timer ran.
                Event::Idle => {}
            }
        }
    }

    async fn next_event(&mut self, may_read: bool) -> Event {
        let Self {
            reader,
            pending,
            node,
            ..
        } = self;
        let muted_until = self.info.mute.until();
        let may_read = may_read && muted_until.is_none();
        let is_idle = pending.is_empty() && reader.is_between_frames() && muted_until.is_none();
        let idle_max = node.config.connection_idle_max.filter(|_| is_idle);
        tokio::select! {
            biased;
            answer = pending.next(), if !pending.is_empty() => Event::Answer(answer),
            frame = reader.next(), if may_read => Event::Frame(frame),
            () = node.env.clock.sleep_until(muted_until.unwrap_or_default()), if muted_until.is_some() => {
                Event::Unmuted
            }
            () = sleep(idle_max), if idle_max.is_some() => Event::Idle,
        }
    }

    /// If the connection is beyond the connection limit, delays its first request until a regular slot is free.
    /// Requests from an operator's tool are not delayed.
    async fn wait_for_slot(&mut self, frame: &Frame) {
        if let Some(overflow) = self.overflow.take() {
            Box::pin(overflow.admit(frame)).await;
        }
    }

    /// Admits a request, and meanwhile sends the responses to earlier ones.
    async fn admit(&mut self, frame: Frame) -> Result<(), End> {
        self.wait_for_slot(&frame).await;
        match self.gate(&frame) {
            Gate::Admit => {}
            Gate::Reauthenticate => return Box::pin(self.reauthenticate(frame)).await,
            Gate::Expired => return Err(self.flush(End::SessionExpired).await),
        }
        let node = Arc::clone(&self.node);
        let info = Arc::clone(&self.info);
        // While the first request is being admitted, configure the socket to send a TCP reset when it is closed. The
        // request may wait for an election, and the process may be killed during that wait. Without this option, the
        // kernel would then close the connection normally, and the franz-go client would stop retrying.
        let is_first = frame.api_key != chronik_protocol::ApiKey::ApiVersions.code()
            && !std::mem::replace(&mut self.has_admitted, true);
        if is_first {
            self.writer.set_reset_on_close(true);
        }
        let request_bytes = frame.bytes.len();
        let mut admitted = pin!(api::admit(node, info, frame));
        let admitted = loop {
            tokio::select! {
                biased;
                admitted = &mut admitted => break admitted,
                answer = self.pending.next(), if !self.pending.is_empty() => {
                    self.answer(answer, true).await?;
                }
            }
        };
        if is_first {
            self.writer.set_reset_on_close(false);
        }
        match admitted {
            Ok(answer) => {
                self.pending.push(answer, request_bytes);
                Ok(())
            }
            Err(refused) => Err(self.flush(End::Refused(refused)).await),
        }
    }

    /// Sends a response. `is_admitting` is true if a later request is being admitted meanwhile.
    async fn answer(
        &mut self,
        answer: Result<Answer, Refused>,
        is_admitting: bool,
    ) -> Result<(), End> {
        let holds_requests = is_admitting
            || !self.pending.is_empty()
            || self.held.is_some()
            || !self.reader.is_between_frames();
        match answer.map_err(End::Refused)? {
            Answer::Reply { reply, held } => {
                self.node.metrics.bytes_out(reply.len());
                let written = self.writer.write(reply, held, holds_requests);
                written.await.map_err(End::Write)
            }
            Answer::Nothing => Ok(()),
        }
    }

    /// Sends the pending responses before the connection ends, because their requests have already taken effect.
    async fn flush(&mut self, end: End) -> End {
        while !self.pending.is_empty() {
            let response = self.pending.next().await;
            if self.answer(response, false).await.is_err() {
                break;
            }
        }
        end
    }
}

async fn sleep(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => std::future::pending().await,
    }
}
