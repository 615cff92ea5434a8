//! Simulated sockets with limited bandwidth; turmoil itself only adds latency.
//!
//! The limit is enforced at the receiver: after each read of a few KiB, it waits for the time that the link needs to
//! carry those bytes. All limited connections from one host to another share one link and take turns. The limit applies
//! only after `into_split`, so it does not slow the handshake. Out of scope: backpressure on the sender before
//! turmoil's buffer is full.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::Sleep;
use turmoil::ToSocketAddrs;
use turmoil::net::{self, tcp};

use super::faults;

/// The maximum number of bytes that one connection receives before the other connections get their turn.
const TURN_BYTES: usize = 4096;

/// The resolution of timers. A shorter wait is carried over to the next read.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// The speed of all connections to one port, in each direction between two hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bandwidth {
    /// The listening port.
    pub port: u16,
    /// The rate, which must be at least 1.
    pub bytes_per_second: u64,
}

#[derive(Default)]
struct Links {
    limit: Option<Bandwidth>,
    /// For each pair of sender and receiver, the simulated time until which the link is busy.
    busy_until: BTreeMap<(IpAddr, IpAddr), Duration>,
}

thread_local! {
    /// The links of the simulation. They are thread-local, because a simulation runs all its hosts in one thread.
    static LINKS: RefCell<Links> = RefCell::default();
}

/// Sets the bandwidth for the simulation that this thread runs next.
pub fn set_bandwidth(limit: Option<Bandwidth>) {
    let busy_until = BTreeMap::new();
    LINKS.set(Links { limit, busy_until });
}

/// A wrapper of turmoil's listener that returns this module's streams.
pub struct TcpListener(net::TcpListener);

impl TcpListener {
    /// Listens on an address of the current host.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        net::TcpListener::bind(addr).await.map(Self)
    }

    /// Accepts the next connection, and returns it with the peer's address.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((TcpStream(stream), peer))
    }

    /// The address that the listener is bound to.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl std::fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TcpListener")
    }
}

/// A wrapper of turmoil's stream whose read half enforces the bandwidth limit.
#[derive(Debug)]
pub struct TcpStream(net::TcpStream);

impl TcpStream {
    /// Connects to a simulated host.
    pub async fn connect(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let address = net::lookup_host(addr)
            .await?
            .next()
            .ok_or(io::ErrorKind::AddrNotAvailable)?;
        faults::before_connect(address).await?;
        net::TcpStream::connect(address).await.map(Self)
    }

    /// Splits the connection into its read half and its write half.
    #[must_use]
    pub fn into_split(self) -> (OwnedReadHalf, tcp::OwnedWriteHalf) {
        let ends = self.0.peer_addr().ok().zip(self.0.local_addr().ok());
        let limit = LINKS.with_borrow(|links| links.limit);
        let link = ends.zip(limit).and_then(|((peer, local), limit)| {
            let is_limited = [peer.port(), local.port()].contains(&limit.port);
            (is_limited && peer.ip() != local.ip()).then_some(Link {
                hosts: (peer.ip(), local.ip()),
                bytes_per_second: limit.bytes_per_second,
            })
        });
        let (inner, writer) = self.0.into_split();
        let inner = FaultyReader {
            socket: inner,
            ends,
            reset: ends.map(|(peer, _)| faults::on_reset(peer)),
            arrived: Bytes::new(),
            on_the_way: None,
        };
        let busy = None;
        (OwnedReadHalf { inner, link, busy }, writer)
    }
}

impl Deref for TcpStream {
    type Target = net::TcpStream;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for TcpStream {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The receiving half of a [`TcpStream`].
#[derive(Debug)]
pub struct OwnedReadHalf {
    inner: FaultyReader,
    /// The link that limits this connection, or `None` if its bandwidth is unlimited.
    link: Option<Link>,
    /// Completes when the link has carried the bytes of the last read.
    busy: Option<Pin<Box<Sleep>>>,
}

impl Deref for OwnedReadHalf {
    type Target = tcp::OwnedReadHalf;

    fn deref(&self) -> &Self::Target {
        &self.inner.socket
    }
}

impl DerefMut for OwnedReadHalf {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.inner.socket
    }
}

impl AsyncRead for OwnedReadHalf {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(link) = self.link else {
            return Pin::new(&mut self.inner).poll_read(cx, buf);
        };
        if let Some(busy) = &mut self.busy {
            ready!(busy.as_mut().poll(cx));
            self.busy = None;
        }
        let mut turn = ReadBuf::new(buf.initialize_unfilled_to(buf.remaining().min(TURN_BYTES)));
        ready!(Pin::new(&mut self.inner).poll_read(cx, &mut turn))?;
        let bytes = turn.filled().len();
        buf.advance(bytes);
        let wait = link.carry(bytes);
        self.busy = (wait >= WAIT_MIN).then(|| Box::pin(tokio::time::sleep(wait)));
        Poll::Ready(Ok(()))
    }
}

/// A reader that delays the peer's bytes according to the active [`faults`].
struct FaultyReader {
    socket: tcp::OwnedReadHalf,
    /// The peer's address and the local address.
    ends: Option<(SocketAddr, SocketAddr)>,
    reset: Option<oneshot::Receiver<()>>,
    arrived: Bytes,
    on_the_way: Option<Delivery>,
}

type Delivery = Pin<Box<dyn Future<Output = io::Result<Bytes>> + Send + Sync>>;

impl std::fmt::Debug for FaultyReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.socket.fmt(f)
    }
}

impl AsyncRead for FaultyReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self
            .reset
            .take_if(|reset| Pin::new(reset).poll(cx).is_ready())
            .is_some()
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if self.arrived.is_empty() && self.on_the_way.is_none() {
            let Some((from, to)) = self.ends.filter(|(from, to)| faults::has_fault(*from, *to))
            else {
                return Pin::new(&mut self.socket).poll_read(cx, buf);
            };
            // Faults are applied per write: each read from turmoil returns the bytes of at most one write.
            let mut space = [0; TURN_BYTES];
            let mut read = ReadBuf::new(&mut space);
            let result = ready!(Pin::new(&mut self.socket).poll_read(cx, &mut read));
            faults::flip_bits(from, to, read.filled_mut());
            let bytes = Bytes::copy_from_slice(read.filled());
            self.on_the_way = Some(Box::pin(async move {
                faults::deliver(from, to, bytes.len()).await;
                result.map(|()| bytes)
            }));
        }
        if let Some(delivery) = &mut self.on_the_way {
            let result = ready!(delivery.as_mut().poll(cx));
            self.on_the_way = None;
            self.arrived = result?;
        }
        let count = buf.remaining().min(self.arrived.len());
        buf.put_slice(&self.arrived.split_to(count));
        Poll::Ready(Ok(()))
    }
}

/// One direction between two hosts.
#[derive(Clone, Copy, Debug)]
struct Link {
    hosts: (IpAddr, IpAddr),
    bytes_per_second: u64,
}

impl Link {
    /// Queues bytes on the link. Returns the time until they have been transmitted.
    fn carry(self, bytes: usize) -> Duration {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let takes = Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_second);
        LINKS.with_borrow_mut(|links| {
            let busy_until = links.busy_until.entry(self.hosts).or_default();
            *busy_until = now.max(*busy_until) + takes;
            busy_until.saturating_sub(now)
        })
    }
}
