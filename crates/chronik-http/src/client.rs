//! Sends one request per connection, and reads the whole response.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use chronik_io::Clock;
use chronik_io::task::BoxFuture;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::http::request::Builder;
use hyper::http::response::Parts;
use hyper::{Method, Request, header};
use rustls::ClientConfig;

use crate::dialer::{Dialer, Proxies};
use crate::error::{HttpError, from_hyper};
use crate::url::Url;

const BODY_MIB_MAX: usize = 1;
const REDIRECTS_MAX: usize = 5;

/// An HTTP client, which holds the settings for its requests.
#[derive(Clone)]
pub struct Client {
    /// Verifies the server of an `https` URL.
    pub tls: Option<Arc<ClientConfig>>,
    /// The time limit for one call, from the name lookup to the last byte.
    pub timeout: Duration,
    /// The proxies to connect through. Only requests to an identity provider and alerts use proxies.
    pub proxies: Proxies,
}

/// A request to a REST API.
pub struct JsonRequest<'a> {
    /// The HTTP method, such as `GET`.
    pub method: &'a str,
    /// The value of the `Authorization` header.
    pub authorization: Option<&'a str>,
    /// JSON text.
    pub body: Option<String>,
    /// The maximum size of the response body, in MiB.
    pub response_mib_max: usize,
}

/// A complete response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
    /// The `Location` header.
    pub location: Option<String>,
    /// The `Retry-After` header.
    pub retry_after: Option<Duration>,
}

type Call<'a> = BoxFuture<'a, Result<Response, HttpError>>;

impl Client {
    /// Sends a GET request.
    pub fn get<'a>(&'a self, url: &'a Url) -> Call<'a> {
        self.limited(self.send(url, head(Method::GET, url), String::new()))
    }

    /// Sends a GET request, and follows up to five redirects, but none from `https` to `http`.
    pub fn get_following_redirects<'a>(&'a self, url: &'a Url) -> Call<'a> {
        self.limited(Box::pin(async move {
            let mut url = url.clone();
            for _ in 0..=REDIRECTS_MAX {
                let response = self.get(&url).await?;
                if !matches!(response.status, 301..=303 | 307 | 308) {
                    return Ok(response);
                }
                let next = response.location.and_then(|location| url.join(&location));
                let next = next.ok_or(HttpError::Redirect("has no valid location"))?;
                if url.is_https() && !next.is_https() {
                    return Err(HttpError::Redirect("leads from HTTPS to HTTP"));
                }
                url = next;
            }
            Err(HttpError::Redirect("is one of more than five in a row"))
        }))
    }

    /// Sends a POST request with an encoded form. Redirects are not followed, so the `Authorization` header is never
    /// sent to another server.
    pub fn post_form<'a>(
        &'a self,
        url: &'a Url,
        authorization: Option<&str>,
        form: String,
    ) -> Call<'a> {
        let mut head = head(Method::POST, url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(authorization) = authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        self.limited(self.send(url, head, form))
    }

    /// Sends a GET request with an `Authorization` header, and follows no redirect.
    pub fn get_authorized<'a>(&'a self, url: &'a Url, authorization: &str) -> Call<'a> {
        let head = head(Method::GET, url).header(header::AUTHORIZATION, authorization);
        self.limited(self.send(url, head, String::new()))
    }

    /// Sends a POST request, and follows no redirect.
    pub fn post<'a>(&'a self, url: &'a Url, headers: &[(&str, &str)], body: String) -> Call<'a> {
        let head = headers
            .iter()
            .fold(head(Method::POST, url), |head, (name, value)| {
                head.header(*name, *value)
            });
        self.limited(self.send(url, head, body))
    }

    /// Sends a JSON merge patch with an `Authorization` header, and follows no redirect.
    pub fn merge_patch<'a>(&'a self, url: &'a Url, authorization: &str, json: String) -> Call<'a> {
        let head = head(Method::PATCH, url)
            .header(header::AUTHORIZATION, authorization)
            .header(header::CONTENT_TYPE, "application/merge-patch+json");
        self.limited(self.send(url, head, json))
    }

    /// Sends a request with any method, and follows no redirect.
    pub fn send_json<'a>(&'a self, url: &'a Url, request: JsonRequest<'_>) -> Call<'a> {
        let mut head = head(Method::GET, url).method(request.method);
        if let Some(authorization) = request.authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        if request.body.is_some() {
            head = head.header(header::CONTENT_TYPE, "application/json");
        }
        let body = request.body.unwrap_or_default();
        self.limited(self.exchange(url, head, body, request.response_mib_max))
    }

    fn limited<'a>(&self, call: Call<'a>) -> Call<'a> {
        let limit = self.timeout;
        Box::pin(async move {
            let response = tokio::time::timeout(limit, call).await;
            response.unwrap_or(Err(HttpError::TimedOut(limit)))
        })
    }

    fn send<'a>(&'a self, url: &'a Url, head: Builder, body: String) -> Call<'a> {
        self.exchange(url, head, body, BODY_MIB_MAX)
    }

    fn exchange<'a>(
        &'a self,
        url: &'a Url,
        head: Builder,
        body: String,
        mib_max: usize,
    ) -> Call<'a> {
        Box::pin(async move {
            let mut request = head.body(body).map_err(io::Error::other)?;
            let dialer = self.dialer();
            request.headers_mut().extend(
                dialer
                    .proxy_login(&url.0)
                    .map(|login| (header::PROXY_AUTHORIZATION, login)),
            );
            let stream = dialer.open(url.0.clone()).await?;
            if stream.is_forwarded {
                *request.uri_mut() = url.0.clone();
            }
            let handshake = http1::handshake(stream).await;
            let (mut sender, connection) = handshake.map_err(|error| from_hyper(&error))?;
            let exchange = async {
                let response = sender.send_request(request).await;
                read(response.map_err(|error| from_hyper(&error))?, mib_max).await
            };
            let drive = async {
                // The result can be ignored, because hyper also reports a connection error through the response or its
                // body.
                let _ = connection.await;
                pending().await
            };
            tokio::select! {
                biased;
                response = exchange => response,
                never = drive => never,
            }
        })
    }

    fn dialer(&self) -> Dialer {
        Dialer {
            tls: self.tls.clone(),
            proxies: self.proxies.clone(),
        }
    }

    /// Whether a request to `url` goes through a proxy.
    pub(crate) fn is_proxied(&self, url: &Url) -> bool {
        self.dialer().proxy(&url.0).is_some()
    }
}

fn head(method: Method, url: &Url) -> Builder {
    Request::builder()
        .method(method)
        .uri(url.target())
        .header(header::HOST, url.authority())
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, "chronik")
        .header(header::CONNECTION, "close")
}

async fn read(response: hyper::Response<Incoming>, mib_max: usize) -> Result<Response, HttpError> {
    let (head, mut incoming) = response.into_parts();
    let is_delimited = head.headers.contains_key(header::CONTENT_LENGTH)
        || head.headers.contains_key(header::TRANSFER_ENCODING);
    let mut body = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut incoming).poll_frame(cx)).await {
        let data = match frame.map_err(|error| from_hyper(&error)) {
            Ok(frame) => frame.into_data().unwrap_or_default(),
            // Many servers close the connection without sending TLS's `close_notify`. If no header delimits the body,
            // an unexpected EOF is therefore treated as the end of the body.
            Err(HttpError::Io(error))
                if !is_delimited && error.kind() == io::ErrorKind::UnexpectedEof =>
            {
                break;
            }
            Err(error) => return Err(error),
        };
        if body.len() + data.len() > mib_max << 20 {
            return Err(HttpError::TooLarge(mib_max));
        }
        body.extend_from_slice(&data);
    }
    Ok(Response::new(&head, body))
}

impl Response {
    pub(crate) fn new(head: &Parts, body: Vec<u8>) -> Self {
        let text = |name| head.headers.get(name)?.to_str().ok();
        let now = || Duration::from_millis(Clock::real().wall().as_millis().unsigned_abs());
        Self {
            status: head.status.as_u16(),
            body,
            location: text(header::LOCATION).map(str::to_owned),
            retry_after: text(header::RETRY_AFTER).and_then(|text| wait_of(text, now())),
        }
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date. `now` is the time since 1970.
fn wait_of(text: &str, now: Duration) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(UNIX_EPOCH).ok()?.saturating_sub(now))
}

#[cfg(test)]
mod tests;
