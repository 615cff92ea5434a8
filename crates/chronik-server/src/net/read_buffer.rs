//! Buffers the bytes that were read from a client's socket beyond the current frame.
//!
//! A producer's pipelined requests are read with one system call, into a large buffer. Upholds invariant I14: the large
//! buffer is charged to the memory budget, is used only if the budget has spare memory, and is released as soon as it
//! is empty.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::BufMut;
use chronik_tls::ReadHalf;
use tokio::io::AsyncReadExt;

use crate::resources::memory_budget::{Budget, Reservation};
use crate::resources::request_budget::SMALL_REQUEST_BYTES;

/// The size of the small buffer. The memory that is charged for each connection includes this buffer. The buffer is
/// large enough for a Produce request with one record of 1 KiB.
const SMALL_BYTES: usize = SMALL_REQUEST_BYTES;
const LARGE_BYTES: usize = 128 << 10;
/// The size of the largest frame that is read through the buffer. For a larger frame, the copy costs as much as the
/// system calls that the buffer saves.
const COPIED_BYTES_MAX: usize = 32 << 10;

thread_local! {
    /// A large buffer that is kept for reuse. Allocating a new buffer for each read would cost more than the system
    /// calls that the buffer saves.
    static UNUSED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

#[derive(Debug)]
pub(super) struct ReadBuffer {
    socket: ReadHalf,
    spare: Budget,
    bytes: Vec<u8>,
    /// The index in `bytes` of the next unread byte.
    position: usize,
    /// While `bytes` is a large buffer, this holds the small buffer and the large buffer's reservation.
    large: Option<(Vec<u8>, Reservation)>,
    /// Whether the last frame was a small Produce request. More of them are then expected, so it is worth reading ahead
    /// into a large buffer.
    is_pipelined: bool,
}

impl ReadBuffer {
    pub(super) fn new(socket: ReadHalf, spare: Budget) -> Self {
        Self {
            socket,
            spare,
            bytes: Vec::with_capacity(SMALL_BYTES),
            position: 0,
            large: None,
            is_pipelined: false,
        }
    }

    /// Records a completed frame, to predict whether more small Produce requests follow.
    pub(super) const fn on_frame(&mut self, size: usize, is_produce: bool) {
        self.is_pipelined = is_produce && size <= COPIED_BYTES_MAX;
    }

    pub(super) const fn len(&self) -> usize {
        self.bytes.len() - self.position
    }

    /// Moves at least one byte to `to`, unless the input has ended. `to` must not be full. Cancel-safe.
    pub(super) async fn read(&mut self, to: &mut impl BufMut) -> io::Result<usize> {
        if self.len() == 0 {
            let direct = if self.is_pipelined {
                COPIED_BYTES_MAX
            } else {
                SMALL_BYTES
            };
            if to.remaining_mut() >= direct {
                return self.socket.read_buf(to).await;
            }
            poll_fn(|cx| self.poll_fill(cx)).await?;
        }
        let count = self.len().min(to.remaining_mut());
        to.put_slice(&self.bytes[self.position..self.position + count]);
        self.position += count;
        self.release_if_empty();
        Ok(count)
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // Take a large buffer only if the pool's usage then stays within an eighth of its capacity. All optional
        // reservations together may use half of the pool. Fetch sessions and share sessions need the rest of that half.
        if self.is_pipelined
            && self.spare.used() + LARGE_BYTES <= self.spare.total() / 8
            && let Some(charge) = self.spare.try_reserve_spare(LARGE_BYTES)
        {
            let mut large = UNUSED.take();
            large.reserve_exact(LARGE_BYTES);
            self.large = Some((std::mem::replace(&mut self.bytes, large), charge));
        }
        let read = pin!(self.socket.read_buf(&mut self.bytes)).poll(cx);
        self.release_if_empty();
        read
    }

    fn release_if_empty(&mut self) {
        if self.len() > 0 {
            return;
        }
        self.bytes.clear();
        self.position = 0;
        if let Some((small, _)) = self.large.take() {
            UNUSED.set(std::mem::replace(&mut self.bytes, small));
        }
    }
}
