//! Serves one page of text without authentication. Commands use this server to expose their metrics.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::net::real::TcpListener;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// The delay after `accept` fails, for example because of too many open files.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

/// A page that is rendered for each request.
pub struct Page {
    /// The page's path. Any other path gets a 404 response.
    pub path: &'static str,
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// Returns the body.
    pub render: Box<dyn Fn() -> String + Send + Sync>,
}

impl Page {
    /// Serves the page forever. Each connection gets one response.
    pub async fn serve(self, listener: TcpListener) {
        let page = Arc::new(self);
        let mut connections = JoinSet::new();
        loop {
            if connections.len() == CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((socket, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_WAIT).await;
                continue;
            };
            let page = Arc::clone(&page);
            let service = service_fn(move |request| {
                std::future::ready(Ok::<_, Infallible>(page.respond(&request)))
            });
            let connection = http1::Builder::new()
                .keep_alive(false)
                .max_buf_size(REQUEST_BYTES_MAX)
                .serve_connection(TokioIo::new(socket), service);
            connections.spawn(tokio::time::timeout(CONNECTION_TIMEOUT, connection));
        }
    }

    fn respond<B>(&self, request: &Request<B>) -> Response<String> {
        let is_read = [Method::GET, Method::HEAD].contains(request.method());
        if !is_read || request.uri().path() != self.path {
            let mut response = Response::new(format!("only GET {} is served\n", self.path));
            *response.status_mut() = StatusCode::NOT_FOUND;
            return response;
        }
        let mut response = Response::new((self.render)());
        let content_type = HeaderValue::from_static(self.content_type);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }
}
