//! Writes responses to a socket, and disconnects a client that does not read them.
//!
//! Upholds invariant I14: a response that does not fit into the socket buffer is charged to a memory pool. A Fetch
//! response keeps its reservation. Any other response is charged to the memory pool for connections. If that pool is
//! full, the connection is closed, because waiting would keep the response in memory without a charge. A client may
//! stop reading for `connections.max.idle.ms`, as in Kafka. It is disconnected sooner only if it reads less than
//! [`PROGRESS_BYTES_MIN`] in a [`STEP`] and holds memory that other clients need. Out of scope: the order of responses.

use std::fmt;
use std::io;
use std::time::Duration;

use chronik_tls::{CHUNK_BYTES, RECORD_BYTES, WriteHalf};
use tokio::io::AsyncWriteExt as _;

use super::reply::{Reply, Sent};
use crate::resources::connection_slots::ConnectionSlots;
use crate::resources::memory_budget::{Budget, Pressure, Reservation};

/// The interval at which a blocked write checks the client's progress.
const STEP: Duration = Duration::from_secs(1);
/// A client that reads fewer bytes than this in one [`STEP`] counts as paused.
const PROGRESS_BYTES_MIN: usize = 8 << 10;
/// When a response has to wait for the client to read it, its reservation moves from the response pool to the
/// connection pool, if the reservation is no larger than this. Busy consumers often exhaust the response pool. Without
/// the move, the node would then disconnect a paused consumer that holds only a small zero-copy response.
const MOVED_BYTES_MAX: usize = 256 << 10;

/// Why a reply was not written.
#[derive(Debug)]
pub(crate) enum WriteEnd {
    /// The socket failed.
    Io(io::Error),
    /// A file region can no longer be read.
    Records(io::Error),
    /// The client read nothing for this long.
    Stalled(Duration),
    /// The client read only this many bytes in a [`STEP`] while others waited for memory.
    TooSlow(usize),
    /// This many bytes fit neither into the socket buffer nor into the memory budget.
    BudgetExhausted(usize),
}

impl fmt::Display for WriteEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "write failed: {error}"),
            Self::Records(error) => write!(f, "cannot read the records of a response: {error}"),
            Self::Stalled(time) => write!(
                f,
                "the client read nothing of its response for {} s",
                time.as_secs()
            ),
            Self::TooSlow(bytes) => write!(
                f,
                "the client read only {bytes} bytes of its response in {} s while other requests wait for memory",
                STEP.as_secs()
            ),
            Self::BudgetExhausted(bytes) => write!(
                f,
                "the client has not read {bytes} bytes of its response, and the memory budget cannot hold them"
            ),
        }
    }
}

/// The pools in which a connection holds memory while its client does not read.
pub(crate) struct Pools {
    /// The pool that is charged for responses without a reservation.
    pub(crate) unread: Budget,
    pub(crate) replies: Pressure,
    pub(crate) requests: Pressure,
    pub(crate) connection_slots: ConnectionSlots,
}

/// The write half of a connection.
pub(crate) struct ReplyWriter {
    socket: WriteHalf,
    /// The number of bytes of the current response that are encrypted at once, if the connection uses TLS.
    chunk_bytes: usize,
    /// The limit on unsent bytes that is currently set on the socket.
    unsent_bytes_max: usize,
    pools: Pools,
    idle_max: Option<Duration>,
}

/// The memory of a response that the client has not read yet.
enum Charge {
    Replies { _held: Reservation },
    Unread { _held: Reservation },
}

impl Pools {
    fn charge(&self, held: Option<Reservation>, size: usize) -> Option<Charge> {
        let Some(held) = held else {
            let held = self.unread.try_reserve(size)?;
            return Some(Charge::Unread { _held: held });
        };
        let small = Some(held.bytes()).filter(|bytes| *bytes <= MOVED_BYTES_MAX);
        let moved = small.and_then(|bytes| self.unread.try_reserve_spare(bytes));
        Some(match moved {
            Some(moved) => Charge::Unread { _held: moved },
            None => Charge::Replies { _held: held },
        })
    }

    /// Whether other clients need memory that this connection holds.
    fn is_needed(&self, charge: &Charge, holds_requests: bool) -> bool {
        let is_charge_needed = match charge {
            Charge::Replies { .. } => self.replies.is_on(),
            // Other clients count as needing this memory once the `unread` pool is three quarters full. A threshold is
            // used because responses never wait for this pool, so there are no waiters that would signal a shortage.
            Charge::Unread { .. } => self.unread.used() > self.unread.total() / 4 * 3,
        };
        is_charge_needed
            || self.connection_slots.regular.pressure().is_on()
            || (holds_requests && self.requests.is_on())
    }
}

impl ReplyWriter {
    pub(crate) fn new(socket: WriteHalf, pools: Pools, idle_max: Option<Duration>) -> Self {
        Self {
            socket,
            chunk_bytes: RECORD_BYTES,
            unsent_bytes_max: usize::MAX,
            pools,
            idle_max,
        }
    }

    /// Sets whether the connection ends with a TCP reset if the process is killed.
    pub(crate) fn set_reset_on_close(&self, is_on: bool) {
        chronik_io::net::set_reset_on_close(self.socket.socket(), is_on);
    }

    /// Ends the connection with a TCP reset.
    pub(crate) fn reset(self) {
        chronik_io::net::reset(self.socket.into_socket());
    }

    /// Ends a TLS connection with `close_notify`, if the socket takes it at once.
    pub(crate) async fn close(&mut self) {
        if matches!(self.socket, WriteHalf::Tls(_)) {
            tokio::select! {
                biased;
                _ = self.socket.shutdown() => {}
                () = std::future::ready(()) => {}
            }
        }
    }

    /// The bytes of a response that the socket has not taken yet.
    fn left(&self, reply: &Reply) -> usize {
        reply.len() + self.socket.unsent_bytes()
    }

    fn is_sent(&self, reply: &Reply) -> bool {
        reply.is_empty() && self.socket.unsent_bytes() == 0
    }

    /// Reserves memory for a large TLS chunk. The memory is needed because the TLS writer buffers any part of a chunk
    /// that the socket does not accept. Large chunks save system calls. If there is no spare memory, TLS records are
    /// sent one by one.
    fn reserve_chunk(&mut self, size: usize) -> Option<Reservation> {
        let is_large = matches!(self.socket, WriteHalf::Tls(_)) && size > RECORD_BYTES;
        let reserved = is_large
            .then(|| self.pools.unread.try_reserve_spare(size.min(CHUNK_BYTES)))
            .flatten();
        self.chunk_bytes = reserved.as_ref().map_or(RECORD_BYTES, Reservation::bytes);
        reserved
    }

    /// Writes a whole response. `held` is the response's memory reservation. `holds_requests` is true if later requests
    /// of this connection hold memory during the write.
    pub(crate) async fn write(
        &mut self,
        mut reply: Reply,
        held: Option<Reservation>,
        holds_requests: bool,
    ) -> Result<(), WriteEnd> {
        // The whole response is charged, because its buffer is freed only after the last byte.
        let size = reply.len();
        let _chunk = self.reserve_chunk(size);
        let mut unsent_bytes_max = self.pools.connection_slots.unsent_bytes_max();
        if held.is_none() && self.pools.unread.used() + size > self.pools.unread.total() / 2 {
            // Memory is short, for example because of a burst of large Metadata responses. Raise the socket's limit on
            // unsent bytes, so that the socket buffer can take the whole response. Without the higher limit, the client
            // could be disconnected for lack of memory.
            unsent_bytes_max = unsent_bytes_max.max(2 * size);
        }
        self.limit_unsent(unsent_bytes_max);
        self.write_at_once(&mut reply).await?;
        if self.is_sent(&reply) {
            return Ok(());
        }
        let charge = self.pools.charge(held, size);
        let charge = charge.ok_or_else(|| WriteEnd::BudgetExhausted(self.left(&reply)))?;
        self.write_rest(reply, charge, holds_requests).await
    }

    fn limit_unsent(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.unsent_bytes_max, bytes) != bytes {
            chronik_io::net::limit_unsent(self.socket.socket(), bytes);
        }
    }

    /// Writes as much as the socket accepts without waiting.
    async fn write_at_once(&mut self, reply: &mut Reply) -> Result<(), WriteEnd> {
        while !self.is_sent(reply) {
            tokio::select! {
                biased;
                sent = reply.send(&mut self.socket, self.chunk_bytes) => {
                    if sent.map_err(WriteEnd::Io)? == Sent::MustRead {
                        break;
                    }
                }
                () = std::future::ready(()) => break,
            }
        }
        Ok(())
    }

    async fn write_rest(
        &mut self,
        mut reply: Reply,
        charge: Charge,
        holds_requests: bool,
    ) -> Result<(), WriteEnd> {
        let mut steps = tokio::time::interval(STEP);
        // The first tick is immediate.
        steps.tick().await;
        let mut stalled = Duration::ZERO;
        let mut left = self.left(&reply);
        while !self.is_sent(&reply) {
            tokio::select! {
                biased;
                sent = reply.send(&mut self.socket, self.chunk_bytes) => {
                    if sent.map_err(WriteEnd::Io)? == Sent::MustRead {
                        reply.read().await.map_err(WriteEnd::Records)?;
                        // Time spent on the disk does not count against the client.
                        steps.reset();
                    }
                }
                _ = steps.tick() => {
                    // The subtraction saturates because encryption can add a few bytes to the unsent total.
                    let taken = left.saturating_sub(self.left(&reply));
                    left = self.left(&reply);
                    stalled = if taken == 0 { stalled + STEP } else { Duration::ZERO };
                    if self.idle_max.is_some_and(|max| stalled >= max) {
                        return Err(WriteEnd::Stalled(stalled));
                    }
                    if taken < PROGRESS_BYTES_MIN && self.pools.is_needed(&charge, holds_requests) {
                        return Err(WriteEnd::TooSlow(taken));
                    }
                }
            }
        }
        Ok(())
    }
}
