//! Free loopback ports that stay free until a node listens on them, also across its restarts.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{self, AddressFamily, SocketType};

use crate::Error;

/// The maximum number of attempts to reserve consecutive ports. It is high because many attempts fail while a busy test
/// suite has thousands of connections in TIME_WAIT.
const ATTEMPTS: usize = 10_000;

/// A port that is bound but not listening. While this value exists the kernel assigns the port to
/// no other socket, connections to it are refused, and a node can still listen on it.
#[derive(Debug)]
pub struct Reserved {
    /// The reserved port, on 127.0.0.1.
    pub address: SocketAddr,
    _socket: OwnedFd,
}

impl Reserved {
    /// Reserves a port that the kernel chooses.
    pub fn new() -> Result<Self, Error> {
        Self::bind(0).map_err(Error::context("cannot reserve a port"))
    }

    /// Reserves consecutive ports, for programs that count up from a first port.
    pub fn consecutive(count: usize) -> Result<Vec<Self>, Error> {
        let attempt = |_| {
            let first = Self::bind(0).ok()?;
            let next = first.address.port().checked_add(1)?;
            let others = (next..=u16::MAX).map(|port| Self::bind(port).ok());
            let ports = std::iter::once(Some(first)).chain(others).take(count);
            let ports: Vec<Self> = ports.collect::<Option<_>>()?;
            (ports.len() == count).then_some(ports)
        };
        let found = (0..ATTEMPTS).find_map(attempt);
        found.ok_or_else(|| Error::new(format!("cannot reserve {count} consecutive ports")))
    }

    fn bind(port: u16) -> std::io::Result<Self> {
        #[cfg(target_os = "linux")]
        let flags = net::SocketFlags::CLOEXEC;
        #[cfg(not(target_os = "linux"))]
        let flags = net::SocketFlags::empty();
        let socket = net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
        net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
        // Set `SO_REUSEADDR` only after the bind, so that a listener can share the port but another reservation cannot.
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        Ok(Self {
            address: net::getsockname(&socket)?.try_into()?,
            _socket: socket,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_can_be_listened_on_but_not_reserved_again() {
        let reserved = Reserved::new().unwrap();
        drop(TcpListener::bind(reserved.address).expect("the owner may listen"));
        drop(TcpListener::bind(reserved.address).expect("and again"));
        let refused = TcpStream::connect(reserved.address);
        assert!(refused.is_err(), "no listener in between");
        assert!(Reserved::bind(reserved.address.port()).is_err());
    }

    #[test]
    fn consecutive_ports_have_no_gaps() {
        let reserved = Reserved::consecutive(6).unwrap();
        let ports: Vec<u16> = reserved.iter().map(|r| r.address.port()).collect();
        let expected: Vec<u16> = (ports[0]..).take(6).collect();
        assert_eq!(ports, expected);
    }
}
