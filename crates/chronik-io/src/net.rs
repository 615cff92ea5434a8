//! Sockets: tokio's, or turmoil's in simulation. Both have the same API.
//!
//! Callers may use the methods and traits that both implementations offer: `bind`, `accept`, `connect`, `into_split`,
//! `local_addr`, `peer_addr`, `set_nodelay`, `peek`, `AsyncRead` and `AsyncWrite`. Out of scope: TLS, and socket
//! options other than `TCP_NODELAY` (simulated sockets have none).

#[cfg(feature = "sim")]
mod bandwidth;
mod buffers;
#[cfg(feature = "sim")]
pub mod faults;

pub use buffers::{fix_receive_buffer, limit_unsent};

use std::io;
use std::net::SocketAddr;

use crate::fs::File;

#[cfg(not(feature = "sim"))]
pub use tokio::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};
#[cfg(feature = "sim")]
pub use {
    bandwidth::{Bandwidth, OwnedReadHalf, TcpListener, TcpStream, set_bandwidth},
    turmoil::net::tcp::OwnedWriteHalf,
};

/// The operating system's sockets, even in a simulation build. The health endpoints use them, because they are never
/// simulated.
pub mod real {
    use std::io;
    use std::net::{Ipv4Addr, Ipv6Addr};

    use rustix::io::Errno;
    use rustix::net::sockopt::set_ipv6_v6only;
    pub use tokio::net::TcpListener;
    use tokio::net::{TcpSocket, ToSocketAddrs};

    /// The maximum number of connections that wait to be accepted. A client that finds the queue full tries again after
    /// a second.
    const BACKLOG: u16 = 1024;

    /// Listens on an address of the form that [`super::bind`] describes.
    pub async fn bind(addr: &str) -> io::Result<TcpListener> {
        let (host, port) = super::split(addr)?;
        if !host.parse::<Ipv6Addr>().is_ok_and(|ip| ip.is_unspecified()) {
            return bind_one((host, port)).await;
        }
        match bind_both(port) {
            // The system has no IPv6, or does not support `IPV6_V6ONLY`.
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::AFNOSUPPORT | Errno::NOPROTOOPT)
                ) =>
            {
                bind_one((Ipv4Addr::UNSPECIFIED, port)).await
            }
            bound => bound,
        }
    }

    async fn bind_one(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
        let listener = TcpListener::bind(address).await?;
        // tokio listens with a backlog of 128. Calling `listen` again changes the backlog.
        rustix::net::listen(&listener, BACKLOG.into())?;
        Ok(listener)
    }

    /// Binds one socket for both IPv4 and IPv6. `IPV6_V6ONLY` is turned off explicitly, because the system's default
    /// may be on.
    fn bind_both(port: u16) -> io::Result<TcpListener> {
        let socket = TcpSocket::new_v6()?;
        set_ipv6_v6only(&socket, false)?;
        // Set `SO_REUSEADDR`, as tokio's listeners do, so that the port can be bound while its previous connections are
        // still closing.
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(BACKLOG.into())
    }
}

/// Listens on `host:port`. The host is a name or an address (IPv6 in brackets), and port 0 picks any free port. `[::]`
/// means all IPv6 and IPv4 addresses of the machine, or only the IPv4 addresses if it has no IPv6. A simulated host
/// listens on its single address, whichever name is given.
pub async fn bind(addr: &str) -> io::Result<TcpListener> {
    #[cfg(feature = "sim")]
    {
        let (host, port) = split(addr)?;
        TcpListener::bind((sim::listening_ip(host).await?, port)).await
    }
    #[cfg(not(feature = "sim"))]
    {
        real::bind(addr).await
    }
}

/// Resolves `host:port` and tries each of its addresses in turn. Turns off Nagle's algorithm, because each side waits
/// for the other's response.
pub async fn connect(addr: &str) -> io::Result<TcpStream> {
    let (host, port) = split(addr)?;
    #[cfg(feature = "sim")]
    let host = sim::alias(host);
    TcpStream::connect((host, port)).await.map(without_delay)
}

/// As [`connect`], to an address that is resolved already.
pub async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    TcpStream::connect(address).await.map(without_delay)
}

fn without_delay(stream: TcpStream) -> TcpStream {
    // Ignore a failure: a sandbox may lack `TCP_NODELAY`, and that only increases latency.
    let _ = stream.set_nodelay(true);
    stream
}

/// Resolves `host:port`. A lookup occupies a blocking thread until it finishes, even if the future is dropped.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = split(addr)?;
    #[cfg(feature = "sim")]
    let found = {
        faults::before_lookup().await?;
        turmoil::net::lookup_host((sim::alias(host), port)).await?
    };
    #[cfg(not(feature = "sim"))]
    let found = tokio::net::lookup_host((host, port)).await?;
    Ok(found.collect())
}

/// Sends up to `len` bytes at `offset` of a file from the page cache without copying them (`sendfile`), as soon as the
/// socket is writable. Returns the number of bytes sent, which is at least one. Returns `None` if the caller has to
/// read the bytes itself: they are not resident or do not exist, `is_good` returned false, or `sendfile` is not
/// supported.
///
/// The socket keeps referring to the file's pages until the peer has received them, even after this process has exited.
/// See [`File::truncate_preserving_sent`] for how to truncate such a file. `is_good` is called immediately before the
/// send, after the wait for the socket. This function is cancel-safe.
#[cfg(all(target_os = "linux", not(feature = "sim")))]
pub async fn send_file(
    socket: &OwnedWriteHalf,
    file: &dyn File,
    offset: u64,
    len: usize,
    is_good: impl Fn() -> bool,
) -> io::Result<Option<usize>> {
    use rustix::io::{Errno, retry_on_intr};

    let socket: &TcpStream = socket.as_ref();
    let send = || {
        // Send only if all pages are cached, because otherwise `sendfile` would block this thread on the disk.
        let Some(fd) = file
            .descriptor()
            .filter(|_| file.is_resident(offset, len) && is_good())
        else {
            return Ok(None);
        };
        let mut at = offset;
        match retry_on_intr(|| rustix::fs::sendfile(socket, fd, Some(&mut at), len)) {
            Ok(0) | Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM) => Ok(None),
            Ok(sent) => Ok(Some(sent)),
            Err(error) => Err(error.into()),
        }
    };
    socket.async_io(tokio::io::Interest::WRITABLE, send).await
}

/// Always returns `None`, because this build has no `sendfile`. The caller reads the bytes itself.
#[cfg(not(all(target_os = "linux", not(feature = "sim"))))]
pub fn send_file(
    _socket: &OwnedWriteHalf,
    _file: &dyn File,
    _offset: u64,
    _len: usize,
    _is_good: impl Fn() -> bool,
) -> std::future::Ready<io::Result<Option<usize>>> {
    std::future::ready(Ok(None))
}

/// Sets whether the connection ends with a TCP reset, not an orderly close, if the process is killed.
/// It has no effect on a simulated connection.
pub fn set_reset_on_close(socket: &OwnedWriteHalf, is_on: bool) {
    // If the option cannot be set, the connection is closed in the orderly way.
    #[cfg(not(feature = "sim"))]
    let _ = rustix::net::sockopt::set_socket_linger(
        socket.as_ref(),
        is_on.then_some(std::time::Duration::ZERO),
    );
    #[cfg(feature = "sim")]
    let _ = (socket, is_on);
}

/// Makes a connection end with a TCP reset, not an orderly close, once its read half is dropped too.
/// Bytes that are not sent yet are lost. A simulated connection is closed as usual.
pub fn reset(socket: OwnedWriteHalf) {
    set_reset_on_close(&socket, true);
    #[cfg(not(feature = "sim"))]
    socket.forget();
}

/// Splits `host:port`. An IPv6 address must be in brackets, which are removed.
fn split(addr: &str) -> io::Result<(&str, u16)> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidInput, format!("{what}: {addr:?}"));
    let (host, port) = addr
        .rsplit_once(':')
        .ok_or_else(|| invalid("no port in address"))?;
    let port = port.parse().map_err(|_| invalid("no port in address"))?;
    let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    match bracketed {
        Some(ip) if ip.parse::<std::net::Ipv6Addr>().is_ok() => Ok((ip, port)),
        Some(_) => Err(invalid("the address in brackets is not an IPv6 address")),
        None if host.is_empty() => Err(invalid("no host in address")),
        None if host.contains(':') => Err(invalid("an IPv6 address needs brackets")),
        None => Ok((host, port)),
    }
}

#[cfg(feature = "sim")]
mod sim {
    use std::io;
    use std::net::{IpAddr, Ipv4Addr};

    /// Maps `localhost` to its address, because turmoil's name service does not know that name.
    pub(super) fn alias(host: &str) -> &str {
        if host == "localhost" {
            "127.0.0.1"
        } else {
            host
        }
    }

    /// Returns the address to bind for `host`: its loopback address, or else `0.0.0.0`. turmoil can bind only loopback
    /// and unspecified addresses, and its hosts have only IPv4.
    pub(super) async fn listening_ip(host: &str) -> io::Result<IpAddr> {
        let mut found = turmoil::net::lookup_host((alias(host), 0)).await?;
        let ip = found.next().ok_or(io::ErrorKind::AddrNotAvailable)?.ip();
        Ok(if ip.is_loopback() {
            ip
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn an_address_is_a_host_and_a_port_with_ipv6_in_brackets() {
        for (addr, expected) in [
            ("broker-1:9092", Some(("broker-1", 9092))),
            ("10.0.0.1:0", Some(("10.0.0.1", 0))),
            ("[::1]:9092", Some(("::1", 9092))),
            ("::1:9092", None),
            ("[::1]", None),
            ("[broker]:9092", None),
            ("broker", None),
            ("broker:", None),
            ("broker:70000", None),
            (":9092", None),
            ("", None),
        ] {
            assert_eq!(split(addr).ok(), expected, "{addr}");
        }
    }
}
