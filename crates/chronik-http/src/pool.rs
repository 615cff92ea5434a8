//! Sends POST requests to one URL, and reuses the connections.

use std::error::Error;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Request, header};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::client::Response;
use crate::dialer::Dialer;
use crate::url::Url;

/// Only this much of a response body is read. A longer one closes its connection.
const BODY_BYTES_MAX: usize = 64 << 10;
/// The time for the body after the status. The status counts even if the body never ends.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// An idle connection is closed before common servers close it, which would fail a request that is just being sent.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// Why a request got no status.
#[derive(Debug)]
pub enum PostError {
    /// A header is invalid, or there are too many.
    Invalid,
    /// No connection was made, for this reason.
    NotConnected(String),
    /// The connection failed before the response, for this reason.
    NoResponse(String),
    /// No response arrived in time.
    TimedOut,
}

/// The connections to one URL.
pub struct Pool {
    url: Url,
    dialer: Dialer,
    client: legacy::Client<Dialer, Full<Bytes>>,
}

impl Pool {
    /// Creates the pool without connecting.
    pub fn new(url: Url, dialer: Dialer) -> Self {
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(dialer.clone());
        Self {
            url,
            dialer,
            client,
        }
    }

    /// Sends a request, and follows no redirect. The response has only the beginning of a long body.
    pub fn post<'a>(
        &'a self,
        headers: &'a [(String, String)],
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Response, PostError>> {
        Box::pin(async move {
            let mut head = Request::post(self.url.0.clone());
            for (name, value) in headers {
                head = head.header(name, value);
            }
            if let Some(login) = self.dialer.proxy_login(&self.url.0) {
                head = head.header(header::PROXY_AUTHORIZATION, login);
            }
            let request = head.body(Full::new(body)).map_err(|_| PostError::Invalid)?;
            let response = tokio::time::timeout(timeout, self.client.request(request)).await;
            let response = response.map_err(|_| PostError::TimedOut)?;
            let (head, mut incoming) = response.map_err(|error| failed(&error))?.into_parts();
            let mut body = Vec::new();
            let read = async {
                while body.len() < BODY_BYTES_MAX
                    && let Some(Ok(frame)) = incoming.frame().await
                {
                    body.extend(frame.into_data().unwrap_or_default());
                }
            };
            let _ = tokio::time::timeout(BODY_TIMEOUT, read).await;
            Ok(Response::new(&head, body))
        })
    }
}

/// The pool's own message names only the step that failed, so the innermost cause is reported.
fn failed(error: &legacy::Error) -> PostError {
    let causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    if error.is_connect() {
        PostError::NotConnected(cause)
    } else {
        PostError::NoResponse(cause)
    }
}
