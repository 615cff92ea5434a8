//! A network namespace for each node, joined by a bridge. A cut link drops packets
//! silently; it does not refuse connections.
//!
//! ```text
//! the caller: 10.77.N.254 ── bridge ──┬── node 1: 10.77.N.1
//!                                     ├── node 2: 10.77.N.2
//!                                     └── node 3: 10.77.N.3
//! ```
//! Networks that exist at the same time use different values of N. Needs `ip`, `unshare` and root
//! privileges, for which the root of a user namespace is enough.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::ops::RangeInclusive;
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};

use crate::Error;

/// A MAC address that belongs to no interface, so packets that are sent to it are dropped.
const BLACK_HOLE: &str = "02:00:00:00:00:00";

/// The namespaces of the nodes, whose ids begin at 1.
#[derive(Debug)]
pub struct Network {
    subnet: u8,
    nodes: Vec<File>,
}

impl Network {
    /// Moves the calling thread, and no other, into a new and empty network namespace.
    pub fn isolate_thread() -> Result<(), Error> {
        enter(&new_namespace(|_| Ok(()))?)
    }

    /// Creates a network of three nodes, with the bridge in the calling thread's namespace. That namespace must be a
    /// private one, created by [`Self::isolate_thread`] or `unshare --net`. The network must be used and dropped in the
    /// same namespace.
    pub fn new(subnet: u8) -> Result<Self, Error> {
        Self::with_nodes(subnet, 3)
    }

    /// Like [`Self::new`], with `count` nodes.
    pub fn with_nodes(subnet: u8, count: usize) -> Result<Self, Error> {
        let bridge = bridge(subnet);
        ip(&format!("link add {bridge} type bridge"))?;
        let mut network = Self {
            subnet,
            nodes: Vec::new(),
        };
        ip(&format!(
            "address add {}/24 dev {bridge}",
            network.host(254)
        ))?;
        ip(&format!("link set {bridge} up"))?;
        for id in 1..=count {
            let link = network.link(id);
            let host = network.host(id);
            network.nodes.push(new_namespace(|pid| {
                let peer = format!("peer name eth0 netns {pid}");
                ip(&format!("link add {link} type veth {peer}"))?;
                ip(&format!("link set {link} master {bridge} up"))
            })?);
            network.within(id, || {
                ip("link set lo up")?;
                ip(&format!("address add {host}/24 dev eth0"))?;
                ip("link set eth0 up")
            })?;
        }
        Ok(network)
    }

    /// The node ids.
    pub fn ids(&self) -> RangeInclusive<usize> {
        1..=self.nodes.len()
    }

    /// A node's IP address.
    pub fn host(&self, id: usize) -> String {
        format!("10.77.{}.{id}", self.subnet)
    }

    /// Runs `action` in a node's namespace. Processes that `action` starts stay in that namespace.
    pub fn within<T>(
        &self,
        id: usize,
        action: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let own = open("/proc/thread-self/ns/net")?;
        enter(&self.nodes[id - 1])?;
        let result = action();
        enter(&own)?;
        result
    }

    /// Drops the packets from one node to another. The opposite direction still works.
    pub fn cut(&self, from: usize, to: usize) -> Result<(), Error> {
        let to = self.host(to);
        let entry = format!("neighbour replace {to} lladdr {BLACK_HOLE} nud permanent dev eth0");
        self.within(from, || ip(&entry))
    }

    /// Undoes [`Self::cut`].
    pub fn restore(&self, from: usize, to: usize) -> Result<(), Error> {
        let entry = format!("neighbour del {} dev eth0", self.host(to));
        self.within(from, || ip(&entry))
    }

    /// Limits the packets that reach a node to a rate such as `4mbit`. Needs `tc`.
    pub fn throttle(&self, id: usize, rate: &str) -> Result<(), Error> {
        let limit = format!("tbf rate {rate} burst 16kb latency 20ms");
        run(
            "tc",
            &format!("qdisc replace dev {} root {limit}", self.link(id)),
        )
    }

    /// Limits the packets that leave a node, to other nodes and to clients together. Needs `tc`.
    pub fn throttle_outbound(&self, id: usize, rate: &str) -> Result<(), Error> {
        let limit = format!("qdisc replace dev eth0 root tbf rate {rate} burst 64kb latency 400ms");
        self.within(id, || run("tc", &limit))
    }

    /// Limits both directions between two nodes to a rate, using a dedicated veth pair. Needs `tc`.
    pub fn throttle_link(&self, one: usize, other: usize, rate: &str) -> Result<(), Error> {
        let namespace = format!(
            "/proc/{}/fd/{}",
            std::process::id(),
            self.nodes[other - 1].as_raw_fd()
        );
        self.within(one, || {
            ip(&format!(
                "link add slow type veth peer name slow netns {namespace}"
            ))
        })?;
        [(one, other), (other, one)]
            .into_iter()
            .try_for_each(|(from, to)| {
                self.within(from, || {
                    ip("link set slow up")?;
                    run(
                        "tc",
                        &format!("qdisc add dev slow root tbf rate {rate} burst 16kb latency 50ms"),
                    )?;
                    ip(&format!(
                        "route add {} dev slow src {}",
                        self.host(to),
                        self.host(from)
                    ))
                })
            })
    }

    /// Applies an nftables rule, such as `meta length gt 1400 drop`, to the packets from one node to another. Needs
    /// `nft`.
    pub fn filter(&self, from: usize, to: usize, rule: &str) -> Result<(), Error> {
        // Turn off segmentation offload, because a rule that matches by size or at random would otherwise see merged
        // packets.
        self.within(from, || ip("link set eth0 gso_max_segs 1"))?;
        self.within(to, || {
            run("nft", "add table ip faults")?;
            run(
                "nft",
                "add chain ip faults input { type filter hook input priority 0 ; }",
            )?;
            run(
                "nft",
                &format!(
                    "add rule ip faults input ip saddr {} {rule}",
                    self.host(from)
                ),
            )
        })
    }

    /// Undoes [`Self::filter`] and [`Self::throttle_link`].
    pub fn repair(&self) -> Result<(), Error> {
        self.ids().try_for_each(|id| {
            self.within(id, || {
                // Ignore the error, because most nodes have no throttled veth pair.
                let _ = ip("link delete slow");
                run("nft", "flush ruleset")
            })
        })
    }

    /// Drops all packets to and from a node.
    pub fn disconnect(&self, id: usize) -> Result<(), Error> {
        ip(&format!("link set {} down", self.link(id)))
    }

    /// Undoes [`Self::disconnect`].
    pub fn reconnect(&self, id: usize) -> Result<(), Error> {
        ip(&format!("link set {} up", self.link(id)))
    }

    /// The bridge's end of a node's link.
    fn link(&self, id: usize) -> String {
        format!("{}-{id}", bridge(self.subnet))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Delete the links. Leftover links would have only IPv6 addresses, and resolvers would then reject 127.0.0.1.
        for id in self.ids() {
            let _ = ip(&format!("link delete {}", self.link(id)));
        }
        let _ = ip(&format!("link delete {}", bridge(self.subnet)));
    }
}

fn bridge(subnet: u8) -> String {
    format!("chronik{subnet}")
}

/// Creates a network namespace and returns its file. The namespace exists while that file is open or a process runs in
/// the namespace. `connect` is called with the id of a process in the namespace.
fn new_namespace(connect: impl FnOnce(u32) -> Result<(), Error>) -> Result<File, Error> {
    let mut process = Command::new("unshare")
        .args(["--net", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(Error::context("cannot start unshare"))?;
    let mut stdin = process.stdin.take().expect("it is piped");
    let mut stdout = BufReader::new(process.stdout.take().expect("it is piped"));
    // Once `cat` echoes a line, it runs in the new namespace.
    let echoed = writeln!(stdin).and_then(|()| stdout.read_line(&mut String::new()));
    let namespace = match echoed {
        Ok(1..) => {
            connect(process.id()).and_then(|()| open(&format!("/proc/{}/ns/net", process.id())))
        }
        _ => Err(Error::new("`unshare --net` failed")),
    };
    drop(stdin);
    let _ = process.wait();
    namespace
}

fn open(path: &str) -> Result<File, Error> {
    File::open(path).map_err(Error::context(path))
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &File) -> Result<(), Error> {
    Err(Error::new("network namespaces need Linux"))
}

#[cfg(target_os = "linux")]
fn enter(namespace: &File) -> Result<(), Error> {
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    use std::os::fd::AsFd;

    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .map_err(Error::context("setns"))
}

fn ip(words: &str) -> Result<(), Error> {
    run("ip", words)
}

fn run(program: &str, words: &str) -> Result<(), Error> {
    let output = Command::new(program).args(words.split(' ')).output();
    let output = output.map_err(Error::context(format!("cannot start {program}")))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(Error::new(format!(
            "{program} {words}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }
}
