//! Writes replies to a socket, and gives up on a client that does not take them.
//!
//! Keeps I14: what the socket does not take at once is charged before it is kept. A reply that
//! came with room of its own (a fetch) keeps it; any other takes room of the connections' pool,
//! and without room there the connection ends, because waiting for room would hold the reply
//! uncharged. A client that takes no byte ends after [`STALL_MAX`]; while others wait for memory,
//! one that takes less than [`PRESSED_BYTES_MIN`] in a [`STEP`] ends at once: what it will not
//! read must not keep them waiting.
//! Absent: the order of replies.

use std::fmt;
use std::io;
use std::time::Duration;

use chronik_io::net::OwnedWriteHalf;

use super::reply::{Reply, Sent};
use crate::resources::memory_budget::{Budget, Pressure, Reservation};

/// A reply that the client does not take for this long ends the connection.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How often a write that waits for the client looks at what it took, and at who else waits.
const STEP: Duration = Duration::from_secs(1);
/// Fewer bytes in a step keep others waiting for nothing: no consumer is that slow.
const PRESSED_BYTES_MIN: usize = 8 << 10;

/// Why a reply was not written.
#[derive(Debug)]
pub(crate) enum WriteEnd {
    /// The socket failed.
    Io(io::Error),
    /// Records that were to be sent from a file cannot be had any more.
    Records(io::Error),
    /// The client took no byte for [`STALL_MAX`].
    Stalled,
    /// The client took so few bytes in a [`STEP`] while others waited for memory.
    TooSlow(usize),
    /// So many bytes were not taken at once, and there is no room to keep them.
    NoRoom(usize),
}

impl fmt::Display for WriteEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "write failed: {error}"),
            Self::Records(error) => write!(f, "cannot read the records of a response: {error}"),
            Self::Stalled => write!(
                f,
                "the client read nothing of its response for {} s",
                STALL_MAX.as_secs()
            ),
            Self::TooSlow(bytes) => write!(
                f,
                "the client read only {bytes} bytes of its response in {} s while other requests wait for memory",
                STEP.as_secs()
            ),
            Self::NoRoom(bytes) => write!(
                f,
                "the client has not read {bytes} bytes of its response, and the memory budget cannot hold them"
            ),
        }
    }
}

/// The write half of a connection.
pub(crate) struct ReplyWriter {
    socket: OwnedWriteHalf,
    /// Where room for a reply is taken that brings none.
    unread: Budget,
    /// The pools whose waiters get a stalled client disconnected early.
    shared: [Pressure; 3],
}

impl ReplyWriter {
    /// `unread` is charged for what a client leaves unread; `shared` are all pools whose waiters
    /// count.
    pub(crate) fn new(socket: OwnedWriteHalf, unread: Budget, shared: [Pressure; 3]) -> Self {
        Self {
            socket,
            unread,
            shared,
        }
    }

    /// Ends the connection with a TCP reset.
    pub(crate) fn reset(self) {
        chronik_io::net::reset(self.socket);
    }

    /// Writes a whole reply; `held` is its room if it brought any.
    pub(crate) async fn write(
        &mut self,
        mut reply: Reply,
        held: Option<Reservation>,
    ) -> Result<(), WriteEnd> {
        // The whole reply: its buffer stays until its last byte is taken.
        let size = reply.len();
        self.write_at_once(&mut reply).await?;
        if reply.is_empty() {
            return Ok(());
        }
        let _room = match held {
            Some(held) => held,
            None => self
                .unread
                .try_reserve(size)
                .ok_or(WriteEnd::NoRoom(reply.len()))?,
        };
        self.write_rest(reply).await
    }

    /// Writes what the socket takes without waiting.
    async fn write_at_once(&mut self, reply: &mut Reply) -> Result<(), WriteEnd> {
        while !reply.is_empty() {
            tokio::select! {
                biased;
                sent = reply.send(&mut self.socket) => {
                    if sent.map_err(WriteEnd::Io)? == Sent::MustRead {
                        break;
                    }
                }
                () = std::future::ready(()) => break,
            }
        }
        Ok(())
    }

    async fn write_rest(&mut self, mut reply: Reply) -> Result<(), WriteEnd> {
        let mut steps = tokio::time::interval(STEP);
        // The first comes at once.
        steps.tick().await;
        let mut stalled = Duration::ZERO;
        let mut left = reply.len();
        while !reply.is_empty() {
            tokio::select! {
                biased;
                sent = reply.send(&mut self.socket) => {
                    if sent.map_err(WriteEnd::Io)? == Sent::MustRead {
                        reply.read().await.map_err(WriteEnd::Records)?;
                        // The disk's time is not the client's.
                        steps.reset();
                    }
                }
                _ = steps.tick() => {
                    let taken = left - reply.len();
                    left = reply.len();
                    stalled = if taken == 0 { stalled + STEP } else { Duration::ZERO };
                    if stalled >= STALL_MAX {
                        return Err(WriteEnd::Stalled);
                    }
                    if taken < PRESSED_BYTES_MIN && self.shared.iter().any(Pressure::is_on) {
                        return Err(WriteEnd::TooSlow(taken));
                    }
                }
            }
        }
        Ok(())
    }
}
