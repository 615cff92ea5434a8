//! The library's HTTP client, on hyper and rustls: reused connections, time limits, and whole responses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_http::Url;
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use http_body_util::BodyExt;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{self, HeaderValue};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::errors;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a response to begin, and between its parts.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// An upload gets the time that it needs at this rate.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 128 << 10;
/// S3 closes a connection that is idle for 20 seconds.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 128;
const RESPONSE_BYTES_MAX: usize = 1 << 30;
const METADATA_HOSTS: [&str; 3] = [
    "169.254.169.254",
    "metadata.google.internal",
    "fd00:ec2::254",
];

type Sender = SendRequest<HttpRequestBody>;
/// Whether a connection uses TLS and its address; and since when it is idle.
type Idle = ((bool, String), Sender, Instant);

#[derive(Clone)]
pub(crate) struct Connector {
    tls: Arc<ClientConfig>,
    allows_metadata: bool,
    clock: Clock,
    /// The most recently used last.
    idle: Arc<Mutex<Vec<Idle>>>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}

/// The bundle's certificates, or else the system's. The container image has none, and gets Mozilla's.
fn roots(bundle: Option<&String>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = bundle {
        let found =
            CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let found = found.map_err(|error| format!("AWS_CA_BUNDLE: cannot read {path}: {error}"))?;
        roots.add_parsable_certificates(found);
        return Ok(roots);
    }
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    Ok(roots)
}

impl Connector {
    pub(crate) fn new(bundle: Option<&String>, allows_metadata: bool) -> Result<Self, String> {
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange; see decision 0021"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        Ok(Self {
            tls: Arc::new(
                builder
                    .with_root_certificates(roots(bundle)?)
                    .with_no_client_auth(),
            ),
            allows_metadata,
            clock: Clock::real(),
            idle: Arc::default(),
        })
    }

    pub(crate) fn may_reach(&self, url: &Url) -> bool {
        self.allows_metadata || !METADATA_HOSTS.contains(&url.host())
    }

    fn take_idle(&self, server: &(bool, String)) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, sender, since)| {
            !sender.is_closed() && self.clock.now().since(*since) < IDLE_MAX
        });
        let at = idle.iter().rposition(|(to, ..)| to == server)?;
        Some(idle.remove(at).1)
    }

    async fn open(&self, url: &Url) -> io::Result<Sender> {
        let socket = chronik_io::net::connect(&url.address()).await?;
        if !url.is_https() {
            return handshake(socket).await;
        }
        let name = ServerName::try_from(url.host().to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(name, socket);
        handshake(stream.await?).await
    }

    async fn sender(&self, url: &Url) -> Result<Sender, HttpError> {
        if let Some(mut sender) = self.take_idle(&(url.is_https(), url.address()))
            && let Ok(Ok(())) = timeout(CONNECT_TIMEOUT, sender.ready()).await
        {
            return Ok(sender);
        }
        let opened = timeout(CONNECT_TIMEOUT, self.open(url)).await;
        let opened = opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        opened.map_err(|error| {
            failed(
                HttpErrorKind::Connect,
                format!("cannot connect to {}: {error}", url.address()),
            )
        })
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Sender> {
    let (sender, connection) =
        (http1::handshake(TokioIo::new(stream)).await).map_err(io::Error::other)?;
    // It passes its error on to the response, and ends with its sender.
    tokio::spawn(connection);
    Ok(sender)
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
        let uri = request.uri().clone();
        let url = Url::parse(&uri.to_string()).filter(|url| self.may_reach(url));
        let authority = uri
            .authority()
            .and_then(|it| HeaderValue::from_str(it.as_str()).ok());
        let (Some(url), Some(authority), Some(target)) = (url, authority, uri.path_and_query())
        else {
            let text = "the endpoint is invalid, or is the instance-metadata service, which is not allowed";
            return Err(failed(HttpErrorKind::Unknown, text.to_owned()));
        };
        *request.uri_mut() = target.clone().into();
        let headers = request.headers_mut();
        headers.entry(header::HOST).or_insert(authority);
        headers
            .entry(header::USER_AGENT)
            .or_insert(const { HeaderValue::from_static("chronik") });

        let address = url.address();
        // Every request may be repeated: no key is written with two contents.
        let broken =
            |error: hyper::Error| failed(HttpErrorKind::Request, format!("{address}: {error}"));
        let silent = |_| {
            failed(
                HttpErrorKind::Timeout,
                format!("{address} does not respond"),
            )
        };
        let upload = request.body().content_length() / UPLOAD_BYTES_PER_SECOND_MIN;
        let mut sender = self.sender(&url).await?;
        let response = timeout(
            SILENCE_MAX + Duration::from_secs(upload as u64),
            sender.send_request(request),
        );
        let (head, mut incoming) = response
            .await
            .map_err(silent)?
            .map_err(broken)?
            .into_parts();
        let mut body = Vec::new();
        while let Some(frame) = timeout(SILENCE_MAX, incoming.frame())
            .await
            .map_err(silent)?
        {
            body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(failed(
                    HttpErrorKind::Decode,
                    format!("{address} sends more than 1 GiB"),
                ));
            }
        }
        // A server that refuses an upload early may not have read the rest of it.
        if head.status.is_success() {
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX {
                idle.push(((url.is_https(), address.clone()), sender, self.clock.now()));
            }
        } else {
            body = errors::summary(&body).into();
        }
        Ok(HttpResponse::from_parts(head, Bytes::from(body).into()))
    }
}
