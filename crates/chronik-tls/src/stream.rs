//! The two halves of a connection, plain or encrypted.
//!
//! Records are encrypted and decrypted in thread-local buffers, many per system call. Between calls, a reader keeps
//! about one record, and a writer keeps only the bytes that its socket did not accept.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chronik_io::net::{OwnedReadHalf, OwnedWriteHalf};
use chronik_io::sync::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::session::{
    CONTROL_BYTES_MAX, INCOMING_BYTES_MAX, RECORD_BYTES, RECORD_OVERHEAD, Session,
};

/// The maximum plaintext size of one write. The plaintext and its records then fit in the CPU cache.
pub const CHUNK_BYTES: usize = 8 * RECORD_BYTES;
const RECORDS_BYTES: usize = CHUNK_BYTES + 8 * RECORD_OVERHEAD + 2 * CONTROL_BYTES_MAX;

thread_local! {
    static PLAINTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; CHUNK_BYTES]);
    static RECORDS: RefCell<Vec<u8>> = RefCell::new(vec![0; RECORDS_BYTES]);
}

/// The read half of a connection.
#[derive(Debug)]
pub enum ReadHalf<R = OwnedReadHalf> {
    /// A connection without TLS.
    Plain(R),
    /// A TLS connection after its handshake.
    Tls(TlsReader<R>),
}

/// The write half of a connection. With TLS, written bytes may need a flush.
#[derive(Debug)]
pub enum WriteHalf<W = OwnedWriteHalf> {
    /// A connection without TLS.
    Plain(W),
    /// A TLS connection after its handshake.
    Tls(TlsWriter<W>),
}

/// Decrypts the data from a socket. A close without `close_notify` counts as a normal end of stream, because every
/// protocol that uses this reader frames its messages, and so detects a truncated one.
pub struct TlsReader<R> {
    socket: R,
    session: Arc<Mutex<Session>>,
}

/// Encrypts the data for a socket.
pub struct TlsWriter<W> {
    socket: W,
    session: Arc<Mutex<Session>>,
    /// The records that the socket has not accepted yet, starting at `unsent_start`.
    unsent: Vec<u8>,
    unsent_start: usize,
}

pub(crate) fn split<R, W>(session: Session, read: R, write: W) -> (ReadHalf<R>, WriteHalf<W>) {
    let session = Arc::new(Mutex::new(session));
    let reader = TlsReader {
        socket: read,
        session: Arc::clone(&session),
    };
    let writer = TlsWriter {
        socket: write,
        session,
        unsent: Vec::new(),
        unsent_start: 0,
    };
    (ReadHalf::Tls(reader), WriteHalf::Tls(writer))
}

impl<W> WriteHalf<W> {
    /// The underlying socket, for access to its options.
    pub fn socket(&self) -> &W {
        match self {
            Self::Plain(socket) | Self::Tls(TlsWriter { socket, .. }) => socket,
        }
    }

    /// Returns the underlying socket, discarding any unsent bytes.
    pub fn into_socket(self) -> W {
        match self {
            Self::Plain(socket) | Self::Tls(TlsWriter { socket, .. }) => socket,
        }
    }

    /// The number of bytes that are waiting for a flush.
    pub fn unsent_bytes(&self) -> usize {
        match self {
            Self::Plain(_) => 0,
            Self::Tls(writer) => writer.unsent.len() - writer.unsent_start,
        }
    }
}

impl<R: AsyncRead + Unpin> TlsReader<R> {
    fn poll_read(&mut self, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut session = self.session.lock();
        let space = to.remaining();
        session.output.read(to);
        RECORDS.with_borrow_mut(|records| {
            while space > 0 && to.remaining() == space && !session.output.is_peer_closed {
                let kept = session.incoming.len();
                if kept > INCOMING_BYTES_MAX {
                    return Poll::Ready(Err(io::Error::other("a TLS message is too large")));
                }
                // Read at most one record more than the caller wants, so that at most that much stays buffered.
                let end = (space + RECORD_BYTES).max(kept + 1024).min(records.len());
                let mut received = ReadBuf::new(&mut records[kept..end]);
                ready!(Pin::new(&mut self.socket).poll_read(cx, &mut received))?;
                let end = kept + received.filled().len();
                if end == kept {
                    break;
                }
                records[..kept].copy_from_slice(&session.incoming);
                session.decrypt(&mut records[..end], to)?;
            }
            Poll::Ready(Ok(()))
        })
    }
}

impl<W: AsyncWrite + Unpin> TlsWriter<W> {
    /// Flushes earlier records, then calls `fill` to put up to `bytes_max` bytes into a buffer, and sends them. `fill`
    /// returns the number of bytes. It is not called if the result is `Pending`.
    pub fn poll_write_with(
        &mut self,
        cx: &mut Context<'_>,
        bytes_max: usize,
        fill: impl FnOnce(&mut [u8]) -> usize,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(cx))?;
        PLAINTEXT.with_borrow_mut(|plain| {
            let count = fill(&mut plain[..bytes_max.min(CHUNK_BYTES)]);
            self.send(cx, |session, records| {
                session.encrypt(&plain[..count], records)
            })?;
            Poll::Ready(Ok(count))
        })
    }

    /// Sends the records that the socket has not accepted yet.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unsent_start +=
            write_at_once(&mut self.socket, cx, &self.unsent[self.unsent_start..])?;
        if self.unsent_start < self.unsent.len() {
            return Poll::Pending;
        }
        self.unsent = Vec::new();
        self.unsent_start = 0;
        Poll::Ready(Ok(()))
    }

    /// Sends the records that `make` produces, and buffers the part that the socket does not accept. `unsent` must be
    /// empty.
    fn send(
        &mut self,
        cx: &mut Context<'_>,
        make: impl FnOnce(&mut Session, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        RECORDS.with_borrow_mut(|records| {
            let end = make(&mut self.session.lock(), records)?;
            let sent = write_at_once(&mut self.socket, cx, &records[..end])?;
            self.unsent = records[sent..end].to_vec();
            Ok(())
        })
    }
}

/// Writes until the socket would block; returns the number of bytes.
fn write_at_once(
    socket: &mut (impl AsyncWrite + Unpin),
    cx: &mut Context<'_>,
    bytes: &[u8],
) -> io::Result<usize> {
    let mut sent = 0;
    while sent < bytes.len() {
        match Pin::new(&mut *socket).poll_write(cx, &bytes[sent..])? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(count) => sent += count,
            Poll::Pending => break,
        }
    }
    Ok(sent)
}

impl<R: AsyncRead + Unpin> AsyncRead for ReadHalf<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, to),
            Self::Tls(reader) => reader.poll_read(cx, to),
        }
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for WriteHalf<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Self::Tls(writer) => {
                ready!(writer.poll_flush(cx))?;
                let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
                writer.send(cx, |session, records| session.encrypt(chunk, records))?;
                Poll::Ready(Ok(chunk.len()))
            }
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, pieces),
            Self::Tls(writer) => writer.poll_write_with(cx, CHUNK_BYTES, |chunk| {
                // Writing to a slice copies what fits, and cannot fail.
                io::Write::write_vectored(&mut &mut *chunk, pieces).unwrap_or(0)
            }),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(socket) => socket.is_write_vectored(),
            Self::Tls(_) => true,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(_) => Poll::Ready(Ok(())),
            Self::Tls(writer) => writer.poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(writer) => {
                ready!(writer.poll_flush(cx))?;
                // Repeating this on a later poll is safe, because rustls generates `close_notify` only once.
                writer.send(cx, Session::close)?;
                ready!(writer.poll_flush(cx))?;
                Pin::new(&mut writer.socket).poll_shutdown(cx)
            }
        }
    }
}

impl<R> fmt::Debug for TlsReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsReader")
    }
}

impl<W> fmt::Debug for TlsWriter<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsWriter")
    }
}
