//! One connection to one node. It sends requests and matches the responses by correlation id.
//!
//! ```text
//! send ─► pending[id] ─► queue ─► writer ─► socket ─► reader ─► pending[id].take() ─► future
//! ```
//! Requests are written in the order of the calls to `send`; responses may arrive in any order. A request
//! timeout closes the connection and fails all pending requests, so no caller is left waiting.
//! Upholds invariant I14: an oversized frame is refused based on its size prefix, before it is read.
//! Out of scope: reconnecting (the pool does that) and waiting for `throttle_time_ms` (the server mutes the
//! connection).

mod diagnosis;
mod identity;
mod io;
mod session;
mod transport;
mod versions;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_io::task::BoxFuture;
use chronik_io::{net, task};
use chronik_protocol::{
    ApiKey, EncodeError, Limits, Request, Rope, Str, decode_response, encode_request,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::security::tls;
use crate::{ClientError, Sasl, Security, SecurityError};
pub use identity::Identities;
use session::Session;
pub use transport::{Transport, address_of, node_at, node_transport};
use versions::Ranges;
pub(crate) use versions::request as api_versions_request;

/// The options of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// The `client.id`, which identifies this client in the server's logs.
    pub client_id: String,
    /// How long connecting may take.
    pub connect_timeout: Duration,
    /// How long a response may take.
    pub request_timeout: Duration,
    /// The maximum size of a response, in bytes.
    pub frame_max: usize,
    /// TLS and the SASL login.
    pub security: Security,
    /// A transport that carries the requests instead of a socket. If it is set, `security` has no effect.
    pub transport: Option<Arc<dyn Transport>>,
    /// The cluster and node that each address must lead to. The client fills in this field. Every connection that is
    /// opened with the client's options therefore checks the broker's identity in the same way.
    pub identities: Identities,
}

impl Default for ConnectionOptions {
    /// Uses the client id `chronik`, a connect timeout of 10 s, a request timeout of 30 s, a response limit of 128 MiB,
    /// and plaintext.
    fn default() -> Self {
        Self {
            client_id: "chronik".into(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            frame_max: 128 << 20,
            security: Security::default(),
            transport: None,
            identities: Identities::default(),
        }
    }
}

/// A connection. Cheap to clone; it closes when the last clone and the last response future are dropped.
#[derive(Clone, Debug)]
pub struct Connection(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
    /// The task that re-authenticates, if the SASL session expires.
    renewal: OnceLock<JoinHandle<()>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.task.abort();
        self.renewal.get().inspect(|renewal| renewal.abort());
    }
}

/// The state that callers share with the task that reads and writes.
#[derive(Debug)]
struct Shared {
    addr: String,
    client_id: Str,
    options: ConnectionOptions,
    state: Mutex<State>,
}

/// The future of an undecoded response. It is not generic, so that its code is compiled once and not for every API.
type RawResponse = BoxFuture<'static, Result<Bytes, ClientError>>;

type ResponseSender = oneshot::Sender<Result<Bytes, ClientError>>;

#[derive(Debug)]
struct State {
    next_id: i32,
    pending: BTreeMap<i32, ResponseSender>,
    /// The writer's queue; `None` once the connection has failed.
    outgoing: Option<mpsc::UnboundedSender<Rope>>,
    /// The requests that are held back until a re-authentication ends; `None` if no re-authentication is running.
    held: Option<Vec<Rope>>,
    failure: Option<ClientError>,
    ranges: Option<Arc<Ranges>>,
    confirmed: identity::Confirmed,
}

impl Connection {
    /// Connects to `host:port` with the default options.
    pub async fn connect(addr: &str) -> Result<Self, ClientError> {
        Self::connect_with(addr, ConnectionOptions::default()).await
    }

    /// Whether `self` and `other` are handles to the same connection.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Connects to `host:port`, and logs in if the options have a SASL mechanism.
    pub fn connect_with(
        addr: &str,
        options: ConnectionOptions,
    ) -> BoxFuture<'_, Result<Self, ClientError>> {
        Self::establish(addr, options, true)
    }

    /// Connects, logs in and verifies the broker's identity. If `is_for_node` is false, any node of the cluster is
    /// accepted.
    pub(crate) fn establish(
        addr: &str,
        options: ConnectionOptions,
        is_for_node: bool,
    ) -> BoxFuture<'_, Result<Self, ClientError>> {
        Box::pin(async move {
            if let Some(transport) = options.transport.clone() {
                return Ok(Self::spawn(addr, options, |queue, shared| async move {
                    transport::carry(transport, queue, &shared).await
                }));
            }
            let limit = options.connect_timeout;
            let sasl = options.security.sasl.clone();
            let opened = timeout(limit, Self::open(addr, options)).await;
            let opened = opened.unwrap_or_else(|_| {
                let message = format!("timed out after {limit:?}");
                Err(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
            });
            let connection = opened.map_err(|error| {
                let addr = addr.to_owned();
                match tls::cause(&error) {
                    Some(error) => ClientError::Security { addr, error },
                    None => ClientError::Connect {
                        addr,
                        kind: error.kind(),
                        message: error.to_string(),
                    },
                }
            })?;
            if is_for_node {
                Box::pin(connection.check_node()).await?;
            }
            if let Some(sasl) = sasl {
                Box::pin(connection.log_in(sasl)).await?;
            }
            Box::pin(connection.check_cluster()).await?;
            Ok(connection)
        })
    }

    async fn open(addr: &str, options: ConnectionOptions) -> std::io::Result<Self> {
        let stream = net::connect(addr).await?;
        if let Some(config) = options.security.tls.clone() {
            let stream = Box::pin(tls::connect(&config, addr, stream)).await?;
            return Ok(Self::over(addr, options, stream));
        }
        let (reader, writer) = stream.into_split();
        Ok(Self::start(addr, options, reader, writer))
    }

    async fn log_in(&self, sasl: Sasl) -> Result<(), ClientError> {
        let shared = Arc::clone(&self.0.shared);
        self.ensure_versions().await?;
        let version = self.pick(ApiKey::SaslAuthenticate);
        let session = Session {
            version: version.map_err(|_| shared.insecure(SecurityError::SaslNotEnabled))?,
            shared: Arc::clone(&shared),
            sasl,
        };
        if let Some(lifetime) = session.log_in().await? {
            let on_panic = move || shared.close("internal client error".into());
            let renewal = task::spawn_isolated(session.renew(lifetime), on_panic);
            self.0.renewal.get_or_init(|| renewal);
        }
        Ok(())
    }

    /// Creates a connection over any stream, without TLS or a login. `addr` is used only in messages.
    pub fn over<S>(addr: &str, options: ConnectionOptions, stream: S) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (reader, writer) = tokio::io::split(stream);
        Self::start(addr, options, reader, writer)
    }

    fn start<R, W>(addr: &str, options: ConnectionOptions, reader: R, writer: W) -> Self
    where
        R: AsyncRead + Unpin + Send + 'static,
        W: AsyncWrite + Unpin + Send + 'static,
    {
        Self::spawn(addr, options, |queue, shared| async move {
            let mut reading = pin!(io::read(reader, &shared));
            tokio::select! {
                error = &mut reading => error,
                // After a failed write, check whether the reader has a TLS error, and report that instead. A broker
                // that rejects a certificate sends a TLS alert and closes the socket, so a write may fail before the
                // alert has been read.
                reason = io::write(writer, queue) => match timeout(Duration::ZERO, &mut reading).await {
                    Ok(error @ ClientError::Security { .. }) => error,
                    _ => shared.closed(reason),
                },
            }
        })
    }

    /// Starts the task of a connection. `carry` delivers the queued requests until it fails.
    fn spawn<F>(
        addr: &str,
        options: ConnectionOptions,
        carry: impl FnOnce(mpsc::UnboundedReceiver<Rope>, Arc<Shared>) -> F,
    ) -> Self
    where
        F: Future<Output = ClientError> + Send + 'static,
    {
        let (outgoing, queue) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            addr: addr.to_owned(),
            client_id: Str::from(&options.client_id),
            options,
            state: Mutex::new(State {
                next_id: 0,
                pending: BTreeMap::new(),
                outgoing: Some(outgoing),
                held: None,
                failure: None,
                ranges: None,
                confirmed: identity::Confirmed::default(),
            }),
        });
        let running = Arc::clone(&shared);
        let panicked = Arc::clone(&shared);
        let carrying = carry(queue, Arc::clone(&shared));
        let work = async move { running.fail(&carrying.await) };
        let task =
            task::spawn_isolated(work, move || panicked.close("internal client error".into()));
        Self(Arc::new(Inner {
            shared,
            task,
            renewal: OnceLock::new(),
        }))
    }

    /// The node's address, as it was passed in.
    pub fn addr(&self) -> &str {
        &self.0.shared.addr
    }

    /// Whether the connection has closed, so that every further call fails.
    pub fn is_closed(&self) -> bool {
        self.0.shared.lock().failure.is_some()
    }

    /// Sends a request immediately, and returns a future of its response. Several requests may be in flight. Dropping
    /// the future only discards the response.
    pub fn send<R: Request + 'static>(
        &self,
        request: &R,
        version: i16,
    ) -> impl Future<Output = Result<R::Response, ClientError>> + Send + 'static + use<R> {
        let raw_response = self.send_raw(request, version);
        let addr = self.addr().to_owned();
        async move {
            let frame = raw_response.await?;
            decode::<R>(&addr, version, &frame)
        }
    }

    /// Like [`Self::send`], but waits for the response.
    pub async fn call<R: Request + 'static>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        self.send(request, version).await
    }

    /// Sends a request that has no response, which is a Produce request with `acks=0`.
    pub fn send_oneway<R: Request>(&self, request: &R, version: i16) -> Result<(), ClientError> {
        self.0.shared.enqueue(request, version, None)
    }

    /// Sends a request, and returns the bytes of its response including the header.
    fn send_raw<R: Request>(&self, request: &R, version: i16) -> RawResponse {
        self.keep_open_for(self.0.shared.send(request, version))
    }

    fn keep_open_for(&self, response: RawResponse) -> RawResponse {
        let connection = self.clone();
        Box::pin(async move {
            let response = response.await;
            drop(connection);
            response
        })
    }

    /// Fetches the API versions that the node supports, and stores them for [`Self::pick`].
    pub fn negotiate(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let ranges = versions::ask(self, None).await?;
            self.0.shared.lock().ranges = Some(Arc::new(ranges));
            Ok(())
        })
    }

    /// Negotiates the API versions, unless that has already been done.
    pub(crate) async fn ensure_versions(&self) -> Result<(), ClientError> {
        let is_known = self.0.shared.lock().ranges.is_some();
        if is_known {
            Ok(())
        } else {
            self.negotiate().await
        }
    }

    /// The highest version of an API that both sides support. [`Self::negotiate`] must be called first.
    pub fn pick(&self, api: ApiKey) -> Result<i16, ClientError> {
        self.pick_at_most(api, i16::MAX)
    }

    /// Like [`Self::pick`], but returns at most `max`.
    pub fn pick_at_most(&self, api: ApiKey, max: i16) -> Result<i16, ClientError> {
        let ranges = self.0.shared.lock().ranges.clone();
        let offered = ranges.and_then(|ranges| ranges.of(api));
        versions::pick(api, offered.clone(), max).ok_or_else(|| ClientError::Version {
            addr: self.addr().to_owned(),
            api,
            offered,
        })
    }

    /// Sends a request in the highest version that both sides support, and waits for the response.
    pub async fn ask<R: Request + 'static>(&self, request: &R) -> Result<R::Response, ClientError> {
        let version = self.pick(R::KEY)?;
        self.send(request, version).await
    }
}

fn decode<R: Request>(addr: &str, version: i16, frame: &Bytes) -> Result<R::Response, ClientError> {
    decode_response(version, frame, Limits::default())
        .map(|(_, response)| response)
        .map_err(|error| ClientError::Malformed {
            addr: addr.to_owned(),
            api: R::KEY,
            error,
        })
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn enqueue<R: Request>(
        &self,
        request: &R,
        version: i16,
        sender: Option<ResponseSender>,
    ) -> Result<(), ClientError> {
        let encode = |id| encode_request(id, Some(&self.client_id), version, request);
        self.enqueue_frame(R::KEY, &encode, sender)
    }

    /// Encodes a request and queues it for the writer. The correlation id is assigned under the same lock, so that
    /// requests are queued in the order of their ids.
    fn enqueue_frame(
        &self,
        api: ApiKey,
        encode: &dyn Fn(i32) -> Result<Rope, EncodeError>,
        sender: Option<ResponseSender>,
    ) -> Result<(), ClientError> {
        let mut state = self.lock();
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        let id = state.next_id;
        let frame = encode(id).map_err(|error| ClientError::Encode { api, error })?;
        state.next_id = id.checked_add(1).unwrap_or(0);
        if let Some(sender) = sender {
            state.pending.insert(id, sender);
        }
        if let Some(held) = &mut state.held
            && !matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
        {
            held.push(frame);
            return Ok(());
        }
        // The result is ignored, because the queue's receiver stays alive for as long as `outgoing` is set.
        let _ = state.outgoing.as_ref().map(|queue| queue.send(frame));
        Ok(())
    }

    /// Sends a request immediately, and returns a future of the bytes of its response.
    fn send<R: Request>(self: &Arc<Self>, request: &R, version: i16) -> RawResponse {
        let (sender, receiver) = oneshot::channel();
        let sent = self.enqueue(request, version, Some(sender));
        self.response(R::KEY, sent.map(|()| receiver))
    }

    fn response(
        self: &Arc<Self>,
        api: ApiKey,
        sent: Result<oneshot::Receiver<Result<Bytes, ClientError>>, ClientError>,
    ) -> RawResponse {
        let shared = Arc::clone(self);
        let after = self.options.request_timeout;
        let raw_response = sent.map(|receiver| timeout(after, receiver));
        Box::pin(async move {
            match raw_response?.await {
                Ok(Ok(result)) => result,
                // A sender is dropped without a result only when the runtime shuts down.
                Ok(Err(_)) => Err(shared.closed("the client is shutting down".into())),
                Err(_) => {
                    shared.close(format!("a {api} request timed out"));
                    let addr = shared.addr.clone();
                    Err(ClientError::TimedOut { addr, api, after })
                }
            }
        })
    }

    /// Holds back all requests except SASL requests until [`Self::release`].
    fn hold(&self) {
        self.lock().held = Some(Vec::new());
    }

    fn release(&self) {
        let mut state = self.lock();
        for frame in state.held.take().into_iter().flatten() {
            let _ = state.outgoing.as_ref().map(|queue| queue.send(frame));
        }
    }

    fn insecure(&self, error: SecurityError) -> ClientError {
        let addr = self.addr.clone();
        ClientError::Security { addr, error }
    }

    /// Removes and returns the sender of the pending request with this correlation id.
    fn take(&self, id: i32) -> Option<ResponseSender> {
        self.lock().pending.remove(&id)
    }

    fn closed(&self, reason: String) -> ClientError {
        ClientError::Closed {
            addr: self.addr.clone(),
            reason,
        }
    }

    fn close(&self, reason: String) {
        self.fail(&self.closed(reason));
    }

    /// Ends the connection and fails all pending requests. Later requests get the first error.
    fn fail(&self, error: &ClientError) {
        let pending = {
            let mut state = self.lock();
            // Dropping the queue stops the writer, which ends the task and closes the socket.
            state.outgoing = None;
            state.held = None;
            state.failure.get_or_insert_with(|| error.clone());
            std::mem::take(&mut state.pending)
        };
        for sender in pending.into_values() {
            let _ = sender.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
