//! The TLS handshake of a Kafka client's connection, and the principal of its certificate.

use std::time::Duration;

use chronik_findings::faults::Fault;
use chronik_io::net::TcpStream;
use chronik_security::audit::Caller;
use chronik_security::tls::TlsListener;
use chronik_tls::{HandshakeError, ReadHalf, WriteHalf};
use chronik_types::Principal;

use crate::api::ConnectionInfo;
use crate::broker::Broker;

/// The mechanism name of a client certificate in the audit log.
const MECHANISM: &str = "SSL";
/// The time limit of a handshake while other clients wait for a connection slot.
const TIMEOUT_UNDER_PRESSURE: Duration = Duration::from_secs(2);

/// Returns the read and write halves of a new connection. On a TLS listener, the handshake is performed first. If the
/// connection must be closed, logs the reason and returns `None`.
pub(super) async fn open(
    node: &Broker,
    socket: TcpStream,
    info: &ConnectionInfo,
) -> Option<(ReadHalf, WriteHalf)> {
    if !info.protocol.has_tls() {
        let (read, write) = socket.into_split();
        return Some((ReadHalf::Plain(read), WriteHalf::Plain(write)));
    }
    let tls = node.security.tls.listener(&info.listener);
    let tls = tls.expect("a node with a TLS listener has loaded its key store");
    // The future is boxed so that the connection's task does not keep the handshake's state for its whole lifetime.
    match Box::pin(handshake(node, &tls, socket, info)).await {
        Ok(halves) => return Some(halves),
        Err(None) => node.metrics.connection_closed(false),
        Err(Some(error)) => {
            node.metrics.connection_closed(true);
            tracing::warn!(
                event = "tls_handshake_failed",
                peer = %info.peer,
                listener = %info.listener,
                error,
                "closing a connection: the TLS handshake failed"
            );
        }
    }
    None
}

/// Performs the TLS handshake. The error is the reason for a failure, or `None` if the client closed the connection
/// without sending anything.
async fn handshake(
    node: &Broker,
    tls: &TlsListener,
    socket: TcpStream,
    info: &ConnectionInfo,
) -> Result<(ReadHalf, WriteHalf), Option<String>> {
    let (read, write) = socket.into_split();
    let pressure_timeout = async {
        tokio::time::sleep(TIMEOUT_UNDER_PRESSURE).await;
        node.budgets
            .connection_slots
            .regular
            .pressure()
            .until_on()
            .await;
    };
    let established = tokio::select! {
        biased;
        established = tls.context.accept(read, write) => established,
        () = pressure_timeout => Err(HandshakeError::TimedOut),
    };
    let anonymous = Principal::anonymous();
    let refuse = |subject: Option<&str>, reason: String| {
        node.security
            .audit
            .login_failed(caller_of(info, &anonymous), MECHANISM, subject, &reason);
        info.note_mismatch(Fault::TlsFailed, &reason);
        Some(reason)
    };
    let established = established.map_err(|error| match error {
        HandshakeError::Closed => None,
        error if error.is_peer_certificate_error() => refuse(None, error.to_string()),
        // A client that exits abandons the connections that it was still opening, which is no fault of its settings.
        error @ HandshakeError::Io(_) => Some(error.to_string()),
        error => {
            let reason = error.to_string();
            info.note_mismatch(Fault::TlsFailed, &reason);
            Some(reason)
        }
    })?;
    // The certificate determines the principal only on a listener without SASL. On a SASL listener, the principal comes
    // from the SASL login.
    if let Some(subject) = established
        .peer_subject
        .filter(|_| !info.protocol.has_sasl())
    {
        let Some(principal) = tls.principal(&subject) else {
            let reason = format!("no rule of ssl.principal.mapping.rules matches {subject}");
            return Err(refuse(Some(&subject), reason));
        };
        node.security
            .audit
            .login(caller_of(info, &principal), MECHANISM);
        *info.principal.lock() = principal;
    }
    Ok((established.reader, established.writer))
}

fn caller_of<'a>(info: &'a ConnectionInfo, principal: &'a Principal) -> Caller<'a> {
    Caller {
        principal,
        peer: info.peer,
        listener: &info.listener,
    }
}
