//! Opens all HTTP connections, with TLS if needed, and through the proxy that the environment variables name.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_io::task::BoxFuture;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The cloud metadata services are never proxied. They serve the credentials of this machine or container, which a
/// proxy could not fetch and must not see.
const NEVER_PROXIED: &str = "169.254.0.0/16,fd00:ec2::/64,metadata.google.internal";

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// An open connection.
pub struct Stream {
    io: TokioIo<Box<dyn Socket>>,
    /// Whether the requests go to a forward proxy without a tunnel, and so must carry the absolute URL.
    pub(crate) is_forwarded: bool,
}

impl Stream {
    fn new(socket: impl Socket + 'static) -> Self {
        Self {
            io: TokioIo::new(Box::new(socket)),
            is_forwarded: false,
        }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The proxies for a process's requests.
#[derive(Clone, Default)]
pub struct Proxies(Option<Arc<Matcher>>);

impl Proxies {
    /// Every connection is direct.
    pub const NONE: Self = Self(None);

    /// Reads the proxies from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    pub fn of(variables: &BTreeMap<String, String>) -> Self {
        Self(proxies(variables).map(Arc::new))
    }
}

/// Opens connections, either for a single request or for hyper's pool.
#[derive(Clone)]
pub struct Dialer {
    /// The TLS configuration that verifies a server or a proxy with an `https` URL.
    pub tls: Option<Arc<ClientConfig>>,
    /// The proxies to connect through; see [`Proxies`].
    pub proxies: Proxies,
}

/// Returns `proxy` if it can be parsed. An invalid proxy URL is replaced with a URL that makes every connection fail,
/// because hyper-util would ignore the invalid URL and connect directly.
fn usable(proxy: &str) -> &str {
    let probe = Matcher::builder().all(proxy).build_lossy();
    if proxy.is_empty() || probe.intercept(&Uri::from_static("http://store")).is_some() {
        proxy
    } else {
        "socks5://invalid"
    }
}

/// Builds the proxy matcher from the environment variables. As in curl, a lower-case name takes precedence.
fn proxies(variables: &BTreeMap<String, String>) -> Option<Matcher> {
    let get = |name: &str| {
        let values = [name.to_ascii_lowercase(), name.to_owned()].map(|name| variables.get(&name));
        let mut values = values.into_iter().flatten().map(|value| value.trim());
        values.find(|value| !value.is_empty()).unwrap_or_default()
    };
    let excluded: Vec<_> = get("NO_PROXY")
        .split([',', ' '])
        .map(|host| host.strip_prefix("*.").unwrap_or(host))
        .collect();
    if excluded.contains(&"*") {
        return None;
    }
    let matcher = Matcher::builder()
        .http(usable(get("HTTP_PROXY")))
        .https(usable(get("HTTPS_PROXY")))
        .no(format!("{NEVER_PROXIED},{}", excluded.join(",")));
    Some(matcher.build_lossy())
}

impl Dialer {
    pub(crate) fn proxy(&self, uri: &Uri) -> Option<Intercept> {
        self.proxies.0.as_ref()?.intercept(uri)
    }

    /// The `Proxy-Authorization` value for a plain HTTP request through a proxy. For HTTPS, the credentials are sent
    /// when the tunnel is opened.
    pub fn proxy_login(&self, uri: &Uri) -> Option<HeaderValue> {
        let proxy = self
            .proxy(uri)
            .filter(|_| uri.scheme_str() == Some("http"))?;
        proxy.basic_auth().cloned()
    }

    async fn secure(&self, url: &Url, socket: impl Socket + 'static) -> io::Result<Stream> {
        let name = ServerName::try_from(url.host().to_owned()).map_err(io::Error::other)?;
        let config = self
            .tls
            .clone()
            .ok_or_else(|| io::Error::other("HTTPS needs a trust store"))?;
        Ok(Stream::new(
            TlsConnector::from(config).connect(name, socket).await?,
        ))
    }

    pub(crate) async fn open(self, uri: Uri) -> io::Result<Stream> {
        let url =
            Url::parse(&uri.to_string()).ok_or_else(|| io::Error::other("the URL is invalid"))?;
        let Some(proxy) = self.proxy(&uri) else {
            let socket = chronik_io::net::connect(&url.address()).await?;
            return if url.is_https() {
                self.secure(&url, socket).await
            } else {
                Ok(Stream::new(socket))
            };
        };
        let variable = if url.is_https() {
            "HTTPS_PROXY"
        } else {
            "HTTP_PROXY"
        };
        let Some(address) = Url::parse(&proxy.uri().to_string()).map(|url| url.address()) else {
            return Err(io::Error::other(format!(
                "{variable} must be a URL with http:// or https://"
            )));
        };
        let failed = |error: &dyn Error| {
            let cause = error.source().unwrap_or(error);
            io::Error::other(format!("the proxy {address} ({variable}): {cause}"))
        };
        let mut direct = Self {
            proxies: Proxies::NONE,
            ..self.clone()
        };
        if !url.is_https() {
            let stream = direct
                .call(proxy.uri().clone())
                .await
                .map_err(|error| failed(&error))?;
            return Ok(Stream {
                is_forwarded: true,
                ..stream
            });
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        let stream = tunnel.call(uri).await.map_err(|error| failed(&error))?;
        self.secure(&url, stream.io.into_inner()).await
    }
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Stream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let timeout_message = match self.proxy(&uri) {
            Some(_) => "timed out, through the proxy of HTTPS_PROXY or HTTP_PROXY",
            None => "timed out",
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.clone().open(uri));
        Box::pin(async move {
            opened
                .await
                .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, timeout_message)))
        })
    }
}
