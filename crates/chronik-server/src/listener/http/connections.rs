//! The HTTP listener's connections: limited in number, in memory and in time. Upholds invariant I14.
//!
//! A connection serves one request, except that connections to the schema registry are kept alive. At the connection
//! limit, a new connection replaces the oldest one, so that stalled clients cannot make a health check fail.
//! Connections that have no request in progress are closed first.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, StatusCode};
use axum::{Extension, Router};
use chronik_io::net::real::TcpListener;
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
use tokio::task::JoinHandle;

use super::login::Client;

const UNEXPECTED_TLS: &str = "the client uses HTTPS, and chronik.http.tls is false";
const EXPECTED_TLS: &str = "the client uses plain HTTP, and chronik.http.tls is true";
pub(super) const USE_HTTPS: &str =
    "this port uses HTTPS: write https:// in the address, or give `chronik health` --tls-ca FILE\n";
const UNMAPPED_CERTIFICATE: &str =
    "no rule of ssl.principal.mapping.rules matches the client's certificate";
const CONNECTIONS_MAX: usize = 128;
const KEPT_CONNECTIONS_MAX: usize = 1024;
/// The size limit of a request's line and headers.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The time limit for a client to send the request line and headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for a whole exchange, until the client has read the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a connection serves further requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    Never,
    /// The connection is closed once it has been idle for [`CONNECTION_TIMEOUT`]. A busy connection that is older than
    /// this timeout is closed after its next response.
    KeepAlive,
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
    has_request: Arc<AtomicBool>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Accepts and serves connections until it is aborted.
pub(super) async fn accept(listener: TcpListener, tls: Tls, router: Router, reuse: Reuse) {
    let connections_max = match reuse {
        Reuse::Never => CONNECTIONS_MAX,
        Reuse::KeepAlive => KEPT_CONNECTIONS_MAX,
    };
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
            let is_silent =
                |connection: &Connection| !connection.has_request.load(Ordering::Relaxed);
            let oldest = open.iter().position(is_silent).unwrap_or(0);
            open.remove(oldest);
        }
        let has_request = Arc::new(AtomicBool::new(false));
        let tls = tls.clone();
        let router = router.clone();
        let flag = Arc::clone(&has_request);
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
                return serve(tokio::io::join(read, write), refusal, flag, Reuse::Never).await;
            }
            let is_plain = !requires_tls && !looks_like_tls(&first);
            let Some(halves) = establish((read, write), tls, is_plain).await else {
                return;
            };
            match halves {
                Ok((read, write, certificate)) => {
                    let client = Client::new(peer, !is_plain, certificate);
                    let router = router.layer(Extension(client));
                    serve(tokio::io::join(read, write), router, flag, reuse).await;
                }
                Err(error) => log_failed_handshake(peer, &error.to_string()),
            }
        };
        open.push_back(Connection {
            task: task::spawn_isolated(served, || ()),
            has_request,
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
    has_request: Arc<AtomicBool>,
    reuse: Reuse,
) {
    let is_kept = reuse == Reuse::KeepAlive;
    let head_timeout = match reuse {
        Reuse::Never => REQUEST_TIMEOUT,
        Reuse::KeepAlive => CONNECTION_TIMEOUT,
    };
    let is_old = Arc::new(AtomicBool::new(false));
    let must_close = Arc::clone(&is_old);
    let pages = TowerToHyperService::new(router);
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        let response = pages.call(request);
        let has_request = Arc::clone(&has_request);
        let must_close = Arc::clone(&must_close);
        async move {
            let mut response = response.await;
            has_request.store(!is_kept, Ordering::Relaxed);
            if let Ok(response) = &mut response
                && must_close.load(Ordering::Relaxed)
            {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            response
        }
    });
    let connection = http1::Builder::new()
        .keep_alive(is_kept)
        // With vectored writes, hyper keeps the original response body until it is sent, instead of copying the body.
        // The body therefore stays charged to the console's memory budget until it is sent.
        .writev(true)
        .max_buf_size(REQUEST_BYTES_MAX)
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout)
        .serve_connection(TokioIo::new(socket), service);
    // The result is ignored, because a client's failure or timeout concerns only that client.
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::time::timeout(CONNECTION_TIMEOUT, &mut connection).await;
    if ended.is_err() && is_kept {
        // Closing the connection now could cut off a request in flight, so the next response carries `Connection:
        // close` instead.
        is_old.store(true, Ordering::Relaxed);
        let _ = tokio::time::timeout(CONNECTION_TIMEOUT * 2, connection).await;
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
            let mut served = Box::pin(serve(server, router.clone(), Arc::default(), Reuse::Never));
            let early = tokio::time::timeout(limit / 2, &mut served).await;
            assert!(early.is_err(), "{sent}");
            assert!(tokio::time::timeout(limit, served).await.is_ok(), "{sent}");
        }
    }
}
