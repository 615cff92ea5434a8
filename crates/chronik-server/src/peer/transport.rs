//! Sets up a connection between nodes, in plaintext or with TLS, before the handshake with the cluster secret.
//!
//! One port accepts both plaintext and TLS while a cluster switches between them. A plaintext connection is recognised
//! by its first byte, which is zero.

use std::io;

use chronik_io::net::TcpStream;
use chronik_tls::{Established, ReadHalf, TlsContext, WriteHalf, looks_like_tls};
use tokio::io::Join;

use super::Secret;
use super::handshake::{self, HandshakeError};

/// Both halves of a connection.
pub(crate) type Stream = Join<ReadHalf, WriteHalf>;

type Halves = Established<chronik_io::net::OwnedReadHalf, chronik_io::net::OwnedWriteHalf>;

/// Sets up an outgoing connection to `address`, with TLS if `tls` is set. Returns the stream and the secret to use in
/// its handshake.
pub(super) async fn connect(
    socket: TcpStream,
    address: &str,
    tls: Option<&TlsContext>,
    secret: &Secret,
) -> Result<(Stream, Secret), HandshakeError> {
    let Some(tls) = tls else {
        return Ok((plain(socket), secret.clone()));
    };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let (read, write) = socket.into_split();
    let connected = async {
        tls.connect(host, read, write).await.map_err(|error| match error {
            chronik_tls::HandshakeError::Closed => HandshakeError::Refused(
                "the node closed a TLS connection at once; check that its chronik.internal.tls is not off".to_owned(),
            ),
            error => failed(error),
        })
    };
    Ok(encrypted(
        handshake::with_timeout(Box::pin(connected)).await?,
        secret,
    ))
}

/// Sets up an accepted connection, with TLS if the peer starts it. Returns the stream and the secret to use in its
/// handshake.
pub(crate) async fn accept(
    socket: TcpStream,
    tls: Option<&TlsContext>,
    requires_tls: bool,
    secret: &Secret,
) -> Result<(Stream, Secret), HandshakeError> {
    let Some(tls) = tls else {
        return Ok((plain(socket), secret.clone()));
    };
    let accepted = async {
        let (mut read, write) = socket.into_split();
        let mut first = [0];
        read.peek(&mut first).await?;
        if looks_like_tls(&first) {
            return Ok(encrypted(
                tls.accept(read, write).await.map_err(failed)?,
                secret,
            ));
        }
        let mut stream = tokio::io::join(ReadHalf::Plain(read), WriteHalf::Plain(write));
        if requires_tls {
            handshake::refuse_plaintext(&mut stream).await
        } else {
            Ok((stream, secret.clone()))
        }
    };
    handshake::with_timeout(Box::pin(accepted)).await
}

fn plain(socket: TcpStream) -> Stream {
    let (read, write) = socket.into_split();
    tokio::io::join(ReadHalf::Plain(read), WriteHalf::Plain(write))
}

fn encrypted(established: Halves, secret: &Secret) -> (Stream, Secret) {
    let stream = tokio::io::join(established.reader, established.writer);
    (stream, secret.bound_to(established.binding))
}

fn failed(error: chronik_tls::HandshakeError) -> HandshakeError {
    use chronik_tls::HandshakeError as Tls;
    match error {
        Tls::Closed => HandshakeError::Io(io::ErrorKind::UnexpectedEof.into()),
        Tls::Io(error) => HandshakeError::Io(error),
        Tls::TimedOut => HandshakeError::TimedOut,
        Tls::NotTls | Tls::Refused(_) => HandshakeError::Refused(format!("TLS: {error}")),
    }
}
