//! The TLS state of one listener: its current keys and certificates. A reload replaces them for new connections only.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_io::sync::RwLock;
use ring::digest;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use crate::certificate::Certificate;
use crate::config::{ClientAuth, Credentials};
use crate::error::TlsError;
use crate::handshake::{self, HandshakeError};
use crate::session::{Engine, Session};
use crate::settings::{StoreKind, TlsSettings};
use crate::stores::Stores;
use crate::stream::{self, ReadHalf, WriteHalf};

/// Whether a context also opens connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The context only accepts connections.
    Server,
    /// The context accepts and opens connections, with the same certificate.
    Peer,
}

/// The TLS settings of a listener, and the stores that are in use.
pub struct TlsContext {
    settings: TlsSettings,
    current: RwLock<Arc<Stores>>,
    /// Limits how many handshakes do CPU work at the same time, to half the number of processors.
    steps: Arc<Semaphore>,
    failed_handshakes: AtomicU64,
}

/// A connection after its handshake.
#[derive(Debug)]
pub struct Established<R, W> {
    /// The read half of the connection.
    pub reader: ReadHalf<R>,
    /// The write half of the connection.
    pub writer: WriteHalf<W>,
    /// The subject of the peer's verified certificate, if it presented one.
    pub peer_subject: Option<String>,
    /// The end of the peer certificate's validity, in seconds since 1970.
    pub peer_not_after: Option<u64>,
    /// The SHA-256 of the server's certificate, for channel binding (modelled on RFC 5929). Client and server compute
    /// different values if a proxy with another certificate sits between them.
    pub binding: Vec<u8>,
}

impl TlsContext {
    /// Reads the stores. Blocks on the file system.
    pub fn new(
        settings: TlsSettings,
        client_auth: ClientAuth,
        role: Role,
    ) -> Result<Self, TlsError> {
        Ok(Self {
            current: RwLock::new(Arc::new(Stores::read(&settings, client_auth, role)?)),
            settings,
            steps: Arc::new(Semaphore::new((chronik_io::processors() / 2).max(1))),
            failed_handshakes: AtomicU64::new(0),
        })
    }

    /// The settings that name the stores.
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// The stores that are in use.
    pub fn stores(&self) -> Arc<Stores> {
        Arc::clone(&self.current.read())
    }

    /// Reloads the store of `kind`, and returns the updated stores for [`Self::replace`]. Returns `None` if the store's
    /// files are unchanged. Blocks on the file system.
    pub fn read_changed(&self, kind: StoreKind) -> Result<Option<Arc<Stores>>, TlsError> {
        let changed = self.stores().with_changed(&self.settings, kind)?;
        Ok(changed.map(Arc::new))
    }

    /// Uses `stores` for new connections.
    pub fn replace(&self, stores: Arc<Stores>) {
        *self.current.write() = stores;
    }

    /// The certificates that are in use.
    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.stores().credentials)
    }

    /// The number of failed server handshakes, excluding connections that sent nothing.
    pub fn failed_handshakes(&self) -> u64 {
        self.failed_handshakes.load(Ordering::Relaxed)
    }

    /// Runs the handshake of an accepted connection.
    pub async fn accept<R, W>(&self, read: R, write: W) -> Result<Established<R, W>, HandshakeError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let stores = self.stores();
        let end = UnbufferedServerConnection::new(Arc::clone(&stores.server));
        let engine = Engine::Server(Box::new(end.map_err(HandshakeError::Refused)?));
        let own = stores.chain().first();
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
        let config = self
            .stores()
            .client
            .clone()
            .expect("only a context with Role::Peer opens connections");
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| HandshakeError::Refused(rustls::Error::UnsupportedNameType))?;
        let end = UnbufferedClientConnection::new(config, name);
        let engine = Engine::Client(Box::new(end.map_err(HandshakeError::Refused)?));
        self.establish(engine, None, read, write).await
    }

    /// Runs the handshake for either role. `server_certificate` is `None` if the peer is the server.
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
        let parsed = peer.and_then(|der| Certificate::parse(der));
        let parsed = parsed.map(|certificate| (certificate.subject(), certificate.not_after()));
        let (peer_subject, peer_not_after) = parsed.unzip();
        let server = server_certificate
            .or(peer)
            .expect("a server always presents a certificate");
        let binding = digest::digest(&digest::SHA256, server).as_ref().to_vec();
        let (reader, writer) = stream::split(session, read, write);
        Ok(Established {
            reader,
            writer,
            peer_subject,
            peer_not_after,
            binding,
        })
    }
}
