//! Runs a TLS handshake, and explains a failure in plain words.
//!
//! A signature can take milliseconds of CPU time. Received handshake messages are therefore processed on a blocking
//! thread, and only for a few handshakes at a time.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::task;
use rustls::{AlertDescription, CertificateError, Error};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;

use crate::error::explain;
use crate::session::{INCOMING_BYTES_MAX, Session};

/// The timeout for a whole handshake.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 2 << 10;
/// The fatal alert `unexpected_message`. Kafka clients recognise it as the response of a TLS port.
const NOT_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 10];

/// Whether the first bytes of a connection (at least one) begin a TLS handshake record.
pub fn looks_like_tls(first: &[u8]) -> bool {
    matches!(first, [22] | [22, 3, ..])
}

/// Why a handshake failed.
#[derive(Debug)]
pub enum HandshakeError {
    /// The peer closed the connection before it sent anything, as a port probe does.
    Closed,
    /// The socket failed, or the peer closed it during the handshake.
    Io(io::Error),
    /// The peer's first bytes are not TLS.
    NotTls,
    /// The handshake did not finish within the timeout.
    TimedOut,
    /// The client or the server rejected the handshake.
    Refused(Error),
}

impl HandshakeError {
    /// Whether this end rejected the peer because its certificate was invalid or missing.
    pub fn is_peer_certificate_error(&self) -> bool {
        matches!(
            self,
            Self::Refused(Error::InvalidCertificate(_) | Error::NoCertificatesPresented)
        )
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the peer closed the connection at once"),
            Self::Io(error) => write!(f, "the connection ended during the handshake: {error}"),
            Self::NotTls => f.write_str("the peer sent plaintext to a TLS port"),
            Self::TimedOut => f.write_str("the handshake timed out"),
            Self::Refused(Error::NoCertificatesPresented) => {
                f.write_str("the peer presented no certificate, and ssl.client.auth is required")
            }
            Self::Refused(Error::InvalidCertificate(
                error @ (CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::Other(_)),
            )) => write!(f, "the peer's certificate {}", explain(error)),
            Self::Refused(Error::AlertReceived(
                alert @ (AlertDescription::UnknownCA
                | AlertDescription::BadCertificate
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateUnknown),
            )) => write!(f, "the peer rejected this node's certificate ({alert:?})"),
            Self::Refused(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for HandshakeError {}

/// Completes the handshake of a new session. `steps` limits how many handshake steps run concurrently.
pub(crate) async fn run(
    mut session: Session,
    read: &mut (impl AsyncRead + Unpin),
    write: &mut (impl AsyncWrite + Unpin),
    steps: &Arc<Semaphore>,
) -> Result<Session, HandshakeError> {
    // A client starts by sending its ClientHello.
    let mut has_work = session.state().wants_write();
    let mut has_received = false;
    loop {
        if has_work {
            let permit = Arc::clone(steps).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let advanced;
            (session, advanced) = task::blocking(move || {
                let advanced = session.advance();
                drop(permit);
                (session, advanced)
            })
            .await;
            let written = write
                .write_all(&std::mem::take(&mut session.output.control))
                .await;
            advanced.map_err(HandshakeError::Refused)?;
            written.map_err(HandshakeError::Io)?;
            if !session.state().is_handshaking() {
                return Ok(session);
            }
        }
        if session.incoming.len() > INCOMING_BYTES_MAX {
            return Err(HandshakeError::Io(io::Error::other(
                "a message is too large",
            )));
        }
        session.incoming.reserve_exact(READ_BYTES);
        match (read.read_buf(&mut session.incoming).await, has_received) {
            (Ok(0) | Err(_), false) => return Err(HandshakeError::Closed),
            (Ok(0), true) => return Err(HandshakeError::Io(io::ErrorKind::UnexpectedEof.into())),
            (Err(error), true) => return Err(HandshakeError::Io(error)),
            (Ok(_), false) if !matches!(session.incoming[0], 21 | 22) => {
                // A write error is ignored, because the handshake fails whether or not the peer receives the alert.
                let _ = write.write_all(&NOT_TLS_ALERT).await;
                return Err(HandshakeError::NotTls);
            }
            (Ok(_), _) => (has_received, has_work) = (true, true),
        }
    }
}
