//! Simulated link and resolver faults that turmoil lacks. Link faults affect the connections to one port.
//!
//! As with TCP, a dropped segment holds up all that follow it, and is sent again after a timeout that doubles.
//! Out of scope: congestion control, and connections that time out.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::Rng;

const PACKET_BYTES: usize = 1400;
const RETRANSMISSION_MIN: Duration = Duration::from_millis(200);
const RETRANSMISSION_MAX: Duration = Duration::from_secs(120);
const SYN_RETRY: Duration = Duration::from_secs(1);

/// A fault in one direction of a link, from the source host to the destination host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// All packets are dropped.
    Cut,
    /// Connections opened by the source host carry no data. Connections opened by the destination host still work.
    PortClosed,
    /// Connection attempts by the source host get no response.
    NewConnectionsDropped,
    /// Connection attempts by the source host are refused.
    NewConnectionsRefused,
    /// Packets over 1,400 bytes are dropped.
    LargePacketsDropped,
    /// This percentage of the packets is dropped.
    Lossy(u64),
    /// Each connection carries this many bytes per second.
    Slow(u64),
    /// A bit is flipped in one of this many writes, and TCP does not detect it.
    FlipsBits(u64),
}

/// The faults of a simulation at one moment.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The link faults, each with its source and destination host.
    pub links: Vec<(IpAddr, IpAddr, LinkFault)>,
    /// How long the name lookups of each listed host take. With `None`, they fail.
    pub resolvers: Vec<(IpAddr, Option<Duration>)>,
}

struct Network {
    port: u16,
    rng: Rng,
    faults: Faults,
}

thread_local! {
    /// The network faults of the simulation. They are thread-local, because a simulation runs all its hosts in one
    /// thread.
    static NETWORK: RefCell<Option<Network>> = const { RefCell::new(None) };
    static HOSTS: RefCell<Vec<(Id, IpAddr)>> = const { RefCell::new(Vec::new()) };
    /// For each open connection, the peer's address and the sender that resets the connection.
    static RESETS: RefCell<Vec<(SocketAddr, oneshot::Sender<()>)>> = const { RefCell::new(Vec::new()) };
}

/// Replaces the faults of this thread's simulation. `rng` decides which packets are lost.
pub fn set(port: u16, rng: &Rng, faults: Faults) {
    let has_any = !faults.links.is_empty() || !faults.resolvers.is_empty();
    NETWORK.set(has_any.then(|| Network {
        port,
        rng: rng.clone(),
        faults,
    }));
}

/// Resets the other hosts' connections with `host`, as its kernel does when its process is killed. The connections are
/// reset in the order in which they were opened. With a `port`, only the connections to that port are.
pub fn reset_connections(host: IpAddr, port: Option<u16>) {
    let is_reset =
        |peer: &SocketAddr| peer.ip() == host && port.is_none_or(|port| port == peer.port());
    RESETS.with_borrow_mut(|resets| {
        for (_, reset) in resets.extract_if(.., |(peer, _)| is_reset(peer)) {
            // The connection may be closed already.
            let _ = reset.send(());
        }
    });
}

/// Registers a connection with `peer`. The receiver completes when [`reset_connections`] resets it.
pub(super) fn on_reset(peer: SocketAddr) -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    RESETS.with_borrow_mut(|resets| {
        resets.retain(|(_, reset)| !reset.is_closed());
        resets.push((peer, sender));
    });
    receiver
}

fn with_network<T: Default>(read: impl FnOnce(&Network) -> T) -> T {
    NETWORK.with_borrow(|network| network.as_ref().map(read).unwrap_or_default())
}

impl Network {
    fn between(&self, from: IpAddr, to: IpAddr) -> impl Iterator<Item = LinkFault> {
        self.faults
            .links
            .iter()
            .filter(move |link| (link.0, link.1) == (from, to))
            .map(|link| link.2)
    }

    fn drops(&self, from: SocketAddr, to: SocketAddr, bytes: usize) -> bool {
        let (caller, listener) = if to.port() == self.port {
            (from, to)
        } else {
            (to, from)
        };
        self.between(caller.ip(), listener.ip())
            .any(|fault| fault == LinkFault::PortClosed)
            || self.between(from.ip(), to.ip()).any(|fault| match fault {
                LinkFault::Cut => true,
                LinkFault::LargePacketsDropped => bytes > PACKET_BYTES,
                LinkFault::Lossy(percent) => self.rng.below(100) < percent,
                LinkFault::PortClosed
                | LinkFault::NewConnectionsDropped
                | LinkFault::NewConnectionsRefused
                | LinkFault::Slow(_)
                | LinkFault::FlipsBits(_) => false,
            })
    }
}

/// Records which host the calling runtime belongs to, because turmoil does not let a host query its own address.
pub fn enter_host(name: &str) {
    let host = turmoil::lookup(name);
    HOSTS.with_borrow_mut(|hosts| {
        hosts.retain(|(_, known)| *known != host);
        hosts.push((Handle::current().id(), host));
    });
}

fn current_host() -> Option<IpAddr> {
    let runtime = Handle::current().id();
    HOSTS.with_borrow(|hosts| {
        hosts
            .iter()
            .find(|(known, _)| *known == runtime)
            .map(|(_, host)| *host)
    })
}

pub(super) async fn before_lookup() -> io::Result<()> {
    let fault = with_network(|network| {
        network
            .faults
            .resolvers
            .iter()
            .find(|(host, _)| Some(*host) == current_host())
            .copied()
    });
    match fault {
        Some((_, None)) => return Err(io::Error::other("no name server responds")),
        Some((_, Some(delay))) => sleep(delay).await,
        None => {}
    }
    Ok(())
}

pub(super) async fn before_connect(to: SocketAddr) -> io::Result<()> {
    let Some(host) = current_host().filter(|_| with_network(|network| network.port == to.port()))
    else {
        return Ok(());
    };
    let from = SocketAddr::new(host, 0);
    let has = |wanted| {
        with_network(|network| network.between(host, to.ip()).any(|fault| fault == wanted))
    };
    while has(LinkFault::NewConnectionsDropped)
        || with_network(|network| network.drops(from, to, 0) || network.drops(to, from, 0))
    {
        sleep(SYN_RETRY).await;
    }
    if has(LinkFault::NewConnectionsRefused) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    Ok(())
}

/// Whether a fault currently affects a connection between these addresses.
pub(super) fn has_fault(from: SocketAddr, to: SocketAddr) -> bool {
    with_network(|network| {
        let mut faults = network
            .between(from.ip(), to.ip())
            .chain(network.between(to.ip(), from.ip()));
        [from.port(), to.port()].contains(&network.port) && faults.next().is_some()
    })
}

/// Corrupts the bytes of a write if its link has a [`LinkFault::FlipsBits`] fault.
pub(super) fn flip_bits(from: SocketAddr, to: SocketAddr, bytes: &mut [u8]) {
    with_network(|network| {
        for fault in network.between(from.ip(), to.ip()) {
            if let LinkFault::FlipsBits(one_in) = fault
                && !bytes.is_empty()
                && network.rng.below(one_in) == 0
            {
                let at = usize::try_from(network.rng.below(bytes.len() as u64)).unwrap_or(0);
                bytes[at] ^= 1 << network.rng.below(8);
            }
        }
    });
}

/// Waits until a write of `bytes` bytes has arrived at the peer.
pub(super) async fn deliver(from: SocketAddr, to: SocketAddr, bytes: usize) {
    for _ in 0..=bytes / PACKET_BYTES {
        let mut timeout = RETRANSMISSION_MIN;
        while with_network(|network| network.drops(from, to, bytes)) {
            sleep(timeout).await;
            timeout = (timeout * 2).min(RETRANSMISSION_MAX);
        }
    }
    let slow = with_network(|network| {
        network
            .between(from.ip(), to.ip())
            .find(|fault| matches!(fault, LinkFault::Slow(_)))
    });
    if let Some(LinkFault::Slow(rate)) = slow {
        sleep(Duration::from_micros(bytes as u64 * 1_000_000 / rate)).await;
    }
}
