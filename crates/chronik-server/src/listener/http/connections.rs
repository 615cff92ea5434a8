//! The HTTP listener's connections: limited in number, in memory and in time. Upholds invariant I14.
//!
//! A connection stays open after a produce request or a request to the schema registry, and is closed after a page. At
//! the connection limit, a new connection replaces the oldest one, so that stalled clients cannot make a health check
//! fail. Connections that have no request in progress are closed first.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::{Extension, Router};
use chronik_io::net::real::TcpListener;
use chronik_io::sync::Mutex;
use chronik_io::task;
use chronik_security::tls::TlsListener;
use chronik_settings::HTTP_LISTENER;
use chronik_tls::{HandshakeError, ReadHalf, WriteHalf, looks_like_tls};
use chronik_types::{AnyError, Principal};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::login::Client;

const UNEXPECTED_TLS: &str = "the client uses HTTPS, and chronik.http.tls is false";
const EXPECTED_TLS: &str = "the client uses plain HTTP, and chronik.http.tls is true";
pub(super) const USE_HTTPS: &str =
    "this port uses HTTPS: write https:// in the address, or give `chronik health` --tls-ca FILE\n";
const UNMAPPED_CERTIFICATE: &str =
    "no rule of ssl.principal.mapping.rules matches the client's certificate";
/// The limit on connections, unless the limit on open files is low.
const CONNECTIONS_MAX: usize = 1024;
/// The limit on pages in progress, whose responses can be large.
const PAGES_MAX: usize = 128;
/// The size limit of a request's line and headers.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The time limit for a client to send the line and the headers of its first request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for a page, until the client has read it. A connection that is kept alive is closed once it has been
/// idle for this long. A busy one that is older is closed after its next response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a connection is kept alive after a request for this path. Any other request is for a page.
pub(super) type KeepsAlive = fn(&str) -> bool;

/// What a connection is doing.
#[derive(Default)]
struct Activity {
    has_begun: AtomicBool,
    has_request: AtomicBool,
    was_kept_alive: AtomicBool,
    is_old: AtomicBool,
    /// Notified when a newer page takes this connection's slot.
    replaced: Notify,
}

/// The connections that serve a page, the oldest first.
#[derive(Clone, Default)]
struct PageSlots(Arc<Mutex<VecDeque<Weak<Activity>>>>);

impl PageSlots {
    fn take(&self, activity: &Arc<Activity>) {
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        if slots.len() >= PAGES_MAX
            && let Some(oldest) = slots.pop_front().and_then(|slot| slot.upgrade())
        {
            oldest.replaced.notify_one();
        }
        slots.push_back(Arc::downgrade(activity));
    }
}

/// Whether a listener's clients use TLS.
#[derive(Clone)]
pub(super) enum Tls {
    Off,
    /// The first byte of a connection shows whether it uses TLS.
    Optional(Arc<TlsListener>),
    Required(Arc<TlsListener>),
}

impl Tls {
    pub(super) fn required_if(listener: Option<Arc<TlsListener>>) -> Self {
        listener.map_or(Self::Off, Self::Required)
    }
}

/// An open connection; closed when dropped.
struct Connection {
    task: JoinHandle<()>,
    activity: Weak<Activity>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Accepts and serves connections until it is aborted.
pub(super) async fn accept(
    listener: TcpListener,
    tls: Tls,
    router: Router,
    keeps_alive: KeepsAlive,
) {
    let connections_max = (chronik_io::open_files_max() / 8).clamp(PAGES_MAX, CONNECTIONS_MAX);
    let slots = PageSlots::default();
    let mut open: VecDeque<Connection> = VecDeque::new();
    loop {
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            // EINVAL: the socket no longer listens.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                tracing::error!(event = "http_ended", %error, "the HTTP server for health checks and metrics failed");
                return;
            }
            Err(error) => {
                tracing::warn!(event = "accept_failed", listener = "http", %error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        open.retain(|connection| !connection.task.is_finished());
        if open.len() >= connections_max {
            let is_silent = |connection: &Connection| {
                let activity = connection.activity.upgrade();
                activity.is_none_or(|activity| !activity.has_request.load(Ordering::Relaxed))
            };
            let oldest = open.iter().position(is_silent).unwrap_or(0);
            open.remove(oldest);
        }
        let activity = Arc::<Activity>::default();
        let observed = Arc::downgrade(&activity);
        let tls = tls.clone();
        let router = router.clone();
        let slots = slots.clone();
        let served = async move {
            let _ = socket.set_nodelay(true);
            let (mut read, write) = socket.into_split();
            let mut first = [0];
            match tokio::time::timeout(REQUEST_TIMEOUT, read.peek(&mut first)).await {
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => return,
            }
            let requires_tls = matches!(tls, Tls::Required(_));
            // An HTTP request begins with its method, in upper case.
            if requires_tls && first[0].is_ascii_uppercase() {
                log_failed_handshake(peer, EXPECTED_TLS);
                let refusal = Router::new().fallback(async || (StatusCode::BAD_REQUEST, USE_HTTPS));
                let socket = tokio::io::join(read, write);
                return serve(socket, refusal, activity, (|_| false, slots)).await;
            }
            let is_plain = !requires_tls && !looks_like_tls(&first);
            let Some(halves) = establish((read, write), tls, is_plain).await else {
                return;
            };
            match halves {
                Ok((read, write, certificate)) => {
                    let client = Client::new(peer, !is_plain, certificate);
                    let router = router.layer(Extension(client));
                    let socket = tokio::io::join(read, write);
                    serve(socket, router, activity, (keeps_alive, slots)).await;
                }
                Err(error) => log_failed_handshake(peer, &error.to_string()),
            }
        };
        open.push_back(Connection {
            task: task::spawn_isolated(served, || ()),
            activity: observed,
        });
        // Yield so that the new connection can read its request. Until it has a request, a burst of further connections
        // could get it closed at the connection limit.
        tokio::task::yield_now().await;
    }
}

fn log_failed_handshake(peer: SocketAddr, error: &str) {
    tracing::warn!(
        event = "tls_handshake_failed",
        %peer,
        listener = HTTP_LISTENER,
        error,
        "closing a connection: the TLS handshake failed"
    );
}

/// The read and write halves of a connection, with the principal and the expiry time from the client's certificate.
type Established<R, W> = (ReadHalf<R>, WriteHalf<W>, Option<(Principal, u64)>);

/// Performs the TLS handshake unless `is_plain`. Returns `None` if the client has closed the connection, and an error
/// if the handshake fails.
async fn establish<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    (read, write): (R, W),
    tls: Tls,
    is_plain: bool,
) -> Option<Result<Established<R, W>, AnyError>> {
    if is_plain {
        return Some(Ok((ReadHalf::Plain(read), WriteHalf::Plain(write), None)));
    }
    let (Tls::Optional(tls) | Tls::Required(tls)) = tls else {
        return Some(Err(UNEXPECTED_TLS.into()));
    };
    let established = match tls.context.accept(read, write).await {
        Ok(established) => established,
        Err(HandshakeError::Closed) => return None,
        Err(error) => return Some(Err(error.into())),
    };
    Some(
        match established.peer_subject.map(|name| tls.principal(&name)) {
            Some(None) => Err(UNMAPPED_CERTIFICATE.into()),
            principal => {
                let certificate = principal.flatten().zip(established.peer_not_after);
                Ok((established.reader, established.writer, certificate))
            }
        },
    )
}

async fn serve(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    activity: Arc<Activity>,
    (keeps_alive, slots): (KeepsAlive, PageSlots),
) {
    let routes = TowerToHyperService::new(router);
    let shared = Arc::clone(&activity);
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let activity = Arc::clone(&shared);
        let is_kept = keeps_alive(request.uri().path());
        activity.has_begun.store(true, Ordering::Relaxed);
        activity.has_request.store(true, Ordering::Relaxed);
        activity.was_kept_alive.fetch_or(is_kept, Ordering::Relaxed);
        if !is_kept {
            slots.take(&activity);
        }
        let response = routes.call(request);
        let slots = slots.clone();
        async move {
            let mut response = response.await;
            // A route closes the connection after a large response, which then counts as a page.
            if is_kept
                && response
                    .as_ref()
                    .is_ok_and(|response| response.headers().contains_key(CONNECTION))
            {
                slots.take(&activity);
            }
            activity.has_request.store(!is_kept, Ordering::Relaxed);
            if let Ok(response) = &mut response
                && (!is_kept || activity.is_old.load(Ordering::Relaxed))
            {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            response
        }
    });
    let connection = http1::Builder::new()
        // With vectored writes, hyper keeps the original response body until it is sent, instead of copying the body.
        // The body therefore stays charged to the console's memory budget until it is sent.
        .writev(true)
        .max_buf_size(REQUEST_BYTES_MAX)
        .timer(TokioTimer::new())
        .header_read_timeout(CONNECTION_TIMEOUT)
        .serve_connection(TokioIo::new(socket), service);
    tokio::select! {
        biased;
        // The result is ignored, because a client's failure concerns only that client.
        _ = connection => {}
        () = activity.replaced.notified() => {}
        () = activity.time_out() => {}
    }
}

impl Activity {
    /// Returns when the connection has timed out.
    async fn time_out(&self) {
        tokio::time::sleep(REQUEST_TIMEOUT).await;
        if !self.has_begun.load(Ordering::Relaxed) {
            return;
        }
        tokio::time::sleep(CONNECTION_TIMEOUT - REQUEST_TIMEOUT).await;
        if self.was_kept_alive.load(Ordering::Relaxed) {
            // Closing the connection now could cut off a request in flight, so the next response carries `Connection:
            // close` instead.
            self.is_old.store(true, Ordering::Relaxed);
            tokio::time::sleep(CONNECTION_TIMEOUT * 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_finish_its_request_or_read_the_response_is_disconnected() {
        let page = axum::routing::get(async || "x".repeat(1 << 20));
        let router = Router::new().route("/", page);
        for (sent, limit) in [
            ("GET / HT", REQUEST_TIMEOUT),
            ("GET / HTTP/1.1\r\n\r\n", CONNECTION_TIMEOUT),
        ] {
            let (mut client, server) = tokio::io::duplex(1024);
            client.write_all(sent.as_bytes()).await.unwrap();
            let pages: (KeepsAlive, _) = (|_| false, PageSlots::default());
            let mut served = Box::pin(serve(server, router.clone(), Arc::default(), pages));
            let early = tokio::time::timeout(limit / 2, &mut served).await;
            assert!(early.is_err(), "{sent}");
            assert!(tokio::time::timeout(limit, served).await.is_ok(), "{sent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_page_too_many_closes_the_oldest_page_and_no_connection_that_is_kept_alive() {
        let router = Router::new().fallback(async || "x".repeat(1 << 12));
        let slots = PageSlots::default();
        let mut open = Vec::new();
        for path in ["/kept"].into_iter().chain(["/page"; PAGES_MAX + 1]) {
            let (mut client, server) = tokio::io::duplex(1024);
            let request = format!("GET {path} HTTP/1.1\r\n\r\n");
            client.write_all(request.as_bytes()).await.unwrap();
            let pages: (KeepsAlive, _) = (|path| path == "/kept", slots.clone());
            let served = task::spawn(serve(server, router.clone(), Arc::default(), pages));
            open.push((client, served));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let closed = (0..open.len()).filter(|index| open[*index].1.is_finished());
        assert_eq!(closed.collect::<Vec<_>>(), [1]);
    }
}
