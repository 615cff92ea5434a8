//! The read loop and the write loop of a connection. Each loop returns the reason why it ended.
//!
//! Upholds invariant I14: memory grows with the bytes that have arrived, never with the size that a frame announces.

use std::io::ErrorKind;

use bytes::{Bytes, BytesMut};
use chronik_protocol::Rope;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use super::Shared;
use crate::security::tls;
use crate::{ClientError, SecurityError};

/// The most memory that is reserved for a frame before its bytes arrive.
const RESERVED_MAX: usize = 1 << 20;

/// The first bytes of a TLS alert record: its content type and major version.
const TLS_ALERT: [u8; 2] = [21, 3];

/// Reads responses and passes each to its caller.
pub(super) async fn read(mut reader: impl AsyncRead + Unpin, shared: &Shared) -> ClientError {
    let mut is_first = true;
    loop {
        let frame = match frame(&mut reader, shared, is_first).await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        is_first = false;
        let Some(id) = frame.first_chunk::<4>() else {
            return shared.closed(format!("truncated response of {} bytes", frame.len()));
        };
        let id = i32::from_be_bytes(*id);
        match shared.take(id) {
            // A failed send is ignored, because the caller may have dropped its response future.
            Some(sender) => drop(sender.send(Ok(frame))),
            None => return shared.closed(format!("response with unknown correlation ID {id}")),
        }
    }
}

/// Reads one frame. Only the first response is checked for signs that the two sides use different protocols or TLS
/// settings.
async fn frame(
    reader: &mut (impl AsyncRead + Unpin),
    shared: &Shared,
    is_first: bool,
) -> Result<Bytes, ClientError> {
    let size = reader.read_i32().await.map_err(|error| {
        match (tls::cause(&error).filter(|_| is_first), error.kind()) {
            (Some(cause), _) => shared.insecure(cause),
            (None, ErrorKind::UnexpectedEof) => shared.closed("the broker disconnected".into()),
            (None, _) => shared.closed(error.to_string()),
        }
    })?;
    if is_first && size.to_be_bytes().starts_with(&TLS_ALERT) {
        return Err(shared.insecure(SecurityError::TlsRequired));
    }
    // If all four bytes of the size prefix are printable characters, the server is using a text protocol. A real frame
    // with such a prefix would be larger than 500 MB.
    let is_printable = |byte: &u8| matches!(byte, b' '..=b'~');
    if is_first && size.to_be_bytes().iter().all(is_printable) {
        let addr = shared.addr.clone();
        let is_http = size.to_be_bytes() == *b"HTTP";
        return Err(ClientError::NotKafka { addr, is_http });
    }
    let body = body(reader, size, shared.options.frame_max).await;
    body.map_err(|reason| shared.closed(reason))
}

async fn body(
    reader: &mut (impl AsyncRead + Unpin),
    size: i32,
    max: usize,
) -> Result<Bytes, String> {
    let size = usize::try_from(size)
        .ok()
        .filter(|size| *size <= max)
        .ok_or_else(|| format!("invalid response size of {size} bytes (the limit is {max})"))?;
    let mut frame = BytesMut::with_capacity(size.min(RESERVED_MAX));
    while frame.len() < size {
        let left = u64::try_from(size - frame.len()).unwrap_or(u64::MAX);
        match (&mut *reader).take(left).read_buf(&mut frame).await {
            Ok(0) => return Err("the broker disconnected in the middle of a response".into()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(frame.freeze())
}

/// Writes the queued requests in order, until the queue is closed or a write fails.
pub(super) async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::UnboundedReceiver<Rope>,
) -> String {
    while let Some(mut frame) = queue.recv().await {
        if let Err(error) = writer.write_all_buf(&mut frame).await {
            return error.to_string();
        }
        if queue.is_empty()
            && let Err(error) = writer.flush().await
        {
            return error.to_string();
        }
    }
    "closed by the client".into()
}
