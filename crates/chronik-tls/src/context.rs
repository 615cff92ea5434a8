//! The TLS state of one listener: its current keys and certificates, which a reload replaces for new
//! connections only.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_io::sync::RwLock;
use ring::digest;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use crate::certificate::Certificate;
use crate::config::{ClientAuth, Credentials};
use crate::error::TlsError;
use crate::handshake::{self, HandshakeError};
use crate::session::{Engine, Session};
use crate::settings::TlsSettings;
use crate::stream::{self, ReadHalf, WriteHalf};

/// Whether a context also opens connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It only accepts them.
    Server,
    /// It does both, with one certificate.
    Peer,
}

/// See the module's documentation.
pub struct TlsContext {
    settings: TlsSettings,
    client_auth: ClientAuth,
    role: Role,
    current: RwLock<Arc<Loaded>>,
    /// Handshake steps may use half of the processors.
    steps: Arc<Semaphore>,
    failed_handshakes: AtomicU64,
}

struct Loaded {
    fingerprint: Vec<u8>,
    credentials: Arc<Credentials>,
    server: Arc<ServerConfig>,
    client: Option<Arc<ClientConfig>>,
}

/// A connection after its handshake.
#[derive(Debug)]
pub struct Established<R, W> {
    /// Its read half.
    pub reader: ReadHalf<R>,
    /// Its write half.
    pub writer: WriteHalf<W>,
    /// The subject of the peer's verified certificate, if it presented one.
    pub peer_subject: Option<String>,
    /// The SHA-256 of the server's certificate, for channel binding (after RFC 5929). The two ends have
    /// different values if a proxy with another certificate is between them.
    pub binding: Vec<u8>,
}

impl Loaded {
    fn read(settings: &TlsSettings, client_auth: ClientAuth, role: Role) -> Result<Self, TlsError> {
        // First, so that a file that changes during the load is loaded again.
        let fingerprint = settings.fingerprint();
        let credentials = settings.load()?;
        let server = credentials.server_config(client_auth)?;
        let client = (role == Role::Peer).then(|| credentials.client_config());
        Ok(Self {
            fingerprint,
            server,
            client: client.transpose()?,
            credentials: Arc::new(credentials),
        })
    }
}

impl TlsContext {
    /// Reads the stores. Blocks on the file system.
    pub fn new(
        settings: TlsSettings,
        client_auth: ClientAuth,
        role: Role,
    ) -> Result<Self, TlsError> {
        Ok(Self {
            current: RwLock::new(Arc::new(Loaded::read(&settings, client_auth, role)?)),
            settings,
            client_auth,
            role,
            steps: Arc::new(Semaphore::new((chronik_io::processors() / 2).max(1))),
            failed_handshakes: AtomicU64::new(0),
        })
    }

    /// Loads the stores again if a file has changed, and returns whether it did. After an error the
    /// previous ones stay in use. `now` is in seconds since 1970. Blocks on the file system.
    pub fn reload(&self, now: u64) -> Result<bool, TlsError> {
        let current = self.loaded();
        if self.settings.fingerprint() == current.fingerprint {
            return Ok(false);
        }
        let next = Loaded::read(&self.settings, self.client_auth, self.role)?;
        let leaf = next.credentials.chain().first();
        let new_leaf = leaf.filter(|_| leaf != current.credentials.chain().first());
        let new_leaf = new_leaf.and_then(|der| Certificate::parse(der));
        if new_leaf.is_some_and(|new| !(new.not_before..=new.not_after).contains(&now)) {
            let text = "the new certificate has expired or is not valid yet";
            return Err(TlsError(text.to_owned()));
        }
        *self.current.write() = Arc::new(next);
        Ok(true)
    }

    /// The certificates that are in use.
    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.loaded().credentials)
    }

    /// The number of failed handshakes as a server, without connections that sent nothing.
    pub fn failed_handshakes(&self) -> u64 {
        self.failed_handshakes.load(Ordering::Relaxed)
    }

    /// Runs the handshake of an accepted connection.
    pub async fn accept<R, W>(&self, read: R, write: W) -> Result<Established<R, W>, HandshakeError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let loaded = self.loaded();
        let end = UnbufferedServerConnection::new(Arc::clone(&loaded.server));
        let engine = Engine::Server(Box::new(end.map_err(HandshakeError::Refused)?));
        let own = loaded.credentials.chain().first();
        let established = self.establish(engine, own, read, write).await;
        if !matches!(established, Ok(_) | Err(HandshakeError::Closed)) {
            self.failed_handshakes.fetch_add(1, Ordering::Relaxed);
        }
        established
    }

    /// Runs the handshake of a connection to `host`, a name or an IP address without brackets.
    pub async fn connect<R, W>(
        &self,
        host: &str,
        read: R,
        write: W,
    ) -> Result<Established<R, W>, HandshakeError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let config = self.loaded().client.clone().expect("only a peer connects");
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| HandshakeError::Refused(rustls::Error::UnsupportedNameType))?;
        let end = UnbufferedClientConnection::new(config, name);
        let engine = Engine::Client(Box::new(end.map_err(HandshakeError::Refused)?));
        self.establish(engine, None, read, write).await
    }

    /// `server_certificate` is `None` if the peer is the server.
    async fn establish<R, W>(
        &self,
        engine: Engine,
        server_certificate: Option<&CertificateDer<'static>>,
        mut read: R,
        mut write: W,
    ) -> Result<Established<R, W>, HandshakeError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let run = handshake::run(Session::new(engine), &mut read, &mut write, &self.steps);
        let session = tokio::time::timeout(handshake::TIMEOUT, run).await;
        let session = session.map_err(|_| HandshakeError::TimedOut)??;
        let peer = session.state().peer_certificates().and_then(<[_]>::first);
        let peer_subject = peer.and_then(|der| Some(Certificate::parse(der)?.subject()));
        let server = server_certificate
            .or(peer)
            .expect("a server always presents a certificate");
        let binding = digest::digest(&digest::SHA256, server).as_ref().to_vec();
        let (reader, writer) = stream::split(session, read, write);
        Ok(Established {
            reader,
            writer,
            peer_subject,
            binding,
        })
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read())
    }
}
