//! Opens the pool's connections: with TLS, and through the proxy that the variables name.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_http::Url;
use chronik_io::task::BoxFuture;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const METADATA_HOSTS: [&str; 3] = [
    "169.254.169.254",
    "metadata.google.internal",
    "fd00:ec2::254",
];
/// They have the credentials of this machine or container, which a proxy could not fetch and must not see.
const NEVER_PROXIED: &str = "169.254.0.0/16,fd00:ec2::/64,metadata.google.internal";

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) struct Stream {
    io: TokioIo<Box<dyn Socket>>,
    /// Whether a proxy reads the requests, which then have the whole URL.
    is_forwarded: bool,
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

#[derive(Clone)]
pub(crate) struct Dialer {
    tls: TlsConnector,
    /// `None` connects directly.
    proxies: Option<Arc<Matcher>>,
}

/// Trusts the bundle's certificates, or else the system's. The container image has none, and gets Mozilla's.
fn tls_config(bundle: Option<&String>) -> Result<ClientConfig, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange; see decision 0021"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let Some(path) = bundle else {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        return Ok(builder.with_root_certificates(roots).with_no_client_auth());
    };
    let text = crate::credentials::read_text(path.as_ref())
        .map_err(|error| format!("AWS_CA_BUNDLE: {error}"))?;
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| format!("AWS_CA_BUNDLE: cannot read {path}: {error}"))?;
    if found.is_empty() {
        return Err(format!("AWS_CA_BUNDLE: {path} has no certificate in PEM"));
    }
    // webpki alone refuses a self-signed certificate that is marked as a CA, as MinIO's and OpenSSL's are.
    let verifier = chronik_tls::server_verifier(found, &provider);
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth())
}

/// The library would connect directly in place of a proxy that it cannot parse. With this value, connecting fails.
fn usable(proxy: &str) -> &str {
    let probe = Matcher::builder().all(proxy).build();
    match proxy.is_empty() || probe.intercept(&Uri::from_static("http://store")).is_some() {
        true => proxy,
        false => "socks5://invalid",
    }
}

/// As in curl, a name in lower case wins.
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
    Some(matcher.build())
}

impl Dialer {
    pub(crate) fn new(
        bundle: Option<&String>,
        variables: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        Ok(Self {
            tls: TlsConnector::from(Arc::new(tls_config(bundle)?)),
            proxies: proxies(variables).map(Arc::new),
        })
    }

    fn proxy(&self, uri: &Uri) -> Option<Intercept> {
        self.proxies.as_ref()?.intercept(uri)
    }

    /// The header for a request that a proxy reads. A tunnel gets it when it is opened.
    pub(crate) fn proxy_login(&self, uri: &Uri) -> Option<HeaderValue> {
        let proxy = self
            .proxy(uri)
            .filter(|_| uri.scheme_str() == Some("http"))?;
        proxy.basic_auth().cloned()
    }

    async fn secure(&self, url: &Url, socket: impl Socket + 'static) -> io::Result<Stream> {
        let name = ServerName::try_from(url.host().to_owned()).map_err(io::Error::other)?;
        Ok(Stream::new(self.tls.connect(name, socket).await?))
    }

    async fn open(self, uri: Uri) -> io::Result<Stream> {
        let url =
            Url::parse(&uri.to_string()).ok_or_else(|| io::Error::other("the URL is invalid"))?;
        let Some(proxy) = self.proxy(&uri) else {
            let socket = chronik_io::net::connect(&url.address()).await?;
            return match url.is_https() {
                true => self.secure(&url, socket).await,
                false => Ok(Stream::new(socket)),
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
            proxies: None,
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
        let silent = match self.proxy(&uri) {
            Some(_) => "timed out, through the proxy of HTTPS_PROXY or HTTP_PROXY",
            None => "timed out",
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.clone().open(uri));
        Box::pin(async move {
            (opened.await).unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, silent)))
        })
    }
}
