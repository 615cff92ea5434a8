//! The HTTP client for the `object_store` crate, built on hyper-util's connection pool. It enforces time limits and
//! reads each response completely.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use chronik_http::Dialer;
use chronik_http::Url;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use tokio::time::timeout;

const METADATA_HOSTS: [&str; 3] = [
    "169.254.169.254",
    "metadata.google.internal",
    "fd00:ec2::254",
];

use crate::errors;

/// The longest wait for a response to begin, and for each further part of its body.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of an upload is extended by the time that the upload would take at this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 128 << 10;
/// How long an idle connection stays in the pool. The limit is below the 20 seconds after which S3 closes an idle
/// connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 256;
const RESPONSE_BYTES_MAX: usize = 1 << 30;

#[derive(Clone)]
pub(crate) struct Connector {
    pool: Client<Dialer, HttpRequestBody>,
    dialer: Dialer,
    allows_metadata: bool,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}

impl Connector {
    pub(crate) fn new(dialer: Dialer, allows_metadata: bool) -> Self {
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(dialer.clone());
        Self {
            pool,
            dialer,
            allows_metadata,
        }
    }

    pub(crate) fn may_reach(&self, url: &Url) -> bool {
        self.allows_metadata || !METADATA_HOSTS.contains(&url.host())
    }
}

/// Converts an error of the connection pool. The result reports the underlying cause, because the pool's own message
/// names only the step that failed.
fn from_pool_error(error: &legacy::Error, address: &str) -> HttpError {
    let cause = error
        .source()
        .map_or_else(|| error.to_string(), ToString::to_string);
    if error.is_connect() {
        failed(
            HttpErrorKind::Connect,
            format!("cannot connect to {address}: {cause}"),
        )
    } else {
        failed(HttpErrorKind::Request, format!("{address}: {cause}"))
    }
}

fn failed(kind: HttpErrorKind, text: String) -> HttpError {
    HttpError::new_boxed(kind, text.into())
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = Url::parse(&request.uri().to_string());
        let Some(url) = url.filter(|url| self.may_reach(url)) else {
            let text = "the endpoint is invalid, or is the instance-metadata service, which is not allowed";
            return Err(failed(HttpErrorKind::Unknown, text.to_owned()));
        };
        let login = self.dialer.proxy_login(request.uri());
        let headers = request.headers_mut();
        headers.extend(login.map(|login| (header::PROXY_AUTHORIZATION, login)));
        headers
            .entry(header::USER_AGENT)
            .or_insert(const { HeaderValue::from_static("chronik") });

        let address = url.address();
        // A failure while reading the response is reported as a retriable error. Every request is safe to retry,
        // because an object key is never written with two different contents.
        let broken =
            |error: hyper::Error| failed(HttpErrorKind::Request, format!("{address}: {error}"));
        let timed_out = |_| {
            failed(
                HttpErrorKind::Timeout,
                format!("{address} does not respond"),
            )
        };
        let upload = request.body().content_length();
        let transfer = Duration::from_secs((upload / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
        let connection = capture_connection(&mut request);
        let response = timeout(READ_TIMEOUT + transfer, self.pool.request(request)).await;
        let response = response.map_err(timed_out)?;
        let (head, mut incoming) = response
            .map_err(|error| from_pool_error(&error, &address))?
            .into_parts();
        // A server that rejects an upload early may not have read the rest of the body, so the connection must not be
        // reused.
        if upload > 0 && !head.status.is_success() {
            connection
                .connection_metadata()
                .iter()
                .for_each(|metadata| metadata.poison());
        }
        let mut body = Vec::new();
        while let Some(frame) = timeout(READ_TIMEOUT, incoming.frame())
            .await
            .map_err(timed_out)?
        {
            body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(failed(
                    HttpErrorKind::Decode,
                    format!("{address} sends more than 1 GiB"),
                ));
            }
        }
        if !head.status.is_success() {
            let summary = errors::summary(&body);
            // A 404 whose body is not in a store's error format can come from a proxy whose store is down. That
            // response must not be mistaken for a missing object.
            if head.status == StatusCode::NOT_FOUND && summary.is_empty() && !body.is_empty() {
                let text = format!(
                    "{address} responds with 404, but not as a store does; check the endpoint"
                );
                return Err(failed(HttpErrorKind::Unknown, text));
            }
            body = summary.into();
        }
        Ok(HttpResponse::from_parts(head, Bytes::from(body).into()))
    }
}
