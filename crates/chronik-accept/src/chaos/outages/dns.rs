//! Two name servers on the loopback interface of each node, which resolve `nodeN.test`. The first server can be made to
//! stop responding.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use chronik_testkit::Network;

use crate::Failure;

pub(super) const RESOLV_CONF: &str = "nameserver 127.0.0.1\nnameserver 127.0.0.2\n";
const HEADER_BYTES: usize = 12;

/// The running name servers, which stop when this value is dropped.
pub(super) struct NameServers([Arc<AtomicBool>; 2]);

impl NameServers {
    pub(super) fn start(network: &Network) -> Result<Self, Failure> {
        let servers = Self(Default::default());
        let host = |id| network.host(id).parse().expect("a host is an IPv4 address");
        for id in network.ids() {
            for (address, is_silent) in ["127.0.0.1:53", "127.0.0.2:53"].into_iter().zip(&servers.0)
            {
                let socket = network
                    .within(id, || Ok(UdpSocket::bind(address)))?
                    .map_err(Failure::io(address))?;
                socket
                    .set_read_timeout(Some(Duration::from_secs(1)))
                    .map_err(Failure::io(address))?;
                let is_silent = Arc::downgrade(is_silent);
                let hosts: Vec<_> = network.ids().map(host).collect();
                std::thread::spawn(move || serve(&socket, &hosts, &is_silent));
            }
        }
        Ok(servers)
    }

    pub(super) fn silence_first(&self) {
        self.0[0].store(true, Ordering::Relaxed);
    }
}

fn serve(socket: &UdpSocket, hosts: &[Ipv4Addr], is_silent: &Weak<AtomicBool>) {
    let mut query = [0; 512];
    loop {
        let received = socket.recv_from(&mut query);
        let Some(is_silent) = is_silent.upgrade() else {
            return;
        };
        if let Ok((length, client)) = received
            && !is_silent.load(Ordering::Relaxed)
            && let Some(response) = respond(&query[..length], hosts)
        {
            let _ = socket.send_to(&response, client);
        }
    }
}

/// Builds the response to a query: one A record for a node's name, and no record for any other type or name.
fn respond(query: &[u8], hosts: &[Ipv4Addr]) -> Option<Vec<u8>> {
    let question = query.get(HEADER_BYTES..)?;
    let mut response = [&query[..2], b"\x81\x80\0\x01\0\0\0\0\0\0", question].concat();
    let is_queried =
        |(id, _): &(u8, _)| question == format!("\x05node{id}\x04test\0\0\x01\0\x01").as_bytes();
    if let Some((_, host)) = (1..).zip(hosts).find(is_queried) {
        response[7] = 1;
        response.extend(b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04");
        response.extend(host.octets());
    }
    Some(response)
}
