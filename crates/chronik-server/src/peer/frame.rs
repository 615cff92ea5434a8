//! Frames between nodes.
//!
//! ```text
//! length u32, body                      (hello and proof)
//! length u32, key u16, correlation u32, body            (request)
//! length u32, correlation u32, status u8, body          (answer: 0 done, 1 refused with a reason)
//! ```
//! Keeps I14: a length is judged before anything is allocated.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use chronik_protocol::Rope;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

/// A batch of records travels whole, and may be as long as a client's request.
pub(crate) const BODY_BYTES_MAX: usize = 256 << 20;
/// Room that a message gets at once; a longer one grows as it arrives.
const READ_BYTES: usize = 8 << 20;
/// Before the proof nobody sends more.
pub(crate) const HELLO_BYTES_MAX: usize = 1024;

/// The first two bytes of a TLS connection.
const TLS_HANDSHAKE: usize = 0x1603;
const REQUEST_HEAD: usize = 6;
const ANSWER_HEAD: usize = 5;

/// A request as it came.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) key: u16,
    pub(crate) correlation: u32,
    pub(crate) body: Bytes,
}

/// An answer as it came.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) correlation: u32,
    /// The answer, or why there is none.
    pub(crate) result: Result<Bytes, String>,
}

/// An answer on its way out, in pieces.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) correlation: u32,
    pub(crate) result: Result<Vec<Bytes>, String>,
}

/// A small frame then takes one read, and leaves none that finds the socket empty.
pub(crate) fn buffered<R: AsyncRead>(from: R) -> BufReader<R> {
    BufReader::with_capacity(2048, from)
}

/// Reads a frame without its length.
pub(crate) async fn read(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<Bytes> {
    let len = from.read_u32().await? as usize;
    if len > bytes_max {
        if len >> 16 == TLS_HANDSHAKE {
            let why = "the peer uses TLS, and chronik.internal.tls is off on this node";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        return Err(invalid("frame too long"));
    }
    let mut body = BytesMut::with_capacity(len.min(READ_BYTES));
    let mut left = from.take(len as u64);
    while body.len() < len {
        if left.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(body.freeze())
}

pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> io::Result<()> {
    let mut frame = BytesMut::with_capacity(4 + body.len());
    frame.put_u32(length(body.len())?);
    frame.put_slice(body);
    to.write_all(&frame).await?;
    to.flush().await
}

pub(crate) async fn read_request(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Request> {
    let mut frame = read(from, REQUEST_HEAD + BODY_BYTES_MAX).await?;
    let head = head::<REQUEST_HEAD>(&mut frame)?;
    Ok(Request {
        key: u16::from_be_bytes([head[0], head[1]]),
        correlation: u32::from_be_bytes([head[2], head[3], head[4], head[5]]),
        body: frame,
    })
}

pub(crate) async fn write_request(
    to: &mut (impl AsyncWrite + Unpin),
    key: u16,
    correlation: u32,
    body: &Bytes,
) -> io::Result<()> {
    let mut head = BytesMut::with_capacity(4 + REQUEST_HEAD);
    head.put_u32(length(REQUEST_HEAD + body.len())?);
    head.put_u16(key);
    head.put_u32(correlation);
    write_all(to, head, std::slice::from_ref(body)).await
}

pub(crate) async fn read_answer(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Answer> {
    let mut frame = read(from, ANSWER_HEAD + BODY_BYTES_MAX).await?;
    let head = head::<ANSWER_HEAD>(&mut frame)?;
    let result = match head[4] {
        0 => Ok(frame),
        _ => Err(String::from_utf8_lossy(&frame).into_owned()),
    };
    Ok(Answer {
        correlation: u32::from_be_bytes([head[0], head[1], head[2], head[3]]),
        result,
    })
}

pub(crate) async fn write_answer(
    to: &mut (impl AsyncWrite + Unpin),
    reply: &Reply,
) -> io::Result<()> {
    let (status, body) = match &reply.result {
        Ok(body) => (0, &body[..]),
        Err(why) => (1, &[Bytes::copy_from_slice(why.as_bytes())][..]),
    };
    let mut head = BytesMut::with_capacity(4 + ANSWER_HEAD);
    let bytes: usize = body.iter().map(Bytes::len).sum();
    head.put_u32(length(ANSWER_HEAD + bytes)?);
    head.put_u32(reply.correlation);
    head.put_u8(status);
    write_all(to, head, body).await
}

/// With one system call where the socket allows it. Small pieces are joined; large ones are not copied.
async fn write_all(
    to: &mut (impl AsyncWrite + Unpin),
    mut head: BytesMut,
    body: &[Bytes],
) -> io::Result<()> {
    const SMALL: usize = 16 << 10;
    let mut all = Rope::default();
    for piece in body {
        if piece.len() <= SMALL {
            head.put_slice(piece);
            continue;
        }
        all.push(head.split().freeze());
        all.push(piece.clone());
    }
    all.push(head.freeze());
    to.write_all_buf(&mut all).await?;
    to.flush().await
}

fn head<const N: usize>(frame: &mut Bytes) -> io::Result<[u8; N]> {
    if frame.len() < N {
        return Err(invalid("frame too short"));
    }
    let head = frame.split_to(N);
    Ok(std::array::from_fn(|at| head[at]))
}

fn length(bytes: usize) -> io::Result<u32> {
    match u32::try_from(bytes) {
        Ok(length) if bytes <= BODY_BYTES_MAX + REQUEST_HEAD => Ok(length),
        _ => Err(invalid("message too large to send")),
    }
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_and_answers_come_back_as_they_were() {
        for size in [0, 5, 100_000] {
            let body = Bytes::from(vec![7; size]);
            let mut wire = Vec::new();
            write_request(&mut wire, 10_001, 9, &body).await.unwrap();
            let request = read_request(&mut &wire[..]).await.unwrap();
            assert_eq!((request.key, request.correlation), (10_001, 9));
            assert_eq!(request.body, body);
            for result in [Ok(body.clone()), Err("no".to_owned())] {
                let mut wire = Vec::new();
                let reply = Reply {
                    correlation: 3,
                    result: result.clone().map(|body: Bytes| {
                        vec![body.slice(..2.min(size)), body.slice(2.min(size)..)]
                    }),
                };
                write_answer(&mut wire, &reply).await.unwrap();
                let answer = read_answer(&mut &wire[..]).await.unwrap();
                assert_eq!((answer.correlation, answer.result), (3, result));
            }
        }
    }

    #[tokio::test]
    async fn lengths_that_lie_are_refused() {
        let long = [0xff; 8];
        assert!(read(&mut &long[..], HELLO_BYTES_MAX).await.is_err());
        let short = [0, 0, 0, 9, 1, 2];
        assert!(read(&mut &short[..], HELLO_BYTES_MAX).await.is_err());
        let empty = [0, 0, 0, 2, 0, 0];
        assert!(read_request(&mut &empty[..]).await.is_err());
    }
}
