//! The framing of messages between nodes.
//!
//! ```text
//! plain frame:       length u32, message
//! checksummed frame: length u32, number of ranges u32, checksum u32, checksum u32 of these 12 bytes,
//!                    ranges (start u32, length u32), message
//! request:           key u16, correlation u32, body
//! response:          correlation u32, status u8 (0 done, 1 refused with a reason), body
//! ```
//! The handshake uses plain frames, and all later frames are checksummed. Checksums are CRC-32C.
//! A frame's checksum covers its list of ranges and its message, except for the bytes inside those ranges.
//! The ranges are the payloads of large record batches. The follower already verifies each batch's own CRC,
//! and checksumming those bytes twice would slow down bulk replication.
//!
//! Upholds invariant I14: a length is checked before anything is allocated. The head of a frame has its own checksum,
//! so that a corrupt length is detected at once. Otherwise the reader would wait for bytes that never arrive.

use std::io;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use chronik_protocol::Rope;
use chronik_types::AnyError;
use crc_fast::{CrcAlgorithm, Digest, crc32_iscsi};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

/// The size limit of a message body. It is large because a record batch is never split, and may be as large as a
/// client's request.
pub(crate) const BODY_BYTES_MAX: usize = 256 << 20;
/// The most memory that is allocated for a message up front. A longer message's buffer grows as its bytes arrive.
const READ_BYTES: usize = 8 << 20;
/// The size limit of a handshake message. An unauthenticated peer can send only handshake messages, so this limits all
/// of its messages.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 1024;

/// The first two bytes of a TLS connection.
const TLS_HANDSHAKE: usize = 0x1603;
const REQUEST_HEAD: usize = 6;
const RESPONSE_HEAD: usize = 5;
const MESSAGE_BYTES_MAX: usize = REQUEST_HEAD + BODY_BYTES_MAX;
const CHECKSUMMED_HEAD: usize = 16;
const RANGE_BYTES: usize = 8;
/// The most ranges that a frame lists. The bytes of any further ranges are covered by the frame's checksum.
const RANGES_MAX: usize = 1 << 16;

/// A received request.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) key: u16,
    pub(crate) correlation: u32,
    pub(crate) body: Bytes,
}

/// A received response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) correlation: u32,
    pub(crate) result: Result<Bytes, Refusal>,
}

/// The error message with which a peer has responded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Refusal(pub(crate) String);

/// An outgoing response, whose body may consist of several buffers.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) correlation: u32,
    pub(crate) result: Result<Vec<Bytes>, AnyError>,
    /// The parts of the body that the receiver verifies with a checksum of their own, in ascending order.
    pub(crate) self_checked: Vec<Range<usize>>,
}

impl Reply {
    pub(crate) fn new(correlation: u32, result: Result<Bytes, AnyError>) -> Self {
        Self {
            correlation,
            result: result.map(|body| vec![body]),
            self_checked: Vec::new(),
        }
    }
}

/// Whether a read has failed because the bytes were corrupted in transit. TLS reports corruption with the same error
/// kind.
pub(crate) fn is_corrupt(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Buffers a reader, so that reading a small frame takes a single system call. The buffer also avoids an extra read
/// that would find the socket empty.
pub(crate) fn buffered<R: AsyncRead>(from: R) -> BufReader<R> {
    BufReader::with_capacity(2048, from)
}

/// Reads the message of a plain frame.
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
    read_bytes(from, len).await
}

async fn read_bytes(from: &mut (impl AsyncRead + Unpin), len: usize) -> io::Result<Bytes> {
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
    let mut message = read_message(from).await?;
    let head = head::<REQUEST_HEAD>(&mut message)?;
    Ok(Request {
        key: u16::from_be_bytes([head[0], head[1]]),
        correlation: u32::from_be_bytes([head[2], head[3], head[4], head[5]]),
        body: message,
    })
}

pub(crate) async fn write_request(
    to: &mut (impl AsyncWrite + Unpin),
    key: u16,
    correlation: u32,
    body: &Bytes,
) -> io::Result<()> {
    let mut head = [0; REQUEST_HEAD];
    head[..2].copy_from_slice(&key.to_be_bytes());
    head[2..].copy_from_slice(&correlation.to_be_bytes());
    let body = std::slice::from_ref(body);
    write_all(to, begin_frame(&head, body, &[])?, body).await
}

pub(crate) async fn read_response(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Response> {
    let mut message = read_message(from).await?;
    let head = head::<RESPONSE_HEAD>(&mut message)?;
    let result = match head[4] {
        0 => Ok(message),
        _ => Err(String::from_utf8_lossy(&message).into_owned()),
    };
    Ok(Response {
        correlation: u32::from_be_bytes([head[0], head[1], head[2], head[3]]),
        result: result.map_err(Refusal),
    })
}

pub(crate) async fn write_response(
    to: &mut (impl AsyncWrite + Unpin),
    reply: &Reply,
) -> io::Result<()> {
    let (status, body) = match &reply.result {
        Ok(body) => (0, &body[..]),
        Err(why) => (1, &[Bytes::from(why.to_string())][..]),
    };
    let mut head = [status; RESPONSE_HEAD];
    head[..4].copy_from_slice(&reply.correlation.to_be_bytes());
    write_all(to, begin_frame(&head, body, &reply.self_checked)?, body).await
}

async fn read_message(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut head = [0; CHECKSUMMED_HEAD];
    from.read_exact(&mut head).await?;
    let mut fields = &head[..];
    let message_bytes = fields.get_u32() as usize;
    let range_count = fields.get_u32() as usize;
    let expected = fields.get_u32();
    if fields.get_u32() != crc32_iscsi(&head[..CHECKSUMMED_HEAD - 4]) {
        return Err(invalid("the head of a frame has a wrong checksum"));
    }
    if message_bytes > MESSAGE_BYTES_MAX || range_count > RANGES_MAX {
        return Err(invalid("frame too long"));
    }
    let mut message = read_bytes(from, range_count * RANGE_BYTES + message_bytes).await?;
    let ranges = message.split_to(range_count * RANGE_BYTES);
    if checksum(&ranges, [&message[..]]) != expected {
        return Err(invalid("a frame has a wrong checksum"));
    }
    Ok(message)
}

/// Encodes the part of a frame that precedes the body. `head` is the start of the message.
fn begin_frame(head: &[u8], body: &[Bytes], self_checked: &[Range<usize>]) -> io::Result<BytesMut> {
    let message_bytes = head.len() + body.iter().map(Bytes::len).sum::<usize>();
    let mut frame = BytesMut::with_capacity(CHECKSUMMED_HEAD + head.len());
    frame.put_u32(length(message_bytes)?);

    let self_checked = &self_checked[..self_checked.len().min(RANGES_MAX)];
    let mut ranges = Vec::with_capacity(self_checked.len() * RANGE_BYTES);
    for range in self_checked {
        ranges.put_u32(length(head.len() + range.start)?);
        ranges.put_u32(length(range.len())?);
    }
    let pieces = body.iter().map(|piece| &piece[..]);
    frame.put_u32(length(self_checked.len())?);
    frame.put_u32(checksum(&ranges, std::iter::once(head).chain(pieces)));
    frame.put_u32(crc32_iscsi(&frame));
    frame.put_slice(&ranges);
    frame.put_slice(head);
    Ok(frame)
}

/// Computes the checksum over the encoded list of ranges and over the message bytes that are outside those ranges.
fn checksum<'a>(ranges: &[u8], pieces: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(ranges);
    let decoded = ranges.chunks_exact(RANGE_BYTES).map(|mut range| {
        let start = range.get_u32() as usize;
        start..start.saturating_add(range.get_u32() as usize)
    });
    let mut ranges = decoded.peekable();
    let mut position = 0;
    for mut piece in pieces {
        while !piece.is_empty() {
            while ranges.next_if(|range| range.end <= position).is_some() {}
            let (bytes, is_covered) = match ranges.peek() {
                Some(range) if range.start <= position => (range.end - position, false),
                Some(range) => (range.start - position, true),
                None => (piece.len(), true),
            };
            let (part, rest) = piece.split_at(bytes.min(piece.len()));
            if is_covered {
                digest.update(part);
            }
            position += part.len();
            piece = rest;
        }
    }
    u32::try_from(digest.finalize()).expect("a CRC-32 has 32 bits")
}

/// Writes a frame, with one system call if the socket allows it. Small pieces are joined; large ones are not copied.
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
        Ok(length) if bytes <= MESSAGE_BYTES_MAX => Ok(length),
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
    async fn requests_and_responses_round_trip() {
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
                    result: result.clone().map_err(AnyError::from).map(|body: Bytes| {
                        vec![body.slice(..2.min(size)), body.slice(2.min(size)..)]
                    }),
                    self_checked: Vec::new(),
                };
                write_response(&mut wire, &reply).await.unwrap();
                let response = read_response(&mut &wire[..]).await.unwrap();
                assert_eq!(
                    (response.correlation, response.result),
                    (3, result.map_err(Refusal))
                );
            }
        }
    }

    /// An encoded response in which the upper-case letters are the self-checked ranges.
    async fn checksummed_response() -> Vec<u8> {
        let reply = Reply {
            correlation: 3,
            result: Ok(["abX", "YcZ", "d"].map(Bytes::from).to_vec()),
            self_checked: vec![2..4, 5..6],
        };
        let mut wire = Vec::new();
        write_response(&mut wire, &reply).await.unwrap();
        wire
    }

    #[tokio::test]
    async fn a_stored_checksummed_frame_is_written_unchanged_and_read() {
        let stored = [
            &b"\0\0\0\x0c\0\0\0\x02\xb4\x4f\x58\xfc\x42\x12\x89\x36"[..],
            b"\0\0\0\x07\0\0\0\x02\0\0\0\x0a\0\0\0\x01",
            b"\0\0\0\x03\0abXYcZd",
        ]
        .concat();
        assert_eq!(checksummed_response().await, stored);
        let response = read_response(&mut &stored[..]).await.unwrap();
        assert_eq!(response.result.unwrap(), "abXYcZd");
    }

    #[tokio::test]
    async fn every_flipped_bit_outside_the_self_checked_ranges_is_found_without_further_bytes() {
        let intact = checksummed_response().await;
        let body_start = intact.len() - "abXYcZd".len();
        for bit in 0..intact.len() * 8 {
            let mut wire = intact.clone();
            wire[bit / 8] ^= 1 << (bit % 8);
            let read = read_response(&mut &wire[..]).await;
            let is_covered = bit / 8 < body_start || intact[bit / 8].is_ascii_lowercase();
            assert_eq!(
                read.is_err_and(|error| is_corrupt(&error)),
                is_covered,
                "bit {bit}"
            );
        }
    }

    #[tokio::test]
    async fn frames_with_invalid_lengths_are_refused() {
        let long = [0xff; 8];
        assert!(read(&mut &long[..], HANDSHAKE_BYTES_MAX).await.is_err());
        let short = [0, 0, 0, 9, 1, 2];
        assert!(read(&mut &short[..], HANDSHAKE_BYTES_MAX).await.is_err());
        let empty = begin_frame(&[0, 0], &[], &[]).unwrap();
        assert!(read_request(&mut &empty[..]).await.is_err());
    }
}
