//! Reads frames. A frame is a size followed by that many bytes. The bytes are charged to the memory budget as they
//! arrive.
//!
//! Upholds invariant I14: a declared size alone reserves no memory. The buffer grows in steps. After each step, its
//! capacity is limited to the larger of two values: [`GROWTH`] times the bytes received so far, and twice the size of
//! the connection's previous frame.
//!
//! The connection is closed if a frame stalls. It is also closed if a frame arrives slowly while other clients wait for
//! memory or for a connection slot. Cancel-safe: dropping [`FrameReader::next`] loses no byte.

use std::fmt;
use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use chronik_io::Clock;
use chronik_protocol::ApiKey;
use chronik_tls::{ReadHalf, looks_like_tls};

use super::read_buffer::ReadBuffer;
use super::sender_pace::SenderPace;
use crate::resources::memory_budget::{Budget, Pressure};
use crate::resources::request_budget::{
    RequestBudget, RequestReservation, SMALL_REQUEST_BYTES, decode_bytes_max,
};

/// The longest pause within a frame.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of the size, API key and version fields, which are read before any memory is reserved.
const HEAD: usize = 8;
/// The size of a request header without a client id.
const SMALLEST_FRAME: usize = 8;
/// The factor by which a frame's buffer grows. It is large so that few bytes are copied.
const GROWTH: usize = 16;

/// One request, not yet decoded.
#[derive(Debug)]
pub(crate) struct Frame {
    /// The bytes after the size field.
    pub(crate) bytes: Bytes,
    pub(crate) api_key: i16,
    /// The most bytes that decoding this request may allocate for arrays.
    pub(crate) memory_max: usize,
    /// Held until the request's bytes are freed.
    pub(crate) reservation: RequestReservation,
}

impl Frame {
    /// Builds the frame of a request that did not come through a client's socket, and charges it to the budget.
    pub(crate) async fn charged(
        bytes: Bytes,
        budget: &RequestBudget,
        bytes_max: usize,
    ) -> Result<Self, ReadEnd> {
        let size = bytes.len();
        let max = bytes_max.min(budget.frame_bytes_max());
        let api_key = bytes.first_chunk().copied().map_or(-1, i16::from_be_bytes);
        if size > max {
            return Err(ReadEnd::TooLarge { size, max, api_key });
        }
        let is_produce = carries_batches(api_key);
        let mut reservation = budget.begin(size, decode_bytes_max(is_produce, size), is_produce);
        reservation.set_established();
        reservation.complete().await;
        Ok(Self {
            bytes,
            api_key,
            memory_max: reservation.decode_bytes(),
            reservation,
        })
    }
}

/// Whether a request consists of record batches, and is therefore charged like a Produce request.
const fn carries_batches(api_key: i16) -> bool {
    api_key == ApiKey::Produce as i16 || api_key == ApiKey::ImportBatches as i16
}

/// Why a connection's input ended.
#[derive(Debug)]
pub(crate) enum ReadEnd {
    /// The client closed between two frames.
    Closed,
    /// The client closed within a frame, or the socket failed.
    Io(io::Error),
    /// The connection began with a TLS handshake, on a listener without TLS.
    Tls,
    /// A size that is negative, or too small for a request header.
    InvalidSize(i32),
    /// The frame is larger than `socket.request.max.bytes` or the memory budget allows.
    TooLarge {
        size: usize,
        max: usize,
        api_key: i16,
    },
    /// The client stopped sending in the middle of a frame.
    Stalled,
    /// A frame arrived too slowly while other clients waited.
    TooSlow,
}

impl fmt::Display for ReadEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("closed by the client"),
            Self::Io(error) => write!(f, "read failed: {error}"),
            Self::Tls => f.write_str("the client started a TLS handshake on a listener without TLS"),
            Self::InvalidSize(size) => write!(f, "invalid request size of {size} bytes"),
            Self::TooLarge { size, max, api_key } => write!(
                f,
                "a request of {size} bytes for API key {api_key} exceeds the limit of {max}"
            ),
            Self::Stalled => write!(
                f,
                "no more bytes of the request arrived for {} s",
                PROGRESS_TIMEOUT.as_secs()
            ),
            Self::TooSlow => f.write_str(
                "the request arrives too slowly while other clients wait for memory or a connection",
            ),
        }
    }
}

/// Reads frames from the read half of a connection, and keeps the state of a partly read frame.
#[derive(Debug)]
pub(crate) struct FrameReader {
    socket: ReadBuffer,
    budget: RequestBudget,
    /// Signals that new clients are waiting for a connection slot.
    connections: Pressure,
    frame_bytes_max: usize,
    /// A stricter frame size limit that applies until the client has authenticated.
    login_bytes_max: usize,
    head: [u8; HEAD],
    head_filled: usize,
    clock: Clock,
    pace: SenderPace,
    body: Option<Body>,
    /// The size of the last complete frame; 0 before the first.
    last_size: usize,
}

#[derive(Debug)]
struct Body {
    bytes: BytesMut,
    /// The buffer's capacity at its current growth step.
    capacity: usize,
    size: usize,
    reservation: RequestReservation,
}

impl Body {
    /// Reserves the memory for the next growth step, and moves the bytes to a larger buffer. `arrived` includes the
    /// bytes that are still in the read buffer.
    async fn grow(&mut self, arrived: usize) {
        let wanted = next_capacity(self.size, arrived);
        self.reservation.grow_to(wanted).await;
        self.capacity = if self.reservation.is_whole() {
            self.size
        } else {
            self.reservation.held().min(self.size)
        };
        let mut bytes = BytesMut::with_capacity(self.capacity);
        bytes.put_slice(&self.bytes);
        self.bytes = bytes;
    }
}

/// Returns the buffer's capacity for the next growth step. The frame's size is divided by [`GROWTH`] repeatedly, until
/// the result is at most [`GROWTH`] times the bytes received.
fn next_capacity(size: usize, arrived: usize) -> usize {
    let mut capacity = size;
    while capacity > arrived * GROWTH {
        capacity = capacity.div_ceil(GROWTH);
    }
    capacity
}

impl FrameReader {
    pub(crate) fn new(
        socket: ReadHalf,
        clock: Clock,
        (budget, spare): (RequestBudget, Budget),
        connections: Pressure,
        frame_bytes_max: usize,
    ) -> Self {
        Self {
            socket: ReadBuffer::new(socket, spare),
            frame_bytes_max: frame_bytes_max.min(budget.frame_bytes_max()),
            budget,
            connections,
            login_bytes_max: usize::MAX,
            head: [0; HEAD],
            head_filled: 0,
            pace: SenderPace::new(clock.now()),
            clock,
            body: None,
            last_size: 0,
        }
    }

    /// Whether no byte of the next frame has come yet.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.head_filled == 0
    }

    pub(crate) async fn next(&mut self) -> Result<Frame, ReadEnd> {
        while self.head_filled < HEAD {
            self.fill_head().await?;
            self.claimed_size()?;
        }
        if self.body.is_none() {
            self.body = Some(self.begin_body()?);
        }
        self.fill_body().await?;
        let Some(body) = self.body.take() else {
            unreachable!("the body was filled above")
        };
        self.head_filled = 0;
        self.last_size = body.size;
        self.socket
            .on_frame(body.size, carries_batches(self.api_key()));
        Ok(Frame {
            bytes: body.bytes.freeze(),
            api_key: self.api_key(),
            memory_max: body.reservation.decode_bytes(),
            reservation: body.reservation,
        })
    }

    /// Limits frames to `sasl.server.max.receive.size`; `usize::MAX` lifts that limit.
    pub(crate) fn set_login_bytes_max(&mut self, max: usize) {
        self.login_bytes_max = max;
    }

    /// Reads the next frame of a raw SASL exchange, which may be shorter than any request. Not cancel-safe.
    pub(crate) async fn next_raw(
        &mut self,
    ) -> Result<(Bytes, Option<RequestReservation>), ReadEnd> {
        let mut size = [0; 4];
        self.read_exact(&mut size).await?;
        let size = u32::from_be_bytes(size);
        if size as usize >= SMALLEST_FRAME {
            self.head[..4].copy_from_slice(&size.to_be_bytes());
            self.head_filled = 4;
            self.pace = SenderPace::new(self.clock.now());
            let frame = self.next().await?;
            return Ok((frame.bytes, Some(frame.reservation)));
        }
        let mut bytes = vec![0; size as usize];
        self.read_exact(&mut bytes).await?;
        Ok((bytes.into(), None))
    }

    async fn read_exact(&mut self, mut to: &mut [u8]) -> Result<(), ReadEnd> {
        while !to.is_empty() {
            if self.socket.read(&mut to).await.map_err(ReadEnd::Io)? == 0 {
                return Err(ReadEnd::Io(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(())
    }

    async fn fill_head(&mut self) -> Result<(), ReadEnd> {
        let mut unfilled = &mut self.head[self.head_filled..];
        let read = self.socket.read(&mut unfilled);
        if self.head_filled > 0 {
            self.head_filled +=
                read_with_timeout(read, &self.clock, self.pace, &self.connections, None).await?;
            return Ok(());
        }
        self.head_filled = read.await.map_err(ReadEnd::Io)?;
        self.pace = SenderPace::new(self.clock.now());
        match self.head_filled {
            0 => Err(ReadEnd::Closed),
            _ => Ok(()),
        }
    }

    async fn fill_body(&mut self) -> Result<(), ReadEnd> {
        let Some(body) = &mut self.body else {
            unreachable!("the caller began the body")
        };
        while body.bytes.len() < body.size {
            if body.bytes.len() == body.capacity {
                let arrived = body.bytes.len() + self.socket.len();
                body.grow(arrived.max(self.last_size * 2 / GROWTH)).await;
                self.pace = SenderPace::new(self.clock.now());
            }
            // A slow client is disconnected under memory pressure only if it holds a reservation. Disconnecting a
            // client without a reservation would free no memory.
            let memory = (body.reservation.held() > 0).then(|| self.budget.sender_pressure());
            let left = body.capacity - body.bytes.len();
            let mut unfilled = (&mut body.bytes).limit(left);
            let read = self.socket.read(&mut unfilled);
            let count =
                read_with_timeout(read, &self.clock, self.pace, &self.connections, memory).await?;
            if count < left {
                self.pace.received(self.clock.now(), count, body.capacity);
            }
        }
        body.reservation.complete().await;
        Ok(())
    }

    fn api_key(&self) -> i16 {
        i16::from_be_bytes([self.head[4], self.head[5]])
    }

    /// The frame's declared size, or 0 until it has arrived. An invalid size fails at once.
    fn claimed_size(&self) -> Result<usize, ReadEnd> {
        if self.head_filled < 4 {
            return Ok(0);
        }
        let claimed = i32::from_be_bytes([self.head[0], self.head[1], self.head[2], self.head[3]]);
        usize::try_from(claimed)
            .ok()
            .filter(|size| *size >= SMALLEST_FRAME)
            .ok_or(ReadEnd::InvalidSize(claimed))
    }

    /// Checks the frame's size and allocates its first buffer, which is covered by the connection's own memory charge.
    fn begin_body(&self) -> Result<Body, ReadEnd> {
        let size = self.claimed_size()?;
        let api_key = self.api_key();
        let is_produce = carries_batches(api_key);
        let max = self.frame_bytes_max.min(self.login_bytes_max);
        if size > max {
            if self.last_size == 0 && looks_like_tls(&self.head) {
                return Err(ReadEnd::Tls);
            }
            return Err(ReadEnd::TooLarge { size, max, api_key });
        }
        // If the bytes that have already arrived do not fit into a small buffer, the buffer must grow at once anyway.
        // In that case, allocate only enough for the API key and version.
        let capacity = if size.min(self.socket.len()) > SMALL_REQUEST_BYTES {
            HEAD - 4
        } else {
            size.min(SMALL_REQUEST_BYTES)
        };
        let mut bytes = BytesMut::with_capacity(capacity);
        bytes.put_slice(&self.head[4..]);
        let decode_bytes = decode_bytes_max(is_produce, size);
        let mut reservation = self.budget.begin(size, decode_bytes, is_produce);
        if self.last_size > 0 {
            reservation.set_established();
        }
        Ok(Body {
            bytes,
            capacity,
            size,
            reservation,
        })
    }
}

/// Reads at least one byte within a frame. Fails if the client stalls, or if it misses its deadline while other clients
/// wait for memory or a connection slot.
async fn read_with_timeout(
    read: impl Future<Output = io::Result<usize>>,
    clock: &Clock,
    pace: SenderPace,
    connections: &Pressure,
    memory: Option<&Pressure>,
) -> Result<usize, ReadEnd> {
    let given_up = async {
        clock.sleep_until(pace.deadline()).await;
        // The future is boxed so that it does not enlarge the task of every connection.
        let pressure_or_timeout = Box::pin(async {
            tokio::select! {
                biased;
                () = connections.until_on() => ReadEnd::TooSlow,
                () = memory.unwrap_or(connections).until_on() => ReadEnd::TooSlow,
                () = tokio::time::sleep(PROGRESS_TIMEOUT) => ReadEnd::Stalled,
            }
        });
        pressure_or_timeout.await
    };
    tokio::select! {
        biased;
        read = read => match read.map_err(ReadEnd::Io)? {
            0 => Err(ReadEnd::Io(io::ErrorKind::UnexpectedEof.into())),
            count => Ok(count),
        },
        end = given_up => Err(end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_grows_by_what_has_arrived_and_ends_at_the_frames_size() {
        for size in [2049, 32_768, 32_769, 1 << 20, (64 << 20) - 1] {
            let mut arrived = SMALL_REQUEST_BYTES;
            let mut steps = 0;
            while arrived < size {
                let capacity = next_capacity(size, arrived);
                assert!(arrived < capacity && capacity <= (arrived * GROWTH).min(size));
                arrived = capacity;
                steps += 1;
            }
            assert!(steps <= 4, "{size} bytes take {steps} steps");
        }
    }
}
